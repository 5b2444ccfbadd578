//! Issues receipts, and applies XSETTLE to them.
//!
//! A receipt is *live* until it is settled, or its entry is delivered again, claimed, nacked or removed from the pending
//! list, or its consumer is removed. A timeout ends it only if another entry then takes its place in its ordering key.

use super::Jobs;
use crate::command::{JobReceipt, LastTake, Lease, Rule, Rules, SettleAction, Xsettle};
use crate::stream::queue::flow::Flow;
use crate::stream::{Attempt, EntryStore, Group, PendingRow};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// Fences follow the clock, so that they still increase after a restore has lost the latest ones.
pub(super) const FENCES_PER_MS: u64 = 1024;

/// The reply of XSETTLE for one receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ok,
    /// The receipt was already settled with the same action.
    Repeat,
    Stale,
    /// The receipt is live, but an earlier job of its run is unfinished.
    Early,
}

impl Verdict {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Repeat => "repeat",
            Verdict::Stale => "stale",
            Verdict::Early => "early",
        }
    }
}

impl Jobs {
    /// Ends the expired leases that `delivered` overtakes. Otherwise, more jobs of one ordering key than PERKEY allows
    /// could run at once and all commit.
    pub(crate) fn end_overtaken_leases(&mut self, flow: &Flow, delivered: EntryId) {
        let leased = self.leases.iter().map(|(id, _)| *id);
        for id in flow.overtaken_by(delivered, self.leases.len() as u64, leased) {
            self.end_lease(id);
        }
    }
}

impl Group {
    /// How long a silent worker keeps a job: ACKWAIT, or CONSUMERTTL if that is shorter. `None` without ACKWAIT.
    pub(crate) fn lease_ms(&self) -> Option<u64> {
        let policy = self.policy().filter(|policy| policy.ack_wait_ms > 0)?;
        [policy.ack_wait_ms, policy.consumer_ttl_ms].into_iter().filter(|ms| *ms > 0).min()
    }

    /// Issues a receipt for each of the entries that `consumer` has just received. The fences ascend in that order.
    pub(crate) fn issue_receipts(
        &mut self,
        ids: &[EntryId],
        consumer: u32,
        token: Option<&[u8]>,
        now_ms: u64,
    ) {
        let jobs = self.jobs.get_or_insert_default();
        let mut receipts = Vec::from_iter(ids.iter().map(|&id| {
            let fence = jobs.header.last_fence.saturating_add(1).max(now_ms.saturating_mul(FENCES_PER_MS));
            jobs.header.last_fence = fence;
            jobs.leases.insert(id, Lease { fence, consumer });
            JobReceipt { id, fence }
        }));
        if let Some(token) = token {
            receipts.sort_unstable_by_key(|receipt| receipt.id);
            jobs.set_last_take(consumer, Some(LastTake { token: Bytes::copy_from_slice(token), receipts }));
        }
    }

    /// Whether XTAKE has ever delivered a job of the group.
    pub(crate) fn has_issued_receipts(&self) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.header.last_fence > 0)
    }

    /// Records that XTAKE has just delivered a suspect. The mark ends with the lease.
    pub(crate) fn mark_suspect(&mut self, id: EntryId) {
        self.jobs.get_or_insert_default().suspects.insert(id, ());
    }

    pub(crate) fn was_taken_as_suspect(&self, id: EntryId) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.suspects.contains_key(&id))
    }

    /// The receipt of an entry that XTAKE has just delivered.
    pub(crate) fn receipt_of(&self, id: EntryId) -> Option<JobReceipt> {
        Some(JobReceipt { id, fence: self.jobs.as_ref()?.leases.get(&id)?.fence })
    }

    /// The receipts of the consumer's last take that are still live, if that take had this token.
    pub(crate) fn held_under(&self, consumer: &[u8], token: Option<&[u8]>) -> Vec<JobReceipt> {
        let last = token.and_then(|token| {
            let last = self.jobs.as_ref()?.last_takes.get(&self.consumers().get(consumer)?.number)?;
            (last.token == token).then_some(&last.receipts)
        });
        last.into_iter().flatten().copied().filter(|receipt| self.live(*receipt).is_some()).collect()
    }

    /// The lease and the pending row of a receipt, if it is live.
    fn live(&self, receipt: JobReceipt) -> Option<(Lease, PendingRow)> {
        let lease = *self.jobs.as_ref()?.leases.get(&receipt.id)?;
        let is_live = lease.fence == receipt.fence && self.name_of(lease.consumer).is_some();
        Some((lease, self.pending().get(receipt.id).filter(|_| is_live)?))
    }

    pub(crate) fn is_live(&self, receipt: JobReceipt) -> bool {
        self.live(receipt).is_some()
    }

    fn was_settled(&self, receipt: JobReceipt, action: SettleAction) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.settled.contains(receipt, action))
    }

    /// The verdict on all receipts of a guard together. Any mix of verdicts is stale.
    pub(crate) fn check_guard(&self, settle: &Xsettle, now_ms: u64) -> Verdict {
        let receipts = || settle.receipts.iter().copied();
        let is_expired = |receipt| self.live(receipt).is_some_and(|(_, row)| row.is_released());
        let passes = if settle.action == SettleAction::Renew && receipts().any(is_expired) {
            // Each revived lease uses up room that the next one may need.
            let mut copy = self.clone();
            receipts().all(|receipt| copy.renew(receipt, now_ms))
        } else {
            receipts().all(|receipt| self.live(receipt).is_some())
        };
        match passes {
            true if self.has_early_receipts(settle) => Verdict::Early,
            true => Verdict::Ok,
            false if receipts().all(|receipt| self.was_settled(receipt, settle.action)) => Verdict::Repeat,
            false => Verdict::Stale,
        }
    }

    /// Applies `settle` to each of its receipts, and remembers that until `until_ms`. The attempts at the entries in
    /// `cancelled`, which is sorted, can end but can neither succeed nor be renewed.
    pub(crate) fn settle(
        &mut self,
        entries: &EntryStore,
        settle: &Xsettle,
        cancelled: &[EntryId],
        (now_ms, until_ms): (u64, u64),
        rules: Rules,
    ) -> Vec<Verdict> {
        let receipts = &settle.receipts;
        if settle.action == SettleAction::Done {
            self.count_joint_successes(receipts);
        }
        let mut ids = Vec::from_iter(receipts.iter().map(|receipt| receipt.id));
        if rules.has(Rule::Runs) {
            ids.sort_unstable();
        }
        let is_batch =
            settle.action == SettleAction::Done && cancelled.is_empty() && ids.is_sorted_by(|a, b| a < b);
        let holder =
            (is_batch && !self.has_early_receipts(settle)).then(|| self.sole_holder(receipts)).flatten();
        let (Some(holder), Some(jobs)) = (holder, &mut self.jobs) else {
            let settle_one =
                |one: &JobReceipt| match (settle.action, cancelled.binary_search(&one.id).is_ok()) {
                    (SettleAction::Renew, true) => Verdict::Stale,
                    (SettleAction::Done, true) => {
                        if self.is_live(*one) {
                            self.withdraw_if_gone(entries, one.id);
                        }
                        Verdict::Stale
                    }
                    _ => self.settle_one(entries, settle, *one, (now_ms, until_ms), rules),
                };
            return receipts.iter().map(settle_one).collect();
        };
        jobs.settled.insert(receipts, settle, until_ms, jobs.quota.as_ref());
        self.finish_all(&mut ids);
        self.keep_alive(holder, now_ms);
        self.drop_finished_take(holder);
        vec![Verdict::Ok; receipts.len()]
    }

    /// If the receipts are live and of one consumer, as after a take, returns that consumer.
    fn sole_holder(&self, receipts: &[JobReceipt]) -> Option<u32> {
        let (first, rest) = receipts.split_first()?;
        let (consumer, leases) = (self.live(*first)?.0.consumer, &self.jobs.as_ref()?.leases);
        let is_held = |one: &JobReceipt| {
            leases.get(&one.id).is_some_and(|lease| lease.fence == one.fence && lease.consumer == consumer)
        };
        rest.iter().all(is_held).then_some(consumer)
    }

    fn settle_one(
        &mut self,
        entries: &EntryStore,
        settle: &Xsettle,
        receipt: JobReceipt,
        (now_ms, until_ms): (u64, u64),
        rules: Rules,
    ) -> Verdict {
        if settle.action == SettleAction::Renew {
            return if self.renew(receipt, now_ms) { Verdict::Ok } else { Verdict::Stale };
        }
        if self.is_early(settle, receipt.id) && self.is_live(receipt) {
            return Verdict::Early;
        }
        if settle.action != SettleAction::Done && self.is_live(receipt) {
            self.learn_attempts(receipt.id, settle.action);
        }
        let quota = self.quota_for_error(receipt.id, settle.action);
        let (Some((lease, row)), Some(jobs)) = (self.live(receipt), &mut self.jobs) else {
            return if self.was_settled(receipt, settle.action) { Verdict::Repeat } else { Verdict::Stale };
        };
        jobs.settled.insert(&[receipt], settle, until_ms, jobs.quota.as_ref());
        if let Some(text) = settle.error.as_deref() {
            match &quota {
                Some(quota) => jobs.errors.set_within(receipt.id, text, quota),
                None => jobs
                    .errors
                    .set(receipt.id, Some(text).filter(|text| !text.is_empty() && !settle.lacks_memory)),
            }
        }
        // After a renewal or a timeout, the row no longer has the time under which the delivery was counted.
        // The fences of a large take run ahead of the clock.
        if settle.action.plain() == SettleAction::Unstarted
            && let Some(delivered_ms) = row.delivered_ms().filter(|at_ms| *at_ms <= receipt.taken_ms())
            && let Some(flow) = self.flow.as_deref_mut()
        {
            flow.refund(receipt.id, delivered_ms);
        }
        match settle.action {
            SettleAction::Done => _ = self.finish(receipt.id),
            action => {
                if !self.end_run_at(receipt.id) {
                    self.end_attempt(entries, receipt.id, action, settle.delay_ms, now_ms, rules);
                    self.end_lease(receipt.id);
                }
                self.return_followers(entries, None);
            }
        }
        self.keep_alive(lease.consumer, now_ms);
        self.drop_finished_take(lease.consumer);
        Verdict::Ok
    }

    /// Frees the last take of an idle consumer, once repeating its token could return nothing.
    fn drop_finished_take(&mut self, number: u32) {
        let Some(take) = self.jobs.as_ref().and_then(|jobs| jobs.last_takes.get(&number)) else { return };
        if self.consumer(number).is_some_and(|one| one.pending == 0)
            && take.receipts.iter().rev().all(|one| self.live(*one).is_none())
        {
            self.jobs.iter_mut().for_each(|jobs| jobs.set_last_take(number, None));
        }
    }

    /// Restarts the lease of a live receipt, and returns whether it did. An expired lease is revived only if the entry
    /// has attempts left, and the group's limits would let it be delivered now.
    pub(crate) fn renew(&mut self, receipt: JobReceipt, now_ms: u64) -> bool {
        let Some((lease, row)) = self.live(receipt) else { return false };
        let may_revive = || self.room_for_retries() > 0 && self.may_redeliver(receipt.id);
        if row.place().is_some_and(|place| place.is_exhausted() || !may_revive()) {
            return false;
        }
        let attempt = Attempt {
            consumer: lease.consumer,
            at_ms: now_ms,
            deliveries: self.leased_attempt(receipt.id, row),
        };
        self.deliver_renewed(receipt.id, attempt);
        self.renew_joint_retry(receipt.id);
        self.keep_alive(lease.consumer, now_ms);
        true
    }
}
