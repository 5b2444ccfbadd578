//! *Joint retries*: jobs that failed together, in a crash or as a batch, are retried together. See ADR 0060.
//!
//! A joint retry that fails in the same way spends no attempt. It lowers the job's limit instead, until the job runs alone.
//! When the cause was an outage, the successes that follow let the remaining jobs form large batches again.

use super::Jobs;
use crate::command::{JOBS_MAX, JobReceipt, JointRetry};
use crate::stream::queue::alternation::GOLDEN_RATIO;
use crate::stream::{Group, PendingRow};
use weir_types::EntryId;

/// The limit of a first joint retry. It does not depend on the worker, so that all queues of a process recover at once.
const FIRST_LIMIT: u32 = JOBS_MAX as u32;
/// The limit after a first failure in a batch. The next is the size of the batch, because an outage often outlasts one
/// back-off.
const FIRST_BATCH_LIMIT: u32 = FIRST_LIMIT - 1;
/// A set that has failed again is split into this many. All three constants are part of format level 10.
const PARTS: u32 = 8;

impl JointRetry {
    fn limit(self) -> u32 {
        match self {
            JointRetry::Limited(limit)
            | JointRetry::Running { limit, .. }
            | JointRetry::Expired(limit)
            | JointRetry::Postponed(limit)
            | JointRetry::Fixed(limit) => limit,
        }
    }

    fn is_postponed(self) -> bool {
        matches!(self, JointRetry::Postponed(_))
    }
}

impl Jobs {
    pub(super) fn set_joint(&mut self, id: EntryId, joint: Option<JointRetry>) {
        let old = self.joint.set(id, joint);
        self.postponed += u64::from(joint.is_some_and(JointRetry::is_postponed));
        self.postponed -= u64::from(old.is_some_and(JointRetry::is_postponed));
    }

    /// Keeps only the limit of an entry whose receipt becomes stale.
    #[inline]
    pub(super) fn end_joint_retry(&mut self, id: EntryId) {
        if let Some(&(JointRetry::Running { limit, .. } | JointRetry::Expired(limit))) = self.joint.get(&id) {
            self.set_joint(id, (limit < FIRST_LIMIT).then_some(JointRetry::Limited(limit)));
        }
    }

    /// The batch size that the recent successes allow. It doubles with each batch that succeeds. The last few jobs with a
    /// limit are probably bad ones, and stay apart.
    fn recovered_limit(&self) -> u32 {
        u64::from(self.joint_successes.min(FIRST_BATCH_LIMIT)).min(self.joint.len() as u64 / 2) as u32
    }

    /// Divides all jobs whose batches were postponed into two parts. A rate limit postpones many, which therefore keep
    /// their full batches, whereas the half without a bad job finishes. Each further halving happens a quarter as often,
    /// and separates several bad jobs.
    fn postponed_limit(&self, now_ms: u64) -> u32 {
        let halvings = 1 + now_ms.wrapping_mul(GOLDEN_RATIO).leading_zeros() / 2;
        self.postponed.div_ceil(1 << halvings).min(FIRST_LIMIT.into()) as u32
    }
}

impl Group {
    fn joint_retry(&self, id: EntryId) -> Option<JointRetry> {
        self.jobs.as_ref()?.joint.get(&id).copied()
    }

    fn set_joint_retry(&mut self, id: EntryId, joint: JointRetry) {
        self.jobs.get_or_insert_default().set_joint(id, Some(joint));
    }

    /// The most jobs that may run together with `id`, including itself.
    pub(crate) fn joint_limit(&self, id: EntryId) -> u32 {
        self.joint_retry(id).map_or(FIRST_LIMIT, JointRetry::limit)
    }

    /// The limit that XTAKE reports for a job that it has delivered. A suspect has none if it must run alone.
    pub(crate) fn delivered_limit(&self, id: EntryId, now_ms: u64) -> Option<u32> {
        match self.joint_retry(id)? {
            JointRetry::Running { limit: limit @ 2.., .. } => Some(limit),
            _ if self.was_taken_as_suspect(id) => None,
            JointRetry::Limited(limit) => Some(limit.max(self.jobs.as_ref()?.recovered_limit())),
            JointRetry::Fixed(limit) => Some(limit),
            JointRetry::Postponed(limit) => Some(limit.min(self.jobs.as_ref()?.postponed_limit(now_ms))),
            _ => None,
        }
    }

    /// Counts the live receipts of a DONE whose jobs have a limit.
    #[inline]
    pub(super) fn count_joint_successes(&mut self, receipts: &[JobReceipt]) {
        if self.jobs.as_ref().is_none_or(|jobs| jobs.joint.is_empty()) {
            return;
        }
        let has_limit =
            |id| matches!(self.joint_retry(id), Some(JointRetry::Limited(_) | JointRetry::Fixed(_)));
        let count =
            receipts.iter().filter(|receipt| has_limit(receipt.id) && self.is_live(**receipt)).count();
        let jobs = self.jobs.get_or_insert_default();
        jobs.joint_successes = jobs.joint_successes.saturating_add(count as u32);
    }

    /// Whether the failure of the job in a batch of `jobs` spends no attempt.
    pub(crate) fn may_fail_jointly(&self, id: EntryId, jobs: u32) -> bool {
        (2..FIRST_LIMIT).contains(&self.joint_limit(id))
            || matches!(self.joint_retry(id), Some(JointRetry::Limited(limit)) if limit < jobs)
    }

    /// Lowers the limit of a job whose batch of `jobs` has failed. A batch may exceed a job's limit only once.
    pub(crate) fn split_batch(&mut self, id: EntryId, jobs: u32) {
        let lower = match self.joint_limit(id) {
            FIRST_LIMIT => FIRST_BATCH_LIMIT,
            FIRST_BATCH_LIMIT => jobs.clamp(1, FIRST_BATCH_LIMIT - 1),
            limit => limit.min(jobs).div_ceil(PARTS).max(1),
        };
        let part = jobs.div_ceil(PARTS).min(FIRST_BATCH_LIMIT - 1);
        let joint = match self.joint_retry(id) {
            Some(JointRetry::Limited(limit)) if limit < jobs => JointRetry::Fixed(limit.max(part)),
            Some(JointRetry::Fixed(_)) => JointRetry::Fixed(lower),
            _ => JointRetry::Limited(lower),
        };
        self.fail_within_limit(id, joint);
    }

    fn fail_within_limit(&mut self, id: EntryId, joint: JointRetry) {
        let jobs = self.jobs.get_or_insert_default();
        jobs.set_joint(id, Some(joint));
        jobs.joint_successes = 0;
    }

    /// Records that a job was postponed with its whole batch of `jobs`. A batch that has grown again keeps its size.
    pub(crate) fn postpone_batch(&mut self, id: EntryId, jobs: u32) {
        let limit = match self.joint_retry(id) {
            Some(JointRetry::Limited(limit)) => limit.max(jobs.min(FIRST_BATCH_LIMIT - 1)),
            _ => self.joint_limit(id),
        };
        self.set_joint_retry(id, JointRetry::Postponed(limit));
    }

    /// Records that a job was postponed on its own. If its batch was postponed before, it must not hold up another.
    pub(crate) fn postpone_alone(&mut self, id: EntryId) {
        if self.joint_retry(id).is_some_and(JointRetry::is_postponed) {
            self.set_joint_retry(id, JointRetry::Fixed(1));
        }
    }

    /// Records that a job has failed alone. If it had failed in a batch before, an outage may still be the cause.
    pub(crate) fn fail_alone(&mut self, id: EntryId) {
        match (self.joint_retry(id), &mut self.jobs) {
            (Some(JointRetry::Limited(_)), _) => self.fail_within_limit(id, JointRetry::Limited(1)),
            (Some(JointRetry::Fixed(_)), _) => self.fail_within_limit(id, JointRetry::Fixed(1)),
            (Some(_), Some(jobs)) => jobs.set_joint(id, None),
            _ => {}
        }
    }

    /// Makes the attempt at a suspect that was just delivered a joint retry, if the job and TOGETHER allow that.
    pub(crate) fn start_joint_retry(&mut self, id: EntryId, together: u32) {
        let limit = self.joint_limit(id);
        if let size @ 2.. = limit.min(together) {
            self.set_joint_retry(id, JointRetry::Running { limit, next_limit: size.div_ceil(PARTS) });
        }
    }

    /// Records that an attempt had no result. Returns whether it was a joint retry, which the caller must not count.
    pub(crate) fn expire_joint_retry(&mut self, id: EntryId) -> bool {
        let Some(JointRetry::Running { next_limit, .. }) = self.joint_retry(id) else { return false };
        self.set_joint_retry(id, JointRetry::Expired(next_limit));
        true
    }

    /// Records that the lease of an entry was renewed.
    pub(super) fn renew_joint_retry(&mut self, id: EntryId) {
        if let Some(JointRetry::Expired(limit)) = self.joint_retry(id) {
            self.set_joint_retry(id, JointRetry::Running { limit, next_limit: limit });
        }
    }

    /// The number of the attempt that the entry's live receipt names.
    pub(crate) fn leased_attempt(&self, id: EntryId, row: PendingRow) -> u64 {
        row.deliveries.saturating_add(matches!(self.joint_retry(id), Some(JointRetry::Expired(_))).into())
    }
}
