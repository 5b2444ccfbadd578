//! Moves an attempt from its lease to its result, through a commit if it needs one.

use super::buffer::Buffer;
use super::commits::Commits;
use super::leases::{Leases, Stage};
use super::pace::JOBS_MAX;
use super::results::Results;
use super::suspects::{Limit, Suspects};
use crate::worker::parking::FAN_OUT_DELAY;
use crate::worker::receipt_ops::{self, Settlement};
use crate::worker::runner::{Context, GroupPolicy, HandlerResult, Success};
use crate::{EntryId, Error, Guarded, Receipt, Settle, Settled, TakenJob};
use weir_env::time::Instant;

/// Each attempt is either in `leases` or in `results`. `buffer` and `commits` refer to held ones.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) buffer: Buffer,
    pub(super) leases: Leases,
    pub(super) results: Results,
    pub(super) commits: Commits,
    pub(super) suspects: Suspects,
}

/// The occupancy of a worker with a buffer.
#[derive(Clone, Copy)]
pub(super) struct Capacity {
    /// The slots for which the worker may take or start jobs.
    pub(super) free_slots: usize,
    pub(super) unstarted: usize,
    /// The unstarted jobs that do not wait for a predecessor.
    pub(super) ready: usize,
    /// Whether a commit leaves its slot to the next job, so that the worker may take ahead.
    pub(super) may_buffer: bool,
}

impl Attempts {
    pub(super) fn capacity(&self, cx: &Context, idle_slots: usize, is_ahead_rejected: bool) -> Capacity {
        let unstarted = self.buffer.unstarted().len();
        let running = self.buffer.start_times().len();
        let committing = self.leases.len().saturating_sub(unstarted + running + self.commits.parking.count());
        let may_buffer = !cx.handles_batches && !is_ahead_rejected && !self.commits.is_congested();
        let free_slots = if cx.handles_batches {
            idle_slots.saturating_sub(committing.div_ceil(cx.config.batch_size))
        } else if committing + self.results.len() >= JOBS_MAX {
            0
        } else if may_buffer {
            idle_slots
        } else {
            idle_slots.saturating_sub(committing)
        };
        Capacity { free_slots, unstarted, ready: self.buffer.ready().len(), may_buffer }
    }

    /// Stops holding an attempt, and queues its result.
    pub(super) fn settle(&mut self, receipt: Receipt, settlement: Settlement) {
        if let Some(attempt) = self.leases.remove(receipt) {
            self.results.queue(receipt, attempt, settlement);
        }
    }

    /// Returns a job to its group with no attempt spent.
    pub(super) fn give_back(&mut self, receipt: Receipt) {
        self.buffer.remove(receipt);
        let Some(attempt) = self.leases.remove(receipt) else { return };
        // The server may have returned it with its run, so a stale receipt must not be reported.
        attempt.ownership.set_lost(true);
        let is_level_8 = self.suspects.limit(Instant::now()) == Limit::Unsupported;
        let settlement = if is_level_8 { Settlement::SILENT } else { Settlement::give_back(None) };
        self.results.queue(receipt, attempt, settlement);
    }

    /// Gives a suspect back if it may not run together with those that the process already holds.
    pub(super) fn admit_suspect(
        &mut self,
        policy: &GroupPolicy,
        receipt: Receipt,
        together: usize,
        now: Instant,
    ) {
        let Some(attempt) = self.leases.get_mut(receipt) else { return };
        // A crash cannot end a joint retry for good.
        let is_last = together == 1 && policy.is_last_attempt(attempt.number);
        attempt.permit = self.suspects.admit(is_last, together, now);
        if attempt.permit.is_none() {
            // The delay lets the suspects with more attempts go first.
            let delay = is_last.then(|| self.suspects.delay(now));
            self.settle(receipt, Settlement::give_back(delay));
        }
    }

    /// Finishes a job without running it again, if its previous attempt succeeded too late.
    ///
    /// A process that pauses for longer than `ACKWAIT` can lose its job to its own blocked `XTAKE`.
    pub(super) fn reuse_success(&mut self, id: EntryId) {
        let Some(number) = self.results.reusable_success(id) else { return };
        // A joint retry that has expired does not count, so the next attempt repeats its number.
        let is_next = |job: &&TakenJob| job.attempt == number + 1 || job.is_suspect && job.attempt == number;
        let next =
            self.leases.receipts(id).filter_map(|receipt| self.leases.unstarted_job(receipt)).find(is_next);
        if let Some(&TakenJob { receipt, attempt, .. }) = next {
            self.results.note_success(id, attempt);
            self.buffer.remove(receipt);
            self.settle(receipt, Settlement::DONE);
        }
    }

    /// Notifies the handler of a stale receipt, or discards the attempt if it has not started.
    pub(super) fn lose_lease(&mut self, cx: &Context, receipt: Receipt) {
        match self.leases.stage(receipt) {
            Some(Stage::Ready(_)) => self.discard(cx, receipt),
            Some(Stage::Running(_)) => {
                let Some(attempt) = self.leases.get_mut(receipt) else { return };
                if let Some(record) = &mut attempt.record {
                    record.is_stale = true;
                }
                attempt.report_stale(cx, receipt.id);
            }
            // The worker's own settlement may have ended the lease. Its reply will show that.
            Some(Stage::Committing) | None => {}
        }
    }

    /// Ends an attempt whose receipt is stale, once no handler runs for it.
    ///
    /// A job with a record may have been cancelled, which is not a failure. It keeps its key and
    /// name until the server has this settlement.
    fn discard(&mut self, cx: &Context, receipt: Receipt) {
        let Some(attempt) = self.leases.remove(receipt) else { return };
        attempt.report_stale(cx, receipt.id);
        if attempt.record.is_some() {
            self.results.queue(receipt, attempt, Settlement::LET_GO);
        }
    }

    /// Passes on a handler's result even if the lease seems lost, which only the server can decide.
    pub(super) fn finish(&mut self, cx: &mut Context, receipt: Receipt, handled: HandlerResult) {
        let record = self.leases.record(receipt);
        if handled.needs_commit() {
            let success = Success::new(receipt, record.is_some(), handled);
            self.leases.begin_commit(receipt);
            self.commits.submit(cx, success);
        } else if handled.failure.is_some() && record.is_some_and(|record| record.is_stale) {
            self.discard(cx, receipt);
        } else {
            self.queue_result(cx, receipt, &handled);
        }
    }

    /// Handles the server's verdict on one job of a shared commit.
    pub(super) fn on_verdict(&mut self, cx: &mut Context, success: Success, verdict: Settled) {
        let is_stale = verdict == Settled::Stale;
        let result = if is_stale { Guarded::Stale } else { Guarded::Applied(Vec::new()) };
        self.on_committed(cx, success.commit.receipt, success.handled, Ok(result));
    }

    pub(super) fn on_committed(
        &mut self,
        cx: &mut Context,
        receipt: Receipt,
        mut handled: HandlerResult,
        result: Result<Guarded, Error>,
    ) {
        let has_record = self.leases.record(receipt).is_some();
        if let Err(error) = result {
            if receipt_ops::exceeds_notes_limit(&error) {
                handled.requests.on_error = Some((Settle::Fatal, None));
            } else if error.is_full() {
                handled.requests.on_error = Some((Settle::Silent, Some(FAN_OUT_DELAY)));
            }
            let contents = if has_record { "result and the attached writes" } else { "attached writes" };
            handled.failure = Some(format!("cannot commit the {contents}: {error}"));
            return self.queue_result(cx, receipt, &handled);
        }
        let is_stale = result == Ok(Guarded::Stale);
        if is_stale && has_record {
            return self.discard(cx, receipt);
        }
        let why = "cannot commit the attached writes: the receipt is stale";
        let failure = is_stale.then(|| why.to_owned());
        cx.report_handled(&HandlerResult { failure, ..handled });
        match self.leases.remove(receipt) {
            Some(attempt) if is_stale => attempt.report_stale(cx, receipt.id),
            _ => cx.count_acknowledged(1),
        }
    }

    fn queue_result(&mut self, cx: &mut Context, receipt: Receipt, handled: &HandlerResult) {
        cx.report_handled(handled);
        let Some(attempt) = self.leases.remove(receipt) else { return };
        let HandlerResult { id, failure, requests, .. } = handled;
        let settlement = if let Some(why) = failure {
            cx.totals.failures += 1;
            let deliveries = attempt.number;
            tracing::warn!(target: "weir_client", %id, deliveries, why, "handler failed");
            let (action, delay) = requests.on_error.unwrap_or((Settle::Fail, None));
            Settlement::failure(action, delay, why).in_batch(requests.fails_with)
        } else {
            if !requests.depends_on_lease && !cx.config.require_receipts {
                self.results.note_success(*id, attempt.number);
                self.reuse_success(*id);
            }
            Settlement::DONE
        };
        let settlement = settlement.with_progress(receipt, requests.last_progress());
        self.results.queue(receipt, attempt, settlement);
    }
}
