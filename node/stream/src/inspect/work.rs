//! Whether a group's jobs can start, are failing, or were lost.

use super::{GroupView, StreamSummary};
use crate::command::{Key, UNKNOWN_TASK};
use crate::stream::{PendingRow, Place, ROW_BYTES, RecordStats};

/// The most pending entries that one count examines.
const ROWS_MAX: usize = 10_000;

#[doc(hidden)]
impl StreamSummary<'_> {
    /// Whether RETAIN-UNACKED keeps all entries for a first group, as in a queue whose worker has never started.
    pub fn awaits_group(&self) -> bool {
        self.stream.groups.is_empty() && self.stream.unacked().is_some()
    }

    /// The counts of its job records, if it has had any.
    pub fn record_stats(&self) -> Option<RecordStats> {
        self.stream.records().map(|records| records.stats())
    }
}

#[doc(hidden)]
impl GroupView<'_> {
    /// Estimates how many jobs idle workers could start now, given the group's `lag`. Examines a few thousand ordering
    /// keys and due retries.
    pub fn ready(&self, lag: u64, now_ms: u64) -> u64 {
        let (group, lag) = (self.group, if self.is_index_clogged() { 0 } else { lag });
        let (new, parked) =
            group.index().map_or((lag, 0), |flow| flow.count_ready(lag, group.room_after_failure(), None));
        let due =
            group.offered_retries(now_ms, None, None).take(ROWS_MAX).filter(|id| group.may_redeliver(*id));
        new.min(group.room()).saturating_add(parked + due.count() as u64).min(group.room_for_retries())
    }

    /// Estimates how many jobs would be running if workers were plentiful and each job took `run_ms`. Unlike
    /// [`GroupView::ready`], that includes the jobs which a rate lets start while the first ones run.
    pub fn wanted_slots(&self, lag: u64, now_ms: u64, run_ms: u64) -> u64 {
        let (group, running) = (self.group, self.running());
        let at_once = running.saturating_add(self.ready(lag, now_ms));
        let Some(flow) = group.flow().filter(|_| !self.is_index_clogged()) else { return at_once };
        let (new, parked) = group
            .index()
            .map_or((lag, 0), |flow| flow.count_ready(lag, group.room_after_failure(), Some(run_ms)));
        let new = new.min(group.room_under_max_pending()).min(group.room_in_quota());
        let due =
            group.offered_retries(now_ms, None, None).take(ROWS_MAX).filter(|id| group.may_redeliver(*id));
        let unthrottled = new.saturating_add(running + parked + due.count() as u64);
        at_once.max(unthrottled.min(flow.sustained(run_ms)))
    }

    /// The dead-letter stream of its policy.
    pub fn dead_letter_key(&self) -> Option<&Key> {
        self.group.policy()?.dead_letter.as_ref()
    }

    /// The number of pending entries that a consumer has.
    pub fn running(&self) -> u64 {
        self.pending() - self.group.pending().released()
    }

    /// When the oldest running attempt started, in Unix milliseconds. Examines a few thousand leases.
    pub fn oldest_attempt_ms(&self) -> Option<u64> {
        self.group.oldest_attempt_ms()
    }

    /// Whether XTAKE has ever delivered one of its jobs.
    pub fn has_issued_receipts(&self) -> bool {
        self.group.has_issued_receipts()
    }

    /// A lower bound of the entries that have failed an attempt, and wait for another or are in it. A replay does not
    /// count until it has failed again. Examines a few thousand pending entries.
    pub fn failing(&self) -> u64 {
        let is_failing = |row: &PendingRow| match row.place() {
            Some(place) => row.deliveries > 0 && !place.is_exhausted(),
            None => row.deliveries > 1,
        };
        let seen =
            self.group.pending().iter().take(ROWS_MAX).filter(|(_, row)| is_failing(row)).count() as u64;
        // Beyond the sample, retries cannot be told from jobs that workers have returned unstarted.
        let unspent = self
            .group
            .pending()
            .iter()
            .take(ROWS_MAX)
            .filter(|(_, row)| row.is_released() && row.deliveries == 0);
        let stats = self
            .policy_stats()
            .filter(|_| self.pending() > ROWS_MAX as u64 && unspent.count() as u64 <= self.replayed());
        seen.max(stats.map_or(0, |stats| stats.waiting.saturating_sub(self.replayed())))
    }

    /// A lower bound of the jobs that wait for a worker that knows their task. Examines a few thousand retries.
    pub fn unknown_tasks(&self) -> u64 {
        let waiting =
            self.group.pending().released_from(Place::FIRST).take_while(|(place, _)| !place.is_exhausted());
        let errors = waiting.take(ROWS_MAX).filter_map(|(_, id)| self.group.error_of(id));
        errors.filter(|error| error.starts_with(UNKNOWN_TASK)).count() as u64
    }

    /// The number of pending entries whose payload the group holds since their replay.
    pub fn replayed(&self) -> u64 {
        self.group.payloads().len()
    }

    /// The number of dead letters that pause their ordering keys.
    pub fn blocking_letters(&self) -> u64 {
        self.group.index().map_or(0, |flow| flow.blocking_letters(self.pending()))
    }

    /// Whether the node's memory budget holds back first deliveries. The leader lets such a group probe with single
    /// jobs, which does not end the wait.
    pub fn waits_for_memory(&self) -> bool {
        let probes = u64::from(self.group.pending().released() > 0);
        self.group.room_for_any_key() <= probes || self.is_index_clogged()
    }

    /// Whether the group has run out of indexed work while memory is short, and keys within the window of KEYRATE or
    /// behind dead letters take up its index.
    fn is_index_clogged(&self) -> bool {
        let (Some(quota), Some(flow)) = (self.group.quota(), self.group.index()) else { return false };
        flow.key_rate_bytes() / ROW_BYTES + self.blocking_letters() > quota.indexed_max
            && self.running() == 0
            && !self.group.has_ready_keys()
            && self.group.needs_admission(self.entries)
    }

    /// The number of entries that were trimmed before their first delivery, while the group had a policy.
    pub fn lost(&self) -> u64 {
        self.group.losses().count
    }

    /// The time of the last such trim in Unix milliseconds, or 0.
    pub fn last_loss_ms(&self) -> u64 {
        self.group.losses().last_ms
    }
}
