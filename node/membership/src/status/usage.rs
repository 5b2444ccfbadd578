//! Asks all nodes for their [`Usage`].

use super::Reporter;
use crate::context::QUICK;
use crate::messages::{decode, encode};
use crate::usage::{Capacity, Usage};
use bytes::Bytes;
use futures_util::future::join_all;
use weir_cluster::rpc::Rpc;
use weir_env::time::timeout;

impl Usage {
    /// Leaves out the nodes that do not reply.
    pub(crate) async fn collect(local: &Reporter<'_>) -> Usage {
        let (view, limit) = (local.topology.view(), QUICK * 2 + local.peers.extra_latency() * 8);
        let peers = view.map.nodes.iter().map(|node| node.number);
        let calls = peers.filter(|node| *node != view.me && view.reachable(*node)).map(|node| async move {
            let call = local.peers.call_work(node, Rpc::Usage.number(), Bytes::new(), limit);
            decode::<Usage>(&timeout!(limit, call).await.ok()?.ok()?).ok()
        });
        let mut all = Usage::of(local);
        for usage in join_all(calls).await.into_iter().flatten() {
            all.shards.extend(usage.shards);
            all.slots.extend(usage.slots);
            all.evictable.extend(usage.evictable);
            all.nodes.extend(usage.nodes);
            usage
                .commands
                .into_iter()
                .for_each(|(slot, rate)| *all.commands.entry(slot).or_default() += rate);
        }
        all
    }

    fn of(local: &Reporter<'_>) -> Usage {
        let capacity =
            Capacity { resources: local.vitals.resources, replicas_max: local.vitals.replicas_max };
        let mut usage = Usage { nodes: [(local.peers.me(), capacity)].into(), ..Usage::default() };
        usage.commands.clone_from(&local.slot_commands);
        for shard in local.shards.led() {
            usage.shards.insert(shard.id().0);
            shard.machine(|machine| {
                usage.slots.extend(machine.bytes_by_slot().map(|(slot, bytes)| (slot.0, bytes)));
                let evictable =
                    machine.evictable_bytes_by_slot().filter(|_| local.shards.cache().is_enabled());
                usage.evictable.extend(evictable.map(|(slot, bytes)| (slot.0, bytes)));
            });
        }
        usage
    }
}

impl Reporter<'_> {
    /// Serves [`Rpc::Usage`].
    pub fn serve_usage(&self) -> Bytes {
        encode(&Usage::of(self))
    }
}
