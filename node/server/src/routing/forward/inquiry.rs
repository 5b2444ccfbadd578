//! Asks a shard's replicas for the outcome of a forwarded call whose reply was lost. See ADR 0035.

use super::error::ForwardError;
use super::wire::{self, Outcome, REPLY_CODEC, Trailer};
use super::{Forwarder, Tried};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use weir_cluster::ShardId;
use weir_cluster::rpc::Rpc;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep, sleep_until, timeout, timeout_at};
use weir_raft::NodeId;
use weir_shard::Tag;
use weir_stream::receipt::RequestId;

/// The pause before each attempt. It also gives this node's own replica time to find the outcome.
const PAUSE: Duration = Duration::from_millis(100);

/// Identifies a call. The order of the fields is part of the wire format.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Inquiry {
    pub(super) shard: ShardId,
    pub(super) first: RequestId,
    pub(super) count: u16,
    pub(super) term: u64,
    /// A log index that was committed before the call was sent.
    pub(super) floor: u64,
}

impl Forwarder {
    /// Returns one result per command, as soon as any replica can prove them. The caller sets the deadline.
    pub(super) async fn inquire(&self, inquiry: Inquiry) -> Vec<Tried> {
        let (mut asking, mut replies) = (Vec::<NodeId>::new(), FuturesUnordered::new());
        sleep(PAUSE).await;
        loop {
            for node in self.informed_nodes(inquiry) {
                if !asking.contains(&node) {
                    asking.push(node);
                    replies.push(self.inquire_at(node, inquiry));
                }
            }
            let next = Instant::now() + PAUSE;
            while let Ok(Some((node, all))) = timeout_at!(next, replies.next()).await {
                if all.len() == usize::from(inquiry.count) {
                    mark!("outcome is recovered from another replica");
                    tracing::info!(replica = node, "recovered the outcome of forwarded commands");
                    return all;
                }
                asking.retain(|asked| *asked != node);
            }
            sleep_until(next).await;
        }
    }

    /// The nodes that may know the outcome. In the call's own term, only the leader can.
    fn informed_nodes(&self, inquiry: Inquiry) -> Vec<NodeId> {
        let view = self.router.topology.view();
        let Some(leader) = view.live_leader(inquiry.shard) else { return Vec::new() };
        let mut nodes = vec![leader.number];
        if view.leadership(inquiry.shard).term > inquiry.term
            && let Some(shard) = self.router.topology.map().shard(inquiry.shard)
        {
            nodes.extend_from_slice(&shard.replicas);
        }
        nodes
    }

    /// Returns `node` with its results, which are empty if it cannot tell.
    async fn inquire_at(&self, node: NodeId, inquiry: Inquiry) -> (NodeId, Vec<Tried>) {
        let me = self.router.topology.view().me;
        if node == me {
            return (node, self.inquire_here(inquiry).await);
        }
        let limit = Duration::from_millis(self.router.config.write_timeout_ms);
        let reply =
            self.router.peers.call_work(node, Rpc::Inquiry.number(), wire::encode(&inquiry), limit).await;
        let (outcomes, _) = reply.ok().and_then(|bytes| Outcome::decode(&bytes).ok()).unwrap_or_default();
        (node, outcomes.into_iter().map(Tried::from).collect())
    }

    async fn inquire_here(&self, inquiry: Inquiry) -> Vec<Tried> {
        let Some(replica) = self.router.shards.get(inquiry.shard) else { return Vec::new() };
        let first = Tag { request: inquiry.first, term: inquiry.term, codec: &REPLY_CODEC };
        let limit = Duration::from_millis(self.router.config.write_timeout_ms);
        let answers =
            timeout!(limit, replica.fence_call(first, usize::from(inquiry.count), inquiry.floor)).await;
        answers.ok().flatten().unwrap_or_default().into_iter().map(Tried::from).collect()
    }

    /// Serves [`Rpc::Inquiry`].
    pub(crate) async fn serve_inquiry(&self, request: &[u8]) -> Result<Bytes, ForwardError> {
        let inquiry: Inquiry = wire::decode(request)?;
        Ok(Outcome::encode(self.inquire_here(inquiry).await, &Trailer::default()))
    }
}
