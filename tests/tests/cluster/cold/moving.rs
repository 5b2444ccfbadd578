//! Catch-up, replacement, resharding, backup and import of streams that exceed `maxmemory`.

use super::{MIB, append, assert_entries, local, start_limited, total, wait_cold, wait_metric};
use anyhow::Result;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, connect, plain, script};

const ENTRIES: u64 = 6000;

/// Checks that the node holds the stream `s` by itself, on disk.
async fn assert_holds(cluster: &Cluster, node: usize, numbers: impl IntoIterator<Item = u64>) {
    assert_entries(&mut local(cluster, node).await, "s", numbers).await;
    wait_cold(cluster, node, ENTRIES).await;
    wait_metric(cluster, node, "weir_data_bytes", |bytes| bytes < 2 * MIB).await;
    assert_eq!(total(cluster, node, "weir_block_damage_total").await, 0);
}

#[tokio::test]
async fn a_lagging_follower_and_a_replacement_receive_all_blocks() -> Result<()> {
    let mut cluster = start_limited(3, 1).await;
    let leader = weir_harness::testing::leader_of(&cluster, "s").await;
    let (lagging, replaced) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut client = connect(&cluster, leader).await;
    append(&mut client, &["s"], 1..=2000).await;
    wait_cold(&cluster, lagging, 2000).await;
    cluster.kill(lagging).await?;
    append(&mut client, &["s"], 2001..=ENTRIES).await;
    script(&mut client, "XDEL s 7-1 => 1").await;
    let remaining = || (1..=ENTRIES).filter(|n| *n != 7);
    for node in [leader, replaced] {
        script(&mut connect(&cluster, node).await, "SAVE => OK").await;
    }
    cluster.start_node(lagging).await?;
    assert_holds(&cluster, lagging, remaining()).await;
    assert!(total(&cluster, lagging, "weir_snapshot_installs_total").await > 0);

    cluster.kill(replaced).await?;
    cluster.wipe(replaced)?;
    cluster.set_arguments(replaced, "--replace");
    cluster.start_node(replaced).await?;
    cluster.wait_healthy(replaced).await?;
    cluster.operate(leader, "verify").await?;
    cluster.kill(replaced).await?;
    cluster.start_node(replaced).await?;
    assert_holds(&cluster, replaced, remaining()).await;
    Ok(())
}

#[tokio::test]
async fn a_cold_stream_moves_to_another_shard_while_it_grows() -> Result<()> {
    let mut cluster = start_limited(3, 1).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=ENTRIES - 1000).await;
    script(&mut client, "XGROUP CREATE s g 0 => OK").await;
    ask(&mut client, "XREADGROUP GROUP g ann COUNT 3 STREAMS s >").await;
    let (moved, ()) = tokio::join!(
        cluster.operate(0, "slots move --key s --to new --accept-crossslot-errors"),
        append(&mut client, &["s"], ENTRIES - 999..=ENTRIES)
    );
    moved?;
    cluster.wait_healthy(0).await?;
    cluster.operate(0, "verify").await?;
    cluster.end_all();
    cluster.start_all().await?;
    for node in 0..3 {
        assert_holds(&cluster, node, 1..=ENTRIES).await;
    }
    script(&mut plain(&cluster, 0).await, "XPENDING s g => [3, 1-1, 3-1, [[ann, 3]]]").await;
    Ok(())
}

#[tokio::test]
async fn a_backup_the_archive_and_an_export_restore_into_less_memory_than_their_size() -> Result<()> {
    let (old, new) = tokio::join!(start_limited(1, 1), start_limited(1, 2));
    let (mut from, mut to) = (plain(&old, 0).await, plain(&new, 0).await);
    let dir = old.dir.path().display();
    append(&mut from, &["s"], 1..=ENTRIES - 1500).await;
    // The archive starts with a snapshot of cold entries, and has the others in its log.
    old.weir(0, &format!("backup start file://{dir}/archive")).await?;
    append(&mut from, &["s"], ENTRIES - 1499..=ENTRIES).await;
    for command in ["backup stop".into(), format!("backup create {dir}/copy"), format!("export {dir}/s.rdb")]
    {
        let output = old.weir(0, &command).await?;
        assert!(output.success(), "{command}: {output}");
    }
    for command in ["backup restore %/copy", "backup restore %/archive", "import %/s.rdb"] {
        new.operate(0, &command.replace('%', &dir.to_string())).await?;
        assert_holds(&new, 0, 1..=ENTRIES).await;
        script(&mut to, "DEL s => 1").await;
    }
    Ok(())
}
