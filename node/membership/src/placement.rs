//! Chooses the nodes of each group. Pure and deterministic.
//!
//! In order of priority: spread each group over zones, even out replicas, even out leaders. A replica moves only if
//! that improves one of them.

use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ShardId;
use weir_cluster::ids::META;
use weir_cluster::map::membership::META_VOTERS_MAX;
use weir_cluster::map::{ClusterMap, ShardEntry};
use weir_raft::NodeId;
use weir_store::GroupId;

/// Which replicas a placement may move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Only replicas that are missing, surplus, or on a node that is leaving.
    Repair,
    /// Also those that improve the balance.
    Balance,
}

/// The voters that each group should have. Only `live` nodes get new replicas.
pub(crate) fn goals(
    map: &ClusterMap,
    live: &BTreeSet<NodeId>,
    effort: Effort,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let eligible = map.nodes.iter().filter(|node| node.details.state.takes_replicas());
    let mut placer = Placer { map, live, load: eligible.map(|node| (node.number, 0)).collect() };
    let meta = placer.meta_voters();
    let groups: Vec<_> = lasting(map).map(|shard| shard.id.group()).collect();
    let mut sets: Vec<_> = groups.iter().map(|group| placer.keep(*group)).collect();
    for set in &mut sets {
        placer.resize(set, map.replication());
    }
    let mut improved = effort == Effort::Balance;
    while std::mem::take(&mut improved) {
        for set in &mut sets {
            improved |= placer.improve(set);
        }
    }
    // Choosing the leader of a new shard is free, whereas changing that of another interrupts its clients.
    for new in (0..sets.len()).filter(|at| map.goal(groups[*at]).is_empty()) {
        let leads = |node: &NodeId| sets[..new].iter().filter(|set| set.first() == Some(node)).count();
        if let Some(best) = (0..sets[new].len()).min_by_key(|at| leads(&sets[new][*at])) {
            sets[new].swap(0, best);
        }
    }
    while shift_leader(&mut sets, live) {}
    let mut goals: BTreeMap<_, _> = groups.into_iter().zip(sets).chain([(META, meta)]).collect();
    // A retiring shard is not worth balancing, but it must not hold up a node that leaves.
    for group in
        map.resharding.retiring.iter().map(|shard| shard.group()).filter(|_| effort == Effort::Repair)
    {
        let mut set = placer.keep(group);
        placer.resize(&mut set, map.replication());
        goals.insert(group, set);
    }
    goals
}

/// The shards that are not being removed.
pub(crate) fn lasting(map: &ClusterMap) -> impl Iterator<Item = &ShardEntry> {
    map.shards.iter().filter(|shard| !map.resharding.retiring.contains(&shard.id))
}

#[derive(Clone)]
struct Placer<'a> {
    map: &'a ClusterMap,
    live: &'a BTreeSet<NodeId>,
    /// The number of replicas on each node that may hold some.
    load: BTreeMap<NodeId, usize>,
}

impl Placer<'_> {
    /// The nodes of a group's present goal that can stay.
    fn keep(&mut self, group: GroupId) -> Vec<NodeId> {
        let mut set = self.map.goal(group);
        set.retain(|node| self.load.get_mut(node).map(|load| *load += 1).is_some());
        set
    }

    /// The cost of having `node` in a group with `set`: the others in its zone, then its other replicas.
    fn cost(&self, node: NodeId, set: &[NodeId]) -> (usize, usize) {
        let own = zone(self.map, node);
        let neighbours =
            set.iter().filter(|other| **other != node && own.is_some() && zone(self.map, **other) == own);
        (neighbours.count(), self.load[&node] - usize::from(set.contains(&node)))
    }

    fn spare(&self, set: &[NodeId]) -> impl Iterator<Item = NodeId> {
        self.load.keys().copied().filter(move |node| self.live.contains(node) && !set.contains(node))
    }

    fn count(&mut self, node: NodeId, change: isize) {
        self.load.entry(node).and_modify(|load| *load = load.saturating_add_signed(change));
    }

    fn resize(&mut self, set: &mut Vec<NodeId>, size: usize) {
        while set.len() > size {
            let worst =
                (0..set.len()).max_by_key(|at| (!self.live.contains(&set[*at]), self.cost(set[*at], set)));
            self.count(set.remove(worst.unwrap_or(0)), -1);
        }
        while set.len() < size {
            let Some(best) = self.spare(set).min_by_key(|node| self.cost(*node, set)) else { return };
            self.count(best, 1);
            set.push(best);
        }
    }

    /// Moves one replica to a cheaper node, if there is one.
    fn improve(&mut self, set: &mut [NodeId]) -> bool {
        let swaps = (0..set.len()).filter_map(|at| {
            let (cost, rest) = (self.cost(set[at], set), [&set[..at], &set[at + 1..]].concat());
            let best = self.spare(set).min_by_key(|node| self.cost(*node, &rest))?;
            (self.cost(best, &rest) < cost).then_some((cost, at, best))
        });
        let Some((_, at, best)) = swaps.max() else { return false };
        self.count(std::mem::replace(&mut set[at], best), -1);
        self.count(best, 1);
        true
    }

    /// Five voters if there are enough nodes, unless only three can survive the loss of a zone.
    fn meta_voters(&self) -> Vec<NodeId> {
        let choose = |size| {
            let mut placer = self.clone();
            let mut set = placer.keep(META);
            placer.resize(&mut set, size);
            while placer.improve(&mut set) {}
            set.sort_unstable();
            set
        };
        let (five, three) = (choose(META_VOTERS_MAX), choose(3));
        let survives = |set: &[NodeId]| critical_zone(self.map, set).is_none();
        if five.len() == META_VOTERS_MAX && (survives(&five) || !survives(&three)) {
            five
        } else if three.len() == 3 || self.map.replication() > 1 {
            three
        } else {
            choose(1)
        }
    }
}

/// Moves one preferred leadership from a node to another that leads at least two shards fewer. The two need
/// not share a shard: leadership can shift along a chain of shards. Returns whether anything moved.
fn shift_leader(sets: &mut [Vec<NodeId>], live: &BTreeSet<NodeId>) -> bool {
    let mut led: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (shard, leader) in sets.iter().enumerate().filter_map(|(shard, set)| Some((shard, *set.first()?))) {
        led.entry(leader).or_default().push(shard);
    }
    for (start, shards) in &led {
        let mut seen = BTreeSet::from([*start]);
        let mut queue = std::collections::VecDeque::from([(*start, Vec::<(usize, usize)>::new())]);
        while let Some((node, chain)) = queue.pop_front() {
            let own = led.get(&node).map_or(&[][..], Vec::as_slice);
            if own.len() + 2 <= shards.len() {
                chain.into_iter().for_each(|(shard, at)| sets[shard].swap(0, at));
                return true;
            }
            for shard in own {
                for (at, next) in sets[*shard].iter().enumerate() {
                    if live.contains(next) && seen.insert(*next) {
                        queue.push_back((*next, [&chain[..], &[(*shard, at)]].concat()));
                    }
                }
            }
        }
    }
    false
}

fn zone(map: &ClusterMap, node: NodeId) -> Option<&str> {
    map.node(node).map(|node| node.details.zone.as_str()).filter(|zone| !zone.is_empty())
}

/// A zone without which `voters` have no majority.
fn critical_zone<'a>(map: &'a ClusterMap, voters: &[NodeId]) -> Option<&'a str> {
    let zones = || voters.iter().filter_map(|node| zone(map, *node));
    zones().find(|zone| zones().filter(|other| other == zone).count() * 2 >= voters.len())
}

/// A group's name, for messages.
pub(crate) fn group_name(group: GroupId) -> String {
    ShardId::of(group).map_or_else(|| "the metadata group".to_owned(), |shard| format!("shard {}", shard.0))
}

/// Names the first few of `groups`.
pub(crate) fn group_list(groups: &[GroupId]) -> String {
    const SHOWN: usize = 6;
    let names = groups.iter().take(SHOWN).map(|group| group_name(*group)).collect::<Vec<_>>().join(", ");
    if groups.len() > SHOWN { format!("{names} and {} more", groups.len() - SHOWN) } else { names }
}

/// What the loss of one zone would stop once all moves have ended, with the remedy. Empty if no node has a zone.
pub fn zone_warnings(map: &ClusterMap) -> Vec<String> {
    let eligible = || map.nodes.iter().filter(|node| node.details.state.takes_replicas());
    if eligible().all(|node| node.details.zone.is_empty()) {
        return Vec::new();
    }
    let mut at_risk: BTreeMap<&str, Vec<GroupId>> = BTreeMap::new();
    for group in map.groups() {
        if let Some(zone) = critical_zone(map, &map.goal(group)) {
            at_risk.entry(zone).or_default().push(group);
        }
    }
    let can_fix = || {
        let all = eligible().map(|node| node.number).collect();
        goals(map, &all, Effort::Balance).values().all(|goal| critical_zone(map, goal).is_none())
    };
    let risks = at_risk.iter().map(|(zone, groups)| {
        let remedy = match map.replication() {
            1 => "with nodes in three zones, run `weir rebalance --replicas 3`",
            _ if can_fix() => "run `weir rebalance`",
            _ => "add nodes in other zones (at least three zones in all), then run `weir rebalance`",
        };
        format!("losing zone {zone} would stop {}: {remedy}", group_list(groups))
    });
    let unzoned = eligible().filter(|node| node.details.zone.is_empty());
    risks.chain(unzoned.map(|node| format!("{} has no zone: restart it with --zone", node.name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, settle};

    fn balance(map: &mut ClusterMap) -> BTreeMap<GroupId, Vec<NodeId>> {
        let planned = goals(map, &map.nodes.iter().map(|node| node.number).collect(), Effort::Balance);
        settle(map, &planned);
        planned
    }

    fn spread(map: &ClusterMap, counts: impl Fn(&[NodeId], NodeId) -> bool) -> usize {
        let count = |node| map.shards.iter().filter(|shard| counts(&shard.replicas, node)).count();
        let counts: Vec<_> = map.nodes.iter().map(|node| count(node.number)).collect();
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn balancing_is_even_and_a_second_run_moves_nothing() {
        for (nodes, shards, replicas) in
            [(3, 3, 3), (4, 3, 3), (5, 5, 3), (5, 3, 5), (7, 30, 3), (9, 4, 1), (30, 1024, 3)]
        {
            let mut map = cluster(&vec![""; nodes], 1, shards);
            map.membership.replication = replicas;
            let first = balance(&mut map);
            assert!(map.shards.iter().all(|s| BTreeSet::from_iter(&s.replicas).len() == replicas as usize));
            assert!(spread(&map, |set, node| set.contains(&node)) <= 1, "{first:?}");
            assert!(spread(&map, |set, node| set[0] == node) <= 1, "{first:?}");
            assert_eq!(balance(&mut map), first);
        }
    }

    #[test]
    fn a_fourth_node_gets_only_its_share() {
        let mut map = cluster(&[""; 4], 3, 8);
        balance(&mut map);
        assert_eq!(map.shards.iter().filter(|shard| shard.replicas.contains(&4)).count(), 6);
    }

    #[test]
    fn three_zones_survive_the_loss_of_one_however_uneven_they_are() {
        for (zones, meta_voters) in
            [(&["a", "a", "b", "b", "c", "c"][..], 5), (&["a", "a", "a", "b", "c"], 3)]
        {
            let mut map = cluster(zones, 3, 6);
            assert!(zone_warnings(&map)[0].ends_with(": run `weir rebalance`"));
            assert_eq!(balance(&mut map)[&META].len(), meta_voters);
            assert_eq!(zone_warnings(&map), [""; 0]);
        }
        assert!(zone_warnings(&cluster(&["a", "a", "b"], 3, 1))[0].contains("add nodes in other zones"));
    }

    #[test]
    fn a_dead_node_gets_no_replica() {
        let planned = goals(&cluster(&[""; 5], 3, 6), &[1, 2, 3, 5].into(), Effort::Balance);
        assert!(planned.values().all(|goal| !goal.contains(&4)));
        assert!(planned.values().any(|goal| goal.contains(&5)));
    }
}
