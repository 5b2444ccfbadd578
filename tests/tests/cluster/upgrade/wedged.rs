//! Release 0.1.3 refuses the steps that would free a full node. Such a cluster drains once it is upgraded.

use super::NEWEST_LEVEL;
use super::release::{LEVEL_8, release_binary};
use crate::space::Mount;
use crate::space::queue::Queue;
use anyhow::Result;
use weir_harness::process::{Cluster, weir_binary};
use weir_harness::testing::*;

const KEYED: &str = "KEYFIELD k PRIORITYFIELD p";

fn prepare_release(arguments: &str) -> Result<TestCluster> {
    let (old, mut cluster) =
        (release_binary(&LEVEL_8)?, prepare(3, &format!("--shards 1 {PLAIN} {arguments}")));
    (0..3).for_each(|node| cluster.set_binary(node, &old));
    Ok(cluster)
}

async fn upgrade(cluster: &mut Cluster) -> Result<Queue> {
    for node in 0..3 {
        // Otherwise the start has to replay every job's log entries within its time limit.
        ask(&mut connect(cluster, node).await, "SAVE").await;
        cluster.terminate(node).await?;
        cluster.set_binary(node, &weir_binary()?);
        cluster.start_node(node).await?;
    }
    cluster.operate(0, "upgrade finalize").await?;
    Ok(Queue(plain(cluster, 0).await))
}

async fn assert_recovered(cluster: &Cluster, mut queue: Queue) -> Result<()> {
    script_eventually(&mut queue.0, "XLEN {q} => 0\nSET {q}new 1 => OK").await;
    assert_eq!(cluster.wait_healthy(0).await?["level"], NEWEST_LEVEL);
    cluster.operate(0, "verify").await?;
    Ok(())
}

/// Adds jobs of `bytes` until the release refuses their commits, and commits them after the upgrade.
async fn fill_upgrade_and_drain(cluster: &mut Cluster, bytes: usize) -> Result<()> {
    cluster.start_all().await?;
    let (mut queue, mut jobs, mut refused) =
        (Queue::create(plain(cluster, 0).await, KEYED).await, 0, Vec::new());
    while refused.is_empty() {
        while let added @ 1.. = queue.fill(bytes, usize::MAX).await {
            jobs += added;
            for node in 0..3 {
                ask(&mut connect(cluster, node).await, "SAVE").await;
            }
        }
        let receipts = queue.take(10).await;
        refused = queue.commit(receipts, "APPEND {q}results x").await;
    }
    let mut queue = upgrade(cluster).await?;
    queue.drain(refused, jobs).await;
    assert_recovered(cluster, queue).await
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn jobs_that_could_not_commit_at_maxmemory_drain() -> Result<()> {
    fill_upgrade_and_drain(&mut *prepare_release("--maxmemory 2mb")?, 10).await
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn jobs_that_could_not_commit_on_a_full_disk_drain() -> Result<()> {
    let mut cluster = prepare_release("")?;
    let _mounts = [0, 1, 2].map(|node| Mount::new(cluster.data(node), 32 << 20));
    fill_upgrade_and_drain(&mut cluster, 4000).await
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn failed_jobs_that_filled_maxmemory_become_dead_letters_and_are_replayed() -> Result<()> {
    const JOBS: usize = 75_000;
    let mut cluster = prepare_release("--maxmemory 4mb")?;
    cluster.start_all().await?;
    let mut queue = Queue::create(plain(&cluster, 0).await, "MAXDELIVER 2").await;
    assert_eq!(queue.fill(10, JOBS).await, JOBS);
    // All jobs are pending before the first one fails for the second time.
    let mut receipts = Vec::new();
    while receipts.len() < JOBS {
        receipts.extend(queue.take(1000).await);
    }
    for part in receipts.chunks(1000) {
        let fail = format!("XSETTLE {{q}} g FAIL RECEIPTS {} {}", part.len(), part.join(" "));
        assert_has(&ask(&mut queue.0, &fail).await, "[ok");
    }
    let mut failed = 0;
    while failed < JOBS {
        failed += queue.fail("FAIL").await;
    }
    assert_has(&ask(&mut queue.0, "SET {q}new 1").await, "OOM");
    assert_eq!(queue.number("XLEN {q}dead").await, 0);

    let mut queue = upgrade(&mut cluster).await?;
    script_eventually(&mut queue.0, &format!("XLEN {{q}}dead => {JOBS}\nSET {{q}}new 1 => OK")).await;
    tokio::join!(run_weir(&cluster, 0, "dlq replay {q}dead --yes", 0), queue.drain(Vec::new(), JOBS));
    assert_recovered(&cluster, queue).await
}
