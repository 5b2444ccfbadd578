//! A consumer group: its cursor, its consumers and its pending entries.
//!
//! The rest of the crate can read a group's tables, but changes its rows only through `transitions`, its consumers through
//! `consumers`, and a copy through `restore`. The policy, the index and the leases belong to `queue`.

mod consumers;
mod latest_seen;
mod restore;
mod transitions;

use super::pending::{PendingDebris, PendingList};
use super::{EntryEvent, EntryStore, Flow, FlowDebris, Jobs, Journal};
use crate::command::PolicyState;
use crate::containers::CowMap;
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use latest_seen::LatestSeen;
use weir_types::EntryId;

/// A set of consumers that share a stream's entries, so that each entry goes to one of them.
///
/// Invariants: `names` maps the number of each consumer in `consumers` back to its name, and a consumer's `pending`
/// is the number of pending entries that it owns.
#[derive(Clone, Default)]
pub(crate) struct Group {
    /// The group's cursor. Entries before it may still be queued in `flow` and undelivered, so clients see
    /// [`Group::position`] instead.
    pub(crate) last_delivered_id: EntryId,
    /// The number of entries read up to the cursor, if it is known.
    pub(crate) entries_read: Option<u64>,
    /// The consumers, by name.
    consumers: CowMap<Bytes, Consumer>,
    /// The name of each consumer, by its number.
    names: CowMap<u32, Bytes>,
    /// The number for the next new consumer. Once all numbers have been used, a free one is searched for instead.
    next_number: u32,
    latest_seen: LatestSeen,
    pending: PendingList,
    pub(super) policy: Option<Box<PolicyState>>,
    /// For each entry that waits for a retry after a timeout, the number of the consumer that had it.
    timed_out: CowMap<EntryId, u32>,
    pub(super) flow: Option<Box<Flow>>,
    pub(super) jobs: Option<Box<Jobs>>,
    journal: Journal,
}

/// A consumer in a group.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Consumer {
    /// Identifies the consumer in the pending list, where a name would take more space.
    pub(crate) number: u32,
    /// The time of the last attempt to read or claim, in Unix milliseconds.
    pub(crate) seen_ms: u64,
    /// The time of the last successful read or claim, in Unix milliseconds.
    pub(crate) active_ms: Option<u64>,
    /// The number of pending entries that the consumer owns.
    pub(crate) pending: u64,
}

/// The tables of a removed group, to be freed incrementally.
pub(crate) struct GroupDebris {
    pub(crate) consumers: CowMap<Bytes, Consumer>,
    pub(crate) names: CowMap<u32, Bytes>,
    pub(crate) flow: Option<FlowDebris>,
    pub(crate) jobs: Option<Box<Jobs>>,
    pub(crate) pending: Option<PendingDebris>,
}

impl Group {
    pub(crate) fn new(last_delivered_id: EntryId, entries_read: Option<u64>) -> Group {
        Group { last_delivered_id, entries_read, ..Group::default() }
    }

    /// Whether the group has the entry pending, or has not delivered it yet.
    pub(crate) fn needs(&self, id: EntryId) -> bool {
        self.last_delivered_id < id || self.pending.get(id).is_some() || self.tracks(id)
    }

    pub(crate) fn pending(&self) -> &PendingList {
        &self.pending
    }

    pub(crate) fn consumers(&self) -> &CowMap<Bytes, Consumer> {
        &self.consumers
    }

    pub(crate) fn names(&self) -> &CowMap<u32, Bytes> {
        &self.names
    }

    pub(crate) fn next_number(&self) -> u32 {
        self.next_number
    }

    pub(crate) fn timed_out(&self) -> &CowMap<EntryId, u32> {
        &self.timed_out
    }

    pub(crate) fn policy_state(&self) -> Option<&PolicyState> {
        self.policy.as_deref()
    }

    pub(crate) fn flow(&self) -> Option<&Flow> {
        self.flow.as_deref()
    }

    /// The flow control, for changes that depend on the rows.
    pub(super) fn flow_with_rows(&mut self) -> Option<(&mut Flow, &PendingList)> {
        Some((self.flow.as_deref_mut()?, &self.pending))
    }

    /// Calls `change` on the group's flow control, if it has any. It must not add, remove or restage a pending entry.
    pub(crate) fn change_flow(&mut self, change: impl FnOnce(&mut Flow)) {
        if let Some(flow) = &mut self.flow {
            change(flow);
        }
    }

    /// The memory of the flow control, the leases and the other tables of `queue`.
    pub(crate) fn queue_bytes(&self) -> u64 {
        self.flow().map_or(0, Flow::memory_bytes) + self.jobs.as_deref().map_or(0, Jobs::memory_bytes)
    }

    /// Calls `change`. If `has_records`, also returns what its transitions have done to each entry.
    pub(super) fn journaled<R>(
        &mut self,
        has_records: bool,
        change: impl FnOnce(&mut Group) -> R,
    ) -> (R, Vec<(EntryId, EntryEvent)>) {
        if has_records {
            self.journal.open();
        }
        (change(self), self.journal.close())
    }

    /// A copy without flow control and leases, at the [`Group::portable_cursor`].
    pub(crate) fn portable(&self, entries: &EntryStore) -> Group {
        let (last_delivered_id, entries_read) = self.portable_cursor(entries);
        Group { last_delivered_id, entries_read, flow: None, jobs: None, ..self.clone() }
    }

    pub(crate) fn into_debris(self) -> GroupDebris {
        GroupDebris {
            consumers: self.consumers,
            names: self.names,
            flow: self.flow.map(|flow| flow.into_debris()),
            jobs: self.jobs,
            pending: (self.pending.len() > 0).then(|| self.pending.into_debris()),
        }
    }

    /// Moves the cursor to an entry that is being delivered, and updates `entries_read` if it can be determined.
    pub(crate) fn advance(&mut self, entries: &EntryStore, id: EntryId) {
        let known = self.entries_read.filter(|_| {
            self.last_delivered_id >= entries.first_id && !entries.has_tombstones_from(self.last_delivered_id)
        });
        self.entries_read = match known {
            Some(read) => Some(read.saturating_add(1)),
            None if entries.entries_added > 0 => entries.entries_added_up_to(id),
            None => self.entries_read,
        };
        self.last_delivered_id = id;
    }

    /// The number of entries that the group has not delivered yet, or `None` if the counters cannot determine it.
    pub(crate) fn lag(&self, entries: &EntryStore) -> Option<u64> {
        if entries.entries_added == 0 || entries.len == 0 {
            return Some(0);
        }
        if self.last_delivered_id < entries.first_id && entries.max_deleted_id < entries.first_id {
            return Some(entries.len);
        }
        let counted = self.entries_read.filter(|_| !entries.has_tombstones_from(self.last_delivered_id));
        let read = counted.or_else(|| entries.entries_added_up_to(self.last_delivered_id))?;
        Some(entries.entries_added.saturating_sub(read).saturating_add(self.queued()))
    }

    /// Like [`Group::lag`], but if deletions make the counters useless, counts the entries in up to `pieces_left`
    /// pieces.
    pub(crate) fn counted_lag(&self, entries: &EntryStore, pieces_left: &mut usize) -> Option<u64> {
        self.lag(entries)
            .or_else(|| Some(entries.count_back_to(self.last_delivered_id, pieces_left)? + self.queued()))
    }

    /// The `entries-read` that clients see.
    pub(crate) fn entries_delivered(&self) -> Option<u64> {
        self.entries_read.map(|read| read.saturating_sub(self.queued()))
    }

    /// The cursor and `entries-read` for a copy of the group that has no flow control. The cursor lies before the
    /// queued entries, so that the copy still delivers them.
    pub(crate) fn portable_cursor(&self, entries: &EntryStore) -> (EntryId, Option<u64>) {
        (self.position(entries), self.entries_read.filter(|_| self.queued() == 0))
    }
}
