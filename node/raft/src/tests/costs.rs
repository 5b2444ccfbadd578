//! The messages, syncs and time that a write costs, on a paused clock.

use std::time::Duration;

use weir_env::time::{Instant, sleep};

use super::cluster::{Cluster, GROUP, Settings};
use super::list::Outcome;
use super::net::Cut;
use super::paused::{self, MemoryNet, SYNC};
use crate::election::elector::campaign_order;
use crate::protocol::wire;

/// Long enough for every pause and hold to end.
const IDLE: Duration = Duration::from_millis(250);

struct Trio {
    cluster: Cluster,
    net: MemoryNet,
    leader: u64,
    /// The follower that a commit waits for.
    needed: u64,
    spare: u64,
}

impl Trio {
    async fn start() -> Trio {
        let net = MemoryNet::default();
        let cluster = Cluster::start_with(Settings { env: paused::env(&net), ..Settings::default() }).await;
        sleep(Duration::from_secs(2)).await;
        let leader = cluster.leader().await.id;
        let followers = campaign_order(&[1, 2, 3], Some(leader), GROUP);
        let trio = Trio { cluster, net, leader, needed: followers[0], spare: followers[1] };
        trio.write().await;
        sleep(IDLE).await;
        trio
    }

    /// Returns the time until the leader has applied it.
    async fn write(&self) -> Duration {
        let (leader, started) = (&self.cluster.nodes[&self.leader], Instant::now());
        let nonce = leader.propose("item").await.unwrap();
        assert!(matches!(leader.list.outcome(nonce).await, Outcome::Done(_)));
        started.elapsed()
    }

    /// The number of entries in each message that replicated to `follower`. Heartbeats have streams of their own.
    fn messages(&self, follower: u64) -> Vec<usize> {
        let entries = |message| wire::decode_append(message).map_or(0, |request| request.entries.len());
        let streams = self.net.streams_to(&self.cluster.addr(follower)).into_iter();
        let counts = streams.map(|stream| stream.into_iter().map(entries).collect::<Vec<_>>());
        counts.filter(|counts| counts.iter().any(|count| *count > 0)).flatten().collect()
    }

    fn syncs(&self) -> [u64; 3] {
        [self.leader, self.needed, self.spare].map(|node| self.cluster.disks[&node].syncs())
    }

    /// Makes `writes` one after another, and waits until the group is idle.
    async fn cost_of(&self, writes: usize) -> Cost {
        let (needed, spare) = (self.messages(self.needed).len(), self.messages(self.spare).len());
        let before = self.syncs();
        for _ in 0..writes {
            assert_eq!(self.write().await, SYNC, "the leader and the needed follower sync at the same time");
        }
        sleep(IDLE).await;
        Cost {
            to_needed: self.messages(self.needed).split_off(needed),
            to_spare: self.messages(self.spare).split_off(spare),
            syncs: std::array::from_fn(|node| (self.syncs()[node] - before[node]) as usize),
        }
    }
}

#[derive(Debug, PartialEq)]
struct Cost {
    /// The number of entries in each message.
    to_needed: Vec<usize>,
    to_spare: Vec<usize>,
    /// Of the leader, the needed follower and the spare one.
    syncs: [usize; 3],
}

#[tokio::test(start_paused = true)]
async fn a_lone_write_costs_one_sync_per_node_and_two_messages_per_follower() {
    let trio = Trio::start().await;
    for _ in 0..5 {
        // The second message carries the commit index, because no entry follows that could.
        assert_eq!(
            trio.cost_of(1).await,
            Cost { to_needed: vec![1, 0], to_spare: vec![1, 0], syncs: [1; 3] }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn steady_writes_carry_the_commit_index_and_reach_the_spare_follower_in_batches() {
    const WRITES: usize = 120;
    let trio = Trio::start().await;
    let Cost { to_needed, to_spare, syncs } = trio.cost_of(WRITES).await;
    assert_eq!(to_needed, [vec![1; WRITES], vec![0]].concat());
    assert_eq!(to_spare.iter().sum::<usize>(), WRITES);
    // One write per millisecond, and a message every 8 ms.
    assert!(to_spare.len() <= WRITES / 8 + 3, "{to_spare:?}");
    assert_eq!(syncs[..2], [WRITES; 2]);
    assert!(syncs[2] <= to_spare.len(), "{syncs:?}");
    trio.cluster.wait_items(WRITES + 1).await;
}

#[tokio::test(start_paused = true)]
async fn commits_do_not_wait_out_the_pause_when_the_needed_follower_is_cut_off() {
    for how in [Cut::Silence, Cut::Reset] {
        let trio = Trio::start().await;
        for _ in 0..10 {
            trio.write().await;
        }
        trio.cluster.net.cut(trio.leader, trio.needed, how);
        let mut times = Vec::new();
        for _ in 0..60 {
            times.push(trio.write().await);
        }
        // A commit is overdue after 2 ms.
        assert!(times.iter().all(|time| *time <= Duration::from_millis(2) + SYNC), "{how:?}: {times:?}");
    }
}
