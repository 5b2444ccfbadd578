//! Runs the real server on the machines of a [`World`] and checks the nodes' internal state as time advances.

mod blocks;
mod config;
pub(crate) mod health;
pub(crate) mod liveness;
mod machine;
pub(crate) mod membership;
mod pair;
mod states;
mod steps;
mod tables;
pub(crate) mod tls;
mod transfers;

use std::{collections::BTreeMap, path::Path, rc::Rc, sync::Arc, time::Duration};

use weir_checker::check::Violation;
use weir_cluster::{ShardId, identity::Stored, map::ClusterMap};
use weir_config::Durability;
use weir_env::Disk;
use weir_raft::{Group, NodeId};
use weir_server::node::Node;
use weir_shard::ShardHandle;

use self::machine::{Machine, Order};
pub(crate) use self::{
    config::{ClusterConfig, Layout, Limits},
    states::Recording,
};
use crate::{
    invariants::{
        Evidence, block_files_are_intact, bounds_are_kept,
        equal_state_at_equal_index::{self, States},
        memory_is_bounded, nothing_panics,
        one_leader_per_term::{self, Leaders},
        one_owner_per_slot,
        replicas_converge::{self, Progress},
        settings_converge,
        shards_serve_soon::{self, Service},
        watermarks_keep_order::{self, Marks, Watermarks},
    },
    world::{World, disk::SimDisk, micros},
};

/// The largest cluster that a user can ask for. The cost of a simulated second grows with the square of the nodes.
pub(crate) const NODES_MAX: usize = 64;
pub(crate) const SHARDS_MAX: u32 = 256;
/// The size of a WAL segment. It is small, so that runs roll over to new segments often.
pub(crate) const SEGMENT_BYTES: u64 = 64 << 10;
/// The client port of every node. Nodes can share the number, because each runs on its own host.
pub(crate) const PORT: u16 = 7001;
/// The plain port of every node, in runs that enable it.
pub(crate) const PLAIN_PORT: u16 = 6379;
/// How often leadership is sampled. No node can win an election and lose the leadership again within this time.
const WATCH_EVERY: Duration = Duration::from_millis(4);
/// How often the replicas' indexes, the nodes' limits and the block files are checked.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often the states of a shard's replicas are compared during a run. Hashing a whole state is the most expensive
/// check, and states that have diverged stay different, so a long interval is enough.
const COMPARE_EVERY: Duration = Duration::from_millis(500);
/// Replaces [`COMPARE_EVERY`] under a load, where a state has several megabytes.
const COMPARE_LOADED_EVERY: Duration = Duration::from_secs(5);

/// A cluster under observation.
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) machines: Vec<Rc<Machine>>,
    pub(crate) config: ClusterConfig,
    /// The cluster that [`Self::map`] and [`Self::leader_of`] refer to, if there are two.
    pub(crate) active_side: usize,
    /// The first machine of the second cluster.
    second_from: usize,
    /// The `--cluster` list of the initial members.
    founders: String,
    election_timeout_max: Duration,
    compare_every: Duration,
    validation: Option<tables::Turn>,
    leaders: Leaders,
    states: States,
    watermarks: Watermarks,
    /// The WAL group of each replica, which changes when a shard returns to a node.
    logs: BTreeMap<(usize, u32), Option<u32>>,
    /// The index of the newest membership entry that each shard has applied.
    configured: BTreeMap<u32, u64>,
    /// Whether every write is synced, so that an applied entry must be on the disks of a majority.
    syncs_always: bool,
    /// Measures how soon each shard serves again. It is set once the faults have ended.
    service: Option<Service>,
    /// The term and the Raft ID of the last leader that was seen in each group.
    leading: BTreeMap<u32, (u64, u64)>,
    /// The applied index of each replica when its state was last hashed, by machine and shard.
    hashed: BTreeMap<(usize, u32), u64>,
    /// When two replicas of each shard were last compared.
    compared_at: BTreeMap<u32, Duration>,
    watched_at: Duration,
    looked_at: Duration,
}

impl Cluster {
    /// Starts nodes with empty disks, named `n1`, `n2` and so on.
    pub(crate) fn new(world: World, cluster: &ClusterConfig) -> Self {
        let names: Vec<String> =
            (1..=cluster.nodes + cluster.layout.spares).map(|number| format!("n{number}")).collect();
        Self::with_names(world, cluster, &names.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Like [`Self::new`], but the caller chooses the names of the nodes.
    pub(crate) fn with_names(mut world: World, cluster: &ClusterConfig, names: &[&str]) -> Self {
        let list: Vec<String> = names.iter().map(|name| format!("{name}={name}:{PORT}")).collect();
        let founders = list[..cluster.nodes].join(",");
        let mut machines = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let spare = index >= cluster.nodes;
            let members = if spare { &list[index] } else { &founders };
            let machine = Machine::new(cluster.node_config(index, &[("name", name), ("cluster", members)]));
            machine.parked.set(spare);
            machines.push(machine.clone());
            let has_tls = machine.config.borrow().tls_port != 0;
            world.add_node(name, move |env| machine.clone().boot(env));
            if has_tls {
                tls::install(&world.nodes[index].disk).expect("a new disk has room");
            }
            if spare {
                world.kill(index);
            }
        }
        let election_timeout_max = machines[0].config.borrow().election_timeout_ms_max;
        if let Some(conditions) = &cluster.conditions {
            world.impose(conditions);
        }
        if let Some(limits) = cluster.limits {
            world.set_disk_bytes(limits.disk_bytes);
        }
        let syncs_always = machines[0].config.borrow().durability == Durability::Always;
        let loaded = cluster.conditions.is_some_and(|conditions| conditions.load.is_some());
        Self {
            world,
            machines,
            config: cluster.clone(),
            active_side: 0,
            second_from: usize::MAX,
            founders,
            election_timeout_max: Duration::from_millis(election_timeout_max),
            logs: BTreeMap::new(),
            configured: BTreeMap::new(),
            compare_every: if loaded { COMPARE_LOADED_EVERY } else { COMPARE_EVERY },
            validation: Some(tables::Turn::default()),
            leaders: Leaders::default(),
            states: States::default(),
            watermarks: Watermarks::default(),
            syncs_always,
            service: None,
            leading: BTreeMap::new(),
            hashed: BTreeMap::new(),
            compared_at: BTreeMap::new(),
            watched_at: Duration::ZERO,
            looked_at: Duration::ZERO,
        }
    }

    /// Sets the flags of a machine's next start: `--join` with a `seed`, and otherwise the original `--cluster`.
    pub(crate) fn configure(&self, index: usize, name: &str, seed: Option<usize>, replace: bool) {
        let seed = seed.map(|seed| self.address(seed));
        let flags = [
            ("name", name),
            ("advertise", self.world.nodes[index].name.as_str()),
            ("replace", if replace { "yes" } else { "no" }),
            seed.as_deref().map_or(("cluster", self.founders.as_str()), |seed| ("join", seed)),
        ];
        self.machines[index].config.replace(self.config.node_config(index, &flags));
    }

    /// The machine on which `map` places the node with this Raft ID.
    pub(crate) fn machine_of(&self, map: &ClusterMap, number: NodeId) -> Option<usize> {
        let host = &map.node(number)?.peer_host;
        self.world.nodes.iter().position(|machine| machine.name == *host)
    }

    fn running(&self) -> impl Iterator<Item = Arc<Node>> {
        (0..self.nodes()).filter_map(|index| self.node(index))
    }

    /// The newest cluster map of the running nodes.
    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        self.map_of(self.active_side)
    }

    /// `host:port` of a node, for clients.
    pub(crate) fn address(&self, node: usize) -> String {
        format!("{}:{PORT}", self.world.nodes[node].name)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.machines.len()
    }

    /// The longest election timeout of the cluster's Raft groups.
    pub(crate) fn election_timeout_max(&self) -> Duration {
        self.election_timeout_max
    }

    /// Advances time by one tick and runs the checks that are due. Returns the nodes whose process exited by itself,
    /// each with its exit message.
    pub(crate) fn step(&mut self) -> Result<Vec<(usize, String)>, Violation> {
        let ends =
            self.world.step().map_err(|error| self.violation(nothing_panics::NAME, error.to_string()))?;
        if self.world.now() >= self.watched_at + WATCH_EVERY {
            self.watched_at = self.world.now();
            self.watch_leaders().map_err(|text| self.violation(one_leader_per_term::NAME, text))?;
            self.watch_service().map_err(|text| self.violation(shards_serve_soon::NAME, text))?;
        }
        if self.world.now() >= self.looked_at + LOOK_EVERY {
            self.looked_at = self.world.now();
            self.watch_marks().map_err(|text| self.violation(watermarks_keep_order::NAME, text))?;
            self.watch_bounds().map_err(|text| self.violation(bounds_are_kept::NAME, text))?;
            self.watch_memory().map_err(|text| self.violation(memory_is_bounded::NAME, text))?;
            self.watch_block_files().map_err(|text| self.violation(block_files_are_intact::NAME, text))?;
            self.watch_tables()?;
            self.compare_those_at_one_index()
                .map_err(|text| self.violation(equal_state_at_equal_index::NAME, text))?;
        }
        Ok(ends)
    }

    pub(crate) fn violation(&self, invariant: &'static str, text: impl Into<String>) -> Violation {
        Violation { invariant, at: micros(self.world.now()), text: text.into() }
    }

    /// The machine whose replica leads `shard`. If several claim to lead, this is the one with the highest term.
    pub(crate) fn leader_of(&self, shard: u32) -> Option<usize> {
        self.leader_in(self.active_side, shard)
    }

    /// Whether a running node leads any shard.
    pub(crate) fn has_shard_leader(&self) -> bool {
        self.running().flat_map(|node| node.shards.all()).any(|replica| replica.serving())
    }

    /// A machine whose replica does not lead `shard`.
    pub(crate) fn follower_of(&self, shard: u32) -> Option<usize> {
        let leader = self.leader_of(shard)?;
        (1..self.machines.len())
            .map(|step| (leader + step) % self.machines.len())
            .find(|index| self.node(*index).is_some_and(|node| node.shards.get(ShardId(shard)).is_some()))
    }

    /// Whether the machine was ever seen to run a replica of `shard`.
    pub(crate) fn has_replica(&self, index: usize, shard: u32) -> bool {
        self.watermarks.has(index, shard)
    }

    /// Asks the leader of `shard` to transfer its leadership to the next node.
    pub(crate) fn transfer(&self, shard: u32) -> bool {
        let Some(leader) = self.leader_of(shard) else { return false };
        let Some(to) = self.follower_of(shard).and_then(|index| self.node(index)).map(|node| node.number())
        else {
            return false;
        };
        self.machines[leader].order(Order::Transfer { shard, to })
    }

    /// Asks a node to shut down, as SIGTERM does. Returns `false` if it is not serving.
    pub(crate) fn terminate(&self, index: usize) -> bool {
        self.machines[index].order(Order::Stop)
    }

    /// How often a node has started on the machine.
    pub(crate) fn starts(&self, index: usize) -> u32 {
        self.machines[index].starts.get()
    }

    pub(crate) fn node(&self, index: usize) -> Option<Arc<Node>> {
        if self.world.is_up(index) { self.machines[index].node() } else { None }
    }

    fn watch_leaders(&mut self) -> Result<(), Evidence> {
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                let (group, status) = (self.group_of(index, &replica), replica.group().status());
                let status = status.borrow();
                if !status.is_leader {
                    continue;
                }
                let (term, me) = (status.term, node.number());
                if self.leading.get(&group) == Some(&(term, me)) {
                    continue;
                }
                let first = self.leaders.saw(group, term, me)?;
                if first {
                    self.leading.insert(group, (term, me));
                    let name = &self.world.nodes[index].name;
                    self.world.trace.line(name, format_args!("leads shard {group} in term {term}"));
                    self.world.trace.event(format!("{name} leads shard {group}"));
                }
            }
        }
        Ok(())
    }

    /// Checks the term, snapshot index and applied index of every replica, and that applied entries are durable.
    fn watch_marks(&mut self) -> Result<(), Evidence> {
        let mut furthest: BTreeMap<u32, ShardHandle> = BTreeMap::new();
        let mut durable = BTreeMap::new();
        for index in 0..self.machines.len() {
            let life = self.machines[index].starts.get();
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                let (shard, applied) = (self.group_of(index, &replica), replica.applied());
                let group = replica.group();
                let marks = {
                    let status = group.status();
                    let status = status.borrow();
                    Marks { term: status.term, snapshot: status.snapshot, applied }
                };
                let id = replica.id().0;
                let log = node.dir.read(|stored| stored.local.replicas.get(&id).map(|replica| replica.log));
                if self.logs.insert((index, shard), log) != Some(log) {
                    self.watermarks.forget(index, shard);
                }
                self.watermarks.saw(index, life, shard, marks)?;
                if self.machines[index].tampered.get() != Some(node.number()) {
                    durable.insert((shard, node.number()), group.durable_index().max(marks.snapshot));
                }
                if furthest.get(&shard).is_none_or(|other| other.applied() < applied) {
                    furthest.insert(shard, replica);
                }
            }
        }
        for (shard, replica) in furthest.into_iter().filter(|_| self.syncs_always) {
            let (entry, configs) = replica.group().configuration();
            let newest = self.configured.entry(shard).or_default();
            // The voters of a superseded configuration may have deleted their replicas.
            if entry.index < *newest {
                continue;
            }
            if entry.index <= replica.applied() {
                *newest = entry.index;
            }
            // The entry may predate a joint configuration, so a majority of either half is enough.
            let halves = configs.iter().filter(|voters| !voters.is_empty()).map(|voters| {
                let durable: Vec<_> =
                    voters.iter().map(|node| durable.get(&(shard, *node)).copied()).collect();
                watermarks_keep_order::check_majority(shard, replica.applied(), &durable)
            });
            halves.reduce(Result::or).transpose()?;
        }
        Ok(())
    }

    /// Checks that the connections and queues of every node are within their configured limits.
    fn watch_bounds(&self) -> Result<(), Evidence> {
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            let config = &node.config;
            let connections = usize::try_from(node.metrics.connections_open.get()).unwrap_or(usize::MAX);
            let shards = node.shards.all();
            let parked = shards.iter().map(|replica| replica.parked()).sum();
            let mut levels = vec![
                ("maxclients", connections, config.maxclients),
                ("held-commands-max", node.held.commands(), config.held_commands_max),
                ("blocked-clients-max", parked, config.blocked_clients_max),
            ];
            for replica in shards {
                let open = replica.unanswered();
                levels.push(("queue-commands-max", open.commands, config.queue_commands_max));
                levels.push(("batches-in-flight-max", open.batches, config.batches_in_flight_max));
            }
            bounds_are_kept::check(&self.world.nodes[index].name, &levels)?;
        }
        Ok(())
    }

    /// Whether a group on a running node has a quota.
    pub(crate) fn has_quotas(&self) -> bool {
        let mut replicas = self.running().flat_map(|node| node.shards.all());
        replicas.any(|replica| replica.machine(|machine| machine.bookkeeping().quotas > 0))
    }

    /// Whether a stream on a running node needs repacking.
    pub(crate) fn has_sparse_streams(&self) -> bool {
        let mut replicas = self.running().flat_map(|node| node.shards.all());
        replicas.any(|replica| replica.machine(|machine| !machine.sparse_streams().is_empty()))
    }

    /// Checks that every shard has the block limits with which the cluster was created.
    pub(crate) fn check_block_limits(&self) -> Result<(), Evidence> {
        self.running().try_for_each(|node| {
            let configured = [node.config.stream_node_max_entries, node.config.stream_node_max_bytes];
            node.shards.all().iter().try_for_each(|replica| {
                let founded = replica.machine(|machine| machine.is_founded().then(|| machine.settings()));
                let used = founded.map(|used| [used.stream_node_max_entries, used.stream_node_max_bytes]);
                settings_converge::check_block_limits(replica.id().0, used.unwrap_or(configured), configured)
            })
        })
    }

    fn watch_memory(&self) -> Result<(), Evidence> {
        let Some(Limits { maxmemory, reserve_bytes, .. }) = self.config.limits else { return Ok(()) };
        self.running().try_for_each(|node| {
            memory_is_bounded::check(&node.config.name, node.shards.pinned_bytes(), maxmemory, reserve_bytes)
        })
    }

    /// Starts to measure how soon each shard serves. Call it when the faults have ended.
    pub(crate) fn expect_service(&mut self, shards: u32) {
        self.service = Some(Service::new(shards));
    }

    fn watch_service(&mut self) -> Result<(), Evidence> {
        let Some(mut service) = self.service.take() else { return Ok(()) };
        if service.over() {
            return Ok(());
        }
        let now = self.world.now();
        let within = self.election_timeout_max * shards_serve_soon::ELECTIONS_MAX;
        let mut shards: BTreeMap<u32, (usize, bool)> = BTreeMap::new();
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                let (running, serves) = shards.entry(replica.id().0).or_default();
                *running += 1;
                *serves |= replica.serving();
            }
        }
        let voters = self.map().replication();
        for (shard, (running, serves)) in shards {
            service.saw(shard, now, 2 * running > voters, serves, within)?;
        }
        self.service = Some(service);
        Ok(())
    }

    /// Lets `shard` apply other entries at the indexes that it has reached, because a majority lost unsynced ones.
    pub(crate) fn allow_rollback(&mut self, shard: u32) {
        self.states.forget(shard);
    }

    /// Hashes every replica that has applied new entries, and compares it with the hashes seen at the same index.
    pub(crate) fn compare_states(&mut self) -> Result<(), Evidence> {
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                self.hash(index, &replica)?;
            }
        }
        Ok(())
    }

    /// Compares the replicas of each shard that is due for a comparison, if at least two have the same applied index.
    fn compare_those_at_one_index(&mut self) -> Result<(), Evidence> {
        let now = self.world.now();
        let mut places: BTreeMap<(u32, u64), Vec<(usize, ShardHandle)>> = BTreeMap::new();
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                let shard = self.group_of(index, &replica);
                if self.compared_at.get(&shard).is_none_or(|at| now >= *at + self.compare_every) {
                    places.entry((shard, replica.applied())).or_default().push((index, replica));
                }
            }
        }
        for ((shard, _), replicas) in places.into_iter().filter(|(_, replicas)| replicas.len() > 1) {
            self.compared_at.insert(shard, now);
            for (index, replica) in replicas {
                self.hash(index, &replica)?;
            }
        }
        Ok(())
    }

    fn hash(&mut self, index: usize, replica: &ShardHandle) -> Result<(), Evidence> {
        let (shard, applied) = (self.group_of(index, replica), replica.applied());
        if self.hashed.insert((index, shard), applied) == Some(applied) {
            return Ok(());
        }
        // The index and the snapshot match: the index is published after the state changes, on this same thread.
        let snapshot = replica.machine(|machine| machine.snapshot());
        // A fingerprint reads no block file, so it works on a disk that is damaged or has stopped.
        let hash = blocks::hash_of(snapshot.fingerprint()).unwrap_or_default();
        self.states.saw(shard, applied, hash, &self.world.nodes[index].name)
    }

    /// Checks that no slot is owned by two shards, according to the states of their leaders.
    pub(crate) fn check_owners(&self) -> Result<(), Violation> {
        let mut owned = BTreeMap::new();
        let mut shard = 0;
        while let Some(leader) = self.leader_of(shard) {
            let Some(replica) = self.node(leader).and_then(|node| node.shards.get(ShardId(shard))) else {
                break;
            };
            let ranges = replica.machine(|machine| machine.owned_ranges());
            owned.insert(shard, ranges.iter().map(|range| (range.first.0, range.last.0)).collect());
            shard += 1;
        }
        one_owner_per_slot::check(&owned).map_err(|text| self.violation(one_owner_per_slot::NAME, text))
    }

    fn replicas(&self) -> BTreeMap<u32, Vec<(usize, Progress)>> {
        let mut all: BTreeMap<u32, Vec<(usize, Progress)>> = BTreeMap::new();
        for index in 0..self.machines.len() {
            let Some(node) = self.node(index) else { continue };
            for replica in node.shards.all() {
                let last = replica.group().status().borrow().last_index;
                let progress = Progress { last, applied: replica.applied() };
                all.entry(self.group_of(index, &replica)).or_default().push((index, progress));
            }
        }
        all
    }

    /// Whether the replicas of each shard have the same applied index and no unapplied entries. Only the replicas of
    /// nodes that stay down may be missing.
    pub(crate) fn replicas_are_level(&self) -> bool {
        let map = self.map();
        let out = map.nodes.len().saturating_sub(self.running().count());
        replicas_converge::are_level(&self.replicas(), out, map.replication())
    }

    /// Snapshots that the running processes have installed.
    pub(crate) fn snapshots_installed(&self) -> u64 {
        self.running()
            .map(|node| {
                node.shards
                    .all()
                    .iter()
                    .map(|shard| node.metrics.shard(shard.id()).installs.get())
                    .sum::<u64>()
            })
            .sum()
    }

    /// Describes the progress of every replica, for the text of a violation.
    pub(crate) fn progress(&self) -> String {
        let mut text = String::new();
        for (shard, replicas) in self.replicas() {
            let places: Vec<String> = replicas
                .iter()
                .map(|(index, progress)| {
                    format!(
                        "{} applied {} of {}",
                        self.world.nodes[*index].name, progress.applied, progress.last
                    )
                })
                .collect();
            text.push_str(&format!("shard {shard}: {}; ", places.join(", ")));
        }
        if text.is_empty() { "no replica is running".to_owned() } else { text }
    }
}

/// The node's replicas of the meta group and of its shards.
pub(crate) fn groups_of(node: &Node) -> Vec<Group> {
    let shards = node.shards.all().into_iter().map(|shard| shard.group().clone());
    [node.meta.clone()].into_iter().chain(shards).collect()
}

/// The contents of `node.json` on a disk.
pub(crate) fn stored(disk: &SimDisk) -> Option<Stored> {
    serde_json::from_slice(&disk.read(Path::new("/data/node.json")).ok()?).ok()
}
