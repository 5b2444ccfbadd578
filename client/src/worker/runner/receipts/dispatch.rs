//! Starts handlers for the free slots, and returns the buffered jobs that have waited for too long.

use super::attempts::Attempts;
use super::buffer::{WAIT_MAX, turn};
use super::demand::Demand;
use super::pace::HORIZON_MAX;
use super::ready::Ready;
use super::runs::Runs;
use crate::Receipt;
use crate::worker::runner::{Context, Entries, GroupPolicy, Handlers};
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_env::time::Instant;

/// One pass over the unstarted jobs. It has no state of its own.
pub(super) struct Dispatcher<'a> {
    pub(super) cx: &'a mut Context,
    pub(super) policy: &'a GroupPolicy,
    pub(super) handlers: &'a mut Handlers,
    pub(super) entries: &'a Entries,
    pub(super) attempts: &'a mut Attempts,
    pub(super) runs: &'a mut Runs,
    pub(super) demand: &'a mut Demand,
    pub(super) now: Instant,
}

impl Dispatcher<'_> {
    pub(super) fn advance(mut self, stopping: bool) {
        if !self.cx.has_buffer() {
            return self.start_unbuffered();
        }
        let Attempts { buffer, leases, results, .. } = &mut *self.attempts;
        buffer.retain_pinned(|receipt| leases.get(receipt).is_some() || results.contains(receipt));
        if stopping {
            self.return_due(self.now + WAIT_MAX);
        }
        if self.cx.handles_batches {
            self.start_batches();
        } else {
            self.start_buffered();
        }
    }

    fn ready(&self) -> Ready<'_> {
        Ready::new(self.attempts, self.entries)
    }

    fn start_unbuffered(&mut self) {
        if self.handlers.idle_slots() == 0 {
            return;
        }
        let unstarted = self.attempts.leases.unstarted();
        let mut jobs = Vec::from_iter(unstarted.map(|(job, attempt)| (job, attempt.can_start())));
        if self.policy.reorders() {
            jobs.sort_unstable_by_key(|(receipt, _)| receipt.fence);
        }
        for (receipt, can_start) in jobs {
            if !can_start || self.handlers.idle_slots() == 0 {
                break;
            }
            if self.ready().is_only_attempt(receipt) {
                self.start(receipt);
            }
        }
    }

    fn start_buffered(&mut self) {
        if self.return_due(self.now) {
            let mut start_times = self.attempts.buffer.start_times();
            let has_slow_handler = start_times.any(|at| self.now - at >= HORIZON_MAX);
            self.demand.note_returns(has_slow_handler);
        }
        while self.may_start()
            && let Some(receipt) = self.ready().next_job()
        {
            self.leave_buffer(receipt);
            self.start(receipt);
        }
    }

    fn start_batches(&mut self) {
        while self.may_start() {
            match self.ready().next_single(self.policy) {
                Some(receipt) if self.ready().can_start(receipt) => {
                    self.leave_buffer(receipt);
                    self.start(receipt);
                }
                None if self.ready().is_batch_due(self.cx, self.now) => self.start_batch(),
                _ => return,
            }
        }
        // These must not wait while a handler runs that could crash the process.
        if self.handlers.idle_slots() == 0 {
            let at_risk = self.ready().matching(|attempt| attempt.is_at_risk(self.policy));
            for receipt in Vec::from_iter(at_risk) {
                self.give_back(receipt);
            }
        }
        self.return_due(self.now);
    }

    fn may_start(&self) -> bool {
        let idle_slots = self.handlers.idle_slots();
        let is_rejected = self.demand.is_rejected(self.now);
        let capacity = self.attempts.capacity(self.cx, idle_slots, is_rejected);
        // A parked commit gives up its slot even on its last attempt, because it may be waiting for the next job.
        let pinned =
            self.attempts.buffer.pinned_count().saturating_sub(self.attempts.commits.parking.count());
        capacity.free_slots > 0 && pinned < idle_slots
    }

    /// Marks a job as running, and returns its follower.
    fn leave_buffer(&mut self, receipt: Receipt) -> Option<Receipt> {
        self.attempts.buffer.note_start(receipt, self.now);
        self.runs.note_start(self.attempts, receipt)
    }

    fn start(&mut self, receipt: Receipt) {
        let leases = &mut self.attempts.leases;
        let Some((attempt, delivery)) = leases.open_delivery(self.cx, receipt) else { return };
        let task = self.handlers.spawn(self.cx, delivery);
        leases.hold_running(receipt, attempt, Arc::new(task));
    }

    fn start_batch(&mut self) {
        let mut size = self.cx.config.batch_size;
        let mut candidates = BTreeSet::from_iter(self.ready().jobs().take(size).map(turn));
        let mut opened = Vec::new();
        let mut batch = Vec::new();
        while batch.len() < size
            && let Some((_, receipt)) = candidates.pop_first()
        {
            let limit =
                self.attempts.leases.get(receipt).and_then(|attempt| attempt.together).unwrap_or(size);
            if batch.len() >= limit {
                continue;
            }
            size = size.min(limit);
            if let Some(follower) = self.leave_buffer(receipt)
                && self.ready().is_only_attempt(follower)
            {
                candidates.insert(turn(follower));
            }
            if let Some((attempt, delivery)) = self.attempts.leases.open_delivery(self.cx, receipt) {
                opened.push((receipt, attempt));
                batch.push(delivery);
            }
        }
        let Some(task) = self.handlers.spawn_batch(self.cx, batch).map(Arc::new) else { return };
        for (receipt, attempt) in opened {
            self.attempts.leases.hold_running(receipt, attempt, task.clone());
        }
    }

    /// Gives back the jobs whose wait ends by `time`, and returns whether there were any.
    fn return_due(&mut self, time: Instant) -> bool {
        let before = self.attempts.buffer.unstarted().len();
        while let Some((receipt, at)) = self.attempts.buffer.next_return()
            && at <= time
        {
            self.give_back(receipt);
        }
        self.attempts.buffer.unstarted().len() < before
    }

    fn give_back(&mut self, receipt: Receipt) {
        self.runs.withdraw(self.cx, self.attempts, receipt);
        self.attempts.give_back(receipt);
    }
}
