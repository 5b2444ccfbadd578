//! Slow disks, slow links and large values.

#![cfg(target_os = "linux")]

use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::connection::{show, words};
use weir_harness::ports::free_ports;
use weir_harness::process::{Cluster, ClusterOptions, Host, name, weir_binary};
use weir_harness::slow::{Conditions, Quality};
use weir_harness::testing::{
    TestCluster, ask, connect, http_get, key_led_by, leader_of, prepare_with_defaults, start_with_defaults,
};

const FAILOVER_MAX: Duration = Duration::from_secs(15);
const PATIENCE: Duration = Duration::from_secs(300);

async fn start_with(mut cluster: TestCluster, links: Quality) -> (TestCluster, Conditions) {
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    conditions.set_links(links);
    cluster.start_all().await.unwrap();
    (cluster, conditions)
}

/// The term of every shard on every running node.
async fn terms(cluster: &Cluster) -> Vec<String> {
    let mut terms = Vec::new();
    for node in (0..cluster.len()).filter(|node| cluster.runs(*node)) {
        let (_, page) = http_get(cluster.port(node) + 20_000, "/metrics").await;
        terms.extend(page.lines().filter(|line| line.starts_with("weir_raft_term")).map(str::to_owned));
    }
    assert!(!terms.is_empty());
    terms
}

/// Waits until one of `nodes` acknowledges a write to `key`, and returns that node.
async fn next_leader(cluster: &Cluster, nodes: &[usize], key: &str, within: Duration) -> usize {
    let began = Instant::now();
    loop {
        for &node in nodes {
            let reply = connect(cluster, node).await.call(&["SET", key, "after"], within).await.unwrap();
            assert!(began.elapsed() < within, "no leader after {within:?}: {}", show(&reply));
            if show(&reply) == "OK" {
                println!("first acknowledged write after {:?}", began.elapsed());
                return node;
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn wait_for_log(cluster: &Cluster, node: usize, text: &str) {
    let (log, began) = (|| std::fs::read_to_string(cluster.log(node)).unwrap(), Instant::now());
    while !log().contains(text) {
        assert!(began.elapsed() < FAILOVER_MAX, "{text:?} is not in\n{}", log());
        sleep(Duration::from_millis(20)).await;
    }
}

async fn fail_over_with_syncs_of(before_ms: u64, after_ms: u64, within: Duration) {
    let (mut cluster, conditions) = start_with(prepare_with_defaults(3, ""), Quality::default()).await;
    let key = key_led_by(&cluster, 0).await;
    conditions.set_sync_ms(before_ms);
    let mut connection = connect(&cluster, 0).await;
    for _ in 0..3 {
        assert_eq!(ask(&mut connection, &format!("SET {key} before")).await, "OK");
    }
    conditions.set_sync_ms(after_ms);
    cluster.kill(0).await.unwrap();
    let leader = next_leader(&cluster, &[1, 2], &key, within).await;
    wait_for_log(&cluster, leader, "slow disk").await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_leader_is_elected_when_syncs_take_2200_ms() {
    fail_over_with_syncs_of(2200, 2200, FAILOVER_MAX * 5).await;
}

async fn serve_and_fail_over_with_round_trip(ms: u64, within: Duration) {
    let links = Quality { delay: Duration::from_millis(ms / 2), ..Quality::default() };
    let (mut cluster, _conditions) = start_with(prepare_with_defaults(3, ""), links).await;
    let leader = leader_of(&cluster, "k").await;
    let mut connection = connect(&cluster, leader).await;
    for n in 1..=3 {
        assert_eq!(ask(&mut connection, "INCR k").await, n.to_string());
        assert_eq!(ask(&mut connection, "GET k").await, n.to_string());
    }
    wait_for_log(&cluster, leader, "slow link").await;
    cluster.kill(leader).await.unwrap();
    next_leader(&cluster, &[(leader + 1) % 3, (leader + 2) % 3], "k", within).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_cluster_serves_with_round_trips_of_300_and_1100_ms() {
    serve_and_fail_over_with_round_trip(300, FAILOVER_MAX).await;
    serve_and_fail_over_with_round_trip(1100, FAILOVER_MAX * 3).await;
}

async fn rejoin_with_lookups_of(ms: u64) {
    let mut cluster = prepare_with_defaults(3, "");
    let (dir, port) = (cluster.dir.path().to_owned(), free_ports(3));
    let host = |node: u16| Host {
        name: "localhost".into(),
        port: port + node,
        data: dir.join(name(node.into())),
        through: Vec::new(),
        variables: Vec::new(),
    };
    let hosts = (0..3).map(host).collect();
    let options =
        ClusterOptions { weir: weir_binary().unwrap(), dir, nodes: 3, arguments: Vec::new(), hosts };
    *cluster = Cluster::prepare(options).unwrap();
    let (mut cluster, conditions) = start_with(cluster, Quality::default()).await;
    conditions.set_lookup_ms(ms);
    cluster.kill(2).await.unwrap();
    cluster.start_all().await.unwrap();
    let key = key_led_by(&cluster, 0).await;
    cluster.kill(0).await.unwrap();
    next_leader(&cluster, &[1, 2], &key, FAILOVER_MAX).await;
    wait_for_log(&cluster, 2, "slow name lookup").await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_node_rejoins_when_name_lookups_take_6_s() {
    rejoin_with_lookups_of(6000).await;
}

/// Runs a write to the slot of `k`, and checks that it reaches both followers without an election.
async fn write_without_election(cluster: &Cluster, command: &[impl AsRef<[u8]>]) -> String {
    let mut connection = connect(cluster, leader_of(cluster, "k").await).await;
    let (before, began) = (terms(cluster).await, Instant::now());
    let reply = show(&connection.call(command, PATIENCE).await.unwrap());
    println!("{reply} after {:?}", began.elapsed());
    for (command, expected) in [("SET {k}next 1", "OK"), ("WAIT 2 0", "2")] {
        assert_eq!(show(&connection.call(&words(command), PATIENCE).await.unwrap()), expected);
    }
    assert_eq!(terms(cluster).await, before);
    reply
}

async fn append_entries_of(megabytes: usize, count: usize) {
    let cluster = start_with_defaults(3, "").await;
    let value = "x".repeat(megabytes << 20);
    for id in (1..=count).map(|n| format!("{n}-0")) {
        assert_eq!(write_without_election(&cluster, &["XADD", "k", &id, "f", &value]).await, id);
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn an_entry_of_512_mb_causes_no_election() {
    append_entries_of(512, 1).await;
}

async fn set_over_slow_links(bytes: usize, bytes_per_second: u32) {
    let links = Quality { bytes_per_second: Some(bytes_per_second), ..Quality::default() };
    let (cluster, _conditions) = start_with(prepare_with_defaults(3, ""), links).await;
    assert_eq!(write_without_election(&cluster, &["SET", "k", &"x".repeat(bytes)]).await, "OK");
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_value_of_80_mb_crosses_links_of_1_mb_per_second() {
    set_over_slow_links(80_000_000, 1_000_000).await;
}

/// The term of the first shard, whose preferred leader is node 0.
async fn first_shard_term(cluster: &Cluster, node: usize) -> f64 {
    weir_harness::testing::metric(cluster, node, "weir_raft_term", &[]).await.unwrap()
}

mod system {
    use super::*;
    use weir_harness::resources::admit_heavy;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_leader_is_elected_when_syncs_suddenly_take_500_ms() {
        fail_over_with_syncs_of(0, 500, FAILOVER_MAX).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_leader_is_elected_when_syncs_take_220_ms() {
        fail_over_with_syncs_of(220, 220, FAILOVER_MAX).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_cluster_serves_with_a_round_trip_of_110_ms() {
        serve_and_fail_over_with_round_trip(110, FAILOVER_MAX).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_node_rejoins_when_name_lookups_take_600_ms() {
        rejoin_with_lookups_of(600).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn entries_of_100_mb_cause_no_election() {
        admit_heavy();
        append_entries_of(100, 2).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_value_of_8_mb_crosses_links_of_1_mb_per_second() {
        set_over_slow_links(8_000_000, 1_000_000).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn large_and_queued_writes_get_a_reply_while_all_disks_hang() {
        let flags = "--shards 1 --write-timeout-ms 3000 --batches-in-flight-max 1 --batch-commands-max 1";
        let (cluster, conditions) =
            start_with(weir_harness::testing::prepare(3, flags), Quality::default()).await;
        let (key, value) = (key_led_by(&cluster, 0).await, "x".repeat(4 << 20));
        conditions.set_sync_ms(120_000);
        let mut clients = Vec::new();
        for n in 0..40 {
            let command: &[&str] = match n {
                0 => &["SET", &key, &value],
                1..20 => &["SET", &key, "small"],
                _ => &["EVAL", "return redis.call('SET', KEYS[1], 1)", "1", &key],
            };
            let mut client = connect(&cluster, 0).await;
            client.send(command).await.unwrap();
            clients.push(client);
        }
        // Less than the large value would need on the slowest link, and than one timeout per queued write.
        let deadline = Instant::now() + Duration::from_secs(45);
        for mut client in clients {
            let reply = tokio::time::timeout_at(deadline, client.receive()).await.expect("a reply");
            let reply = show(&reply.unwrap());
            assert!(reply.starts_with("-UNKNOWN") || reply.starts_with("-BUSY"), "{reply}");
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_small_command_that_does_much_work_causes_no_election() {
        admit_heavy();
        let cluster = start_with_defaults(3, "").await;
        let mut connection = connect(&cluster, leader_of(&cluster, "k").await).await;
        for part in 0..40 {
            let members: String = (0..10_000).map(|n| format!(" {part}:{n}")).collect();
            assert_eq!(ask(&mut connection, &format!("SADD k{members}")).await, "10000");
        }
        assert_eq!(write_without_election(&cluster, &words("ZUNIONSTORE {k}all 4 k k k k")).await, "400000");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn three_of_five_elect_while_the_old_leader_still_reaches_one_of_them() {
        let (mut cluster, conditions) =
            start_with(prepare_with_defaults(5, "--replicas 5"), Quality::default()).await;
        let key = key_led_by(&cluster, 0).await;
        cluster.kill(4).await.unwrap();
        conditions.cut(0, 2);
        conditions.cut(0, 3);
        // Only node 1 receives this entry, so it becomes the leader, and is in reach of the preferred leader.
        connect(&cluster, 0).await.send(&["SET", &key, "uncommitted"]).await.unwrap();
        let leader = next_leader(&cluster, &[1, 2, 3], &key, FAILOVER_MAX).await;
        // Leader balancing must not hand the shard back to a node without a quorum.
        let mut connection = connect(&cluster, leader).await;
        let before = first_shard_term(&cluster, leader).await;
        for _ in 0..40 {
            assert_eq!(ask(&mut connection, &format!("SET {key} again")).await, "OK");
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(first_shard_term(&cluster, leader).await, before);
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_busy_healthy_cluster_logs_no_errors() {
        admit_heavy();
        // The default on eight cores.
        let cluster = start_with_defaults(3, "--worker-threads 4").await;
        let leader = leader_of(&cluster, "k").await;
        let mut clients = tokio::task::JoinSet::new();
        for client in 0..8 {
            let mut connection = connect(&cluster, leader).await;
            clients.spawn(async move {
                for _ in 0..1000 {
                    ask(&mut connection, ["XADD k * f v", "XLEN k"][client % 2]).await;
                }
            });
        }
        clients.join_all().await;
        for node in 0..3 {
            let log = std::fs::read_to_string(cluster.log(node)).unwrap();
            assert!(!log.contains("ERROR"), "{log}");
        }
    }
}
