//! Changes that an operator can request, and their plans.

use crate::format_slots;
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
    /// Adds or removes shards, balances their data, and spreads their replicas and leaders.
    Reshard {
        /// The final number of shards.
        shards: u32,
        /// A new replication factor.
        replicas: Option<u32>,
        /// How to move the slots.
        options: MoveOptions,
    },
    /// Moves slots to one shard.
    MoveSlots {
        /// Inclusive ranges.
        slots: Vec<(u16, u16)>,
        /// The destination, or `None` for a new shard.
        to: Option<u32>,
        /// How to move them.
        options: MoveOptions,
    },
    /// Cancels slot migrations, along with the additions and removals of shards that they were part of.
    CancelMigrations {
        /// Only those of this task.
        task: Option<String>,
    },
    /// Lets the node with this name lead only if no other node can.
    NoLead(String),
    /// Reverses [`Operation::NoLead`].
    Lead(String),
}

/// The options of an operation that moves slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveOptions {
    /// The limit for copying in bytes per second, or 0.
    pub rate: u64,
    /// Allows a cluster of one shard to get a second one.
    pub accept_crossslot_errors: bool,
    /// The ID of the task, if the caller needs to recognize it. Otherwise one is drawn.
    pub task: Option<String>,
}

impl Operation {
    /// The RESP command that requests it.
    pub fn command(&self) -> Vec<String> {
        let mut words = vec!["WEIR".to_owned()];
        let mut push = |more: &[&str]| words.extend(more.iter().map(|word| (*word).to_owned()));
        match self {
            Operation::Drain(name) => push(&["DRAIN", name]),
            Operation::Undrain(name) => push(&["UNDRAIN", name]),
            Operation::NoLead(name) => push(&["NOLEAD", name]),
            Operation::Lead(name) => push(&["LEAD", name]),
            Operation::Remove(name) => push(&["REMOVE", name]),
            Operation::Rebalance { .. } => push(&["REBALANCE"]),
            Operation::Finalize { without } => {
                push(&["FINALIZE"]);
                without.iter().for_each(|name| push(&["WITHOUT", name]));
            }
            Operation::Reshard { shards, .. } => push(&["REBALANCE", "SHARDS", &shards.to_string()]),
            Operation::MoveSlots { slots, to, .. } => {
                let to = to.map_or_else(|| "NEW".to_owned(), |shard| shard.to_string());
                push(&["MOVESLOTS", &format_slots(slots), &to]);
            }
            Operation::CancelMigrations { task: None } => push(&["REBALANCE", "CANCEL"]),
            Operation::CancelMigrations { task: Some(task) } => push(&["REBALANCE", "CANCEL", "ID", task]),
        }
        if let Operation::Rebalance { replicas: Some(count) }
        | Operation::Reshard { replicas: Some(count), .. } = self
        {
            push(&["REPLICAS", &count.to_string()]);
        }
        if let Some(options) = self.move_options() {
            if options.rate > 0 {
                push(&["RATE", &options.rate.to_string()]);
            }
            if options.accept_crossslot_errors {
                push(&["ACCEPT-CROSSSLOT-ERRORS"]);
            }
        }
        words
    }

    /// `None` unless it can start slot migrations.
    pub fn move_options(&self) -> Option<&MoveOptions> {
        match self {
            Operation::Reshard { options, .. } | Operation::MoveSlots { options, .. } => Some(options),
            _ => None,
        }
    }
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
    /// The slot migrations that have not ended yet, in the order in which they run.
    #[serde(default)]
    pub migrations: Vec<SlotMove>,
    /// The shards to add.
    #[serde(default)]
    pub added_shards: Vec<NewShard>,
    /// The shards to remove once they are empty.
    #[serde(default)]
    pub removed_shards: Vec<u32>,
    /// The IDs of the tasks to cancel.
    #[serde(default)]
    pub cancelled_tasks: Vec<String>,
    /// The only shard gets a second one, which needs [`MoveOptions::accept_crossslot_errors`].
    #[serde(default)]
    pub ends_cross_slot_commands: bool,
    /// What each node holds before and after, if the operation can move data. Sorted by name.
    #[serde(default)]
    pub nodes: Vec<NodeChange>,
}

/// How an operation changes one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChange {
    /// Its name.
    pub node: String,
    /// What it holds now.
    pub before: Holdings,
    /// What it holds once all steps and migrations have ended.
    pub after: Holdings,
    /// The least of `maxmemory`, its container's limit and its machine's memory.
    pub memory_limit_bytes: Option<u64>,
    /// The size of its volume minus other programs' files.
    pub disk_capacity_bytes: Option<u64>,
}

/// The replicas on a node, and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// The number of shards.
    pub replicas: usize,
    /// Their data that has to stay in memory.
    pub memory_bytes: u64,
    /// An estimate of all their data on disk, without logs.
    pub disk_bytes: u64,
}

/// Slots that move from one shard to another, all at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMove {
    /// The ID in `CLUSTER MIGRATION STATUS`. The migrations of one request share it.
    pub task: String,
    /// The shard that has them.
    pub source: u32,
    /// The shard that gets them.
    pub destination: u32,
    /// Inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    /// The memory of their keys and values, if it is known.
    pub bytes: Option<u64>,
}

/// A shard that an operation adds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewShard {
    /// Its number.
    pub shard: u32,
    /// The names of its nodes, the preferred leader first.
    pub nodes: Vec<String>,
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
