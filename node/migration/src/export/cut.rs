//! Coordinates a cut: pauses all shards in parallel, and then resumes them.
//!
//! Two cuts can reach the shards in different orders. If each waited for the other's pauses, no writes would pass until
//! the pauses expired. So a leader refuses a second pause, and that cut releases its shards and starts again. It then
//! pauses the first shard before the others, which takes longer, but lets one of the rivals win.

use super::error::Error;
use super::{Cut, Exports, Opened, Request, ShardCut, partition_all_slots};
use futures_util::future::{join_all, try_join_all};
use tokio::sync::oneshot;
use weir_cluster::ShardId;
use weir_env::time::{Duration, Instant, sleep};
use weir_raft::NodeId;
use weir_stream::SlotRange;
use weir_stream::transfer::SlotSet;

/// How long a cut is retried while a shard cannot be claimed.
const RETRY_FOR: Duration = Duration::from_secs(5);
/// The delay before a retry is random, between this and twice this.
const BACKOFF_MS: u64 = 20;

impl Exports {
    /// Opens an export of all keys, or of those with later versions than `after`.
    ///
    /// The work has its own task, so that the shards resume even if the client disconnects meanwhile.
    pub(super) async fn open_after(&self, after: Option<Vec<(SlotRange, u64)>>) -> Result<Opened, Error> {
        let (exports, (reply, replied)) = (self.clone(), oneshot::channel());
        let task = async move {
            let result = exports.open_with_retries(after.as_deref(), || !reply.is_closed()).await;
            if let Err(Ok(unwanted)) = reply.send(result) {
                exports.end(unwanted.id).await;
            }
        };
        self.env.spawn.spawn("export-open", Box::pin(task));
        replied.await.unwrap_or(Err(Error::Stopping))
    }

    async fn open_with_retries(
        &self,
        after: Option<&[(SlotRange, u64)]>,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Opened, Error> {
        let (deadline, mut has_collided) = (Instant::now() + RETRY_FOR, false);
        loop {
            let result = self.open_once(after, has_collided).await;
            let is_busy = matches!(result, Err(Error::Collision | Error::Cooldown));
            if !is_busy || Instant::now() >= deadline {
                return result;
            }
            has_collided |= matches!(result, Err(Error::Collision));
            sleep(Duration::from_millis(BACKOFF_MS + self.env.rng.u64() % BACKOFF_MS)).await;
            if !is_wanted() {
                return result;
            }
        }
    }

    async fn open_once(
        &self,
        after: Option<&[(SlotRange, u64)]>,
        has_collided: bool,
    ) -> Result<Opened, Error> {
        let (id, map) = (self.env.rng.u64() >> 1, self.topology.map());
        let leaders = map.shards.iter().map(|shard| Ok((shard.id, self.leader(shard.id)?)));
        let leaders: Vec<(ShardId, NodeId)> = leaders.collect::<Result<_, Error>>()?;
        match self.cut(id, &leaders, after, has_collided).await {
            Ok(cut) => {
                let name = |node| map.node(node).map(|node| node.name.clone()).unwrap_or_default();
                let holders = leaders.iter().map(|(shard, node)| (shard.0, (*node, name(*node)))).collect();
                Ok(Opened { id, cut, holders })
            }
            Err(error) => {
                let leads = |node| leaders.iter().any(|&(_, leader)| leader == node);
                self.broadcast(leads, || Request::End { id }).await;
                Err(error)
            }
        }
    }

    async fn cut(
        &self,
        id: u64,
        leaders: &[(ShardId, NodeId)],
        after: Option<&[(SlotRange, u64)]>,
        has_collided: bool,
    ) -> Result<Cut, Error> {
        let pause = |shard| match after {
            None => Request::Pause { id, shard },
            Some(versions) => Request::PauseAfter { id, shard, versions: versions.to_vec() },
        };
        let mut shards: Vec<ShardCut> = Vec::new();
        let (first, others) = leaders.split_at(leaders.len().min(usize::from(has_collided)));
        for group in [first, others] {
            let pauses = group.iter().map(|&(shard, node)| self.call::<ShardCut>(node, pause(shard)));
            // An error drops the other calls. Only that stops a pause that is still waiting for writes in flight.
            shards.extend(try_join_all(pauses).await?);
        }
        let map = self.topology.map();
        let resumes =
            leaders.iter().map(|&(shard, node)| self.call::<()>(node, Request::Resume { id, shard }));
        join_all(resumes).await.into_iter().collect::<Result<(), Error>>()?;
        if !partition_all_slots(shards.iter().map(|shard| SlotSet::new(shard.slots.clone()))) {
            return Err(Error::SlotsMoving);
        }
        Ok(Cut {
            cluster_id: map.cluster_id.clone(),
            shards,
            users: map.users.list(self.acl.required()),
            libraries: map.functions.libraries().clone(),
        })
    }
}
