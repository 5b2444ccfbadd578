//! The engine with receipts, which takes jobs with `XTAKE` and tracks each attempt separately.
//!
//! This module routes each event to the parts that it concerns. A part imports only those below it.
//!
//! | Module | Owns |
//! |---|---|
//! | `dispatch` | starting handlers for the free slots |
//! | `ready` | the choice of the next job or batch |
//! | `take` | the use of receipts, and the `XTAKE` requests |
//! | `demand` | how many jobs a worker with a buffer takes |
//! | `takeover` | the retries of an ordered partition after a crash |
//! | `runs` | the order of consecutive jobs of an ordering key |
//! | `attempts` | the moves of an attempt between the next four parts |
//! | `buffer` | the unstarted jobs of a worker that takes ahead or handles batches |
//! | `leases` | the held attempts and their renewal |
//! | `commits` | the requests that store the writes and results of handlers |
//! | `results` | the finished attempts and their `XSETTLE` requests |
//! | `attempt`, `records` | the state of one attempt, and of its job's record |
//! | `pace` | the size of the buffer |
//! | `suspects` | the permits to hold a job whose last attempt had no result |

mod attempt;
mod attempts;
mod buffer;
mod commits;
mod demand;
mod dispatch;
mod leases;
mod pace;
mod ready;
mod records;
mod results;
mod runs;
mod suspects;
mod take;
mod takeover;

use super::inputs::{self, INPUTS_DELAY, Obstacle};
use super::{Context, Entries, GroupPolicy, HandlerResult, Handlers, ReceiptEvent, Success};
use crate::worker::Config;
use crate::worker::parking::Parking;
use crate::worker::receipt_ops::{self, Outcome, Settlement};
use crate::{EntryId, Error, JobStatus, Receipt, Settled, TakenJob};
use attempts::Attempts;
use demand::Portions;
use dispatch::Dispatcher;
use leases::Stage;
use ready::Ready;
use records::Record;
use runs::Runs;
use std::sync::Arc;
use suspects::Suspects;
use take::{Plan, Taker};
use weir_env::time::Instant;

pub(super) struct Receipts {
    taker: Taker,
    runs: Runs,
    attempts: Attempts,
}

/// The parts of the worker that the event loop lends to this engine for one call.
pub(super) struct Shared<'a> {
    pub(super) cx: &'a mut Context,
    pub(super) policy: &'a mut GroupPolicy,
    pub(super) handlers: &'a mut Handlers,
    /// The other engine may hold an earlier delivery of a job, and recovers pending entries.
    pub(super) entries: &'a mut Entries,
}

impl Receipts {
    /// Workers with a custom environment share no state, because a simulation has many processes
    /// and clocks in one.
    pub(super) fn new(has_custom_env: bool) -> Receipts {
        let suspects = if has_custom_env { Suspects::default() } else { Suspects::of_process() };
        let attempts = Attempts { suspects, ..Attempts::default() };
        Receipts { taker: Taker::default(), runs: Runs::default(), attempts }
    }

    /// Whether the next read should be an `XTAKE`.
    pub(super) fn is_usable(&self, policy: &GroupPolicy, now: Instant) -> bool {
        self.taker.is_usable(policy, now)
    }

    pub(super) fn warn_of_no_buffer(&mut self, config: &Config) {
        self.taker.warn_of_no_buffer(config);
    }

    pub(super) fn held_count(&self) -> usize {
        self.attempts.leases.len()
    }

    pub(super) fn parking(&self) -> &Parking {
        &self.attempts.commits.parking
    }

    /// The number of results that the server has yet to confirm.
    pub(super) fn backlog(&self) -> usize {
        self.attempts.results.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.held_count() == 0 && self.backlog() == 0
    }

    pub(super) fn has_ready(&self) -> bool {
        self.attempts.leases.unstarted().next().is_some()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EntryId> {
        self.attempts.leases.ids().chain(self.attempts.results.ids())
    }

    pub(super) fn abort(&self) {
        self.attempts.leases.abort();
    }

    pub(super) fn renew_by(&mut self, at: Instant) {
        self.attempts.leases.renew_by(at);
    }

    /// When [`Receipts::advance`] has work next.
    pub(super) fn next_timer(
        &self,
        cx: &Context,
        policy: &GroupPolicy,
        entries: &Entries,
        now: Instant,
    ) -> Option<Instant> {
        let buffer_timer = Ready::new(&self.attempts, entries).next_timer(cx, now);
        self.attempts.leases.next_timer(policy).into_iter().chain(buffer_timer).min()
    }

    /// Starts the work that is due for the jobs that the worker has taken.
    pub(super) fn advance(&mut self, shared: Shared, now: Instant, stopping: bool) {
        let Shared { cx, policy, handlers, entries } = shared;
        let Receipts { taker, runs, attempts } = self;
        attempts.leases.maintain(cx, policy, now);
        let demand = taker.demand();
        Dispatcher { cx, policy, handlers, entries, attempts, runs, demand, now }.advance(stopping);
        attempts.results.send(cx, now);
        attempts.commits.send_batches(cx);
        if taker.abandon_lost_reply(cx, policy, now, stopping) {
            entries.release_strays(cx, self.ids());
        }
    }

    /// Takes up to `room` jobs, or as many as the buffer needs. No read may be in flight.
    pub(super) fn take(&mut self, shared: Shared, room: usize, now: Instant) {
        let Shared { cx, policy, handlers, entries } = shared;
        let portions = if cx.has_buffer() {
            let is_rejected = self.taker.demand().is_rejected(now);
            let capacity = self.attempts.capacity(cx, handlers.idle_slots(), is_rejected);
            self.taker.plan(cx, &self.attempts.suspects, capacity, now)
        } else {
            Some(Portions { count: room, ..Portions::default() })
        };
        let Some(portions) = portions else { return };
        // Once the server has this result, the take can ask for the next suspect.
        if self.attempts.results.has_suspect() {
            return;
        }
        let batch_deadline = Ready::new(&self.attempts, entries).batch_deadline(cx);
        let plan = Plan { portions, batch_deadline, is_idle: self.is_idle() };
        self.taker.take(cx, policy, &self.attempts.suspects, plan, now);
    }

    pub(super) fn on_handled(&mut self, shared: Shared, receipt: Receipt, handled: HandlerResult) {
        let Shared { cx, policy, handlers, .. } = shared;
        let attempts = &mut self.attempts;
        if !cx.has_buffer() {
            // A commit keeps the slot, so that a single handler sees the writes of its last call.
            if !handled.needs_commit() {
                handlers.free_slot();
            }
            return attempts.finish(cx, receipt, handled);
        }
        if attempts.leases.get(receipt).is_some_and(|attempt| attempt.is_at_risk(policy)) {
            attempts.buffer.pin(receipt);
        }
        if let Some(started) = attempts.buffer.note_end(receipt)
            && !cx.handles_batches
        {
            self.taker.demand().note_call(handlers.last_progress() - started);
        }
        let Some((attempt, previous)) = attempts.leases.begin_commit(receipt) else { return };
        // The jobs of a batch share their task, and the last of them frees the slot.
        if let Stage::Running(task) = previous
            && Arc::into_inner(task).is_some()
        {
            handlers.free_slot();
        }
        attempt._charge = attempts.commits.charge(&handled.requests);
        match attempt.run {
            Some(head) => self.runs.on_handled(cx, attempts, head, receipt, handled),
            None => attempts.finish(cx, receipt, handled),
        }
    }

    pub(super) fn on_event(&mut self, mut shared: Shared, event: ReceiptEvent) {
        let Shared { cx, policy, handlers, entries } = &mut shared;
        match event {
            ReceiptEvent::Probed(result) => self.taker.on_probed(cx, policy, result),
            ReceiptEvent::TakeoverListed(result) => self.taker.takeover().on_listed(cx, policy, result),
            ReceiptEvent::TakeoverResumed => cx.is_reading = false,
            ReceiptEvent::Taken { sent, result: Ok(jobs) } => self.on_taken(&mut shared, sent, jobs),
            ReceiptEvent::Taken { sent, result: Err(error) } => {
                self.taker.on_failed(cx, policy, &mut self.attempts.suspects, sent, &error);
            }
            ReceiptEvent::InputsRead(receipt, result) => self.on_inputs_read(cx, receipt, result),
            ReceiptEvent::Renewed { sent, receipts, outcome } => {
                self.on_renewed(cx, policy, sent, &receipts, outcome);
            }
            ReceiptEvent::StaleProgress(receipt) => self.lose_lease(cx, receipt),
            ReceiptEvent::Settled(receipts, outcome) => {
                if let Some(error) = &outcome.rejection {
                    self.taker.fall_back(policy, error);
                }
                let has_released = self.attempts.results.on_settled(cx, &receipts, outcome.stale);
                if has_released && !policy.is_set() {
                    entries.claim_released(&cx.config);
                }
            }
            ReceiptEvent::Committed(receipt, handled, result) => {
                free_commit_slot(cx, handlers);
                self.runs.on_committed_alone(cx, &mut self.attempts, receipt, *handled, result);
            }
            ReceiptEvent::BatchCommitted(batch, result) => {
                self.on_batch_committed(cx, handlers, batch, result.unwrap_or_default());
            }
            ReceiptEvent::RunCommitted { head, jobs, verdicts } => {
                self.runs.on_committed_together(cx, &mut self.attempts, head, jobs, verdicts);
            }
        }
    }

    fn on_taken(&mut self, shared: &mut Shared, sent: Instant, jobs: Vec<TakenJob>) {
        let reserved = self.taker.on_taken(shared.cx, &jobs, sent);
        let mut buffered = Vec::new();
        if shared.cx.has_buffer() {
            buffered.extend(jobs.iter().map(|job| (job.receipt, job.follows)));
        }
        for job in jobs {
            let TakenJob { receipt, is_suspect, together, .. } = job;
            self.hold(shared, job, sent);
            if let Some(permit) = &reserved {
                let permit = is_suspect.then(|| Arc::clone(permit));
                self.taker.takeover().admit(&mut self.attempts, receipt, permit);
            } else if is_suspect {
                self.attempts.admit_suspect(shared.policy, receipt, together.unwrap_or(1), Instant::now());
            }
        }
        let requested = self.taker.demand().requested_count();
        let slots = if shared.cx.handles_batches { 0 } else { requested };
        self.fill_buffer(shared.policy, &buffered, slots);
        self.attempts.results.drop_stale_successes();
    }

    fn hold(&mut self, shared: &mut Shared, job: TakenJob, sent: Instant) {
        let now = Instant::now();
        let id = job.entry.id;
        // The job may have timed out during a stall, and come back to this worker.
        for earlier in Vec::from_iter(self.attempts.leases.receipts(id)) {
            self.lose_lease(shared.cx, earlier);
        }
        shared.entries.supersede(id);
        shared.policy.note_lease(job.lease);
        let record = Record::open(shared.cx, &job);
        self.attempts.leases.hold(shared.policy, job, record, sent, now);
        self.attempts.reuse_success(id);
    }

    /// Adds the jobs of a reply, each with the entry that it follows. The first `slots` of them
    /// were taken for free slots.
    fn fill_buffer(&mut self, policy: &GroupPolicy, jobs: &[(Receipt, Option<EntryId>)], slots: usize) {
        let arrived = Instant::now();
        let Some(&(first, _)) = jobs.first() else { return };
        let attempts = &mut self.attempts;
        for (index, &(receipt, follows)) in jobs.iter().enumerate() {
            if attempts.leases.get(receipt).is_none() {
                continue;
            }
            if let Some(predecessor) = follows {
                if self.runs.join(attempts, receipt, predecessor).is_none() {
                    attempts.give_back(receipt);
                    continue;
                }
            } else {
                attempts.buffer.mark_ready(receipt);
            }
            let has_slot = index < slots && follows.is_none();
            let job = attempts.leases.unstarted_job(receipt);
            let priority = job.and_then(|job| buffer::priority_of(&job.entry, policy));
            attempts.buffer.insert(receipt, arrived, has_slot, priority);
        }
        attempts.buffer.mark_urgent(first);
    }

    fn on_inputs_read(&mut self, cx: &mut Context, receipt: Receipt, read: Result<Vec<JobStatus>, Error>) {
        let Some(job) = self.attempts.leases.unstarted_job(receipt) else { return };
        let checked = inputs::check(&job.entry, job.input_count, read);
        let Some(record) = self.attempts.leases.record_mut(receipt) else { return };
        let settlement = match checked {
            Ok(inputs) => {
                record.inputs = Some(inputs);
                return;
            }
            Err(Obstacle::NotYet) => Settlement::give_back(Some(INPUTS_DELAY)),
            Err(Obstacle::Failure(action, why)) => {
                let id = receipt.id;
                tracing::warn!(target: "weir_client", %id, why, "job failed without running");
                Settlement::failure(action, None, &why)
            }
        };
        self.runs.withdraw(cx, &mut self.attempts, receipt);
        self.attempts.settle(receipt, settlement);
    }

    fn on_renewed(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        sent: Instant,
        receipts: &[Receipt],
        outcome: Outcome,
    ) {
        let now = Instant::now();
        self.attempts.leases.end_renewal(outcome.stale.is_ok());
        if let Some(error) = &outcome.rejection {
            self.taker.fall_back(policy, error);
        }
        match outcome.stale {
            Ok(stale) => {
                for receipt in stale {
                    self.lose_lease(cx, receipt);
                }
                self.attempts.leases.confirm(policy, receipts, sent, now);
            }
            Err(error) if receipt_ops::is_transient(&error) => {
                self.renew_by(now + policy.lease() / 12);
            }
            Err(error) => {
                tracing::warn!(target: "weir_client", %error, "cannot renew leases");
                // Without renewals, these could never start.
                for receipt in self.attempts.leases.overdue_unstarted() {
                    self.runs.withdraw(cx, &mut self.attempts, receipt);
                    self.attempts.leases.remove(receipt);
                }
            }
        }
    }

    fn lose_lease(&mut self, cx: &mut Context, receipt: Receipt) {
        let stage = self.attempts.leases.stage(receipt);
        if matches!(stage, Some(Stage::Ready(_) | Stage::Running(_))) {
            self.runs.withdraw(cx, &mut self.attempts, receipt);
        }
        self.attempts.lose_lease(cx, receipt);
    }

    fn on_batch_committed(
        &mut self,
        cx: &mut Context,
        handlers: &mut Handlers,
        batch: Vec<Success>,
        verdicts: Vec<Settled>,
    ) {
        self.attempts.commits.end_batch();
        let mut verdicts = verdicts.into_iter();
        for success in batch {
            if let Some(verdict) = verdicts.next() {
                free_commit_slot(cx, handlers);
                self.attempts.on_verdict(cx, success, verdict);
            } else {
                // A single job may have caused the error.
                self.attempts.commits.send_alone(cx, success, false);
            }
        }
    }
}

/// Frees the slot that a commit has kept. With a buffer, it was freed when the handler returned.
fn free_commit_slot(cx: &Context, handlers: &mut Handlers) {
    if !cx.has_buffer() {
        handlers.free_slot();
    }
}
