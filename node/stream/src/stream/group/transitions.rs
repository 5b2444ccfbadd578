//! The transitions of a job. No command changes a pending row in any other way. `docs/internals/queue.md` has a diagram.
//!
//! | Transition | From | To |
//! |---|---|---|
//! | *deliver* | waiting, retrying or running | running |
//! | *release* | running, or any state by a replay or `FORCE` | retrying or exhausted; waiting if it had not started |
//! | *finish* | pending; waiting with NOACK | finished or dead |
//! | *withdraw* | unfinished | finished or gone, without a result |
//!
//! Each one keeps the consumers' counts, the timeouts, the index and the leases in step with the row, and tells the job's
//! record through the journal. The callers decide whether and when a transition happens.

use super::Group;
use crate::command::{Rule, Rules};
use crate::stream::{Attempt, Ending, EntryEvent, EntryStore, PendingRow, Place};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

/// Deliver.
impl Group {
    /// Starts an attempt, and makes the receipt of any earlier one stale.
    pub(crate) fn deliver(&mut self, id: EntryId, attempt: Attempt) {
        debug_assert!(self.names.contains_key(&attempt.consumer), "{id} goes to an unknown consumer");
        self.set_row(id, PendingRow::owned(attempt));
    }

    /// Like [`Group::deliver`] for each of `ids`, but faster. They must be strictly ascending. If the group has an index,
    /// it must have started them already.
    pub(crate) fn deliver_all(&mut self, mut ids: &[EntryId], attempt: Attempt) {
        debug_assert!(self.names.contains_key(&attempt.consumer), "{ids:?} go to an unknown consumer");
        debug_assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?} do not ascend");
        let row = PendingRow::owned(attempt);
        let mut gained = 0;
        while let Some(first) = ids.first() {
            let added = self.pending.insert_run(ids, row);
            for id in &ids[..added] {
                self.end_earlier_attempt(*id, row);
            }
            gained += if added == 0 { self.replace_row(*first, row).into() } else { added };
            ids = &ids[added.max(1)..];
        }
        if gained > 0 {
            self.count_pending(attempt.consumer, gained as i64);
        }
    }

    /// Continues an attempt, even one that has timed out. Its receipt and its run stay as they are.
    pub(crate) fn deliver_renewed(&mut self, id: EntryId, attempt: Attempt) {
        debug_assert!(self.receipt_of(id).is_some(), "{id} is renewed without a lease");
        self.without_jobs(|group| group.deliver(id, attempt));
    }

    /// Counts another delivery to the entry's owner, who has read its own pending entries.
    pub(crate) fn deliver_to_owner(&mut self, id: EntryId, attempt: Attempt) {
        self.journal.log(id, EntryEvent::Owned(attempt.deliveries));
        let old = self.pending.set(id, PendingRow::owned(attempt));
        debug_assert_eq!(old.and_then(PendingRow::owner), Some(attempt.consumer), "the owner of {id}");
    }
}

/// Release. `queue/retry.rs` chooses the places.
impl Group {
    /// Makes an entry pending without an owner. Its receipt stays live, so that the result of late work still counts.
    pub(crate) fn release(&mut self, id: EntryId, place: Place, deliveries: u64) {
        debug_assert!(
            self.pending.released_at(place).is_none_or(|other| other == id),
            "{id} takes the place of another entry"
        );
        self.set_row(id, PendingRow::released(place, deliveries));
    }

    /// Vacates the places that `select` accepts, and then lets `release` give each of those entries a new one, in their
    /// old order. The entries keep their ordering keys, receipts and error texts.
    pub(crate) fn release_again(
        &mut self,
        select: impl Fn(&Group, EntryId, Place, u64) -> bool,
        release: impl Fn(&mut Group, EntryId, Place, u64),
    ) {
        let rows = self.pending.released_from(Place::FIRST).filter_map(|(place, id)| {
            let deliveries = self.pending.get(id)?.deliveries;
            select(self, id, place, deliveries).then_some((id, place, deliveries))
        });
        let rows = Vec::from_iter(rows);
        self.remove_only_rows(rows.iter().map(|(id, ..)| *id));
        for (id, place, deliveries) in rows {
            release(self, id, place, deliveries);
            debug_assert!(self.pending.get(id).is_some_and(PendingRow::is_released), "{id} was lost");
        }
    }

    /// Undoes the first delivery of an indexed entry, which then waits in its lane again.
    pub(crate) fn release_unstarted(&mut self, id: EntryId) {
        // The index is detached meanwhile, so that the entry keeps its ordering key.
        let Some(mut flow) = self.flow.take() else { return };
        self.remove_row(id);
        flow.queue_again(id);
        self.flow = Some(flow);
        self.journal.log(id, EntryEvent::Released(0));
    }

    /// Records that a released entry has timed out at `consumer`, so that its retry goes to other consumers first.
    pub(crate) fn note_timeout(&mut self, id: EntryId, consumer: u32) {
        debug_assert!(self.pending.get(id).is_some_and(PendingRow::is_released), "{id} is not released");
        self.timed_out.insert(id, consumer);
    }

    pub(crate) fn forget_timeouts(&mut self) {
        self.timed_out = Default::default();
    }
}

/// Finish. The command must pass the entries on as `QueueChange::finished`.
impl Group {
    /// Acknowledges an entry, and returns whether it was pending.
    pub(crate) fn finish(&mut self, id: EntryId) -> bool {
        let was_pending = self.remove_row(id);
        if was_pending {
            self.journal.log_done([id]);
        }
        was_pending
    }

    /// Like [`Group::finish`] for each of `ids`, but faster. Keeps only those in `ids` that were pending.
    pub(crate) fn finish_all(&mut self, ids: &mut Vec<EntryId>) {
        let mut kept = 0;
        let mut at = 0;
        while at < ids.len() {
            let Some((count, owner)) = self.pending.remove_run(&ids[at..]) else {
                at += 1;
                continue;
            };
            if let Some(owner) = owner {
                self.count_pending(owner, -(count as i64));
            }
            ids.copy_within(at..at + count, kept);
            kept += count;
            at += count;
        }
        ids.truncate(kept);
        self.journal.log_done(ids.iter().copied());
        for id in ids.iter() {
            self.forget_attempts(*id);
        }
        if let Some(flow) = &mut self.flow {
            for ascending in ids.chunk_by(|a, b| a < b) {
                flow.finish(ascending);
            }
        }
    }

    /// Finishes a retry or a queued entry that a read with NOACK delivers.
    pub(crate) fn finish_on_delivery(&mut self, id: EntryId, deliveries: u64) {
        self.journal.log(id, EntryEvent::Owned(deliveries));
        self.journal.log_done([id]);
        self.remove_row(id);
        if let Some(flow) = &mut self.flow {
            flow.row_changed(id, None);
        }
    }

    /// Finishes the entry at the cursor for a read with NOACK. If XGROUP SETID has moved the cursor back over a pending
    /// row, that row stays, as in Redis.
    pub(crate) fn finish_at_cursor(&mut self, id: EntryId, rules: Rules) {
        self.journal.log(id, EntryEvent::Owned(1));
        self.journal.log_done([id]);
        self.end_lease(id);
        if rules.has(Rule::NoackEndsRun) {
            self.cut_run(id);
        }
    }

    /// Finishes an entry whose dead letter has been appended. Under ONDEAD PAUSE, it keeps blocking its ordering key.
    pub(crate) fn finish_dead(&mut self, id: EntryId, error: Option<Bytes>) {
        if let Some(flow) = &mut self.flow {
            flow.dead_letter(id);
        }
        let was_pending = self.remove_row(id);
        debug_assert!(was_pending, "{id} has a dead letter, but was not pending");
        self.journal.log(id, EntryEvent::Finished(Ending::Dead, error));
        self.count(|state| &mut state.dead_lettered, 1);
    }
}

/// Withdraw. A waiting job has no row, and is withdrawn by deleting its entry or by moving the cursor past it.
impl Group {
    /// Removes the row of an entry that the caller deletes, and returns whether there was one. The job's record ends
    /// because of that deletion.
    pub(crate) fn withdraw(&mut self, id: EntryId) -> bool {
        self.remove_row(id)
    }

    /// Returns whether the entry is gone. If so, also removes its row and counts it as dropped.
    pub(crate) fn withdraw_if_gone(&mut self, entries: &EntryStore, id: EntryId) -> bool {
        if self.has_entry(entries, id) {
            return false;
        }
        let error = self.error_of(id).cloned();
        if self.remove_row(id) {
            self.journal.log(id, EntryEvent::Vanished(error));
            self.count(|state| &mut state.dropped, 1);
        }
        true
    }

    /// Removes a consumer, with the rows that it still owns.
    pub(crate) fn withdraw_consumer(&mut self, name: &[u8]) {
        let Some(consumer) = self.consumers.remove(name) else { return };
        self.names.remove(&consumer.number);
        self.latest_seen.forget(consumer.seen_ms);
        let owned = || self.pending.iter_owned_from(consumer.number, EntryId::MIN).map(|(id, _)| id);
        if let Some(jobs) = &mut self.jobs {
            jobs.set_last_take(consumer.number, None);
            for id in owned() {
                jobs.forget_entry(id);
            }
        }
        self.journal.log_changed(owned());
        let removed = self.pending.remove_owner(consumer.number);
        debug_assert_eq!(removed, consumer.pending, "the pending entries of {name:?}");
    }

    /// Tells the record of an entry without a row that the index has dropped it or taken it back.
    pub(crate) fn note_index_change(&mut self, id: EntryId) {
        self.journal.log_changed([id]);
    }
}

/// The steps that the transitions share.
impl Group {
    /// Adds or replaces a row.
    pub(super) fn set_row(&mut self, id: EntryId, row: PendingRow) {
        if let Some(flow) = &mut self.flow {
            flow.row_changed(id, Some(row));
        }
        if self.replace_row(id, row)
            && let Some(owner) = row.owner()
        {
            self.count_pending(owner, 1);
        }
    }

    /// Like [`Group::set_row`], apart from the index and the new owner's count. Returns whether the owner has changed.
    fn replace_row(&mut self, id: EntryId, row: PendingRow) -> bool {
        self.end_earlier_attempt(id, row);
        let Some(old) = self.pending.set(id, row) else { return true };
        let has_new_owner = old.owner() != row.owner();
        if has_new_owner && let Some(owner) = old.owner() {
            self.count_pending(owner, -1);
        }
        has_new_owner
    }

    /// Updates the timeouts, leases, runs and records that the new row of `id` affects.
    #[inline]
    fn end_earlier_attempt(&mut self, id: EntryId, row: PendingRow) {
        if self.journal.is_open() {
            let event = if row.is_released() { EntryEvent::Released } else { EntryEvent::Owned };
            self.journal.log(id, event(row.deliveries));
        }
        self.timed_out.remove(&id);
        let Some(jobs) = &mut self.jobs else { return };
        jobs.runs.cut(id);
        jobs.tasks.set_aside(id, None);
        if row.is_released() {
            return jobs.note_released(id);
        }
        jobs.end_lease(id);
        if let Some(flow) = &self.flow {
            jobs.end_overtaken_leases(flow, id);
        }
    }

    /// Returns whether there was a row.
    pub(super) fn remove_row(&mut self, id: EntryId) -> bool {
        let Some(row) = self.pending.remove(id) else { return false };
        if let Some(flow) = &mut self.flow {
            flow.row_changed(id, None);
        }
        self.forget_attempts(id);
        if let Some(owner) = row.owner() {
            self.count_pending(owner, -1);
        }
        true
    }

    /// Removes rows, but leaves the index and the leases, error texts and payloads as they are.
    pub(super) fn remove_only_rows(&mut self, ids: impl Iterator<Item = EntryId>) {
        let flow = self.flow.take();
        self.without_jobs(|group| {
            for id in ids {
                group.remove_row(id);
            }
        });
        self.flow = flow;
    }

    #[inline]
    fn forget_attempts(&mut self, id: EntryId) {
        self.timed_out.remove(&id);
        if let Some(jobs) = &mut self.jobs {
            jobs.forget_entry(id);
        }
    }

    /// Calls `change`, whose changes to rows then end no lease and remove no error text or payload.
    pub(super) fn without_jobs(&mut self, change: impl FnOnce(&mut Group)) {
        let jobs = self.jobs.take();
        change(self);
        self.jobs = jobs;
    }

    fn count_pending(&mut self, owner: u32, change: i64) {
        if let Some(consumer) = self.consumer_mut(owner) {
            debug_assert!(consumer.pending.checked_add_signed(change).is_some(), "{consumer:?} has no rows");
            consumer.pending = consumer.pending.saturating_add_signed(change);
        }
    }
}
