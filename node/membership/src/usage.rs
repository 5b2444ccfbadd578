//! The sizes of all slots and the room on every node, collected just before slots are moved.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_admin::Resources;
use weir_raft::NodeId;
use weir_stream::SlotRange;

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
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Capacity {
    pub(crate) resources: Option<Resources>,
    pub(crate) replicas_max: Option<usize>,
}

impl Usage {
    pub(crate) fn bytes(&self, ranges: &[SlotRange]) -> u64 {
        sum(&self.slots, ranges)
    }

    /// The part of [`Usage::bytes`] that has to stay in memory.
    pub(crate) fn memory_bytes(&self, ranges: &[SlotRange]) -> u64 {
        self.bytes(ranges).saturating_sub(sum(&self.evictable, ranges))
    }
}

fn sum(slots: &BTreeMap<u16, u64>, ranges: &[SlotRange]) -> u64 {
    ranges.iter().flat_map(|range| slots.range(range.first.0..=range.last.0)).map(|(_, bytes)| bytes).sum()
}
