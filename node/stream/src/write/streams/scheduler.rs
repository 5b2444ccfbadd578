//! Chooses and delivers the entries of one XREADGROUP or XTAKE: claims first, then due retries, then queued entries, and
//! then those at the cursor. In an indexed group, `stream/queue/flow/turns.rs` decides whose turn it is.

use super::deliverable::VANISHED_MAX;
use crate::cold::{Found, PieceRef};
use crate::command::{RetryOptions, Rules, Xreadgroup};
use crate::machine::Unit;
use crate::read::Budget;
use crate::reply::Entries;
use crate::stream::{
    Attempt, BatchOptions, Claim, EntryStore, Group, Payloads, PendingRow, Place, Reader, SuspectRoom,
    one_more,
};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use smallvec::SmallVec;
use weir_types::EntryId;

/// The maximum number of due retries that one read moves to the lanes of their ordering keys.
const PARKED_MAX: usize = 4096;

/// The options that decide which pending entries a read delivers.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadOptions {
    /// The minimum idle time of CLAIM, in milliseconds.
    pub(super) claim: Option<u64>,
    /// SUSPECTS.
    pub(super) suspects: Option<u64>,
    /// Whether to call [`Group::mark_suspect`] for each suspect that is delivered.
    pub(super) marks_suspects: bool,
    pub(super) portion: Option<Portion>,
    pub(super) retries: RetryOptions,
}

/// A part of a take with AHEAD or RUN, and the most jobs in it. They are collected in the order of their turns.
#[derive(Clone, Copy)]
pub(super) enum Portion {
    /// Jobs that the worker can start at once.
    Immediate(u64),
    /// It ends before a last attempt, so that no job dies without having run.
    Buffer(u64),
}

/// The entries that a read has delivered.
#[derive(Default)]
pub(super) struct Delivered {
    pub(super) ids: Vec<EntryId>,
    /// Those of `ids` that had been delivered before.
    pub(super) retries: Vec<EntryId>,
}

/// One read with `>` from one stream.
pub(super) struct Scheduler<'a> {
    pub(super) entries: &'a EntryStore,
    pub(super) unit: &'a Unit,
    pub(super) rules: Rules,
    pub(super) read: &'a Xreadgroup,
    pub(super) options: ReadOptions,
}

impl Scheduler<'_> {
    /// Claims idle entries, and then delivers due retries and new entries.
    ///
    /// Returns `None` if there was nothing to deliver. The list is empty if no reply is wanted. `delivered` collects the
    /// retries and the queued entries and, without NOACK, also the entries at the cursor.
    pub(super) fn deliver(
        self,
        group: &mut Group,
        budget: &mut Budget,
        delivered: Option<&mut Delivered>,
    ) -> Option<Entries> {
        let Scheduler { entries, unit, rules, read, options } = self;
        let consumer = group.see(&read.consumer, unit.now_ms);
        let payloads = group.payloads().clone();
        let mut progress = Progress {
            entries,
            payloads: &payloads,
            unit,
            rules,
            read,
            options,
            consumer,
            budget,
            delivered,
            left: match options.portion {
                Some(Portion::Immediate(count) | Portion::Buffer(count)) => count,
                None => count_max(read),
            },
            list: Entries::new(),
            has_delivered: false,
        };
        if let Some(min_idle_ms) = options.claim {
            progress.claim(group, min_idle_ms);
        }
        let has_claimed = progress.has_delivered;
        if group.schedules_retries() {
            progress.park_retries(group);
        } else if group.policy().is_some() {
            progress.deliver_retries(group);
        }
        if !group.reads_at_cursor() {
            progress.deliver_queued(group);
        }
        if group.reads_at_cursor() {
            progress.deliver_at_cursor(group);
        }
        if has_claimed || progress.has_delivered && !read.noack {
            group.set_active(&read.consumer, Some(unit.now_ms));
        }
        progress.has_delivered.then_some(progress.list)
    }
}

/// A [`Scheduler`] at work.
struct Progress<'a> {
    entries: &'a EntryStore,
    /// The group's held payloads at the start of the read. NOACK removes them before the reply is built.
    payloads: &'a Payloads,
    unit: &'a Unit,
    rules: Rules,
    read: &'a Xreadgroup,
    options: ReadOptions,
    consumer: u32,
    budget: &'a mut Budget,
    delivered: Option<&'a mut Delivered>,
    /// How many more entries the read may deliver.
    left: u64,
    list: Entries,
    has_delivered: bool,
}

impl Progress<'_> {
    fn is_full(&self) -> bool {
        self.left == 0 || self.budget.is_spent()
    }

    fn is_for_buffer(&self) -> bool {
        matches!(self.options.portion, Some(Portion::Buffer(_)))
    }

    fn suspect_room(&self) -> SuspectRoom {
        SuspectRoom::new(self.options.suspects, self.options.retries.together)
    }

    /// The attempt that follows `earlier` deliveries.
    fn attempt_after(&self, earlier: u64) -> Attempt {
        Attempt { consumer: self.consumer, at_ms: self.unit.now_ms, deliveries: one_more(earlier) }
    }

    /// Claims idle pending entries from any consumer. They stay pending even with NOACK.
    fn claim(&mut self, group: &mut Group, min_idle_ms: u64) {
        let now_ms = self.unit.now_ms;
        let mut candidates = Vec::new();
        for (id, row) in group.claimable(self.entries, now_ms, min_idle_ms) {
            if self.is_full() {
                break;
            }
            // An entry without attempts left is exhausted below, and takes no room.
            if !group.is_spent(id, row.deliveries) {
                self.left -= 1;
                self.budget.spend(self.payloads.entry(self.entries, id).as_ref());
            }
            candidates.push((id, row));
        }
        for (id, row) in candidates {
            if !group.may_redeliver(id) || !group.admit_claim(id, row, now_ms, min_idle_ms, Claim::Delivers) {
                continue;
            }
            if self.unit.want_reply
                && let Some(entry) = self.payloads.entry(self.entries, id)
                && self.unit.meter.add_entry(&entry)
            {
                // As in Redis, a released entry is reported as if it had been delivered at time 0.
                let idle_ms = row.idle_ms(now_ms).unwrap_or(now_ms);
                self.list.push_found_delivered(&entry, idle_ms, row.deliveries);
            }
            group.count_delivery(id, now_ms, self.rules);
            group.deliver(id, self.attempt_after(row.deliveries));
            self.has_delivered = true;
        }
    }

    /// In an indexed group, moves the due retries to their lanes, where they wait for their turn.
    fn park_retries(&self, group: &mut Group) {
        let now_ms = self.unit.now_ms;
        if self.options.suspects != Some(0) {
            group.park_due_retries(self.entries, self.consumer, None, now_ms, PARKED_MAX, self.rules);
        }
        // Suspects must not use up the limit ahead of the retries that this read can deliver.
        if self.options.suspects.is_some() {
            group.park_due_retries(self.entries, self.consumer, Some(0), now_ms, PARKED_MAX, self.rules);
        }
    }

    /// How many retries [`Progress::deliver_retries`] may examine.
    fn room_for_retries(&self, group: &Group) -> u64 {
        let room = group.room_for_retries();
        if !self.options.retries.alternates || group.pending().released() == 0 {
            return room;
        }
        let count = room.min(self.left);
        // No read delivers both a retry beyond the cursor and a new entry, so whole takes alternate then.
        let is_exclusive = group.pending().last() > Some(group.last_delivered_id);
        let share = group.share_of_new(if is_exclusive { count.min(1) } else { count });
        match group.new_deliverable(self.entries, None, None, share).min(share) {
            0 => room,
            _ if is_exclusive => 0,
            kept => count - kept,
        }
    }

    /// In any other group, delivers the due retries ahead of the new entries. One that the group's limits hold back is
    /// parked until they allow it.
    fn deliver_retries(&mut self, group: &mut Group) {
        let now_ms = self.unit.now_ms;
        let payloads = self.payloads;
        let mut due = Vec::new();
        let mut gone = Vec::new();
        let mut parked = Vec::new();
        let room = self.room_for_retries(group);
        let mut suspects = self.suspect_room();
        for id in group.offered_retries(now_ms, Some(self.consumer), suspects.examined_max(self.left)) {
            let has_room = (due.len() + gone.len()) as u64 != room;
            if self.is_full() || !has_room || gone.len() + parked.len() == VANISHED_MAX {
                break;
            }
            match payloads.entry(self.entries, id) {
                None => gone.push(id),
                Some(_) if !group.may_redeliver(id) => parked.push(id),
                Some(_) if self.is_for_buffer() && group.awaits_last_attempt(id) => self.left = 0,
                Some(_) if !suspects.admit_retry(group, id) => {}
                Some(entry) => {
                    self.left -= 1;
                    self.budget.spend(Some(&entry));
                    due.push(id);
                }
            }
        }
        for id in gone {
            group.withdraw_if_gone(self.entries, id);
        }
        due.sort_unstable();
        // XGROUP SETID may have moved the cursor back before a retry. Deliver no new entries then, or the reply could
        // contain that entry twice.
        if due.last().is_some_and(|id| *id > group.last_delivered_id) {
            self.left = 0;
        }
        for id in due {
            let Some(entry) = payloads.entry(self.entries, id) else { continue };
            // Check again, because an earlier retry in this loop may have used up the rate of the same ordering key.
            if group.may_redeliver(id) {
                group.count_delivery(id, now_ms, self.rules);
                let earlier = self.take(group, id, true, Group::deliver);
                self.show(&entry, earlier);
            } else {
                parked.push(id);
            }
        }
        for id in parked {
            group.park_retry(id, now_ms, self.rules);
        }
    }

    /// Delivers entries from the group's index. Their lanes take turns, but the reply is sorted by ID.
    fn deliver_queued(&mut self, group: &mut Group) {
        let entries = self.entries;
        let payloads = self.payloads;
        let reader = Reader { consumer: self.consumer, now_ms: self.unit.now_ms };
        let mut batch = BatchOptions {
            suspects: self.suspect_room(),
            is_for_buffer: self.is_for_buffer(),
            alternates: self.options.retries.alternates,
        };
        let mut sizes = LazySizes { entries, payloads, unmeasured: Vec::new(), piece_bytes: 0 };
        let mut started = Vec::new();
        let mut taken = Vec::new();
        let mut turns = Vec::new();
        while !self.is_full() {
            group.start_batch(reader, self.rules, &mut batch, &mut started, |id| {
                turns.extend(self.options.portion.map(|_| id));
                self.left -= 1;
                sizes.spend(id, self.budget);
                // With NOACK, each entry frees its key before the next one is chosen.
                self.left > 0 && !self.budget.is_spent() && !self.read.noack
            });
            if started.is_empty() {
                break;
            }
            if self.read.noack || started.iter().any(|(_, is_retry)| *is_retry) {
                for (id, is_retry) in started.drain(..) {
                    let deliver = |group: &mut Group, id, attempt| group.deliver_all(&[id], attempt);
                    taken.push((id, self.take(group, id, is_retry, deliver)));
                }
            } else {
                let ids = Vec::from_iter(started.drain(..).map(|(id, _)| id));
                self.take_new(group, &ids);
                taken.extend(ids.into_iter().map(|id| (id, None)));
            }
        }
        if let Some(delivered) = &mut self.delivered {
            delivered.ids.truncate(delivered.ids.len().saturating_sub(turns.len()));
            delivered.ids.append(&mut turns);
        }
        // Other streams, portions or the entries at the cursor may use the rest of the budget.
        if self.read.keys.len() > 1 || self.options.portion.is_some() || group.reads_at_cursor() {
            sizes.measure(self.budget);
        }
        if !self.unit.want_reply {
            return;
        }
        taken.sort_unstable_by_key(|(id, _)| *id);
        if payloads.len() == 0 {
            return entries.visit_scattered(&taken, |entry, earlier| self.show(&entry, *earlier));
        }
        for (id, earlier) in taken {
            if let Some(entry) = payloads.entry(entries, id) {
                self.show(&entry, earlier);
            }
        }
    }

    /// Delivers the entries after the group's cursor, and advances the cursor.
    fn deliver_at_cursor(&mut self, group: &mut Group) {
        let entries = self.entries;
        self.left = self.left.min(group.room());
        if entries.last_id <= group.last_delivered_id || self.is_full() {
            return;
        }
        let Some(start) = group.last_delivered_id.next() else { return };
        let payloads = self.payloads;
        let mut ids = SmallVec::<EntryId, 8>::new();
        entries.walk(start, EntryId::MAX, |entry| {
            let id = entry.id();
            // After XGROUP SETID, the cursor can pass an entry that the group holds as a replay.
            let entry = payloads.held(id).unwrap_or(entry);
            group.advance(entries, id);
            group.count_delivery(id, self.unit.now_ms, self.rules);
            if self.read.noack {
                group.finish_at_cursor(id, self.rules);
                self.has_delivered = true;
            } else {
                ids.push(id);
            }
            self.show(&entry, None);
            self.left -= 1;
            self.list.expect(self.left.min(entries.len));
            self.budget.spend(Some(&entry));
            if self.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if !ids.is_empty() {
            self.take_new(group, &ids);
        }
        self.list.read_ahead(entries);
    }

    /// Gives a retry or a queued entry to the consumer, by calling `deliver`. For a retry, returns its earlier delivery
    /// count.
    fn take(
        &mut self,
        group: &mut Group,
        id: EntryId,
        is_retry: bool,
        deliver: impl FnOnce(&mut Group, EntryId, Attempt),
    ) -> Option<u64> {
        let released = is_retry.then(|| group.pending().get(id)).flatten();
        let earlier = released.map(|row| row.deliveries);
        group.count(|state| &mut state.redelivered, earlier.is_some().into());
        if let Some(delivered) = &mut self.delivered {
            delivered.ids.push(id);
            delivered.retries.extend(is_retry.then_some(id));
        }
        let attempt = self.attempt_after(earlier.unwrap_or(0));
        if self.read.noack {
            group.finish_on_delivery(id, attempt.deliveries);
        } else {
            deliver(group, id, attempt);
        }
        if self.options.marks_suspects && released.and_then(PendingRow::place).is_some_and(Place::is_suspect)
        {
            group.mark_suspect(id);
            group.start_joint_retry(id, self.options.retries.together);
        }
        self.has_delivered = true;
        earlier
    }

    /// Like [`Progress::take`] without NOACK, for ascending entries that are delivered for the first time.
    fn take_new(&mut self, group: &mut Group, ids: &[EntryId]) {
        if let Some(delivered) = &mut self.delivered {
            delivered.ids.extend(ids);
        }
        group.deliver_all(ids, self.attempt_after(0));
        self.has_delivered = true;
    }

    /// Adds an entry to the reply, if one is wanted. `earlier` is the earlier delivery count of a retry. With CLAIM, the
    /// reply includes it, and the entry's idle time.
    fn show(&mut self, entry: &Found<'_>, earlier: Option<u64>) {
        if !self.unit.want_reply {
            return;
        }
        match (self.options.claim, earlier) {
            (None, _) => self.list.push_found(entry),
            (Some(_), None) => self.list.push_found_delivered(entry, 0, 0),
            (Some(_), Some(earlier)) => self.list.push_found_delivered(entry, self.unit.now_ms, earlier),
        }
    }
}

/// Charges queued entries to a budget. Finding an entry is the most expensive step of its delivery, and a follower needs it
/// only for its size. So entries are measured only once their size could end the read.
struct LazySizes<'a> {
    entries: &'a EntryStore,
    payloads: &'a Payloads,
    unmeasured: Vec<EntryId>,
    /// An upper bound of their size: that of the blocks and extents in which they are.
    piece_bytes: u64,
}

impl LazySizes<'_> {
    #[inline]
    fn spend(&mut self, id: EntryId, budget: &mut Budget) {
        budget.spend_count();
        if !budget.counts_bytes() {
            return;
        }
        self.unmeasured.push(id);
        let piece = self.payloads.block(id).map(PieceRef::Block).or_else(|| self.entries.piece_of(id));
        self.piece_bytes = self.piece_bytes.saturating_add(piece.map_or(0, PieceRef::bytes));
        if !budget.outlasts(self.unmeasured.len() as u64, self.piece_bytes) {
            self.measure(budget);
        }
    }

    fn measure(&mut self, budget: &mut Budget) {
        for id in self.unmeasured.drain(..) {
            budget.spend_bytes(self.payloads.entry(self.entries, id).as_ref());
        }
        self.piece_bytes = 0;
    }
}

pub(super) fn count_max(read: &Xreadgroup) -> u64 {
    read.count.filter(|count| *count > 0).unwrap_or(u64::MAX)
}
