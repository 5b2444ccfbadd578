//! Keeps this node's health report and its assessment of all nodes up to date. The rules are in `weir_cluster::health`.

use super::files::Files;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::health::{Assessment, Diagnosis, DiskReport, Failure, Rank, Report, Symptom};
use weir_cluster::topology::{Health, Topology, View};
use weir_env::time::{Instant, sleep_until};
use weir_raft::{LinkSpeed, NodeId, Peers, Registry};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A shard that has had no leader for less than this, plus latency, is taken to be electing one.
const ELECTION_MAX: Duration = Duration::from_secs(3);
/// A node counts as cut off after this much silence from most peers, even if slow links have extended its timeouts.
const CUT_OFF_AFTER: Duration = Duration::from_millis(2500);
/// How long status reports that a node was cut off.
const CUT_OFF_SHOWN_FOR: Duration = Duration::from_secs(20);

/// Assesses the health of all nodes.
pub(crate) struct Monitor {
    topology: Topology,
    peers: Peers,
    groups: Registry,
    diagnosis: Diagnosis,
    /// When each shard last had a leader that this node could use.
    led_at: BTreeMap<ShardId, Instant>,
    /// When each node was last cut off or down. For this node, when it last could not call a majority.
    away_at: BTreeMap<NodeId, Instant>,
    has_lost_files: bool,
}

impl Monitor {
    pub(crate) fn new(topology: Topology, peers: Peers, groups: Registry) -> Monitor {
        Monitor {
            topology,
            peers,
            groups,
            diagnosis: Diagnosis::default(),
            led_at: BTreeMap::new(),
            away_at: BTreeMap::new(),
            has_lost_files: false,
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self, files: Files) {
        let mut lost = pin!(files.lost(self.peers.clone()));
        loop {
            self.check();
            tokio::select! {
                biased;
                () = &mut lost, if !self.has_lost_files => self.has_lost_files = true,
                () = self.topology.heard_of_lost_files() => {}
                () = sleep_until(self.peers.next_tick(CHECK_INTERVAL)) => {}
            }
        }
    }

    fn check(&mut self) {
        let (view, now, latency) = (self.topology.view(), Instant::now(), self.peers.extra_latency());
        self.topology.set_health_report(view.me, Some(self.measure(&view)));
        if self.peers.take_new_timeout() {
            // Announcements decide whether a peer is reachable, so the next ones should not wait for their turn.
            self.topology.touch();
        }
        self.record_failed_leaders(&view, now);
        let evidence = self.topology.evidence(&view.map, latency);
        let symptoms = self.diagnosis.update(&evidence, latency, now);
        if self.diagnosis.has_network_changed(&evidence, view.me, now) {
            tracing::info!("round trips to peers have grown; treating them as normal from now on");
            self.peers.forget_link_speeds();
        }
        self.peers.set_nodes_without_files(evidence.without_files.clone());
        log_changes(&view, &symptoms);

        let members: Vec<NodeId> = view.map.nodes.iter().map(|node| node.number).collect();
        // A node that is cut off blames itself.
        let is_connected = view.reaches_majority(&members);
        let silent = members.iter().filter(|node| self.topology.silence(**node) > Some(CUT_OFF_AFTER));
        let is_cut_off = !is_connected || silent.count() * 2 >= members.len();
        let is_overdue = |node| evidence.reports.get(&view.me).is_some_and(|own| own.overdue.contains(&node));
        let is_away = |node: NodeId| {
            if is_cut_off { node == view.me } else { !view.reachable(node) || is_overdue(node) }
        };
        self.away_at.extend(members.iter().filter(|node| is_away(**node)).map(|node| (*node, now)));
        self.away_at.retain(|_, at| now < *at + CUT_OFF_SHOWN_FOR);
        // A node that has restarted does not say that it was cut off. One whose peers were down does, but they did not see it.
        let says_so = |node: &NodeId| {
            *node != view.me && evidence.reports.get(node).is_some_and(|report| report.was_cut_off)
        };
        let recently_cut_off = self.away_at.keys().copied().filter(says_so).collect();
        let on_probation = self.topology.with_failures(|failures| {
            for node in members.iter().copied().filter(|node| is_away(*node) || symptoms.contains_key(node)) {
                failures.restart_probation(node, now);
            }
            members.iter().copied().filter(|node| !failures.probation_left(*node, now).is_zero()).collect()
        });

        for shard in view.map.shards.iter().filter(|shard| view.live_leader(shard.id).is_some()) {
            self.led_at.insert(shard.id, now);
        }
        self.led_at.retain(|_, at| now < *at + ELECTION_MAX + latency * 8);
        let recently_led = self.led_at.keys().copied().collect();
        self.topology.set_assessment(Assessment { symptoms, on_probation, recently_cut_off, recently_led });
        let view = self.topology.view();
        self.peers.set_reluctant(view.rank(view.me) > Rank::Fit || !is_connected);
        self.distrust_sick_leaders(&view);
    }

    /// A sick leader hands over by itself, but it may be the last to learn of its sickness, and its messages may get lost.
    fn distrust_sick_leaders(&self, view: &View) {
        for group in self.groups.all() {
            let shard = ShardId::of(group.id()).and_then(|id| view.map.shard(id));
            let is_fit = |node: &NodeId| {
                view.rank(*node) == Rank::Fit
                    && shard.map_or_else(
                        || view.reachable(*node),
                        |shard| view.health(shard, *node) == Health::Online,
                    )
            };
            let status = group.status();
            let leader = {
                let status = status.borrow();
                status.leader.filter(|node| view.symptom(*node).is_some() && status.voters.iter().any(is_fit))
            };
            group.distrust(leader);
        }
    }

    fn measure(&self, view: &View) -> Report {
        let others = view.map.nodes.iter().map(|node| node.number).filter(|node| *node != view.me);
        let links = others.map(|node| (node, self.peers.link_speed(node)));
        Report {
            late_links: links.filter(|(_, speed)| *speed != LinkSpeed::Normal).collect(),
            was_cut_off: self.away_at.contains_key(&view.me),
            is_busy: self.peers.is_busy(),
            // On a full disk, writes wait for space.
            disk: if view.space_low(view.me) {
                DiskReport::default()
            } else {
                self.peers.disk_speed().into()
            },
            has_lost_files: self.has_lost_files,
            ..Report::default()
        }
    }

    /// Only the winner of an election records the failure, so a node that is cut off cannot blame the others.
    fn record_failed_leaders(&self, view: &View, now: Instant) {
        for failed in self.groups.all().iter().filter_map(|group| group.take_failed_leader()) {
            if view.map.node(failed.node).is_some() {
                let failure = if failed.has_disconnected { Failure::Crash } else { Failure::Stall };
                self.topology.with_failures(|failures| failures.add(failed.node, failure, now));
                self.topology.touch();
            }
        }
    }
}

fn log_changes(view: &View, symptoms: &BTreeMap<NodeId, Symptom>) {
    for node in &view.map.nodes {
        let (before, now) =
            (view.symptom(node.number).map(Symptom::name), symptoms.get(&node.number).map(Symptom::name));
        match now {
            _ if now == before => {}
            Some(symptom) => tracing::warn!(node = ?node.name, symptom, "node is sick; see `weir status`"),
            None => tracing::info!(node = ?node.name, symptom = before, "node no longer shows its symptom"),
        }
    }
}
