//! Renews the leases of jobs with receipts, and reports their loss.

use super::records::is_cancelled;
use super::{Attempt, ReceiptEvent, Receipts, Stage};
use crate::worker::receipt_ops::{self, Outcome, Settlement};
use crate::worker::runner::Runner;
use crate::worker::{Config, LEASE_MIN};
use crate::{Client, EntryId, Receipt};
use std::time::Duration;
use weir_env::time::Instant;

/// How often the timeout of a renewal doubles, at most.
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

impl Receipts {
    /// Schedules a renewal for `at`, unless one is due sooner.
    pub(in crate::worker::runner) fn renew_by(&mut self, at: Instant) {
        self.next_renewal = Some(self.next_renewal.map_or(at, |next| next.min(at)));
    }
}

impl Runner {
    /// `ACKWAIT`, or a shorter `CONSUMERTTL`. Returns `None` without `ACKWAIT`.
    pub(super) fn server_lease(&self) -> Option<Duration> {
        let policy = self.policy()?;
        Some(policy.ack_wait?.min(policy.consumer_ttl.unwrap_or(Duration::MAX)).max(LEASE_MIN))
    }

    /// No attempt becomes overdue before this time.
    fn first_deadline(&self) -> Option<Instant> {
        Some(self.receipts.oldest_confirmed? + self.server_lease()?)
    }

    fn mark_overdue(&mut self, now: Instant) {
        let Some(lease) = self.server_lease() else { return };
        let attempts = self.receipts.held.values().map(|(attempt, _)| attempt);
        for attempt in attempts.clone().filter(|attempt| attempt.confirmed + lease <= now) {
            attempt.ownership.set_overdue(true);
        }
        let current = attempts.filter(|attempt| !attempt.ownership.is_overdue());
        self.receipts.oldest_confirmed = current.map(|attempt| attempt.confirmed).min();
    }

    /// When [`Runner::maintain_leases`] has work next.
    pub(in crate::worker::runner) fn next_lease_timer(&self) -> Option<Instant> {
        let renewal = self.receipts.next_renewal.filter(|_| !self.receipts.renewing);
        self.first_deadline().into_iter().chain(renewal).min()
    }

    /// Marks the leases that are overdue, and renews all leases if that is due.
    pub(super) fn maintain_leases(&mut self, now: Instant) {
        if self.first_deadline().is_some_and(|at| at <= now) {
            self.mark_overdue(now);
        }
        if self.receipts.renewing || self.receipts.next_renewal.take_if(|at| *at <= now).is_none() {
            return;
        }
        let ours = self.receipts.held.iter().filter(|(_, (attempt, _))| !attempt.ownership.is_lost());
        let attempts = Vec::from_iter(ours.map(|(receipt, (attempt, _))| (*receipt, attempt.number)));
        if attempts.is_empty() {
            return;
        }
        // The request times out after a third of this. If replies are merely slow, a later one must get through.
        let lease =
            self.lease().saturating_mul(1 << self.receipts.failed_renewals.min(TIMEOUT_DOUBLINGS_MAX));
        let config = Config { lease, ..self.config.clone() };
        self.receipts.renewing = true;
        self.receipts.renew_by(now + self.lease() / 3);
        let receipts = attempts.iter().map(|(receipt, _)| *receipt).collect();
        let renew = receipt_ops::settle(self.client.clone(), config, Settlement::RENEW, attempts);
        self.request(async move { ReceiptEvent::Renewed { sent: now, receipts, outcome: renew.await } });
    }

    pub(super) fn leases_renewed(&mut self, sent: Instant, receipts: Vec<Receipt>, outcome: Outcome) {
        let now = Instant::now();
        self.receipts.renewing = false;
        self.receipts.failed_renewals =
            if outcome.stale.is_ok() { 0 } else { self.receipts.failed_renewals.saturating_add(1) };
        if let Some(error) = &outcome.rejection {
            self.fall_back(error);
        }
        let stale = match outcome.stale {
            Ok(stale) => stale,
            Err(error) if receipt_ops::is_transient(&error) => {
                return self.receipts.renew_by(now + self.lease() / 12);
            }
            Err(error) => {
                tracing::warn!(target: "weir_client", %error, "cannot renew leases");
                return self.drop_overdue();
            }
        };
        stale.into_iter().for_each(|receipt| self.lose_lease(receipt));
        // The lease restarted at some time after `sent`, and the reply may have been delayed ever since.
        let is_overdue = self.server_lease().is_some_and(|lease| now - sent >= lease);
        self.receipts.oldest_confirmed = Some(self.receipts.oldest_confirmed.map_or(sent, |at| at.min(sent)));
        for receipt in receipts {
            if let Some((attempt, _)) = self.receipts.held.get_mut(&receipt) {
                attempt.confirmed = sent;
                attempt.ownership.set_overdue(is_overdue);
            }
        }
    }

    /// Drops the unstarted attempts that are overdue. Without renewals they could never start.
    fn drop_overdue(&mut self) {
        let overdue = self.receipts.held.iter().filter(|(_, (attempt, stage))| {
            matches!(stage, Stage::Ready(_)) && attempt.ownership.is_overdue()
        });
        let overdue = Vec::from_iter(overdue.map(|(receipt, _)| *receipt));
        for receipt in overdue {
            self.withdraw(receipt);
            self.receipts.held.remove(&receipt);
        }
    }

    /// Notifies the handler of a stale receipt, or discards the attempt if it has not started.
    pub(super) fn lose_lease(&mut self, receipt: Receipt) {
        if matches!(self.receipts.held.get(&receipt), Some((_, Stage::Ready(_) | Stage::Running(_)))) {
            self.withdraw(receipt);
        }
        if let Some((Attempt { record: Some(record), .. }, Stage::Running(_))) =
            self.receipts.held.get_mut(&receipt)
        {
            record.is_stale = true;
        }
        match self.receipts.held.get(&receipt) {
            Some((attempt, Stage::Running(_))) => self.report_stale(receipt, attempt),
            Some((attempt, Stage::Ready(_))) => {
                self.report_stale(receipt, attempt);
                self.let_go(receipt);
            }
            // The worker's own settlement may have ended the lease. Its reply will show that.
            Some((_, Stage::Committing)) | None => {}
        }
    }

    /// Notifies the handler, and reports the loss of a lease once per attempt, unless the job was cancelled.
    pub(super) fn report_stale(&self, receipt: Receipt, attempt: &Attempt) {
        if attempt.ownership.is_lost() {
            return;
        }
        let (id, silent) = (receipt.id, attempt.confirmed.elapsed());
        if let Some(record) = &attempt.record {
            let (client, stream, record_id) =
                (self.client.clone(), self.config.stream.clone(), record.id.clone());
            self.request(async move {
                if !is_cancelled(&client, &stream, record_id).await {
                    report_loss(&client, &stream, id, silent);
                }
                ReceiptEvent::Reported
            });
        } else {
            report_loss(&self.client, &self.config.stream, id, silent);
        }
        attempt.ownership.set_lost(true);
    }
}

fn report_loss(client: &Client, stream: &[u8], id: EntryId, silent: Duration) {
    tracing::warn!(target: "weir_client", %id, ?silent, "lost the lease on a job; consider a longer ACKWAIT");
    client.options().observer.lost(stream, id, silent);
}
