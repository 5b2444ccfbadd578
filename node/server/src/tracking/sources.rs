//! Makes sure that the changes of every shard reach the table, and flushes the caches when some may not have.

use super::table::{Change, Table};
use crate::feed::Cursor;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_env::time::{Duration, sleep, timeout};
use weir_raft::{NodeId, Peers};
use weir_shard::{ShardHandle, Shards};

/// How often the sources are checked, and how often caches are flushed while one is missing.
const INTERVAL: Duration = Duration::from_secs(1);
/// A follower that has not heard from a leader for this long may be missing changes.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Ends the request of a node that can decode [`Change::Flush`].
const READS_FLUSH: u8 = 1;

type Update = (Cursor, Option<Vec<Change>>);

pub(crate) struct Sources {
    pub(crate) table: Arc<Table>,
    pub(crate) topology: Topology,
    pub(crate) shards: Shards,
    pub(crate) peers: Peers,
    pub(crate) heartbeat: Duration,
}

impl Sources {
    pub(crate) async fn run(self: Arc<Self>) {
        futures_util::join!(self.watch_replicas(), self.follow_other_shards());
    }

    async fn watch_replicas(&self) {
        let local = || Vec::from_iter(self.shards.all().iter().map(ShardHandle::id));
        let mut known = local();
        loop {
            sleep(INTERVAL).await;
            let has_moved = std::mem::replace(&mut known, local()) != known;
            if has_moved || !self.shards.all().iter().all(|shard| self.is_current(shard)) {
                self.table.distribute(&Change::Everything, false);
            }
        }
    }

    fn is_current(&self, shard: &ShardHandle) -> bool {
        // The last contact with the leader can appear up to two heartbeats older than it is.
        let silence_max = SILENCE_MAX + (self.heartbeat + self.peers.extra_latency()) * 2;
        let has_leader =
            shard.group().leader_contact().is_some_and(|contact| contact.at.elapsed() < silence_max);
        shard.leads() || has_leader && shard.group().is_caught_up()
    }

    /// Follows the changes of the shards that have no replica on this node, because the plain port serves those too.
    async fn follow_other_shards(&self) {
        let (mut followed, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let map = self.topology.map();
            let new = map
                .shards
                .iter()
                .map(|shard| shard.id)
                .filter(|id| self.must_follow(*id) && followed.insert(*id));
            loops.extend(new.map(|id| self.follow(id)));
            tokio::select! {
                biased;
                Some(ended) = loops.next() => {
                    followed.remove(&ended);
                }
                _ = timeout!(INTERVAL, self.table.opened.notified()) => {}
            }
        }
    }

    fn must_follow(&self, id: ShardId) -> bool {
        self.shards.get(id).is_none()
            && self.topology.map().shard(id).is_some()
            && self.table.has_plain_clients()
    }

    /// Follows the changes of one shard at its leader. A cursor is valid on one node only, so a new leader reports a
    /// gap.
    async fn follow(&self, id: ShardId) -> ShardId {
        let mut cursor = Cursor::default();
        while self.must_follow(id) {
            let leader = self.topology.view().live_leader(id).map(|leader| leader.number);
            let (next, changes) = self.poll(leader, id, cursor).await.unwrap_or_default();
            for change in changes.as_deref().unwrap_or(&[Change::Everything]) {
                self.table.distribute(change, true);
            }
            cursor = next;
            if cursor == Cursor::default() {
                sleep(INTERVAL).await;
            }
        }
        self.table.distribute(&Change::Everything, true);
        id
    }

    async fn poll(&self, leader: Option<NodeId>, id: ShardId, cursor: Cursor) -> Option<Update> {
        let request = postcard::to_vec(&(id, cursor, READS_FLUSH)).ok()?.into();
        let reply = self.peers.call_work(leader?, Rpc::Changes.number(), request, SILENCE_MAX).await;
        postcard::from_bytes(&reply.ok()?).ok()
    }

    /// Serves [`Rpc::Changes`].
    pub(crate) async fn serve(&self, request: &[u8]) -> Result<Bytes, weir_raft::Malformed> {
        let ((id, cursor), rest): ((ShardId, Cursor), _) = postcard::take_from_bytes(request)?;
        let readable = |change: Change| match change {
            Change::Flush(_) if rest.first() != Some(&READS_FLUSH) => Change::Everything,
            change => change,
        };
        let (next, changes) = self.table.feed.poll(cursor, INTERVAL).await;
        let of_shard = |all: Vec<_>| {
            all.into_iter().filter_map(|(of, change)| (of == id).then_some(change)).map(readable).collect()
        };
        let update: Update = match self.shards.get(id).is_some_and(|shard| self.is_current(&shard)) {
            true => (next, changes.map(of_shard)),
            false => Update::default(),
        };
        Ok(postcard::to_vec(&update).expect("plain data always encodes").into())
    }
}
