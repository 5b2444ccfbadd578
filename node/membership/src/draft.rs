//! A change of the cluster map while it is being planned.

use crate::placement::{Effort, goals, lasting, zone_warnings};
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
    pub(crate) fn place(&mut self, live: &BTreeSet<NodeId>, effort: Effort) {
        for (group, goal) in goals(&self.map, live, effort) {
            let added = self.edits.iter_mut().find_map(|edit| match edit {
                Edit::AddShard(shard) if shard.id.group() == group => Some(shard),
                _ => None,
            });
            if let Some(added) = added {
                // Only a group that has its first members is initialized, so a new shard must not start with a move.
                self.map.shards.iter_mut().filter(|shard| shard.id == added.id).for_each(|shard| {
                    shard.replicas.clone_from(&goal);
                });
                added.replicas = goal;
            } else if goal != self.map.goal(group) {
                self.edit(Edit::Move(group.0, goal));
            }
        }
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
