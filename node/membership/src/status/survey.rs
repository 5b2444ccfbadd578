//! The nodes' reports, and what they say about leaders and lag.
//!
//! Followers always trail a busy leader. So a replica is compared with a fixed target, the first commit index that its
//! leader reported for this request, and gets a few seconds to reach it.

use super::report::{Replica, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::health::{Assessment, Symptom};
use weir_cluster::map::ClusterMap;
use weir_raft::{NodeId, RemoteError};
use weir_store::GroupId;

/// Why there is no report from a node. The status shows the text next to the node's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("no reply within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The connection failed, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// The node refused the call, or replied with an error.
    #[error(transparent)]
    Rejected(RemoteError),
    /// Any other failure of the call.
    #[error(transparent)]
    Call(weir_raft::Error),
    #[error("unreadable report: {0}")]
    Unreadable(serde_json::Error),
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) me: NodeId,
    pub(super) map: Arc<ClusterMap>,
    /// The health of the nodes, as this node sees it.
    pub(super) health: Assessment,
    /// The time that is left for each node on probation.
    pub(super) probations: BTreeMap<NodeId, Duration>,
    /// The nodes that call this node, although its own calls to them fail.
    pub(super) only_calling: BTreeSet<NodeId>,
    /// Each node's latest report, or why there is none.
    pub(super) reports: BTreeMap<NodeId, Result<Report, ReportError>>,
    /// The log index that each group's replicas must reach to count as caught up, by group number.
    pub(super) targets: BTreeMap<u32, u64>,
}

impl Survey {
    /// Sets the targets of the groups that have none yet.
    pub(super) fn set_targets(&mut self) {
        for group in self.map.clone().groups() {
            if let Some(index) = self.leader(group).map(|(_, replica)| replica.index) {
                self.targets.entry(group.0).or_insert(index);
            }
        }
    }

    pub(super) fn report(&self, node: NodeId) -> Option<&Report> {
        self.reports.get(&node)?.as_ref().ok()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.report(node).is_some()
    }

    /// Whether `node` is running, but cannot be relied on as part of a majority.
    pub(super) fn is_disabled(&self, node: NodeId) -> bool {
        self.health.symptoms.get(&node).is_some_and(Symptom::is_disabling)
    }

    pub(super) fn is_disk_full(&self, node: NodeId) -> bool {
        self.report(node)
            .and_then(|report| report.vitals.resources)
            .is_some_and(|resources| resources.disk_full)
    }

    /// Whether the leader of `group` refuses writes for the sake of `node`, to which a replica is moving.
    pub(super) fn is_full_once_moved(&self, node: NodeId, group: GroupId) -> bool {
        self.leader(group).is_some_and(|(_, leader)| leader.full_follower == Some(node))
            && self.map.groups().any(|other| self.joining(other).contains(&node))
    }

    pub(super) fn replica(&self, node: NodeId, group: GroupId) -> Option<&Replica> {
        self.report(node)?.replicas.get(&group.0)
    }

    /// The reported replicas of the group's current and future voters.
    pub(super) fn replicas(&self, group: GroupId) -> impl Iterator<Item = (NodeId, &Replica)> {
        let holders = self.reports.keys().filter(move |node| self.map.holds(**node, group));
        holders.filter_map(move |node| Some((*node, self.replica(*node, group)?)))
    }

    /// The nodes that the group's move adds.
    pub(super) fn joining(&self, group: GroupId) -> Vec<NodeId> {
        let voters = self.map.voters(group);
        self.map.goal(group).into_iter().filter(|node| !voters.contains(node)).collect()
    }

    /// Whether most voters are up. A leader takes a moment to notice that they are not.
    pub(super) fn has_majority(&self, group: GroupId) -> bool {
        let most_up =
            |nodes: Vec<NodeId>| nodes.iter().filter(|node| self.is_up(**node)).count() * 2 > nodes.len();
        most_up(self.map.voters(group)) || most_up(self.map.goal(group))
    }

    pub(super) fn leader(&self, group: GroupId) -> Option<(NodeId, &Replica)> {
        let leaders = self.replicas(group).filter(|(_, replica)| replica.leads);
        leaders.max_by_key(|(_, replica)| replica.term).filter(|_| self.has_majority(group))
    }

    pub(super) fn lag(&self, node: NodeId, group: GroupId) -> Option<u64> {
        Some(self.targets.get(&group.0)?.saturating_sub(self.replica(node, group)?.index))
    }

    pub(super) fn is_caught_up(&self, node: NodeId, group: GroupId) -> bool {
        let (Some(replica), Some((_, leader))) = (self.replica(node, group), self.leader(group)) else {
            return false;
        };
        !self.is_disabled(node)
            && replica.keeps_up
            && replica.term == leader.term
            && self.lag(node, group) == Some(0)
    }

    /// Whether another node knows of a membership change that this one lacks.
    pub(super) fn is_map_stale(&self) -> bool {
        self.reports.values().flatten().any(|report| report.membership_version > self.map.membership.version)
    }

    /// False while an election or ordinary replication delay may still improve the result.
    pub(super) fn is_conclusive(&self) -> bool {
        let settled = |group| {
            let mut running = self
                .map
                .voters(group)
                .into_iter()
                .filter(|node| self.is_up(*node) && !self.is_disabled(*node));
            !self.has_majority(group) || running.all(|node| self.is_caught_up(node, group))
        };
        !self.is_map_stale() && self.map.groups().all(settled)
    }
}

/// If the group has no leader, describes the election that the operation is waiting for, with a remedy.
pub(super) fn election(survey: &Survey, group: GroupId, whose: &str) -> Option<String> {
    if survey.leader(group).is_some() {
        return None;
    }
    let map = &survey.map;
    let down = map.nodes.iter().filter(|node| map.holds(node.number, group) && !survey.is_up(node.number));
    let down: Vec<_> = down.map(|node| node.name.as_str()).collect();
    let remedy =
        if down.is_empty() { "check the network".to_owned() } else { format!("start {}", down.join(", ")) };
    Some(format!("{whose} voters to elect a leader: {remedy}"))
}
