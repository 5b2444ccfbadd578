//! `weir recover` with copies from different moments of a migration.

use super::{fill, operation_where};
use anyhow::Result;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use weir_harness::disk::copy_dir;
use weir_harness::process::Cluster;
use weir_harness::testing::{column, connect, script, start, wait_for};

/// Kills the nodes, and returns copies of their directories.
fn copies(cluster: &mut Cluster, name: &str) -> Result<[PathBuf; 2]> {
    cluster.end_all();
    let copies = [0, 1].map(|node| cluster.data(node).with_extension(name));
    (0..2).try_for_each(|node| copy_dir(&cluster.data(node), &copies[node]))?;
    Ok(copies)
}

/// Recovers n1 from copies of the source's and the destination's node, and returns the keys per shard.
async fn recover(cluster: &mut Cluster, source: &Path, destination: &Path, flags: &str) -> Result<Value> {
    cluster.end_all();
    cluster.wipe(0)?;
    copy_dir(source, &cluster.data(0))?;
    cluster
        .operate(
            0,
            &format!("recover --dir {} --dir {} {flags}", cluster.data(0).display(), destination.display()),
        )
        .await?;
    cluster.start_node(0).await?;
    Ok(column(&cluster.wait_healthy(0).await?["shards"], "keys"))
}

#[tokio::test]
async fn every_slot_ends_with_one_owner_whichever_copies_survive() -> Result<()> {
    let mut cluster = start(2, "--shards 1 --replicas 1 --wal-segment-bytes 1mb").await;
    // The destination is a shard that the cluster did not start with.
    cluster.operate(0, "slots move 8192-16383 --to new --accept-crossslot-errors").await?;
    fill(&cluster, "b", 20).await;
    cluster.operate(0, "slots move --key b --to 1 --rate 20kb --no-wait").await?;
    operation_where(&cluster, 0, |first| first["bytes"].as_u64() > Some(0)).await;
    let during = copies(&mut cluster, "during")?;
    cluster.start_all().await?;
    cluster.operate(0, "rebalance --cancel").await?;
    cluster.operate(0, "slots move --key b --to 1").await?;
    script(&mut connect(&cluster, 1).await, "SET {b}late 1 => OK").await;
    wait_for("the source has deleted its copy", async || {
        let bytes = cluster.wait_healthy(0).await.ok()?["shards"][0]["data_bytes"].as_u64();
        (bytes < Some(100_000)).then_some(())
    })
    .await;
    let after = copies(&mut cluster, "after")?;

    assert_eq!(recover(&mut cluster, &during[0], &during[1], "").await?, json!([20, 0]));
    // Both copies serve the slot.
    assert_eq!(recover(&mut cluster, &during[0], &after[1], "").await?, json!([0, 21]));
    for (to, keys) in [("0", json!([21, 0])), ("1", json!([0, 21])), ("new", json!([0, 0, 21]))] {
        cluster.operate(0, &format!("slots move --key b --to {to}")).await?;
        assert_eq!(column(&cluster.wait_healthy(0).await?["shards"], "keys"), keys);
    }

    // Neither copy has the slot.
    let refusal = recover(&mut cluster, &after[0], &during[1], "").await.expect_err("keys would be lost");
    assert!(refusal.to_string().contains("slots 3300 were moving"), "{refusal}");
    assert_eq!(recover(&mut cluster, &after[0], &during[1], "--accept-lost-slots").await?, json!([0, 0]));
    script(&mut connect(&cluster, 0).await, "SET {b}new 1 => OK").await;
    Ok(())
}
