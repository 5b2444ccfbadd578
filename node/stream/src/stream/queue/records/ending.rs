//! Ends and reopens records, and updates the jobs that are related to them.
//!
//! A job may have any number of dependents. Its record therefore stores how far they have been notified, and that work
//! continues in later log entries if there is much of it.

use super::part::Part;
use super::record::{ALL_NOTIFIED, Ending, JobRecord, Phase};
use super::table::{Index, Records};
use alloc::vec::Vec;

impl JobRecord {
    /// Whether a dependent that is submitted now must wait for a notification from this job.
    pub(super) fn will_notify(&self) -> bool {
        !matches!(self.head.phase, Phase::Ended { notify_from: ALL_NOTIFIED, .. })
    }
}

impl Records {
    /// Ends an unfinished job, which frees its name. No job ends in any other way. Returns the job that has waited for
    /// the name, if any.
    pub(super) fn end(
        &mut self,
        number: u64,
        (ending, may_rerun): (Ending, bool),
        error: &[u8],
        now_ms: u64,
    ) -> Option<u64> {
        let record = self.get(number).filter(|record| record.is_held() || record.is_queued())?;
        let successor = self.named(record.part(Part::Name), true).filter(|held| *held != number);
        let ending = match (record.head.phase, ending) {
            (Phase::Cancelling, _) => Ending::Cancelled,
            (Phase::Expiring, Ending::Dropped) => Ending::Expired,
            _ => ending,
        };
        self.update(number, |record| {
            let head = &mut record.head;
            let notify_from = if head.is_pinned { 0 } else { ALL_NOTIFIED };
            let pins_inputs = head.input_count > 0;
            let may_rerun = may_rerun && matches!(ending, Ending::Dead | Ending::Dropped);
            let entry_expires = may_rerun && ending == Ending::Dead && head.expires_ms > 0;
            head.phase =
                Phase::Ended { ending, pins_inputs, is_shrunk: false, notify_from, may_rerun, entry_expires };
            (head.ended_ms, head.kept_ms) = (now_ms, now_ms);
            record.set_parts(&[(Part::Fields, &[]), (Part::Error, error)]);
        });
        self.header.totals[ending as usize] += 1;
        match ending {
            Ending::Expired => self.header.last_expired_ms = now_ms,
            Ending::Dropped => self.header.last_dropped_ms = now_ms,
            Ending::Done | Ending::Dead | Ending::Cancelled => {}
        }
        self.update(successor?, |held| {
            if let Phase::Held { is_behind, .. } = &mut held.head.phase {
                *is_behind = false;
            }
        });
        successor
    }

    /// Updates the inputs and dependents of ended jobs, in about `steps` steps. Adds the dependents that no longer wait
    /// for any input to `unblocked`.
    pub(super) fn close(&mut self, steps: &mut usize, unblocked: &mut Vec<u64>) {
        while let Some([.., number]) = self.index(Index::Closing).first().filter(|_| *steps > 0) {
            let notified = self.notify_dependents(number, *steps, unblocked);
            let awaits_replay = self.get(number).is_some_and(JobRecord::awaits_replay);
            let unpinned = if awaits_replay { 0 } else { self.unpin_inputs(number) };
            *steps = steps.saturating_sub(1 + notified + unpinned);
        }
    }

    /// Notifies up to `limit` dependents, and returns their number.
    fn notify_dependents(&mut self, number: u64, limit: usize, unblocked: &mut Vec<u64>) -> usize {
        let Some(Phase::Ended { notify_from, .. }) = self.get(number).map(|record| record.head.phase) else {
            return 0;
        };
        let mut dependents = Vec::from_iter(self.dependents(number, notify_from).take(limit + 1));
        let next = if dependents.len() > limit { dependents.pop() } else { None };
        unblocked.extend(dependents.iter().copied().filter(|one| self.count_input(*one, -1) == Some(0)));
        self.update(number, |record| {
            if let Phase::Ended { notify_from, .. } = &mut record.head.phase {
                *notify_from = next.unwrap_or(ALL_NOTIFIED);
            }
        });
        dependents.len()
    }

    /// If the job is held, changes its number of remaining inputs and returns the result.
    fn count_input(&mut self, number: u64, change: i16) -> Option<u16> {
        self.update(number, |record| {
            let Phase::Held { remaining, .. } = &mut record.head.phase else { return None };
            *remaining = remaining.saturating_add_signed(change);
            Some(*remaining)
        })?
    }

    /// Keeps the inputs of a job from being evicted.
    pub(super) fn pin_inputs(&mut self, number: u64) {
        for input in self.get(number).map(JobRecord::distinct_inputs).unwrap_or_default() {
            self.update(input, |input| input.head.is_pinned = true);
        }
    }

    /// Lets the inputs of an ended job be evicted, and returns their number. Below format level 10, those of a dead job
    /// join its class of retention instead of staying pinned.
    pub(super) fn unpin_inputs(&mut self, number: u64) -> usize {
        let Some(record) = self.get(number).filter(|record| record.pins_inputs()) else { return 0 };
        let died_ms = (record.is_dead() && !record.awaits_replay()).then_some(record.head.ended_ms);
        let inputs = record.distinct_inputs();
        self.update(number, |record| {
            if let Phase::Ended { pins_inputs, .. } = &mut record.head.phase {
                *pins_inputs = false;
            }
        });
        for &input in &inputs {
            let is_pinned = self.dependents(input, 0).next().is_some();
            self.update(input, |JobRecord { head, .. }| {
                head.is_pinned = is_pinned;
                if let Some(died_ms) = died_ms {
                    (head.has_dead_dependent, head.kept_ms) = (true, head.kept_ms.max(died_ms));
                }
            });
        }
        inputs.len()
    }

    /// Makes a dead job unfinished again. It keeps its notes, and its name only if no other job has that now.
    pub(super) fn reopen(&mut self, number: u64) {
        let Some(record) = self.get(number) else { return };
        let Phase::Ended { notify_from, .. } = record.head.phase else { return };
        let is_taken =
            [true, false].into_iter().any(|is_held| self.named(record.part(Part::Name), is_held).is_some());
        for dependent in Vec::from_iter(self.dependents(number, 0).take_while(|one| *one < notify_from)) {
            self.count_input(dependent, 1);
        }
        self.update(number, |record| {
            let head = &mut record.head;
            (head.phase, head.ended_ms, head.kept_ms, head.attempt) = (Phase::Queued, 0, 0, 0);
            record.set_parts(&[(Part::Error, &[])]);
            if is_taken {
                record.set_parts(&[(Part::Name, &[])]);
            }
        });
        self.pin_inputs(number);
    }
}
