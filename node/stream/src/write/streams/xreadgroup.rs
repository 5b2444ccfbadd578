//! XREADGROUP: deliver entries to a consumer, claimed and new ones, or show it its pending ones again.

use crate::command::{GroupReadId, Key, ReadLimits, Xreadgroup};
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
const RELEASED_MAX: usize = 1024;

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
        let timeout_ms = stream.groups.get(name).and_then(|group| group.next_timeout_ms());
        let rules = self.rules;
        if rules.is_corrected() && stream.needs_conversion() {
            self.settle_groups(unit, key, &[]);
        }
        if timeout_ms.is_some_and(|at_ms| at_ms <= unit.now_ms) {
            self.change_group(key, name, |entries, group| {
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
    /// What a CLAIM of this age would take over: the rows in its order, entries that are gone left out.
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
        let mut vanished = 0;
        let rows = rows.take_while(move |(id, _)| {
            vanished += usize::from(!entries.has(*id));
            vanished <= VANISHED_MAX
        });
        rows.filter(|(id, _)| entries.has(*id))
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
        pending.count() as u64 + entries.count_after(self.last_delivered_id, enough).min(self.room())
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
/// the retries that NOACK has acknowledged.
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
    };
    if let Some(min_idle_ms) = claim {
        delivery.claim(entries, group, min_idle_ms, budget);
    }
    if group.policy.is_some() {
        delivery.retry(entries, group, read.noack.then_some(acked), claim.is_some(), budget);
        delivery.left = delivery.left.min(group.room());
    }
    delivery.deliver_new(entries, group, read.noack, claim.is_some(), budget);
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
            if let (true, Some(entry)) = (self.unit.want_reply, entry)
                && self.unit.meter.add_entry(&entry)
            {
                // What was given back counts as delivered at the beginning of time, as in Redis.
                let idle_ms = nack.idle_ms(now_ms).unwrap_or(now_ms);
                self.list.push_found_delivered(&entry, idle_ms, nack.deliveries);
            }
            claimed.push((id, nack));
        }
        for (id, nack) in claimed {
            if !group.admit_claim((id, nack), now_ms, min_idle_ms, Claim::Delivers) {
                continue;
            }
            let deliveries = one_more(nack.deliveries);
            let nack = Nack { owner: self.owner, delivered_ms: now_ms, deliveries };
            self.gained += u64::from(group.hand_over(id, nack));
            self.any = true;
            self.active = true;
        }
    }

    /// Delivers the retries that are due. With `acked`, they leave the pending list and are added there.
    fn retry(
        &mut self,
        entries: &EntryStore,
        group: &mut Group,
        mut acked: Option<&mut Vec<EntryId>>,
        with_delivery: bool,
        budget: &mut Budget,
    ) {
        let now_ms = self.unit.now_ms;
        let (mut due, mut gone) = (Vec::new(), Vec::new());
        for id in group.due_retries(now_ms, Some(self.owner)) {
            if self.left == 0 || budget.is_spent() || gone.len() == VANISHED_MAX {
                break;
            }
            let Some(entry) = entries.entry(id) else {
                gone.push(id);
                continue;
            };
            self.left -= 1;
            budget.spend(Some(&entry));
            due.push((id, entry));
        }
        gone.into_iter().for_each(|id| _ = group.drop_if_gone(entries, id));
        group.count(|state| &mut state.redelivered, due.len() as u64);
        due.sort_unstable_by_key(|(id, _)| *id);
        // After SETID, such an entry would appear a second time among the new ones.
        if due.last().is_some_and(|(id, _)| *id > group.last_delivered_id) {
            self.left = 0;
        }
        for (id, entry) in due {
            let before = group.pending.get(id).map_or(0, |row| row.deliveries);
            if let Some(acked) = &mut acked {
                group.remove_pending(id);
                acked.push(id);
            } else {
                let row = Nack { owner: self.owner, delivered_ms: now_ms, deliveries: one_more(before) };
                self.gained += u64::from(group.hand_over(id, row));
            }
            match (self.unit.want_reply, with_delivery) {
                (true, true) => self.list.push_found_delivered(&entry, now_ms, before),
                (true, false) => self.list.push_found(&entry),
                (false, _) => {}
            }
            self.any = true;
        }
    }

    fn deliver_new(
        &mut self,
        entries: &EntryStore,
        group: &mut Group,
        noack: bool,
        with_delivery: bool,
        budget: &mut Budget,
    ) {
        if entries.last_id <= group.last_delivered_id || self.left == 0 || budget.is_spent() {
            return;
        }
        let Some(start) = group.last_delivered_id.next() else { return };
        let nack = Nack { owner: self.owner, delivered_ms: self.unit.now_ms, deliveries: 1 };
        entries.walk(start, EntryId::MAX, |entry| {
            group.advance(entries, entry.id());
            if !noack {
                self.gained += u64::from(group.hand_over(entry.id(), nack));
            }
            if self.unit.want_reply && with_delivery {
                self.list.push_found_delivered(&entry, 0, 0);
            } else if self.unit.want_reply {
                self.list.push_found(&entry);
            }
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
