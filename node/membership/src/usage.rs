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
    /// The memory of each slot that has keys.
    pub(crate) slots: BTreeMap<u16, u64>,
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
        ranges
            .iter()
            .flat_map(|range| self.slots.range(range.first.0..=range.last.0))
            .map(|(_, bytes)| bytes)
            .sum()
    }
}
