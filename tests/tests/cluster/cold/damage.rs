//! Damaged block files are never served, and are repaired from another replica.

use super::{SMALL_FILES, append, assert_entries, block_files, local, start_limited};
use super::{total, value, wait_cold, wait_metric};
use crate::transfer::open_export;
use anyhow::Result;
use std::path::PathBuf;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, leader_of, plain, prepare, script, wait_for, wait_until};
use weir_migration::export::Opened;

const ENTRIES: u64 = 5000;

/// Corrupts the node's first block file and deletes its second. Returns the first.
pub(super) fn damage(cluster: &Cluster, node: usize) -> Result<PathBuf> {
    let files = block_files(cluster, node);
    let mut bytes = std::fs::read(&files[0].0)?;
    bytes[1000] ^= 1;
    std::fs::write(&files[0].0, bytes)?;
    std::fs::remove_file(&files[1].0)?;
    Ok(files[0].0.clone())
}

pub(super) async fn wait_repaired(cluster: &Cluster, node: usize) {
    wait_metric(cluster, node, "weir_block_damage_total", |files| files == 2).await;
    wait_metric(cluster, node, "weir_block_files_damaged", |files| files == 0).await;
    assert!(total(cluster, node, "weir_blocks_recovered_total").await > 0);
}

#[tokio::test]
async fn a_read_and_the_scrub_find_damage_and_another_replica_repairs_it() -> Result<()> {
    let mut cluster = prepare(3, &format!("--shards 1 --maxmemory 2mb {SMALL_FILES}"));
    // With this hook, the scrub starts after seconds instead of a minute.
    let (reading, scrubbing) = (0, 1);
    cluster.set_variable(scrubbing, "WEIR_TEST_CACHE", "300000");
    cluster.start_all().await?;
    append(&mut plain(&cluster, 0).await, &["s"], 1..=ENTRIES).await;
    let mut corrupted = Vec::new();
    for node in [reading, scrubbing] {
        wait_cold(&cluster, node, ENTRIES).await;
        corrupted.push(damage(&cluster, node)?);
    }
    assert_entries(&mut local(&cluster, reading).await, "s", 1..=ENTRIES).await;
    for (node, file) in [reading, scrubbing].into_iter().zip(corrupted) {
        wait_repaired(&cluster, node).await;
        wait_until("the corrupted file is deleted", async || !file.exists()).await;
        // The snapshot that released this file may precede the repair of the other.
        script(&mut local(&cluster, node).await, "SAVE => OK").await;
    }
    // Compaction also reads these files, and can find the damage before the first pass.
    wait_metric(&cluster, scrubbing, "weir_block_scrubbed_bytes_total", |bytes| bytes > 0).await;
    assert_eq!(cluster.wait_healthy(0).await?["warnings"], serde_json::json!([]));

    // The repairs are durable, and the intact replica is no longer needed.
    cluster.end_all();
    for node in [reading, scrubbing] {
        cluster.spawn(node)?;
    }
    for node in [reading, scrubbing] {
        cluster.wait_ready(node).await?;
        assert_entries(&mut local(&cluster, node).await, "s", 1..=ENTRIES).await;
        assert_eq!(total(&cluster, node, "weir_block_damage_total").await, 0);
    }
    Ok(())
}

#[tokio::test]
async fn an_open_export_does_not_delay_a_repair() -> Result<()> {
    let cluster = start_limited(3, 1).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=ENTRIES).await;
    let leader = leader_of(&cluster, "s").await;
    wait_cold(&cluster, leader, ENTRIES).await;
    let Opened { id, holders, .. } = open_export(&mut client).await;
    let holder = holders[&0].1.strip_prefix('n').expect("a node's name").parse::<usize>()? - 1;
    wait_cold(&cluster, holder, ENTRIES).await;
    damage(&cluster, holder)?;
    assert_entries(&mut local(&cluster, holder).await, "s", 1..=ENTRIES).await;
    wait_repaired(&cluster, holder).await;
    let reply = ask(&mut client, &format!("WEIR EXPORT READ {id} 0 {} 1", holders[&0].0)).await;
    assert!(reply.contains("in order"), "the export is no longer open: {reply}");
    Ok(())
}

#[tokio::test]
async fn without_another_replica_damaged_entries_are_refused_and_the_rest_is_served() -> Result<()> {
    let mut cluster = start_limited(1, 1).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=ENTRIES).await;
    script(&mut client, "SAVE => OK").await;
    cluster.kill(0).await?;
    damage(&cluster, 0)?;
    cluster.start_node(0).await?;

    let mut client = local(&cluster, 0).await;
    for command in ["XRANGE s - + COUNT 1", "XREAD STREAMS s 0", "DUMP s"] {
        let reply = ask(&mut client, command).await;
        assert!(reply.starts_with("-TRYAGAIN") && reply.contains("weir status"), "{command}: {reply:.200}");
    }
    // Snapshots decide where a file ends, so every block is tried.
    let mut last_lost = 0;
    for n in (1..=ENTRIES).step_by(5) {
        match ask(&mut client, &format!("XRANGE s {n} {n}")).await {
            reply if reply.starts_with("-TRYAGAIN") => last_lost = n,
            reply => assert_eq!(reply, format!("[[{n}-1, [v, {}]]]", value(n))),
        }
    }
    assert!((1..3490).contains(&last_lost), "two files end at entry {last_lost}");
    let warnings =
        async || cluster.weir(0, "status --json").await.ok()?.json().ok().map(|s| s["warnings"].to_string());
    wait_for("the status warns", async || warnings().await.filter(|all| all.contains("damaged-blocks")))
        .await;
    let backup = cluster.weir(0, &format!("backup create {}/copy", cluster.dir.path().display())).await?;
    assert_eq!(backup.code, Some(1), "{backup}");

    // Giving up the lost entries ends the warning.
    append(&mut client, &["s"], [ENTRIES + 1]).await;
    script(&mut client, "XTRIM s MINID 3500 => 3499").await;
    assert_entries(&mut client, "s", 3500..=ENTRIES + 1).await;
    wait_for("the warning ends", async || warnings().await.filter(|all| !all.contains("damaged-blocks")))
        .await;
    Ok(())
}
