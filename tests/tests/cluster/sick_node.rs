//! What healthy nodes reply while another is sick, and how a sick node is reported. `just drill sick-node` covers faults
//! of the network.

use anyhow::Result;
use serde_json::Value;
use std::time::Duration;
use weir_client::Client;
use weir_harness::connection::words;
use weir_harness::process::{Cluster, name};
use weir_harness::testing::{
    PLAIN, ask, ask_until, assert_has, column, connect, http_get, key_led_by, leader_of, metric, plain,
    receive, run_weir, script, start, wait_for, wait_until,
};

const ADMIN_PORT_OFFSET: u16 = 20_000;

/// Waits until the status of `node` has a warning with this code, and returns its message.
async fn warning(cluster: &Cluster, node: usize, code: &str) -> String {
    wait_for(code, async || {
        let status = cluster.weir(node, "status --json").await.ok()?.json().ok()?;
        let warning = status["warnings"].as_array()?.iter().find(|warning| warning["code"] == code)?;
        Some(warning["message"].as_str()?.to_owned())
    })
    .await
}

async fn probe(cluster: &Cluster, node: usize, path: &str) -> String {
    http_get(cluster.port(node) + ADMIN_PORT_OFFSET, path).await.1
}

async fn leaders(cluster: &Cluster) -> Value {
    column(&cluster.weir(0, "status --json").await.unwrap().json().unwrap()["nodes"], "leaders")
}

#[tokio::test]
async fn wait_and_listing_follow_the_successor_of_a_frozen_leader() -> Result<()> {
    let mut cluster = start(3, PLAIN).await;
    let (frozen, key) = (0, key_led_by(&cluster, 0).await);
    let mut connections = Vec::new();
    let replies = [
        ("WAIT 1 0", "1".to_owned()),
        ("DBSIZE", "1".to_owned()),
        ("KEYS *", format!("[{key}]")),
        ("SCAN 0 COUNT 100", format!("[0, [{key}]]")),
    ];
    for _ in &replies {
        let mut connection = plain(&cluster, 1).await;
        script(&mut connection, &format!("SET {key} 1 => OK")).await;
        connections.push(connection);
    }
    cluster.pause(frozen)?;
    for (connection, (command, _)) in connections.iter_mut().zip(&replies) {
        connection.send(&words(command)).await?;
    }
    for (connection, (command, reply)) in connections.iter_mut().zip(&replies) {
        assert_eq!(receive(connection).await, *reply, "{command}");
    }

    cluster.resume(frozen)?;
    // The winner of the election records the failure, and tells the others.
    for (name, node) in [("weir_member_failures_total", 1), ("weir_member_on_probation", 2)] {
        wait_until(name, async || metric(&cluster, node, name, &["n1"]).await >= Some(1.0)).await;
    }
    let is_named = async || {
        cluster.weir(1, "status").await.is_ok_and(|run| run.stdout.contains("n1 has failed as a leader"))
    };
    wait_until("status names n1", is_named).await;
    assert_ne!(leader_of(&cluster, &key).await, frozen);
    Ok(())
}

#[tokio::test]
async fn blocked_commands_and_wait_outlast_the_loss_of_the_majority() -> Result<()> {
    let mut cluster = start(3, &format!("{PLAIN} --shards 1")).await;
    let leader = leader_of(&cluster, "q").await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let (mut worker, mut timed) = (plain(&cluster, leader).await, plain(&cluster, leader).await);
    let mut writer = plain(&cluster, leader).await;
    script(&mut writer, "SET k 1 => OK").await;
    worker.send(&words("BRPOP q 0")).await?;
    wait_until("it blocks", async || metric(&cluster, leader, "weir_waiters", &[]).await == Some(1.0)).await;
    for node in others {
        cluster.pause(node)?;
    }
    ask_until(&mut plain(&cluster, leader).await, "GET q", |reply| reply.starts_with("-CLUSTERDOWN")).await;
    writer.send(&words("WAIT 2 0")).await?;
    timed.send(&words("BRPOP other 0.01")).await?;
    assert_has(&ask(&mut plain(&cluster, leader).await, "GET q").await, "-CLUSTERDOWN");
    for node in others {
        cluster.resume(node)?;
    }
    assert_ne!(receive(&mut writer).await, "0");
    assert_eq!(receive(&mut timed).await, "nil");
    ask_until(&mut timed, "GET q", |reply| reply == "nil").await;
    script(&mut timed, "LPUSH q job => 1").await;
    assert_eq!(receive(&mut worker).await, "[q, job]");
    Ok(())
}

#[tokio::test]
async fn a_forwarded_pop_outlasts_its_leader_and_gets_no_error_from_a_stop() -> Result<()> {
    let mut cluster = start(3, &format!("{PLAIN} --shards 1 --write-timeout-ms 1000")).await;
    let leader = leader_of(&cluster, "q").await;
    let (own, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut workers = Vec::new();
    for command in ["BRPOP q 0", "XREAD BLOCK 0 STREAMS s 0"] {
        let mut worker = plain(&cluster, own).await;
        worker.send(&words(command)).await?;
        workers.push(worker);
    }
    wait_until("they block", async || metric(&cluster, leader, "weir_waiters", &[]).await == Some(2.0)).await;
    cluster.kill(third).await?;
    cluster.kill(leader).await?;
    ask_until(&mut plain(&cluster, own).await, "GET q", |reply| reply.starts_with("-CLUSTERDOWN")).await;
    cluster.terminate(own).await?;
    for mut worker in workers {
        let reply = worker.receive().await;
        assert!(reply.is_err(), "{reply:?}");
    }
    Ok(())
}

#[tokio::test]
async fn the_client_confirms_its_own_writes_in_all_shards_and_after_a_failover() -> Result<()> {
    let mut cluster = start(3, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let keys = [key_led_by(&cluster, 0).await, key_led_by(&cluster, 1).await];
    for key in &keys {
        client.set(key, 1).await?;
    }
    assert_eq!(client.wait(2, Duration::ZERO).await?, 2);
    let synced = client.waitaof(true, 2, Duration::ZERO).await?;
    assert!(synced.leader && synced.replicas == 2, "{synced:?}");

    cluster.kill(2).await?;
    let without_keys = Client::connect([cluster.address(0)]).await?;
    without_keys.raw("SET").arg(&keys[1]).arg(2).query::<String>().await?;
    assert!(without_keys.wait(2, Duration::from_millis(100)).await? < 2);
    client.set(&keys[1], 2).await?;
    // On a busy machine, a wait with a timeout may not even prove the one replica.
    assert!(client.wait(2, Duration::from_millis(100)).await? < 2);
    for _ in 0..4 {
        assert_eq!(client.raw("WAIT").arg(1).arg(0).query::<u64>().await?, 1);
    }

    cluster.start_node(2).await?;
    cluster.kill(1).await?;
    assert_eq!(client.wait(1, Duration::ZERO).await?, 1);
    assert!(client.wait(2, Duration::from_millis(100)).await? < 2);
    Ok(())
}

#[tokio::test]
async fn a_no_lead_node_leads_only_if_it_must() -> Result<()> {
    let mut cluster = start(3, "").await;
    let key = key_led_by(&cluster, 1).await;
    assert_has(&ask(&mut connect(&cluster, 1).await, "CLUSTER FAILOVER").await, "weir node no-lead");
    assert_has(&run_weir(&cluster, 0, "node no-lead n9 --yes", 1).await.stderr, "n9");
    assert_has(&cluster.operate(0, "node no-lead n2").await?.stdout, "n2 leads no shard");
    assert_has(&cluster.weir(0, "status").await?.stdout, "up, no-lead");
    cluster.terminate(1).await?;
    cluster.start_node(1).await?;
    cluster.wait_healthy(0).await?;
    assert_eq!(leaders(&cluster).await[1], 0);

    // With all nodes marked, the shards are still served.
    for node in [0, 2] {
        cluster.operate(0, &format!("node no-lead {} --no-wait", name(node))).await?;
    }
    Client::connect(cluster.addresses()).await?.set(&key, 1).await?;
    cluster.operate(0, "node lead n2").await?;
    wait_until("n2 leads all shards", async || leaders(&cluster).await[1] == 3).await;
    Ok(())
}

#[tokio::test]
async fn a_node_without_files_stops_counting_while_its_memory_can_be_backed_up() -> Result<()> {
    let mut cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 0).await;
    let mut client = plain(&cluster, 1).await;
    script(&mut client, &format!("SET {key} 1 => OK\nWAIT 2 0 => 2")).await;

    std::fs::remove_dir_all(cluster.data(0))?;
    assert_has(&warning(&cluster, 1, "data-lost").await, "--replace");
    wait_until("n1 leads no shard", async || leaders(&cluster).await[0] == 0).await;
    script(&mut client, &format!("SET {key} 2 => OK\nWAIT 1 0 => 1")).await;
    assert_ne!(ask(&mut client, "WAIT 2 200").await, "2");
    assert_has(&probe(&cluster, 0, "/readyz/node").await, "data-lost");
    assert_has(&probe(&cluster, 2, "/safe-to-stop").await, "other replicas are sick");
    assert!(!cluster.weir(1, "status").await?.success() && !cluster.weir(1, "verify").await?.success());

    for node in [1, 2] {
        std::fs::remove_dir_all(cluster.data(node))?;
    }
    ask_until(&mut client, &format!("SET {key} 2"), |reply| reply.starts_with("-MISCONF")).await;
    assert_has(&warning(&cluster, 1, "data-lost").await, "weir backup create");
    assert_has(&ask(&mut connect(&cluster, 0).await, "SAVE").await, "weir backup create");
    assert_eq!(probe(&cluster, 1, "/readyz/node").await.trim(), "ready");
    assert_has(&run_weir(&cluster, 1, "rebalance --replicas 1 --yes", 1).await.stderr, "has lost its files");
    let backup = cluster.dir.path().join("backup");
    run_weir(&cluster, 1, &format!("backup create {}", backup.display()), 0).await;
    cluster.assert_all_run()?;
    cluster.end_all();

    let restored = start(1, PLAIN).await;
    restored.operate(0, &format!("backup restore {}", backup.display())).await?;
    script(&mut plain(&restored, 0).await, &format!("GET {key} => 2")).await;
    Ok(())
}

#[tokio::test]
async fn truncated_files_and_a_removed_shard_directory_count_as_lost() -> Result<()> {
    let cluster = start(5, "--shards 1 --replicas 5").await;
    let truncate = |node, directory: &str, prefix: &str| {
        for entry in std::fs::read_dir(cluster.data(node).join(directory))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(prefix) {
                std::fs::File::options().write(true).open(entry.path())?.set_len(10)?;
            }
        }
        anyhow::Ok(())
    };
    script(&mut connect(&cluster, 3).await, "SAVE => OK").await;
    std::fs::remove_dir_all(cluster.data(0).join("groups/1"))?;
    truncate(1, "wal", "wal-")?;
    truncate(2, "", "node.json")?;
    truncate(3, "groups/1", "snapshot-")?;
    for node in 0..4 {
        let is_known =
            async || metric(&cluster, 4, "weir_member_sick", &[&name(node), "data-lost"]).await == Some(1.0);
        wait_until(&format!("{} is reported", name(node)), is_known).await;
    }
    Ok(())
}

#[tokio::test]
async fn wait_on_the_plain_port_outlasts_a_handover() -> Result<()> {
    let mut cluster = start(3, &format!("{PLAIN} --shards 1")).await;
    let leader = leader_of(&cluster, "k").await;
    let (follower, stopped) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.terminate(stopped).await?;
    let mut waiting = Vec::new();
    for node in [leader, follower] {
        for (command, reply) in [("WAIT 2 0", "2"), ("WAITAOF 1 2 0", "[1, 2]")] {
            let mut connection = plain(&cluster, node).await;
            script(&mut connection, "SET k 1 => OK").await;
            connection.send(&words(command)).await?;
            waiting.push((connection, reply));
        }
    }
    cluster.operate(leader, &format!("node no-lead {} --no-wait", name(leader))).await?;
    wait_until("it has handed over", async || leader_of(&cluster, "k").await == follower).await;
    cluster.start_node(stopped).await?;
    for (mut connection, reply) in waiting {
        assert_eq!(receive(&mut connection).await, reply);
    }
    Ok(())
}

#[tokio::test]
async fn a_node_that_restarts_learns_which_dead_node_had_lost_its_files() -> Result<()> {
    let mut cluster = start(3, &format!("{PLAIN} --shards 1")).await;
    for node in [0, 1] {
        std::fs::remove_dir_all(cluster.data(node))?;
    }
    for node in [1, 2] {
        ask_until(&mut plain(&cluster, node).await, "SET k 1", |reply| reply.starts_with("-MISCONF")).await;
        let is_known =
            async || metric(&cluster, node, "weir_member_sick", &["n1", "data-lost"]).await == Some(1.0);
        wait_until("it has heard from n1", is_known).await;
    }
    cluster.kill(0).await?;
    cluster.kill(2).await?;
    cluster.start_node(2).await?;
    let is_final = |reply: &str| reply == "OK" || reply.starts_with("-MISCONF");
    assert_has(&ask_until(&mut plain(&cluster, 2).await, "SET k 2", is_final).await, "-MISCONF");
    Ok(())
}

#[tokio::test]
async fn removed_block_files_are_repaired_without_a_read() -> Result<()> {
    let cluster = start(3, &format!("{PLAIN} --shards 1 --maxmemory 8mb")).await;
    let mut client = plain(&cluster, 0).await;
    let add = format!("XADD s * f {}", "x".repeat(50_000));
    let blocks = cluster.data(1).join("groups/1/blocks");
    let files = || std::fs::read_dir(&blocks).map_or(0, Iterator::count);
    wait_until("entries are on disk", async || {
        for _ in 0..20 {
            ask(&mut client, &add).await;
        }
        ask(&mut client, "SAVE").await == "OK" && files() > 0
    })
    .await;
    std::fs::remove_dir_all(&blocks)?;
    let is_logged =
        || std::fs::read_to_string(cluster.log(1)).is_ok_and(|log| log.contains("the file is missing"));
    wait_until("the files are back", async || {
        is_logged() && files() > 0 && metric(&cluster, 1, "weir_block_files_damaged", &[]).await == Some(0.0)
    })
    .await;
    Ok(())
}
