//! Collects the reply to a group read that spans several log entries.

use crate::request::Answer;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use weir_stream::{Command, Database, Entries, EntryId, GroupReadId, Key, Machine, Reply, Xreadgroup};

/// The state of an XREADGROUP that may deliver more entries than one chunk allows.
#[derive(Debug)]
pub(crate) struct Reading {
    /// The rest of the read: the keys that may have more entries, and how many each may still deliver.
    rest: Xreadgroup,
    database: Database,
    found: Vec<(Key, Entries)>,
    /// Whether `found` has the entries of several chunks. Each chunk is sorted by ID, but an indexed group may deliver
    /// lower IDs in a later one.
    is_joined: bool,
    /// Whether any key is read with `>`. The reply then must not be dropped, because the entries count as
    /// delivered.
    pub(crate) delivers_new: bool,
    /// The most entries that one chunk delivers from each stream.
    part_max: usize,
    /// The MAXSIZE of all chunks together.
    max_size: Option<u64>,
    /// The log index of the last chunk.
    pub(crate) index: u64,
}

impl Reading {
    pub(crate) fn of(
        command: &Command,
        part_max: usize,
        max_size: impl FnOnce(&Xreadgroup) -> Option<u64>,
    ) -> Option<Reading> {
        let read = Reading::begins_with(command, part_max)?;
        let delivers_new = read.delivers_new();
        Some(Reading {
            delivers_new,
            rest: read.clone(),
            database: command.database(),
            found: Vec::new(),
            is_joined: false,
            part_max,
            max_size: max_size(read),
            index: 0,
        })
    }

    /// Returns the XREADGROUP in `command` if it may need several chunks.
    ///
    /// A read with CLAIM, or with a limit across all streams, is never split, because the reply to its first
    /// chunk does not show what is left for the second.
    pub(crate) fn begins_with(command: &Command, part_max: usize) -> Option<&Xreadgroup> {
        let Command::Xreadgroup(read) = command.inner() else { return None };
        let many = read.may_exceed(part_max);
        let names_twice = || {
            let mut seen = BTreeSet::new();
            read.keys.len() > 1 && !read.keys.iter().all(|(key, _)| seen.insert(key))
        };
        (many && !names_twice()).then_some(read)
    }

    /// Returns the command for the next chunk.
    pub(crate) fn part(&self) -> Command {
        let left = self.rest.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
        let max_size = self.max_size.map(|max| max.saturating_sub(self.bytes() as u64).max(1));
        Xreadgroup { count: Some(left.min(self.part_max as u64)), ..self.rest.clone() }
            .within(max_size)
            .in_database(self.database)
    }

    /// Adds the reply to one chunk. Breaks with the reply to the whole read if there is nothing more to read.
    pub(crate) fn take(mut self, answer: Answer) -> ControlFlow<Answer, Reading> {
        let is_first = self.found.is_empty();
        let streams = match answer {
            Answer::Reply { reply: Reply::Streams(streams), index } => {
                self.index = index;
                streams
            }
            answer if is_first => return ControlFlow::Break(answer),
            Answer::Reply { reply: Reply::NilArray, .. } => Vec::new(),
            // A later chunk has failed. A read of new entries returns those that were already delivered. A
            // read of pending entries cannot do so, because a truncated list would look complete.
            Answer::Reply { .. } | Answer::Moved | Answer::Busy | Answer::OutOfSpace
                if self.rest.keys.iter().all(|(_, from)| from.is_new()) =>
            {
                Vec::new()
            }
            _ => return ControlFlow::Break(Answer::Unknown),
        };
        self.rest.keys.retain_mut(|(key, from)| {
            let more = streams.iter().find(|(one, entries)| one == key && entries.len() >= self.part_max);
            if let (Some((_, entries)), false) = (more, from.is_new()) {
                *from = GroupReadId::After(entries.last_id().unwrap_or(EntryId::MAX));
            }
            more.is_some()
        });
        for (key, entries) in streams {
            match self.found.iter_mut().find(|(one, _)| *one == key) {
                Some((_, before)) => {
                    before.append(entries);
                    self.is_joined = true;
                }
                None => self.found.push((key, entries)),
            }
        }
        self.rest.woken = true;
        if let Some(left) = self.rest.count.as_mut().filter(|left| **left > 0) {
            *left -= (self.part_max as u64).min(*left);
            if *left == 0 {
                self.rest.keys.clear();
            }
        }
        self.next()
    }

    /// Stops reading new entries. Breaks with the reply unless there are pending entries left to read.
    pub(crate) fn without_new(mut self) -> ControlFlow<Answer, Reading> {
        self.rest.keys.retain(|(_, from)| !from.is_new());
        self.next()
    }

    fn next(mut self) -> ControlFlow<Answer, Reading> {
        match self.rest.keys.is_empty() {
            true => {
                if self.is_joined && self.delivers_new {
                    self.found.iter_mut().for_each(|(_, entries)| entries.sort_by_id());
                }
                let reply = Reply::Streams(self.found);
                ControlFlow::Break(Answer::Reply { reply, index: self.index })
            }
            false => ControlFlow::Continue(self),
        }
    }

    /// The shortest ACKWAIT of the groups that it reads.
    pub(crate) fn ack_wait(&self, machine: &Machine) -> Option<Duration> {
        let policies =
            self.rest.keys.iter().filter_map(|(key, _)| machine.policy(self.database, key, &self.rest.group));
        policies.map(|policy| policy.ack_wait_ms).filter(|ms| *ms > 0).min().map(Duration::from_millis)
    }

    /// Bytes of the entries collected so far.
    pub(crate) fn bytes(&self) -> usize {
        self.found.iter().map(|(_, entries)| entries.packed_len()).sum()
    }
}
