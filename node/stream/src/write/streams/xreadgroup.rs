//! XREADGROUP: deliver entries to a consumer, claimed and new ones, or show it its pending ones again.

use crate::cold::Found;
use crate::command::{GroupReadId, Key, ReadLimits, Rule, Xreadgroup};
use crate::machine::{Machine, Unit};
use crate::read::Budget;
use crate::reply::{Entries, Refusal, Reply};
use crate::stream::{Claim, EntryStore, Group, Nack, ids_after, one_more};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// Pending rows whose entries are gone that one CLAIM passes over. They stay pending and stay the oldest, so that
/// every claim meets them again; only XAUTOCLAIM and XCLAIM drop them.
const VANISHED_MAX: usize = 4096;
/// The most timed-out deliveries that a read releases. The leader's sweeps release the others.
pub(super) const RELEASED_MAX: usize = 1024;

impl Machine {
    /// All keys are checked before anything is delivered. `claim`: pending entries of that age (ms) are taken over
    /// before new ones are delivered.
    pub(crate) fn xreadgroup(
        &mut self,
        unit: &mut Unit,
        read: &Xreadgroup,
        claim: Option<u64>,
        limits: ReadLimits,
    ) -> Result<Reply, Refusal> {
        self.have_group(read.keys.iter().map(|(key, _)| key), &read.group)?;
        let mut streams = Vec::new();
        let mut budget = Budget::new(limits);
        let (mut claim, mut acked) = (claim, Vec::new());
        for (key, from) in &read.keys {
            if budget.is_spent() {
                break;
            }
            // A key whose history is asked for ends the claiming, also of the keys behind it.
            claim = claim.filter(|_| history_after(*from).is_none());
            let settles = self.release_overdue(unit, key, &read.group);
            if read.woken && self.has_nothing(unit.now_ms, key, read, *from, claim) {
                continue;
            }
            self.notify_new_consumer(unit, key, &read.group, &read.consumer);
            let shown = self.keyspace.change_stream(key, |stream| {
                let (shown, passed) = stream.change_group(&read.group, |entries, group| {
                    let cursor = group.last_delivered_id;
                    let shown = match history_after(*from) {
                        None => deliver(entries, group, unit, read, claim, &mut budget, &mut acked),
                        Some(id) => Some(show_history(entries, group, unit, read, id, &mut budget)),
                    };
                    (shown, ids_after(cursor, group.last_delivered_id))
                })?;
                if read.noack && stream.ledger().is_some() {
                    stream.finish(passed);
                }
                shown
            });
            streams.extend(shown.flatten().map(|entries| (key.clone(), entries)));
            if settles {
                self.settle_groups(unit, key, &core::mem::take(&mut acked));
            }
        }
        Ok(if streams.is_empty() { Reply::NilArray } else { Reply::Streams(streams) })
    }

    /// Releases the group's deliveries that have timed out, so that a read need not wait for the next sweep. Returns
    /// whether the stream needs [`Machine::settle_groups`].
    fn release_overdue(&mut self, unit: &mut Unit, key: &Key, name: &[u8]) -> bool {
        let stream = self.keyspace.stream(key).ok().flatten();
        let Some(stream) = stream.filter(|stream| stream.delivery.is_some()) else { return false };
        let group = stream.groups.get(name);
        let timeout_ms = group.and_then(|group| group.next_timeout_ms());
        let is_behind =
            group.and_then(|group| group.flow.as_ref()).is_some_and(|flow| flow.is_behind(unit.now_ms));
        let rules = self.rules;
        if rules.has(Rule::QueueLedger) && stream.needs_conversion() {
            self.settle_groups(unit, key, &[]);
        }
        if is_behind || timeout_ms.is_some_and(|at_ms| at_ms <= unit.now_ms) {
            self.change_group(key, name, |entries, group| {
                group.advance_flow(unit.now_ms, RELEASED_MAX);
                group.release_overdue(entries, unit.now_ms, RELEASED_MAX, rules)
            });
            unit.wake(key);
        }
        true
    }

    fn has_nothing(
        &self,
        now_ms: u64,
        key: &[u8],
        read: &Xreadgroup,
        from: GroupReadId,
        claim: Option<u64>,
    ) -> bool {
        let Ok((stream, group)) = self.group(key, &read.group) else { return false };
        let consumer = group.consumers.get(&read.consumer).map(|consumer| consumer.number);
        history_after(from).is_none()
            && group.deliverable_to(consumer, &stream.entries, now_ms, claim, 1) == 0
    }
}

impl Group {
    /// What a CLAIM of this age would take over: the rows in its order, without those that are gone or held back.
    pub(crate) fn claimable<'a>(
        &'a self,
        entries: &'a EntryStore,
        now_ms: u64,
        min_idle_ms: u64,
    ) -> impl Iterator<Item = (EntryId, Nack)> + 'a {
        // Nothing was delivered that long ago if the clock does not reach back so far.
        let latest_ms = now_ms.checked_sub(min_idle_ms);
        // A policy delivers the released rows itself.
        let rows = match self.policy {
            Some(_) => self.pending.oldest_owned_first(latest_ms),
            None => self.pending.oldest_first(latest_ms),
        };
        let mut passed = if self.allowance() == 0 { VANISHED_MAX } else { 0 };
        let rows = rows.map_while(move |(id, row)| {
            let is_open = entries.has(id) && self.may_redeliver(id);
            passed += usize::from(!is_open);
            (passed <= VANISHED_MAX).then_some(is_open.then_some((id, row)))
        });
        rows.flatten()
    }

    /// How many entries a read with `>` would find. Counting stops soon after `enough`.
    pub(crate) fn deliverable(
        &self,
        entries: &EntryStore,
        now_ms: u64,
        claim: Option<u64>,
        enough: u64,
    ) -> u64 {
        self.deliverable_to(None, entries, now_ms, claim, enough)
    }

    /// As [`Group::deliverable`], without the retries that prefer another consumer than this one.
    pub(crate) fn deliverable_to(
        &self,
        consumer: Option<u32>,
        entries: &EntryStore,
        now_ms: u64,
        claim: Option<u64>,
        enough: u64,
    ) -> u64 {
        let claimable =
            claim.into_iter().flat_map(|min_idle_ms| self.claimable(entries, now_ms, min_idle_ms));
        let pending =
            self.due_retries(now_ms, consumer).chain(claimable.map(|(id, _)| id)).take(enough as usize);
        let new = match self.reads_at_cursor() {
            true => entries.count_after(self.last_delivered_id, enough).min(self.room()),
            false => self.startable(),
        };
        (pending.count() as u64 + new).min(self.allowance())
    }
}

/// The id after which history is wanted; `None`: new entries. The last possible id means the same as `>`.
fn history_after(from: GroupReadId) -> Option<EntryId> {
    match from {
        GroupReadId::New | GroupReadId::After(EntryId::MAX) => None,
        GroupReadId::After(id) => Some(id),
    }
}

/// `None`: no retry, nothing old enough to claim and nothing new. An empty list if no reply is wanted. `acked` gets
/// the retries and queued entries that NOACK has acknowledged.
fn deliver(
    entries: &EntryStore,
    group: &mut Group,
    unit: &Unit,
    read: &Xreadgroup,
    claim: Option<u64>,
    budget: &mut Budget,
    acked: &mut Vec<EntryId>,
) -> Option<Entries> {
    let owner = group.see(&read.consumer, unit.now_ms);
    let mut delivery = Delivery {
        unit,
        owner,
        left: count_max(read),
        list: Entries::new(),
        gained: 0,
        any: false,
        active: !read.noack,
        acked: read.noack.then_some(acked),
        with_delivery: claim.is_some(),
    };
    if let Some(min_idle_ms) = claim {
        delivery.claim(entries, group, min_idle_ms, budget);
    }
    if group.policy.is_some() {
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

/// What goes to one consumer from one stream.
struct Delivery<'a> {
    unit: &'a Unit,
    owner: u32,
    /// Entries that may still be delivered.
    left: u64,
    list: Entries,
    /// Rows that the consumer did not own before.
    gained: u64,
    any: bool,
    /// Counts as activity of the consumer.
    active: bool,
    /// `Some` with NOACK.
    acked: Option<&'a mut Vec<EntryId>>,
    /// The reply shows each entry's idle time and earlier deliveries.
    with_delivery: bool,
}

impl Delivery<'_> {
    /// Takes over pending entries, whoever they were delivered to. NOACK does not apply to them.
    fn claim(&mut self, entries: &EntryStore, group: &mut Group, min_idle_ms: u64, budget: &mut Budget) {
        let now_ms = self.unit.now_ms;
        let mut claimed: Vec<(EntryId, Nack)> = Vec::new();
        for (id, nack) in group.claimable(entries, now_ms, min_idle_ms) {
            let entry = entries.entry(id);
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
                && let Some(entry) = entries.entry(id).filter(|entry| self.unit.meter.add_entry(entry))
            {
                // What was given back counts as delivered at the beginning of time, as in Redis.
                let idle_ms = nack.idle_ms(now_ms).unwrap_or(now_ms);
                self.list.push_found_delivered(&entry, idle_ms, nack.deliveries);
            }
            group.count_delivery(id, now_ms);
            let deliveries = one_more(nack.deliveries);
            let nack = Nack { owner: self.owner, delivered_ms: now_ms, deliveries };
            self.gained += u64::from(group.hand_over(id, nack));
            self.any = true;
            self.active = true;
        }
    }

    /// Delivers the retries that are due, and parks those that their key holds back.
    fn retry(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        let now_ms = self.unit.now_ms;
        let (mut due, mut gone, mut parked) = (Vec::new(), Vec::new(), Vec::new());
        let room = group.room_for_retries();
        for id in group.offered_retries(now_ms, Some(self.owner)) {
            let is_full = self.left == 0 || budget.is_spent() || (due.len() + gone.len()) as u64 == room;
            if is_full || gone.len() + parked.len() == VANISHED_MAX {
                break;
            }
            match entries.entry(id) {
                None => gone.push(id),
                Some(_) if !group.may_redeliver(id) => parked.push(id),
                Some(entry) => {
                    self.left -= 1;
                    budget.spend(Some(&entry));
                    due.push(id);
                }
            }
        }
        gone.into_iter().for_each(|id| _ = group.drop_if_gone(entries, id));
        due.sort_unstable();
        // After SETID, such an entry would appear a second time among the new ones.
        if due.last().is_some_and(|id| *id > group.last_delivered_id) {
            self.left = 0;
        }
        for entry in due.into_iter().filter_map(|id| entries.entry(id)) {
            // An earlier one may have used up the key's rate.
            if group.may_redeliver(entry.id()) {
                group.count_delivery(entry.id(), now_ms);
                let before = self.take(group, entry.id());
                self.show(&entry, before);
            } else {
                parked.push(entry.id());
            }
        }
        parked.into_iter().for_each(|id| group.park_retry(id, now_ms));
    }

    /// Delivers what the keys offer. The keys take turns, but the reply is in ID order.
    fn deliver_queued(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        let mut taken = Vec::new();
        while self.left > 0
            && !budget.is_spent()
            && let Some(id) = group.start_next(self.unit.now_ms)
        {
            let before = self.take(group, id);
            self.left -= 1;
            // Finding an entry is the most expensive step, and followers rarely need it.
            let entry = (self.unit.want_reply || budget.counts_bytes()).then(|| entries.entry(id)).flatten();
            budget.spend(entry.as_ref());
            taken.extend(entry.map(|entry| (entry, before)));
        }
        taken.sort_unstable_by_key(|(entry, _)| entry.id());
        taken.iter().for_each(|(entry, before)| self.show(entry, *before));
    }

    /// Gives a retry or queued entry to the consumer. Returns the earlier deliveries of a retry.
    fn take(&mut self, group: &mut Group, id: EntryId) -> Option<u64> {
        let before = group.pending.get(id).map(|row| row.deliveries);
        group.count(|state| &mut state.redelivered, before.is_some().into());
        let row = Nack {
            owner: self.owner,
            delivered_ms: self.unit.now_ms,
            deliveries: one_more(before.unwrap_or(0)),
        };
        if let Some(acked) = &mut self.acked {
            group.remove_pending(id);
            group.flow.iter_mut().for_each(|flow| flow.row_changed(id, None));
            acked.push(id);
        } else {
            self.gained += u64::from(group.hand_over(id, row));
        }
        self.any = true;
        before
    }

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

    fn deliver_new(&mut self, entries: &EntryStore, group: &mut Group, budget: &mut Budget) {
        if entries.last_id <= group.last_delivered_id || self.left == 0 || budget.is_spent() {
            return;
        }
        let Some(start) = group.last_delivered_id.next() else { return };
        let nack = Nack { owner: self.owner, delivered_ms: self.unit.now_ms, deliveries: 1 };
        entries.walk(start, EntryId::MAX, |entry| {
            group.advance(entries, entry.id());
            group.count_delivery(entry.id(), self.unit.now_ms);
            if self.acked.is_none() {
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

/// The consumer's own pending entries. Those still present count as delivered once more, except under a policy: there
/// a consumer that keeps restarting must neither use up attempts nor postpone the timeout.
fn show_history(
    entries: &EntryStore,
    group: &mut Group,
    unit: &Unit,
    read: &Xreadgroup,
    after: EntryId,
    budget: &mut Budget,
) -> Entries {
    let owner = group.see(&read.consumer, unit.now_ms);
    let mut list = Entries::new();
    let Some(start) = after.next() else { return list };
    let count_max = usize::try_from(count_max(read)).unwrap_or(usize::MAX);
    let mut rows: Vec<(EntryId, Nack)> = Vec::new();
    for (id, nack) in group.pending.iter_owned_from(owner, start).take(count_max) {
        if budget.is_spent() {
            break;
        }
        budget.spend(entries.entry(id).as_ref());
        rows.push((id, nack));
    }
    for (id, nack) in rows {
        let entry = entries.entry(id);
        if entry.is_some() && group.policy.is_none() {
            let deliveries = one_more(nack.deliveries);
            group.pending.set(id, Nack { delivered_ms: unit.now_ms, deliveries, ..nack });
        }
        match entry {
            _ if !unit.want_reply => {}
            Some(entry) => {
                unit.meter.push_entry(&mut list, &entry);
            }
            None if unit.meter.add(size_of::<EntryId>()) => list.push_gone(id),
            _ => {}
        }
    }
    list
}

fn count_max(read: &Xreadgroup) -> u64 {
    read.count.filter(|count| *count > 0).unwrap_or(u64::MAX)
}
