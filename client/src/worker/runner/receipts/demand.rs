//! Decides when a worker with a buffer takes jobs, and how many.

use super::pace::Pace;
use super::suspects::Limit;
use crate::worker::receipt_ops;
use crate::worker::runner::Runner;
use crate::worker::runner::policy::CHECK_REJECTED_EVERY;
use crate::{Error, TakenJob};
use std::time::Duration;
use weir_env::time::Instant;

/// Only a take for a free slot gets suspects, so the worker lets its buffer drain this often.
const SUSPECT_POLL_EVERY: Duration = Duration::from_millis(250);

/// The arguments of a take. `ahead` and `run` are left out if they are 0.
#[derive(Default, Clone, Copy)]
pub(super) struct Portions {
    pub(super) count: usize,
    pub(super) ahead: usize,
    pub(super) run: usize,
}

#[derive(Default)]
pub(super) struct Demand {
    pub(super) pace: Pace,
    /// What the last take asked for.
    pub(super) asked: Portions,
    /// Whether the last take could return a suspect.
    has_polled: bool,
    /// When to look for suspects again, or `None` while there may be some.
    next_poll: Option<Instant>,
    last_suspect: Option<Instant>,
    /// Whether the last reply was full. Otherwise a take that cannot block would only poll.
    pub(super) has_backlog: bool,
    /// Set by a reply with several jobs that cannot share a batch, and cleared by one with none.
    has_retries: bool,
    /// When the worker last found that it cannot take ahead.
    rejected: Option<Instant>,
}

impl Demand {
    pub(super) fn is_rejected(&self, now: Instant) -> bool {
        self.rejected.is_some_and(|at| now < at + CHECK_REJECTED_EVERY)
    }

    /// Returns whether the last take failed because the server lacks `AHEAD` and `RUN`.
    pub(super) fn note_rejection(&mut self, error: &Error) -> bool {
        let is_rejection = self.asked.ahead + self.asked.run > 0 && receipt_ops::is_unknown_option(error);
        if is_rejection {
            self.rejected = Some(Instant::now());
        }
        is_rejection
    }

    /// The suspects of a crashed run come with the turns of their key, so one poll without any does not end the series.
    fn note_poll(&mut self, has_suspect: bool, now: Instant) {
        if has_suspect {
            self.last_suspect = Some(now);
        }
        let expects_more = self.last_suspect.is_some_and(|at| now < at + SUSPECT_POLL_EVERY);
        self.next_poll = (!expects_more).then(|| now + SUSPECT_POLL_EVERY);
    }

    pub(super) fn note_reply(&mut self, jobs: &[TakenJob], sent: Instant) {
        let now = Instant::now();
        let has_suspect = jobs.iter().any(|job| job.is_suspect);
        self.has_backlog = jobs.len() >= self.asked.count.saturating_add(self.asked.ahead);
        let retries = jobs.iter().filter(|job| job.is_suspect || job.attempt > 1).count();
        self.has_retries = retries > 1 || (self.has_retries && retries > 0);
        if self.has_polled {
            self.note_poll(has_suspect, now);
        }
        let fields = jobs.iter().flat_map(|job| &job.entry.fields);
        let bytes: usize = fields.map(|(name, value)| name.len() + value.len()).sum();
        if let Some(job_bytes) = bytes.checked_div(jobs.len()) {
            self.pace.note_take(now - sent, job_bytes);
        }
    }
}

impl Runner {
    /// Returns what to take now, if anything. No take may be in flight.
    pub(super) fn plan_take(&mut self, now: Instant) -> Option<Portions> {
        let admits_suspect = self.receipts.suspects.limit(now) == Limit::One;
        let portions = if self.batch_handler.is_some() {
            self.plan_batches(now)
        } else {
            self.plan_ahead(now, admits_suspect)
        };
        self.receipts.demand.asked = portions;
        self.receipts.demand.has_polled = admits_suspect && portions.count > 0;
        (portions.count > 0 || portions.ahead > 0).then_some(portions)
    }

    fn plan_ahead(&mut self, now: Instant, admits_suspect: bool) -> Portions {
        // These slots stay free until the reply, because a follower becomes ready only when its predecessor frees another.
        let count = self.free_slots(now).saturating_sub(self.receipts.buffer.ready.len());
        let (held, may_buffer) = (self.receipts.buffer.unstarted.len(), self.settles_behind(now));
        // A suspect that runs for long does not disable the buffer.
        let holds_new_suspect =
            matches!(self.receipts.suspects.limit(now), Limit::ZeroFor(age) if age < SUSPECT_POLL_EVERY);
        let demand = &mut self.receipts.demand;
        let drains_suspects = demand.next_poll.is_none() && (admits_suspect || holds_new_suspect);
        let is_poll_due = demand.next_poll.map_or(drains_suspects, |at| admits_suspect && at <= now);
        let is_low = demand.pace.left_at_reply(held) * 4 < demand.pace.size * 3
            && held * 4 < demand.pace.size_max() * 3;
        let refills = may_buffer && demand.has_backlog && !is_poll_due && is_low;
        if count == 0 && !refills {
            // The jobs of a lost reply must not wait for a free slot.
            let recovers = self.receipts.in_doubt && !demand.is_rejected(now);
            return Portions { ahead: usize::from(recovers), ..Portions::default() };
        }
        demand.pace.resize(self.config.concurrency, self.config.runs);
        // Otherwise a whole buffer would run between any two suspects.
        if !may_buffer || drains_suspects {
            return Portions { count, ..Portions::default() };
        }
        // While slots are free, the unstarted jobs are followers, which keep only their own slots busy.
        let left = if count > 0 { 0 } else { demand.pace.left_at_reply(held) };
        let ahead = demand.pace.size.saturating_sub(left).min(demand.pace.size_max().saturating_sub(held));
        Portions {
            count,
            ahead,
            run: if self.config.runs && ahead > 0 { demand.pace.run_length() } else { 0 },
        }
    }

    fn plan_batches(&self, now: Instant) -> Portions {
        let (demand, size, slots) = (&self.receipts.demand, self.config.batch_size, self.free_slots(now));
        let room = slots.saturating_mul(size).saturating_sub(self.receipts.buffer.unstarted.len());
        // More retries are likely, and each needs a slot.
        let count = if demand.has_retries { room.min(slots) } else { room };
        let run = if self.config.runs && !demand.is_rejected(now) { size } else { 0 };
        Portions { count: count.max(usize::from(self.receipts.in_doubt)), ahead: 0, run }
    }

    /// Reports once that the options for taking ahead have no effect.
    pub(in crate::worker::runner) fn warn_of_no_buffer(&mut self) {
        if self.config.takes_ahead() && !std::mem::replace(&mut self.receipts.has_warned_of_no_buffer, true) {
            tracing::warn!(
                target: "weir_client",
                "taking jobs only for free slots; take_ahead and runs need a policy with ACKWAIT, format level 9, and \
                 the permissions +xtake +xsettle"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_continue_for_a_while_after_a_suspect() {
        let (mut demand, start) = (Demand::default(), Instant::now());
        demand.note_poll(true, start);
        demand.note_poll(false, start + SUSPECT_POLL_EVERY / 2);
        assert_eq!(demand.next_poll, None);
        demand.note_poll(false, start + SUSPECT_POLL_EVERY);
        assert_eq!(demand.next_poll, Some(start + 2 * SUSPECT_POLL_EVERY));
    }
}
