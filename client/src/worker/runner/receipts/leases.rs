//! The attempts that wait for a handler, are being handled or are committing, and their renewal.

use super::attempt::{Attempt, receipts_of};
use super::records::{Record, forward_progress};
use crate::worker::delivery::Requests;
use crate::worker::receipt_ops::{self, Settlement};
use crate::worker::runner::{Context, GroupPolicy, ReceiptEvent};
use crate::worker::{Config, Delivery};
use crate::{EntryId, Receipt, TakenJob};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use weir_env::TaskHandle;
use weir_env::time::Instant;

/// How often the timeout of a renewal doubles, at most.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct Leases {
    held: BTreeMap<Receipt, Held>,
    is_renewing: bool,
    /// The number of consecutive renewals that have failed.
    failed_renewals: u32,
    /// When to renew next, or `None` if no attempt needs it.
    next_renewal: Option<Instant>,
    /// A lower bound on `confirmed` of the attempts that are not overdue.
    oldest_confirmed: Option<Instant>,
}

struct Held {
    attempt: Attempt,
    stage: Stage,
}

pub(super) enum Stage {
    Ready(TakenJob),
    Running(Arc<TaskHandle>),
    Committing,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EntryId> {
        self.held.keys().map(|receipt| receipt.id)
    }

    /// The receipts of the held attempts at an entry, oldest first.
    pub(super) fn receipts(&self, id: EntryId) -> impl DoubleEndedIterator<Item = Receipt> {
        self.held.range(receipts_of(id)).map(|(receipt, _)| *receipt)
    }

    pub(super) fn get(&self, receipt: Receipt) -> Option<&Attempt> {
        Some(&self.held.get(&receipt)?.attempt)
    }

    pub(super) fn get_mut(&mut self, receipt: Receipt) -> Option<&mut Attempt> {
        Some(&mut self.held.get_mut(&receipt)?.attempt)
    }

    pub(super) fn record(&self, receipt: Receipt) -> Option<&Record> {
        self.get(receipt)?.record.as_ref()
    }

    pub(super) fn record_mut(&mut self, receipt: Receipt) -> Option<&mut Record> {
        self.get_mut(receipt)?.record.as_mut()
    }

    pub(super) fn stage(&self, receipt: Receipt) -> Option<&Stage> {
        Some(&self.held.get(&receipt)?.stage)
    }

    pub(super) fn unstarted_job(&self, receipt: Receipt) -> Option<&TakenJob> {
        let Stage::Ready(job) = self.stage(receipt)? else { return None };
        Some(job)
    }

    pub(super) fn unstarted(&self) -> impl Iterator<Item = (Receipt, &Attempt)> {
        let unstarted = self.held.iter().filter(|(_, held)| matches!(held.stage, Stage::Ready(_)));
        unstarted.map(|(receipt, held)| (*receipt, &held.attempt))
    }

    pub(super) fn overdue_unstarted(&self) -> Vec<Receipt> {
        let overdue = self.unstarted().filter(|(_, attempt)| attempt.ownership.is_overdue());
        overdue.map(|(receipt, _)| receipt).collect()
    }

    /// Holds a job from the take that was `sent` at this time.
    pub(super) fn hold(
        &mut self,
        policy: &GroupPolicy,
        job: TakenJob,
        record: Option<Record>,
        sent: Instant,
        now: Instant,
    ) {
        let attempt = Attempt {
            number: job.attempt,
            together: job.together,
            confirmed: now,
            ownership: Arc::default(),
            permit: None,
            record,
            run: None,
            _charge: None,
        };
        self.oldest_confirmed.get_or_insert(now);
        // The lease began at some time after `sent`, and the reply may have been delayed since.
        attempt.ownership.set_overdue(now - sent >= job.lease);
        self.renew_by(sent + policy.lease() / 3);
        self.held.insert(job.receipt, Held { attempt, stage: Stage::Ready(job) });
    }

    /// Removes an unstarted attempt, which the caller must pass to [`Leases::hold_running`].
    pub(super) fn open_delivery(&mut self, cx: &Context, receipt: Receipt) -> Option<(Attempt, Delivery)> {
        let Held { mut attempt, stage } = self.held.remove(&receipt)?;
        let Stage::Ready(job) = stage else { return None };
        let inputs = attempt.record.as_mut().and_then(|record| record.inputs.take());
        let progress = attempt.record.is_some().then(|| forward_progress(cx, receipt));
        let requests = Requests { progress, ..Requests::default() };
        let delivery = Delivery {
            stream: cx.config.stream.clone(),
            entry: job.entry,
            deliveries: job.attempt,
            receipt: Some(receipt),
            previous_error: job.error,
            record_id: job.record_id.map(|id| String::from_utf8_lossy(&id).into_owned()),
            inputs: inputs.map(Arc::from).unwrap_or_default(),
            ownership: attempt.ownership.clone(),
            requests: Arc::new(AssertUnwindSafe(Mutex::new(requests))),
        };
        Some((attempt, delivery))
    }

    pub(super) fn hold_running(&mut self, receipt: Receipt, attempt: Attempt, task: Arc<TaskHandle>) {
        self.held.insert(receipt, Held { attempt, stage: Stage::Running(task) });
    }

    /// Marks an attempt as committing, and returns it with its previous stage.
    pub(super) fn begin_commit(&mut self, receipt: Receipt) -> Option<(&mut Attempt, Stage)> {
        let Held { attempt, stage } = self.held.get_mut(&receipt)?;
        Some((attempt, std::mem::replace(stage, Stage::Committing)))
    }

    pub(super) fn remove(&mut self, receipt: Receipt) -> Option<Attempt> {
        Some(self.held.remove(&receipt)?.attempt)
    }

    /// Cancels the handlers, and notifies any tasks that they have given their delivery to.
    pub(super) fn abort(&self) {
        for Held { attempt, stage } in self.held.values() {
            if let Stage::Running(task) = stage {
                task.abort();
                attempt.ownership.set_overdue(true);
            }
        }
    }

    /// Schedules a renewal for `at`, unless one is due sooner.
    pub(super) fn renew_by(&mut self, at: Instant) {
        self.next_renewal = Some(self.next_renewal.map_or(at, |next| next.min(at)));
    }

    /// When [`Leases::maintain`] has work next.
    pub(super) fn next_timer(&self, policy: &GroupPolicy) -> Option<Instant> {
        let renewal = self.next_renewal.filter(|_| !self.is_renewing);
        self.first_deadline(policy).into_iter().chain(renewal).min()
    }

    /// No attempt becomes overdue before this time.
    fn first_deadline(&self, policy: &GroupPolicy) -> Option<Instant> {
        Some(self.oldest_confirmed? + policy.server_lease()?)
    }

    /// Marks the leases that are overdue, and renews all leases if that is due.
    pub(super) fn maintain(&mut self, cx: &Context, policy: &GroupPolicy, now: Instant) {
        if self.first_deadline(policy).is_some_and(|at| at <= now) {
            self.mark_overdue(policy, now);
        }
        if self.is_renewing || self.next_renewal.take_if(|at| *at <= now).is_none() {
            return;
        }
        let ours = self.held.iter().filter(|(_, held)| !held.attempt.ownership.is_lost());
        let attempts = Vec::from_iter(ours.map(|(receipt, held)| (*receipt, held.attempt.number)));
        if attempts.is_empty() {
            return;
        }
        // The request times out after a third of this. If replies are merely slow, a later one must
        // get through.
        let doublings = self.failed_renewals.min(TIMEOUT_DOUBLINGS_MAX);
        let lease = policy.lease().saturating_mul(1 << doublings);
        let config = Config { lease, ..cx.config.clone() };
        self.is_renewing = true;
        self.renew_by(now + policy.lease() / 3);
        let receipts = attempts.iter().map(|(receipt, _)| *receipt).collect();
        let renew = receipt_ops::settle(cx.client.clone(), config, Settlement::RENEW, attempts);
        cx.send(async move { ReceiptEvent::Renewed { sent: now, receipts, outcome: renew.await } });
    }

    fn mark_overdue(&mut self, policy: &GroupPolicy, now: Instant) {
        let Some(lease) = policy.server_lease() else { return };
        let attempts = self.held.values().map(|held| &held.attempt);
        for attempt in attempts.clone().filter(|attempt| attempt.confirmed + lease <= now) {
            attempt.ownership.set_overdue(true);
        }
        let current = attempts.filter(|attempt| !attempt.ownership.is_overdue());
        self.oldest_confirmed = current.map(|attempt| attempt.confirmed).min();
    }

    pub(super) fn end_renewal(&mut self, succeeded: bool) {
        self.is_renewing = false;
        self.failed_renewals = if succeeded { 0 } else { self.failed_renewals.saturating_add(1) };
    }

    /// Records that the renewal that was `sent` at this time has succeeded.
    pub(super) fn confirm(&mut self, policy: &GroupPolicy, renewed: &[Receipt], sent: Instant, now: Instant) {
        // The lease restarted at some time after `sent`, and the reply may have been delayed since.
        let is_overdue = policy.server_lease().is_some_and(|lease| now - sent >= lease);
        self.oldest_confirmed = Some(self.oldest_confirmed.map_or(sent, |at| at.min(sent)));
        for receipt in renewed {
            if let Some(attempt) = self.get_mut(*receipt) {
                attempt.confirmed = sent;
                attempt.ownership.set_overdue(is_overdue);
            }
        }
    }
}
