//! Growing, shrinking and repairing a cluster while a client writes to it.

mod capacity;
pub(crate) mod writer;

use anyhow::Result;
use serde_json::Value;
use weir_harness::connection::words;
use weir_harness::process::{Cluster, name};
use weir_harness::testing::{PLAIN, ask, connect, metric, plain, prepare, receive, start};
use writer::Writer;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}

/// The sorted values of one field of a list's items, separated by spaces.
fn column(list: &Value, field: &str) -> String {
    let mut values: Vec<_> = items(list).map(|item| item[field].as_str().expect("a string")).collect();
    values.sort_unstable();
    values.join(" ")
}

/// The names of each shard's nodes.
fn placement(status: &Value) -> Vec<String> {
    items(&status["shards"]).map(|shard| column(&shard["replicas"], "node")).collect()
}

fn member(status: &Value, node: usize) -> &Value {
    items(&status["nodes"]).find(|entry| entry["name"] == name(node)).expect("a member")
}

/// Runs an operator command on a healthy cluster, and returns the status once it is healthy again.
async fn change(cluster: &Cluster, contact: usize, command: &str) -> Result<Value> {
    cluster.wait_healthy(contact).await?;
    cluster.operate(contact, command).await?;
    cluster.wait_healthy(contact).await
}

#[tokio::test]
async fn one_node_grows_to_three_that_survive_its_loss() -> Result<()> {
    let mut cluster = start(1, "--shards 2 --snapshot-log-bytes 1mb").await;
    let added = [cluster.add(0), cluster.add(0)];
    let writer = Writer::start(&cluster).await;
    // This purges the log of one shard, whose new replicas then need a snapshot of several chunks.
    let mut connection = connect(&cluster, 0).await;
    assert_eq!(ask(&mut connection, &format!("SET large {}", "x".repeat(900_000))).await, "OK");
    assert_eq!(ask(&mut connection, "SAVE").await, "OK");
    for node in added {
        cluster.start_node(node).await?;
    }
    assert_eq!(placement(&cluster.wait_healthy(0).await?), ["n1"; 2]);

    let status = change(&cluster, 0, "rebalance --replicas 3").await?;
    assert_eq!(placement(&status), ["n1 n2 n3"; 2]);
    let installs = async |shard| metric(&cluster, 1, "weir_snapshot_installs_total", &[shard]).await;
    assert!(installs("0").await >= Some(1.0) || installs("1").await >= Some(1.0));
    cluster.operate(0, "verify").await?;

    cluster.kill(0).await?;
    writer.assert_nothing_lost().await;
    Ok(())
}

#[tokio::test]
async fn five_nodes_shrink_to_three_with_a_majority_of_two() -> Result<()> {
    let mut cluster = start(5, "--shards 2 --replicas 5").await;
    let writer = Writer::start(&cluster).await;
    for node in [0, 1] {
        change(&cluster, 4, &format!("node remove {}", name(node))).await?;
        let (exit, log) = cluster.wait_exit(node).await?;
        assert!(exit.success(), "{log}");
    }
    let status = cluster.wait_healthy(4).await?;
    assert_eq!(column(&status["nodes"], "name"), "n3 n4 n5");
    assert_eq!(placement(&status), ["n3 n4 n5"; 2]);

    cluster.kill(2).await?;
    writer.assert_nothing_lost().await;
    Ok(())
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn wait_does_not_count_replicas_that_were_removed_while_it_waited() -> Result<()> {
    let cluster = start(3, &format!("--shards 1 {PLAIN}")).await;
    cluster.wait_healthy(0).await?;
    let mut waiting = Vec::new();
    for node in 0..3 {
        for (command, reply) in [("WAIT 3 25000", "0"), ("WAITAOF 1 3 25000", "[1, 0]")] {
            let mut connection = plain(&cluster, node).await;
            assert_eq!(ask(&mut connection, "SET key value").await, "OK");
            assert_eq!(ask(&mut connection, "WAIT 2 0").await, "2");
            connection.send(&words(command)).await?;
            waiting.push((connection, command, reply));
        }
    }
    change(&cluster, 0, "rebalance --replicas 1").await?;
    for (mut connection, command, reply) in waiting {
        assert_eq!(receive(&mut connection).await, reply, "{command}");
    }
    Ok(())
}

#[tokio::test]
async fn a_replacement_has_a_new_identity_and_restores_redundancy() -> Result<()> {
    let mut cluster = start(3, "").await;
    let writer = Writer::start(&cluster).await;
    let before = cluster.wait_healthy(1).await?;
    cluster.kill(0).await?;
    cluster.wipe(0)?;
    cluster.set_arguments(0, "--replace");
    cluster.start_node(0).await?;

    let after = cluster.wait_healthy(0).await?;
    assert_ne!(member(&after, 0)["id"], member(&before, 0)["id"]);
    assert_eq!(placement(&after), ["n1 n2 n3"; 3]);

    cluster.kill(1).await?;
    writer.assert_nothing_lost().await;
    Ok(())
}

#[tokio::test]
async fn a_shard_returns_to_a_node_that_deleted_it() -> Result<()> {
    let mut cluster = start(4, "--shards 1").await;
    let mut writer = Writer::start(&cluster).await;
    assert_eq!(placement(&cluster.wait_healthy(2).await?), ["n1 n2 n3"]);
    assert_eq!(placement(&change(&cluster, 2, "node drain n1").await?), ["n2 n3 n4"]);
    writer.reaches_every_shard().await;
    change(&cluster, 2, "node undrain n1").await?;
    assert_eq!(placement(&change(&cluster, 2, "node drain n2").await?), ["n1 n3 n4"]);

    // The WAL of n1 now has records of the deleted replica and of the new one. The majority needs the new one.
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    change(&cluster, 2, "verify").await?;
    cluster.kill(3).await?;
    writer.assert_nothing_lost().await;
    Ok(())
}

#[tokio::test]
async fn changes_that_would_cost_the_majority_are_refused() -> Result<()> {
    let mut cluster = start(3, "--shards 1").await;
    let writer = Writer::start(&cluster).await;
    cluster.wait_healthy(0).await?;
    cluster.kill(2).await?;
    for (command, reason) in [
        ("node remove n2", "majority"),
        ("node drain n2", "majority"),
        ("rebalance --replicas 5", "5 replicas"),
    ] {
        let output = cluster.weir(0, &format!("{command} --yes")).await?;
        assert!(output.code == Some(1) && output.stderr.contains(reason), "{command}: {output}");
    }

    cluster.start_node(2).await?;
    let status = cluster.wait_healthy(0).await?;
    assert_eq!(column(&status["nodes"], "state"), "active active active");
    assert_eq!(placement(&status), ["n1 n2 n3"]);
    writer.assert_nothing_lost().await;
    Ok(())
}

#[tokio::test]
async fn losing_a_zone_stops_no_shard_and_its_nodes_can_be_removed() -> Result<()> {
    let mut cluster = prepare(5, "--shards 3");
    for (node, zone) in ["a", "a", "b", "b", "c"].into_iter().enumerate() {
        cluster.set_arguments(node, &format!("--zone {zone}"));
    }
    cluster.start_all().await?;
    let mut writer = Writer::start(&cluster).await;
    let warns = |status: &Value| column(&status["warnings"], "message").contains("zone");
    let status = cluster.wait_healthy(4).await?;
    assert!(!warns(&status), "{status}");

    cluster.kill(0).await?;
    cluster.kill(1).await?;
    writer.reaches_every_shard().await;
    cluster.operate(4, "node remove n1").await?;
    cluster.operate(4, "node remove n2").await?;
    let status = cluster.wait_healthy(4).await?;
    assert_eq!(placement(&status), ["n3 n4 n5"; 3]);
    assert!(warns(&status), "zone b now holds a majority: {status}");
    writer.assert_nothing_lost().await;
    Ok(())
}
