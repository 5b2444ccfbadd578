//! Chooses the nodes of each group. Pure and deterministic.
//!
//! In order of priority: spread each group over zones, stay within each node's room, even out the nodes' loads, even out
//! leaders. A replica moves only if that improves one of them.

mod loads;
#[cfg(test)]
mod tests;

use crate::groups::{group_list, lasting};
use crate::usage::Usage;
use loads::Loads;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ids::META;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::META_VOTERS_MAX;
use weir_raft::NodeId;
use weir_store::GroupId;

/// A replica moves only if that lowers the load of the fuller node by more than this fraction of its weight.
const GAIN_DIVISOR: u64 = 4;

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
    usage: &Usage,
    effort: Effort,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let mut placer = Placer { map, live, loads: Loads::new(map, usage) };
    let meta = placer.meta_voters();
    let groups: Vec<_> = lasting(map).map(|shard| shard.id.group()).collect();
    let mut sets: Vec<_> = groups.iter().map(|group| placer.keep(*group)).collect();
    // The largest shards go first, so that the small ones can fill the gaps.
    let mut order = Vec::from_iter(groups.iter().copied().zip(&mut sets));
    order.sort_by_key(|(group, _)| Reverse(placer.loads.bytes(*group)));
    for (group, set) in &mut order {
        placer.resize(*group, set, map.replication());
    }
    if effort == Effort::Balance {
        placer.balance(&mut order);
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
        placer.resize(group, &mut set, map.replication());
        goals.insert(group, set);
    }
    goals
}

/// The best of `candidates` to take over the replica that `leaving` has of `group`. `None` if none has room for it.
pub(crate) fn spare(
    map: &ClusterMap,
    candidates: &BTreeSet<NodeId>,
    usage: &Usage,
    group: GroupId,
    leaving: NodeId,
) -> Option<NodeId> {
    let mut placer = Placer { map, live: candidates, loads: Loads::new(map, usage) };
    map.shards.iter().for_each(|shard| drop(placer.keep(shard.id.group())));
    let goal = map.goal(group);
    let staying = Vec::from_iter(goal.iter().copied().filter(|node| *node != leaving));
    let full = placer.loads.nodes().filter(|node| !placer.loads.has_room(group, *node));
    let excluded = Vec::from_iter(full.chain(goal));
    placer.best_spare(group, &staying, &excluded).map(|(_, node)| node)
}

#[derive(Clone)]
struct Placer<'a> {
    map: &'a ClusterMap,
    live: &'a BTreeSet<NodeId>,
    loads: Loads<'a>,
}

impl Placer<'_> {
    /// The nodes of a group's present goal that can stay.
    fn keep(&mut self, group: GroupId) -> Vec<NodeId> {
        let mut set = self.map.goal(group);
        set.retain(|node| self.loads.is_eligible(*node));
        set.iter().for_each(|node| self.loads.add(group, *node));
        set
    }

    /// The number of other nodes of `set` in the zone of `node`.
    fn neighbours(&self, node: NodeId, set: &[NodeId]) -> usize {
        let own = zone(self.map, node);
        set.iter().filter(|other| **other != node && own.is_some() && zone(self.map, **other) == own).count()
    }

    /// The best node to add to `set`, with its neighbours there, whether it lacks room, and its resulting load.
    fn best_spare(
        &self,
        group: GroupId,
        set: &[NodeId],
        taken: &[NodeId],
    ) -> Option<((usize, bool, u64), NodeId)> {
        let cost = |node: NodeId| {
            let load = self.loads.load(node) + self.loads.weight(group, node);
            (self.neighbours(node, set), !self.loads.has_room(group, node), load)
        };
        let spare = self.loads.nodes().filter(|node| self.live.contains(node) && !taken.contains(node));
        spare.map(|node| (cost(node), node)).min()
    }

    fn resize(&mut self, group: GroupId, set: &mut Vec<NodeId>, size: usize) {
        while set.len() > size {
            let cost = |node| (!self.live.contains(&node), self.neighbours(node, set), self.loads.load(node));
            let worst = (0..set.len()).max_by_key(|at| cost(set[*at]));
            self.loads.remove(group, set.remove(worst.unwrap_or(0)));
        }
        while set.len() < size {
            let Some((_, best)) = self.best_spare(group, set, set) else { return };
            self.loads.add(group, best);
            set.push(best);
        }
    }

    /// Moves replicas as long as that helps, unless all moves together gain too little.
    fn balance(&mut self, sets: &mut [(GroupId, &mut Vec<NodeId>)]) {
        let (mut placer, mut moved) =
            (self.clone(), Vec::from_iter(sets.iter().map(|(_, set)| set.to_vec())));
        let mut improved = true;
        // Each move lowers a number of neighbours or the higher of two loads, so this ends.
        while std::mem::take(&mut improved) {
            for ((group, _), set) in sets.iter().zip(&mut moved) {
                improved |= placer.improve(*group, set);
            }
        }
        let crowding = |set: &[NodeId]| set.iter().map(|node| self.neighbours(*node, set)).sum::<usize>();
        let spreads = sets.iter().zip(&moved).any(|((_, old), new)| crowding(new) < crowding(old));
        if spreads || placer.loads.is_clear_gain_over(&self.loads) {
            sets.iter_mut().zip(moved).for_each(|((_, set), new)| **set = new);
            *self = placer;
        }
    }

    /// Moves one replica to a better node, if there is one.
    fn improve(&mut self, group: GroupId, set: &mut [NodeId]) -> bool {
        let swaps = (0..set.len()).filter_map(|at| {
            let (node, rest) = (set[at], [&set[..at], &set[at + 1..]].concat());
            let (neighbours, load) = (self.neighbours(node, set), self.loads.load(node));
            let ((new_neighbours, lacks_room, new_load), best) = self.best_spare(group, &rest, set)?;
            let evens_out = !lacks_room && new_load + self.loads.weight(group, node) / GAIN_DIVISOR < load;
            let is_better = new_neighbours < neighbours || new_neighbours == neighbours && evens_out;
            is_better.then_some(((neighbours, load), at, best))
        });
        let Some((_, at, best)) = swaps.max() else { return false };
        self.loads.remove(group, std::mem::replace(&mut set[at], best));
        self.loads.add(group, best);
        true
    }

    /// Five voters if there are enough nodes, unless only three can survive the loss of a zone.
    fn meta_voters(&self) -> Vec<NodeId> {
        let choose = |size| {
            let mut placer = self.clone();
            let mut set = placer.keep(META);
            placer.resize(META, &mut set, size);
            while placer.improve(META, &mut set) {}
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
        goals(map, &all, &Usage::default(), Effort::Balance)
            .values()
            .all(|goal| critical_zone(map, goal).is_none())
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
