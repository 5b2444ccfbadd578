//! A group's policy: changes to it, its limits and its counters.

use crate::command::{Key, Policy, PolicyChange, PolicyState};
use crate::stream::{Group, Stream};
use alloc::{boxed::Box, vec::Vec};

/// The counters of a group's policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PolicyStats {
    /// Pending entries that will be delivered again.
    pub waiting: u64,
    /// Pending entries with no attempts left.
    pub exhausted: u64,
    /// See [`PolicyState::redelivered`].
    pub redelivered: u64,
    /// See [`PolicyState::dead_lettered`].
    pub dead_lettered: u64,
    /// See [`PolicyState::dropped`].
    pub dropped: u64,
}

impl Policy {
    /// The delay after attempt number `attempt`, counted from 1.
    pub(super) fn backoff_after(&self, attempt: u64) -> u64 {
        let mut steps = self.backoff_ms.iter().take(usize::try_from(attempt).unwrap_or(usize::MAX));
        steps.next_back().copied().unwrap_or(0)
    }

    /// Whether an entry with this many deliveries has no attempts left under MAXDELIVER.
    pub(crate) fn is_spent(&self, deliveries: u64) -> bool {
        self.max_deliver > 0 && deliveries >= self.max_deliver
    }

    fn with(&self, change: &PolicyChange) -> Policy {
        let base = if change.reset { &Policy::default() } else { self };
        // A copy, so that the state does not keep the client's buffer alive.
        let dead_letter = change.dead_letter.as_deref().map(Key::copy_from_slice);
        Policy {
            ack_wait_ms: change.ack_wait_ms.unwrap_or(base.ack_wait_ms),
            backoff_ms: change.backoff_ms.as_ref().unwrap_or(&base.backoff_ms).clone(),
            max_deliver: change.max_deliver.unwrap_or(base.max_deliver),
            dead_letter: dead_letter.or_else(|| base.dead_letter.clone()),
            max_pending: change.max_pending.unwrap_or(base.max_pending),
            consumer_ttl_ms: change.consumer_ttl_ms.unwrap_or(base.consumer_ttl_ms),
        }
    }
}

impl Group {
    pub(crate) fn policy(&self) -> Option<&Policy> {
        self.policy.as_ref().map(|state| &state.policy)
    }

    pub(crate) fn policy_stats(&self) -> Option<PolicyStats> {
        let PolicyState { redelivered, dead_lettered, dropped, .. } = **self.policy.as_ref()?;
        let exhausted = self.pending().exhausted();
        let waiting = self.pending().released() - exhausted;
        Some(PolicyStats { waiting, exhausted, redelivered, dead_lettered, dropped })
    }

    /// Adds to a counter of the policy, if there is one.
    pub(crate) fn count(&mut self, counter: fn(&mut PolicyState) -> &mut u64, more: u64) {
        if let Some(counter) = self.policy.as_deref_mut().map(counter) {
            *counter = counter.saturating_add(more);
        }
    }

    /// How many new entries MAXPENDING, RATE, a pause and the quota allow.
    pub(crate) fn room(&self) -> u64 {
        self.room_beside(self.pending().len()).min(self.room_in_quota())
    }

    /// How many retries MAXPENDING, RATE and a pause allow. Retries need this limit too: after replays, or after
    /// MAXPENDING was lowered, more of them can be waiting than may be in flight.
    pub(crate) fn room_for_retries(&self) -> u64 {
        self.room_beside(self.pending().len() - self.pending().released())
    }

    /// How many more pending entries MAXPENDING allows.
    pub(crate) fn room_under_max_pending(&self) -> u64 {
        self.max_pending_left(self.pending().len())
    }

    fn room_beside(&self, taken: u64) -> u64 {
        self.max_pending_left(taken).min(self.allowance())
    }

    fn max_pending_left(&self, taken: u64) -> u64 {
        let bound = self.policy().map(|policy| policy.max_pending).filter(|bound| *bound > 0);
        bound.map_or(u64::MAX, |bound| bound.saturating_sub(taken))
    }

    pub(crate) fn change_policy(&mut self, change: &PolicyChange, now_ms: u64) {
        if *change == (PolicyChange { reset: true, ..PolicyChange::default() }) {
            return self.policy.take().map_or((), |_| self.leave_policy());
        }
        let max_deliver = self.policy().map(|policy| policy.max_deliver);
        let state = self.policy.get_or_insert_with(Box::default);
        (state.policy, state.check_consumers_ms) = (state.policy.with(change), 0);
        match max_deliver {
            None => self.enter_policy(),
            Some(before) if before != state.policy.max_deliver => self.apply_max_deliver(now_ms),
            Some(_) => {}
        }
    }
}

impl Stream {
    /// Removes what a copy of a stream must not inherit. The user who copies it may lack permission to write to the
    /// dead-letter streams, and a receipt must act on only one job.
    pub(crate) fn detach_copy(&mut self) {
        let has_target = |group: &Group| group.policy().is_some_and(|policy| policy.dead_letter.is_some());
        let names = self
            .groups
            .iter()
            .filter(|(_, group)| has_target(group) || group.jobs.is_some())
            .map(|(name, _)| name.clone());
        for name in names.collect::<Vec<_>>() {
            self.change_group(&name, |_, group| {
                group.jobs.iter_mut().for_each(|jobs| jobs.forget_receipts());
                group.policy.as_mut()?.policy.dead_letter.take()
            });
        }
    }
}
