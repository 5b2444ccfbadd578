//! Decides when a worker with a buffer takes jobs, and how many.

use super::attempts::Capacity;
use super::pace::Pace;
use super::suspects::{Limit, Suspects};
use crate::worker::runner::Context;
use crate::worker::runner::policy::CHECK_REJECTED_EVERY;
use crate::worker::{Config, receipt_ops};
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
    pace: Pace,
    /// What the last take asked for.
    requested: Portions,
    /// Whether the last take could return a suspect.
    has_polled: bool,
    /// When to look for suspects again, or `None` while there may be some.
    next_poll: Option<Instant>,
    last_suspect: Option<Instant>,
    /// Whether the last reply was full. Otherwise a take that cannot block would only poll.
    has_backlog: bool,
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
        let has_options = self.requested.ahead + self.requested.run > 0;
        let is_rejection = has_options && receipt_ops::is_unknown_option(error);
        if is_rejection {
            self.rejected = Some(Instant::now());
        }
        is_rejection
    }

    /// The suspects of a crashed run come with the turns of their key, so one poll without any does
    /// not end the series.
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
        self.has_backlog = jobs.len() >= self.requested.count.saturating_add(self.requested.ahead);
        let runs_alone =
            |job: &&TakenJob| job.is_suspect || job.together.map_or(job.attempt > 1, |limit| limit == 1);
        let retries = jobs.iter().filter(runs_alone).count();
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

    pub(super) fn note_call(&mut self, took: Duration) {
        self.pace.note_call(took);
    }

    /// Reacts to jobs that were returned because they did not start in time.
    pub(super) fn note_returns(&mut self, has_slow_handler: bool) {
        self.pace.shrink(has_slow_handler);
        self.has_backlog = false;
    }

    /// The number of free slots that the last take was to fill.
    pub(super) fn requested_count(&self) -> usize {
        self.requested.count
    }

    /// Returns what to take now, if anything. No take may be in flight.
    ///
    /// With `is_in_doubt`, the jobs of a lost reply must not wait for a free slot.
    pub(super) fn plan(
        &mut self,
        cx: &Context,
        suspects: &Suspects,
        capacity: Capacity,
        is_in_doubt: bool,
        now: Instant,
    ) -> Option<Portions> {
        let limit = suspects.limit(now);
        let portions = if cx.handles_batches {
            let portions = self.plan_batches(&cx.config, capacity, now);
            Portions { count: portions.count.max(usize::from(is_in_doubt)), ..portions }
        } else if let Some(portions) = self.plan_ahead(&cx.config, &limit, capacity, now) {
            portions
        } else {
            let recovers = is_in_doubt && !self.is_rejected(now);
            Portions { ahead: usize::from(recovers), ..Portions::default() }
        };
        self.requested = portions;
        self.has_polled = matches!(limit, Limit::UpTo(_)) && portions.count > 0;
        (portions.count > 0 || portions.ahead > 0).then_some(portions)
    }

    /// Returns `None` if neither a slot nor the buffer needs jobs.
    fn plan_ahead(
        &mut self,
        config: &Config,
        limit: &Limit,
        capacity: Capacity,
        now: Instant,
    ) -> Option<Portions> {
        let Capacity { free_slots, unstarted, ready, may_buffer } = capacity;
        // These slots stay free until the reply, because a follower becomes ready only when its
        // predecessor frees another.
        let count = free_slots.saturating_sub(ready);
        let admits_suspect = matches!(limit, Limit::UpTo(_));
        // A suspect that runs for long does not disable the buffer.
        let holds_new_suspect = matches!(limit, Limit::ZeroFor(age) if *age < SUSPECT_POLL_EVERY);
        let drains_suspects = self.next_poll.is_none() && (admits_suspect || holds_new_suspect);
        let is_poll_due = self.next_poll.map_or(drains_suspects, |at| admits_suspect && at <= now);
        let pace = &mut self.pace;
        let has_room = unstarted * 4 < pace.size_max() * 3;
        let is_low = pace.left_at_reply(unstarted) * 4 < pace.size * 3 && has_room;
        let refills = may_buffer && self.has_backlog && !is_poll_due && is_low;
        if count == 0 && !refills {
            return None;
        }
        pace.resize(config.concurrency, config.runs);
        // Otherwise a whole buffer would run between any two suspects.
        if !may_buffer || drains_suspects {
            return Some(Portions { count, ..Portions::default() });
        }
        // While slots are free, the unstarted jobs are followers, which occupy only their own slots.
        let left = if count > 0 { 0 } else { pace.left_at_reply(unstarted) };
        let ahead = pace.size.saturating_sub(left).min(pace.size_max().saturating_sub(unstarted));
        let run = if config.runs && ahead > 0 { pace.run_length() } else { 0 };
        Some(Portions { count, ahead, run })
    }

    fn plan_batches(&self, config: &Config, capacity: Capacity, now: Instant) -> Portions {
        let Capacity { free_slots, unstarted, .. } = capacity;
        let room = free_slots.saturating_mul(config.batch_size).saturating_sub(unstarted);
        // More retries are likely, and each needs a slot.
        let count = if self.has_retries { room.min(free_slots) } else { room };
        let run = if config.runs && !self.is_rejected(now) { config.batch_size } else { 0 };
        Portions { count, ahead: 0, run }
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
