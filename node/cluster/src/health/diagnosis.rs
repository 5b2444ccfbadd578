//! Compares the nodes' reports, and names the symptoms that have lasted.
//!
//! Slowness is always relative: a node is slow only if its peers are not. Nodes that are down have no symptoms.

use super::report::Report;
use super::symptom::Symptom;
use crate::map::ClusterMap;
use std::collections::{BTreeMap, BTreeSet};
use weir_env::time::{Duration, Instant};
use weir_raft::{LinkSpeed, NodeId};

/// A disk is slow if its fastest write takes this much longer than [`DISK_FACTOR`] times the slowest of its peers.
const DISK_MARGIN_MS: u64 = 100;
const DISK_FACTOR: u64 = 3;
/// A disk hangs if writes have waited this much longer than that.
const HUNG_MARGIN_MS: u64 = 2000;
/// A peer that has just restarted or returned may need this long to be called.
const ONE_WAY_AFTER: Duration = Duration::from_millis(300);
/// Late replies are announced at once, so the other links have had their say by then.
const SLOW_REPLIES_AFTER: Duration = Duration::from_millis(500);
/// For this long after a node was slow, its links say nothing about their other ends.
const LATE_REPLIES_COUNT_FOR: Duration = Duration::from_secs(10);
/// A network that has been slower for this long, through the fault of no node, is the new normal.
const NETWORK_CHANGED_AFTER: Duration = Duration::from_secs(20);
/// The nodes notice the same event up to this far apart, because they call each other once a second.
const SKEW: Duration = Duration::from_millis(1200);
/// A node that was down gets this long to connect to all its peers again.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// What one node knows at one moment.
pub struct Evidence<'a> {
    /// The cluster map.
    pub map: &'a ClusterMap,
    /// The node itself, and the peers that have lately called it or replied to it.
    pub heard: BTreeSet<NodeId>,
    /// The reports of those nodes. Releases before 0.1.5 send none.
    pub reports: BTreeMap<NodeId, Report>,
    /// The nodes whose last report, however old, said that their files are gone. It may have gone to a peer.
    pub without_files: BTreeSet<NodeId>,
}

impl Evidence<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        self.heard.contains(&node) || self.reports.values().any(|report| !report.cannot_call.contains(&node))
    }

    fn cannot_call(&self, from: NodeId, to: NodeId) -> bool {
        self.reports.get(&from).is_some_and(|report| report.cannot_call.contains(&to))
    }

    fn is_cut(&self, a: NodeId, b: NodeId) -> bool {
        self.cannot_call(a, b) || self.cannot_call(b, a)
    }

    fn is_overdue(&self, from: NodeId, to: NodeId) -> bool {
        self.reports.get(&from).is_some_and(|report| report.overdue.contains(&to))
    }

    /// Whether the link between `node` and `peer` is cut, and `peer` is not more likely to be the cause.
    fn has_broken_link(&self, node: NodeId, peer: NodeId, up: &[NodeId]) -> bool {
        let others = || up.iter().copied().filter(|other| ![node, peer].contains(other));
        let is_down = |a, b| self.is_cut(a, b) || self.is_overdue(a, b) || self.is_overdue(b, a);
        // Without such a witness, one end may be cut off entirely.
        let is_witness =
            |other| self.reports.contains_key(&other) && !is_down(other, node) && !is_down(other, peer);
        let troubles = |end| {
            others()
                .filter(|other| is_down(end, *other) || self.speed(end, *other) == LinkSpeed::Slow)
                .count()
        };
        self.is_cut(node, peer) && others().any(is_witness) && troubles(node) >= troubles(peer)
    }

    fn one_way(&self, node: NodeId, up: &[NodeId]) -> Option<Symptom> {
        let peers = || up.iter().copied().filter(move |peer| *peer != node);
        let cut = peers().filter(|peer| self.is_cut(node, *peer)).count();
        // With one link cut, either end may be at fault.
        (self.heard.contains(&node) && cut > 1 && cut * 2 > peers().count()).then(|| Symptom::OneWay {
            cannot_call: peers().filter(|peer| self.cannot_call(node, *peer)).collect(),
            not_called_by: peers().filter(|peer| self.cannot_call(*peer, node)).collect(),
        })
    }

    /// Compares the disk of `node` with those that store the same shards.
    fn disk(&self, node: NodeId) -> Option<Symptom> {
        let own = self.reports.get(&node)?.disk;
        let shards = self.map.shards.iter().filter(|shard| shard.replicas.contains(&node));
        let peers = shards.flat_map(|shard| &shard.replicas).filter(|peer| **peer != node);
        let disks = peers.filter_map(|peer| Some(self.reports.get(peer)?.disk));
        let normal_ms =
            disks.map(|disk| disk.slowest_ms.max(disk.waiting_ms)).max()?.saturating_mul(DISK_FACTOR);
        if own.waiting_ms > normal_ms.saturating_add(HUNG_MARGIN_MS) {
            return Some(Symptom::HungDisk);
        }
        (own.fastest_ms > normal_ms.saturating_add(DISK_MARGIN_MS)).then_some(Symptom::SlowDisk)
    }

    /// The worse of the two ends' views of a link.
    fn speed(&self, a: NodeId, b: NodeId) -> LinkSpeed {
        let seen = |from, to| self.reports.get(&from).and_then(|report| report.late_links.get(&to)).copied();
        seen(a, b).max(seen(b, a)).unwrap_or_default()
    }

    /// Whether half of the links of `node` are slow, and at least two, while over two thirds of the others are normal.
    /// If it `was_slow`, doubtful links count against it, so that the symptom does not come and go.
    fn replies_slowly(&self, node: NodeId, nodes: &[NodeId], was_slow: bool) -> bool {
        let own_limit = if was_slow { LinkSpeed::Doubtful } else { LinkSpeed::Slow };
        let bad = if was_slow { LinkSpeed::Slow } else { LinkSpeed::Doubtful };
        // The reports of a slow node are often late too.
        let is_idle = self.reports.get(&node).map_or(was_slow, |report| !report.is_busy);
        let peers: Vec<NodeId> = nodes.iter().copied().filter(|peer| *peer != node).collect();
        let slow = peers.iter().filter(|peer| self.speed(node, **peer) >= own_limit).count();
        let are_others_normal = || {
            let links =
                peers.iter().enumerate().flat_map(|(at, a)| peers[..at].iter().map(move |b| (*a, *b)));
            links.clone().filter(|(a, b)| self.speed(*a, *b) >= bad).count() * 3 < links.count()
        };
        is_idle && slow > 1 && slow * 2 >= peers.len() && are_others_normal()
    }
}

/// Follows the evidence over time.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// Since when each node has shown each symptom.
    since: BTreeMap<(NodeId, &'static str), Instant>,
    /// When each node was last down, or cut off in one direction.
    away_at: BTreeMap<NodeId, Instant>,
    /// When each node was last down.
    down_at: BTreeMap<NodeId, Instant>,
    /// When each node last had [`Symptom::SlowReplies`].
    slow_at: BTreeMap<NodeId, Instant>,
    /// Since when half of the links of this node have been late, while no node has had that symptom.
    late_since: Option<Instant>,
}

impl Diagnosis {
    /// Returns the worst lasting symptom of each node. `latency` is the extra time that a message may take.
    pub fn update(
        &mut self,
        evidence: &Evidence<'_>,
        latency: Duration,
        now: Instant,
    ) -> BTreeMap<NodeId, Symptom> {
        let mut since = BTreeMap::new();
        let mut lasting: BTreeMap<NodeId, Symptom> = BTreeMap::new();
        for (node, symptom) in self.current(evidence, latency, now) {
            let key = (node, symptom.name());
            let began = self.since.get(&key).copied().unwrap_or(now);
            since.insert(key, began);
            let delay = match symptom {
                Symptom::LostFiles => Duration::ZERO,
                Symptom::OneWay { .. } => ONE_WAY_AFTER + latency * 4,
                // For these, the latency may be that of the slow node.
                Symptom::SlowReplies => SLOW_REPLIES_AFTER,
                Symptom::HungDisk | Symptom::SlowDisk => SKEW + (latency * 4).min(SKEW / 2),
                Symptom::BrokenLinks(_) => SKEW + latency * 4,
            };
            if now >= began + delay && lasting.get(&node).is_none_or(|known| known.rank() < symptom.rank()) {
                lasting.insert(node, symptom);
            }
        }
        self.since = since;
        let slow = lasting.iter().filter(|(_, symptom)| **symptom == Symptom::SlowReplies);
        self.slow_at.extend(slow.map(|(node, _)| (*node, now)));
        self.slow_at.retain(|_, at| now < *at + LATE_REPLIES_COUNT_FOR);
        lasting
    }

    /// Whether the links of `me` should forget their best round trips. Peers that restart do so anyway, and this node would
    /// then be the only one with late links.
    pub fn has_network_changed(&mut self, evidence: &Evidence<'_>, me: NodeId, now: Instant) -> bool {
        let peers = || evidence.heard.iter().filter(|node| **node != me);
        let own = evidence.reports.get(&me);
        let late = peers().filter(|peer| own.is_some_and(|own| own.late_links.contains_key(peer))).count();
        // As many as it takes to blame this node.
        let are_late = self.slow_at.is_empty() && late > 1 && late * 2 >= peers().count();
        self.late_since = are_late.then(|| self.late_since.unwrap_or(now));
        self.late_since.take_if(|since| now >= *since + NETWORK_CHANGED_AFTER).is_some()
    }

    fn current(
        &mut self,
        evidence: &Evidence<'_>,
        latency: Duration,
        now: Instant,
    ) -> Vec<(NodeId, Symptom)> {
        let members = || evidence.map.nodes.iter().map(|node| node.number);
        let up: Vec<NodeId> = members().filter(|node| evidence.is_up(*node)).collect();
        let mut found: Vec<_> =
            evidence.without_files.iter().map(|node| (*node, Symptom::LostFiles)).collect();
        for node in members() {
            let one_way = evidence.one_way(node, &up);
            // A node that hears no other has no idea which of them have been down.
            let is_down = !up.contains(&node) || up.len() == 1;
            if is_down {
                self.down_at.insert(node, now);
            }
            if is_down || one_way.is_some() {
                self.away_at.insert(node, now);
            }
            found.extend(one_way.map(|symptom| (node, symptom)));
        }
        for times in [&mut self.away_at, &mut self.down_at] {
            times.retain(|_, at| now < *at + RECONNECT_TIME + latency * 4);
        }
        let steady: Vec<NodeId> =
            up.iter().copied().filter(|node| !self.away_at.contains_key(node)).collect();
        for node in steady.iter().copied() {
            let cut: Vec<NodeId> = steady
                .iter()
                .copied()
                .filter(|peer| evidence.has_broken_link(node, *peer, &steady))
                .collect();
            if !cut.is_empty() {
                found.push((node, Symptom::BrokenLinks(cut)));
            }
            found.extend(evidence.disk(node).map(|symptom| (node, symptom)));
        }
        let is_comparable =
            |node: &NodeId| !self.slow_at.contains_key(node) && evidence.disk(*node).is_none();
        let comparable: Vec<NodeId> = steady.iter().copied().filter(is_comparable).collect();
        for node in up {
            let was_slow = self.slow_at.contains_key(&node);
            // On a lossy link, calls fail now and then, so only a node that was down gets time to reconnect.
            if (was_slow || !self.down_at.contains_key(&node))
                && evidence.replies_slowly(node, &comparable, was_slow)
            {
                found.push((node, Symptom::SlowReplies));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::DiskReport;
    use crate::map::{NodeEntry, initial_shards};

    fn map_of(count: u64) -> ClusterMap {
        let numbers: Vec<NodeId> = (1..=count).collect();
        ClusterMap {
            nodes: numbers
                .iter()
                .map(|number| NodeEntry { number: *number, ..NodeEntry::default() })
                .collect(),
            shards: initial_shards(&numbers, 3, vec![String::new(); count as usize]),
            ..ClusterMap::default()
        }
    }

    fn all_healthy(map: &ClusterMap) -> Evidence<'_> {
        let numbers = || map.nodes.iter().map(|node| node.number);
        Evidence {
            map,
            heard: numbers().collect(),
            reports: numbers().map(|number| (number, Report::default())).collect(),
            without_files: BTreeSet::new(),
        }
    }

    /// The symptoms that node 1 of `count` sees after `ms`, if the reports stay as `change` makes them.
    fn after(count: u64, ms: u64, change: impl Fn(&mut Evidence<'_>)) -> Vec<(NodeId, &'static str)> {
        let map = map_of(count);
        let mut evidence = all_healthy(&map);
        change(&mut evidence);
        let (mut diagnosis, start) = (Diagnosis::default(), Instant::now());
        diagnosis.update(&evidence, Duration::ZERO, start);
        let found = diagnosis.update(&evidence, Duration::ZERO, start + Duration::from_millis(ms));
        found.iter().map(|(node, symptom)| (*node, symptom.name())).collect()
    }

    fn report<'e>(evidence: &'e mut Evidence<'_>, node: NodeId) -> &'e mut Report {
        evidence.reports.get_mut(&node).unwrap()
    }

    fn cut(evidence: &mut Evidence<'_>, calls: &[(NodeId, NodeId)]) {
        for (from, to) in calls {
            report(evidence, *from).cannot_call.insert(*to);
        }
    }

    #[test]
    fn a_node_that_cannot_call_or_be_called_is_the_only_one_blamed() {
        assert_eq!(after(3, 2000, |all| cut(all, &[(2, 1), (2, 3)])), [(2, "one-way-link")]);
        assert_eq!(after(3, 2000, |all| cut(all, &[(2, 1), (3, 1)])), [(1, "one-way-link")]);
        assert_eq!(after(5, 2000, |all| cut(all, &[(1, 4), (2, 4), (3, 4)])), [(4, "one-way-link")]);
    }

    #[test]
    fn a_single_broken_link_counts_against_both_ends_once_it_has_lasted() {
        assert_eq!(after(3, 1000, |all| cut(all, &[(1, 2)])), []);
        assert_eq!(after(3, 2000, |all| cut(all, &[(1, 2)])), [(1, "broken-link"), (2, "broken-link")]);
    }

    #[test]
    fn the_healthy_end_of_a_link_to_a_failing_node_is_not_blamed() {
        let with = |change: fn(&mut Report)| {
            after(3, 2000, |all| {
                cut(all, &[(1, 3)]);
                change(report(all, 2));
            })
        };
        assert_eq!(with(|witness| witness.overdue = [3].into()), []);
        assert_eq!(with(|witness| witness.late_links = [(3, LinkSpeed::Slow)].into()), [(3, "broken-link")]);
    }

    #[test]
    fn dead_nodes_are_no_symptom_of_the_others() {
        let kill = |all: &mut Evidence<'_>, dead: &[NodeId]| {
            all.heard.retain(|node| !dead.contains(node));
            all.reports.retain(|node, _| !dead.contains(node));
            for report in all.reports.values_mut() {
                report.cannot_call.extend(dead);
            }
        };
        assert_eq!(after(3, 5000, |all| kill(all, &[3])), []);
        assert_eq!(after(5, 5000, |all| kill(all, &[3, 4, 5])), []);
    }

    #[test]
    fn a_disk_is_slow_only_compared_with_its_peers() {
        let disk = |ms, waiting_ms| DiskReport { fastest_ms: ms, slowest_ms: ms, waiting_ms };
        let with = |disks: [DiskReport; 3]| {
            after(3, 2000, |all| (1..).zip(disks).for_each(|(node, disk)| report(all, node).disk = disk))
        };
        assert_eq!(with([disk(2, 0), disk(300, 0), disk(5, 0)]), [(2, "slow-disk")]);
        assert_eq!(with([disk(2, 0), disk(2, 0), disk(2, 3000)]), [(3, "hung-disk")]);
        assert_eq!(with([disk(200, 0), disk(500, 0), disk(300, 0)]), []);
        assert_eq!(with([disk(2, 2500), disk(2, 2000), disk(2, 3000)]), []);
    }

    #[test]
    fn late_replies_count_only_if_neither_load_nor_the_whole_network_explains_them() {
        let with = |third: LinkSpeed, is_busy| {
            after(3, 2000, |all| {
                report(all, 1).late_links = [(2, LinkSpeed::Slow), (3, LinkSpeed::Slow)].into();
                report(all, 1).is_busy = is_busy;
                report(all, 2).late_links = [(3, third)].into();
            })
        };
        assert_eq!(with(LinkSpeed::Normal, false), [(1, "slow-replies")]);
        assert_eq!(with(LinkSpeed::Normal, true), []);
        assert_eq!(with(LinkSpeed::Doubtful, false), []);
    }

    #[test]
    fn the_link_to_a_node_with_a_slow_disk_does_not_count_against_its_other_end() {
        let found = after(3, 2000, |all| {
            report(all, 1).late_links = [(2, LinkSpeed::Slow), (3, LinkSpeed::Slow)].into();
            report(all, 2).disk = DiskReport { fastest_ms: 500, slowest_ms: 500, waiting_ms: 0 };
        });
        assert_eq!(found, [(2, "slow-disk")]);
    }

    #[test]
    fn a_few_other_late_links_do_not_hide_a_slow_node_in_a_large_cluster() {
        let with = |others: u64| {
            after(5, 2000, |all| {
                report(all, 1).late_links = (2..=5).map(|peer| (peer, LinkSpeed::Slow)).collect();
                report(all, 2).late_links = (3..3 + others).map(|peer| (peer, LinkSpeed::Doubtful)).collect();
            })
        };
        assert_eq!((with(1), with(2)), (vec![(1, "slow-replies")], vec![]));
    }

    #[test]
    fn a_slower_network_becomes_normal_unless_a_node_is_to_blame() {
        let seconds_of_changes = |slow_links: &[(NodeId, NodeId)]| -> Vec<u64> {
            let (map, mut diagnosis, start) = (map_of(3), Diagnosis::default(), Instant::now());
            let mut evidence = all_healthy(&map);
            for (from, to) in slow_links {
                report(&mut evidence, *from).late_links.insert(*to, LinkSpeed::Slow);
            }
            let has_changed = |second: &u64| {
                let now = start + Duration::from_secs(*second);
                diagnosis.update(&evidence, Duration::ZERO, now);
                diagnosis.has_network_changed(&evidence, 1, now)
            };
            (0..30).filter(has_changed).collect()
        };
        assert_eq!(seconds_of_changes(&[(1, 2), (1, 3), (2, 3)]), [20]);
        assert!(seconds_of_changes(&[(1, 2), (1, 3)]).is_empty());
        assert!(seconds_of_changes(&[(1, 2)]).is_empty());
    }
}
