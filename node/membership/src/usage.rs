//! The sizes of all slots and the room on every node, collected just before slots are moved.

use crate::context::QUICK;
use crate::messages::{decode, encode};
use crate::status::Reporter;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_admin::Resources;
use weir_cluster::rpc::Rpc;
use weir_env::time::timeout;
use weir_raft::NodeId;
use weir_stream::SlotRange;

/// One node's reply to [`Rpc::Usage`], or all replies merged.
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
    /// Leaves out the nodes that do not reply.
    pub(crate) async fn collect(local: &Reporter<'_>) -> Usage {
        let (view, limit) = (local.topology.view(), QUICK * 2 + local.peers.extra_latency() * 8);
        let peers = view.map.nodes.iter().map(|node| node.number);
        let calls = peers.filter(|node| *node != view.me && view.reachable(*node)).map(|node| async move {
            let call = local.peers.call_work(node, Rpc::Usage.number(), Bytes::new(), limit);
            decode::<Usage>(&timeout(limit, call).await.ok()?.ok()?).ok()
        });
        let mut all = Usage::of(local);
        for usage in join_all(calls).await.into_iter().flatten() {
            all.shards.extend(usage.shards);
            all.slots.extend(usage.slots);
            all.nodes.extend(usage.nodes);
        }
        all
    }

    fn of(local: &Reporter<'_>) -> Usage {
        let capacity =
            Capacity { resources: local.vitals.resources, replicas_max: local.vitals.replicas_max };
        let mut usage = Usage { nodes: [(local.peers.me(), capacity)].into(), ..Usage::default() };
        for shard in local.shards.led() {
            usage.shards.insert(shard.id().0);
            shard.machine(|machine| {
                usage.slots.extend(machine.bytes_by_slot().map(|(slot, bytes)| (slot.0, bytes)))
            });
        }
        usage
    }

    pub(crate) fn bytes(&self, ranges: &[SlotRange]) -> u64 {
        ranges
            .iter()
            .flat_map(|range| self.slots.range(range.first.0..=range.last.0))
            .map(|(_, bytes)| bytes)
            .sum()
    }
}

impl Reporter<'_> {
    /// Serves [`Rpc::Usage`].
    pub fn serve_usage(&self) -> Bytes {
        encode(&Usage::of(self))
    }
}
