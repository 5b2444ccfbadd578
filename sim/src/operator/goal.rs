//! The cluster that the operator has asked for, kept independently of the cluster map.

use std::collections::{BTreeMap, BTreeSet};

use weir_admin::Operation;
use weir_cluster::{
    ids::META,
    level::Level,
    map::{ClusterMap, membership::NodeState},
};

use super::blocker::{Blocker, NodeBlocker};
use crate::{
    cluster::{Cluster, groups_of},
    invariants::{
        Evidence, evidence,
        membership_converges::{check_redundancy, check_replica},
        migrations_leave_nothing,
    },
};

pub(crate) struct Goal {
    /// The machine of each member, by name.
    pub(crate) members: BTreeMap<String, usize>,
    /// The machine of a dead member whose replicas should be rebuilt elsewhere.
    pub(crate) repaired: Option<usize>,
    drained: BTreeSet<String>,
    replicas: usize,
    level: Level,
    /// The number of shards, unless the operations leave it open.
    shards: Option<u32>,
}

impl Goal {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let members = (0..cluster.config.nodes).map(|index| (cluster.world.nodes[index].name.clone(), index));
        let (replicas, shards) = (cluster.config.replicas(), Some(cluster.config.shards));
        let level = cluster.config.layout.bootstrap_level().map_or(Level::NEWEST, Level);
        Self { members: members.collect(), repaired: None, drained: BTreeSet::new(), replicas, level, shards }
    }

    pub(crate) fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Drain(name) => _ = self.drained.insert(name.clone()),
            Operation::Undrain(name) => _ = self.drained.remove(name),
            Operation::Remove(name) => {
                self.members.remove(name);
                if self.members.len() < 5 {
                    self.replicas = self.replicas.min(3);
                }
            }
            Operation::Rebalance { replicas: Some(count) } => self.replicas = *count as usize,
            Operation::Reshard { shards, .. } => self.shards = Some(*shards),
            Operation::Finalize { .. } => self.level = Level::NEWEST,
            Operation::CancelMigrations { .. } => self.shards = None,
            _ => {}
        }
    }

    pub(crate) fn includes(&self, machine: usize) -> bool {
        self.members.values().any(|member| *member == machine)
    }

    /// Returns the first difference from the goal. Machines that the operator has stopped are not inspected.
    pub(crate) fn check(&self, cluster: &Cluster, map: &ClusterMap) -> Result<(), Blocker> {
        self.check_map(cluster, map).map_err(Blocker::Map)?;
        (0..cluster.nodes()).filter(|index| !cluster.machines[*index].parked.get()).try_for_each(|index| {
            self.check_node(cluster, map, index)
                .map_err(|cause| Blocker::Node { name: cluster.world.nodes[index].name.clone(), cause })
        })
    }

    fn check_map(&self, cluster: &Cluster, map: &ClusterMap) -> Result<(), Evidence> {
        if let Some((group, moving)) = map.membership.moves.first_key_value() {
            return Err(evidence!("group {group} is still moving to {:?}", moving.goal));
        }
        if let Some(migration) = map.migration() {
            return Err(evidence!("{migration:?} is still running"));
        }
        if !map.resharding.retiring.is_empty()
            || self.shards.is_some_and(|count| count as usize != map.shards.len())
        {
            return Err(evidence!(
                "there are {} shards, and {:?} are retiring",
                map.shards.len(),
                map.resharding.retiring
            ));
        }
        let found = (map.level(), map.nodes.len(), map.replication());
        let wanted = (self.level, self.members.len(), self.replicas);
        if found != wanted {
            return Err(evidence!("level, nodes and replicas are {found:?} instead of {wanted:?}"));
        }
        let mut active = BTreeSet::new();
        for node in &map.nodes {
            let state =
                if self.drained.contains(&node.name) { NodeState::Draining } else { NodeState::Active };
            if node.details.state != state
                || cluster.machine_of(map, node.number) != self.members.get(&node.name).copied()
            {
                return Err(evidence!(
                    "{} is {:?} on host {}",
                    node.name,
                    node.details.state,
                    node.peer_host
                ));
            }
            active.extend(state.takes_replicas().then_some(node.number));
        }
        let mut alive = active.clone();
        alive.retain(|node| self.repaired.is_none() || cluster.machine_of(map, *node) != self.repaired);
        map.groups().try_for_each(|group| {
            let voters = BTreeSet::from_iter(map.voters(group));
            let has_spare = !alive.is_subset(&voters);
            check_redundancy(&voters, if has_spare { &alive } else { &active }, self.replicas)
                .map_err(|text| evidence!("group {group} {text}"))
        })
    }

    fn check_node(&self, cluster: &Cluster, map: &ClusterMap, index: usize) -> Result<(), NodeBlocker> {
        if !self.includes(index) {
            return Err(NodeBlocker::StillRunning);
        }
        let node = cluster.node(index).filter(|node| node.has_been_ready()).ok_or(NodeBlocker::NotReady)?;
        if node.topology.view().map.epoch < map.epoch {
            return Err(NodeBlocker::OldMap);
        }
        for replica in node.shards.all() {
            let shard = map.shard(replica.id()).ok_or(NodeBlocker::RemovedShard)?;
            replica
                .machine(|machine| migrations_leave_nothing::check(machine, &shard.slots))
                .map_err(|evidence| NodeBlocker::MigrationLeftovers { shard: shard.id.0, evidence })?;
        }
        let replicas = groups_of(&node);
        for group in map.groups() {
            let wanted = group == META || map.holds(node.number(), group);
            match (replicas.iter().find(|replica| replica.id() == group), wanted) {
                (Some(replica), true) if *replica.tail_lost().borrow() => {
                    return Err(NodeBlocker::TailLost(group));
                }
                (Some(replica), true) => {
                    check_replica(&replica.configuration().1, &map.voters(group).into_iter().collect())
                        .map_err(|evidence| NodeBlocker::WrongVoters { group, evidence })?;
                }
                (Some(_), false) => return Err(NodeBlocker::ExtraReplica(group)),
                (None, true) => return Err(NodeBlocker::MissingReplica(group)),
                (None, false) => {}
            }
        }
        Ok(())
    }
}
