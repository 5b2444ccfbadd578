//! The state of a job in one group. It is not stored, but decoded from the pending list, the index and the cursor.
//!
//! `docs/internals/queue.md` has a diagram.

use crate::command::{Rule, Rules};
use crate::stream::{DELIVERIES_MAX, EntryStore, Group, Holder, PendingRow, Schedule};
use weir_types::EntryId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobState {
    /// The group has yet to deliver it: it is ahead of the cursor, queued or deferred.
    Waiting,
    /// A consumer owns it. `since_ms` is the time of its last delivery, claim or renewal.
    Running { consumer: u32, since_ms: u64 },
    /// It is pending without an owner, and has attempts left.
    Retrying(Retry),
    /// It is pending without an owner, and has no attempts left.
    Exhausted,
    /// It has failed with FATAL in a group without a policy. It counts as exhausted, but a claim can still take it.
    GivenUp,
    /// It was dead-lettered, and still blocks its ordering key.
    Dead,
    /// The group no longer needs the entry, which is still in the stream.
    Finished,
    /// Neither the group nor the stream has the entry.
    Gone,
}

/// What a released job waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The end of its back-off, which may have passed.
    Scheduled { due_ms: u64 },
    /// The turn of its ordering key. Its back-off has ended.
    Parked,
    /// A claim, because the group has no policy.
    Unscheduled,
}

impl JobState {
    /// The name that clients see.
    pub(crate) fn name(self, rules: Rules) -> &'static str {
        match self {
            JobState::Waiting => "waiting",
            JobState::Running { .. } => "running",
            JobState::Retrying(_) => "retrying",
            JobState::GivenUp if !rules.has(Rule::FatalExhaustsWithoutPolicy) => "retrying",
            JobState::Exhausted | JobState::GivenUp => "exhausted",
            JobState::Dead => "dead",
            JobState::Finished => "finished",
            JobState::Gone => "gone",
        }
    }

    /// When its back-off ends, if that is after `now_ms`.
    pub(crate) fn backoff_until_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            JobState::Retrying(Retry::Scheduled { due_ms }) if due_ms > now_ms => Some(due_ms),
            _ => None,
        }
    }
}

impl Group {
    pub(crate) fn state_of(&self, entries: &EntryStore, id: EntryId) -> JobState {
        match self.pending().get(id) {
            Some(row) => self.state_of_row(row),
            None if self.will_deliver(entries, id) => JobState::Waiting,
            None if self.tracks(id) => JobState::Dead,
            None if entries.has(id) => JobState::Finished,
            None => JobState::Gone,
        }
    }

    /// The state of a pending job.
    pub(crate) fn state_of_row(&self, row: PendingRow) -> JobState {
        match row.holder() {
            Holder::Consumer(attempt) => {
                JobState::Running { consumer: attempt.consumer, since_ms: attempt.at_ms }
            }
            Holder::Nobody(place) if self.policy.is_some() => match place.schedule() {
                Schedule::Due { at_ms } => JobState::Retrying(Retry::Scheduled { due_ms: at_ms }),
                Schedule::Parked => JobState::Retrying(Retry::Parked),
                Schedule::Exhausted { .. } => JobState::Exhausted,
            },
            // Without a policy, a place only orders the rows, and FATAL is recorded in the delivery count.
            Holder::Nobody(_) if row.deliveries == DELIVERIES_MAX => JobState::GivenUp,
            Holder::Nobody(_) => JobState::Retrying(Retry::Unscheduled),
        }
    }

    /// Whether the state is [`JobState::Running`].
    pub(crate) fn is_running(&self, id: EntryId) -> bool {
        self.pending().get(id).is_some_and(|row| !row.is_released())
    }
}
