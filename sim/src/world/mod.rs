//! Simulated machines: clocks, network, disks and tasks, advanced one millisecond at a time.
//!
//! The [`World`] owns the state that outlives a process: disks, clock skew and power. Between steps, its caller
//! can kill, pause and restart nodes. It does not know which program the machines run.

mod bandwidth;
pub(crate) mod clock;
pub(crate) mod conditions;
pub(crate) mod disk;
mod firewall;
mod handshake;
mod holds;
mod loss;
pub(crate) mod net;
pub(crate) mod process_clock;
pub(crate) mod quantiles;
pub(crate) mod sickness;
pub(crate) mod spawn;
pub(crate) mod timeouts;
pub(crate) mod trace;
pub(crate) mod traffic;
mod windows;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use weir_env::Env;

use crate::world::{
    clock::{EPOCH_MS, SimClock},
    conditions::Conditions,
    disk::{CAPACITY, Changes, Point, SimDisk, medium::lock},
    net::{Grid, SimNet},
    process_clock::ProcessClock,
    spawn::{Controls, SimRng, SimSpawn},
    trace::Trace,
    traffic::Traffic,
};

pub(crate) use self::{
    firewall::Filter,
    loss::Loss,
    net::{LinkTime, Power},
};

/// Simulated time per step; also the resolution of message delays.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// After a pause, some of a node's tasks wait up to this long for a thread.
const RESUME_MS_MAX: u64 = 100;

/// The exit message of a process that has stopped without an error.
pub(crate) const CLEAN_EXIT: &str = "ended";

/// A simulated time in microseconds, the unit of histories.
pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// One machine. It holds the state that outlives its process.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) disk: SimDisk,
    /// Added to its wall clock, in milliseconds.
    skew_ms: Arc<AtomicI64>,
    /// Added to its monotonic clock, in milliseconds.
    lead_ms: Arc<AtomicU64>,
    power: Power,
    pub(crate) controls: Controls,
    pub(crate) traffic: Traffic,
    /// The longest disk delay without a fault, in milliseconds.
    disk_delay_ms_max: u64,
    /// Whether a crash that [`World::halt`] scheduled cuts the power. Otherwise it only kills the process.
    halt_cuts_power: bool,
    /// The exit message of the process, once it has exited by itself.
    ended: Arc<Mutex<Option<String>>>,
    starts: u32,
}

/// All machines and the network between them.
pub(crate) struct World {
    sim: turmoil::Sim<'static>,
    pub(crate) trace: Trace,
    pub(crate) grid: Grid,
    pub(crate) nodes: Vec<Node>,
    /// The random source for the scenario's own decisions.
    pub(crate) rng: StdRng,
    /// Size of each node's volume.
    pub(crate) disk_bytes: u64,
    /// The longest that a node's blocking job takes without a fault, in milliseconds. Set it before adding nodes.
    pub(crate) job_delay_ms_max: u64,
    clients: Vec<String>,
    seed: u64,
    traffic_marked: Duration,
    latency_ms_max: u64,
    /// The active network cuts, by number: their directed links, and what happens to messages on them.
    cuts: BTreeMap<u64, (BTreeSet<(String, String)>, Loss)>,
    next_cut: u64,
    /// The state that each link was last set to.
    links: BTreeMap<(String, String), Link>,
    /// The scheduled crashes since the caller last took them: the node, whether it lost power, and the disk operation.
    pub(crate) stops: Vec<(usize, bool, Point)>,
    /// The links that have their own latency, each with the latency that it was last set to.
    link_times: Vec<(LinkTime, u64)>,
    /// Declared after `sim`, so that the hosts are dropped in simulated time.
    process_clock: ProcessClock,
}

/// How two hosts are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Whole,
    /// Messages wait, in both directions.
    Held,
    /// Messages are lost: from the first to the second, from the second to the first.
    Lossy(bool, bool),
}

impl World {
    /// Creates an empty world, all of whose randomness derives from `seed`.
    pub(crate) fn new(seed: u64, trace: Trace) -> Self {
        let process_clock = ProcessClock::start();
        weir_raft::seed_rng(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let latency_ms_max = *pick(&mut rng, &[1, 2, 4, 10]);
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(std::time::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(24 * 3600))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(latency_ms_max))
            .tcp_capacity(65_536)
            .ephemeral_ports(40_000..=65_535)
            .enable_random_order()
            .build();
        trace.line("world", format_args!("seed {seed}, messages take up to {latency_ms_max} ms"));
        Self {
            sim,
            trace,
            grid: Grid::default(),
            nodes: Vec::new(),
            rng,
            disk_bytes: CAPACITY,
            job_delay_ms_max: 0,
            clients: Vec::new(),
            seed,
            traffic_marked: Duration::ZERO,
            latency_ms_max,
            cuts: BTreeMap::new(),
            next_cut: 0,
            links: BTreeMap::new(),
            stops: Vec::new(),
            link_times: Vec::new(),
            process_clock,
        }
    }

    /// Adds a machine and starts its process. `boot` is called again at every restart.
    pub(crate) fn add_node<F, E>(&mut self, name: &str, boot: impl Fn(Env) -> F + 'static) -> usize
    where
        F: Future<Output = Result<(), E>> + 'static,
        E: std::fmt::Display + 'static,
    {
        let index = self.nodes.len();
        let disk = SimDisk::new(self.derived_seed());
        let (skew_ms, lead_ms) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicU64::new(0)));
        let rng = SimRng::new(self.derived_seed());
        let disk_delay_ms_max = self.rng.random_range(0..=3);
        let controls = Controls::default();
        controls.set_disk_delay(disk_delay_ms_max);
        controls.set_job_delay(self.job_delay_ms_max);
        let net = SimNet::new(&self.grid, &disk, &self.trace);
        let traffic = net.traffic.clone();
        let env = Env {
            clock: Arc::new(SimClock {
                skew_ms: skew_ms.clone(),
                lead_ms: lead_ms.clone(),
                trace: self.trace.clone(),
            }),
            net: Arc::new(net),
            disk: Arc::new(disk.clone()),
            rng: Arc::new(rng.clone()),
            spawn: Arc::new(SimSpawn { rng, controls: controls.clone(), disk: disk.clone() }),
        };
        let ended = Arc::new(Mutex::new(None));
        let end_slot = ended.clone();
        let (grid, host) = (self.grid.clone(), name.to_owned());
        self.sim.host(name, move || {
            let software = grid.on_host(&host, boot(env.clone()));
            let end_slot = end_slot.clone();
            async move {
                let end = match software.await {
                    Ok(()) => CLEAN_EXIT.to_owned(),
                    Err(error) => error.to_string(),
                };
                *lock(&end_slot) = Some(end);
                Ok(())
            }
        });
        self.nodes.push(Node {
            name: name.to_owned(),
            disk,
            skew_ms,
            lead_ms,
            power: Power::On,
            controls,
            traffic,
            disk_delay_ms_max,
            halt_cuts_power: false,
            ended,
            starts: 1,
        });
        index
    }

    /// An environment with `disk` for a client or an audit, which belongs to no machine.
    pub(crate) fn bare_env(&mut self, disk: SimDisk) -> Env {
        let rng = SimRng::new(self.derived_seed());
        let controls = Controls::default();
        let net = SimNet::new(&self.grid, &disk, &self.trace);
        Env {
            clock: Arc::new(SimClock {
                skew_ms: Arc::default(),
                lead_ms: Arc::default(),
                trace: self.trace.clone(),
            }),
            net: Arc::new(net),
            disk: Arc::new(disk.clone()),
            rng: Arc::new(rng.clone()),
            spawn: Arc::new(SimSpawn { rng, controls, disk }),
        }
    }

    /// Adds a client host that runs `future`. If that fails, [`Self::step`] returns its error.
    pub(crate) fn add_client(&mut self, name: &str, future: impl Future<Output = turmoil::Result> + 'static) {
        self.clients.push(name.to_owned());
        self.sim.client(name, self.grid.on_host(name, future));
    }

    /// Draws a seed for a component that needs its own random source.
    pub(crate) fn derived_seed(&mut self) -> u64 {
        self.rng.random::<u64>() ^ self.seed
    }

    /// Advances time by one tick. Returns the nodes whose process exited by itself, each with its exit message.
    pub(crate) fn step(&mut self) -> turmoil::Result<Vec<(usize, String)>> {
        self.draw_link_times();
        self.grid.holds.release(self.now());
        self.sim.step()?;
        let now = self.sim.elapsed();
        self.process_clock.set(now);
        self.trace.set_now(now);
        if now >= self.traffic_marked + Duration::from_secs(1) {
            self.traffic_marked = now;
            self.trace.mark_traffic();
        }
        let mut ends = Vec::new();
        for index in 0..self.nodes.len() {
            if self.nodes[index].disk.halted() {
                self.nodes[index].ended.lock().map(|mut end| end.take()).ok();
                if let Some(point) = self.nodes[index].disk.take_halt_point() {
                    let power = self.nodes[index].halt_cuts_power;
                    let name = &self.nodes[index].name;
                    self.trace.line(name, format_args!("stops at {} {}", point.0, point.1));
                    self.stops.push((index, power, point));
                }
                if self.nodes[index].halt_cuts_power {
                    self.power_off(index);
                } else {
                    self.kill(index);
                }
                continue;
            }
            let end = lock(&self.nodes[index].ended).take();
            if let Some(end) = end {
                let node = &mut self.nodes[index];
                self.trace.line(&node.name, format_args!("software ended: {end}"));
                self.trace.event(format!("{} exits", node.name));
                // Drop the remaining tasks, as the exit of a real process would.
                self.sim.crash(node.name.as_str());
                node.disk.process_died();
                node.power = Power::Killed;
                self.grid.set(&node.name, Power::Killed);
                ends.push((index, end));
            }
        }
        Ok(ends)
    }

    /// Simulated time so far.
    pub(crate) fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Whether the node's process runs.
    pub(crate) fn is_up(&self, index: usize) -> bool {
        self.nodes[index].power == Power::On
    }

    /// Whether a cut or a machine without power drops packets.
    pub(crate) fn loses_packets(&self) -> bool {
        self.cuts.values().any(|(_, how)| *how == Loss::Lost)
            || self.nodes.iter().any(|node| node.power == Power::Off)
    }

    /// Whether the node runs, was killed, or has lost power.
    pub(crate) fn power(&self, index: usize) -> Power {
        self.nodes[index].power
    }

    /// Kills the node's process at once. Its disk keeps every byte.
    pub(crate) fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        self.trace.line(&node.name, "killed");
        self.trace.event(format!("{} is killed", node.name));
        self.sim.crash(node.name.as_str());
        node.disk.process_died();
        node.power = Power::Killed;
        self.grid.set(&node.name, Power::Killed);
    }

    /// Cuts the node's power. Unsynced bytes may be lost, and its peers are not notified.
    pub(crate) fn power_off(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let name = node.name.clone();
        node.power = Power::Off;
        self.grid.set(&name, Power::Off);
        self.trace.line(&name, "power off");
        self.trace.event(format!("{name} loses power"));
        self.set_links();
        self.sim.crash(name.as_str());
        self.nodes[index].disk.power_lost();
    }

    /// Schedules a crash of the node during a disk operation, after `changes` more operations of the kind `which`.
    pub(crate) fn halt(&mut self, index: usize, which: Changes, changes: u64, cut_power: bool) {
        let node = &mut self.nodes[index];
        let how = if cut_power { "power off" } else { "killed" };
        self.trace.line(&node.name, format_args!("to be {how} after {changes} disk changes ({which:?})"));
        node.halt_cuts_power = cut_power;
        node.disk.halt_after(which, changes);
    }

    /// Starts the node's process again on the same disk.
    pub(crate) fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let name = node.name.clone();
        node.starts += 1;
        self.trace.line(&name, format_args!("start {}", node.starts));
        self.trace.event(format!("{name} starts"));
        node.power = Power::On;
        node.controls.thaw(0);
        self.grid.set(&name, Power::On);
        self.set_links();
        self.sim.bounce(name.as_str());
    }

    /// Cuts directed links. Returns a number for [`Self::mend`].
    pub(crate) fn cut(&mut self, links: BTreeSet<(String, String)>, how: Loss) -> u64 {
        self.next_cut += 1;
        let shown: Vec<String> = links.iter().map(|(from, to)| format!("{from}>{to}")).collect();
        self.trace.line("world", format_args!("cut {} ({how:?}): {}", self.next_cut, shown.join(" ")));
        self.cuts.insert(self.next_cut, (links, how));
        self.set_links();
        self.next_cut
    }

    /// Holds each connection on directed links between nodes for `delay` or more, and releases its bytes in parts.
    /// Returns a number for [`Self::mend`].
    pub(crate) fn hold(&mut self, links: &BTreeSet<(String, String)>, delay: Duration) -> u64 {
        self.next_cut += 1;
        let is_node = |host: &String| self.nodes.iter().any(|node| node.name == *host);
        let links: Vec<_> = links.iter().filter(|(from, to)| is_node(from) && is_node(to)).collect();
        let shown: Vec<String> = links.iter().map(|(from, to)| format!("{from}>{to}")).collect();
        self.trace.line("world", format_args!("cut {} ({delay:?} late): {}", self.next_cut, shown.join(" ")));
        let address = |host: &String| self.sim.lookup(host.as_str());
        let links = links.iter().map(|(from, to)| (address(from), address(to))).collect();
        let seed = self.derived_seed();
        self.grid.holds.begin(self.next_cut, links, delay, seed);
        self.next_cut
    }

    /// Applies `filter` to the connections that the first host of each link opens. Returns a number for [`Self::mend`].
    pub(crate) fn filter(&mut self, links: &BTreeSet<(String, String)>, filter: Filter) -> u64 {
        self.next_cut += 1;
        let shown: Vec<String> = links.iter().map(|(from, to)| format!("{from}>{to}")).collect();
        self.trace.line("world", format_args!("cut {} ({filter:?}): {}", self.next_cut, shown.join(" ")));
        let address = |host: &String| self.sim.lookup(host.as_str());
        let links = links.iter().map(|(from, to)| (address(from), address(to))).collect();
        self.grid.firewall.begin(self.next_cut, links, filter);
        self.next_cut
    }

    /// Ends a cut, a hold or a filter.
    pub(crate) fn mend(&mut self, cut: u64) {
        if self.cuts.remove(&cut).is_some() || self.grid.holds.end(cut) || self.grid.firewall.end(cut) {
            self.trace.line("world", format_args!("cut {cut} is over"));
            self.set_links();
        }
    }

    /// Ends all cuts, holds and filters except `kept`.
    pub(crate) fn mend_all_but(&mut self, kept: &[u64]) {
        let all =
            [self.cuts.keys().copied().collect(), self.grid.holds.numbers(), self.grid.firewall.numbers()]
                .concat();
        for cut in all.into_iter().filter(|cut| !kept.contains(cut)) {
            self.mend(cut);
        }
    }

    /// Links in both directions between `index` and every other node, or every client host, or both.
    pub(crate) fn links_of(&self, index: usize, nodes: bool, clients: bool) -> BTreeSet<(String, String)> {
        let name = &self.nodes[index].name;
        let others =
            self.nodes.iter().filter(|_| nodes).map(|node| &node.name).filter(|other| *other != name);
        let clients = self.clients.iter().filter(|_| clients);
        others
            .chain(clients)
            .flat_map(|other| [(name.clone(), other.clone()), (other.clone(), name.clone())])
            .collect()
    }

    fn hosts(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).chain(self.clients.iter().cloned()).collect()
    }

    fn wanted(&self, a: &str, b: &str) -> Link {
        let off = |host: &str| self.nodes.iter().any(|node| node.name == host && node.power == Power::Off);
        if off(a) || off(b) {
            return Link::Lossy(true, true);
        }
        let cut = |from: &str, to: &str, wanted: Loss| {
            let link = (from.to_owned(), to.to_owned());
            self.cuts.values().any(|(links, how)| *how == wanted && links.contains(&link))
        };
        match (cut(a, b, Loss::Lost), cut(b, a, Loss::Lost)) {
            (false, false) if cut(a, b, Loss::Held) || cut(b, a, Loss::Held) => Link::Held,
            (false, false) => Link::Whole,
            (there, back) => Link::Lossy(there, back),
        }
    }

    /// Updates every link to reflect the nodes' power and the active cuts.
    fn set_links(&mut self) {
        let hosts = self.hosts();
        for (at, a) in hosts.iter().enumerate() {
            for b in &hosts[at + 1..] {
                let wanted = self.wanted(a, b);
                let link = (a.clone(), b.clone());
                let before = self.links.insert(link, wanted).unwrap_or(Link::Whole);
                if before == wanted {
                    continue;
                }
                let (a, b) = (a.as_str(), b.as_str());
                match before {
                    Link::Whole => {}
                    Link::Held => self.sim.release(a, b),
                    Link::Lossy(..) => self.sim.repair(a, b),
                }
                match wanted {
                    Link::Whole => {}
                    Link::Held => self.sim.hold(a, b),
                    Link::Lossy(true, true) => self.sim.partition(a, b),
                    Link::Lossy(there, back) => {
                        if there {
                            self.sim.partition_oneway(a, b);
                        }
                        if back {
                            self.sim.partition_oneway(b, a);
                        }
                    }
                }
            }
        }
    }

    /// Sets the longest latency of a message. `None` restores the initial value.
    pub(crate) fn set_latency(&mut self, ms_max: Option<u64>) {
        let ms_max = ms_max.unwrap_or(self.latency_ms_max);
        self.trace.line("world", format_args!("messages take up to {ms_max} ms"));
        self.sim.set_max_message_latency(Duration::from_millis(ms_max));
    }

    /// Sets how long messages take between one node and the others. `None` restores the initial range.
    pub(crate) fn set_peer_latency(&mut self, index: usize, ms: Option<u64>) {
        let (least, most) = ms.map_or((0, self.latency_ms_max), |ms| (ms, ms));
        self.trace.line(&self.nodes[index].name, format_args!("peer messages take {least} to {most} ms"));
        for (from, to) in self.links_of(index, true, false) {
            self.sim.set_link_latency(from.as_str(), to.as_str(), Duration::from_millis(least));
            self.sim.set_link_max_message_latency(from.as_str(), to.as_str(), Duration::from_millis(most));
        }
    }

    /// Applies `conditions` to all nodes and the links between them. Call it before the first step.
    pub(crate) fn impose(&mut self, conditions: &Conditions) {
        self.trace.line("world", format_args!("{conditions:?}"));
        self.set_disk_bytes(conditions.disk_bytes);
        let one_way = Duration::from_millis(conditions.round_trip_ms / 2);
        // A connect in turmoil returns when the SYN arrives, so the way back is added here.
        self.grid.set_connect_delay(Duration::from_millis(conditions.lookup_ms) + one_way);
        for (a, node) in self.nodes.iter().enumerate() {
            node.controls.set_sync_ms(conditions.sync_ms);
            for (b, peer) in self.nodes.iter().enumerate().filter(|(b, _)| *b != a) {
                let (from, to) = (self.sim.lookup(node.name.as_str()), self.sim.lookup(peer.name.as_str()));
                if !one_way.is_zero()
                    && conditions.remote_node.is_none_or(|remote| remote == a || remote == b)
                {
                    self.sim.set_link_latency(from, to, one_way);
                    self.sim.set_link_max_message_latency(from, to, one_way + one_way / 10);
                }
                if let Some(bytes_per_s) = conditions.link_bytes_per_s {
                    self.grid.bandwidth.limit(from, to, bytes_per_s);
                }
            }
        }
    }

    /// Sets the size of every node's volume.
    pub(crate) fn set_disk_bytes(&mut self, bytes: u64) {
        self.disk_bytes = bytes;
        self.nodes.iter().for_each(|node| node.disk.set_capacity(bytes));
    }

    /// Sets how long the node's WAL syncs take from now on.
    pub(crate) fn set_sync_time(&mut self, index: usize, ms: u64) {
        self.trace.line(&self.nodes[index].name, format_args!("syncs take {ms} ms"));
        self.nodes[index].controls.set_sync_ms(ms);
    }

    /// The sync time of the slowest node.
    pub(crate) fn sync_ms_max(&self) -> u64 {
        self.nodes.iter().map(|node| node.controls.sync_ms()).max().unwrap_or(0)
    }

    /// Whether the node may find its disk slow, compared with those of the others. Under load, a write takes two syncs.
    pub(crate) fn has_slow_disk(&self, index: usize) -> bool {
        let sync_ms = |index: usize| self.nodes[index].controls.sync_ms();
        let fastest_ms = (0..self.nodes.len()).map(sync_ms).min().unwrap_or(0);
        2 * sync_ms(index) > 3 * fastest_ms + 100
    }

    /// The skew of each node's wall clock.
    pub(crate) fn skews_ms(&self) -> Vec<i64> {
        self.nodes.iter().map(|node| node.skew_ms.load(Ordering::Relaxed)).collect()
    }

    /// Gives some links their own latency.
    pub(crate) fn set_link_times(&mut self, times: Vec<LinkTime>) {
        times.iter().for_each(|time| self.grid.set_link_time(time));
        self.link_times = times.into_iter().map(|time| (time, u64::MAX)).collect();
    }

    /// A latency is a whole number of ticks, so each link alternates between the two that are nearest to its own.
    fn draw_link_times(&mut self) {
        for (link, last) in &mut self.link_times {
            let ticks = link.draw(&mut self.rng);
            if std::mem::replace(last, ticks) != ticks {
                let time = TICK * u32::try_from(ticks).unwrap_or(u32::MAX);
                self.sim.set_link_latency(link.a.as_str(), link.b.as_str(), time);
            }
        }
    }

    /// The longest latency of a message without a fault.
    pub(crate) fn latency_max(&self) -> Duration {
        Duration::from_millis(self.latency_ms_max)
    }

    /// Sets the longest delay of a node's disk. `None` restores the initial value.
    pub(crate) fn set_disk_delay(&mut self, index: usize, ms_max: Option<u64>) {
        self.nodes[index].controls.set_job_delay(ms_max.unwrap_or(self.job_delay_ms_max));
        let node = &self.nodes[index];
        let ms_max = ms_max.unwrap_or(node.disk_delay_ms_max);
        self.trace.line(&node.name, format_args!("its disk takes up to {ms_max} ms a step"));
        node.controls.set_disk_delay(ms_max);
    }

    /// Pauses a node's tasks and holds back its messages. Returns the number of that cut, for [`Self::resume`].
    pub(crate) fn pause(&mut self, index: usize) -> u64 {
        self.trace.line(&self.nodes[index].name, "stands still");
        self.nodes[index].controls.freeze();
        self.cut(self.links_of(index, true, true), Loss::Held)
    }

    /// Ends a pause.
    pub(crate) fn resume(&mut self, index: usize, cut: u64) {
        self.trace.line(&self.nodes[index].name, "goes on");
        self.nodes[index].controls.thaw(RESUME_MS_MAX);
        self.mend(cut);
    }

    /// Sets the skew of the node's wall clock.
    pub(crate) fn set_skew(&mut self, index: usize, skew_ms: i64) {
        let node = &self.nodes[index];
        self.trace.line(&node.name, format_args!("wall clock off by {skew_ms} ms"));
        node.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// Moves only the node's monotonic clock forward, as the migration of a virtual machine can.
    pub(crate) fn advance_monotonic_clock(&mut self, index: usize, ms: u64) {
        let node = &self.nodes[index];
        self.trace.line(&node.name, format_args!("monotonic clock jumps by {ms} ms"));
        node.lead_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

/// Picks one of `choices` at random.
pub(crate) fn pick<'a, T>(rng: &mut StdRng, choices: &'a [T]) -> &'a T {
    &choices[rng.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use weir_env::OpenMode;

    use super::*;
    use crate::world::net::dial;

    /// A node that replies to every byte with the number of its starts, which it counts in a file.
    async fn counting_echo(env: Env) -> turmoil::Result {
        let path = Path::new("/starts");
        let mut starts = env.disk.read(path).unwrap_or_default();
        starts.push(b'x');
        env.disk.write_atomic(path, &starts)?;
        let addr = "0.0.0.0:7001".parse()?;
        let listener = env.net.bind(addr).await?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            let count = starts.len() as u8;
            env.spawn.spawn(
                "echo",
                Box::pin(async move {
                    while stream.read_u8().await.is_ok() {
                        let _ = stream.write_u8(count).await;
                    }
                }),
            );
        }
    }

    fn ask(world: &mut World, name: &str) -> Arc<Mutex<Option<u8>>> {
        let answer = Arc::new(Mutex::new(None));
        let (slot, grid) = (answer.clone(), world.grid.clone());
        world.add_client(name, async move {
            let mut stream = loop {
                // The node may not listen yet.
                if let Ok(stream) = dial(&grid, "n1:7001").await {
                    break stream;
                }
            };
            stream.write_u8(1).await?;
            *lock(&slot) = stream.read_u8().await.ok();
            Ok(())
        });
        answer
    }

    #[test]
    fn the_system_clocks_show_simulated_time_while_a_world_exists() {
        let mut world = World::new(1, Trace::default());
        let began = std::time::Instant::now();
        for _ in 0..1500 {
            world.step().unwrap();
        }
        let wall = || std::time::UNIX_EPOCH.elapsed().unwrap();
        let simulated = Duration::from_millis(EPOCH_MS + 1500);
        assert_eq!((began.elapsed(), wall()), (TICK * 1500, simulated));
        drop(world);
        assert_ne!(wall(), simulated);
    }

    #[test]
    fn a_node_is_killed_loses_power_and_comes_back_on_its_disk() {
        let mut world = World::new(7, Trace::default());
        let node = world.add_node("n1", counting_echo);
        let first = ask(&mut world, "c1");
        for _ in 0..100 {
            world.step().unwrap();
        }
        assert_eq!(*lock(&first), Some(1));
        world.kill(node);
        world.step().unwrap();
        world.start(node);
        world.power_off(node);
        assert!(!world.is_up(node));
        world.step().unwrap();
        world.start(node);
        let second = ask(&mut world, "c2");
        for _ in 0..100 {
            world.step().unwrap();
        }
        assert!(lock(&second).is_some_and(|count| count >= 2));
    }

    #[test]
    fn a_stop_in_the_middle_of_a_write_silences_the_node_at_once() {
        let mut world = World::new(8, Trace::default());
        let node = world.add_node::<_, std::io::Error>("n1", |env| async move {
            let path = Path::new("/f");
            let mut file = env.disk.open(path, OpenMode::CreateNew)?;
            loop {
                let _ = file.write_at(b"abc", 0);
                weir_env::time::sleep(Duration::from_millis(1)).await;
            }
        });
        world.halt(node, Changes::All, 5, true);
        for _ in 0..20 {
            world.step().unwrap();
        }
        assert!(!world.is_up(node));
    }

    #[test]
    fn one_seed_one_timeline() {
        let timeline = || {
            let mut world = World::new(3, Trace::default());
            world.add_node("n1", counting_echo);
            ask(&mut world, "c1");
            for _ in 0..2000 {
                world.step().unwrap();
            }
            world.trace.lines()
        };
        assert_eq!(timeline(), timeline());
    }
}
