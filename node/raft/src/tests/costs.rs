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
const IDLE: Duration = Duration::from_millis(300);

struct Trio {
    cluster: Cluster,
    net: MemoryNet,
    leader: u64,
    /// The follower that a commit waits for.
    needed: u64,
    spare: u64,
}

impl Trio {
    async fn with_readers() -> Trio {
        let trio = Trio::start().await;
        trio.cluster.nodes.values().for_each(|node| _ = node.group.expect_readers());
        sleep(IDLE).await;
        trio
    }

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
    let trio = Trio::with_readers().await;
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
        // A commit is overdue after a little over two syncs, which the timer rounds up.
        assert!(times.iter().all(|time| *time <= SYNC * 3 + SYNC), "{how:?}: {times:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_applies_within_milliseconds_only_if_it_has_readers() {
    for (trio, has_readers) in [(Trio::start().await, false), (Trio::with_readers().await, true)] {
        let applied = |node| trio.cluster.nodes[&node].group.applied().get();
        let mut lagged = [false; 2];
        for _ in 0..20 {
            trio.write().await;
            sleep(Duration::from_millis(15)).await;
            lagged[0] |= applied(trio.needed) < applied(trio.leader);
            lagged[1] |= applied(trio.spare) < applied(trio.leader);
        }
        assert_eq!(lagged, [!has_readers; 2]);
        sleep(IDLE).await;
        assert_eq!([trio.needed, trio.spare].map(applied), [applied(trio.leader); 2]);
    }
}

/// Each sync, and each message in either direction, stands for two system calls.
#[cfg(tokio_unstable)]
#[test]
fn an_entry_stays_within_its_budget_on_all_three_nodes() {
    const WRITES: usize = 1000;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let trio = runtime.block_on(Trio::start());
    let (polls_before, mut cost) = (runtime.metrics().worker_poll_count(0), None);
    let allocations = allocation_counter::measure(|| cost = Some(runtime.block_on(trio.cost_of(WRITES))));
    let Cost { to_needed, to_spare, syncs } = cost.unwrap();
    let counts = [
        ("task wake-ups", runtime.metrics().worker_poll_count(0) - polls_before, 28.5),
        ("allocations", allocations.count_total, 80.0),
        ("messages", (to_needed.len() + to_spare.len()) as u64, 1.03),
        ("syncs", syncs.iter().sum::<usize>() as u64, 2.03),
    ];
    let per_entry = counts.map(|(name, count, budget)| (name, count as f64 / WRITES as f64, budget));
    assert!(per_entry.iter().all(|(_, count, budget)| count <= budget), "{per_entry:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lagging_follower_that_asks_for_the_end_of_the_log_gets_it_without_a_heartbeat() {
    for after_ms in (0..120).step_by(20) {
        let trio = Trio::start().await;
        trio.write().await;
        trio.write().await;
        sleep(Duration::from_millis(after_ms)).await;
        let follower = &trio.cluster.nodes[&trio.spare].group;
        follower.expect_readers();
        let end = follower.leader_log_end().await.unwrap();
        sleep(Duration::from_millis(15)).await;
        assert_eq!(follower.applied().get(), end, "{after_ms} ms after the write");
    }
}
