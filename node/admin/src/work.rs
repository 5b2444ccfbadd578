//! What `WEIR STREAMS KEY` and the console's history report about the jobs of groups with a policy.

use crate::{Name, Sample, StreamList};
use serde::{Deserialize, Serialize};

/// The whole reply to `WEIR STREAMS`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StreamReport {
    /// The streams.
    #[serde(flatten)]
    pub list: StreamList,
    /// For a request that names the key, its listed groups that have a policy. Release 0.1.3 reports none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub work: Vec<GroupWork>,
}

/// The jobs of one group, at the same instant as its stream's row.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupWork {
    /// The stream's database.
    pub db: u8,
    /// The stream.
    pub key: Name,
    /// The group.
    pub group: Name,
    /// Jobs that could start now.
    pub ready: u64,
    /// Jobs that have failed an attempt, and wait for another or are in it.
    pub failing: u64,
    /// The deliveries so far that were not the first of their job.
    pub redelivered: u64,
    /// Whether the node's memory budget holds back first deliveries.
    pub waits_for_memory: bool,
    /// When a job was last lost in Unix milliseconds, or 0.
    pub last_loss_ms: u64,
    /// The jobs that have ended in other ways than by an acknowledgement.
    #[serde(flatten)]
    pub removals: Removals,
    /// Only for a group that uses XTAKE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub times: Option<JobTimes>,
}

/// How long a group's jobs took in the last 10 to 20 minutes, as measured by the shard's current leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JobTimes {
    /// The upper bounds of the buckets. A last bucket has no bound.
    pub bounds_ms: Vec<u64>,
    /// From an entry's ID to its first delivery.
    pub waiting: TimeHistogram,
    /// From a delivery to its success or failure.
    pub running: TimeHistogram,
}

/// Durations, counted in buckets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TimeHistogram {
    /// The number in each bucket, not cumulative.
    pub counts: Vec<u64>,
    /// Their sum.
    pub sum_ms: u64,
}

/// Counts of the entries that have left a group's backlog without being acknowledged.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Removals {
    /// Moved to the dead-letter stream.
    pub dead_lettered: u64,
    /// Trimmed or deleted while they were pending.
    pub dropped: u64,
    /// Trimmed before their first delivery.
    pub lost: u64,
    /// Rejected by the filter.
    pub filtered: u64,
}

/// One point of the console's charts.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ChartPoint {
    /// The backlog.
    #[serde(flatten)]
    pub sample: Sample,
    /// All 0, except for a group with a policy.
    #[serde(flatten)]
    pub removals: Removals,
}
