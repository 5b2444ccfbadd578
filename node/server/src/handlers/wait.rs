//! WAIT and WAITAOF: the minimum, over the shards that a connection wrote to, of what each shard's leader can prove.

use super::plain_port;
use crate::node::Node;
use crate::planted;
use crate::routing::forward::{BLOCKED_HOLD_MAX, Forwarded};
use crate::session::Written;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_config::Durability;
use weir_env::time::{Instant, sleep, sleep_until};
use weir_shard::{Answer, ShardHandle};
use weir_stream::Reply;

/// How often WAITAOF checks the local WAL.
const LOCAL_SYNC_POLL: Duration = Duration::from_millis(5);
/// How often WAITAOF asks the other voters, which sync at most once a second.
const REMOTE_SYNC_POLL: Duration = Duration::from_millis(50);
/// On the plain port every command takes a round trip, so a shorter timeout must not always yield 0.
const FORWARDED_GRACE: Duration = Duration::from_millis(250);

/// One WAIT or WAITAOF.
pub(super) struct Wait<'a> {
    node: &'a Node,
    is_plain_port: bool,
    deadline: Option<Instant>,
    map_at_start: Arc<ClusterMap>,
    /// The index of the last write to each shard. `None` if its outcome is unknown, so that nothing can be proven.
    shards: Vec<(ShardId, Option<u64>)>,
    /// The indexes that had to be looked up, for the session to keep.
    resolved: Written,
    /// Set when one shard has fallen short. The others then stop waiting, since the reply is the minimum.
    given_up: watch::Sender<bool>,
}

impl<'a> Wait<'a> {
    /// A connection that has written nothing waits for all shards that its port serves. Unless the command `waits` for at
    /// least one copy, it does not wait out an outage either.
    pub(super) async fn start(
        node: &'a Node,
        mut written: Written,
        is_plain_port: bool,
        timeout: Option<Duration>,
        waits: bool,
    ) -> Wait<'a> {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let hold = if waits { BLOCKED_HOLD_MAX } else { node.router.hold_max() };
        let resolved = plain_port::log_ends(node, &written.unresolved(), hold, deadline).await;
        written.unresolved().into_iter().for_each(|shard| written.note_unknown(shard));
        written.append(&resolved);
        let shards = match (written.is_empty(), is_plain_port) {
            (false, _) => written.iter().collect(),
            (true, true) => plain_port::owners(node).into_iter().map(|id| (id, Some(0))).collect(),
            (true, false) => node.shards.led().iter().map(|shard| (shard.id(), Some(0))).collect(),
        };
        let (map_at_start, given_up) = (node.topology.map(), watch::Sender::new(false));
        Wait { node, is_plain_port, deadline, map_at_start, shards, resolved, given_up }
    }

    /// WAIT.
    pub(super) async fn replicated(self, wanted: usize) -> (Reply, Written) {
        let count = async |id, index: Option<u64>| {
            let proven = match (self.led(id), index) {
                (_, None) => 0,
                (Some(shard), Some(index)) => match shard.wait_replicas(index, wanted, self.ended()).await {
                    proven if proven < wanted && self.follows_lead(&shard) => {
                        self.ask_for_more(id, index, wanted, proven).await
                    }
                    proven => proven,
                },
                (None, Some(_)) if planted::skips_remote_replica_count() => 0,
                (None, Some(index)) => self.ask_leader(id, index, wanted).await,
            };
            self.give_up_if(proven < wanted);
            proven
        };
        let counts: Vec<_> = self.shards.iter().map(|(id, index)| count(*id, *index)).collect();
        let least = join_all(counts).await.into_iter().min().unwrap_or(0);
        (Reply::Int(self.still_held(least) as i64), self.resolved)
    }

    /// WAITAOF. Each shard's leader counts as the local node.
    pub(super) async fn synced(self, local: usize, wanted: usize) -> (Reply, Written) {
        let count = async |id, index: Option<u64>| {
            let proven = match (self.led(id), index) {
                (_, None) => (false, 0),
                (Some(shard), Some(index)) => {
                    let here = futures_util::join!(
                        self.synced_here(&shard, index, local > 0),
                        self.synced_on_followers(&shard, index, wanted)
                    );
                    if (here.1 < wanted || local > 0 && !here.0) && self.follows_lead(&shard) {
                        let elsewhere = self.synced_elsewhere(id, index, local > 0, wanted).await;
                        // The counts of two leaders are not combined, because each is among the replicas of the other.
                        if elsewhere.1 >= here.1 { elsewhere } else { here }
                    } else {
                        here
                    }
                }
                (None, Some(index)) => self.synced_elsewhere(id, index, local > 0, wanted).await,
            };
            self.give_up_if(proven.1 < wanted);
            proven
        };
        let counts: Vec<_> = self.shards.iter().map(|(id, index)| count(*id, *index)).collect();
        let counts = join_all(counts).await;
        let local = counts.iter().all(|(local, _)| *local);
        let others = counts.iter().map(|(_, others)| *others).min().unwrap_or(0);
        let others = self.still_held(others);
        (Reply::Array(vec![Reply::Int(local.into()), Reply::Int(others as i64)]), self.resolved)
    }

    /// Lowers a count that was proven earlier in the wait, if a shard has fewer replicas by now.
    fn still_held(&self, proven: usize) -> usize {
        let (before, now) = (&self.map_at_start, self.node.topology.map());
        if Arc::ptr_eq(before, &now) {
            return proven;
        }
        self.shards.iter().filter_map(|(id, _)| followers_left(*id, before, &now)).fold(proven, usize::min)
    }

    fn led(&self, id: ShardId) -> Option<ShardHandle> {
        self.node.shards.get(id).filter(ShardHandle::leads)
    }

    /// Whether the wait goes on at the successor of this node. The plain port hides changes of the leader.
    fn follows_lead(&self, shard: &ShardHandle) -> bool {
        self.is_plain_port && !shard.leads()
    }

    /// Asks for one more replica at a time, so that there is a proven number whenever the wait ends.
    async fn ask_leader(&self, id: ShardId, index: u64, wanted: usize) -> usize {
        let proven = tokio::select! {
            biased;
            count = self.ask(id, index, wanted.min(1)) => count,
            () = async {
                self.timed_out().await;
                if self.is_plain_port {
                    sleep(FORWARDED_GRACE + self.node.peers.extra_latency() * 2).await;
                }
            } => 0,
        };
        if proven == 0 { 0 } else { self.ask_for_more(id, index, wanted, proven).await }
    }

    async fn ask_for_more(&self, id: ShardId, index: u64, wanted: usize, mut proven: usize) -> usize {
        self.until_ended(async {
            while proven < wanted {
                match self.ask(id, index, proven + 1).await {
                    count if count > proven => proven = count,
                    // The leader was deposed.
                    1.. if self.is_plain_port => sleep(LOCAL_SYNC_POLL).await,
                    _ => break,
                }
            }
        })
        .await;
        proven
    }

    async fn ask(&self, id: ShardId, index: u64, wanted: usize) -> usize {
        let work = Forwarded::Replicas { index, wanted, until: self.deadline };
        match self.node.forwarder.insist(id, work, self.hold(id, wanted > 0)).await {
            Ok(Answer::Reply { reply: Reply::Int(count), .. }) => count as usize,
            _ => 0,
        }
    }

    /// Where replicas acknowledge entries before syncing them, this appends an entry that they always sync.
    async fn synced_elsewhere(&self, id: ShardId, index: u64, local: bool, wanted: usize) -> (bool, usize) {
        let synced = match self.node.config.durability == Durability::Always || index == 0 {
            true => Some(index),
            false if !local && wanted == 0 => None,
            false => {
                let ends = plain_port::log_ends(self.node, &[id], BLOCKED_HOLD_MAX, self.deadline).await;
                ends.iter().find_map(|(_, index)| index)
            }
        };
        match synced {
            Some(index) => futures_util::join!(
                self.synced_on_leader(id, index, local),
                self.ask_leader(id, index, wanted)
            ),
            None => (false, 0),
        }
    }

    /// Followers can commit an entry before their leader has synced it. Below format level 7 the leader cannot be asked.
    async fn synced_on_leader(&self, id: ShardId, index: u64, waits: bool) -> bool {
        let mut is_synced = index == 0 || !self.node.topology.map().level().has(Feature::Corrections);
        self.until_ended(async {
            while !is_synced {
                let answer =
                    self.node.forwarder.insist(id, Forwarded::Synced(index), self.hold(id, waits)).await;
                is_synced = matches!(answer, Ok(Answer::Reply { reply: Reply::Int(1), .. }));
                if is_synced || !waits || answer.is_err() {
                    break;
                }
                sleep(LOCAL_SYNC_POLL).await;
            }
        })
        .await;
        is_synced
    }

    /// The time until which a request waits for its shard to have a leader. A shard that was removed gets none.
    fn hold(&self, id: ShardId, waits: bool) -> Instant {
        let waits = waits && self.node.topology.map().shard(id).is_some();
        let hold = Instant::now() + if waits { BLOCKED_HOLD_MAX } else { Duration::ZERO };
        self.deadline.map_or(hold, |deadline| deadline.min(hold))
    }

    async fn synced_here(&self, shard: &ShardHandle, index: u64, waits: bool) -> bool {
        let is_synced = || shard.group().has_synced(index);
        self.until_ended(async {
            while waits && !is_synced() && shard.leads() {
                sleep(LOCAL_SYNC_POLL).await;
            }
        })
        .await;
        is_synced()
    }

    async fn synced_on_followers(&self, shard: &ShardHandle, index: u64, wanted: usize) -> usize {
        if self.node.config.durability == Durability::Always {
            return shard.wait_replicas(index, wanted, self.ended()).await;
        }
        let mut proven = 0;
        self.until_ended(async {
            while shard.leads() {
                proven = proven.max(shard.group().synced_elsewhere(index).await);
                if proven >= wanted {
                    break;
                }
                sleep(REMOTE_SYNC_POLL).await;
            }
        })
        .await;
        proven
    }

    fn give_up_if(&self, fell_short: bool) {
        if fell_short {
            self.given_up.send_replace(true);
        }
    }

    async fn until_ended(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = work => {}
            () = self.ended() => {}
        }
    }

    async fn ended(&self) {
        let mut given_up = self.given_up.subscribe();
        tokio::select! {
            biased;
            _ = given_up.wait_for(|given_up| *given_up) => {}
            () = self.timed_out() => {}
        }
    }

    async fn timed_out(&self) {
        match self.deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }
}

/// How many followers a shard has, if it has shrunk between the two maps.
///
/// No other shard sets a bound: the map may not yet list a replica that was added, and a removed shard has handed its keys
/// to others.
fn followers_left(id: ShardId, before: &ClusterMap, now: &ClusterMap) -> Option<usize> {
    let holders = |map: &ClusterMap| {
        let mut holders = BTreeSet::from_iter(map.voters(id.group()));
        holders.extend(map.moving(id.group()).into_iter().flat_map(|moving| &moving.holders));
        holders.len()
    };
    let left = holders(now);
    left.checked_sub(1).filter(|_| left < holders(before))
}

#[cfg(test)]
mod tests {
    use weir_cluster::map::initial_shards;
    use weir_cluster::map::membership::Move;

    use super::*;

    fn map(replicas: u32) -> ClusterMap {
        let shards = initial_shards(&[1, 2, 3, 4, 5], replicas, vec![String::new()]);
        ClusterMap { shards, ..ClusterMap::default() }
    }

    #[test]
    fn only_a_shard_that_has_shrunk_bounds_the_count() {
        let id = map(1).shards[0].id;
        assert_eq!(followers_left(id, &map(3), &map(1)), Some(0));
        assert_eq!(followers_left(id, &map(5), &map(3)), Some(2));
        assert_eq!(followers_left(id, &map(1), &map(1)), None);
        assert_eq!(followers_left(id, &map(1), &map(3)), None);
        assert_eq!(followers_left(id, &map(3), &ClusterMap::default()), None);

        let mut growing = map(1);
        let moving = Move { goal: vec![1, 2, 3], holders: [1, 2, 3].into(), version: 1 };
        growing.membership.moves.insert(id.group().0, moving);
        assert_eq!(followers_left(id, &growing, &map(1)), Some(0), "the move was cancelled");
    }
}
