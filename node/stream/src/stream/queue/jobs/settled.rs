//! Remembers settled receipts, so that a client that has lost the reply to XSETTLE can learn its outcome.
//!
//! Safety does not depend on this table: a receipt that it has forgotten is stale.

use crate::command::{JobReceipt, Quota, SettleAction, Xsettle};
use crate::containers::{Tuple, TupleSet};
use crate::stream::Group;
use alloc::vec::Vec;

/// The most settled receipts that a group remembers, normally and above `maxmemory`.
const REMEMBERED_MAX: u64 = 250_000;
const REMEMBERED_WITHOUT_MEMORY_MAX: u64 = 1024;
/// The most receipts that a new quota makes a group forget at once.
const SHRUNK_MAX: u64 = 32_768;
/// Each XSETTLE removes the expired receipts. A sweep does so this much later, so that a busy group needs none.
const SWEEP_DELAY_MS: u64 = 10_000;

/// The rows are described at [`crate::command::JobRow`].
#[derive(Clone, Default)]
pub(super) struct Settled {
    pub(super) by_fence: TupleSet,
    pub(super) by_expiry: TupleSet,
}

/// Returns `None` for RENEW, which does not end an attempt, and for a fence that no group can have issued.
fn row_of(receipt: JobReceipt, action: SettleAction) -> Option<Tuple> {
    let code = match action {
        SettleAction::Done => 0,
        SettleAction::Fail | SettleAction::FailWith(_) => 1,
        SettleAction::Fatal => 2,
        SettleAction::Silent
        | SettleAction::Unstarted
        | SettleAction::SilentWith(_)
        | SettleAction::UnstartedWith(_) => 3,
        SettleAction::Renew => return None,
    };
    Some([receipt.fence.checked_mul(4)? + code, receipt.id.ms, receipt.id.seq])
}

impl Settled {
    pub(super) fn contains(&self, receipt: JobReceipt, action: SettleAction) -> bool {
        row_of(receipt, action).is_some_and(|row| self.by_fence.ceiling(row) == Some(row))
    }

    /// Remembers distinct receipts until `until_ms`.
    pub(super) fn insert(
        &mut self,
        receipts: &[JobReceipt],
        settle: &Xsettle,
        until_ms: u64,
        quota: Option<&Quota>,
    ) {
        let mut rows = Vec::from_iter(receipts.iter().filter_map(|receipt| row_of(*receipt, settle.action)));
        rows.sort_unstable();
        let most = match quota {
            Some(quota) => quota.settled_max.clamp(1, REMEMBERED_MAX),
            None if settle.lacks_memory => REMEMBERED_WITHOUT_MEMORY_MAX,
            None => REMEMBERED_MAX,
        };
        for rows in rows.chunks_mut(most as usize) {
            // Removing two rows for each new one shrinks a table that is above its limit.
            let surplus = (self.by_expiry.len() + rows.len() as u64).saturating_sub(most);
            self.expire(u64::MAX, (surplus as usize).min(2 * rows.len()));
            self.by_fence.insert_sorted(rows);
            rows.iter_mut().for_each(|row| *row = [until_ms, row[0], 0]);
            self.by_expiry.insert_sorted(rows);
        }
    }

    /// Forgets the oldest receipts beyond `most`, or a part of them if there are many.
    pub(super) fn shrink(&mut self, most: u64) {
        self.expire(u64::MAX, self.by_expiry.len().saturating_sub(most).min(SHRUNK_MAX) as usize);
    }

    fn expire(&mut self, now_ms: u64, limit: usize) {
        if limit == 0 || self.by_expiry.first().is_none_or(|row| row[0] > now_ms) {
            return;
        }
        let mut oldest = Vec::from_iter(self.by_expiry.iter().take(limit).take_while(|row| row[0] <= now_ms));
        self.by_expiry.remove_sorted(&oldest);
        oldest.sort_unstable_by_key(|row| row[1]);
        self.by_fence.take_sorted(&oldest, |old| [old[1], 0, 0], |old, row| row[0] == old[1]);
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        const RECEIPT: u64 = 16;
        self.by_fence.len() * RECEIPT
    }
}

impl Group {
    /// Forgets up to `limit` settled receipts that have expired.
    pub(crate) fn expire_receipts(&mut self, now_ms: u64, limit: usize) {
        self.jobs.iter_mut().for_each(|jobs| jobs.settled.expire(now_ms, limit));
    }

    /// When a sweep must call [`Group::expire_receipts`]. The time is rounded, so that it seldom changes.
    pub(crate) fn next_receipt_sweep_ms(&self) -> Option<u64> {
        let [until_ms, ..] = self.jobs.as_ref()?.settled.by_expiry.first()?;
        Some((until_ms - until_ms % 1000).saturating_add(SWEEP_DELAY_MS))
    }
}
