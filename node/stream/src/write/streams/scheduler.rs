//! Chooses and delivers the entries of one XREADGROUP or XTAKE: claims first, then due retries, then queued entries, and
//! then those at the cursor. In an indexed group, `stream/queue/flow/turns.rs` decides whose turn it is.

use crate::cold::{Found, PieceRef};
use crate::command::{Rules, Xreadgroup};
use crate::machine::Unit;
use crate::read::Budget;
use crate::reply::Entries;
use crate::stream::{Claim, EntryEvent, EntryStore, Group, Nack, Payloads, Reader, is_suspect, one_more};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// The maximum number of undeliverable pending entries that one read skips, such as those whose stream entries were
/// deleted. CLAIM does not remove those (XAUTOCLAIM and XCLAIM do), so they stay the oldest, and every CLAIM meets
/// them again.
const VANISHED_MAX: usize = 4096;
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
}

/// A part of a take with AHEAD or RUN, and the most jobs in it. They are collected in the order of their turns.
#[derive(Clone, Copy)]
pub(super) enum Portion {
    Slots(u64),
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

/// Serves a read with `>`: claims idle entries, and then delivers due retries and new entries.
///
/// Returns `None` if there was nothing to deliver. The list is empty if no reply is wanted. `ids` collects the delivered
/// retries and queued entries and, without NOACK, also the entries at the cursor.
pub(super) fn deliver(
    entries: &EntryStore,
    group: &mut Group,
    (unit, rules): (&Unit, Rules),
    read: &Xreadgroup,
    ReadOptions { claim, suspects, marks_suspects, portion }: ReadOptions,
    budget: &mut Budget,
    ids: Option<&mut Delivered>,
) -> Option<Entries> {
    let owner = group.see(&read.consumer, unit.now_ms);
    let payloads = group.payloads().clone();
    let mut delivery = Delivery {
        unit,
        rules,
        owner,
        left: portion
            .map_or_else(|| count_max(read), |(Portion::Slots(count) | Portion::Buffer(count))| count),
        portion,
        suspects,
        marks_suspects,
        list: Entries::new(),
        gained: 0,
        any: false,
        active: !read.noack,
        noack: read.noack,
        ids,
        payloads: &payloads,
        with_delivery: claim.is_some(),
        shares_budget: read.keys.len() > 1 || portion.is_some(),
    };
    if let Some(min_idle_ms) = claim {
        delivery.claim(entries, group, min_idle_ms, budget);
    }
    if group.schedules_retries() {
        if suspects != Some(0) {
            group.park_due_retries(entries, owner, None, unit.now_ms, PARKED_MAX);
        }
        // Suspects must not use up the limit ahead of the retries that this read can deliver.
        if suspects.is_some() {
            group.park_due_retries(entries, owner, Some(0), unit.now_ms, PARKED_MAX);
        }
    } else if group.policy.is_some() {
        delivery.retry(entries, group, budget);
    }
    if !group.reads_at_cursor() {
        delivery.deliver_queued(entries, group, budget);
    }
    if group.reads_at_cursor() {
        delivery.left = delivery.left.min(group.room());
        delivery.deliver_new(entries, group, budget);
    }
    if !delivery.any {
        return None;
    }
    if delivery.active {
        group.add_delivered(&read.consumer, delivery.gained, unit.now_ms);
    }
    Some(delivery.list)
}

/// The entries that one read delivers from one stream, and the progress of that read.
struct Delivery<'a> {
    unit: &'a Unit,
    rules: Rules,
    owner: u32,
    /// How many more entries the read may deliver.
    left: u64,
    /// How many of them may be suspects, if that is limited.
    suspects: Option<u64>,
    marks_suspects: bool,
    portion: Option<Portion>,
    list: Entries,
    /// The number of pending entries that the consumer has gained through this read.
    gained: u64,
    any: bool,
    /// Whether a delivery updates the consumer's active time.
    active: bool,
    noack: bool,
    /// See [`deliver`].
    ids: Option<&'a mut Delivered>,
    /// The group's held payloads at the start of the read. NOACK removes them before the reply is built.
    payloads: &'a Payloads,
    /// Whether the reply includes each entry's idle time and earlier delivery count, as it does with CLAIM.
    with_delivery: bool,
    /// Whether other streams or portions are read with the same [`Budget`].
    shares_budget: bool,
}

impl Delivery<'_> {
    fn is_for_buffer(&self) -> bool {
        matches!(self.portion, Some(Portion::Buffer(_)))
    }

    /// Claims idle pending entries from any consumer. They stay pending even with NOACK.
    fn claim(&mut self, entries: &EntryStore, group: &mut Group, min_idle_ms: u64, budget: &mut Budget) {
        let (now_ms, payloads) = (self.unit.now_ms, self.payloads);
        let mut claimed: Vec<(EntryId, Nack)> = Vec::new();
        for (id, nack) in group.claimable(entries, now_ms, min_idle_ms) {
            let entry = payloads.entry(entries, id);
            if self.left == 0 || budget.is_spent() {
                break;
            }
            if group.policy().is_some_and(|policy| policy.is_spent(nack.deliveries)) {
                claimed.push((id, nack));
                continue;
            }
            self.left -= 1;
            budget.spend(entry.as_ref());
            claimed.push((id, nack));
        }
        for (id, nack) in claimed {
            if !group.may_redeliver(id)
                || !group.admit_claim((id, nack), now_ms, min_idle_ms, Claim::Delivers)
            {
                continue;
            }
            if self.unit.want_reply
                && let Some(entry) =
                    payloads.entry(entries, id).filter(|entry| self.unit.meter.add_entry(entry))
            {
                // As in Redis, a released entry is reported as if it had been delivered at time 0.
                let idle_ms = nack.idle_ms(now_ms).unwrap_or(now_ms);
                self.list.push_found_delivered(&entry, idle_ms, nack.deliveries);
            }
            group.count_delivery(id, now_ms, self.rules);
            let deliveries = one_more(nack.deliveries);
            let nack = Nack { owner: self.owner, delivered_ms: now_ms, deliveries };
            self.gained += u64::from(group.hand_over(id, nack));
            self.any = true;
            self.active = true;
        }
    }

    /// Delivers the retries that are due, ahead of all new entries. In a group that has ordering keys under the rules
    /// of format level 7, a retry whose key is paused, or at its KEYRATE or PERKEY, is parked until the key allows it.
    fn retry(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        let (now_ms, payloads) = (self.unit.now_ms, self.payloads);
        let (mut due, mut gone, mut parked) = (Vec::new(), Vec::new(), Vec::new());
        let room = group.room_for_retries();
        for id in group.offered_retries(now_ms, Some(self.owner), self.suspects) {
            let is_full = self.left == 0 || budget.is_spent() || (due.len() + gone.len()) as u64 == room;
            if is_full || gone.len() + parked.len() == VANISHED_MAX {
                break;
            }
            match payloads.entry(entries, id) {
                None => gone.push(id),
                Some(_) if !group.may_redeliver(id) => parked.push(id),
                Some(_) if self.is_for_buffer() && group.awaits_last_attempt(id) => self.left = 0,
                Some(entry) => {
                    self.left -= 1;
                    budget.spend(Some(&entry));
                    due.push(id);
                }
            }
        }
        gone.into_iter().for_each(|id| _ = group.drop_if_gone(entries, id));
        due.sort_unstable();
        // XGROUP SETID may have moved the cursor back before a retry. Deliver no new entries then, or the reply could
        // contain that entry twice.
        if due.last().is_some_and(|id| *id > group.last_delivered_id) {
            self.left = 0;
        }
        for entry in due.into_iter().filter_map(|id| payloads.entry(entries, id)) {
            // Check again, because an earlier retry in this loop may have used up the rate of the same ordering key.
            if group.may_redeliver(entry.id()) {
                group.count_delivery(entry.id(), now_ms, self.rules);
                let before = self.take(group, entry.id(), true, Group::hand_over);
                self.show(&entry, before);
            } else {
                parked.push(entry.id());
            }
        }
        parked.into_iter().for_each(|id| group.park_retry(id, now_ms));
    }

    /// Delivers entries from the group's index. Their lanes take turns, but the reply is sorted by ID.
    ///
    /// Finding an entry is the most expensive step, and a follower needs it only for its size. Entries are therefore
    /// measured only once their size could end the read.
    fn deliver_queued(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        let payloads = self.payloads;
        let reader = Reader { consumer: self.owner, now_ms: self.unit.now_ms };
        let (mut started, mut taken, mut unmeasured, mut piece_bytes) =
            (Vec::new(), Vec::new(), Vec::new(), 0u64);
        let (mut turns, for_buffer) = (Vec::new(), self.is_for_buffer());
        while self.left > 0 && !budget.is_spent() {
            group.start_batch(reader, self.rules, (&mut self.suspects, for_buffer), &mut started, |id| {
                turns.extend(self.portion.map(|_| id));
                self.left -= 1;
                budget.spend_count();
                if budget.counts_bytes() {
                    unmeasured.push(id);
                    let piece = payloads.block(id).map(PieceRef::Block).or_else(|| entries.piece_of(id));
                    piece_bytes = piece_bytes.saturating_add(piece.map_or(0, PieceRef::bytes));
                    if !budget.outlasts(unmeasured.len() as u64, piece_bytes) {
                        unmeasured
                            .drain(..)
                            .for_each(|id| budget.spend_bytes(payloads.entry(entries, id).as_ref()));
                        piece_bytes = 0;
                    }
                }
                // With NOACK, each entry frees its key before the next one is chosen.
                self.left > 0 && !budget.is_spent() && !self.noack
            });
            if started.is_empty() {
                break;
            }
            if self.noack || started.iter().any(|(_, is_retry)| *is_retry) {
                let take = |(id, is_retry)| (id, self.take(group, id, is_retry, Group::assign));
                taken.extend(started.drain(..).map(take));
            } else {
                let ids = Vec::from_iter(started.drain(..).map(|(id, _)| id));
                self.take_queued(group, &ids);
                taken.extend(ids.into_iter().map(|id| (id, None)));
            }
        }
        if let Some(all) = &mut self.ids {
            all.ids.truncate(all.ids.len().saturating_sub(turns.len()));
            all.ids.append(&mut turns);
        }
        if self.shares_budget || group.reads_at_cursor() {
            unmeasured.into_iter().for_each(|id| budget.spend_bytes(payloads.entry(entries, id).as_ref()));
        }
        if self.unit.want_reply {
            taken.sort_unstable_by_key(|(id, _)| *id);
            if payloads.len() == 0 {
                return entries.visit_scattered(&taken, |entry, before| self.show(&entry, *before));
            }
            for (id, before) in taken {
                payloads.entry(entries, id).inspect(|entry| self.show(entry, before));
            }
        }
    }

    /// Gives a retry or a queued entry to the consumer, by calling `assign`. For a retry, returns its earlier delivery
    /// count.
    fn take(
        &mut self,
        group: &mut Group,
        id: EntryId,
        is_retry: bool,
        assign: impl FnOnce(&mut Group, EntryId, Nack) -> bool,
    ) -> Option<u64> {
        let released = is_retry.then(|| group.pending.get(id)).flatten();
        let before = released.map(|row| row.deliveries);
        group.count(|state| &mut state.redelivered, before.is_some().into());
        let row = Nack {
            owner: self.owner,
            delivered_ms: self.unit.now_ms,
            deliveries: one_more(before.unwrap_or(0)),
        };
        if let Some(all) = &mut self.ids {
            all.ids.push(id);
            all.retries.extend(is_retry.then_some(id));
        }
        if self.noack {
            group.journal.log(id, EntryEvent::Owned(row.deliveries));
            group.journal.log_done([id]);
            group.remove_pending(id);
            group.flow.iter_mut().for_each(|flow| flow.row_changed(id, None));
        } else {
            self.gained += u64::from(assign(group, id, row));
        }
        if self.marks_suspects && released.is_some_and(|row| is_suspect(row.delivered_ms)) {
            group.mark_suspect(id);
        }
        self.any = true;
        before
    }

    /// Like [`Delivery::take`] without NOACK, for ascending entries that are delivered for the first time.
    fn take_queued(&mut self, group: &mut Group, ids: &[EntryId]) {
        let row = Nack { owner: self.owner, delivered_ms: self.unit.now_ms, deliveries: 1 };
        self.ids.iter_mut().for_each(|all| all.ids.extend(ids));
        self.gained += group.assign_all(ids, row);
        self.any = true;
    }

    /// Adds an entry to the reply, if one is wanted. `deliveries` is the earlier delivery count of a retry.
    fn show(&mut self, entry: &Found<'_>, deliveries: Option<u64>) {
        match (self.unit.want_reply, self.with_delivery) {
            (true, true) => {
                let (idle_ms, deliveries) = deliveries.map_or((0, 0), |before| (self.unit.now_ms, before));
                self.list.push_found_delivered(entry, idle_ms, deliveries);
            }
            (true, false) => self.list.push_found(entry),
            (false, _) => {}
        }
    }

    /// Delivers the entries after the group's cursor, and advances the cursor.
    fn deliver_new(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        if entries.last_id <= group.last_delivered_id || self.left == 0 || budget.is_spent() {
            return;
        }
        let Some(start) = group.last_delivered_id.next() else { return };
        let nack = Nack { owner: self.owner, delivered_ms: self.unit.now_ms, deliveries: 1 };
        let payloads = self.payloads;
        entries.walk(start, EntryId::MAX, |entry| {
            // After XGROUP SETID, the cursor can pass an entry that the group holds as a replay.
            let entry = payloads.held(entry.id()).unwrap_or(entry);
            group.advance(entries, entry.id());
            group.count_delivery(entry.id(), self.unit.now_ms, self.rules);
            if self.noack {
                group.journal.log(entry.id(), EntryEvent::Owned(1));
                group.journal.log_done([entry.id()]);
                group.end_lease(entry.id());
            } else {
                self.ids.iter_mut().for_each(|all| all.ids.push(entry.id()));
                self.gained += u64::from(group.hand_over(entry.id(), nack));
            }
            self.show(&entry, None);
            self.any = true;
            self.left -= 1;
            self.list.expect(self.left.min(entries.len));
            budget.spend(Some(&entry));
            if self.left > 0 && !budget.is_spent() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        self.list.read_ahead(entries);
    }
}

impl Group {
    /// Returns the pending entries that a CLAIM with `min_idle_ms` would take, in that order. Leaves out those that
    /// are no longer in the stream, and those that flow control holds back.
    pub(crate) fn claimable<'a>(
        &'a self,
        entries: &'a EntryStore,
        now_ms: u64,
        min_idle_ms: u64,
    ) -> impl Iterator<Item = (EntryId, Nack)> + 'a {
        // This is `None` if `min_idle_ms` reaches back before time 0. No delivery is that old.
        let latest_ms = now_ms.checked_sub(min_idle_ms);
        let flow = self.flow.as_ref().filter(|_| self.pending.oldest_ms() <= latest_ms);
        let sorted = flow.and_then(|flow| flow.few_open_in_flight()).map(|ids| {
            let rows = ids.filter_map(|id| Some((id, self.pending.get(id)?)));
            let mut rows = Vec::from_iter(rows.filter(|(_, row)| Some(row.delivered_ms) <= latest_ms));
            rows.sort_unstable_by_key(|(id, row)| (row.delivered_ms, *id));
            rows
        });
        // Under a policy, released entries are delivered as retries, so CLAIM leaves them alone.
        let by_age = sorted.is_none().then(|| match self.policy {
            Some(_) => self.pending.oldest_owned_first(latest_ms),
            None => self.pending.oldest_first(latest_ms),
        });
        let rows = sorted.into_iter().flatten().chain(by_age.into_iter().flatten());
        let mut passed = if self.allowance() == 0 { VANISHED_MAX } else { 0 };
        let rows = rows.map_while(move |(id, row)| {
            let is_open = self.may_redeliver(id) && self.has_entry(entries, id);
            passed += usize::from(!is_open);
            (passed <= VANISHED_MAX).then_some(is_open.then_some((id, row)))
        });
        rows.flatten()
    }

    /// How many entries a read with `>` would find, given its CLAIM and SUSPECTS. Leaves out the retries that should go to
    /// a consumer other than `consumer`. Counting stops soon after `enough`.
    pub(crate) fn deliverable_to(
        &self,
        consumer: Option<u32>,
        entries: &EntryStore,
        now_ms: u64,
        claim: Option<u64>,
        suspects: Option<u64>,
        enough: u64,
    ) -> u64 {
        let claimable =
            claim.into_iter().flat_map(|min_idle_ms| self.claimable(entries, now_ms, min_idle_ms));
        let pending = self
            .due_retries(now_ms, consumer, suspects)
            .chain(claimable.map(|(id, _)| id))
            .take(enough as usize);
        let new = match self.reads_at_cursor() {
            true => entries.count_after(self.last_delivered_id, enough).min(self.room()),
            false => self.startable(consumer.map(|consumer| Reader { consumer, now_ms }), suspects),
        };
        (pending.count() as u64 + new).min(self.allowance())
    }
}

pub(super) fn count_max(read: &Xreadgroup) -> u64 {
    read.count.filter(|count| *count > 0).unwrap_or(u64::MAX)
}
