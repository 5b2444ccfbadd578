//! Collects the reply to a group read that spans several log entries.

use crate::types::Answer;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use weir_stream::{
    Command, Database, Entries, EntryId, GroupReadId, Key, Machine, Op, ReadLimits, Reply, Xreadgroup,
};

/// Adds a MAXSIZE to the reads of new entries that may find many but cannot be split: those with options, and those in
/// a transaction. Otherwise they could deliver a backlog that no reply can hold.
pub(crate) fn bound_deliveries(command: &mut Command, part_max: usize, bytes_max: &dyn Fn() -> Option<u64>) {
    let bound = |read: &Xreadgroup| {
        let many = read.count.is_none_or(|count| count == 0 || count > part_max as u64);
        (many && read.keys.iter().all(|(_, from)| takes_new(*from))).then(bytes_max).flatten()
    };
    match command {
        Command::InDatabase { command, .. } => bound_deliveries(command, part_max, bytes_max),
        Command::XreadgroupWithin { read, limits, .. } if limits.max_size.is_none() => {
            limits.max_size = bound(read);
        }
        Command::Exec(ops) | Command::ExecWatched { ops, .. } => {
            for op in ops {
                let Op::Command(command) = op else { continue };
                if let Command::Xreadgroup(read) = command
                    && let max_size @ Some(_) = bound(read)
                {
                    let limits = ReadLimits { max_count: None, max_size };
                    *command =
                        Command::XreadgroupWithin { read: read.clone(), claim_min_idle_ms: None, limits };
                }
                bound_deliveries(command, part_max, bytes_max);
            }
        }
        _ => {}
    }
}

/// An XREADGROUP that may find more than one part delivers.
#[derive(Debug)]
pub(crate) struct Reading {
    /// What is left of it: the keys that may have more, and how many entries may still come from each.
    rest: Xreadgroup,
    database: Database,
    found: Vec<(Key, Entries)>,
    /// Some key is read with `>`, so the reply must not be dropped.
    pub(crate) delivers_new: bool,
    /// Most entries that a part delivers from each stream.
    part_max: usize,
    /// Log index of the last part.
    pub(crate) index: u64,
}

impl Reading {
    pub(crate) fn of(command: &Command, part_max: usize) -> Option<Reading> {
        let read = Reading::begins_with(command, part_max)?;
        let delivers_new = read.keys.iter().any(|(_, from)| takes_new(*from));
        Some(Reading {
            delivers_new,
            rest: read.clone(),
            database: command.database(),
            found: Vec::new(),
            part_max,
            index: 0,
        })
    }

    /// `None`: one part will do. What a claim or a bound over all streams leaves for a second part cannot be told from the answer
    /// to the first, so such reads stay whole.
    pub(crate) fn begins_with(command: &Command, part_max: usize) -> Option<&Xreadgroup> {
        let Command::Xreadgroup(read) = command.inner() else { return None };
        let many = read.count.is_none_or(|count| count == 0 || count > part_max as u64);
        let names_twice = || {
            let mut seen = BTreeSet::new();
            read.keys.len() > 1 && !read.keys.iter().all(|(key, _)| seen.insert(key))
        };
        (many && !names_twice()).then_some(read)
    }

    /// What is to be proposed next.
    pub(crate) fn part(&self) -> Command {
        let left = self.rest.count.filter(|count| *count > 0).unwrap_or(u64::MAX);
        Command::Xreadgroup(Xreadgroup { count: Some(left.min(self.part_max as u64)), ..self.rest.clone() })
            .in_database(self.database)
    }

    /// Takes in what a part answered. Breaks with the answer to the whole if there is nothing more to read.
    pub(crate) fn take(mut self, answer: Answer) -> ControlFlow<Answer, Reading> {
        let is_first = self.found.is_empty();
        let streams = match answer {
            Answer::Reply { reply: Reply::Streams(streams), index } => {
                self.index = index;
                streams
            }
            answer if is_first => return ControlFlow::Break(answer),
            Answer::Reply { reply: Reply::NilArray, .. } => Vec::new(),
            // Whoever reads new entries gets those that were delivered; a history with an end missing would look complete.
            Answer::Reply { .. } | Answer::Moved | Answer::Busy
                if self.rest.keys.iter().all(|(_, from)| takes_new(*from)) =>
            {
                Vec::new()
            }
            _ => return ControlFlow::Break(Answer::Unknown),
        };
        self.rest.keys.retain_mut(|(key, from)| {
            let more = streams.iter().find(|(one, entries)| one == key && entries.len() >= self.part_max);
            if let (Some((_, entries)), false) = (more, takes_new(*from)) {
                *from = GroupReadId::After(entries.last_id().unwrap_or(EntryId::MAX));
            }
            more.is_some()
        });
        for (key, entries) in streams {
            match self.found.iter_mut().find(|(one, _)| *one == key) {
                Some((_, before)) => before.append(entries),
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

    /// Stops reading new entries. Breaks with the answer unless some history is left to read.
    pub(crate) fn without_new(mut self) -> ControlFlow<Answer, Reading> {
        self.rest.keys.retain(|(_, from)| !takes_new(*from));
        self.next()
    }

    fn next(self) -> ControlFlow<Answer, Reading> {
        match self.rest.keys.is_empty() {
            true => {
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

/// The last possible id means the same as `>`.
fn takes_new(from: GroupReadId) -> bool {
    matches!(from, GroupReadId::New | GroupReadId::After(EntryId::MAX))
}
