//! A change of the cluster map while it is being planned.

use crate::groups::lasting;
use crate::placement::{Effort, goals, zone_warnings};
use crate::usage::Usage;
use std::collections::BTreeSet;
use weir_admin::{Plan, Step};
use weir_cluster::ShardId;
use weir_cluster::map::membership::{Edit, NodeState};
use weir_cluster::map::{ClusterMap, NodeEntry};
use weir_raft::NodeId;
use weir_store::GroupId;

#[derive(Debug)]
pub(crate) struct Draft {
    /// The map with the edits applied. Its version is still the original one.
    pub(crate) map: ClusterMap,
    pub(crate) edits: Vec<Edit>,
    pub(crate) summary: String,
    pub(crate) warnings: Vec<String>,
}

impl Draft {
    pub(crate) fn new(map: &ClusterMap, summary: String) -> Self {
        Draft { map: map.clone(), edits: Vec::new(), summary, warnings: Vec::new() }
    }

    pub(crate) fn edit(&mut self, edit: Edit) {
        self.map.edit(edit.clone());
        self.edits.push(edit);
    }

    pub(crate) fn set_state(&mut self, node: &NodeEntry, state: NodeState) {
        if node.details.state != state {
            let mut node = node.clone();
            node.details.state = state;
            self.edit(Edit::put(node));
        }
    }

    /// Moves every group whose goal the placement changes.
    pub(crate) fn place(&mut self, live: &BTreeSet<NodeId>, usage: &Usage, effort: Effort) {
        for (group, goal) in goals(&self.map, live, usage, effort) {
            if !self.start_on(group, &goal) && goal != self.map.goal(group) {
                self.edit(Edit::Move(group.0, goal));
            }
        }
    }

    /// Chooses the nodes of the shards that this draft adds, and moves no other group.
    pub(crate) fn place_added(&mut self, live: &BTreeSet<NodeId>, usage: &Usage) {
        for (group, goal) in goals(&self.map, live, usage, Effort::Repair) {
            self.start_on(group, &goal);
        }
    }

    /// Makes `nodes` the first members of `group`. Returns `false` unless this draft adds that group.
    ///
    /// Only a group that has its first members is initialized, so a new shard must not start with a move.
    fn start_on(&mut self, group: GroupId, nodes: &[NodeId]) -> bool {
        let added = self.edits.iter_mut().find_map(|edit| match edit {
            Edit::AddShard(shard) if shard.id.group() == group => Some(shard),
            _ => None,
        });
        let Some(added) = added else { return false };
        let planned = self.map.shards.iter_mut().filter(|shard| shard.id.group() == group);
        planned.chain([added]).for_each(|shard| shard.replicas = nodes.to_vec());
        true
    }

    /// The groups that get a new goal.
    pub(crate) fn moved(&self) -> impl Iterator<Item = GroupId> {
        self.edits
            .iter()
            .filter_map(|edit| if let Edit::Move(group, _) = edit { Some(GroupId(*group)) } else { None })
    }

    /// Returns the shards whose goal has too few replicas, except for those that are being removed.
    pub(crate) fn short(&self) -> Vec<GroupId> {
        let shards = lasting(&self.map).map(|shard| shard.id.group());
        shards.filter(|group| self.map.goal(*group).len() < self.map.replication()).collect()
    }

    pub(crate) fn plan(&self) -> Plan {
        let names = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| self.map.name_of(node)).collect();
        let steps = self.map.groups().filter(|group| self.map.moving(*group).is_some()).map(|group| Step {
            shard: ShardId::of(group).map(|shard| shard.0),
            from: names(self.map.voters(group)),
            to: names(self.map.goal(group)),
        });
        Plan {
            summary: self.summary.clone(),
            changes: !self.edits.is_empty(),
            steps: steps.collect(),
            warnings: self.warnings.iter().cloned().chain(zone_warnings(&self.map)).collect(),
            epoch: self.map.epoch,
            ..Plan::default()
        }
    }
}
