//! The WAL's in-memory state of one group, in two versions.
//!
//! [`Logical`] is what callers see: a call changes it at once, before anything is written. [`Written`] describes the
//! files, and only the writer updates it, as batches complete. Segments are deleted based on `Written`, so a segment is
//! never deleted while recovery would still need it. Entries that are in `Logical` but not yet in `Written` are kept in
//! memory.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::Error;
use crate::position::{GroupId, LogEntry, LogPosition};
use crate::record::record_bytes;
use weir_env::mark;

/// The current state of a group's log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogState {
    /// The last entry that was purged.
    pub purged: Option<LogPosition>,
    /// The last entry; equal to `purged` when there are none.
    pub last: Option<LogPosition>,
    /// The vote last saved.
    pub vote: Option<Bytes>,
    /// The last commit hint. After a restart, it may be older than the last one that was saved.
    pub committed: Option<Bytes>,
}

/// One group of the WAL. Lock its state before the queue.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) state: Mutex<GroupState>,
}

#[derive(Debug, Default)]
pub(crate) struct GroupState {
    pub(crate) logical: Logical,
    pub(crate) written: Written,
    /// Each append gets an increasing ticket number. Appends up to this ticket are in `written`.
    pub(crate) written_ticket: u64,
    /// The last entry known to be on disk.
    pub(crate) synced: Option<LogPosition>,
    /// Bytes of the records in `written`.
    pub(crate) live_bytes: u64,
    /// Set by [`crate::Wal::remove_group`]. No further record of the group may be queued.
    pub(crate) removed: bool,
}

impl GroupState {
    /// A group as recovered from disk.
    pub(crate) fn recovered(written: Written) -> Self {
        let logical = Logical {
            purged: written.purged,
            last: written.last,
            first: written.first,
            vote: written.vote.clone(),
            committed: written.committed.clone(),
            recent: VecDeque::new(),
            recent_first: written.next(),
            recent_bytes: 0,
        };
        let live_bytes = written.locations.iter().map(Location::record_bytes).sum();
        Self { synced: written.last, logical, written, written_ticket: 0, live_bytes, removed: false }
    }

    pub(crate) fn log_state(&self) -> LogState {
        LogState {
            purged: self.logical.purged,
            last: self.logical.last,
            vote: self.logical.vote.clone(),
            committed: self.logical.committed.clone(),
        }
    }

    fn term_at(&self, index: u64) -> u64 {
        if index >= self.logical.recent_first {
            self.logical.recent[(index - self.logical.recent_first) as usize].term
        } else {
            self.written.location(index).expect("an entry that is not in memory is written").term
        }
    }

    /// See [`crate::GroupLog::index_before`].
    pub(crate) fn index_before(&self, upto: u64, bytes: u64) -> Option<u64> {
        let logical = &self.logical;
        let mut kept = 0;
        (logical.first..logical.next().min(upto.saturating_add(1))).rev().find(|&index| {
            kept += match index.checked_sub(logical.recent_first) {
                Some(at) => record_bytes(logical.recent[at as usize].data.len()) as u64,
                None => self.written.location(index).map_or(0, |location| location.record_bytes()),
            };
            kept > bytes
        })
    }

    /// Removes all entries after `last_kept`. Returns `Ok(false)` if there were none.
    pub(crate) fn truncate(&mut self, last_kept: Option<u64>) -> Result<bool, Error> {
        let logical = &self.logical;
        let Some(last) = logical.last else { return Ok(false) };
        if last_kept.is_some_and(|kept| kept >= last.index) {
            return Ok(false);
        }
        if logical.purged.is_some_and(|purged| last_kept.is_none_or(|kept| kept < purged.index)) {
            return Err(Error::Order(format!(
                "cannot truncate after {last_kept:?}: entries up to {:?} are already purged",
                logical.purged
            )));
        }
        let last = match last_kept {
            Some(kept) if kept >= logical.first => Some(LogPosition::new(self.term_at(kept), kept)),
            _ => logical.purged,
        };
        let logical = &mut self.logical;
        let next = last_kept.map_or(0, |kept| kept + 1);
        while logical.recent_first + logical.recent.len() as u64 > next {
            let Some(cut) = logical.recent.pop_back() else { break };
            logical.recent_bytes -= cut.data.len();
        }
        logical.last = last;
        if logical.recent.is_empty() {
            logical.recent_first = logical.next();
        }
        Ok(true)
    }

    /// Lists the entries that [`crate::GroupLog::read`] returns. Cached entries are included directly, and the others
    /// as locations on disk.
    pub(crate) fn plan_read(&self, range: Range<u64>, bytes_max: usize) -> Vec<Planned> {
        let logical = &self.logical;
        let start = range.start.max(logical.first);
        let end = range.end.min(logical.next());
        let mut planned = Vec::new();
        let mut bytes = 0;
        for index in start..end {
            let (item, len) = if index >= logical.recent_first {
                let recent = &logical.recent[(index - logical.recent_first) as usize];
                let position = LogPosition::new(recent.term, index);
                let len = recent.data.len();
                (Planned::Memory(LogEntry { position, data: recent.data.clone() }), len)
            } else {
                let location =
                    self.written.location(index).expect("an entry that is not in memory is written");
                (Planned::Disk(index, location), location.len as usize)
            };
            if !planned.is_empty() && bytes + len > bytes_max {
                mark!("log read is full");
                break;
            }
            bytes += len;
            planned.push(item);
        }
        planned
    }

    /// Evicts the oldest entries from memory until at most `share` bytes remain. Entries that are not written yet are
    /// never evicted. Returns the number of bytes evicted.
    pub(crate) fn shrink_recent(&mut self, share: usize) -> usize {
        let before = self.logical.recent_bytes;
        while self.logical.recent_bytes > share
            && self.logical.recent.front().is_some_and(|oldest| oldest.ticket <= self.written_ticket)
        {
            self.logical.drop_oldest();
        }
        before - self.logical.recent_bytes
    }

    /// Evicts the entries up to `index` from memory, if they have been written.
    pub(crate) fn release_recent(&mut self, index: u64) {
        while self.logical.recent_first <= index
            && self.logical.recent.front().is_some_and(|oldest| oldest.ticket <= self.written_ticket)
        {
            self.logical.drop_oldest();
        }
    }
}

/// One entry of a planned read.
#[derive(Debug)]
pub(crate) enum Planned {
    Memory(LogEntry),
    Disk(u64, Location),
}

/// The group as callers see it.
#[derive(Debug, Default)]
pub(crate) struct Logical {
    pub(crate) purged: Option<LogPosition>,
    pub(crate) last: Option<LogPosition>,
    /// The index of the first entry, if there is one.
    first: u64,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
    /// The most recent entries: all that are not written yet, and a cache of some that are.
    recent: VecDeque<Recent>,
    recent_first: u64,
    recent_bytes: usize,
}

#[derive(Debug)]
struct Recent {
    term: u64,
    /// The ticket of the append that added this entry.
    ticket: u64,
    data: Bytes,
}

impl Logical {
    fn next(&self) -> u64 {
        self.last.map_or(self.first, |last| last.index + 1)
    }

    /// Bytes of entries held in memory.
    pub(crate) fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// Whether `entries` continue the log.
    pub(crate) fn check_append(&self, entries: &[LogEntry]) -> Result<(), Error> {
        let mut expected = self.last.map(|last| last.index + 1);
        for entry in entries {
            let index = entry.position.index;
            if expected.is_some_and(|expected| expected != index) {
                return Err(Error::Order(format!(
                    "appended entry {index}, expected entry {}",
                    expected.unwrap_or(0)
                )));
            }
            expected = Some(index + 1);
        }
        Ok(())
    }

    /// Adds entries that [`Self::check_append`] accepted.
    pub(crate) fn append(&mut self, entries: &[LogEntry], ticket: u64) {
        for entry in entries {
            if self.last.is_none() {
                self.first = entry.position.index;
                self.recent_first = self.first;
            }
            self.recent.push_back(Recent { term: entry.position.term, ticket, data: entry.data.clone() });
            self.recent_bytes += entry.data.len();
            self.last = Some(entry.position);
        }
    }

    /// Removes the entries up to `upto`, which may be beyond the last one. Returns `false` if they were already purged.
    pub(crate) fn purge(&mut self, upto: LogPosition) -> bool {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return false;
        }
        while self.recent_first <= upto.index && !self.recent.is_empty() {
            self.drop_oldest();
        }
        self.purged = Some(upto);
        self.first = upto.index + 1;
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
        }
        if self.recent.is_empty() {
            self.recent_first = self.next();
        }
        true
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.recent.pop_front() {
            self.recent_bytes -= oldest.data.len();
            self.recent_first += 1;
        }
    }
}

/// The location of an entry's record on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) term: u64,
    /// The segment's number. It is 0 during a replay until the record has been found.
    pub(crate) segment: u32,
    /// Where the record starts in the file.
    pub(crate) offset: u32,
    /// Bytes of the entry's data.
    pub(crate) len: u32,
}

impl Location {
    pub(crate) fn record_bytes(&self) -> u64 {
        record_bytes(self.len as usize) as u64
    }
}

/// The group as recorded in the segment files.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) purged: Option<LogPosition>,
    pub(crate) last: Option<LogPosition>,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
    /// The index of the first location, or of the next entry.
    pub(crate) first: u64,
    pub(crate) locations: VecDeque<Location>,
}

impl Written {
    pub(crate) fn next(&self) -> u64 {
        self.last.map_or(self.first, |last| last.index + 1)
    }

    pub(crate) fn location(&self, index: u64) -> Option<Location> {
        self.locations.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }

    /// Adds the next entry. If `index` is out of order, the error is the index that was expected.
    pub(crate) fn append(&mut self, index: u64, location: Location) -> Result<(), u64> {
        match self.last {
            Some(last) if last.index + 1 != index => return Err(last.index + 1),
            _ if self.locations.is_empty() => self.first = index,
            _ => {}
        }
        self.locations.push_back(location);
        self.last = Some(LogPosition::new(location.term, index));
        Ok(())
    }

    /// Removes the entries after `last_kept`, and passes the location of each to `released`.
    pub(crate) fn truncate(&mut self, last_kept: Option<u64>, mut released: impl FnMut(Location)) {
        let next = last_kept.map_or(0, |kept| kept + 1);
        while self.first + self.locations.len() as u64 > next {
            let Some(cut) = self.locations.pop_back() else { break };
            released(cut);
        }
        if self.last.is_some_and(|last| last.index >= next) {
            self.last = match self.locations.back() {
                Some(back) => Some(LogPosition::new(back.term, self.first + self.locations.len() as u64 - 1)),
                None => self.purged,
            };
        }
    }

    /// Removes the entries up to `upto`, and passes the location of each to `released`.
    pub(crate) fn purge(&mut self, upto: LogPosition, mut released: impl FnMut(Location)) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        while self.first <= upto.index {
            let Some(dropped) = self.locations.pop_front() else { break };
            self.first += 1;
            released(dropped);
        }
        self.purged = Some(upto);
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
            self.first = upto.index + 1;
        }
    }

    /// Records that the entry at `index` has been copied to `to`. Returns its old location, or `None` if the entry has
    /// been removed or replaced since.
    pub(crate) fn relocate(&mut self, index: u64, to: Location) -> Option<Location> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        let slot = self.locations.get_mut(at)?;
        (slot.segment == 0 || slot.term == to.term).then(|| std::mem::replace(slot, to))
    }
}
