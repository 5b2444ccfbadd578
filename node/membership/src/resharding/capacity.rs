//! Checks that the nodes have room for a plan, both at its end and on the way.

use crate::draft::Draft;
use crate::usage::{Capacity, Usage};
use weir_cluster::admission::Refusal;
use weir_cluster::map::{ClusterMap, NodeEntry};
use weir_stream::SlotRange;

/// The maximum number of queued migrations, which bounds the size of the cluster map.
const QUEUE_MAX: usize = 4096;

/// `before` is the map that `draft` changes.
pub(super) fn check(before: &ClusterMap, draft: &Draft, usage: &Usage) -> Result<(), Refusal> {
    if draft.map.resharding.queue.len() > QUEUE_MAX {
        return Err(Refusal::Invalid(format!(
            "at most {QUEUE_MAX} migrations can wait: move fewer slots, or wait with `weir status --wait`"
        )));
    }
    for node in &draft.map.nodes {
        if let Some(capacity) = usage.nodes.get(&node.number) {
            check_replicas(before, &draft.map, node, capacity)?;
            let memory = peak_growth(&draft.map, node, |ranges| usage.memory_bytes(ranges));
            check_space(node, capacity, memory, peak_growth(&draft.map, node, |ranges| usage.bytes(ranges)))?;
        }
    }
    Ok(())
}

fn check_replicas(
    before: &ClusterMap,
    map: &ClusterMap,
    node: &NodeEntry,
    capacity: &Capacity,
) -> Result<(), Refusal> {
    let count =
        |map: &ClusterMap| map.shards.iter().filter(|shard| map.holds(node.number, shard.id.group())).count();
    match capacity.replicas_max {
        Some(max) if count(map) > max.max(count(before)) => Err(Refusal::Invalid(format!(
            "{} would hold {} replicas, but its open file limit allows {max}: restart it with a higher `ulimit -n` \
             (systemd: LimitNOFILE), add nodes, or choose fewer shards",
            node.name,
            count(map)
        ))),
        _ => Ok(()),
    }
}

/// The most data that `node` gains at any moment. Moving slots exist twice until their migration ends.
fn peak_growth(map: &ClusterMap, node: &NodeEntry, size: impl Fn(&[SlotRange]) -> u64) -> u64 {
    let holds = |shard: weir_cluster::ShardId| map.goal(shard.group()).contains(&node.number);
    let arriving =
        map.shards.iter().filter(|shard| holds(shard.id) && !shard.replicas.contains(&node.number));
    let mut growth: i128 = arriving.map(|shard| i128::from(size(&shard.slots))).sum();
    let mut peak = growth;
    for migration in &map.resharding.queue {
        let bytes = i128::from(size(&migration.ranges));
        growth += bytes * i128::from(holds(migration.to));
        peak = peak.max(growth);
        growth -= bytes * i128::from(holds(migration.from));
    }
    peak as u64
}

fn check_space(
    node: &NodeEntry,
    capacity: &Capacity,
    memory_needed: u64,
    disk_needed: u64,
) -> Result<(), Refusal> {
    let Some(resources) = capacity.resources else { return Ok(()) };
    let memory =
        resources.memory_limit_bytes.map_or(u64::MAX, |limit| limit.saturating_sub(resources.pinned_bytes()));
    let disk = if resources.disk_full { 0 } else { resources.disk_free_bytes };
    let (needed, free, what, remedy) =
        match memory_needed.saturating_sub(memory) > disk_needed.saturating_sub(disk) {
            true => (memory_needed, memory, "memory", "give it more memory or a higher `maxmemory`"),
            false => (disk_needed, disk, "disk space", "enlarge its volume"),
        };
    if needed <= free {
        return Ok(());
    }
    Err(Refusal::Invalid(format!(
        "{} needs {} MiB of {what} for the moving slots, but has {} MiB free: {remedy}, add nodes, or move fewer slots \
         at a time with `weir slots move`",
        node.name,
        needed.div_ceil(1 << 20),
        free >> 20
    )))
}
