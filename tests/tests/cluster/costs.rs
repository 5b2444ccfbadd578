//! What commands cost in log entries and syncs. The bounds leave room for background entries and a slow machine.

use crate::pipelines::{LEADER, Pipeline, SHARD, both_ports, settled_cluster};
use weir_harness::testing::{TestCluster, ask, connect, metric, wait_until};

async fn count(cluster: &TestCluster, node: usize, name: &str, labels: &[&str]) -> u64 {
    metric(cluster, node, name, labels).await.unwrap_or_else(|| panic!("no metric {name}")) as u64
}

#[tokio::test]
async fn a_mixed_pipeline_shares_log_entries() {
    // A pipeline that drains at each change of class takes 1,000 entries with scripts, and 500 with reads.
    const ENTRIES_MAX: u64 = 200;
    let cluster = settled_cluster().await;
    let entries = async || count(&cluster, LEADER, "weir_batch_commands_count", &[SHARD]).await;
    for (port, mut c) in ["cluster", "plain"].into_iter().zip(both_ports(&cluster).await) {
        for other in ["EVAL", "XLEN"] {
            let (key, mut pipeline) = (format!("{{q}}{port}-{other}"), Pipeline::default());
            for n in 1..=500 {
                pipeline.command(&format!("XADD {key} {n}-* f v"), format!("{n}-0"));
                let add = "return redis.call('XADD', KEYS[1], ARGV[1], 'f', 'v')";
                match other {
                    "EVAL" => pipeline.script(add, &format!("1 {key} {n}-*"), format!("{n}-1")),
                    _ => pipeline.command(&format!("XLEN {key}"), n),
                };
            }
            let before = entries().await;
            pipeline.check(&mut c).await;
            let used = entries().await - before;
            println!("XADD and {other} on the {port} port: {used} log entries");
            assert!((1..=ENTRIES_MAX).contains(&used), "XADD and {other} on the {port} port: {used} entries");
        }
    }
}

#[tokio::test]
async fn a_lone_write_takes_one_sync_per_node() {
    const WRITES: u64 = 30;
    const BACKGROUND_SYNCS_MAX: u64 = 10;
    let cluster = settled_cluster().await;
    let syncs = async |node| count(&cluster, node, "weir_wal_fsync_seconds_count", &[]).await;
    let applied = async |node| count(&cluster, node, "weir_raft_applied_index", &[SHARD]).await;
    let mut c = connect(&cluster, LEADER).await;
    let before = [syncs(0).await, syncs(1).await, syncs(2).await];
    for n in 1..=WRITES {
        let index = applied(LEADER).await;
        assert_eq!(ask(&mut c, &format!("XADD {{q}}s {n}-1 f v")).await, format!("{n}-1"));
        // The followers learn of the commit before the next write, so no sync can serve both.
        for node in 0..3 {
            wait_until("the node applies it", async || applied(node).await > index).await;
        }
    }
    let mut total = 0;
    for (node, before) in before.into_iter().enumerate() {
        let used = syncs(node).await - before;
        println!("node {node}: {used} syncs for {WRITES} writes");
        assert!(used <= WRITES + BACKGROUND_SYNCS_MAX, "node {node}: {used} syncs for {WRITES} writes");
        total += used;
    }
    assert!(total >= 2 * WRITES, "{total} syncs cannot put {WRITES} writes on a majority");
}

#[tokio::test]
async fn each_replica_executes_the_write_of_a_script_once() {
    // Enough for several rounds, some of which start before the earlier ones have committed.
    const SCRIPTS: u64 = 1000;
    // A script runs again if the machine pauses in the middle of it.
    const REPEATS_MAX: u64 = SCRIPTS / 2;
    let cluster = settled_cluster().await;
    let executed = async |node| count(&cluster, node, "weir_script_write_executions_total", &[SHARD]).await;
    let mut c = connect(&cluster, LEADER).await;
    assert_eq!(ask(&mut c, "SET {q}n 0").await, "OK");
    let mut pipeline = Pipeline::default();
    for n in 1..=SCRIPTS {
        pipeline.script("return redis.call('INCR', KEYS[1])", "1 {q}n", n);
    }
    pipeline.check(&mut c).await;
    for node in 0..3 {
        wait_until("the node applies them", async || executed(node).await >= SCRIPTS).await;
        let repeats = executed(node).await - SCRIPTS;
        println!("node {node}: {repeats} repeated writes");
        assert!(repeats <= if node == LEADER { REPEATS_MAX } else { 0 }, "node {node}: {repeats} repeats");
    }
}
