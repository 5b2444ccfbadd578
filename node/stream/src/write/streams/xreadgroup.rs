//! XREADGROUP: delivers claimed, retried and new entries to a consumer, or returns the consumer's own pending
//! entries.

use super::queue_change::QueueChange;
use super::scheduler::{Delivered, ReadOptions, Scheduler, count_max};
use crate::command::{GroupReadId, Key, ReadLimits, Xreadgroup};
use crate::machine::{Machine, Unit};
use crate::read::Budget;
use crate::reply::{Entries, Refusal, Reply};
use crate::stream::{Attempt, EntryStore, Group, NO_IDS, PendingRow, ids_after, one_more};
use alloc::vec::Vec;
use weir_types::EntryId;

/// The maximum number of timed-out deliveries that one read releases. The leader's sweeps release the rest.
pub(super) const RELEASED_MAX: usize = 1024;

impl Machine {
    /// Reads from each stream in turn, after checking that all of them have the group.
    ///
    /// `claim` is the minimum idle time of the CLAIM option, in milliseconds. Pending entries that have been idle
    /// that long are claimed before new entries are delivered.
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
        let mut claim = claim;
        let rules = self.rules;
        for (key, from) in &read.keys {
            if budget.is_spent() {
                break;
            }
            // Once a key is read with an ID instead of `>`, CLAIM no longer applies to it or to any later key.
            claim = claim.filter(|_| history_after(*from).is_none());
            let options = ReadOptions { claim, ..ReadOptions::default() };
            let is_queue = self.catch_up(unit, key, &read.group);
            let must_wait =
                is_queue && !self.expire_jobs(unit, key, &read.group) && history_after(*from).is_none();
            if must_wait || read.woken && self.has_nothing(unit.now_ms, key, read, *from, options) {
                continue;
            }
            self.notify_new_consumer(unit, key, &read.group, &read.consumer);
            let shown = self.change_queue(unit, key, |stream, unit| {
                let mut delivered = Delivered::default();
                let mut passed = NO_IDS;
                let shown = stream.change_group(&read.group, |entries, group| {
                    if let Some(id) = history_after(*from) {
                        return Some(show_history(entries, group, unit, read, id, &mut budget));
                    }
                    let cursor = group.last_delivered_id;
                    let scheduler = Scheduler { entries, unit, rules, read, options };
                    let shown = scheduler.deliver(group, &mut budget, read.noack.then_some(&mut delivered));
                    passed = ids_after(cursor, group.last_delivered_id);
                    shown
                });
                if read.noack && stream.ledger().is_some() {
                    stream.finish(passed, rules);
                }
                (shown.flatten(), QueueChange::finished(delivered.ids))
            });
            streams.extend(shown.flatten().map(|entries| (key.clone(), entries)));
        }
        Ok(if streams.is_empty() { Reply::NilArray } else { Reply::Streams(streams) })
    }

    /// Does the timed work of a group before a read, so that the read need not wait for the next sweep. Returns whether
    /// the stream has any queue state.
    pub(super) fn catch_up(&mut self, unit: &mut Unit, key: &Key, name: &[u8]) -> bool {
        let stream = self.keyspace.stream(key).ok().flatten();
        let Some(stream) = stream.filter(|stream| stream.delivery.is_some()) else { return false };
        let is_due = stream.groups.get(name).is_some_and(|group| {
            group.next_timeout_ms().is_some_and(|at_ms| at_ms <= unit.now_ms)
                || group.flow().is_some_and(|flow| flow.is_behind(unit.now_ms))
        });
        let rules = self.rules;
        if stream.needs_conversion_to(rules) {
            self.convert_queue(unit, key);
        }
        if is_due {
            self.change_group(unit, key, name, |entries, group, unit| {
                group.advance_flow(unit.now_ms, RELEASED_MAX);
                group.release_overdue(entries, unit.now_ms, RELEASED_MAX, rules);
                ((), QueueChange::ATTEMPTS)
            });
            unit.wake(key);
        }
        true
    }

    /// Whether a read of new entries from `key` would find nothing for this consumer.
    pub(super) fn has_nothing(
        &self,
        now_ms: u64,
        key: &[u8],
        read: &Xreadgroup,
        from: GroupReadId,
        options: ReadOptions,
    ) -> bool {
        let Ok((stream, group)) = self.group(key, &read.group) else { return false };
        let consumer = group.number_of(&read.consumer);
        history_after(from).is_none()
            && group.deliverable_to(consumer, &stream.entries, now_ms, options.claim, options.suspects, 1)
                == 0
    }
}

/// Returns the ID after which the consumer wants its pending entries, or `None` if it wants new entries. The highest
/// possible ID means the same as `>`.
fn history_after(from: GroupReadId) -> Option<EntryId> {
    match from {
        GroupReadId::New | GroupReadId::After(EntryId::MAX) => None,
        GroupReadId::After(id) => Some(id),
    }
}

/// Returns the consumer's own pending entries after the ID `after`.
///
/// Each one that is still in the stream counts as delivered again, unless the group has a policy. Otherwise a
/// consumer that keeps restarting would use up the entry's attempts and postpone its timeout.
fn show_history(
    entries: &EntryStore,
    group: &mut Group,
    unit: &Unit,
    read: &Xreadgroup,
    after: EntryId,
    budget: &mut Budget,
) -> Entries {
    let owner = group.see(&read.consumer, unit.now_ms);
    let (mut list, payloads) = (Entries::new(), group.payloads().clone());
    let Some(start) = after.next() else { return list };
    let count_max = usize::try_from(count_max(read)).unwrap_or(usize::MAX);
    let mut rows: Vec<(EntryId, PendingRow)> = Vec::new();
    for (id, row) in group.pending().iter_owned_from(owner, start).take(count_max) {
        if budget.is_spent() {
            break;
        }
        budget.spend(payloads.entry(entries, id).as_ref());
        rows.push((id, row));
    }
    for (id, row) in rows {
        let entry = payloads.entry(entries, id);
        if entry.is_some() && group.policy().is_none() {
            let deliveries = one_more(row.deliveries);
            group.deliver_to_owner(id, Attempt { consumer: owner, at_ms: unit.now_ms, deliveries });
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
