//! Writes that the plain port has forwarded to a leader, and whose replies may be lost.

use weir_harness::connection::{Connection, words};
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, leader_of, metric, plain, receive, script, start, wait_for, wait_until};

/// Long elections let a slow machine finish a failover within the time for which commands are held.
const SETTINGS: &str =
    "--shards 1 --plain-port {plain-port} --election-timeout-ms-min 500 --election-timeout-ms-max 1000";
const POP_SCRIPT: &str = "return{redis.call('LPOP',KEYS[1])}";

async fn connect(cluster: &Cluster, node: usize) -> Connection {
    let mut connection = plain(cluster, node).await;
    script(&mut connection, "SELECT 1 => OK").await;
    connection
}

#[tokio::test]
async fn pops_pushes_and_scripts_happen_once_through_a_kill_of_the_leader() {
    kill_the_leader_under_load(3).await;
}

#[tokio::test]
async fn nodes_without_a_replica_recover_their_replies_too() {
    kill_the_leader_under_load(5).await;
}

/// The clients are spread over all other nodes. The shard has three replicas.
async fn kill_the_leader_under_load(nodes: usize) {
    let mut cluster = start(nodes as u16, SETTINGS).await;
    let leader = leader_of(&cluster, "any").await;
    let node_of = |client: usize| (leader + 1 + client % (nodes - 1)) % nodes;
    let front = node_of(2);
    let mut parked = connect(&cluster, front).await;
    parked.send(&words("BRPOP idle 0")).await.unwrap();
    let blocked = async || metric(&cluster, leader, "weir_waiters", &[]).await.filter(|n| *n == 1.0);
    wait_for("the pop is parked at the leader", blocked).await;

    // Each client counts through its own list, so a lost, repeated or failed command changes a reply.
    let (progress, mut rounds) = tokio::sync::watch::channel(0);
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..24 {
        let (mut connection, progress, stopped) =
            (connect(&cluster, node_of(client)).await, progress.clone(), stopped.clone());
        clients.spawn(async move {
            for n in (0..).take_while(|_| !*stopped.borrow()) {
                assert_eq!(ask(&mut connection, &format!("RPUSH q{client} {n} {n}")).await, "2");
                for _ in 0..2 {
                    let (pop, expected) = match client % 3 {
                        0 => (format!("BLPOP q{client} 0.05"), format!("[q{client}, {n}]")),
                        1 => (format!("EVAL {POP_SCRIPT} 1 q{client}"), format!("[{n}]")),
                        _ => (format!("LPOP q{client}"), n.to_string()),
                    };
                    assert_eq!(ask(&mut connection, &pop).await, expected);
                }
                progress.send_modify(|rounds| *rounds += 1);
            }
        });
    }
    drop(progress);
    let before = *rounds.wait_for(|rounds| *rounds >= 200).await.unwrap();
    cluster.kill(leader).await.unwrap();
    let mut other = connect(&cluster, front).await;
    script(&mut other, "LPUSH idle job => 1").await;
    assert_eq!(receive(&mut parked).await, "[idle, job]");
    rounds.wait_for(|rounds| *rounds >= before + 400).await.unwrap();
    stop.send_replace(true);
    clients.join_all().await;
    script(&mut other, "DBSIZE => 0").await;
}

#[tokio::test]
async fn a_blocking_read_that_is_shorter_than_a_failover_gets_no_error() {
    let mut cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "s").await;
    let front = (leader + 1) % 3;
    let (mut worker, mut reader) = (plain(&cluster, front).await, plain(&cluster, front).await);
    script(&mut worker, "XGROUP CREATE s g $ MKSTREAM => OK").await;
    cluster.kill(leader).await.unwrap();
    tokio::join!(
        script(&mut worker, "XREADGROUP GROUP g c BLOCK 10 STREAMS s > => nil"),
        script(&mut reader, "XREAD BLOCK 10 STREAMS s 0 => nil"),
    );
}

/// The term does not end, so only the leader's fence can prove that the pop has not happened.
#[tokio::test]
async fn a_blocked_pop_continues_after_the_leader_has_dropped_its_frozen_node() {
    let mut cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "q").await;
    let front = (leader + 1) % 3;
    let (mut worker, mut producer) = (plain(&cluster, front).await, plain(&cluster, leader).await);
    worker.send(&words("BRPOP q 0")).await.unwrap();
    wait_until("the pop blocks", async || metric(&cluster, leader, "weir_waiters", &[]).await == Some(1.0))
        .await;
    cluster.pause(front).unwrap();
    wait_until("it is dropped", async || metric(&cluster, leader, "weir_waiters", &[]).await == Some(0.0))
        .await;
    script(&mut producer, "LPUSH q a b => 2").await;
    cluster.resume(front).unwrap();
    assert_eq!(receive(&mut worker).await, "[q, a]");
    script(&mut producer, "LRANGE q 0 -1 => [b]").await;
}

#[tokio::test]
async fn forwarded_empty_polls_need_no_log_entries() {
    let cluster = start(4, SETTINGS).await;
    let leader = leader_of(&cluster, "s").await;
    script(&mut plain(&cluster, leader).await, "XGROUP CREATE s g 0 MKSTREAM => OK").await;
    let applied = async || metric(&cluster, leader, "weir_raft_applied_index", &["0"]).await.unwrap();
    for node in 0..4 {
        let (mut worker, before) = (plain(&cluster, node).await, applied().await);
        for _ in 0..200 {
            script(&mut worker, "XREADGROUP GROUP g c STREAMS s > => nil").await;
        }
        // The consumer's idle time is logged once per second.
        assert!(applied().await - before < 100.0, "node {node}");
    }
}
