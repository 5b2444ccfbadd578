//! What the shards of a plan need, and what the nodes have room for. Pure.
//!
//! Replica moves and migrations run at the same time, and a node frees data only once its new copy is complete. So a plan
//! must fit at its end, and also at its peak.

use crate::groups::{group_list, lasting};
use crate::usage::{Size, Usage};
use weir_admin::{Holdings, NodeChange};
use weir_cluster::ShardId;
use weir_cluster::map::{ClusterMap, NodeEntry, ShardEntry};
use weir_raft::NodeId;

/// The size of a shard before and after the queued migrations.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ShardSize {
    pub(crate) present: Size,
    /// The slots that it will receive.
    pub(crate) incoming: Size,
    pub(crate) future: Size,
}

impl ShardSize {
    pub(crate) fn of(shard: &ShardEntry, map: &ClusterMap, usage: &Usage) -> ShardSize {
        let (present, mut incoming, mut outgoing) = (usage.size(&shard.slots), Size::ZERO, Size::ZERO);
        for migration in map.resharding.queue.iter().filter(|migration| !migration.cancelled) {
            if migration.to == shard.id {
                incoming += usage.size(&migration.ranges);
            } else if migration.from == shard.id {
                outgoing += usage.size(&migration.ranges);
            }
        }
        ShardSize { present, incoming, future: present + incoming - outgoing }
    }
}

/// A resource that a node lacks at the peak of a plan.
pub(crate) struct Shortage {
    needed_bytes: u64,
    free_bytes: u64,
    resource: &'static str,
    pub(crate) remedy: &'static str,
}

impl Shortage {
    /// Returns the larger shortage of `node`, if it has one.
    pub(crate) fn of(node: NodeId, map: &ClusterMap, usage: &Usage) -> Option<Shortage> {
        let room = usage.nodes.get(&node)?.room()?;
        let memory = Shortage {
            needed_bytes: peak_growth(node, map, usage, |size| size.memory_bytes),
            free_bytes: room.memory_bytes,
            resource: "memory",
            remedy: "give it more memory or a higher `maxmemory`",
        };
        let disk = Shortage {
            needed_bytes: peak_growth(node, map, usage, |size| size.disk_bytes),
            free_bytes: room.disk_bytes,
            resource: "disk space",
            remedy: "enlarge its volume",
        };
        Some(std::cmp::max_by_key(memory, disk, Shortage::missing_bytes))
            .filter(|worse| worse.missing_bytes() > 0)
    }

    fn missing_bytes(&self) -> u64 {
        self.needed_bytes.saturating_sub(self.free_bytes)
    }

    /// As in "n1 needs 9 MiB of memory for `purpose`, but has 4 MiB free".
    pub(crate) fn describe(&self, name: &str, purpose: &str) -> String {
        let (needed, free) = (self.needed_bytes.div_ceil(1 << 20), self.free_bytes >> 20);
        format!("{name} needs {needed} MiB of {} for {purpose}, but has {free} MiB free", self.resource)
    }
}

/// The most that `node` gains at any moment. Moving slots exist twice until their migration ends.
fn peak_growth(node: NodeId, map: &ClusterMap, usage: &Usage, bytes: fn(Size) -> u64) -> u64 {
    let holds = |shard: ShardId| map.goal(shard.group()).contains(&node);
    let arriving = map.shards.iter().filter(|shard| holds(shard.id) && !shard.replicas.contains(&node));
    let mut growth: i128 = arriving.map(|shard| i128::from(bytes(usage.size(&shard.slots)))).sum();
    let mut peak = growth;
    for migration in &map.resharding.queue {
        let moved = i128::from(bytes(usage.size(&migration.ranges)));
        growth += moved * i128::from(holds(migration.to));
        peak = peak.max(growth);
        growth -= moved * i128::from(holds(migration.from));
    }
    peak as u64
}

/// Warns about each node that the moves in `map` would overfill, and about shards that have not reported their size.
pub(crate) fn warnings(map: &ClusterMap, usage: &Usage) -> Vec<String> {
    let overfilled = map.nodes.iter().filter_map(|node| {
        let shortage = Shortage::of(node.number, map, usage)?;
        Some(format!(
            "{}, so it would become full and writes would fail. First {}, add nodes, or delete data",
            shortage.describe(&node.name, "its new replicas"),
            shortage.remedy
        ))
    });
    let unreported = map.shards.iter().filter(|shard| !usage.shards.contains(&shard.id.0));
    let unreported = Vec::from_iter(unreported.map(|shard| shard.id.group()));
    let unknown = (!usage.nodes.is_empty() && !unreported.is_empty()).then(|| {
        format!(
            "the size of {} is unknown, so a node may become full: check `weir status`",
            group_list(&unreported)
        )
    });
    overfilled.chain(unknown).collect()
}

/// What each node holds before and after the change from `before` to `after`. Empty if the sizes are unknown.
pub(crate) fn node_changes(before: &ClusterMap, after: &ClusterMap, usage: &Usage) -> Vec<NodeChange> {
    let present = before.shards.iter().map(|shard| (shard.replicas.clone(), usage.size(&shard.slots)));
    let future =
        lasting(after).map(|shard| (after.goal(shard.id.group()), ShardSize::of(shard, after, usage).future));
    let (present, future) = (Vec::from_iter(present), Vec::from_iter(future));
    let holdings = |shards: &[(Vec<NodeId>, Size)], node: NodeId| {
        let sizes = || shards.iter().filter(|(nodes, _)| nodes.contains(&node)).map(|(_, size)| *size);
        let Size { memory_bytes, disk_bytes } = sizes().fold(Size::ZERO, |sum, size| sum + size);
        Holdings { replicas: sizes().count(), memory_bytes, disk_bytes }
    };
    let change = |node: &NodeEntry| {
        let limits = usage.nodes.get(&node.number).copied().unwrap_or_default();
        let (mut old, mut new) = (holdings(&present, node.number), holdings(&future, node.number));
        // As in the warnings, open blocks make room, unless they may be in the replicas that leave.
        let sealable_bytes = limits.resources.map_or(0, |own| own.sealable_bytes).min(old.memory_bytes);
        let leaves = |shard: &&ShardEntry| {
            shard.replicas.contains(&node.number) && !after.goal(shard.id.group()).contains(&node.number)
        };
        let leaving = before.shards.iter().filter(leaves).map(|shard| usage.size(&shard.slots).memory_bytes);
        new.memory_bytes = new.memory_bytes.saturating_sub(sealable_bytes.saturating_sub(leaving.sum()));
        old.memory_bytes -= sealable_bytes;
        NodeChange {
            node: node.name.clone(),
            before: old,
            after: new,
            memory_limit_bytes: limits.memory_limit_bytes(),
            disk_capacity_bytes: limits.disk_capacity_bytes(),
        }
    };
    let mut changes = Vec::from_iter(after.nodes.iter().filter(|_| !usage.nodes.is_empty()).map(change));
    changes.sort_by(|a, b| a.node.cmp(&b.node));
    changes
}
