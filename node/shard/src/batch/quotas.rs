//! Decides when the leader reviews the quotas of a shard's groups.
//!
//! The batcher puts the resulting commands at the start of an entry. In the write queue, they would wait behind the very
//! commands that they have to bound.

use crate::planted;
use crate::state::{Core, TICK};
use weir_env::in_place;
use weir_env::time::{Duration, Instant};
use weir_raft::Nonce;
use weir_stream::{Command, QuotaReview};

/// The time between two reviews grows by this much with each group, so that they take little of the batcher's time.
const PAUSE_PER_GROUP: Duration = Duration::from_micros(20);
/// With more groups, a review may take milliseconds.
const REVIEWED_INLINE_MAX: u32 = 4096;
/// The most groups that get a probe at once.
const PROBES_MAX: usize = 8;
/// Queues often fail and recover together, so each recovery lets this many others try before the pause ends.
const PROBES_PER_RECOVERY: usize = 2;
/// The time before a probe doubles from the first of these to the second while groups stay stalled.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(250);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(16);

#[derive(Default)]
pub(crate) struct QuotaSchedule {
    previous: QuotaReview,
    /// The entry with the commands of the last review, if it had any.
    logged_in: Option<Nonce>,
    /// When the last review ran, and how many groups had no quota then.
    reviewed: Option<(Instant, u32)>,
    /// When the last probes were logged, and the pause that follows them.
    probed: Option<(Instant, Duration)>,
    /// Lets the stalled groups take turns.
    probes_logged: usize,
    /// The stalled groups that have had no probe in this pause.
    unprobed: usize,
}

impl QuotaSchedule {
    /// Returns the commands for the entry `nonce`.
    pub(crate) fn due_commands(&mut self, core: &Core, nonce: Nonce) -> Vec<Command> {
        let (budget, state) = (core.budget(), core.lock());
        if !state.machine.uses_quotas(budget.as_ref()) || planted::logs_no_quotas() {
            *self = QuotaSchedule::default();
            return Vec::new();
        }
        let (all, now) = (state.machine.bookkeeping(), Instant::now());
        let (unbounded, pause) =
            (all.policies.saturating_sub(all.quotas), TICK / 2 + PAUSE_PER_GROUP * all.policies);
        let is_due = self.reviewed.is_none_or(|(at, before)| now >= at + pause || unbounded != before);
        if !is_due || self.logged_in.is_some_and(|earlier| core.proposals.in_flight().contains(earlier)) {
            return Vec::new();
        }
        let machine = state.machine.clone();
        drop(state);
        let previous = &self.previous;
        let review = move || machine.review_quotas(budget.as_ref(), previous);
        let mut review = if all.policies > REVIEWED_INLINE_MAX { in_place(review) } else { review() };
        let (probes, count) = if !review.probes.is_empty() && self.try_probe(now) {
            self.unprobed = review.probes.len();
            (&review.probes, PROBES_MAX)
        } else {
            (&review.probes_of_blocked, review.recovered * PROBES_PER_RECOVERY)
        };
        let count = count.min(probes.len()).min(self.unprobed);
        let first = self.probes_logged % probes.len().max(1);
        review.commands.extend(probes.iter().cycle().skip(first).take(count).cloned());
        self.probes_logged += count;
        self.unprobed -= count;
        review.commands.retain(|command| !core.holds.stops(command));
        self.reviewed = Some((now, unbounded));
        self.logged_in = (!review.commands.is_empty()).then_some(nonce);
        self.previous = review;
        std::mem::take(&mut self.previous.commands)
    }

    /// Returns whether probes are due, and if so starts the next pause.
    fn try_probe(&mut self, now: Instant) -> bool {
        let pause = match self.probed {
            Some((at, pause)) if now < at + pause => return false,
            Some((at, pause)) if now < at + PROBE_PAUSE_MAX * 4 => PROBE_PAUSE_MAX.min(pause * 2),
            _ => PROBE_PAUSE_MIN,
        };
        self.probed = Some((now, pause));
        true
    }
}
