//! The steps that `membership` and `transfers` report.

use serde::{Deserialize, Serialize};
use weir_store::GroupId;

/// An observable step of a membership change, a slot migration or a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Step {
    /// A node has stored a format level that the map does not have yet.
    Finalizing,
    /// A process starts with `--join` or `--replace`.
    Starting,
    Admitted,
    /// The map has a new goal for a group.
    Planned,
    LearnerAdded,
    /// A learner has received part of a snapshot.
    Snapshot,
    Joint,
    /// The leader has left the joint configuration.
    Promoted,
    /// Leadership has passed from one running node to another during a move.
    Transferred,
    Settled,
    ReplicaDeleted,
    ShardAdded,
    /// The source has started an attempt. For the steps of a migration, the subject leads the destination.
    Offered,
    Staging,
    Frozen,
    Activated,
    Aborted,
    /// The map has the result.
    MigrationEnded,
    Closed,
    LoadOpened,
    LoadStaged,
    LoadMerged,
}

impl Step {
    pub(crate) const ALL: [Self; 22] = [
        Self::Finalizing,
        Self::Starting,
        Self::Admitted,
        Self::Planned,
        Self::LearnerAdded,
        Self::Snapshot,
        Self::Joint,
        Self::Promoted,
        Self::Transferred,
        Self::Settled,
        Self::ReplicaDeleted,
        Self::ShardAdded,
        Self::Offered,
        Self::Staging,
        Self::Frozen,
        Self::Activated,
        Self::Aborted,
        Self::MigrationEnded,
        Self::Closed,
        Self::LoadOpened,
        Self::LoadStaged,
        Self::LoadMerged,
    ];

    /// Whether it belongs to a migration or a load.
    pub(crate) fn moves_data(self) -> bool {
        self >= Self::ShardAdded
    }

    /// Its column in the coverage table.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Finalizing => "finalizing",
            Self::Starting => "starting",
            Self::Admitted => "admitted",
            Self::Planned => "move planned",
            Self::LearnerAdded => "learner added",
            Self::Snapshot => "snapshot in transfer",
            Self::Joint => "joint",
            Self::Promoted => "promoted",
            Self::Transferred => "leadership transferred",
            Self::Settled => "settled",
            Self::ReplicaDeleted => "replica deleted",
            Self::ShardAdded => "shard added",
            Self::Offered => "slots offered",
            Self::Staging => "staging",
            Self::Frozen => "frozen",
            Self::Activated => "activated",
            Self::Aborted => "aborted",
            Self::MigrationEnded => "migration ended",
            Self::Closed => "source closed",
            Self::LoadOpened => "load opened",
            Self::LoadStaged => "load staged",
            Self::LoadMerged => "load merged",
        }
    }
}

/// A step that has just happened.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) step: Step,
    pub(crate) group: GroupId,
    /// The machine that joins or leaves.
    pub(crate) subject: Option<usize>,
}
