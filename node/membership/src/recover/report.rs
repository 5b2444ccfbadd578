//! The plan and result of a recovery, which is also the output of `weir recover --json`.

use serde::{Deserialize, Serialize};

/// What a recovery keeps, and what may be lost.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// How far it has come.
    pub state: State,
    /// The name of the surviving node.
    pub node: String,
    /// The ID of the cluster that the data comes from.
    pub old_cluster_id: String,
    /// The ID of the new cluster. Each plan generates a new one.
    pub cluster_id: String,
    /// The other members of the old cluster, which must stay stopped.
    pub former_nodes: Vec<String>,
    /// The directory that provides users, scripts and functions.
    pub metadata_source: String,
    /// All shards.
    pub shards: Vec<ShardReport>,
    /// The number of bytes to copy.
    pub bytes: u64,
    /// The name of the subdirectory that keeps the survivor's old files.
    pub backup: String,
    /// Damaged and fenced copies, and what may be lost.
    pub warnings: Vec<String>,
}

/// The progress of a recovery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Nothing has changed yet.
    #[default]
    Planned,
    /// An earlier run wrote the new files, but did not put all of them in place.
    Interrupted,
    /// The node can start.
    Recovered,
    /// The directory was recovered before, and is still a working cluster of one node.
    Unchanged,
}

/// The copy that a shard continues from.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShardReport {
    /// Its number.
    pub shard: u32,
    /// Inclusive slot ranges.
    pub slots: Vec<(u16, u16)>,
    /// The nodes that held it.
    pub replicas: Vec<String>,
    /// How much of it survives.
    pub condition: Condition,
    /// The directory with the most advanced copy.
    pub source: Option<String>,
    /// The index of that copy's last log entry.
    pub last_index: Option<u64>,
}

impl ShardReport {
    /// The slots in the form `0-99,200-299`.
    pub fn slots_text(&self) -> String {
        self.slots.iter().map(|(first, last)| format!("{first}-{last}")).collect::<Vec<_>>().join(",")
    }
}

/// How much of a shard survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// The copy has at least everything that one voter had stored.
    Complete,
    /// Only an earlier state, that of a learner or a snapshot whose log is damaged; or a copy with damaged block files.
    Partial,
    /// Nothing. The shard starts empty.
    Lost,
}
