//! How full each node is while replicas are being placed.
//!
//! A replica's *weight* on a node is the fraction of the node's memory that it takes, plus the fraction of its disk, plus
//! smaller parts for the work that any replica causes and for its shard's commands. A node's *load* is the sum of those weights. So whichever resource is
//! scarce decides, and a larger node gets more. With little data, or unknown sizes, each replica weighs 1.

use crate::capacity::ShardSize;
use crate::usage::{Capacity, Size, Usage};
use std::collections::BTreeMap;
use weir_cluster::ShardId;
use weir_cluster::map::{ClusterMap, ShardEntry};
use weir_raft::NodeId;
use weir_store::GroupId;

/// With less data than this, and less than an eighth of any node's memory, sizes say nothing about the future.
const TINY_BYTES: u64 = 4 << 20;
/// The weight of all of a node's memory, or of all its disk.
const WHOLE: u128 = 1 << 40;
/// The limit of a resource that no node has reported.
const UNKNOWN_LIMIT_BYTES: u64 = 1 << 40;
/// The constant part of a weight, as a percentage of the mean of the other parts.
const REPLICA_PERCENT: u64 = 25;
/// The mean part for commands, as such a percentage. With fewer commands than this in the cluster, it is less.
const TRAFFIC_PERCENT: u64 = 25;
const BUSY_COMMANDS_PER_MINUTE: u64 = 60_000;
/// A new balance is worth its moves if it changes some node's load by this percentage of the mean load.
const WORTHWHILE_PERCENT: u64 = 20;

/// The loads of the nodes that may hold replicas.
#[derive(Clone)]
pub(super) struct Loads<'a> {
    map: &'a ClusterMap,
    /// Empty if replicas are only counted.
    sizes: BTreeMap<GroupId, ShardSize>,
    replica_weight: u64,
    traffic_weights: BTreeMap<GroupId, u64>,
    nodes: BTreeMap<NodeId, Node>,
}

#[derive(Clone, Copy)]
struct Node {
    load: u64,
    limit: Size,
    /// What the planned replicas add to its present data. Replicas that leave free their space only afterwards.
    growth: Size,
    room: Option<Size>,
    /// How many more replicas its limit of open files allows.
    replicas_left: isize,
}

impl<'a> Loads<'a> {
    /// Starts with nodes that hold nothing.
    pub(super) fn new(map: &'a ClusterMap, usage: &Usage) -> Loads<'a> {
        let smallest = |limit: fn(&Capacity) -> Option<u64>| {
            usage.nodes.values().filter_map(limit).min().unwrap_or(UNKNOWN_LIMIT_BYTES)
        };
        let smallest = Size {
            memory_bytes: smallest(Capacity::memory_limit_bytes),
            disk_bytes: smallest(Capacity::disk_capacity_bytes),
        };
        let is_tiny = usage.slots.values().sum::<u64>() <= TINY_BYTES.min(smallest.memory_bytes / 8);
        let sized = map.shards.iter().filter(|_| !is_tiny);
        let sizes =
            BTreeMap::from_iter(sized.map(|shard| (shard.id.group(), ShardSize::of(shard, map, usage))));
        let node = |number: NodeId| {
            let capacity = usage.nodes.get(&number).copied().unwrap_or_default();
            let limit = Size {
                memory_bytes: capacity.memory_limit_bytes().unwrap_or(smallest.memory_bytes),
                disk_bytes: capacity.disk_capacity_bytes().unwrap_or(smallest.disk_bytes),
            };
            let held = map.shards.iter().filter(|shard| shard.replicas.contains(&number)).count() as isize;
            let replicas_max = capacity.replicas_max.and_then(|max| isize::try_from(max).ok());
            let replicas_left = replicas_max.unwrap_or(isize::MAX / 2) - held;
            Node { load: 0, limit, growth: Size::ZERO, room: capacity.room(), replicas_left }
        };
        let eligible = map.nodes.iter().filter(|node| node.details.state.takes_replicas());
        let nodes = BTreeMap::from_iter(eligible.map(|entry| (entry.number, node(entry.number))));
        let all = sizes.values().fold(Size::ZERO, |sum, size| sum + size.future);
        let weight_of_all = nodes.values().map(|node| fraction(all, node.limit)).min().unwrap_or(0);
        let replica_weight = (weight_of_all / map.shards.len().max(1) as u64 * REPLICA_PERCENT / 100).max(1);
        let commands = usage.commands.values().sum::<u64>().max(BUSY_COMMANDS_PER_MINUTE);
        let traffic_weight = |shard: &ShardEntry| {
            let (all, own) = (weight_of_all / 100 * TRAFFIC_PERCENT, usage.future_commands(shard, map));
            (shard.id.group(), (u128::from(all) * u128::from(own) / u128::from(commands)) as u64)
        };
        let busy = map.shards.iter().filter(|_| !usage.commands.is_empty());
        Loads { map, sizes, replica_weight, traffic_weights: busy.map(traffic_weight).collect(), nodes }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub(super) fn is_eligible(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    pub(super) fn load(&self, node: NodeId) -> u64 {
        self.nodes[&node].load
    }

    pub(super) fn weight(&self, group: GroupId, node: NodeId) -> u64 {
        let work = self.replica_weight + self.traffic_weights.get(&group).unwrap_or(&0);
        work + fraction(self.size(group).future, self.nodes[&node].limit)
    }

    /// Whether `node` can take a replica of `group` in addition to those that are planned.
    pub(super) fn has_room(&self, group: GroupId, node: NodeId) -> bool {
        let (Node { growth, room, replicas_left, .. }, (added, replicas)) =
            (self.nodes[&node], self.arrival(group, node));
        let needed = growth + added;
        let fits =
            |room: Size| needed.memory_bytes < room.memory_bytes && needed.disk_bytes < room.disk_bytes;
        replicas == 0 || replicas_left > 0 && room.is_none_or(fits)
    }

    pub(super) fn add(&mut self, group: GroupId, node: NodeId) {
        let (weight, (added, replicas)) = (self.weight(group, node), self.arrival(group, node));
        self.nodes.entry(node).and_modify(|node| {
            node.load += weight;
            node.growth += added;
            node.replicas_left -= replicas;
        });
    }

    pub(super) fn remove(&mut self, group: GroupId, node: NodeId) {
        let (weight, (added, replicas)) = (self.weight(group, node), self.arrival(group, node));
        self.nodes.entry(node).and_modify(|node| {
            node.load -= weight;
            node.growth = node.growth - added;
            node.replicas_left += replicas;
        });
    }

    /// Whether the moves that lead from `before` to these loads are worth their traffic. Sizes drift, so without this
    /// test each rebalance would move something.
    pub(super) fn is_clear_gain_over(&self, before: &Loads<'_>) -> bool {
        let mean = self.nodes.values().map(|node| node.load).sum::<u64>() / self.nodes.len().max(1) as u64;
        self.sizes.is_empty()
            || self.nodes().any(|node| {
                let (old, new) = (before.load(node), self.load(node));
                old.abs_diff(new) >= mean / 100 * WORTHWHILE_PERCENT || old == 0 && new > 0
            })
    }

    /// The size of a group after the migrations, for placing the largest first.
    pub(super) fn bytes(&self, group: GroupId) -> (u64, u64) {
        let Size { memory_bytes, disk_bytes } = self.size(group).future;
        (memory_bytes, disk_bytes)
    }

    fn size(&self, group: GroupId) -> ShardSize {
        self.sizes.get(&group).copied().unwrap_or_default()
    }

    /// The data and the number of replicas that `node` gains if it is to hold `group`.
    fn arrival(&self, group: GroupId, node: NodeId) -> (Size, isize) {
        let (size, shard) = (self.size(group), ShardId::of(group).and_then(|id| self.map.shard(id)));
        match shard.is_none_or(|shard| shard.replicas.contains(&node)) {
            true => (size.incoming, 0),
            false => (size.present + size.incoming, 1),
        }
    }
}

/// The part of a node's memory that `size` takes, plus the part of its disk.
fn fraction(size: Size, limit: Size) -> u64 {
    // The cap keeps sums far from overflowing.
    let part =
        |bytes: u64, limit: u64| (u128::from(bytes) * WHOLE / u128::from(limit.max(1))).min(WHOLE << 10);
    (part(size.memory_bytes, limit.memory_bytes) + part(size.disk_bytes, limit.disk_bytes)) as u64
}
