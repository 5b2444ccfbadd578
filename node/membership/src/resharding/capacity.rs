//! Refuses to move slots unless the nodes have room for it.

use crate::capacity::Shortage;
use crate::draft::Draft;
use crate::usage::{Capacity, Usage};
use weir_cluster::admission::Refusal;
use weir_cluster::map::{ClusterMap, NodeEntry};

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
        }
        if let Some(shortage) = Shortage::of(node.number, &draft.map, usage) {
            return Err(Refusal::Invalid(format!(
                "{}: {}, add nodes and first run `weir rebalance` without --shards, or move fewer slots at a time with `weir slots move`",
                shortage.describe(&node.name, "the moving slots"),
                shortage.remedy
            )));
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
