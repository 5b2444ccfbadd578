//! Watches membership changes after every tick: reports their steps and checks their safety invariants.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use weir_checker::check::Violation;
use weir_cluster::{ids::META, local::Fence, map::ClusterMap};
use weir_env::Disk;
use weir_raft::{Group, NodeId};
use weir_server::node::Node;
use weir_shard::ShardHandle;
use weir_store::GroupId;

use super::{
    Cluster, groups_of,
    transfers::{self, Transfers},
};
pub(crate) use super::{
    steps::{Event, Step},
    transfers::Paused,
};
use crate::invariants::{
    Breach, Evidence, no_false_alarms,
    one_history_per_group::{self, Lineage},
    one_identity_per_raft_id::{self, Identities},
    one_leader_per_term::{self, Leaders},
    one_owner_per_slot,
    voters_are_caught_up::{self, Targets},
};

/// A group as its newest leader last showed it.
#[derive(Default)]
struct GroupState {
    term: u64,
    leader: Option<usize>,
    configs: Vec<BTreeSet<NodeId>>,
    members: Vec<NodeId>,
    /// The machine that is receiving a snapshot.
    receiver: Option<usize>,
    targets: Targets,
    lineage: Lineage,
}

/// Compares the cluster with its state one tick earlier.
#[derive(Default)]
pub(crate) struct Observer {
    /// The newest map that any node has had.
    pub(crate) map: Arc<ClusterMap>,
    /// The steps since the caller last took them.
    pub(crate) events: Vec<Event>,
    /// What migrations have paused in this tick.
    pub(crate) paused: Vec<Paused>,
    groups: BTreeMap<GroupId, GroupState>,
    /// The term, last index and commit index of each replica, by machine.
    replicas: BTreeMap<usize, BTreeMap<GroupId, (u64, u64, u64)>>,
    finalizing: BTreeSet<usize>,
    identities: Identities,
    leaders: Leaders,
    transfers: Transfers,
}

impl Observer {
    /// The machine that was last seen to lead `group`.
    pub(crate) fn leader(&self, group: GroupId) -> Option<usize> {
        self.groups.get(&group)?.leader
    }

    pub(crate) fn check(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        let mut all_shards = Vec::with_capacity(cluster.nodes() * self.map.shards.len());
        for index in 0..cluster.nodes() {
            let Some(node) = cluster.node(index) else {
                self.replicas.remove(&index);
                continue;
            };
            self.watch_map(cluster, &node)
                .map_err(|text| cluster.violation(one_identity_per_raft_id::NAME, text))?;
            let shards = node.shards.all();
            self.watch_node(cluster, index, &node, &shards)?;
            all_shards.extend(shards);
        }
        self.watch_snapshots(cluster);
        self.paused = all_shards.iter().filter_map(Paused::on).collect();
        let checked = self.transfers.check(cluster, &self.map, &all_shards, &mut self.events);
        checked.map_err(|text| cluster.violation(one_owner_per_slot::NAME, text))
    }

    fn watch_map(&mut self, cluster: &Cluster, node: &Node) -> Result<(), Evidence> {
        self.identities.saw(node.number(), &node.identity.id)?;
        let map = node.topology.view().map.clone();
        if map.epoch <= self.map.epoch {
            return Ok(());
        }
        let old = std::mem::replace(&mut self.map, map.clone());
        self.events.extend(transfers::map_steps(cluster, &old, &map));
        for entry in &map.nodes {
            self.identities.saw(entry.number, &entry.id)?;
            if old.epoch > 0 && old.node(entry.number).is_none() {
                let subject = cluster.machine_of(&map, entry.number);
                self.events.push(Event { step: Step::Admitted, group: META, subject });
            }
        }
        for group in map.groups() {
            let (step, from, to) = match (old.moving(group), map.moving(group)) {
                (Some(_), None) => (Step::Settled, map.voters(group), old.voters(group)),
                (before, Some(now)) if before != Some(now) => {
                    (Step::Planned, map.voters(group), map.goal(group))
                }
                _ => continue,
            };
            let subject = changed(&from, &to).and_then(|node| cluster.machine_of(&map, node));
            self.events.push(Event { step, group, subject });
        }
        Ok(())
    }

    fn watch_node(
        &mut self,
        cluster: &Cluster,
        index: usize,
        node: &Node,
        shards: &[ShardHandle],
    ) -> Result<(), Violation> {
        let (level, fence) = node.dir.read(|stored| (stored.identity.level(), stored.local.fenced.clone()));
        if level > self.map.level() && self.finalizing.insert(index) {
            self.events.push(Event { step: Step::Finalizing, group: META, subject: Some(index) });
        }
        let evidence = match &fence {
            Some(Fence::RolledBack(evidence)) => Some(evidence.as_str()),
            _ => None,
        };
        let tampered = cluster.machines[index].tampered.get() == Some(node.number());
        no_false_alarms::check(&node.identity.name, !node.checksums.alarms().is_empty(), evidence, tampered)
            .map_err(|text| cluster.violation(no_false_alarms::NAME, text))?;

        let groups = std::iter::once(&node.meta).chain(shards.iter().map(ShardHandle::group));
        self.replicas.entry(index).or_default().retain(|id, _| {
            let kept = groups.clone().any(|group| group.id() == *id);
            if !kept {
                self.events.push(Event { step: Step::ReplicaDeleted, group: *id, subject: Some(index) });
            }
            kept
        });
        for group in groups {
            let status = group.status();
            let status = status.borrow();
            let position = (status.term, status.last_index, status.committed);
            let moved =
                self.replicas.entry(index).or_default().insert(group.id(), position) != Some(position);
            // Initialization writes index 0, so it does not change the position. The status can also lag by a tick,
            // which is as long as some joint configurations last.
            if moved || status.last_index == 0 || status.is_leader && self.map.moving(group.id()).is_some() {
                drop(status);
                self.watch_replica(cluster, index, node.number(), group).map_err(
                    |Breach { invariant, evidence }| {
                        cluster.violation(
                            invariant,
                            format!("group {} on {}: {evidence}", group.id(), node.identity.name),
                        )
                    },
                )?;
            }
        }
        Ok(())
    }

    fn watch_replica(
        &mut self,
        cluster: &Cluster,
        index: usize,
        number: NodeId,
        group: &Group,
    ) -> Result<(), Breach> {
        let (id, status) = (group.id(), group.status().borrow().clone());
        let (entry, configs) = group.configuration();
        if configs.iter().all(BTreeSet::is_empty) {
            return Ok(());
        }
        let state = self.groups.entry(id).or_default();
        let forked = |evidence: Evidence| evidence.against(one_history_per_group::NAME);
        state.lineage.saw_config(entry.term, entry.index, &configs).map_err(forked)?;
        if !status.is_leader {
            return Ok(());
        }
        state.lineage.saw_leader(status.term, status.last_index, status.committed).map_err(forked)?;
        self.leaders
            .saw(id.0, status.term, number)
            .map_err(|evidence| evidence.against(one_leader_per_term::NAME))?;
        if status.term < state.term {
            return Ok(());
        }
        let members = [status.voters, status.learners].concat();
        state.targets.saw(&members, status.committed);
        state.term = status.term;
        let old_members = std::mem::replace(&mut state.members, members);
        let old_configs = std::mem::replace(&mut state.configs, configs);
        let Some(old_leader) = state.leader.replace(index) else { return Ok(()) };

        let mut report = |step, subject| self.events.push(Event { step, group: id, subject });
        let machine = |node| cluster.machine_of(&self.map, node);
        if old_leader != index && cluster.world.is_up(old_leader) && self.map.moving(id).is_some() {
            report(Step::Transferred, Some(old_leader));
        }
        // A membership entry from an earlier term is not a step that this leader took.
        if entry.term != status.term {
            return Ok(());
        }
        for node in state.members.iter().filter(|node| !old_members.contains(node)) {
            report(Step::LearnerAdded, machine(*node));
        }
        if old_configs != state.configs {
            let name = &cluster.world.nodes[index].name;
            cluster.world.trace.line(name, format_args!("group {id} has the voters {:?}", state.configs));
            let step = if state.configs.len() > 1 { Step::Joint } else { Step::Promoted };
            report(step, changed(&self.map.voters(id), &self.map.goal(id)).and_then(machine));
            let progress = group.progress();
            for node in state
                .configs
                .iter()
                .flatten()
                .filter(|node| !old_configs.iter().any(|set| set.contains(node)))
            {
                // The new voter's last acknowledgement may still be in flight, so its own applied index also counts.
                let replicas =
                    machine(*node).and_then(|index| cluster.node(index)).map(|node| groups_of(&node));
                let own = replicas
                    .iter()
                    .flatten()
                    .find(|replica| replica.id() == id)
                    .map(|replica| replica.applied().get());
                let matched = progress.get(node).copied().max(own).unwrap_or(0);
                state
                    .targets
                    .check(*node, matched)
                    .map_err(|evidence| evidence.against(voters_are_caught_up::NAME))?;
            }
        }
        Ok(())
    }

    fn watch_snapshots(&mut self, cluster: &Cluster) {
        for (&group, state) in self.groups.iter_mut().filter(|(group, _)| self.map.moving(**group).is_some())
        {
            let learners =
                state.members.iter().filter(|node| !state.configs.iter().any(|set| set.contains(node)));
            let receiver = learners.filter_map(|node| cluster.machine_of(&self.map, *node)).find(|index| {
                let partial = format!("/data/groups/{}/receiving.tmp", group.0);
                cluster.world.nodes[*index].disk.exists(Path::new(&partial))
            });
            if std::mem::replace(&mut state.receiver, receiver) != receiver && receiver.is_some() {
                self.events.push(Event { step: Step::Snapshot, group, subject: receiver });
            }
        }
    }
}

/// A node that only `to` has, or else one that only `from` has.
fn changed(from: &[NodeId], to: &[NodeId]) -> Option<NodeId> {
    to.iter().chain(from).copied().find(|node| from.contains(node) != to.contains(node))
}
