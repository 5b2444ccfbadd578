//! The reply to `WEIR BACKUP`.

use serde::{Deserialize, Serialize};

/// The state of the continuous archive. Times are Unix milliseconds by the cluster's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// The destination.
    pub url: String,
    /// When archiving was started.
    pub started_ms: u64,
    /// The time between two bases of a shard.
    pub base_interval_ms: u64,
    /// When this status was taken.
    pub now_ms: u64,
    /// Why the users, functions or list of shards cannot be uploaded.
    pub error: Option<String>,
    /// By ascending number.
    pub shards: Vec<ShardArchive>,
}

/// How far one shard is archived.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardArchive {
    /// The shard.
    pub shard: u32,
    /// The last archived log entry.
    pub index: Option<u64>,
    /// The latest time that can be restored.
    pub archived_ms: Option<u64>,
    /// The time of the newest base.
    pub base_ms: Option<u64>,
    /// The age of `archived_ms`. Without one, how long the reporting node has waited for it.
    pub lag_ms: u64,
    /// Why the last upload failed.
    pub error: Option<String>,
}

impl ArchiveStatus {
    /// The latest time that can be restored for all shards.
    pub fn archived_ms(&self) -> Option<u64> {
        self.shards.iter().map(|shard| shard.archived_ms).min().flatten()
    }

    /// The greatest lag of a shard.
    pub fn lag_ms(&self) -> u64 {
        self.shards.iter().map(|shard| shard.lag_ms).max().unwrap_or(0)
    }

    /// Whether the lag exceeds the promised 10 seconds.
    pub fn is_behind(&self) -> bool {
        self.lag_ms() > 10_000
    }

    /// One of the current errors.
    pub fn first_error(&self) -> Option<&str> {
        self.shards.iter().find_map(|shard| shard.error.as_deref()).or(self.error.as_deref())
    }

    /// Whether a shard can be restored from a base that was taken since the start.
    pub fn has_base(&self, shard: &ShardArchive) -> bool {
        shard.base_ms >= Some(self.started_ms) && shard.archived_ms >= shard.base_ms
    }
}
