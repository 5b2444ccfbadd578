//! WAIT and WAITAOF.

use super::plain_port;
use crate::node::Node;
use crate::session::Written;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_config::Durability;
use weir_env::time::Instant;
use weir_shard::ShardHandle;
use weir_stream::Reply;

/// Never, or that long from now.
pub(super) fn deadline(timeout: Option<Duration>) -> Option<Instant> {
    timeout.and_then(|timeout| Instant::now().checked_add(timeout))
}

/// When a wait over several shards ends without enough: at its deadline, or once one shard cannot get there any more,
/// since the answer is the minimum.
pub(super) struct Ends {
    deadline: Option<Instant>,
    over: watch::Sender<bool>,
}

impl Ends {
    pub(super) fn at(deadline: Option<Instant>) -> Self {
        Ends { deadline, over: watch::Sender::new(false) }
    }

    /// Ends all.
    fn end(&self) {
        self.over.send_replace(true);
    }

    /// Returns at the end.
    async fn reached(&self) {
        let mut over = self.over.subscribe();
        // The sender lives as long as `self`.
        let over = async { over.wait_for(|over| *over).await.is_ok() };
        match self.deadline {
            Some(deadline) => drop(weir_env::time::timeout_at(deadline, over).await),
            None => drop(over.await),
        }
    }
}

/// A shard that WAIT looks at, with the index that matters there. `None`: nothing can be proven of what this connection
/// wrote to one, as its fate is unknown or the shard is no longer here.
type WaitedFor = Option<(ShardHandle, u64)>;

/// The shards that WAIT looks at: those written to, or else all led here.
pub(super) fn waited_for(node: &Node, written: &Written) -> Vec<WaitedFor> {
    if written.is_empty() {
        return node.shards.led().into_iter().map(|shard| Some((shard, 0))).collect();
    }
    written.iter().map(|(id, index)| Some((node.shards.get(id)?, index?))).collect()
}

/// How many other voters hold every write of this connection: the minimum over its shards.
pub(super) async fn wait(shards: &[WaitedFor], wanted: usize, ends: &Ends) -> usize {
    let each = shards.iter().map(|shard| async move {
        let proven = match shard {
            Some((shard, index)) => shard.wait_replicas(*index, wanted, ends.reached()).await,
            None => 0,
        };
        if proven < wanted {
            ends.end();
        }
        proven
    });
    join_all(each).await.into_iter().min().unwrap_or(0)
}

/// How often the own disk is looked at while WAITAOF waits for it.
const SYNC_LOOK: Duration = Duration::from_millis(5);

/// How often others are asked what they have synced; they sync once a second at most.
const SYNCED_ELSEWHERE_LOOK: Duration = Duration::from_millis(50);

/// WAITAOF. For writes that have migrated to a shard with another leader, that leader counts as the local node.
pub(super) async fn wait_aof(
    node: &Arc<Node>,
    mut written: Written,
    local: usize,
    replicas: usize,
    deadline: Option<Instant>,
) -> Reply {
    let away = written.take_migrated(|shard| !node.shards.get(shard).is_some_and(|shard| shard.leads()));
    let here = async {
        let wanted = away.is_empty() || !written.is_empty();
        if wanted { Some(wait_synced(node, &written, local, replicas, deadline).await) } else { None }
    };
    let elsewhere = async {
        if away.is_empty() {
            return None;
        }
        let ends = plain_port::log_ends(node, &away, deadline).await;
        if ends.iter().count() < away.len() {
            return Some([0, 0]);
        }
        Some([1, plain_port::wait(node, &ends, replicas, deadline).await])
    };
    let (here, elsewhere) = futures_util::join!(here, elsewhere);
    let least = |at: usize| here.iter().chain(&elsewhere).map(|counts| counts[at]).min().unwrap_or(0);
    Reply::Array(vec![Reply::Int(least(0)), Reply::Int(least(1))])
}

/// 1 when this node has synced every write of this connection, and how many other voters have.
async fn wait_synced(
    node: &Node,
    written: &Written,
    local: usize,
    replicas: usize,
    deadline: Option<Instant>,
) -> [i64; 2] {
    let shards = waited_for(node, written);
    let ends = Ends::at(deadline);
    let synced_here = || {
        let synced = |(shard, index): &(ShardHandle, u64)| shard.group().durable_index() >= *index;
        shards.iter().all(|shard| shard.as_ref().is_some_and(synced))
    };
    let led_here = || shards.iter().all(|shard| shard.as_ref().is_some_and(|(shard, _)| shard.leads()));
    let own = async {
        let look = async {
            while local > 0 && !synced_here() && led_here() {
                weir_env::time::sleep(SYNC_LOOK).await;
            }
        };
        tokio::select! {
            biased;
            () = look => {}
            () = ends.reached() => {}
        }
        i64::from(synced_here())
    };
    let others = async {
        if node.config.durability == Durability::Always {
            return wait(&shards, replicas, &ends).await;
        }
        wait_synced_elsewhere(&shards, replicas, &ends).await
    };
    let (own, others) = futures_util::join!(own, others);
    [own, others as i64]
}

/// How many other voters have synced every write of this connection, where they confirm what is in memory alone: they
/// are asked until it is enough, or the end.
async fn wait_synced_elsewhere(shards: &[WaitedFor], wanted: usize, ends: &Ends) -> usize {
    let mut proven = 0;
    let look = async {
        loop {
            let each = shards.iter().map(|shard| async move {
                match shard {
                    Some((shard, index)) if shard.leads() => shard.group().synced_elsewhere(*index).await,
                    _ => 0,
                }
            });
            let now = join_all(each).await.into_iter().min().unwrap_or(0);
            // What is on a disk stays there.
            proven = proven.max(now);
            if proven >= wanted || !shards.iter().all(|s| s.as_ref().is_some_and(|(shard, _)| shard.leads()))
            {
                return;
            }
            weir_env::time::sleep(SYNCED_ELSEWHERE_LOOK).await;
        }
    };
    tokio::select! {
        biased;
        () = look => {}
        () = ends.reached() => {}
    }
    if proven < wanted {
        ends.end();
    }
    proven
}
