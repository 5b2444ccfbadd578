//! Fencing of rolled-back nodes, and checksums of replicas.

use serde_json::json;
use std::time::Duration;
use weir_harness::client::ClusterClient;
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{PATIENCE, TestCluster, ask, ask_until, connect, start, wait_for, wait_until};

const FENCED: &str = "went back in time";
const SMALL: &str = "--shards 1 --wal-segment-bytes 1048576";
/// Safe to repeat.
const XADD: &str = "XADD s IDMP p 1 * f v";

/// Runs a command at the leader of the only shard.
async fn run(cluster: &TestCluster, command: &str) -> String {
    let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
    show(&client.insist("s", &words(command), PATIENCE).await.expect(command))
}

/// The node's own reply, also as a follower. `None` unless it is running.
async fn read_at(cluster: &TestCluster, node: usize, command: &str) -> Option<String> {
    let mut connection = Connection::open(&cluster.address(node), PATIENCE).await.ok()?;
    connection.call(&["READONLY"], PATIENCE).await.ok()?;
    Some(show(&connection.call(&words(command), PATIENCE).await.ok()?))
}

async fn start_without_quorum(cluster: &mut TestCluster, node: usize) {
    cluster.spawn(node).unwrap();
    wait_for("it has started", async || read_at(cluster, node, "PING").await.filter(|r| r == "PONG")).await;
}

async fn expect_fenced(cluster: &mut TestCluster, node: usize) {
    let (status, log) = cluster.wait_exit(node).await.unwrap();
    assert!(!status.success() && log.contains(FENCED) && log.contains("--replace"), "{status}\n{log}");
}

fn log_of(cluster: &TestCluster, node: usize) -> String {
    std::fs::read_to_string(cluster.log(node)).unwrap()
}

/// Writes until `node` has stored evidence that is newer than this call.
async fn wait_for_evidence(cluster: &TestCluster, node: usize) {
    let stored = || std::fs::read(cluster.data(node).join("witness")).ok();
    for _ in 0..2 {
        let before = stored();
        wait_until("evidence is stored", async || {
            run(cluster, "SET k v").await;
            stored() != before
        })
        .await;
    }
}

#[derive(Debug, Clone, Copy)]
struct Rollback {
    durability: &'static str,
    of_leader: bool,
    copied_running: bool,
    witness_restarts: bool,
}

impl Rollback {
    /// Two nodes acknowledge a write, one of them is rolled back, and after they have met the other dies.
    async fn loses_nothing(self) {
        let (stale, absent, witness) = if self.of_leader { (0, 1, 2) } else { (2, 1, 0) };
        let mut cluster = start(3, &format!("{SMALL} --durability {}", self.durability)).await;
        let copy = if self.copied_running {
            cluster.pause(stale).unwrap();
            // The signal takes a moment, in which a temporary file can still disappear.
            let copy = wait_for("the node is paused", async || cluster.copy_data(stale).ok()).await;
            cluster.resume(stale).unwrap();
            copy
        } else {
            cluster.terminate(stale).await.unwrap();
            let copy = cluster.copy_data(stale).unwrap();
            cluster.start_node(stale).await.unwrap();
            copy
        };
        ask_until(&mut connect(&cluster, 0).await, "SET k v", |reply| reply == "OK").await;
        cluster.kill(absent).await.unwrap();
        run(&cluster, XADD).await;
        cluster.kill(stale).await.unwrap();
        if self.witness_restarts {
            cluster.kill(witness).await.unwrap();
            start_without_quorum(&mut cluster, witness).await;
        } else {
            let mut connection = connect(&cluster, witness).await;
            ask_until(&mut connection, "CLUSTER INFO", |info| info.contains("cluster_state:fail")).await;
        }

        cluster.restore_data(stale, &copy).unwrap();
        cluster.spawn(stale).unwrap();
        let fenced = |cluster: &TestCluster| log_of(cluster, stale).contains(FENCED);
        wait_for("the stale node is fenced or has the write again", async || {
            (fenced(&cluster) || read_at(&cluster, stale, "XLEN s").await? == "1").then_some(())
        })
        .await;
        cluster.kill(witness).await.unwrap();
        start_without_quorum(&mut cluster, absent).await;
        let length = wait_for("the shard serves", async || {
            if fenced(&cluster) && !cluster.runs(witness) {
                cluster.spawn(witness).unwrap();
            }
            let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
            client.insist("s", &["XLEN", "s"], Duration::from_millis(200)).await.ok()
        })
        .await;
        assert_eq!(show(&length), "1", "{self:?}");
    }
}

#[tokio::test]
async fn a_stale_follower_loses_no_write_after_its_leader_stepped_down() {
    let case =
        Rollback { durability: "always", of_leader: false, copied_running: true, witness_restarts: false };
    case.loses_nothing().await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn no_kind_of_stale_copy_loses_a_write() {
    for durability in ["always", "os"] {
        for case in 0..8 {
            let [of_leader, copied_running, witness_restarts] = [1, 2, 4].map(|bit| case & bit != 0);
            Rollback { durability, of_leader, copied_running, witness_restarts }.loses_nothing().await;
        }
    }
}

#[tokio::test]
async fn one_restarted_peer_fences_a_stale_node_until_it_is_replaced() {
    let mut cluster = start(3, SMALL).await;
    cluster.terminate(0).await.unwrap();
    let copy = cluster.copy_data(0).unwrap();
    cluster.start_node(0).await.unwrap();
    cluster.kill(1).await.unwrap();
    run(&cluster, XADD).await;
    wait_for_evidence(&cluster, 2).await;
    cluster.kill(2).await.unwrap();
    cluster.kill(0).await.unwrap();

    // Restarts out of everyone's reach move its WAL beyond the position that n3 remembers.
    cluster.restore_data(0, &copy).unwrap();
    for _ in 0..2 {
        start_without_quorum(&mut cluster, 0).await;
        cluster.terminate(0).await.unwrap();
    }
    start_without_quorum(&mut cluster, 0).await;
    cluster.spawn(2).unwrap();
    expect_fenced(&mut cluster, 0).await;
    cluster.kill(2).await.unwrap();
    cluster.spawn(0).unwrap();
    expect_fenced(&mut cluster, 0).await;

    cluster.set_arguments(0, "--replace");
    cluster.start_all().await.unwrap();
    wait_for("n1 has the write", async || read_at(&cluster, 0, "XLEN s").await.filter(|n| n == "1")).await;
}

#[tokio::test]
async fn restoring_cold_copies_of_all_nodes_fences_none() {
    let mut cluster = start(3, SMALL).await;
    run(&cluster, XADD).await;
    let mut copies = Vec::new();
    for node in 0..3 {
        cluster.terminate(node).await.unwrap();
        copies.push(cluster.copy_data(node).unwrap());
    }
    cluster.start_all().await.unwrap();
    run(&cluster, "DEL s").await;
    for (node, copy) in copies.iter().enumerate() {
        cluster.terminate(node).await.unwrap();
        cluster.restore_data(node, copy).unwrap();
    }
    std::fs::write(cluster.data(1).join("witness"), "damaged").unwrap();
    cluster.start_all().await.unwrap();
    assert_eq!(run(&cluster, "XLEN s").await, "1");
    assert_eq!(verify(&cluster, 0, &["n1", "n2", "n3"]).await["alarm"], json!(null));
    cluster.assert_all_run().unwrap();
}

/// The verdict of the first comparison that covers exactly these nodes.
async fn verify(cluster: &TestCluster, node: usize, compared: &[&str]) -> serde_json::Value {
    let mut connection = connect(cluster, node).await;
    wait_for("the replicas are compared", async || {
        let reply = ask(&mut connection, "WEIR VERIFY").await;
        let verdicts: serde_json::Value = serde_json::from_str(&reply).expect(&reply);
        (verdicts[0]["compared"] == json!(compared)).then(|| verdicts[0].clone())
    })
    .await
}

#[tokio::test]
async fn replicas_agree_when_busy_and_write_nothing_when_idle() {
    let cluster = start(3, SMALL).await;
    run(&cluster, "SETRANGE large 3000000 x").await;
    let write = async || {
        let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
        loop {
            client.insist("s", &words("XADD s * f v"), PATIENCE).await.unwrap();
        }
    };
    let compare = async || {
        let verdict = verify(&cluster, 1, &["n1", "n2", "n3"]).await;
        assert_eq!(verdict["alarm"], json!(null));
        verdict["index"].as_u64().unwrap()
    };
    let busy = async {
        for _ in 0..10 {
            compare().await;
        }
    };
    tokio::select! {
        () = busy => {}
        _ = futures_util::future::join_all([write(), write(), write()]) => {}
    }
    wait_until("a comparison adds no log entry", async || compare().await == compare().await).await;
}

/// The planted bug needs debug assertions.
#[cfg(debug_assertions)]
#[tokio::test]
async fn a_diverged_replica_raises_an_alarm_until_it_is_replaced() {
    use weir_harness::testing::{metric, prepare};

    let mut cluster = prepare(3, &format!("{SMALL} --checksum-interval-ms 200"));
    cluster.set_variable(2, "WEIR_TEST_BUG", "half-exec");
    cluster.start_all().await.unwrap();
    let mut leader = connect(&cluster, 0).await;
    wait_until("n1 commits a transaction", async || {
        for command in ["MULTI", "SET a 1", "SET a 2"] {
            ask(&mut leader, command).await;
        }
        ask(&mut leader, "EXEC").await == "[OK, OK]"
    })
    .await;
    let alarms = async |cluster: &TestCluster| metric(cluster, 1, "weir_checksum_mismatches", &[]).await;
    wait_until("n2 logs it", async || log_of(&cluster, 1).contains("data on n3 differs")).await;
    assert_eq!(alarms(&cluster).await, Some(1.0));
    for command in ["status", "verify"] {
        let output = cluster.weir(0, command).await.unwrap();
        assert!(!output.success() && output.to_string().contains("--replace"), "{output}");
    }

    // The alarm outlives the leader that raised it, although n3 can no longer be compared.
    cluster.kill(2).await.unwrap();
    cluster.kill(0).await.unwrap();
    cluster.start_node(0).await.unwrap();
    let verdict = verify(&cluster, 0, &["n1", "n2"]).await;
    assert_eq!((&verdict["alarm"]["nodes"], &verdict["skipped"]), (&json!(["n3"]), &json!(["n3"])));

    // A node has one planted bug at a time, and this one does not affect its data.
    cluster.set_variable(2, "WEIR_TEST_BUG", "wait-counts-self");
    cluster.wipe(2).unwrap();
    cluster.set_arguments(2, "--replace");
    cluster.start_node(2).await.unwrap();
    assert_eq!(verify(&cluster, 1, &["n1", "n2", "n3"]).await["alarm"], json!(null));
    assert_eq!(alarms(&cluster).await, Some(0.0));
}
