//! Rolling upgrades from the binary of each release.

use super::release::{LEVEL_1, LEVEL_6, LEVEL_7, LEVEL_8, LEVEL_9, Release, release_binary};
use super::{NEWEST_LEVEL, assert_refused, finalize_twice, queue};
use anyhow::{Result, ensure};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use weir_checker::check;
use weir_checker::history::Disturbance;
use weir_harness::client::{ClusterClient, slot_map};
use weir_harness::connection::show;
use weir_harness::process::{Cluster, weir_binary};
use weir_harness::testing::{
    PATIENCE, TestCluster, ask, ask_until, connect, leader_of, prepare_with_defaults, script, wait_until,
};
use weir_tests::workload::{self, Clients, Crowd, Stage};

pub(super) async fn start_release(release: &Path) -> Result<TestCluster> {
    // With frequent snapshots, each version also reads and receives those of the other.
    let mut cluster = prepare_with_defaults(3, "--snapshot-log-bytes 16kb");
    (0..3).for_each(|node| cluster.set_binary(node, release));
    cluster.start_all().await?;
    Ok(cluster)
}

/// Waits until a new write is on all three replicas of each shard. Release 0.1.0 has no `weir status`.
async fn wait_replicated(cluster: &Cluster) {
    // One key per shard.
    for key in ["a", "b", "c"] {
        wait_until("all replicas have a write", async || {
            let mut leader = connect(cluster, leader_of(cluster, key).await).await;
            let written = ask(&mut leader, &format!("SET {key} 1")).await == "OK";
            written && ask(&mut leader, "WAIT 2 1000").await == "2"
        })
        .await;
    }
}

/// On a busy machine a node can earn a probation, and then gets no shard back for minutes. Node 0 must know of probations.
async fn wait_for_lead_or_probation(cluster: &Cluster, node: usize) {
    let probation = format!("n{} has failed as a leader, and is on probation", node + 1);
    wait_until("the node leads a shard or is on probation", async || {
        let rows = slot_map(&cluster.addresses()).await.unwrap_or_default();
        rows.iter().any(|(.., leader)| *leader == cluster.address(node))
            || cluster.weir(0, "status --json").await.is_ok_and(|status| status.stdout.contains(&probation))
    })
    .await;
}

pub(super) async fn restart_with(cluster: &mut Cluster, node: usize, binary: &Path) -> Result<()> {
    wait_replicated(cluster).await;
    cluster.terminate(node).await?;
    cluster.set_binary(node, binary);
    cluster.start_node(node).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn an_upgrade_from_level_1_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    upgrade_with_a_rollback(&LEVEL_1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn an_upgrade_from_level_6_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    upgrade_with_a_rollback(&LEVEL_6).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn an_upgrade_from_level_7_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    upgrade_with_a_rollback(&LEVEL_7).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn an_upgrade_from_level_8_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    upgrade_with_a_rollback(&LEVEL_8).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn an_upgrade_from_level_9_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    upgrade_with_a_rollback(&LEVEL_9).await
}

async fn upgrade_with_a_rollback(release: &Release) -> Result<()> {
    let (old, new) = (release_binary(release)?, weir_binary()?);
    let mut cluster = start_release(&old).await?;
    let crowd = Crowd {
        keys_per_shard: 2,
        producers: 6,
        consumers: 6,
        readers: 2,
        waiters: 0,
        stubborn: 0,
        rate: 500,
    };
    let stage = Stage::set(cluster.addresses(), &crowd, 1).await?;
    let clients = Clients::start(&stage, &crowd);
    let stop = Arc::new(AtomicBool::new(false));
    let queue = (release.level >= LEVEL_6.level)
        .then(|| tokio::spawn(queue::run(cluster.addresses(), release.level, stop.clone())));
    let steps = [(0, &new), (1, &new), (2, &new), (1, &old), (1, &new)];
    for (step, (node, binary)) in steps.into_iter().enumerate() {
        restart_with(&mut cluster, node, binary).await?;
        let change_map = format!("ACL SETUSER step{step}");
        ask_until(&mut connect(&cluster, node).await, &change_map, |reply| reply == "OK").await;
        // Each mix of versions serves for a while, including the return of leaders to the restarted node.
        wait_for_lead_or_probation(&cluster, node).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        if step == 0 || *binary == old {
            let reason = format!("supports only format level {}", release.level);
            assert_refused(&cluster, "upgrade finalize", &reason).await?;
        }
        // Replicas of different versions have the same state. Level 1 has no checksums.
        if release.level > 1 {
            cluster.wait_healthy(node).await?;
            cluster.operate(node, "verify").await?;
        }
    }
    assert_eq!(cluster.wait_healthy(0).await?["level"], release.level);
    finalize_twice(&cluster).await?;

    let refusal = restart_with(&mut cluster, 2, &old).await.expect_err("the release refuses a later level");
    assert!(format!("{refusal:#}").contains(&format!("format {}", NEWEST_LEVEL + 1)), "{refusal:#}");
    cluster.set_binary(2, &new);
    cluster.start_node(2).await?;
    cluster.wait_healthy(2).await?;
    script(&mut connect(&cluster, 2).await, "ACL USERS => [default, step0, step1, step2, step3, step4]")
        .await;

    clients.stop().await?;
    stop.store(true, Ordering::Relaxed);
    if let Some(queue) = queue {
        queue.await?;
    }
    let last = workload::read_back(&stage).await?;
    assert!(last.iter().all(|stream| !stream.entries.is_empty()));
    let (ops, outages, _) = stage.recorder.take();
    println!("checking {} calls", ops.len());
    let mut history = workload::history(&stage, ops, outages, last);
    history.disturbances = vec![Disturbance { from: 0, to: stage.recorder.now() }];
    assert_eq!(check::check(&history), []);
    let verified = cluster.weir(0, "verify").await?;
    ensure!(verified.success(), "{verified}");
    cluster.assert_all_run()
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_node_that_died_before_the_upgrade_is_left_out_and_replaced() -> Result<()> {
    let (old, new) = (release_binary(&LEVEL_1)?, weir_binary()?);
    let mut cluster = start_release(&old).await?;
    for node in [0, 1] {
        restart_with(&mut cluster, node, &new).await?;
    }
    cluster.kill(2).await?;
    assert_refused(&cluster, "upgrade finalize", "--without").await?;
    cluster.operate(0, "upgrade finalize --without n3").await?;

    cluster.wipe(2)?;
    cluster.set_binary(2, &new);
    cluster.set_arguments(2, "--replace");
    cluster.start_node(2).await?;
    assert_eq!(cluster.wait_healthy(2).await?["level"], NEWEST_LEVEL);
    cluster.kill(0).await?;
    let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
    for key in ["a", "b", "c"] {
        assert_eq!(
            client.insist(key, &["GET", key], PATIENCE).await.map(|value| show(&value)),
            Ok("1".into())
        );
    }
    Ok(())
}
