//! Injects a plan's faults on schedule and reverts them when they expire.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use weir_checker::check::Violation;

use crate::{
    cluster::Cluster,
    faults::{
        Crash, Cut, Damage, Fault, Mesh, Planned, Who,
        coverage::{CUT_AT_STEP, Coverage},
        sickness::Patient,
    },
    invariants::damaged_nodes_stop::{self, Excuse},
    workload::recorder::{REMOVAL_MAX, Recorder},
    world::{
        CLEAN_EXIT, Filter, Loss,
        disk::{Changes, DiskStep, is_block_file},
        sickness::{Episode, Sickness},
        timeouts,
    },
};

/// Replies may be late for this long after a fault has ended, because of elections, reconnects and queued requests.
const AFTERMATH: Duration = Duration::from_millis(2500);
/// A connection that has lost packets for good is closed after 6 s of silence. Commands on it may get errors until then.
const ERRORS_AFTER_LOSS: Duration = Duration::from_millis(6500);
/// During large transfers, a silent connection is closed only after 7 s (`docs/internals/timing.md`).
const STALL_AFTER_BULK_LOSS: Duration = Duration::from_millis(7500);

/// The action that ends a fault.
#[derive(Debug)]
enum Undo {
    Start(usize),
    Mend(u64),
    Resume(usize, u64),
    /// The pause during a hold.
    Pause {
        node: usize,
        until: Duration,
    },
    DiskSpeed(usize),
    DiskSpace(usize),
    Latency,
    Timeouts,
    /// Ends a [`Fault::Sick`].
    Heal,
    /// The second half of an interrupted install: mend the cut, crash the node a moment later.
    Rejoin {
        cut: u64,
        node: usize,
        then: Duration,
        how: Crash,
        down: Duration,
    },
    Crash {
        node: usize,
        how: Crash,
        down: Duration,
    },
}

/// The faults of a run.
pub(crate) struct Injector {
    planned: Vec<Planned>,
    next: usize,
    started: Duration,
    undo: Vec<(Duration, Undo)>,
    /// The fault that allows each node to exit, and the delay after which the node is then restarted, if it is.
    excuses: BTreeMap<usize, (Excuse, Option<Duration>)>,
    /// The nodes with a damaged disk, which may stay down.
    damaged: BTreeSet<usize>,
    /// The time at which each node that is still down went down.
    down_since: BTreeMap<usize, Duration>,
    /// For each node with a scheduled crash: the name of the fault, and how long the node then stays down.
    ordered: BTreeMap<usize, (String, Duration)>,
    /// The nodes that are shutting down: since when, and how long each then stays down.
    stopping: BTreeMap<usize, (Duration, Duration)>,
    /// The step at which each node was last ordered to lose power.
    steps: BTreeMap<usize, DiskStep>,
    /// The sync that was last ordered to fail on each node.
    failing: BTreeMap<usize, &'static str>,
    cuts: Rc<Cell<u64>>,
    recorder: Recorder,
    /// Nodes and cuts that outlast [`Self::end`].
    lost_nodes: BTreeSet<usize>,
    lost_links: Vec<u64>,
    patient: Option<Patient>,
    /// How long replies may be late after a fault.
    pub(crate) aftermath: Duration,
    /// Whether the clients use the plain port.
    pub(crate) forwarded: bool,
    /// Whether a client writes large values.
    pub(crate) has_bulk_writes: bool,
    /// Until then, a connection that has lost a part of such a value may stay open.
    pub(crate) stalls_until: Duration,
    /// When the latest fault that may cost a leader began.
    pub(crate) last_fault: Option<Duration>,
    /// The last time at which packets could be lost for good.
    pub(crate) loses_packets_until: Option<Duration>,
    pub(crate) coverage: Coverage,
}

impl Injector {
    pub(crate) fn new(
        planned: Vec<Planned>,
        started: Duration,
        cuts: Rc<Cell<u64>>,
        recorder: Recorder,
    ) -> Self {
        Self {
            planned,
            next: 0,
            started,
            undo: Vec::new(),
            excuses: BTreeMap::new(),
            damaged: BTreeSet::new(),
            down_since: BTreeMap::new(),
            ordered: BTreeMap::new(),
            stopping: BTreeMap::new(),
            steps: BTreeMap::new(),
            failing: BTreeMap::new(),
            cuts,
            recorder,
            lost_nodes: BTreeSet::new(),
            lost_links: Vec::new(),
            patient: None,
            aftermath: AFTERMATH,
            forwarded: false,
            has_bulk_writes: false,
            stalls_until: Duration::ZERO,
            last_fault: None,
            loses_packets_until: None,
            coverage: Coverage::default(),
        }
    }

    /// Whether all faults have been injected and have ended.
    pub(crate) fn over(&self) -> bool {
        self.next == self.planned.len() && self.undo.is_empty() && self.stopping.is_empty()
    }

    /// Whether a fault is in effect, or may still take effect by itself.
    pub(crate) fn is_active(&self) -> bool {
        !(self.undo.is_empty()
            && self.stopping.is_empty()
            && self.down_since.is_empty()
            && self.excuses.is_empty()
            && self.lost_nodes.is_empty()
            && self.lost_links.is_empty())
    }

    /// The sickness that is in effect.
    pub(crate) fn episode(&self) -> Option<Episode> {
        self.patient.as_ref().map(|patient| patient.episode)
    }

    /// How long clients may get errors after any kind of fault has ended.
    pub(crate) fn recovery_max(&self) -> Duration {
        ERRORS_AFTER_LOSS + self.aftermath
    }

    /// Injects and ends the faults that are due.
    pub(crate) fn act(&mut self, cluster: &mut Cluster) {
        let now = cluster.world.now();
        // Record crashes first. Otherwise a node that has just crashed and is restarted below would count as down.
        for (node, power, point) in std::mem::take(&mut cluster.world.stops) {
            let how = if power { "power off" } else { "kill" };
            let (fault, down) = self.ordered.remove(&node).unwrap_or_else(|| (how.to_owned(), Duration::MAX));
            for (at, undo) in &mut self.undo {
                if matches!(undo, Undo::Start(stopped) if *stopped == node) {
                    *at = (*at).min(now.saturating_add(down));
                }
            }
            self.coverage.count(&fault, &format!("{} {}", point.0, point.1));
            if let Some(step) = self.steps.remove(&node) {
                self.coverage.count(CUT_AT_STEP, &step.name());
            }
            self.went_down(node, now);
        }
        while let Some(planned) = self.planned.get(self.next)
            && self.started + Duration::from_millis(planned.at_ms) <= now
        {
            let fault = planned.fault.clone();
            self.next += 1;
            self.inject(&fault, cluster);
        }
        while let Some(at) = self.undo.iter().position(|(at, _)| *at <= now) {
            let (_, undo) = self.undo.remove(at);
            self.take_back(undo, cluster);
        }
        if self.patient.is_some() || cluster.world.loses_packets() {
            self.loses_packets_until = Some(now);
        }
        if let Some(patient) = &mut self.patient {
            patient.act(&mut cluster.world);
        }
    }

    /// Ends all faults at once, except for the permanent ones.
    pub(crate) fn end(&mut self, cluster: &mut Cluster) {
        self.next = self.planned.len();
        for (_, undo) in std::mem::take(&mut self.undo) {
            match undo {
                Undo::Rejoin { cut, .. } => cluster.world.mend(cut),
                Undo::Crash { .. } | Undo::Pause { .. } => {}
                undo => self.take_back(undo, cluster),
            }
        }
        cluster.world.mend_all_but(&self.lost_links);
        for node in 0..cluster.nodes() {
            cluster.world.nodes[node].disk.call_off_halt();
            cluster.world.nodes[node].disk.call_off_failing_sync();
            if !cluster.world.is_up(node) && !self.damaged.contains(&node) && !self.lost_nodes.contains(&node)
            {
                self.start(node, cluster);
            }
        }
    }

    /// Brings lost nodes and links back, so that all replicas can be compared. Returns those nodes.
    pub(crate) fn restore_lost(&mut self, cluster: &mut Cluster) -> BTreeSet<usize> {
        for cut in std::mem::take(&mut self.lost_links) {
            cluster.world.mend(cut);
        }
        let nodes = std::mem::take(&mut self.lost_nodes);
        for node in &nodes {
            self.start(*node, cluster);
        }
        nodes
    }

    /// Checks the exit message of a node that exited by itself, and schedules a restart if that should help.
    pub(crate) fn ended(&mut self, node: usize, said: &str, cluster: &mut Cluster) -> Option<Violation> {
        let name = cluster.world.nodes[node].name.clone();
        let now = cluster.world.now();
        let stopping = self.stopping.get(&node).copied();
        self.went_down(node, now);
        if let Some((_, down)) = stopping.filter(|_| said == CLEAN_EXIT) {
            self.disturbed(now, now + down);
            self.undo.push((now + down, Undo::Start(node)));
            return None;
        }
        let excuse = self.excuses.get(&node).map(|(excuse, _)| *excuse);
        if let Some((_, Some(again))) = self.excuses.remove(&node) {
            self.coverage.count("failed sync", self.failing.remove(&node).unwrap_or("log sync"));
            self.undo.push((now + again, Undo::Start(node)));
        }
        let mut judged = damaged_nodes_stop::check(&name, excuse, said);
        // After several faults, the node may name any of them.
        if judged.is_err() && self.damaged.contains(&node) {
            judged = damaged_nodes_stop::check(&name, Some(Excuse::Damaged), said);
        }
        judged.err().map(|text| cluster.violation(damaged_nodes_stop::NAME, text))
    }

    /// Starts a node again that has exited, as a supervisor would.
    pub(crate) fn restart(&mut self, node: usize, cluster: &Cluster) {
        self.went_down(node, cluster.world.now());
        self.undo.push((cluster.world.now(), Undo::Start(node)));
    }

    /// Takes a machine out of service until [`Self::unpark`].
    pub(crate) fn park(&mut self, node: usize, power: bool, cluster: &mut Cluster) {
        cluster.machines[node].parked.set(true);
        if power {
            cluster.world.power_off(node);
        } else if cluster.world.is_up(node) {
            cluster.world.kill(node);
        }
        self.went_down(node, cluster.world.now());
    }

    /// Starts a machine that was out of service.
    pub(crate) fn unpark(&mut self, node: usize, cluster: &mut Cluster) {
        if cluster.machines[node].parked.replace(false) {
            self.start(node, cluster);
        }
    }

    /// Allows late replies during an outage and its aftermath.
    pub(crate) fn disturbed(&self, from: Duration, to: Duration) {
        self.recorder.disturbed(from, to + self.aftermath);
    }

    /// Allows late replies just before a removed node exits, because its plain port then holds commands.
    pub(crate) fn note_removal(&self, exited: Duration) {
        self.recorder.note_removal(exited);
        if self.forwarded {
            self.recorder.disturbed(exited.saturating_sub(REMOVAL_MAX), exited);
        }
    }

    pub(crate) fn inject(&mut self, fault: &Fault, cluster: &mut Cluster) {
        cluster.world.trace.line("world", format_args!("fault: {fault}"));
        let now = cluster.world.now();
        let end = now + Duration::from_millis(fault.lasts_ms());
        if !matches!(fault, Fault::ClockJump { .. }) {
            self.disturbed(now, end);
            self.last_fault = Some(now);
        }
        // The model does not retransmit, so a handover whose call was lost waits for that call to time out.
        if matches!(fault, Fault::Cut { how: Loss::Lost, .. }) && cluster.map().migration().is_some() {
            self.recorder.disturbed(now, end + ERRORS_AFTER_LOSS);
        }
        if matches!(fault, Fault::Cut { how: Loss::Lost, .. }) && self.has_bulk_writes {
            self.recorder.disturbed(now, end + STALL_AFTER_BULK_LOSS);
            self.stalls_until = self.stalls_until.max(end + STALL_AFTER_BULK_LOSS);
        }
        let done = self.carry_out(fault, now, end, cluster);
        // The world records a crash when it happens, which can be later.
        if done
            && !matches!(fault, Fault::Crash { .. } | Fault::KillAll { .. } | Fault::PowerLossOfAll { .. })
        {
            cluster.world.trace.event(format!("fault: {}", fault.name()));
        }
        if !done {
            cluster.world.trace.line("world", "nobody to strike");
        } else if !matches!(fault, Fault::Crash { how, .. } if !how.is_at_once())
            && !matches!(fault, Fault::FailSync { .. } | Fault::FailBlockSync { .. })
        {
            self.coverage.count(&fault.name(), "between steps");
        }
    }

    /// Injects a fault. Returns `false` if it found no target.
    fn carry_out(&mut self, fault: &Fault, now: Duration, end: Duration, cluster: &mut Cluster) -> bool {
        match fault {
            Fault::Crash { who, how, down_ms } => {
                let Some(node) = find(*who, cluster) else { return false };
                let down = Duration::from_millis(*down_ms);
                self.ordered.insert(node, (fault.name(), down));
                self.crash(node, *how, down, cluster);
            }
            Fault::PowerLossOfAll { down_ms } | Fault::KillAll { down_ms } => {
                for (node, down_ms) in down_ms.iter().enumerate().take(cluster.nodes()) {
                    let how = match fault {
                        Fault::KillAll { .. } => Crash::Kill,
                        _ => Crash::Power,
                    };
                    let in_service = !cluster.machines[node].parked.get();
                    if cluster.world.is_up(node) || in_service && matches!(how, Crash::Power) {
                        self.crash(node, how, Duration::from_millis(*down_ms), cluster);
                    }
                }
            }
            Fault::Damage { who, what, .. } => {
                let Some(node) = find(*who, cluster).filter(|node| self.may_lose(*node)) else {
                    return false;
                };
                cluster.world.kill(node);
                self.went_down(node, now);
                let disk = &cluster.world.nodes[node].disk;
                let ours = |path: &std::path::Path| {
                    let path = path.to_string_lossy();
                    path.contains("wal") || path.contains("snap")
                };
                let hit = match what {
                    Damage::FlippedBit => disk.flip_a_bit(ours),
                    Damage::CutShort => disk.cut_short(ours),
                };
                if let Some((path, at)) = hit {
                    let name = &cluster.world.nodes[node].name;
                    cluster.world.trace.line(name, format_args!("{what:?} in {} at {at}", path.display()));
                }
                self.damaged.insert(node);
                self.undo.push((end, Undo::Start(node)));
            }
            Fault::DamageBlocks { node, what } => return damage_blocks(*node, *what, cluster),
            Fault::FailBlockSync { node, down_ms } => {
                let Some(node) = find(Who::Node(*node), cluster) else { return false };
                cluster.world.nodes[node].disk.fail_block_sync();
                self.failing.insert(node, "block sync");
                self.excuses.insert(node, (Excuse::SyncFails, Some(Duration::from_millis(*down_ms))));
            }
            Fault::Wipe { who, .. } => {
                let Some(node) = find(*who, cluster).filter(|node| self.may_lose(*node)) else {
                    return false;
                };
                cluster.world.kill(node);
                self.went_down(node, now);
                cluster.world.nodes[node].disk.wipe();
                self.damaged.insert(node);
                self.excuses.insert(node, (Excuse::Wiped, None));
                self.undo.push((end, Undo::Start(node)));
            }
            Fault::DiskFull { who, .. } => {
                let Some(node) = find(*who, cluster) else { return false };
                let disk = &cluster.world.nodes[node].disk;
                disk.set_capacity(disk.used_bytes());
                self.undo.push((end, Undo::DiskSpace(node)));
            }
            Fault::FailSync { who, after, down_ms } => {
                // A damaged node may stop for that, and it would not be started again.
                let Some(node) = find(*who, cluster).filter(|node| !self.damaged.contains(node)) else {
                    return false;
                };
                cluster.world.nodes[node].disk.fail_sync_after(*after);
                self.excuses.insert(node, (Excuse::SyncFails, Some(Duration::from_millis(*down_ms))));
            }
            Fault::SlowDisk { who, delay_ms_max, .. } => {
                let Some(node) = find(*who, cluster) else { return false };
                cluster.world.set_disk_delay(node, Some(*delay_ms_max));
                self.undo.push((end, Undo::DiskSpeed(node)));
            }
            Fault::Cut { cut, how, .. } => {
                let Some(links) = links(*cut, cluster) else { return false };
                let cut = cluster.world.cut(links, *how);
                self.undo.push((end, Undo::Mend(cut)));
            }
            Fault::Hold(hold) => {
                let Some(links) = links(hold.cut, cluster) else { return false };
                let cut = cluster.world.hold(&links, Duration::from_millis(hold.delay_ms));
                self.undo.push((end, Undo::Mend(cut)));
                if let Some((pause, node)) = hold.pause.zip(find(hold.cut.target(), cluster)) {
                    let [from, until] =
                        [pause.from_ms, pause.until_ms].map(|ms| now + Duration::from_millis(ms));
                    self.undo.push((from, Undo::Pause { node, until }));
                }
            }
            Fault::Delay { delay_ms_max, .. } => {
                cluster.world.set_latency(Some(*delay_ms_max));
                self.undo.push((end, Undo::Latency));
            }
            Fault::Pause { who, .. } => {
                let Some(node) = find(*who, cluster) else { return false };
                let cut = cluster.world.pause(node);
                self.undo.push((end, Undo::Resume(node, cut)));
            }
            Fault::ClockJump { who, skew_ms } => {
                let Some(node) = find(*who, cluster) else { return false };
                cluster.world.set_skew(node, *skew_ms);
            }
            Fault::MonotonicJump { who, ms } => {
                let Some(node) = find(*who, cluster) else { return false };
                cluster.world.advance_monotonic_clock(node, *ms);
            }
            Fault::ShortTimeouts { seed, percent, .. } => {
                timeouts::begin(*seed, *percent);
                self.undo.push((end, Undo::Timeouts));
            }
            Fault::Transfer { shard } => return cluster.transfer(*shard),
            Fault::InterruptedInstall { shard, behind_ms, then_ms, how, down_ms } => {
                let Some(node) = cluster.follower_of(*shard) else { return false };
                let links = cluster.world.links_of(node, true, true);
                let cut = cluster.world.cut(links, Loss::Lost);
                let rejoin = Undo::Rejoin {
                    cut,
                    node,
                    then: Duration::from_millis(*then_ms),
                    how: *how,
                    down: Duration::from_millis(*down_ms),
                };
                self.undo.push((now + Duration::from_millis(*behind_ms), rejoin));
            }
            Fault::Sick { who, sickness, .. } => {
                let node = find(*who, cluster).filter(|node| self.patient.is_none() && self.may_lose(*node));
                let Some(node) = node else { return false };
                if *sickness == Sickness::LostFiles {
                    cluster.machines[node].blocks_damaged.set(true);
                }
                self.patient = Some(Patient::new(node, *sickness, end, cluster));
                self.undo.push((end, Undo::Heal));
            }
            Fault::StrandRequests { who, .. } | Fault::StrandCalls { who, .. } => {
                let Some(node) = find(*who, cluster) else { return false };
                let between_nodes = matches!(fault, Fault::StrandCalls { .. });
                let links = cluster.world.links_of(node, between_nodes, !between_nodes);
                self.undo.push((end, Undo::Mend(cluster.world.filter(&links, Filter::OpenConnections))));
            }
            Fault::Terminate { who, down_ms } => {
                let Some(node) = find(*who, cluster).filter(|node| cluster.terminate(*node)) else {
                    return false;
                };
                self.stopping.insert(node, (now, Duration::from_millis(*down_ms)));
            }
            Fault::CutClients => self.cuts.set(self.cuts.get() + 1),
            Fault::SlowSyncs { only: Some(who), sync_ms } => {
                let Some(node) = find(*who, cluster) else { return false };
                cluster.world.set_sync_time(node, *sync_ms);
            }
            Fault::SlowSyncs { only: None, sync_ms } => {
                for node in 0..cluster.nodes() {
                    cluster.world.set_sync_time(node, *sync_ms);
                }
            }
            Fault::LoseNode { who, power } => {
                let Some(node) = find(*who, cluster) else { return false };
                self.lose_node(node, *power, cluster);
            }
            Fault::LoseLinks { shard, mesh, how } => {
                let Some(leader) = cluster.leader_of(*shard) else { return false };
                self.lose_links(leader, *mesh, *how, cluster);
            }
        }
        true
    }

    fn lose_node(&mut self, node: usize, power: bool, cluster: &mut Cluster) {
        if power {
            cluster.world.power_off(node);
        } else {
            cluster.world.kill(node);
        }
        self.went_down(node, cluster.world.now());
        self.lost_nodes.insert(node);
    }

    fn lose_links(&mut self, leader: usize, mesh: Mesh, how: Loss, cluster: &mut Cluster) {
        let nodes = cluster.nodes();
        let name = |rank: usize| cluster.world.nodes[(leader + rank) % nodes].name.clone();
        let pairs = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
        let links =
            pairs.filter(|&(a, b)| a != b && !mesh.connects(a, b)).map(|(a, b)| (name(a), name(b))).collect();
        self.lost_links.push(cluster.world.cut(links, how));
        if let Mesh::LeaderReaches { dead, .. } = mesh {
            for rank in (1..nodes).rev().take(dead) {
                self.lose_node((leader + rank) % nodes, false, cluster);
            }
        }
    }

    /// Whether `node` may be lost permanently, which is allowed only for a minority.
    fn may_lose(&self, node: usize) -> bool {
        self.damaged.is_empty() || self.damaged.contains(&node)
    }

    fn went_down(&mut self, node: usize, now: Duration) {
        // A node that shuts down has been refusing clients for a while.
        if let Some((since, _)) = self.stopping.remove(&node) {
            self.disturbed(since, now);
        }
        self.down_since.entry(node).or_insert(now);
    }

    fn crash(&mut self, node: usize, how: Crash, down: Duration, cluster: &mut Cluster) {
        let now = cluster.world.now();
        self.steps.remove(&node);
        match how {
            Crash::AtStep { step, after, power } => {
                self.steps.extend(power.then_some((node, step)));
                cluster.world.halt(node, Changes::From(step), after, power);
            }
            Crash::Kill => cluster.world.kill(node),
            Crash::Power => cluster.world.power_off(node),
            Crash::KillAtChange(changes) => cluster.world.halt(node, Changes::All, changes, false),
            Crash::KillAtRareChange(changes) => cluster.world.halt(node, Changes::Rare, changes, false),
            Crash::PowerAtChange(changes) => cluster.world.halt(node, Changes::All, changes, true),
            Crash::PowerAtRareChange(changes) => cluster.world.halt(node, Changes::Rare, changes, true),
            Crash::PowerInLongWrite => cluster.world.halt(node, Changes::LongWrite, 0, true),
        }
        if how.is_at_once() {
            self.went_down(node, now);
        }
        self.undo.push((now + Duration::from_millis(how.waits_ms()) + down, Undo::Start(node)));
    }

    fn take_back(&mut self, undo: Undo, cluster: &mut Cluster) {
        let world = &mut cluster.world;
        match undo {
            Undo::Start(node) => {
                if world.is_up(node) {
                    // Cancel a crash that was scheduled for a disk operation which the node never reached.
                    world.nodes[node].disk.call_off_halt();
                    self.ordered.remove(&node);
                } else {
                    self.start(node, cluster);
                }
            }
            Undo::Mend(cut) => world.mend(cut),
            Undo::Resume(node, cut) => world.resume(node, cut),
            Undo::Pause { node, until } => {
                if world.is_up(node) {
                    self.undo.push((until, Undo::Resume(node, world.pause(node))));
                }
            }
            Undo::DiskSpeed(node) => world.set_disk_delay(node, None),
            Undo::DiskSpace(node) => world.nodes[node].disk.set_capacity(world.disk_bytes),
            Undo::Latency => world.set_latency(None),
            Undo::Timeouts => timeouts::end(),
            Undo::Heal => {
                let Some(patient) = self.patient.take() else { return };
                let Episode { node, sickness, .. } = patient.episode;
                patient.heal(world);
                if sickness == Sickness::LostFiles {
                    self.inject(&Fault::Wipe { who: Who::Node(node), down_ms: 0 }, cluster);
                }
            }
            Undo::Rejoin { cut, node, then, how, down } => {
                world.mend(cut);
                self.undo.push((world.now() + then, Undo::Crash { node, how, down }));
            }
            Undo::Crash { node, how, down } => {
                if world.is_up(node) {
                    self.ordered.insert(node, ("install cut".to_owned(), down));
                    self.crash(node, how, down, cluster);
                }
            }
        }
    }

    fn start(&mut self, node: usize, cluster: &mut Cluster) {
        if cluster.machines[node].parked.get() {
            return;
        }
        let now = cluster.world.now();
        if let Some(from) = self.down_since.remove(&node) {
            self.recorder.outage(node, from, now);
        }
        cluster.world.start(node);
    }
}

/// False if there is no such file, or if another node has had such damage: both could lose the same block.
fn damage_blocks(node: usize, what: Damage, cluster: &Cluster) -> bool {
    let mut machines = cluster.machines.iter().enumerate();
    if node >= cluster.nodes() || machines.any(|(index, other)| index != node && other.blocks_damaged.get()) {
        return false;
    }
    let machine = &cluster.world.nodes[node];
    let hit = match what {
        Damage::FlippedBit => machine.disk.flip_a_bit(is_block_file),
        Damage::CutShort => machine.disk.cut_short(is_block_file),
    };
    let Some((path, at)) = hit else { return false };
    cluster.world.trace.line(&machine.name, format_args!("{what:?} in {} at {at}", path.display()));
    cluster.machines[node].blocks_damaged.set(true);
    true
}

fn find(who: Who, cluster: &Cluster) -> Option<usize> {
    match who {
        Who::Leader(shard) => cluster.leader_of(shard),
        Who::Follower(shard) => cluster.follower_of(shard),
        Who::Node(node) => Some(node).filter(|node| *node < cluster.nodes() && cluster.world.is_up(*node)),
    }
}

/// The directed links of a cut.
fn links(cut: Cut, cluster: &Cluster) -> Option<BTreeSet<(String, String)>> {
    let world = &cluster.world;
    Some(match cut {
        Cut::Isolated(who) => world.links_of(find(who, cluster)?, true, true),
        Cut::FromNodes(who) => world.links_of(find(who, cluster)?, true, false),
        Cut::FromClients(who) => world.links_of(find(who, cluster)?, false, true),
        Cut::Mute(who) | Cut::Deaf(who) => {
            let node = find(who, cluster)?;
            let name = &world.nodes[node].name;
            let mut links = world.links_of(node, true, false);
            links.retain(|(from, to)| if matches!(cut, Cut::Mute(_)) { from == name } else { to == name });
            links
        }
        Cut::Bridge(one, other) => {
            let (one, other) = (world.nodes.get(one)?.name.clone(), world.nodes.get(other)?.name.clone());
            BTreeSet::from([(one.clone(), other.clone()), (other, one)])
        }
    })
}
