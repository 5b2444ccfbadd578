//! Metrics of one replica.

mod job_times;
mod slot_commands;

pub use job_times::{GroupTimes, JOB_BOUNDS_MS, JobHistogram, JobTimeTable};
pub use slot_commands::SlotCommands;

use std::collections::VecDeque;
use std::time::Duration;
use weir_metrics::{Counter, Gauge, Histogram};
use weir_stream::{Command, Lookups};

/// The metrics of one replica.
#[derive(Debug)]
pub struct ShardMetrics {
    /// The number of commands in each proposed log entry.
    pub batch_commands: Histogram,
    /// The size of each proposed log entry in bytes.
    pub batch_bytes: Histogram,
    /// How long a write waited before it joined a batch.
    pub queue_time: Histogram,
    /// The time on the leader from building a batch until it is committed and its apply starts.
    pub commit_time: Histogram,
    /// The time to apply one log entry, including its replies.
    pub apply_time: Histogram,
    /// How long an apply, a query or any other access held the state lock, and so stalled the shard.
    pub stall_time: Histogram,
    /// Writes that got the reply `-UNKNOWN`.
    pub unknown: Counter,
    /// Commands that were rejected because the shard's queue was full.
    pub busy: Counter,
    /// Reads, scripts and transactions that this replica served as a follower.
    pub follower_reads: Counter,
    /// Keys that this node expired as the leader.
    pub expired: Counter,
    /// Timers that this node fired as the leader.
    pub timers_fired: Counter,
    /// Entries that this node moved to dead-letter streams as the leader.
    pub dead_letters: Counter,
    /// Failed attempts to move entries to a dead-letter stream.
    pub dead_letter_failures: Counter,
    /// Guarded transactions and scripts that were refused for lack of memory or disk space.
    #[doc(hidden)]
    pub commits_refused: Counter,
    /// Other writes that were refused because their stream holds its share of IDs.
    #[doc(hidden)]
    pub ids_refused: Counter,
    /// Lookups for a client of this replica that found the key.
    pub hits: Counter,
    /// Lookups for a client of this replica that did not find the key.
    pub misses: Counter,
    /// Executions of the writes of scripts and mixed pipelines, whether speculative or in apply.
    pub script_writes: Counter,
    /// Snapshots taken.
    pub snapshots: Counter,
    /// Snapshots received from a leader.
    pub installs: Counter,
    /// Time that batches waited for disk space, in microseconds.
    pub disk_wait_us: Counter,
    /// Large values that are being freed.
    pub freeing: Gauge,
    /// Changes of the Raft term that this replica has seen.
    pub elections: Counter,
    /// The recent history of the log's last index, from which the lag of followers is computed.
    pub progress: Progress,
    /// How long jobs have waited and run.
    pub job_times: JobTimeTable,
}

/// Recent samples of when the log reached each index. They show how old a follower's state is.
#[derive(Debug, Default)]
pub struct Progress(parking_lot::Mutex<VecDeque<(Duration, u64)>>);

const PROGRESS_EVERY: Duration = Duration::from_millis(20);
const PROGRESS_SAMPLES_MAX: usize = 1000;

impl Progress {
    /// Records that the log ends at `index` at the monotonic time `now`.
    pub fn note(&self, now: Duration, index: u64) {
        let mut samples = self.0.lock();
        match samples.back() {
            Some((_, last)) if *last >= index => return,
            Some((at, _)) if now < *at + PROGRESS_EVERY => return,
            _ => {}
        }
        if samples.len() == PROGRESS_SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((now, index));
    }

    /// Returns, for each follower, the age of the first entry that it lacks. The result never exceeds the age
    /// of the oldest sample.
    pub fn behind(&self, now: Duration, matched: &[(u64, u64)]) -> Vec<(u64, Duration)> {
        let samples = self.0.lock();
        let age = |have: u64| {
            let first_missing = samples.partition_point(|(_, index)| *index <= have);
            samples.get(first_missing).map_or(Duration::ZERO, |(at, _)| now.saturating_sub(*at))
        };
        matched.iter().map(|(node, have)| (*node, age(*have))).collect()
    }
}

impl ShardMetrics {
    /// Counts the writes of `command` if it is a script.
    pub(crate) fn count_script_writes(&self, command: &Command) {
        let unchecked = if let Command::Checked { command, .. } = command { command } else { command };
        if let Command::Script { ops, .. } = unchecked {
            self.script_writes.add(ops.len() as u64);
        }
    }

    pub(crate) fn count(&self, lookups: Lookups) {
        // Most writes look up no key, and need not touch the shared counters.
        if lookups.hits > 0 {
            self.hits.add(lookups.hits);
        }
        if lookups.misses > 0 {
            self.misses.add(lookups.misses);
        }
    }
}

impl Default for ShardMetrics {
    fn default() -> Self {
        ShardMetrics {
            batch_commands: Histogram::of_size(),
            batch_bytes: Histogram::of_size(),
            queue_time: Histogram::of_time(),
            commit_time: Histogram::of_time(),
            apply_time: Histogram::of_time(),
            stall_time: Histogram::of_time(),
            unknown: Counter::default(),
            busy: Counter::default(),
            follower_reads: Counter::default(),
            expired: Counter::default(),
            timers_fired: Counter::default(),
            dead_letters: Counter::default(),
            dead_letter_failures: Counter::default(),
            commits_refused: Counter::default(),
            ids_refused: Counter::default(),
            hits: Counter::default(),
            misses: Counter::default(),
            script_writes: Counter::default(),
            snapshots: Counter::default(),
            installs: Counter::default(),
            disk_wait_us: Counter::default(),
            freeing: Gauge::default(),
            elections: Counter::default(),
            progress: Progress::default(),
            job_times: JobTimeTable::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_as_far_behind_as_the_first_entry_it_lacks() {
        let progress = Progress::default();
        for (ms, index) in [(0, 1), (5, 2), (100, 10), (200, 20)] {
            progress.note(Duration::from_millis(ms), index);
        }
        let behind = progress.behind(Duration::from_millis(250), &[(1, 20), (2, 12), (3, 1)]);
        let ms: Vec<u128> = behind.iter().map(|(_, d)| d.as_millis()).collect();
        assert_eq!(ms, [0, 50, 150]);
    }
}
