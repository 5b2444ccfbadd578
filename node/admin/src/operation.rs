//! Changes that an operator can request, and their plans.

use serde::{Deserialize, Serialize};

/// A change of the cluster. Repeating one is harmless.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Moves all replicas off the node with this name.
    Drain(String),
    /// Lets a drained node hold replicas again, or cancels its removal.
    Undrain(String),
    /// Drains a node, dead or alive, and removes it.
    Remove(String),
    /// Spreads replicas and leaders over the active nodes.
    Rebalance {
        /// A new replication factor.
        replicas: Option<u32>,
    },
    /// Raises the format level to the newest that this binary supports.
    Finalize {
        /// Dead nodes to leave behind. They can only be replaced or removed afterwards.
        without: Vec<String>,
    },
}

/// What an [`Operation`] does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// One sentence.
    pub summary: String,
    /// False if the cluster has already recorded all of it. Steps may still be running.
    pub changes: bool,
    /// The groups that have not reached their goal yet.
    pub steps: Vec<Step>,
    /// Consequences to know before confirming.
    pub warnings: Vec<String>,
    /// The epoch of the cluster map after the operation was recorded, or the current one for a dry run.
    pub epoch: u64,
}

/// The change of one Raft group. The first node of a shard is its preferred leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// `None` for the metadata group.
    pub shard: Option<u32>,
    /// Names of the current voters.
    pub from: Vec<String>,
    /// Names of the future voters.
    pub to: Vec<String>,
}
