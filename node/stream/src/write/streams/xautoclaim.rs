//! XAUTOCLAIM: scans part of a group's pending list, and transfers the entries that have been idle long enough to a
//! consumer.

use super::queue_change::QueueChange;
use super::xclaim::{Claimed, is_delivery};
use super::xreadgroup::RELEASED_MAX;
use crate::command::{Key, Rules};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::{Attempt, Claim, EntryStore, Group, PendingRow, Records, one_more};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// The number of pending entries that the scan copies from the list at a time.
const SCAN_BATCH: u64 = 64;

struct Scan<'a> {
    group: &'a [u8],
    records: Option<Arc<Records>>,
    min_idle_ms: u64,
    start: EntryId,
    count: u64,
    justid: bool,
    rules: Rules,
}

impl Machine {
    pub(crate) fn xautoclaim(
        &mut self,
        unit: &mut Unit,
        (key, group, consumer): (&Key, &Bytes, &Bytes),
        min_idle_ms: u64,
        start: EntryId,
        count: u64,
        justid: bool,
    ) -> Result<Reply, Refusal> {
        self.group(key, group)?;
        self.notify_new_consumer(unit, key, group, consumer);
        let count = if self.expire_jobs(unit, key, group) { count } else { 0 };
        let records = self.group(key, group)?.0.shared_records();
        let scan = Scan { group, records, min_idle_ms, start, count, justid, rules: self.rules };
        let reply = self.change_group(unit, key, group, |entries, group, unit| {
            (claim_idle(entries, group, unit, consumer, scan), QueueChange::GROUPS)
        });
        Ok(reply.unwrap_or(Reply::NilArray))
    }
}

/// Claims up to COUNT idle entries. It examines at most ten times COUNT pending entries, including those that have
/// not been idle long enough.
fn claim_idle(
    entries: &EntryStore,
    group: &mut Group,
    unit: &Unit,
    consumer: &Bytes,
    scan: Scan<'_>,
) -> Reply {
    let now_ms = unit.now_ms;
    let owner = group.see(consumer, now_ms);
    let (mut left, mut looks) = (scan.count, scan.count.saturating_mul(10));
    let (mut claimed, mut vanished, mut any) = (Claimed::new(scan.justid), Vec::new(), false);
    let kind = if scan.justid { Claim::KeepsCount } else { Claim::Delivers };
    group.advance_flow(now_ms, RELEASED_MAX);
    let mut next = Some(scan.start);
    while let Some(from) = next
        && left > 0
        && looks > 0
    {
        let rows: Vec<(EntryId, PendingRow)> =
            group.pending().iter_from(from).take(SCAN_BATCH.min(looks) as usize).collect();
        if rows.is_empty() {
            break;
        }
        for (id, row) in rows {
            if left == 0 {
                break;
            }
            looks -= 1;
            next = id.next();
            let delivers = is_delivery(Some(row), scan.justid);
            let is_idle = row.is_idle(now_ms, scan.min_idle_ms);
            let may_be_running =
                scan.records.as_ref().is_some_and(|all| all.may_be_running((scan.group, group), id, is_idle));
            if (group.holds_key(row) || may_be_running) && !group.has_entry(entries, id) {
                continue;
            }
            if group.withdraw_if_gone(entries, id) {
                vanished.push(id);
                left -= 1;
            } else if (!delivers || group.may_claim(id))
                && group.admit_claim(id, row, now_ms, scan.min_idle_ms, kind)
            {
                let deliveries = if scan.justid { row.deliveries } else { one_more(row.deliveries) };
                group.deliver(id, Attempt { consumer: owner, at_ms: now_ms, deliveries });
                if delivers {
                    group.count_delivery(id, now_ms, scan.rules);
                }
                claimed.push(unit, entries, group, id);
                left -= 1;
                any = true;
            }
        }
    }
    if any {
        group.set_active(consumer, Some(now_ms));
    }
    unit.reply(|| {
        let cursor = next.and_then(|from| group.pending().iter_from(from).next());
        let cursor = cursor.map_or(EntryId::MIN, |(id, _)| id);
        let vanished = vanished.into_iter().map(Reply::Id).collect();
        Reply::Array(alloc::vec![Reply::Id(cursor), claimed.reply(), Reply::Array(vanished)])
    })
}
