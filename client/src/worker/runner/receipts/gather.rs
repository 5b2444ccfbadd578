//! Gathers unstarted jobs into the batches of a batch handler.

use super::Stage;
use super::buffer::turn;
use crate::Receipt;
use crate::worker::runner::Runner;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_env::time::Instant;

impl Runner {
    /// When the next batch starts even if it is not full.
    pub(super) fn batch_deadline(&self) -> Option<Instant> {
        self.batch_handler.as_ref()?;
        let first = self.ready_jobs().next()?;
        self.receipts.buffer.unstarted.get(&turn(first))?.arrived.checked_add(self.config.batch_wait)
    }

    pub(super) fn advance_batches(&mut self, now: Instant) {
        while self.may_start(now) {
            // Last attempts go first, so that none waits beside a suspect.
            let last = self.ready_jobs().find(|receipt| self.is_ordinary_last_attempt(*receipt));
            let single = last.or_else(|| self.ready_jobs().find(|receipt| self.must_run_alone(*receipt)));
            match single {
                Some(receipt) if self.is_prepared(receipt) => {
                    self.leave_buffer(receipt, now);
                    self.start_attempt(receipt);
                }
                None if self.is_batch_due(now) => self.start_batch(now),
                _ => return,
            }
        }
        // These must not wait beside a handler that could crash the process.
        if self.running >= self.config.concurrency {
            let at_risk = Vec::from_iter(self.ready_jobs().filter(|receipt| self.is_at_risk(*receipt)));
            for receipt in at_risk {
                self.withdraw(receipt);
                self.give_back_attempt(receipt);
            }
        }
        self.return_due(now);
    }

    fn is_ordinary_last_attempt(&self, receipt: Receipt) -> bool {
        self.is_at_risk(receipt)
            && self.receipts.held.get(&receipt).is_some_and(|(attempt, _)| attempt.permit.is_none())
    }

    /// A job that fails its whole batch thus costs the others at most one attempt.
    fn must_run_alone(&self, receipt: Receipt) -> bool {
        self.is_at_risk(receipt)
            || self.receipts.held.get(&receipt).is_some_and(|(attempt, _)| attempt.number > 1)
    }

    fn is_batch_due(&self, now: Instant) -> bool {
        let unstarted = &self.receipts.buffer.unstarted;
        (unstarted.len() >= self.config.batch_size || self.batch_deadline().is_some_and(|at| at <= now))
            && self.ready_jobs().next().is_some()
            && unstarted.keys().all(|(_, receipt)| self.is_prepared(*receipt))
    }

    fn start_batch(&mut self, now: Instant) {
        let mut candidates = BTreeSet::from_iter(self.ready_jobs().take(self.config.batch_size).map(turn));
        let (mut attempts, mut deliveries) = (Vec::new(), Vec::new());
        while deliveries.len() < self.config.batch_size
            && let Some((_, receipt)) = candidates.pop_first()
        {
            let follower = self.leave_buffer(receipt, now);
            candidates.extend(follower.filter(|follower| self.is_only_attempt(*follower)).map(turn));
            if let Some((attempt, delivery)) = self.open_delivery(receipt) {
                attempts.push((receipt, attempt));
                deliveries.push(delivery);
            }
        }
        let Some(task) = self.spawn_batch(deliveries).map(Arc::new) else { return };
        for (receipt, attempt) in attempts {
            self.receipts.held.insert(receipt, (attempt, Stage::Running(task.clone())));
        }
    }
}
