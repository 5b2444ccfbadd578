//! WAIT, WAITAOF and FLUSHALL on three nodes in this process. A wait reports only proven counts, and returns when no
//! higher count can be proven.

use crate::connection::Client;
use crate::founding::Place;
use std::time::Duration;
use weir_env::Env;
use weir_env::time::{Instant, sleep, timeout};
use weir_harness::ports::PLAIN_OFFSET;
use weir_harness::testing::{STEADY_TIMEOUTS, wait_within};
use weir_server::runtime::{RunningNode, start_node};
use weir_shard::ShardHandle;
use weir_stream::key_slot;

/// Three nodes and six shards, so that a node leads more than one.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<RunningNode>,
    place: Place,
}

impl Cluster {
    pub(crate) async fn start() -> Cluster {
        Self::start_in("always").await
    }

    async fn start_in(durability: &str) -> Cluster {
        let place = Place::new();
        let starts = place.ports.iter().zip(1..).map(|(port, number)| {
            let plain_port = (port + PLAIN_OFFSET).to_string();
            let settings = [
                ("plain-port", plain_port.as_str()),
                ("shards", "6"),
                ("durability", durability),
                ("follower-read-staleness-ms-max", "300"),
            ];
            start_node(Env::system(), place.config(number, &[&settings[..], &STEADY_TIMEOUTS].concat()))
        });
        let nodes = futures_util::future::join_all(starts).await;
        let nodes: Vec<RunningNode> = nodes.into_iter().map(|node| node.expect("started")).collect();
        let settled = async {
            for node in &nodes {
                node.ready().await;
                while node.node().shards.led().len() != 2 {
                    sleep(Duration::from_millis(20)).await;
                }
            }
        };
        timeout(Duration::from_secs(40), settled).await.expect("two shards led by each node");
        Cluster { nodes, place }
    }

    /// A connection to the first node.
    pub(crate) async fn connect(&self) -> Client {
        self.connect_to(0).await
    }

    /// A connection to another node.
    async fn connect_to(&self, node: usize) -> Client {
        Client::connect(self.place.ports[node]).await
    }

    /// A connection to a node's plain port.
    pub(crate) async fn connect_plain(&self, node: usize) -> Client {
        Client::connect(self.place.ports[node] + PLAIN_OFFSET).await
    }

    /// The shards that the first node leads, each with a key of it.
    pub(crate) fn led(&self) -> Vec<(ShardHandle, String)> {
        let node = self.nodes[0].node();
        let view = node.topology.view();
        let keys = || (0..10_000).map(|n| format!("k{n}"));
        let key_of = |shard: &ShardHandle| {
            let lies_there =
                |key: &String| view.shard_of(key_slot(key.as_bytes())).is_some_and(|s| s.id == shard.id());
            keys().find(lies_there).expect("a key of each shard")
        };
        node.shards.led().into_iter().map(|shard| (shard.clone(), key_of(&shard))).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_return_the_proven_count_when_leadership_is_lost() {
    let cluster = Cluster::start().await;
    let led = cluster.led();
    let (mut wait, mut sync) = (cluster.connect().await, cluster.connect().await);

    // WAIT covers FLUSHALL like any other write.
    assert_eq!(wait.ask("FLUSHALL").await, "OK");
    assert_eq!(wait.ask("WAIT 2 0").await, "2");
    assert_eq!(wait.ask("WAITAOF 1 2 0").await, "[1 2]");

    // One of the two shards gets another leader, so the minimum over both can no longer increase.
    for (_, key) in &led {
        assert_eq!(wait.ask(&format!("XADD {key} 1-1 a 1")).await, "1-1");
        assert_eq!(sync.ask(&format!("XADD {key} 2-1 a 1")).await, "2-1");
    }
    assert_eq!(sync.ask("WAITAOF 1 2 0").await, "[1 2]");
    wait.send("WAIT 5 0").await;
    sync.send("WAITAOF 1 5 0").await;
    assert!(wait.is_kept_waiting().await && sync.is_kept_waiting().await);
    let second = cluster.nodes[1].node().number();
    led[0].0.group().transfer_leader(second).await.expect("handed over");
    assert_eq!(wait.answer().await, "2");
    assert_eq!(sync.answer().await, "[1 2]");

    // The quorum is lost, so no node can prove a higher count.
    let (mut wait, mut sync) = (cluster.connect().await, cluster.connect().await);
    assert_eq!(wait.ask(&format!("XADD {} 3-1 a 1", led[1].1)).await, "3-1");
    assert_eq!(sync.ask(&format!("XADD {} 4-1 a 1", led[1].1)).await, "4-1");
    assert_eq!(sync.ask("WAITAOF 1 2 0").await, "[1 2]");
    wait.send("WAIT 5 0").await;
    sync.send("WAITAOF 1 5 0").await;
    assert!(wait.is_kept_waiting().await && sync.is_kept_waiting().await);
    for node in &cluster.nodes[1..] {
        node.shutdown().await;
    }
    assert_eq!(wait.answer().await, "2");
    assert_eq!(sync.answer().await, "[1 2]");
    let alone = async || cluster.nodes[0].node().shards.led().is_empty();
    wait_within(Duration::from_secs(10), "no shard is served any more", alone).await;
    assert_eq!(wait.ask("FLUSHALL").await, "-CLUSTERDOWN The cluster is down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_deferred_syncs_waitaof_counts_the_replicas_that_have_synced() {
    let cluster = Cluster::start_in("everysec").await;
    let key = &cluster.led()[0].1;
    let mut c = cluster.connect().await;
    assert_eq!(c.ask(&format!("XADD {key} 1-1 a 1")).await, "1-1");
    assert_eq!(c.ask("WAIT 2 0").await, "2");
    // All three sync within a second or so.
    assert_eq!(c.ask("WAITAOF 1 2 20000").await, "[1 2]");
    // If more replicas are requested than exist, the reply comes at the deadline and has the proven count.
    // Each call asks the replicas again, so the deadline must leave a busy machine time for their answers.
    assert_eq!(c.ask("WAITAOF 0 5 3000").await, "[1 2]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leads_nothing_does_not_pretend_to_flush() {
    let cluster = Cluster::start().await;
    let key = &cluster.led()[0].1;
    let (mut c, mut idle) = (cluster.connect().await, cluster.connect_to(2).await);
    assert_eq!(c.ask(&format!("XADD {key} 1-1 a 1")).await, "1-1");
    let first = cluster.nodes[0].node().number();
    let third = cluster.nodes[2].node();
    // The balancer moves leadership back to this node, so keep taking it away until a flush arrives while the node
    // leads nothing.
    let refused = async {
        loop {
            for shard in third.shards.led() {
                let _ = shard.group().transfer_leader(first).await;
            }
            let answer = idle.ask("FLUSHALL").await;
            if answer != "OK" && !answer.starts_with("-CLUSTERDOWN") && !answer.starts_with("-TRYAGAIN") {
                return answer;
            }
        }
    };
    let refused = timeout(Duration::from_secs(30), refused).await.expect("it leads nothing for a moment");
    assert_eq!(refused, "-READONLY You can't write against a read only replica.");
    assert_eq!(c.ask(&format!("XLEN {key}")).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_read_waits_for_a_leader_only_once() {
    let cluster = Cluster::start().await;
    let node = cluster.nodes[0].node().clone();
    let view = node.topology.view();
    let follows = |key: &String| {
        let shard = view.shard_of(key_slot(key.as_bytes())).expect("owned");
        node.shards.get(shard.id).is_some_and(|shard| !shard.serving())
    };
    let key = (0..1000).map(|n| format!("k{n}")).find(follows).expect("a key of another leader");
    let mut c = cluster.connect().await;
    assert_eq!(c.ask("READONLY").await, "OK");
    // A replica redirects its readers to the leader until it has learned the leader's commit index.
    let served = async || c.ask(&format!("XLEN {key}")).await == "0";
    wait_within(Duration::from_secs(10), "the replica serves reads", served).await;
    for other in &cluster.nodes[1..] {
        other.close().await;
    }
    let down = async {
        loop {
            let began = Instant::now();
            let answer = c.ask(&format!("XLEN {key}")).await;
            if answer.starts_with("-CLUSTERDOWN") {
                return began.elapsed();
            }
        }
    };
    let held = timeout(Duration::from_secs(30), down).await.expect("the replica is too old at last");
    let hold_max = node.config.hold_max();
    assert!(held < hold_max + hold_max / 2, "held for {held:?}, {hold_max:?} is allowed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_count_the_replicas_of_a_shard_that_another_node_leads() {
    for durability in ["always", "everysec"] {
        let cluster = Cluster::start_in(durability).await;
        let (shard, key) = &cluster.led()[0];
        let (mut c, mut plain) = (cluster.connect_to(1).await, cluster.connect_plain(2).await);
        assert_eq!(plain.ask("WAITAOF 0 2 0").await, "[1 2]");
        let second = cluster.nodes[1].node().number();
        wait_within(Duration::from_secs(30), "the second node has taken a write", async || {
            let _ = shard.group().transfer_leader(second).await;
            c.ask(&format!("SET {key} 1")).await == "OK"
        })
        .await;
        let first = cluster.nodes[0].node().number();
        let _ = cluster.nodes[1].node().shards.get(shard.id()).unwrap().group().transfer_leader(first).await;
        wait_within(Duration::from_secs(30), "leadership has returned", async || shard.serving()).await;
        assert_eq!(plain.ask(&format!("SET {key} 2")).await, "OK");
        for connection in [&mut c, &mut plain] {
            assert_eq!(connection.ask("WAIT 2 0").await, "2");
            assert_eq!(connection.ask("WAITAOF 1 2 0").await, "[1 2]");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_before_it_replies_with_an_error() {
    let cluster = Cluster::start().await;
    let tag = &cluster.led()[0].1;
    let (mut leader, mut follower) = (cluster.connect().await, cluster.connect_to(2).await);
    assert_eq!(follower.ask("READONLY").await, "OK");
    let missing = format!("XINFO GROUPS {tag}");
    let served = async || follower.ask(&missing).await == "-ERR no such key";
    wait_within(Duration::from_secs(10), "a real error is not redirected", served).await;
    for n in 0..40 {
        let key = format!("{{{tag}}}{n}");
        assert_eq!(leader.ask(&format!("XGROUP CREATE {key} g 0 MKSTREAM")).await, "OK");
        let read = match n % 2 {
            0 => format!("XINFO CONSUMERS {key} g"),
            _ => format!(
                "EVAL_RO return(redis.call(ARGV[1],ARGV[2],KEYS[1],ARGV[3])) 1 {key} XINFO CONSUMERS g"
            ),
        };
        let reply = follower.ask(&read).await;
        assert!(reply == "[]" || reply.starts_with("-MOVED"), "{read}: {reply}");
    }
}
