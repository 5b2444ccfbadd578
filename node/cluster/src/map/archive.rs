//! The part of the cluster map that configures the continuous archive. The order of fields and variants is part of
//! format level 3.

use super::ClusterMap;
use crate::ids::ShardId;
use crate::level::Feature;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A running archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The destination. It never contains credentials.
    pub url: String,
    /// When it was started, in Unix milliseconds.
    pub started_ms: u64,
    /// The time between two bases of a shard.
    pub base_interval_ms: u64,
    /// Shards from this number on were added after the start, and are archived from their first log entry.
    pub first_added: ShardId,
    /// The retiring shards whose removal no longer waits for the archive, each with the last migration ID at
    /// the time of its release. The release is valid only for that ID, because a later migration may have
    /// given the shard slots again.
    pub released: BTreeMap<ShardId, u64>,
}

/// A change of the map's [`Archive`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// Starts an archive. If one is running at the same URL, only its base interval changes.
    Start(Archive),
    /// Stops the archive that was started at this time.
    Stop(u64),
    /// Adds to [`Archive::released`].
    Release(ShardId, u64),
}

impl ClusterMap {
    /// Whether the removal of an idle shard must wait until the end of its log is archived.
    pub fn awaits_archive(&self, shard: ShardId) -> bool {
        self.archive
            .as_ref()
            .is_some_and(|archive| archive.released.get(&shard) != Some(&self.resharding.last_id))
    }

    /// Returns whether anything changed.
    pub(super) fn change_archive(&mut self, change: ArchiveChange) -> bool {
        let (before, allowed) = (self.archive.clone(), self.level().has(Feature::DataMovement));
        match (change, &mut self.archive) {
            (ArchiveChange::Start(new), None) if allowed => self.archive = Some(new),
            (ArchiveChange::Start(new), Some(running)) if new.url == running.url => {
                running.base_interval_ms = new.base_interval_ms;
            }
            (ArchiveChange::Stop(started_ms), Some(running)) if started_ms == running.started_ms => {
                self.archive = None
            }
            (ArchiveChange::Release(shard, last_id), Some(running)) if last_id == self.resharding.last_id => {
                running.released.insert(shard, last_id);
                running.released.retain(|shard, _| self.resharding.retiring.contains(shard));
            }
            _ => {}
        }
        self.archive != before
    }
}
