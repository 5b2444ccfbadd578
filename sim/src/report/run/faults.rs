//! Injects the faults of a specification.
//!
//! Faults may overlap, even on one node. A node's state therefore follows from all active faults, and the end of one
//! does not undo another.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weir_cluster::map::{ClusterMap, ShardEntry};

use super::client_host;
use crate::{
    cluster::Cluster,
    report::spec::{FaultKind, Spec, Target},
    world::{Loss, Power, World},
};

/// A fault that has begun. Times are since the start of the run.
#[derive(Debug, Default)]
pub(super) struct Injection {
    /// Its index in the specification.
    pub(super) fault: usize,
    pub(super) at: Duration,
    pub(super) until: Option<Duration>,
    pub(super) nodes: Vec<usize>,
    /// The shards that lost their leader or, together with concurrent faults, their majority.
    pub(super) affected: BTreeSet<u32>,
    /// The shard of each probe when the fault began.
    pub(super) probe_shards: Vec<u32>,
    /// The network cut of an isolation.
    pub(super) cut: Option<u64>,
    pub(super) over: bool,
}

/// A node that lost its page cache, and perhaps its disk.
pub(super) struct DataLoss {
    pub(super) node: usize,
    pub(super) disk: bool,
    /// When its process last ran, and so could sync.
    pub(super) stopped: Duration,
}

pub(super) struct Faults<'a> {
    spec: &'a Spec,
    /// The index of the next fault to begin.
    next: usize,
    pub(super) injections: Vec<Injection>,
    /// Faults that were skipped because their shard had no leader.
    pub(super) skipped: Vec<usize>,
    /// Nodes that have not joined yet or have exited.
    out_of_service: BTreeSet<usize>,
    /// The network cut of each paused node.
    paused: BTreeMap<usize, u64>,
    stopped_since: BTreeMap<usize, Duration>,
    /// Losses that the caller has not taken yet.
    pub(super) losses: Vec<DataLoss>,
}

impl<'a> Faults<'a> {
    pub(super) fn new(spec: &'a Spec) -> Self {
        Self {
            spec,
            next: 0,
            injections: Vec::new(),
            skipped: Vec::new(),
            out_of_service: (spec.initial_nodes..spec.standby_nodes().start).collect(),
            paused: BTreeMap::new(),
            stopped_since: BTreeMap::new(),
            losses: Vec::new(),
        }
    }

    /// Whether every fault has begun, and has ended unless it is permanent.
    pub(super) fn are_over(&self) -> bool {
        self.next == self.spec.faults.len() && self.active().all(|injection| injection.until.is_none())
    }

    /// Whether every node runs with its data, so that every shard has to recover.
    pub(super) fn left_no_damage(&self) -> bool {
        self.injections.iter().all(|injection| injection.over && self.kind(injection) != FaultKind::LoseDisk)
    }

    /// Whether a fault still stops `node` or cuts it off.
    pub(super) fn affects(&self, node: usize) -> bool {
        self.active().any(|injection| injection.nodes.contains(&node))
    }

    /// Begins and ends the faults that are due. The load began at `start`.
    pub(super) fn act(
        &mut self,
        cluster: &mut Cluster,
        map: &ClusterMap,
        start: Duration,
        probe_shards: impl Fn() -> Vec<u32>,
    ) {
        let (now, first) = (cluster.world.now(), self.injections.len());
        // All simultaneous faults see the leaders as they were before any of them.
        while let Some(fault) = self.spec.faults.get(self.next).filter(|fault| start + fault.at <= now) {
            let nodes: Vec<usize> = match &fault.target {
                Target::Nodes(nodes) => nodes.clone(),
                Target::LeaderOf(shard) => cluster.leader_of(*shard).into_iter().collect(),
            };
            let led = |shard: &u32| cluster.leader_of(*shard).is_some_and(|leader| nodes.contains(&leader));
            if nodes.is_empty() {
                self.skipped.push(self.next);
            } else {
                self.injections.push(Injection {
                    fault: self.next,
                    at: now,
                    until: fault.lasts.map(|lasts| now + lasts),
                    affected: map.shards.iter().map(|shard| shard.id.0).filter(led).collect(),
                    probe_shards: probe_shards(),
                    nodes,
                    ..Injection::default()
                });
            }
            self.next += 1;
        }
        if self.injections.len() > first {
            self.note_lost_majorities(cluster, map);
            self.apply(cluster);
            (first..self.injections.len()).for_each(|index| self.begin(index, &mut cluster.world));
        }
        let mut ended = false;
        for injection in self.injections.iter_mut().filter(|injection| !injection.over) {
            if injection.until.is_some_and(|until| until <= now) {
                (injection.over, ended) = (true, true);
                injection.cut.into_iter().for_each(|cut| cluster.world.mend(cut));
            }
        }
        if ended {
            self.apply(cluster);
        }
    }

    /// Starts a node that joins, or keeps one that has exited from being restarted.
    pub(super) fn set_in_service(&mut self, node: usize, in_service: bool, cluster: &mut Cluster) {
        if in_service {
            self.out_of_service.remove(&node);
        } else {
            self.out_of_service.insert(node);
        }
        self.apply(cluster);
    }

    fn active(&self) -> impl Iterator<Item = &Injection> {
        self.injections.iter().filter(|injection| !injection.over)
    }

    fn kind(&self, injection: &Injection) -> FaultKind {
        self.spec.faults[injection.fault].kind
    }

    fn note_lost_majorities(&mut self, cluster: &Cluster, map: &ClusterMap) {
        let faulty: BTreeSet<usize> = self.active().flat_map(|injection| injection.nodes.clone()).collect();
        for shard in &map.shards {
            let machines = machines_of(shard, cluster, map);
            let healthy =
                machines.iter().filter(|node| !faulty.contains(node) && cluster.node(**node).is_some());
            if 2 * healthy.count() > shard.replicas.len() && cluster.leader_of(shard.id.0).is_some() {
                continue;
            }
            for injection in self.injections.iter_mut().filter(|injection| !injection.over) {
                if injection.nodes.iter().any(|node| machines.contains(node)) {
                    injection.affected.insert(shard.id.0);
                }
            }
        }
    }

    /// Does the part of a fault that [`Self::apply`] does not derive.
    fn begin(&mut self, index: usize, world: &mut World) {
        let injection = &self.injections[index];
        match self.kind(injection) {
            FaultKind::LoseDisk => {
                for &node in &injection.nodes {
                    world.nodes[node].disk.wipe();
                    let stopped = self.stopped_since.get(&node).copied().unwrap_or(injection.at);
                    self.losses.push(DataLoss { node, disk: true, stopped });
                }
            }
            FaultKind::Isolate => self.injections[index].cut = Some(self.isolate(injection, world)),
            FaultKind::Kill | FaultKind::PowerOff | FaultKind::Pause => {}
        }
    }

    fn isolate(&self, injection: &Injection, world: &mut World) -> u64 {
        let nodes = &injection.nodes;
        let mut inside: BTreeSet<String> = nodes.iter().map(|node| world.nodes[*node].name.clone()).collect();
        // If a whole zone is named, its clients still reach its nodes.
        let zone = &self.spec.nodes[nodes[0]].zone;
        let in_zone = (0..self.spec.nodes.len()).filter(|node| self.spec.nodes[*node].zone == *zone);
        if matches!(self.spec.faults[injection.fault].target, Target::Nodes(_)) && in_zone.eq(nodes.clone()) {
            inside.insert(client_host(zone));
        }
        let links = nodes.iter().flat_map(|node| world.links_of(*node, true, true));
        let links = links.filter(|(from, to)| inside.contains(from) != inside.contains(to)).collect();
        world.cut(links, Loss::Lost)
    }

    /// Brings every node into the state that the active faults ask for.
    fn apply(&mut self, cluster: &mut Cluster) {
        let now = cluster.world.now();
        for node in 0..cluster.nodes() {
            let targeting = self.active().filter(|injection| injection.nodes.contains(&node));
            let kinds: Vec<FaultKind> = targeting.map(|injection| self.kind(injection)).collect();
            let out = self.out_of_service.contains(&node);
            cluster.machines[node].parked.set(out || !kinds.is_empty());
            let wanted = if kinds.contains(&FaultKind::PowerOff) || kinds.contains(&FaultKind::LoseDisk) {
                Power::Off
            } else if kinds.contains(&FaultKind::Kill) || out {
                Power::Killed
            } else {
                Power::On
            };
            let pause = wanted == Power::On && kinds.contains(&FaultKind::Pause);
            if wanted == Power::On && !pause {
                self.stopped_since.remove(&node);
            } else {
                self.stopped_since.entry(node).or_insert(now);
            }
            let world = &mut cluster.world;
            match wanted {
                _ if wanted == world.power(node) => {}
                Power::On => world.start(node),
                Power::Killed => world.kill(node),
                Power::Off => {
                    world.power_off(node);
                    self.losses.push(DataLoss { node, disk: false, stopped: self.stopped_since[&node] });
                }
            }
            if pause {
                self.paused.entry(node).or_insert_with(|| world.pause(node));
            } else if let Some(cut) = self.paused.remove(&node) {
                world.resume(node, cut);
            }
        }
    }
}

/// The machines that hold the voters of `shard`.
pub(super) fn machines_of(shard: &ShardEntry, cluster: &Cluster, map: &ClusterMap) -> Vec<usize> {
    shard.replicas.iter().filter_map(|number| cluster.machine_of(map, *number)).collect()
}
