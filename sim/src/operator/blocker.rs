//! The reasons why a change to the cluster has not finished yet.
//!
//! They are expected while the change is in progress. The last one is reported if the change misses its deadline.

use weir_store::GroupId;

use crate::invariants::{Evidence, migrations_leave_nothing};

/// What an action of the operator, or an event of a cluster report, still waits for.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Blocker {
    #[error("sleeping")]
    Sleeping,
    #[error("{command} has not succeeded: {last_failure}")]
    CommandPending { command: String, last_failure: String },
    #[error("the command of an earlier event has not succeeded")]
    EarlierCommandPending,
    #[error("no node has the map of the last operation")]
    OperationMapMissing,
    #[error("no node has the new cluster map")]
    EventMapMissing,
    #[error("the node has not started")]
    NotStarted,
    #[error("the cluster has not admitted {0}")]
    NotAdmitted(String),
    #[error("the cluster has not admitted the new {0}, which needs a majority of the other replicas")]
    ReplacementNotAdmitted(String),
    #[error("node.json is missing")]
    IdentityMissing,
    /// A directory that was restored from an old copy has not been fenced.
    #[error(transparent)]
    NotFenced(Evidence),
    /// The cluster map is not the intended one. It may still list a move or a migration.
    #[error(transparent)]
    Map(Evidence),
    /// A node does not match the cluster map.
    #[error("{name}: {cause}")]
    Node { name: String, cause: NodeBlocker },
}

/// How a node differs from the cluster map.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeBlocker {
    #[error("still runs after its removal")]
    StillRunning,
    #[error("is not ready")]
    NotReady,
    #[error("has not restarted")]
    NotRestarted,
    #[error("has a replica that is behind")]
    Behind,
    #[error("has an old cluster map")]
    OldMap,
    #[error("still has a replica of a removed shard")]
    RemovedShard,
    #[error("{}: shard {shard} {evidence}", migrations_leave_nothing::NAME)]
    MigrationLeftovers { shard: u32, evidence: Evidence },
    #[error("group {0} has not recovered from a power loss")]
    TailLost(GroupId),
    #[error("group {group} {evidence}")]
    WrongVoters { group: GroupId, evidence: Evidence },
    #[error("still has a replica of group {0}")]
    ExtraReplica(GroupId),
    #[error("has no replica of group {0}")]
    MissingReplica(GroupId),
}
