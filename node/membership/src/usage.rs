//! The sizes of all slots and the room on every node, collected just before replicas or slots are moved.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Add, AddAssign, Sub};
use weir_admin::Resources;
use weir_cluster::map::migration::Migration;
use weir_cluster::map::{ClusterMap, ShardEntry};
use weir_raft::NodeId;
use weir_stream::SlotRange;

/// Automatic moves leave a node's memory and disk divided by this number free.
const MARGIN_DIVISOR: u64 = 8;

/// One node's reply to `Rpc::Usage`, or all replies merged.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Usage {
    /// The shards whose leader has replied.
    pub(crate) shards: BTreeSet<u32>,
    /// The size of each slot that has keys, in memory and on disk.
    pub(crate) slots: BTreeMap<u16, u64>,
    /// The part of that which need not stay in memory.
    pub(crate) evictable: BTreeMap<u16, u64>,
    pub(crate) nodes: BTreeMap<NodeId, Capacity>,
    /// The recent commands per minute of each slot that has had some.
    pub(crate) commands: BTreeMap<u16, u64>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Capacity {
    pub(crate) resources: Option<Resources>,
    pub(crate) replicas_max: Option<usize>,
}

impl Capacity {
    pub(crate) fn memory_limit_bytes(&self) -> Option<u64> {
        self.resources?.memory_limit_bytes
    }

    pub(crate) fn disk_capacity_bytes(&self) -> Option<u64> {
        Some(self.resources?.disk_capacity_bytes).filter(|bytes| *bytes > 0)
    }

    /// What the node can take in addition to its present data.
    pub(crate) fn room(&self) -> Option<Size> {
        let resources = self.resources?;
        let left = |limit: u64| limit.saturating_sub(resources.fixed_bytes());
        Some(Size {
            memory_bytes: resources.memory_limit_bytes.map_or(u64::MAX, left),
            disk_bytes: if resources.disk_full { 0 } else { resources.disk_free_bytes },
        })
    }
}

/// An amount of data, or of room for it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Size {
    /// The part that has to stay in memory.
    pub(crate) memory_bytes: u64,
    /// All of it, with stream entries compressed as those on disk are.
    pub(crate) disk_bytes: u64,
}

impl Size {
    pub(crate) const ZERO: Size = Size { memory_bytes: 0, disk_bytes: 0 };
}

impl Add for Size {
    type Output = Size;
    fn add(self, other: Size) -> Size {
        Size {
            memory_bytes: self.memory_bytes + other.memory_bytes,
            disk_bytes: self.disk_bytes + other.disk_bytes,
        }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        *self = *self + other;
    }
}

/// Saturates at zero.
impl Sub for Size {
    type Output = Size;
    fn sub(self, other: Size) -> Size {
        Size {
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            disk_bytes: self.disk_bytes.saturating_sub(other.disk_bytes),
        }
    }
}

impl Usage {
    /// The same usage with less room on each node, so that a node that gets a replica can still take writes.
    pub(crate) fn with_margin(&self) -> Usage {
        let mut usage = self.clone();
        usage.nodes.values_mut().for_each(|node| node.resources = node.resources.map(with_margin));
        usage
    }

    pub(crate) fn bytes(&self, ranges: &[SlotRange]) -> u64 {
        sum(&self.slots, ranges)
    }

    /// The commands per minute that `shard` will get once the queued migrations have ended.
    pub(crate) fn future_commands(&self, shard: &ShardEntry, map: &ClusterMap) -> u64 {
        let moving = |is_counted: &dyn Fn(&Migration) -> bool| -> u64 {
            let migrations = map.resharding.queue.iter().filter(|one| !one.cancelled && is_counted(one));
            migrations.map(|one| sum(&self.commands, &one.ranges)).sum()
        };
        (sum(&self.commands, &shard.slots) + moving(&|one| one.to == shard.id))
            .saturating_sub(moving(&|one| one.from == shard.id))
    }

    pub(crate) fn size(&self, ranges: &[SlotRange]) -> Size {
        let evictable_bytes = sum(&self.evictable, ranges);
        let memory_bytes = self.bytes(ranges).saturating_sub(evictable_bytes);
        Size { memory_bytes, disk_bytes: memory_bytes + self.compressed(evictable_bytes) }
    }

    /// Estimates the size of stream entries in block files, by the node on which they compress least.
    fn compressed(&self, bytes: u64) -> u64 {
        let measured =
            self.nodes.values().filter_map(|node| node.resources).filter(|node| node.cold_bytes > 0);
        let estimate = |node: Resources| {
            (u128::from(bytes) * u128::from(node.block_file_bytes.min(node.cold_bytes))
                / u128::from(node.cold_bytes)) as u64
        };
        measured.map(estimate).max().unwrap_or(bytes)
    }
}

/// The resources that automatic repair may use.
pub(crate) fn with_margin(node: Resources) -> Resources {
    Resources {
        memory_limit_bytes: node.memory_limit_bytes.map(|limit| limit - limit / MARGIN_DIVISOR),
        // Writing a snapshot takes as much space again.
        disk_free_bytes: node.disk_free_bytes.saturating_sub(node.disk_capacity_bytes / MARGIN_DIVISOR) / 2,
        ..node
    }
}

fn sum(slots: &BTreeMap<u16, u64>, ranges: &[SlotRange]) -> u64 {
    ranges.iter().flat_map(|range| slots.range(range.first.0..=range.last.0)).map(|(_, bytes)| bytes).sum()
}
