//! Sends the results of handlers whose jobs have receipts.

use super::records::Record;
use super::{ReceiptEvent, Receipts, Stage, receipts_of};
use crate::worker::receipt_ops::{self, Commit, Outcome, Settlement};
use crate::worker::runner::{ACKS_MAX, End, Runner};
use crate::{EntryId, Error, Guarded, Receipt, Settle};
use std::collections::BTreeMap;
use weir_env::time::Instant;

impl End {
    pub(super) fn take_commit(&mut self, receipt: Receipt, has_record: bool) -> Commit {
        let (writes, result) = (std::mem::take(&mut self.requests.writes), self.requests.result.take());
        Commit { receipt, has_record, writes, result, progress: self.requests.last_progress() }
    }
}

impl Receipts {
    fn record(&self, receipt: Receipt) -> Option<&Record> {
        self.held.get(&receipt)?.0.record.as_ref()
    }

    /// Finishes a job without running it again, if this worker's success at the previous attempt came too late.
    ///
    /// A process that is paused for longer than `ACKWAIT` can lose its job to its own blocked `XTAKE`.
    pub(super) fn reuse_success(&mut self, id: EntryId) {
        let Some(number) = self.successes.get_mut(&id) else { return };
        let next = self.held.range(receipts_of(id)).find_map(|(receipt, (attempt, stage))| {
            (attempt.number == *number + 1 && matches!(stage, Stage::Ready(_))).then_some(*receipt)
        });
        if let Some((receipt, (attempt, _))) = next.and_then(|receipt| self.held.remove_entry(&receipt)) {
            *number = attempt.number;
            self.buffer.remove(receipt);
            self.finished.insert(receipt, (attempt, Settlement::DONE));
        }
    }

    /// Forgets the successes that were stale. Call this when no `XTAKE` is in flight that could return their jobs.
    pub(super) fn forget_stale_successes(&mut self) {
        self.successes.retain(|id, _| self.finished.range(receipts_of(*id)).next().is_some());
    }
}

impl Runner {
    /// Handles the result of a handler. It is sent even if the lease seems lost, because only the server can decide that.
    pub(in crate::worker::runner) fn attempt_ended(&mut self, receipt: Receipt, mut end: End) {
        if end.failure.is_some() && self.receipts.record(receipt).is_some_and(|record| record.is_stale) {
            return self.discard_outcome(receipt);
        }
        if end.failure.is_some() || (end.requests.writes.is_empty() && end.requests.result.is_none()) {
            return self.queue_settlement(receipt, &end);
        }
        // Without a buffer the commit keeps the slot, so that at a concurrency of 1 each handler sees the writes of the last.
        self.receipts.held.entry(receipt).and_modify(|(_, stage)| *stage = Stage::Committing);
        let commit = end.take_commit(receipt, self.receipts.record(receipt).is_some());
        if commit.fits_batch() {
            self.receipts.unsent.push((commit, end));
        } else {
            self.commit_alone(commit, end);
        }
    }

    pub(super) fn commit_alone(&self, commit: Commit, end: End) {
        let (receipt, warning) = (commit.receipt, self.receipts.full_warning.clone());
        let commit = receipt_ops::commit(self.client.clone(), self.config.clone(), commit, warning);
        self.request(async move { ReceiptEvent::Committed(receipt, Box::new(end), commit.await) });
    }

    pub(super) fn committed(&mut self, receipt: Receipt, mut end: End, result: Result<Guarded, Error>) {
        let has_record = self.receipts.record(receipt).is_some();
        if let Err(error) = result {
            if receipt_ops::exceeds_notes_limit(&error) {
                end.requests.on_error = Some((Settle::Fatal, None));
            }
            let contents = if has_record { "result and the attached writes" } else { "attached writes" };
            let failure = Some(format!("cannot commit the {contents}: {error}"));
            return self.queue_settlement(receipt, &End { failure, ..end });
        }
        let is_stale = result == Ok(Guarded::Stale);
        if is_stale && has_record {
            return self.discard_outcome(receipt);
        }
        let failure = is_stale.then(|| "cannot commit the attached writes: the receipt is stale".into());
        self.free_slot(&End { failure, ..end });
        match self.receipts.held.remove(&receipt) {
            Some((attempt, _)) if is_stale => self.report_stale(receipt, &attempt),
            _ => self.count_acknowledged(1),
        }
    }

    /// Frees the slot of a job with a record and a stale receipt. It may have been cancelled, which is not a failure.
    fn discard_outcome(&mut self, receipt: Receipt) {
        if !self.has_buffer() {
            self.running -= 1;
        }
        if let Some((attempt, _)) = self.receipts.held.get(&receipt) {
            self.report_stale(receipt, attempt);
        }
        self.let_go(receipt);
    }

    fn queue_settlement(&mut self, receipt: Receipt, end: &End) {
        self.free_slot(end);
        let Some((attempt, _)) = self.receipts.held.remove(&receipt) else { return };
        let settlement = match &end.failure {
            None => Settlement::DONE,
            Some(why) => {
                self.done.failures += 1;
                tracing::warn!(target: "weir_client", id = %end.id, deliveries = attempt.number, why, "handler failed");
                let (action, delay) = end.requests.on_error.unwrap_or((Settle::Fail, None));
                Settlement::failure(action, delay, why)
            }
        };
        if end.failure.is_none() && !end.requests.depends_on_lease && !self.config.require_receipts {
            self.receipts.successes.insert(end.id, attempt.number);
            self.receipts.reuse_success(end.id);
        }
        let settlement = settlement.with_progress(receipt, end.requests.last_progress());
        self.receipts.finished.insert(receipt, (attempt, settlement));
    }

    /// Sends the results that have accumulated since the last settlements were sent.
    pub(super) fn send_settlements(&mut self, now: Instant) {
        if self.receipts.settling > 0 || now < self.quiet_until {
            return;
        }
        let mut batches = BTreeMap::<Settlement, Vec<(Receipt, u64)>>::new();
        for (receipt, (attempt, settlement)) in self.receipts.finished.iter().take(ACKS_MAX) {
            batches.entry(settlement.clone()).or_default().push((*receipt, attempt.number));
        }
        self.receipts.settling = batches.len();
        for (settlement, attempts) in batches {
            let receipts = attempts.iter().map(|(receipt, _)| *receipt).collect();
            let settle = receipt_ops::settle(self.client.clone(), self.config.clone(), settlement, attempts);
            self.request(async move { ReceiptEvent::Settled(receipts, settle.await) });
        }
    }

    pub(super) fn attempts_settled(&mut self, receipts: &[Receipt], outcome: Outcome) {
        self.receipts.settling -= 1;
        if let Some(error) = &outcome.rejection {
            self.fall_back(error);
        }
        let first = receipts.first().and_then(|receipt| self.receipts.finished.get(receipt));
        let is_done = first.is_some_and(|(_, settlement)| settlement.action == Settle::Done);
        let is_final = match outcome.stale.as_ref().err() {
            Some(error) if is_done => {
                self.failed(error);
                self.fatal.is_some()
            }
            error => self.is_settled(error),
        };
        if !is_final {
            return;
        }
        for receipt in outcome.stale.iter().flatten() {
            if let Some((attempt, _)) = self.receipts.finished.remove(receipt) {
                self.report_stale(*receipt, &attempt);
            }
        }
        let mut settled = 0;
        for receipt in receipts {
            if self.receipts.finished.remove(receipt).is_some() {
                self.receipts.successes.remove(&receipt.id);
                settled += 1;
            }
        }
        if is_done && outcome.stale.is_ok() && settled > 0 {
            self.count_acknowledged(settled);
        }
        if !is_done && self.policy().is_none() {
            self.claim_released();
        }
    }
}
