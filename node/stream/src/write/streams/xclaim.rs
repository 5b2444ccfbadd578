//! XCLAIM: transfers the given pending entries to a consumer.

use super::queue_change::QueueChange;
use super::xreadgroup::RELEASED_MAX;
use crate::command::{ClaimTime, Rules, Xclaim};
use crate::machine::{Machine, Unit};
use crate::reply::{Entries, Refusal, Reply};
use crate::stream::{Attempt, Claim, EntryStore, Group, PendingRow, Records, ids_after, one_more};
use alloc::{sync::Arc, vec::Vec};
use weir_types::EntryId;

/// Collects the reply to a claim: the entries, or only their IDs with JUSTID. It stays empty if no reply is wanted,
/// as on a follower.
pub(crate) struct Claimed {
    entries: Entries,
    ids: Vec<Reply>,
    justid: bool,
}

impl Claimed {
    pub(crate) fn new(justid: bool) -> Claimed {
        Claimed { entries: Entries::new(), ids: Vec::new(), justid }
    }

    pub(crate) fn push(&mut self, unit: &Unit, entries: &EntryStore, group: &Group, id: EntryId) {
        if !unit.want_reply {
            return;
        }
        if self.justid {
            self.ids.push(Reply::Id(id));
        } else if let Some(entry) = group.entry(entries, id) {
            unit.meter.push_entry(&mut self.entries, &entry);
        }
    }

    pub(crate) fn reply(self) -> Reply {
        if self.justid { Reply::Array(self.ids) } else { Reply::Entries(self.entries) }
    }
}

impl Machine {
    pub(crate) fn xclaim(&mut self, unit: &mut Unit, claim: &Xclaim) -> Result<Reply, Refusal> {
        self.group(&claim.key, &claim.group)?;
        self.expire_claimed(unit, claim);
        let (_, group) = self.group(&claim.key, &claim.group)?;
        let cursor = group.last_delivered_id;
        let last_id = claim.last_id.filter(|last_id| *last_id > cursor && group.reads_at_cursor());
        self.notify_new_consumer(unit, &claim.key, &claim.group, &claim.consumer);
        let rules = self.rules;
        let claimed = self.change_queue(unit, &claim.key, |stream, unit| {
            if let Some(last_id) = last_id {
                stream.skipping(rules, ids_after(cursor, last_id), |stream| {
                    stream.change_group(&claim.group, |_, group| group.last_delivered_id = last_id)
                });
                stream.post_jump(&claim.group);
            }
            let records = stream.shared_records();
            let claimed = stream.change_group(&claim.group, |entries, group| {
                claim_ids(entries, group, unit, claim, rules, records)
            });
            (claimed, QueueChange::GROUPS.with_returned(claim.force.then_some(&claim.ids)))
        });
        Ok(claimed.flatten().map_or(Reply::NilArray, Claimed::reply))
    }
}

fn claim_ids(
    entries: &EntryStore,
    group: &mut Group,
    unit: &Unit,
    claim: &Xclaim,
    rules: Rules,
    records: Option<Arc<Records>>,
) -> Claimed {
    let now_ms = unit.now_ms;
    let delivered_ms = delivery_time(claim.delivery_time, now_ms);
    let owner = group.see(&claim.consumer, now_ms);
    let mut claimed = Claimed::new(claim.justid);
    let mut any = false;
    group.advance_flow(now_ms, RELEASED_MAX);
    let kind = match (claim.retry_count, claim.justid) {
        (Some(_), _) => Claim::SetsCount,
        (None, true) => Claim::KeepsCount,
        (None, false) => Claim::Delivers,
    };
    for &id in &claim.ids {
        let pending = group.pending().get(id);
        // An entry that is no longer in the stream is removed from the pending list, whatever its idle time. If it
        // still blocks its ordering key, it stays pending instead, and only JUSTID can claim it.
        // So does a running job with a record.
        let may_be_running = |row: PendingRow| {
            let is_idle =
                row.is_idle(now_ms, claim.min_idle_ms) && !(claim.justid && row.owner() == Some(owner));
            records.as_ref().is_some_and(|records| records.may_be_running((&claim.group, group), id, is_idle))
        };
        let is_gone = if pending.is_some_and(|row| group.holds_key(row) || may_be_running(row)) {
            !claim.justid && !group.has_entry(entries, id)
        } else {
            group.withdraw_if_gone(entries, id)
        };
        if is_gone {
            continue;
        }
        let delivers = is_delivery(pending, claim.justid);
        let before = match pending {
            _ if delivers && !group.may_claim(id) => continue,
            Some(row) if !group.admit_claim(id, row, now_ms, claim.min_idle_ms, kind) => continue,
            Some(row) => row.deliveries,
            // A pending entry that FORCE creates starts with one delivery. It has no idle time to check.
            None if claim.force && group.index().is_none() && !group.tracks(id) => 1,
            None => continue,
        };
        let deliveries = match claim.retry_count {
            Some(count) => count,
            None if claim.justid => before,
            None => one_more(before),
        };
        group.deliver(id, Attempt { consumer: owner, at_ms: delivered_ms, deliveries });
        if delivers {
            group.count_delivery(id, now_ms, rules);
        }
        claimed.push(unit, entries, group, id);
        any = true;
    }
    if any {
        group.set_active(&claim.consumer, Some(now_ms));
    }
    claimed
}

/// Whether a claim counts as a delivery, and so is subject to flow control. A JUSTID claim of an owned entry does
/// not, because workers use it as a heartbeat for an entry in flight.
pub(super) fn is_delivery(row: Option<PendingRow>, justid: bool) -> bool {
    !justid || row.is_none_or(|row| row.is_released())
}

/// Returns the delivery time that IDLE or TIME asks for. A negative or future time becomes the current time instead
/// of an error, because clients compute it from their own clocks.
fn delivery_time(wanted: ClaimTime, now_ms: u64) -> u64 {
    let at = match wanted {
        ClaimTime::Now => return now_ms,
        ClaimTime::Idle(idle_ms) => i128::from(now_ms) - i128::from(idle_ms),
        ClaimTime::At(at_ms) => i128::from(at_ms),
    };
    u64::try_from(at).ok().filter(|at| *at <= now_ms).unwrap_or(now_ms)
}
