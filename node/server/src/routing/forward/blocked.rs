//! Finds out which forwarded commands have blocked.
//!
//! Only the shard's leader knows when a command starts to wait. CLIENT LIST asks it, so that blocking costs no extra message.

use super::Forwarder;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::rpc::Rpc;
use weir_env::time::{Duration, timeout};
use weir_raft::NodeId;
use weir_stream::Slot;

/// Shorter than the time that another node allows for this node's part of CLIENT LIST.
const REPLY_TIMEOUT: Duration = Duration::from_millis(700);

impl Forwarder {
    /// Returns those of `clients` that are blocked at the leader of their slot. If a leader does not reply, its clients are
    /// reported as not blocked.
    pub(crate) async fn blocked_among(&self, clients: &[(u64, Slot)]) -> BTreeSet<u64> {
        let mut by_leader: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for (client, slot) in clients {
            if let Some(leader) = self.leader_of(*slot) {
                by_leader.entry(leader).or_default().push(self.waiter(*client));
            }
        }
        let replies =
            join_all(by_leader.into_iter().map(|(leader, waiters)| self.blocked_at(leader, waiters)));
        let blocked: BTreeSet<u64> = replies.await.into_iter().flatten().collect();
        clients
            .iter()
            .map(|(client, _)| *client)
            .filter(|client| blocked.contains(&self.waiter(*client)))
            .collect()
    }

    /// Serves [`Rpc::Blocked`].
    pub(crate) fn serve_blocked(&self, request: &[u8]) -> Result<Bytes, weir_raft::Malformed> {
        let blocked = self.blocked_here(postcard::from_bytes(request)?);
        Ok(postcard::to_vec(&blocked).expect("plain data always encodes").into())
    }

    fn leader_of(&self, slot: Slot) -> Option<NodeId> {
        let view = self.router.topology.view();
        let shard = view.shard_of(slot)?.id;
        if self.router.shards.get(shard).is_some_and(|local| local.serving()) {
            return Some(view.me);
        }
        view.live_leader(shard).map(|leader| leader.number)
    }

    async fn blocked_at(&self, leader: NodeId, waiters: Vec<u64>) -> Vec<u64> {
        if leader == self.router.topology.view().me {
            return self.blocked_here(waiters);
        }
        let Ok(request) = postcard::to_vec(&waiters) else { return Vec::new() };
        let peers = &self.router.peers;
        let limit = REPLY_TIMEOUT + peers.extra_latency();
        match timeout!(limit, peers.call_work(leader, Rpc::Blocked.number(), request.into(), limit)).await {
            Ok(Ok(reply)) => postcard::from_bytes(&reply).unwrap_or_default(),
            // An older version does not support this call. Most such commands do block, so report them all.
            Ok(Err(weir_raft::Error::Remote { reason, .. })) if Rpc::is_unknown_call(&reason) => waiters,
            _ => Vec::new(),
        }
    }

    fn blocked_here(&self, mut waiters: Vec<u64>) -> Vec<u64> {
        let led = self.router.shards.led();
        waiters.retain(|waiter| led.iter().any(|shard| shard.is_blocked(*waiter)));
        waiters
    }
}
