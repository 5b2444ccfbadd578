//! Reads and changes a group's membership, one log entry at a time.

use std::collections::{BTreeMap, BTreeSet};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, EntryPayload, Membership, Precondition};
use weir_store::LogPosition;

use super::{Group, membership_error};
use crate::apply::inspect;
use crate::protocol::types::{CommittedLeaderId, log_id, position};
use crate::{Error, NodeId};

/// The membership in effect on a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    /// The replica's current term.
    pub term: u64,
    /// The voters. Two sets make a joint configuration, the old one first.
    pub configs: Vec<BTreeSet<NodeId>>,
    /// The members without a vote.
    pub learners: BTreeSet<NodeId>,
    /// The log entry that holds it.
    pub at: Option<LogPosition>,
    /// Whether that entry is known to be committed.
    pub committed: bool,
}

impl Group {
    /// The membership in effect.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn roster(&self) -> Result<Roster, Error> {
        let roster = inspect(&self.0.raft, |state| {
            let effective = state.membership_state.effective();
            Roster {
                term: state.vote_ref().leader_id.term,
                configs: effective.membership().get_joint_config().clone(),
                learners: effective.membership().non_write_voter_ids().collect(),
                at: effective.log_id().as_ref().map(position),
                committed: effective.log_id() == state.membership_state.committed().log_id(),
            }
        });
        roster.await.map_err(|error| Error::Stopped(error.to_string()))
    }

    /// The position and the voters of [`Group::roster`] as last published, without waiting.
    pub fn configuration(&self) -> (LogPosition, Vec<BTreeSet<NodeId>>) {
        let stored = self.0.raft.metrics().borrow_watched().membership_config.clone();
        let at = stored.log_id().as_ref().map_or(LogPosition { term: 0, index: 0 }, position);
        (at, stored.membership().get_joint_config().clone())
    }

    /// On a leader: the last index that each member, voter or learner, has acknowledged.
    pub fn progress(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.replication.iter().flatten();
        members.map(|(node, matched)| (*node, matched.map_or(0, |id| id.index))).collect()
    }

    /// Commits a new membership, provided that the term and the membership are still those of `from`. It must share a
    /// set of voters with `from`.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Invalid`], [`Error::Stopped`].
    pub async fn reconfigure(
        &self,
        from: &Roster,
        configs: Vec<BTreeSet<NodeId>>,
        learners: BTreeSet<NodeId>,
    ) -> Result<(), Error> {
        let current = inspect(&self.0.raft, |state| state.membership_state.effective().membership().clone());
        let current = current.await.map_err(|error| Error::Stopped(error.to_string()))?;
        // openraft refuses a changed address. These are only hints: `Peers` has the current ones.
        let node = |id: &NodeId| {
            let fresh = || BasicNode { addr: self.0.peers.addr(*id).unwrap_or_default() };
            (*id, current.get_node(id).cloned().unwrap_or_else(fresh))
        };
        let nodes: BTreeMap<_, _> = configs.iter().flatten().chain(&learners).map(node).collect();
        let membership =
            Membership::new(configs, nodes).map_err(|error| Error::Invalid(error.to_string()))?;
        let unchanged = [
            Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(from.term) },
            Precondition::LastMembershipLogId { last_membership_log_id: from.at.map(log_id) },
        ];
        let appended = self.0.raft.append_membership(membership, EntryPayload::Blank, unchanged).await;
        appended.map(drop).map_err(membership_error)
    }
}
