//! One size: real nodes in three zones are left idle, change their map, lose a node and lose a zone.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use serde::{Deserialize, Serialize};
use weir_checker::check::Violation;
use weir_cluster::{
    ShardId,
    map::{ClusterMap, encode_map},
};
use weir_config::PEER_PORT_OFFSET;

use super::{
    Size, ZONES,
    writers::{Order, Writers},
};
use crate::{
    cluster::{Cluster, ClusterConfig, PORT, groups_of},
    invariants::Evidence,
    workload::keys_of_every_shard,
    world::{LinkTime, World, quantiles::Quantiles, trace::Trace, traffic::Counts},
};

const CLIENT_HOST: &str = "clients";
const ROUND_TRIP_MS: f64 = 2.0;
const SYNC_MS: f64 = 1.0;
/// Limit of every wait for the cluster.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a condition that covers all replicas is checked.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// Time for the traffic of bootstrap to end.
const SETTLE: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_secs(3);
const MAP_CHANGES: usize = 5;
/// Traffic counts toward a change until this long after the last node has it.
const MAP_CHANGE_TAIL: Duration = Duration::from_millis(20);
/// Not a multiple of the heartbeat interval, so that the changes meet it in different phases.
const MAP_CHANGE_PAUSE: Duration = Duration::from_millis(130);
const WARM_UP: Duration = Duration::from_millis(300);
/// How long a failure is watched at least. It is watched longer if a shard has not recovered.
const FAILURE: Duration = Duration::from_secs(2);

/// The results of one size.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    #[serde(flatten)]
    pub(super) size: Size,
    pub(super) idle: Idle,
    pub(super) map: Map,
    pub(super) node_failure: Failover,
    pub(super) zone_failure: Failover,
    /// Why the run ended early. The figures of later phases are then zero.
    pub(super) violation: Option<String>,
}

/// Traffic between nodes while there are no clients.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Idle {
    /// Writes to a socket.
    pub(super) messages_per_node_per_second: f64,
    pub(super) bytes_per_node_per_second: f64,
    pub(super) connections_per_node_max: u64,
}

/// The cluster map, and the median of several changes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Map {
    pub(super) bytes: usize,
    /// From the client's request until every node has applied the change.
    pub(super) change_ms: u64,
    /// Sent by all nodes meanwhile.
    pub(super) change_bytes: u64,
}

/// The effects of one failure.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Failover {
    /// Groups that the failed nodes led, including the meta group.
    pub(super) leaders_lost: usize,
    /// The sum of all groups' increases in term.
    pub(super) elections: u64,
    /// The longest time without an acknowledged write, over the shards that lost their leader.
    pub(super) gap_p50_ms: u64,
    pub(super) gap_max_ms: u64,
    pub(super) other_shards_gap_max_ms: u64,
    /// Sent by all nodes while the failure was watched, including the replication of writes.
    pub(super) bytes: u64,
}

/// Measures one size.
pub(super) fn run(size: Size, seed: u64) -> Measured {
    let mut measured = Measured { size, ..Measured::default() };
    measured.violation = Run::new(size, seed).measure(&mut measured).err().map(|error| error.to_string());
    measured
}

/// Why a measurement ended early.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("{0}")]
    Violation(Violation),
    /// The replicas differ, or a stream has the wrong length.
    #[error(transparent)]
    Data(Evidence),
    #[error("the meta group has no leader")]
    NoMetaLeader,
    #[error("{node} exited: {message}")]
    NodeExited { node: String, message: String },
    #[error("{what} took more than {WAIT_MAX:?}: {progress}")]
    TimedOut { what: &'static str, progress: String },
}

struct Run {
    cluster: Cluster,
    writers: Rc<Writers>,
}

impl Run {
    fn new(size: Size, seed: u64) -> Self {
        let world = World::new(seed, Trace::new(false));
        world.trace.keep_nothing();
        let mut config = ClusterConfig::new(size.nodes, size.shards);
        config.layout.zones = (0..size.nodes).map(|node| format!("z{}", node % ZONES)).collect();
        // Large enough for a run without snapshots.
        for (name, bytes) in [("wal-segment-bytes", 1 << 20), ("snapshot-log-bytes", 64 << 20)] {
            config.settings.push((name.to_owned(), bytes.to_string()));
        }
        let mut cluster = Cluster::new(world, &config);

        let mut keys = keys_of_every_shard("s", size.shards, 1);
        keys.sort_by_key(|key| weir_client::key_slot(key));
        let writers = Writers::new(keys);
        let addresses = (0..size.nodes).map(|node| cluster.address(node)).collect();
        let world = &mut cluster.world;
        let clients = writers.clone().run(addresses, world.grid.clone(), seed);
        world.add_client(CLIENT_HOST, clients);

        let hosts: Vec<&str> =
            world.nodes.iter().map(|node| node.name.as_str()).chain([CLIENT_HOST]).collect();
        let mut links = Vec::new();
        for (at, a) in hosts.iter().enumerate() {
            for b in &hosts[at + 1..] {
                let (a, b) = ((*a).to_owned(), (*b).to_owned());
                links.push(LinkTime { a, b, ms: ROUND_TRIP_MS / 2.0, jitter_ms: 0.0 });
            }
        }
        world.set_link_times(links);
        for node in &world.nodes {
            node.controls.set_sync_times(Quantiles::new(&[(0.0, SYNC_MS), (1.0, SYNC_MS)]));
        }
        Self { cluster, writers }
    }

    fn measure(&mut self, measured: &mut Measured) -> Result<(), RunError> {
        self.wait_until("bootstrap", Self::is_balanced)?;
        self.pass(SETTLE)?;
        measured.idle = self.idle()?;
        measured.map = self.change_map()?;

        // Both failures include the meta leader, which is the worst case.
        let node = self.meta_leader()?;
        measured.node_failure = self.fail(&[node], World::kill)?;
        self.wait_until("the return of leadership", Self::is_balanced)?;
        let zone: Vec<usize> = (self.meta_leader()? % ZONES..self.cluster.nodes()).step_by(ZONES).collect();
        measured.zone_failure = self.fail(&zone, World::power_off)?;
        self.check_data()
    }

    fn idle(&mut self) -> Result<Idle, RunError> {
        let before = self.total();
        self.pass(IDLE)?;
        let after = self.total();
        let rate = |count: u64| count as f64 / self.cluster.nodes() as f64 / IDLE.as_secs_f64();
        Ok(Idle {
            messages_per_node_per_second: rate(after.writes - before.writes),
            bytes_per_node_per_second: rate(after.bytes - before.bytes),
            connections_per_node_max: self.traffic().map(|counts| counts.connections).max().unwrap_or(0),
        })
    }

    fn change_map(&mut self) -> Result<Map, RunError> {
        let bytes = self.maps().next().map_or(0, |map| encode_map(&map).len());
        let (mut times, mut traffic) = (Vec::new(), Vec::new());
        for _ in 0..MAP_CHANGES {
            let epoch = self.maps().map(|map| map.epoch).max().unwrap_or(0);
            let (began, before) = (self.now(), self.total().bytes);
            self.writers.order.set(Order::ChangeMap);
            // Ends either way: the operator fails the run if its request times out.
            while self.writers.order.get() == Order::ChangeMap && self.maps().any(|map| map.epoch <= epoch) {
                self.step()?;
            }
            self.wait_until("the map change", |run| run.maps().all(|map| map.epoch > epoch))?;
            times.push(millis(self.now() - began));
            self.pass(MAP_CHANGE_TAIL)?;
            traffic.push(self.total().bytes - before);
            self.pass(MAP_CHANGE_PAUSE)?;
        }
        Ok(Map { bytes, change_ms: median(&mut times), change_bytes: median(&mut traffic) })
    }

    /// Stops `nodes` under load, measures the failover and starts them again.
    fn fail(&mut self, nodes: &[usize], stop: fn(&mut World, usize)) -> Result<Failover, RunError> {
        self.writers.order.set(Order::Write);
        self.pass(WARM_UP)?;
        self.wait_for_writes()?;
        let loses_leader =
            |shard| self.cluster.leader_of(shard).is_some_and(|leader| nodes.contains(&leader));
        let lost: Vec<bool> = (0..self.cluster.config.shards).map(loses_leader).collect();
        let meta_lost = nodes.contains(&self.meta_leader()?);
        let (began, terms, before) = (self.now(), self.terms(), self.total().bytes);
        for node in nodes {
            stop(&mut self.cluster.world, *node);
        }
        self.pass(FAILURE)?;
        let bytes = self.total().bytes - before;
        self.wait_for_writes()?;

        let (mut gaps, mut other_shards_gap_max_ms) = (Vec::new(), 0);
        for (stream, lost) in self.writers.streams.iter().zip(lost) {
            let gap = millis(stream.longest_gap(began, self.now()));
            if lost {
                gaps.push(gap);
            } else {
                other_shards_gap_max_ms = gap.max(other_shards_gap_max_ms);
            }
        }
        let failover = Failover {
            leaders_lost: gaps.len() + usize::from(meta_lost),
            elections: self.terms().saturating_sub(terms),
            gap_p50_ms: median(&mut gaps),
            gap_max_ms: gaps.iter().copied().max().unwrap_or(0),
            other_shards_gap_max_ms,
            bytes,
        };
        self.writers.order.set(Order::Rest);
        for node in nodes {
            self.cluster.world.start(*node);
        }
        Ok(failover)
    }

    /// Checks that the replicas converge and hold every acknowledged write.
    fn check_data(&mut self) -> Result<(), RunError> {
        self.wait_until("catch-up", |run| run.all_run() && run.cluster.replicas_are_level())?;
        self.cluster.compare_states().map_err(RunError::Data)?;
        self.cluster.check_owners().map_err(RunError::Violation)?;
        self.writers.order.set(Order::Count);
        self.wait_until("XLEN", |run| {
            run.writers.streams.iter().all(|stream| stream.length.get().is_some())
        })?;
        self.writers.streams.iter().try_for_each(|stream| stream.check_length()).map_err(RunError::Data)
    }

    fn all_run(&self) -> bool {
        (0..self.cluster.nodes()).all(|index| self.cluster.node(index).is_some())
    }

    /// Whether every node sees all shards served by their preferred leaders, and the meta group has a leader.
    fn is_balanced(&self) -> bool {
        let is_content = |index| {
            self.cluster.node(index).is_some_and(|node| {
                let view = node.topology.view();
                let leader = |shard: ShardId| view.leadership(shard).leader;
                view.all_served()
                    && view.map.shards.iter().all(|shard| leader(shard.id) == shard.replicas.first().copied())
            })
        };
        (0..self.cluster.nodes()).all(is_content) && self.meta_leader().is_ok()
    }

    fn meta_leader(&self) -> Result<usize, RunError> {
        let leads = |index: &usize| {
            self.cluster.node(*index).is_some_and(|node| node.meta.status().borrow().is_leader)
        };
        (0..self.cluster.nodes()).find(leads).ok_or(RunError::NoMetaLeader)
    }

    /// The sum of the highest term of each group.
    fn terms(&self) -> u64 {
        let mut terms: BTreeMap<u32, u64> = BTreeMap::new();
        for node in (0..self.cluster.nodes()).filter_map(|index| self.cluster.node(index)) {
            for group in groups_of(&node) {
                let highest = terms.entry(group.id().0).or_default();
                *highest = group.status().borrow().term.max(*highest);
            }
        }
        terms.values().sum()
    }

    fn maps(&self) -> impl Iterator<Item = std::sync::Arc<ClusterMap>> {
        (0..self.cluster.nodes()).filter_map(|index| Some(self.cluster.node(index)?.topology.map()))
    }

    /// Each node's traffic with its peers.
    fn traffic(&self) -> impl Iterator<Item = Counts> {
        self.cluster.world.nodes.iter().map(|node| node.traffic.on_port(PORT + PEER_PORT_OFFSET))
    }

    fn total(&self) -> Counts {
        self.traffic().fold(Counts::default(), |sum, counts| Counts {
            connections: sum.connections + counts.connections,
            writes: sum.writes + counts.writes,
            bytes: sum.bytes + counts.bytes,
        })
    }

    fn now(&self) -> Duration {
        self.cluster.world.now()
    }

    fn step(&mut self) -> Result<(), RunError> {
        match self.cluster.step().map_err(RunError::Violation)?.first() {
            Some((node, error)) => Err(RunError::NodeExited {
                node: self.cluster.world.nodes[*node].name.clone(),
                message: error.clone(),
            }),
            None => Ok(()),
        }
    }

    fn pass(&mut self, time: Duration) -> Result<(), RunError> {
        let end = self.now() + time;
        while self.now() < end {
            self.step()?;
        }
        Ok(())
    }

    fn wait_for_writes(&mut self) -> Result<(), RunError> {
        let from = self.now();
        self.wait_until("a write to every shard", |run| {
            run.writers.streams.iter().all(|stream| stream.acknowledged_since(from))
        })
    }

    fn wait_until(&mut self, what: &'static str, is_done: impl Fn(&Self) -> bool) -> Result<(), RunError> {
        let end = self.now() + WAIT_MAX;
        while !is_done(self) {
            if self.now() > end {
                return Err(RunError::TimedOut { what, progress: self.cluster.progress() });
            }
            self.pass(CHECK_EVERY)?;
        }
        Ok(())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn median(values: &mut [u64]) -> u64 {
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or(0)
}
