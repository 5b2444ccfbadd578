//! The number of subscribers per name on the other nodes. A script needs PUBLISH's reply before the message is sent, and
//! cannot wait for peers, so each node follows their subscriptions if the cluster has a plain port.

use super::Publisher;
use super::hub::{Count, sum_matching};
use crate::feed::Cursor;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_cluster::rpc::Rpc;
use weir_command::request::pubsub::Message;
use weir_env::time::{Duration, sleep};
use weir_raft::NodeId;

const POLL: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(250);
/// The memory limit for the subscription counts of one peer. Names beyond it are not counted.
const BYTES_MAX: usize = 16 << 20;

fn bytes_of(name: &[u8]) -> usize {
    name.len() + 64
}

/// The subscriptions of one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerCounts {
    by_kind: [BTreeMap<Bytes, usize>; 3],
    bytes: usize,
}

impl PeerCounts {
    fn set(&mut self, Count { kind, name, subscribers }: Count) {
        let (Some(counts), bytes) = (self.by_kind.get_mut(kind), bytes_of(&name)) else { return };
        self.bytes -= counts.remove(&name).map_or(0, |_| bytes);
        if subscribers > 0 && self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            counts.insert(name, subscribers);
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Update {
    cursor: Cursor,
    /// Whether `counts` replaces all earlier ones.
    is_complete: bool,
    counts: Vec<Count>,
}

impl Publisher {
    pub(super) fn subscribers_on_peers(&self, message: &Message) -> usize {
        let (view, peers) = (self.topology.view(), self.peer_counts.lock());
        let reachable = peers.iter().filter(|(node, _)| view.reachable(**node));
        reachable.map(|(_, counts)| sum_matching(&counts.by_kind, message, |count| *count)).sum()
    }

    /// Serves [`Rpc::Subscriptions`].
    pub(crate) async fn serve_counts(&self, request: &[u8]) -> Result<Bytes, weir_raft::Malformed> {
        let (cursor, changes) = self.hub.changes.poll(postcard::from_bytes(request)?, POLL).await;
        let (is_complete, mut bytes) = (changes.is_none(), 0);
        let counts = changes.unwrap_or_else(|| {
            self.hub.counts_while(|name| {
                bytes += bytes_of(name);
                bytes <= BYTES_MAX
            })
        });
        Ok(postcard::to_vec(&Update { cursor, is_complete, counts })
            .expect("plain data always encodes")
            .into())
    }

    pub(crate) async fn follow_counts(self: Arc<Self>) {
        let mut changed = self.topology.changed();
        let (mut followed, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let view = self.topology.view();
            let nodes = view.map.nodes.iter().map(|node| node.number);
            if nodes.clone().any(|node| view.plain_ports(node).plain != 0) {
                let new = nodes.filter(|node| *node != view.me && followed.insert(*node));
                loops.extend(new.map(|peer| self.follow_peer(peer)));
            }
            tokio::select! {
                biased;
                Some(removed) = loops.next() => {
                    followed.remove(&removed);
                }
                _ = changed.changed() => {}
            }
        }
    }

    /// Follows the subscription counts of `peer`. Returns `peer` once it has left the cluster.
    async fn follow_peer(&self, peer: NodeId) -> NodeId {
        let mut cursor = Cursor::default();
        while self.topology.map().node(peer).is_some() {
            let Some(update) = self.poll_peer(peer, cursor).await else {
                sleep(RETRY).await;
                continue;
            };
            cursor = update.cursor;
            let mut peers = self.peer_counts.lock();
            let counts = peers.entry(peer).or_default();
            if update.is_complete {
                *counts = PeerCounts::default();
            }
            update.counts.into_iter().for_each(|count| counts.set(count));
        }
        self.peer_counts.lock().remove(&peer);
        peer
    }

    async fn poll_peer(&self, peer: NodeId, cursor: Cursor) -> Option<Update> {
        let request = postcard::to_vec(&cursor).ok().filter(|_| self.topology.view().reachable(peer))?;
        let reply = self.peers.call_work(peer, Rpc::Subscriptions.number(), request.into(), 2 * POLL).await;
        postcard::from_bytes(&reply.ok()?).ok()
    }
}
