//! A consumer group: its cursor, its consumers and its pending entries.

use super::pending::PendingList;
use super::{EntryEvent, EntryStore, Flow, Jobs, Journal, Nack};
use crate::command::PolicyState;
use crate::containers::CowMap;
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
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
    pub(crate) consumers: CowMap<Bytes, Consumer>,
    /// The name of each consumer, by its number.
    pub(crate) names: CowMap<u32, Bytes>,
    /// The number for the next new consumer. Once all numbers have been used, a free one is searched for instead.
    pub(crate) next_number: u32,
    pub(crate) pending: PendingList,
    pub(crate) policy: Option<Box<PolicyState>>,
    /// For each entry that waits for a retry after a timeout, the number of the consumer that had it.
    pub(crate) timed_out: CowMap<EntryId, u32>,
    pub(crate) flow: Option<Box<Flow>>,
    pub(crate) jobs: Option<Box<Jobs>>,
    pub(crate) journal: Journal,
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

impl Group {
    pub(crate) fn new(last_delivered_id: EntryId, entries_read: Option<u64>) -> Group {
        Group { last_delivered_id, entries_read, ..Group::default() }
    }

    /// Whether the group has the entry pending, or has not delivered it yet.
    pub(crate) fn needs(&self, id: EntryId) -> bool {
        self.last_delivered_id < id || self.pending.get(id).is_some() || self.tracks(id)
    }

    /// Sets a consumer's seen time to `now_ms`, and returns its number. Creates the consumer if necessary.
    pub(crate) fn see(&mut self, name: &[u8], now_ms: u64) -> u32 {
        match self.consumers.get_mut(name) {
            Some(consumer) => {
                consumer.seen_ms = now_ms;
                consumer.number
            }
            None => self.create(name, now_ms),
        }
    }

    fn create(&mut self, name: &[u8], now_ms: u64) -> u32 {
        let number = self.free_number();
        let name = Bytes::copy_from_slice(name);
        let consumer = Consumer { number, seen_ms: now_ms, active_ms: None, pending: 0 };
        self.consumers.insert(name.clone(), consumer);
        self.names.insert(number, name);
        number
    }

    fn free_number(&mut self) -> u32 {
        if let Some(next) = self.next_number.checked_add(1) {
            return core::mem::replace(&mut self.next_number, next);
        }
        // All 2^32 numbers have been used, so reuse the lowest free one. There always is one below `NOBODY`.
        let taken = self.names.iter().map(|(number, _)| *number);
        taken.zip(0..).take_while(|(taken, free)| taken == free).count() as u32
    }

    /// Sets a consumer's active time, after it has claimed entries.
    pub(crate) fn touch_active(&mut self, name: &[u8], now_ms: u64) {
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.active_ms = Some(now_ms);
        }
    }

    /// Removes a consumer and its pending entries, and returns the number of those entries.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<u64> {
        let consumer = self.consumers.remove(name)?;
        self.names.remove(&consumer.number);
        if let Some(jobs) = &mut self.jobs {
            jobs.set_last_take(consumer.number, None);
            self.pending
                .iter_owned_from(consumer.number, EntryId::MIN)
                .for_each(|(id, _)| jobs.forget_entry(id));
        }
        self.journal
            .log_changed(self.pending.iter_owned_from(consumer.number, EntryId::MIN).map(|(id, _)| id));
        Some(self.pending.remove_owner(consumer.number))
    }

    /// Adds or replaces a pending entry.
    pub(crate) fn set_pending(&mut self, id: EntryId, nack: Nack) {
        if self.hand_over(id, nack) {
            self.count_pending(nack.owner, 1);
        }
    }

    /// Like [`Group::set_pending`], but the caller must update the new owner's count of pending entries. Returns
    /// whether that count must grow, because the owner did not have the entry before.
    pub(crate) fn hand_over(&mut self, id: EntryId, nack: Nack) -> bool {
        self.flow.iter_mut().for_each(|flow| flow.row_changed(id, Some(nack)));
        self.assign(id, nack)
    }

    /// Like [`Group::hand_over`], for an entry that flow control has already started.
    pub(crate) fn assign(&mut self, id: EntryId, nack: Nack) -> bool {
        self.end_earlier_attempts(id, nack);
        match self.pending.set(id, nack) {
            Some(old) if old.owner == nack.owner => false,
            Some(old) => {
                self.count_pending(old.owner, -1);
                true
            }
            None => true,
        }
    }

    /// Like [`Group::assign`] for each of `ids`, which must be strictly ascending, but faster. `nack` must have an owner.
    /// Returns by how much that owner's count must grow.
    pub(crate) fn assign_all(&mut self, mut ids: &[EntryId], nack: Nack) -> u64 {
        let mut gained = 0;
        while let Some(first) = ids.first() {
            let added = self.pending.insert_run(ids, nack);
            ids[..added].iter().for_each(|id| self.end_earlier_attempts(*id, nack));
            gained += if added == 0 { self.assign(*first, nack).into() } else { added as u64 };
            ids = &ids[added.max(1)..];
        }
        gained
    }

    /// Updates the timeouts, leases, runs and records that the new pending row of `id` affects.
    #[inline]
    fn end_earlier_attempts(&mut self, id: EntryId, nack: Nack) {
        if self.journal.is_open() {
            let event = if nack.is_released() { EntryEvent::Released } else { EntryEvent::Owned };
            self.journal.log(id, event(nack.deliveries));
        }
        self.timed_out.remove(&id);
        self.jobs.iter_mut().for_each(|jobs| jobs.runs.cut(id));
        match &mut self.jobs {
            Some(jobs) if nack.is_released() => jobs.note_released(id),
            Some(jobs) => {
                jobs.end_lease(id);
                self.flow.iter().for_each(|flow| jobs.end_overtaken_leases(flow, id));
            }
            None => {}
        }
    }

    /// Makes the entry's receipt stale, if it has one.
    pub(crate) fn end_lease(&mut self, id: EntryId) {
        self.jobs.iter_mut().for_each(|jobs| jobs.end_lease(id));
    }

    /// Records a delivery: sets the consumer's active time, and adds `gained` to its count of pending entries.
    pub(crate) fn add_delivered(&mut self, name: &[u8], gained: u64, now_ms: u64) {
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.active_ms = Some(now_ms);
            consumer.pending = consumer.pending.saturating_add(gained);
        }
    }

    /// Removes a pending entry and returns it.
    pub(crate) fn remove_pending(&mut self, id: EntryId) -> Option<Nack> {
        let nack = self.pending.remove(id)?;
        self.timed_out.remove(&id);
        self.flow.iter_mut().for_each(|flow| flow.row_changed(id, None));
        self.jobs.iter_mut().for_each(|jobs| jobs.forget_entry(id));
        self.count_pending(nack.owner, -1);
        Some(nack)
    }

    /// Removes a pending entry as done, and returns it.
    pub(crate) fn acknowledge(&mut self, id: EntryId) -> Option<Nack> {
        self.remove_pending(id).inspect(|_| self.journal.log_done([id]))
    }

    /// Like [`Group::acknowledge`] for each of `ids`, but faster. Keeps only those in `ids` that were pending.
    pub(crate) fn acknowledge_all(&mut self, ids: &mut Vec<EntryId>) {
        let (mut kept, mut at) = (0, 0);
        while at < ids.len() {
            let Some((count, owner)) = self.pending.remove_run(&ids[at..]) else {
                at += 1;
                continue;
            };
            self.count_pending(owner, -(count as i64));
            ids.copy_within(at..at + count, kept);
            (kept, at) = (kept + count, at + count);
        }
        ids.truncate(kept);
        self.journal.log_done(ids.iter().copied());
        for id in ids.iter() {
            self.timed_out.remove(id);
            self.jobs.iter_mut().for_each(|jobs| jobs.forget_entry(*id));
        }
        if let Some(flow) = &mut self.flow {
            ids.chunk_by(|a, b| a < b).for_each(|ascending| flow.finish(ascending));
        }
    }

    fn count_pending(&mut self, owner: u32, change: i64) {
        let Some(name) = self.names.get(&owner) else { return };
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.pending = consumer.pending.saturating_add_signed(change);
        }
    }

    pub(crate) fn name_of(&self, owner: u32) -> Bytes {
        self.names.get(&owner).cloned().unwrap_or_default()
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
