//! This node's current view of the cluster: the cluster map, plus soft state such as each shard's leader and which
//! peers are reachable. Readers take an immutable [`View`], and each change creates a new one.
//!
//! Soft state comes from this node's own Raft groups and from what peers announce each second and on change.
//! For each shard the highest term wins, so an old announcement cannot bring back a deposed leader.

use crate::health::links::Link;
use crate::health::{Assessment, Evidence, Failures, Rank, Report, Symptom};
use crate::ids::ShardId;
use crate::level::Feature;
use crate::map::{ClusterMap, NodeEntry, ShardEntry};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use weir_env::time::{Duration, Instant};
use weir_raft::NodeId;
use weir_stream::{SLOT_COUNT, Slot};

/// Who leads a shard, as far as this node has heard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Leadership {
    /// Highest term heard of.
    pub term: u64,
    /// Its leader; `None` while an election is on.
    pub leader: Option<NodeId>,
    /// Whether the leader has reported that it can serve. It cannot if it is not ready or has no quorum. `None` until
    /// it has reported.
    pub serving: Option<bool>,
}

/// What a node reports about one of its replicas. Part of the announcement's wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaReport {
    /// The last applied log index.
    pub applied: u64,
    /// Whether it keeps up with its leader.
    pub caught_up: bool,
}

/// The running replicas of one node.
pub type ReplicaReports = BTreeMap<ShardId, ReplicaReport>;

/// A node's memory limit and usage. Part of the announcement's wire format.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct MemoryReport {
    /// The setting; 0 = no limit.
    pub maxmemory: u64,
    /// How far pinned memory may exceed `maxmemory`.
    pub reserve_bytes: u64,
    /// The running replicas.
    pub replicas: BTreeMap<ShardId, ReplicaMemory>,
    /// The part of their memory that leaders would free by sealing. It is sent in a later part of the announcement.
    #[serde(skip)]
    pub sealable_bytes: u64,
}

/// The pinned memory of one replica.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaMemory {
    /// Users' data.
    pub data_bytes: u64,
    /// Pending entries, error texts and indexes.
    pub bookkeeping_bytes: u64,
    /// The number of consumer groups.
    pub groups: u64,
}

/// The ports on which a node appears as a replica; 0 = none. Part of the announcement's wire format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaPorts {
    /// `replica-port`.
    pub plaintext: u16,
    /// `tls-replica-port`.
    pub tls: u16,
}

/// A node's advertised ports for clients without cluster support; 0 = none. Part of the announcement's wire format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PlainPorts {
    /// `plain-port`.
    pub plain: u16,
    /// `sentinel-port`.
    pub sentinel: u16,
    /// `plain-port-tls`.
    pub tls: bool,
    /// `plain-database`.
    pub database: u8,
}

/// The state of a replica as clients see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The leader, or a voter that has caught up.
    Online,
    /// Starting, catching up, or still being added.
    Loading,
    /// Its node is unreachable.
    Failed,
}

/// An immutable, consistent view of the cluster. Taking one is cheap.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// This node.
    pub me: NodeId,
    /// The agreed map.
    pub map: Arc<ClusterMap>,
    slots: Arc<Vec<u16>>,
    leaders: BTreeMap<ShardId, Leadership>,
    /// The peers to which this node's calls fail.
    unreachable: BTreeSet<NodeId>,
    /// Those of them from which nothing arrives either.
    silent: BTreeSet<NodeId>,
    assessment: Arc<Assessment>,
    /// The nodes with a full disk, and how much of its reserve each has used.
    space_low: BTreeMap<NodeId, u8>,
    reports: BTreeMap<NodeId, Arc<ReplicaReports>>,
    memory: BTreeMap<NodeId, Arc<MemoryReport>>,
    replica_ports: BTreeMap<NodeId, ReplicaPorts>,
    plain_ports: BTreeMap<NodeId, PlainPorts>,
}

const NO_SHARD: u16 = u16::MAX;

impl View {
    /// The shard that owns `slot`; `None` before the map is known, or when nobody owns it.
    pub fn shard_of(&self, slot: Slot) -> Option<&ShardEntry> {
        let at = *self.slots.get(usize::from(slot.0))?;
        self.map.shards.get(usize::from(at))
    }

    /// What was heard about who leads `shard`.
    pub fn leadership(&self, shard: ShardId) -> Leadership {
        self.leaders.get(&shard).copied().unwrap_or_default()
    }

    /// The leader of `shard`, whether or not it is reachable.
    pub fn leader(&self, shard: ShardId) -> Option<&NodeEntry> {
        self.map.node(self.leadership(shard).leader?)
    }

    /// The leader of `shard` if, as far as is known, this node can call it and it has a quorum.
    pub fn live_leader(&self, shard: ShardId) -> Option<&NodeEntry> {
        self.leader_for_clients(shard).filter(|node| self.reachable(node.number))
    }

    /// The leader of `shard` if it is running and has a quorum. Clients may reach it even if this node cannot.
    #[doc(hidden)]
    pub fn leader_for_clients(&self, shard: ShardId) -> Option<&NodeEntry> {
        let leadership = self.leadership(shard);
        self.leader(shard).filter(|node| leadership.serving != Some(false) && self.is_running(node.number))
    }

    /// False if this node's calls to `node` fail, or `node` was removed.
    pub fn reachable(&self, node: NodeId) -> bool {
        !self.unreachable.contains(&node) && !self.map.is_removed(node)
    }

    /// Whether `node` is reachable, or at least calls this node.
    #[doc(hidden)]
    pub fn is_running(&self, node: NodeId) -> bool {
        !self.silent.contains(&node) && !self.map.is_removed(node)
    }

    /// Whether most of `nodes` are reachable, counting this node.
    #[doc(hidden)]
    pub fn reaches_majority(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().filter(|node| self.reachable(**node)).count() * 2 > nodes.len()
    }

    /// The health of all nodes.
    #[doc(hidden)]
    pub fn assessment(&self) -> &Assessment {
        &self.assessment
    }

    /// What is wrong with `node`, if it is running but sick.
    #[doc(hidden)]
    pub fn symptom(&self, node: NodeId) -> Option<&Symptom> {
        self.assessment.symptoms.get(&node)
    }

    /// How well `node` is suited to lead.
    #[doc(hidden)]
    pub fn rank(&self, node: NodeId) -> Rank {
        let reasons = [
            self.assessment.on_probation.contains(&node).then_some(Rank::OnProbation),
            self.map.is_no_lead(node).then_some(Rank::NoLead),
            self.space_low(node).then_some(Rank::DiskFull),
            self.symptom(node).map(Symptom::rank),
        ];
        reasons.into_iter().flatten().max().unwrap_or(Rank::Fit)
    }

    /// The latest report of `node`. `None` before the first, and for release 0.1.0, which sends none.
    pub fn reports(&self, node: NodeId) -> Option<&ReplicaReports> {
        self.reports.get(&node).map(|reports| &**reports)
    }

    /// This node's latest memory report, if it has `maxmemory`.
    #[doc(hidden)]
    pub fn own_memory(&self) -> Option<&MemoryReport> {
        self.memory.get(&self.me).map(|report| &**report)
    }

    /// The latest memory reports of the other nodes that have `maxmemory`.
    #[doc(hidden)]
    pub fn peers_memory(&self) -> impl Iterator<Item = (NodeId, &MemoryReport)> {
        self.memory.iter().filter(|(node, _)| **node != self.me).map(|(node, report)| (*node, &**report))
    }

    /// The pinned memory that `node` has yet to receive for the replicas that are moving to it.
    #[doc(hidden)]
    pub fn arriving_bytes(&self, node: NodeId) -> u64 {
        let held = |node: NodeId, shard: ShardId| {
            let replica = self.memory.get(&node).and_then(|report| report.replicas.get(&shard));
            replica.map_or(0, |replica| replica.data_bytes + replica.bookkeeping_bytes)
        };
        let moving = self.map.shards.iter().filter(|shard| self.map.moving(shard.id.group()).is_some());
        let arriving =
            moving.filter(|shard| !shard.replicas.contains(&node) && self.map.holds(node, shard.id.group()));
        let missing = |shard: ShardId| {
            self.live_leader(shard)
                .map_or(0, |leader| held(leader.number, shard).saturating_sub(held(node, shard)))
        };
        arriving.map(|shard| missing(shard.id)).sum()
    }

    /// The replica ports of `node`, if it has announced any and the format level allows them.
    pub fn replica_ports(&self, node: NodeId) -> Option<ReplicaPorts> {
        self.replica_ports.get(&node).copied().filter(|_| self.map.level().has(Feature::ReplicaPorts))
    }

    /// The plain and Sentinel ports that `node` has announced.
    pub fn plain_ports(&self, node: NodeId) -> PlainPorts {
        self.plain_ports.get(&node).copied().unwrap_or_default()
    }

    /// The plain port of `node`, if a client of this node's plain port could switch to it now.
    pub fn usable_plain_port(&self, node: NodeId) -> Option<u16> {
        let (ports, own) = (self.plain_ports(node), self.plain_ports(self.me));
        (ports.plain != 0 && (ports.tls, ports.database) == (own.tls, own.database) && self.reachable(node))
            .then_some(ports.plain)
    }

    /// The nodes that have a replica of `shard` or are getting one: the leader, the other voters, then the rest.
    pub fn holders(&self, shard: &ShardEntry) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(self.leader(shard.id).map(|leader| leader.number));
        let arriving = self.map.moving(shard.id.group()).into_iter().flat_map(|moving| &moving.holders);
        for node in shard.replicas.iter().chain(arriving) {
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        nodes
    }

    /// The health of the replica of `shard` on `node`.
    pub fn health(&self, shard: &ShardEntry, node: NodeId) -> Health {
        let caught_up = |reports: &ReplicaReports| reports.get(&shard.id).is_some_and(|r| r.caught_up);
        let follows = shard.replicas.contains(&node) && self.reports(node).is_none_or(caught_up);
        if !self.reachable(node) {
            Health::Failed
        } else if follows || self.leadership(shard.id).leader == Some(node) {
            Health::Online
        } else {
            Health::Loading
        }
    }

    /// Whether the node's disk is full except for its reserve. Such a node should not lead any shard.
    pub fn space_low(&self, node: NodeId) -> bool {
        self.space_low.contains_key(&node)
    }

    /// How many parts of its disk reserve the node has used, or `None` if its disk is not full.
    #[doc(hidden)]
    pub fn disk_reserve_used(&self, node: NodeId) -> Option<u8> {
        self.space_low.get(&node).copied()
    }

    /// Shards that `node` leads, by number.
    pub fn led_by(&self, node: NodeId) -> impl Iterator<Item = &ShardEntry> {
        self.map.shards.iter().filter(move |s| self.leadership(s.id).leader == Some(node))
    }

    /// Whether every slot has an owner whose leader says that it serves.
    pub fn all_served(&self) -> bool {
        let served =
            |s: &ShardEntry| self.leadership(s.id).serving == Some(true) && self.live_leader(s.id).is_some();
        !self.map.shards.is_empty()
            && self.slots.iter().all(|at| *at != NO_SHARD)
            && self.map.shards.iter().filter(|shard| !shard.slots.is_empty()).all(served)
    }
}

/// The current [`View`] and the only ways to change it. Cheap to clone.
#[derive(Clone)]
pub struct Topology(Arc<Inner>);

struct Inner {
    view: RwLock<Arc<View>>,
    /// Locked before `view` by changes that depend on its contents.
    soft: Mutex<Soft>,
    version: watch::Sender<u64>,
    heard_of_lost_files: Notify,
    heard_of_memory: Notify,
}

#[derive(Default)]
struct Soft {
    links: BTreeMap<NodeId, Link>,
    /// The last health report of each node, including this one, and when it arrived.
    health: BTreeMap<NodeId, (Report, Instant)>,
    failures: Failures,
}

/// A peer's health report counts for this long, plus the latency of its link.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

impl Topology {
    /// Creates a topology that knows nothing about the cluster yet.
    pub fn new(me: NodeId) -> Self {
        let view = RwLock::new(Arc::new(View { me, ..View::default() }));
        Topology(Arc::new(Inner {
            view,
            soft: Mutex::default(),
            version: watch::channel(0).0,
            heard_of_lost_files: Notify::new(),
            heard_of_memory: Notify::new(),
        }))
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        self.0.view.read().clone()
    }

    /// The agreed map.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.0.view.read().map.clone()
    }

    /// Returns a receiver that is notified of each change.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.0.version.subscribe()
    }

    /// Takes a newer map, and forgets the nodes that it has removed.
    pub fn set_map(&self, map: Arc<ClusterMap>) {
        let mut slots = vec![NO_SHARD; usize::from(SLOT_COUNT)];
        for (at, shard) in map.shards.iter().enumerate() {
            for range in &shard.slots {
                slots[usize::from(range.first.0)..=usize::from(range.last.0)].fill(at as u16);
            }
        }
        let mut soft = self.0.soft.lock();
        soft.links.retain(|node, _| !map.is_removed(*node));
        soft.health.retain(|node, _| !map.is_removed(*node));
        soft.failures.retain(|node| !map.is_removed(node));
        self.update(|view| {
            view.unreachable.retain(|node| !map.is_removed(*node));
            view.silent.retain(|node| !map.is_removed(*node));
            view.space_low.retain(|node, _| !map.is_removed(*node));
            view.reports.retain(|node, _| !map.is_removed(*node));
            view.memory.retain(|node, _| !map.is_removed(*node));
            view.replica_ports.retain(|node, _| !map.is_removed(*node));
            view.plain_ports.retain(|node, _| !map.is_removed(*node));
            view.leaders.retain(|shard, _| map.shard(*shard).is_some() || *shard >= map.next_shard());
            view.map = map;
            view.slots = Arc::new(slots);
        });
    }

    /// Records a report from the node `reporter` about the leader of `shard`. Reports of older terms are ignored. Only
    /// the leader itself is trusted on whether it can serve.
    pub fn observe(&self, shard: ShardId, heard: Leadership, reporter: NodeId) {
        let _soft = self.0.soft.lock();
        let known = self.0.view.read().leadership(shard);
        let mut next = heard;
        if heard.leader != Some(reporter) {
            next.serving =
                if heard.term == known.term && heard.leader == known.leader { known.serving } else { None };
        }
        let newer = heard.term > known.term;
        let fuller = heard.term == known.term && heard.leader.is_some();
        if (newer || fuller) && next != known {
            self.update(|view| {
                view.leaders.insert(shard, next);
            });
        }
    }

    /// Records that a peer replied to a call.
    pub fn heard_from(&self, node: NodeId) {
        self.replied_after(node, Duration::ZERO);
    }

    /// Like [`Topology::heard_from`], with the duration of the call.
    #[doc(hidden)]
    pub fn replied_after(&self, node: NodeId, round_trip: Duration) {
        self.change_link(node, |link, now| link.replied(now, round_trip));
    }

    /// Records a call from a peer. That does not show that this node can call the peer.
    #[doc(hidden)]
    pub fn called_by(&self, node: NodeId) {
        self.change_link(node, Link::called);
    }

    /// Records that a call to a peer failed.
    pub fn missed(&self, node: NodeId) {
        self.change_link(node, Link::missed);
    }

    fn change_link(&self, node: NodeId, change: impl FnOnce(&mut Link, Instant)) {
        let mut soft = self.0.soft.lock();
        let view = self.view();
        if view.map.is_removed(node) {
            return;
        }
        let link = soft.links.entry(node).or_default();
        change(link, Instant::now());
        let (is_reachable, is_running) = (link.unreachable_since().is_none(), link.silent_since().is_none());
        if is_reachable == view.reachable(node) && is_running == view.is_running(node) {
            return;
        }
        if is_reachable && !view.reachable(node) {
            tracing::info!(peer = self.name_of(node), "peer is reachable again");
        } else if !is_reachable && view.reachable(node) {
            tracing::warn!(peer = self.name_of(node), "peer stopped responding");
        }
        self.update(|view| {
            for (nodes, is_well) in [(&mut view.unreachable, is_reachable), (&mut view.silent, is_running)] {
                if is_well {
                    nodes.remove(&node);
                } else {
                    nodes.insert(node);
                }
            }
        });
    }

    /// The time since a peer last replied or called, less the delay of its link. `None` if it never has.
    #[doc(hidden)]
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        let soft = self.0.soft.lock();
        let link = soft.links.get(&node)?;
        Some(link.heard_at?.elapsed().saturating_sub(link.delay()))
    }

    /// Stores a node's health report. Signals a change only if this node has news for its peers.
    #[doc(hidden)]
    pub fn set_health_report(&self, node: NodeId, report: Option<Report>) {
        let mut soft = self.0.soft.lock();
        let Some(report) = report else {
            soft.health.remove(&node);
            return;
        };
        let is_news = soft.health.get(&node).is_some_and(|(before, _)| report.is_news(before));
        let is_about_files = report.has_lost_files || !report.peers_without_files.is_empty();
        if is_about_files && node != self.view().me {
            self.0.heard_of_lost_files.notify_one();
        }
        soft.health.insert(node, (report, Instant::now()));
        if is_news && node == self.view().me {
            self.touch();
        }
    }

    /// Returns when a peer has reported lost files since the last call. Only one task may wait for that.
    #[doc(hidden)]
    pub async fn heard_of_lost_files(&self) {
        self.0.heard_of_lost_files.notified().await;
    }

    /// This node's health report, with the current state of its calls.
    #[doc(hidden)]
    pub fn own_health_report(&self) -> Report {
        let (soft, view) = (self.0.soft.lock(), self.view());
        let stored = soft.health.get(&view.me).map(|(report, _)| report.clone());
        let lost =
            soft.health.iter().filter(|(node, (report, _))| report.has_lost_files && **node != view.me);
        let peers_without_files = lost.map(|(node, _)| *node).collect();
        let overdue = soft
            .links
            .iter()
            .filter(|(_, link)| link.is_overdue(Instant::now()))
            .map(|(node, _)| *node)
            .collect();
        Report {
            cannot_call: view.unreachable.clone(),
            overdue,
            peers_without_files,
            ..stored.unwrap_or_default()
        }
    }

    /// What this node knows about the health of the nodes in `map`. `latency` is the extra time that a message may take.
    #[doc(hidden)]
    pub fn evidence<'m>(&self, map: &'m ClusterMap, latency: Duration) -> Evidence<'m> {
        let own = self.own_health_report();
        let (soft, view) = (self.0.soft.lock(), self.view());
        let members = map.nodes.iter().map(|node| node.number);
        let heard: BTreeSet<NodeId> = members.filter(|node| view.is_running(*node)).collect();
        let mut evidence = Evidence { map, heard, reports: BTreeMap::new(), without_files: BTreeSet::new() };
        for (node, (report, at)) in &soft.health {
            if evidence.heard.contains(node) && at.elapsed() < REPORT_AGE_MAX + latency * 4 {
                evidence.reports.insert(*node, report.clone());
            }
            if report.has_lost_files {
                evidence.without_files.insert(*node);
            }
            // A node's own word counts, unless it has been silent since.
            let denies = |peer: &NodeId| {
                soft.health.get(peer).is_some_and(|(_, own_at)| own_at > at || evidence.heard.contains(peer))
            };
            let hearsay =
                report.peers_without_files.iter().filter(|peer| map.node(**peer).is_some() && !denies(peer));
            evidence.without_files.extend(hearsay.copied().collect::<Vec<_>>());
        }
        evidence.reports.insert(view.me, own);
        evidence
    }

    /// Reads or changes the nodes' records of failures.
    #[doc(hidden)]
    pub fn with_failures<R>(&self, access: impl FnOnce(&mut Failures) -> R) -> R {
        access(&mut self.0.soft.lock().failures)
    }

    /// Publishes the health of all nodes.
    #[doc(hidden)]
    pub fn set_assessment(&self, assessment: Assessment) {
        if *self.view().assessment != assessment {
            self.update(|view| view.assessment = Arc::new(assessment));
        }
    }

    /// Records whether the node's disk is full except for its reserve.
    pub fn set_space_low(&self, node: NodeId, low: bool) {
        self.set_disk_reserve_used(node, low.then_some(u8::MAX));
    }

    /// Sets [`View::disk_reserve_used`]. [`Self::set_space_low`] assumes that all of the reserve is used.
    #[doc(hidden)]
    pub fn set_disk_reserve_used(&self, node: NodeId, parts: Option<u8>) {
        if self.0.view.read().disk_reserve_used(node) != parts {
            self.update(|view| {
                view.space_low.remove(&node);
                view.space_low.extend(parts.map(|parts| (node, parts)));
            });
        }
    }

    /// Stores a node's report. Does not signal a change: indexes move with every write, and routing ignores them.
    pub fn set_reports(&self, node: NodeId, reports: Option<ReplicaReports>) {
        let mut view = self.0.view.write();
        if view.reports(node) != reports.as_ref() {
            let all = &mut Arc::make_mut(&mut view).reports;
            match reports {
                Some(reports) => all.insert(node, Arc::new(reports)),
                None => all.remove(&node),
            };
        }
    }

    /// Stores a node's memory report. Does not signal a change: routing ignores it.
    #[doc(hidden)]
    pub fn set_memory(&self, node: NodeId, report: Option<MemoryReport>) {
        let mut view = self.0.view.write();
        if view.memory.get(&node).map(|known| &**known) != report.as_ref() {
            let all = &mut Arc::make_mut(&mut view).memory;
            match report {
                Some(report) => all.insert(node, Arc::new(report)),
                None => all.remove(&node),
            };
            if node != view.me {
                self.0.heard_of_memory.notify_one();
            }
        }
    }

    /// Returns when a peer's memory report has changed since the last call. Only one task may wait for that.
    #[doc(hidden)]
    pub async fn heard_of_memory(&self) {
        self.0.heard_of_memory.notified().await;
    }

    /// Stores a node's replica ports. Does not signal a change: routing ignores them.
    pub fn set_replica_ports(&self, node: NodeId, ports: ReplicaPorts) {
        let mut view = self.0.view.write();
        if view.replica_ports.get(&node).copied().unwrap_or_default() != ports {
            let all = &mut Arc::make_mut(&mut view).replica_ports;
            match ports == ReplicaPorts::default() {
                true => all.remove(&node),
                false => all.insert(node, ports),
            };
        }
    }

    /// Stores a node's plain and Sentinel ports.
    pub fn set_plain_ports(&self, node: NodeId, ports: PlainPorts) {
        if self.0.view.read().plain_ports(node) != ports {
            self.update(|view| _ = view.plain_ports.insert(node, ports));
        }
    }

    /// When a peer last replied or called.
    #[doc(hidden)]
    pub fn heard_at(&self, node: NodeId) -> Option<Instant> {
        self.0.soft.lock().links.get(&node)?.heard_at
    }

    /// When a peer last called.
    #[doc(hidden)]
    pub fn called_at(&self, node: NodeId) -> Option<Instant> {
        self.0.soft.lock().links.get(&node)?.called_at
    }

    /// The time since calls to a member began to fail, with no call from it either. `None` while it seems to run.
    pub fn unreachable_for(&self, node: NodeId) -> Option<Duration> {
        Some(self.0.soft.lock().links.get(&node)?.silent_since()?.elapsed())
    }

    /// The time since calls to a member began to fail. `None` while it is reachable.
    #[doc(hidden)]
    pub fn calls_failing_for(&self, node: NodeId) -> Option<Duration> {
        Some(self.0.soft.lock().links.get(&node)?.unreachable_since()?.elapsed())
    }

    fn name_of(&self, node: NodeId) -> String {
        let map = self.map();
        map.node(node).map_or_else(|| node.to_string(), |entry| entry.name.clone())
    }

    /// Signals a change although the view is the same, for example because a local shard has begun to serve.
    pub fn touch(&self) {
        self.0.version.send_modify(|v| *v += 1);
    }

    fn update(&self, change: impl FnOnce(&mut View)) {
        change(Arc::make_mut(&mut self.0.view.write()));
        self.touch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::membership::Edit;

    fn at(term: u64, leader: Option<NodeId>) -> Leadership {
        Leadership { term, leader, serving: None }
    }

    #[test]
    fn the_highest_term_wins_and_an_old_leader_does_not_come_back() {
        let topology = Topology::new(1);
        let shard = ShardId(0);
        let hear = |heard| topology.observe(shard, heard, 9);
        let known = || topology.view().leadership(shard);
        hear(at(3, Some(2)));
        hear(at(2, Some(1)));
        assert_eq!(known(), at(3, Some(2)));
        hear(at(4, None));
        assert_eq!(known().leader, None);
        hear(at(3, Some(2)));
        assert_eq!(known().leader, None);
        hear(at(4, Some(3)));
        hear(at(4, None));
        assert_eq!(known().leader, Some(3));
    }

    #[test]
    fn only_a_leader_reports_whether_it_serves_and_only_for_its_term() {
        let topology = Topology::new(1);
        let shard = ShardId(0);
        let says = |term, serving, reporter| {
            topology.observe(shard, Leadership { term, leader: Some(2), serving }, reporter);
            topology.view().leadership(shard).serving
        };
        assert_eq!(says(1, Some(true), 3), None);
        assert_eq!(says(1, Some(false), 2), Some(false));
        assert_eq!(says(1, Some(true), 3), Some(false));
        assert_eq!(says(2, Some(true), 3), None);
        assert_eq!(says(2, Some(true), 2), Some(true));
    }

    #[test]
    fn a_peer_is_unreachable_after_two_failures_until_its_next_reply() {
        let topology = Topology::new(1);
        topology.missed(2);
        assert!(topology.view().reachable(2));
        topology.missed(2);
        assert!(!topology.view().reachable(2));
        topology.heard_from(2);
        assert!(topology.view().reachable(2));
    }

    #[test]
    fn an_outage_is_timed_until_the_peer_responds_or_is_removed() {
        let topology = Topology::new(1);
        for node in [2, 7] {
            topology.missed(node);
            assert_eq!(topology.unreachable_for(node), None);
            topology.missed(node);
            assert!(topology.unreachable_for(node).is_some());
        }
        topology.heard_from(2);
        assert_eq!(topology.unreachable_for(2), None);

        topology.set_space_low(7, true);
        let mut map = ClusterMap::default();
        map.edit(Edit::put(NodeEntry { number: 7, ..NodeEntry::default() }));
        map.edit(Edit::RemoveNode(7));
        topology.set_map(Arc::new(map));
        assert_eq!(topology.unreachable_for(7), None);
        assert!(!topology.view().reachable(7) && !topology.view().space_low(7));
    }
}
