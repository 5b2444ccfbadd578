//! Rebuilds a group from a snapshot, a fragment or a DUMP payload. These copy the results of transitions table by table,
//! so the tables need not agree until all have arrived.

use super::{Consumer, Group};
use crate::command::PolicyState;
use crate::command::fragment::{ConsumerInfo, PendingEntry};
use crate::stream::{NOBODY, PendingRow};
use alloc::boxed::Box;
use bytes::Bytes;
use core::mem::take;
use weir_types::EntryId;

impl Group {
    /// A copy of only the pending list, from which validation rebuilds the index.
    pub(crate) fn only_rows(&self) -> Group {
        Group { pending: self.pending.clone(), ..Group::default() }
    }

    /// Makes new consumers get at least this number.
    pub(crate) fn restore_next_number(&mut self, number: u32) {
        self.next_number = self.next_number.max(number);
    }

    pub(crate) fn restore_policy(&mut self, state: Option<PolicyState>) {
        self.policy = state.map(Box::new);
    }

    /// Adds or updates a consumer. Returns `false` if its name or its number belongs to another.
    #[must_use]
    pub(crate) fn restore_consumer(&mut self, info: &ConsumerInfo) -> bool {
        let ConsumerInfo { number, seen_ms, active_ms, .. } = *info;
        let pending = match self.consumers.get(&info.name[..]) {
            Some(known) if known.number == number => known.pending,
            None if number != NOBODY && !self.names.contains_key(&number) => 0,
            _ => return false,
        };
        self.names.insert(number, info.name.clone());
        self.consumers.insert(info.name.clone(), Consumer { number, seen_ms, active_ms, pending });
        self.latest_seen.is_stale = true;
        self.restore_next_number(number + 1);
        true
    }

    /// Adds a row to a group that has no index or leases yet.
    pub(crate) fn restore_row(&mut self, entry: &PendingEntry) {
        self.set_row(entry.id, PendingRow::from_stored(entry));
    }

    /// Sets the consumer at which an entry timed out, and returns the previous one.
    pub(crate) fn restore_timeout(&mut self, id: EntryId, consumer: Option<u32>) -> Option<u32> {
        self.timed_out.set(id, consumer)
    }

    /// Adds or replaces the rows of a diff. The other tables stay, because a diff resends them only if they differ.
    pub(crate) fn patch_rows(&mut self, entries: &[PendingEntry]) {
        let timed_out = take(&mut self.timed_out);
        let flow = self.flow.take();
        self.without_jobs(|group| {
            for entry in entries {
                let row = PendingRow::from_stored(entry);
                // A later part of the diff changes or removes the entry that had this place.
                if let Some(other) = row.place().and_then(|place| group.pending.released_at(place)) {
                    group.remove_row(other);
                }
                group.set_row(entry.id, row);
            }
        });
        self.timed_out = timed_out;
        self.flow = flow;
        self.note_causes(entries.iter().map(|entry| entry.id));
    }

    pub(crate) fn patch_removed_rows(&mut self, ids: &[EntryId]) {
        self.remove_only_rows(ids.iter().copied());
    }

    pub(crate) fn patch_removed_consumers(&mut self, names: &[Bytes]) {
        self.without_jobs(|group| {
            for name in names {
                group.withdraw_consumer(name);
            }
        });
    }
}
