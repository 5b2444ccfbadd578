//! Decides whether to use receipts, takes jobs, and starts their handlers.

use super::demand::Portions;
use super::suspects::Limit;
use super::{Attempt, ReceiptEvent, Stage, Support, receipts_of};
use crate::worker::delivery::Requests;
use crate::worker::receipt_ops::Settlement;
use crate::worker::runner::policy::{CHECK_REJECTED_EVERY, Mode};
use crate::worker::runner::{Job, Runner, State};
use crate::worker::{Delivery, ops, receipt_ops};
use crate::{Error, Fate, Receipt, TakenJob};
use parking_lot::Mutex;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use weir_env::time::Instant;

impl Runner {
    /// Whether the next read should be an `XTAKE`.
    pub(in crate::worker::runner) fn uses_receipts(&self, now: Instant) -> bool {
        self.server_lease().is_some()
            && !matches!(self.receipts.support, Support::Rejected { until } if now < until)
    }

    pub(in crate::worker::runner) fn take_jobs(&mut self, now: Instant, room: usize) {
        // The entries that `XREADGROUP` delivered earlier start first.
        if self.reading || self.jobs.values().any(Job::is_ready) {
            return;
        }
        let portions = if self.has_buffer() {
            self.plan_take(now)
        } else {
            Some(Portions { count: room, ..Portions::default() })
        };
        let Some(Portions { count, ahead, run }) = portions else { return };
        // Once the server has this result, the take can ask for the next suspect.
        if self.receipts.finished.values().any(|(attempt, _)| attempt.permit.is_some()) {
            return;
        }
        // A user may have the permission to take jobs, but not to settle them.
        if self.receipts.support != Support::Available {
            self.reading = true;
            let probe = receipt_ops::probe(self.client.clone(), self.config.clone());
            return self.request(async move { ReceiptEvent::Probed(probe.await) });
        }
        let (limit, is_ordered) = (self.receipts.suspects.limit(now), self.keeps_partition_order());
        let takes_over = is_ordered && limit != Limit::Unsupported && !self.receipts.takeover.is_done();
        if !takes_over {
            self.receipts.takeover.abandon();
        } else if !self.prepare_takeover(now) {
            return;
        }
        self.reading = true;
        let token = self.receipts.token.get_or_insert_with(|| self.client.random_token());
        let take =
            self.client.xtake(&self.config.stream, &self.config.group, &self.config.consumer).token(token);
        let (take, mut block) = (take.count(count as u64).ahead(ahead, run), self.block(now));
        // The batch then takes the slot that these jobs are for.
        if let Some(at) = self.batch_deadline().filter(|at| *at > now) {
            block = block.min(at - now);
        }
        let take = match limit {
            _ if takes_over => take.count(1).suspects(1),
            // A repeated token may return a suspect, which the reply marks because of `AHEAD`.
            _ if count == 0 => take,
            Limit::One if !is_ordered => take.suspects(1).block(block),
            Limit::ZeroFor(time) if !is_ordered => take.suspects(0).block(block.min(time)),
            // With a limit, the new entries of a partition would overtake those whose leases have expired.
            _ => take.block(block),
        };
        let take = take.timeout(ops::READ_TIMEOUT);
        self.request(async move { ReceiptEvent::Taken { sent: now, result: take.await } });
    }

    pub(super) fn probed(&mut self, result: Result<(), Error>) {
        self.reading = false;
        match result {
            Ok(()) => self.receipts.support = Support::Available,
            Err(error) if receipt_ops::is_transient(&error) || receipt_ops::is_removal(&error) => {
                self.take_failed(&error)
            }
            Err(error) => self.fall_back(&error),
        }
    }

    pub(super) fn jobs_taken(&mut self, sent: Instant, result: Result<Vec<TakenJob>, Error>) {
        self.reading = false;
        let reserved = self.receipts.takeover.permit.take();
        match result {
            Ok(jobs) => {
                self.went_well();
                self.receipts.in_doubt = false;
                self.receipts.token.take_if(|_| !jobs.is_empty());
                if jobs.is_empty() && reserved.is_some() {
                    self.pause_takeover();
                }
                let mut buffered = Vec::new();
                if self.has_buffer() {
                    self.receipts.demand.note_reply(&jobs, sent);
                    buffered.extend(jobs.iter().map(|job| (job.receipt, job.follows)));
                }
                for job in jobs {
                    let (receipt, is_suspect) = (job.receipt, job.is_suspect);
                    self.hold(job, sent);
                    if let Some(permit) = &reserved {
                        self.admit_in_order(receipt, is_suspect.then(|| Arc::clone(permit)));
                    } else if is_suspect {
                        self.admit_suspect(receipt, Instant::now());
                    }
                }
                self.fill_buffer(buffered);
                self.receipts.forget_stale_successes();
            }
            Err(error) => {
                self.receipts.in_doubt |= error.fate() == Fate::Unknown;
                if self.receipts.demand.note_rejection(&error) {
                    self.warn_of_no_buffer();
                } else if !self.receipts.suspects.note_rejection(sent, &error) {
                    self.take_failed(&error);
                }
            }
        }
    }

    fn take_failed(&mut self, error: &Error) {
        if receipt_ops::is_rejection(error) {
            self.fall_back(error);
        } else if receipt_ops::is_removal(error) {
            self.next_policy_check = self.next_policy_check.map(|_| Instant::now());
            self.back_off();
        } else {
            self.failed(error);
        }
    }

    /// Reads with `XREADGROUP` for a while.
    pub(super) fn fall_back(&mut self, error: &Error) {
        let now = Instant::now();
        if self.uses_receipts(now) {
            tracing::info!(target: "weir_client", %error, "cannot use XTAKE and XSETTLE");
        }
        self.receipts.support = Support::Rejected { until: now + CHECK_REJECTED_EVERY };
    }

    /// Gives back the jobs of a lost reply, if no further `XTAKE` will recover them.
    pub(super) fn release_unreceived(&mut self, now: Instant, stopping: bool) {
        if self.receipts.in_doubt && !self.reading && !self.taking && (stopping || !self.uses_receipts(now)) {
            (self.receipts.in_doubt, self.recover) = (false, true);
            self.release_strays();
        }
    }

    fn hold(&mut self, job: TakenJob, sent: Instant) {
        let (now, id) = (Instant::now(), job.entry.id);
        // The job may have timed out during a stall, and come back to this worker.
        for earlier in Vec::from_iter(self.receipts.held.range(receipts_of(id)).map(|(receipt, _)| *receipt))
        {
            self.lose_lease(earlier);
        }
        self.to_release.remove(&id);
        match self.jobs.get(&id) {
            Some(Job { state: State::Running(_), ownership, .. }) => ownership.set_lost(true),
            _ => _ = self.jobs.remove(&id),
        }
        // ACKWAIT may have been shortened since the worker read the policy.
        if let Mode::Server(policy) = &mut self.mode
            && policy.consumer_ttl != Some(job.lease)
        {
            policy.ack_wait = policy.ack_wait.min(Some(job.lease));
        }
        let record = self.open_record(&job);
        let attempt = Attempt {
            number: job.attempt,
            confirmed: now,
            ownership: Arc::default(),
            permit: None,
            record,
            run: None,
            _charge: None,
        };
        self.receipts.oldest_confirmed.get_or_insert(now);
        // The lease began at some time after `sent`, and the reply may have been delayed ever since.
        attempt.ownership.set_overdue(now - sent >= job.lease);
        self.receipts.renew_by(sent + self.lease() / 3);
        self.receipts.held.insert(job.receipt, (attempt, Stage::Ready(job)));
        self.receipts.reuse_success(id);
    }

    pub(super) fn is_last(&self, attempt: &Attempt) -> bool {
        self.policy().and_then(|policy| policy.deliveries_max).is_some_and(|max| attempt.number >= max)
    }

    /// Gives a suspect back if it may not run beside those that the process already holds.
    fn admit_suspect(&mut self, receipt: Receipt, now: Instant) {
        let Some((mut attempt, stage)) = self.receipts.held.remove(&receipt) else { return };
        let is_last = self.is_last(&attempt);
        attempt.permit = self.receipts.suspects.admit(is_last, now);
        if attempt.permit.is_some() {
            self.receipts.held.insert(receipt, (attempt, stage));
        } else {
            // The delay lets the suspects with more attempts go first.
            let delay = is_last.then(|| self.receipts.suspects.delay(now));
            self.receipts.finished.insert(receipt, (attempt, Settlement::give_back(delay)));
        }
    }

    pub(super) fn start_attempts(&mut self) {
        if self.running >= self.config.concurrency {
            return;
        }
        let ready = self.receipts.held.iter().filter(|(_, (_, stage))| matches!(stage, Stage::Ready(_)));
        let mut ready = Vec::from_iter(ready.map(|(receipt, (attempt, _))| (*receipt, attempt.can_start())));
        if self.reorders() {
            ready.sort_unstable_by_key(|(receipt, _)| receipt.fence);
        }
        for (receipt, can_start) in ready {
            if !can_start || self.running >= self.config.concurrency {
                break;
            }
            if self.is_only_attempt(receipt) {
                self.start_attempt(receipt);
            }
        }
    }

    pub(super) fn start_attempt(&mut self, receipt: Receipt) {
        let Some((attempt, delivery)) = self.open_delivery(receipt) else { return };
        let task = Arc::new(self.spawn_handler(delivery));
        self.receipts.held.insert(receipt, (attempt, Stage::Running(task)));
    }

    /// Removes an unstarted attempt, which the caller must hold again as running.
    pub(super) fn open_delivery(&mut self, receipt: Receipt) -> Option<(Attempt, Delivery)> {
        let Some((mut attempt, Stage::Ready(job))) = self.receipts.held.remove(&receipt) else { return None };
        let inputs = attempt.record.as_mut().and_then(|record| record.inputs.take());
        let progress = attempt.record.is_some().then(|| self.forward_progress(receipt));
        let delivery = Delivery {
            stream: self.config.stream.clone(),
            entry: job.entry,
            deliveries: job.attempt,
            receipt: Some(receipt),
            previous_error: job.error,
            record_id: job.record_id.map(|id| String::from_utf8_lossy(&id).into_owned()),
            inputs: inputs.map(Arc::from).unwrap_or_default(),
            ownership: attempt.ownership.clone(),
            requests: Arc::new(AssertUnwindSafe(Mutex::new(Requests { progress, ..Requests::default() }))),
        };
        Some((attempt, delivery))
    }
}
