//! The published state of a group.

use crate::NodeId;

/// A group as this node sees it. Indexes are 0 before the first entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupStatus {
    /// The current term.
    pub term: u64,
    /// The node believed to lead.
    pub leader: Option<NodeId>,
    /// This node leads, as far as it knows.
    pub is_leader: bool,
    /// This node leads and has applied its first entry of the term, so its state has every acknowledged write.
    pub ready: bool,
    /// This node leads and a quorum acknowledged it within one election timeout plus slack. A leader without it
    /// counts as deposed for clients.
    pub quorum_alive: bool,
    /// The last entry in this node's log.
    pub last_index: u64,
    /// The last entry that this node knows to be committed.
    pub committed: u64,
    /// The last entry applied here.
    pub applied: u64,
    /// The last entry covered by this node's newest snapshot.
    pub snapshot: u64,
    /// The voters of the effective membership, joint ones included, in order.
    pub voters: Vec<NodeId>,
    /// The learners of the effective membership, in order.
    pub learners: Vec<NodeId>,
    /// Why the group has stopped. Never cleared.
    pub stopped: Option<String>,
}
