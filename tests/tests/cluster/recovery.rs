//! `weir recover` after a lost majority.

use crate::upgrade::{grow_and_check, unpack};
use anyhow::Result;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use weir_harness::operator::Output;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, ask_until, connect, key_led_by, leader_of, prepare, script, start};

async fn recover(cluster: &Cluster, dirs: &[&Path], flags: &str) -> Result<Output> {
    let dirs: String = dirs.iter().map(|dir| format!(" --dir {}", dir.display())).collect();
    cluster.weir(0, &format!("recover{dirs} {flags}")).await
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    assert!(output.code == Some(1) && output.stderr.contains(reason), "{output}");
}

/// The contents of all files below `dir`, except spare WAL segments.
fn files(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if !path.to_string_lossy().contains("spare-") {
            found.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(found)
}

#[tokio::test]
async fn the_longest_log_survives_and_old_members_are_rejected_until_replaced() -> Result<()> {
    let mut cluster = start(3, "--shards 1 --wal-segment-bytes 1mb").await;
    let leader = leader_of(&cluster, "s").await;
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let (target, further) = (cluster.data(behind), cluster.data(leader));
    assert_refused(&recover(&cluster, &[&target], "--yes").await?, "in use");
    let mut connection = connect(&cluster, leader).await;
    script(&mut connection, "XADD s 1-1 n 1 => 1-1\n WAIT 2 0 => 2").await;
    cluster.terminate(behind).await?;
    ask_until(&mut connection, "ACL SETUSER late", |reply| reply == "OK").await;
    // No later write carries the commit index of this one to disk.
    script(&mut connection, "XADD s 2-1 n 2 => 2-1").await;
    cluster.end_all();

    let before = (files(&target)?, files(&further)?);
    let both = [&*target, &further];
    assert_refused(&recover(&cluster, &both, "").await?, "--yes");
    assert_refused(&recover(&cluster, &[&target, &target], "--yes").await?, "twice");
    assert_refused(&recover(&cluster, &[&target.join("typo")], "--yes").await?, "check --dir");
    assert_eq!(recover(&cluster, &both, "--dry-run --json").await?.json()?["state"], "planned");
    assert!(files(&target)? == before.0 && !target.join("typo").exists());
    let report = recover(&cluster, &both, "--yes --json").await?.json()?;
    assert_eq!(report["shards"][0]["source"].as_str(), further.to_str(), "{report}");
    assert_ne!(report["cluster_id"], report["old_cluster_id"]);
    assert_eq!(recover(&cluster, &both, "--yes --json").await?.json()?["state"], "unchanged");
    assert_refused(&recover(&cluster, &[&further, &target], "--yes").await?, "same cluster");
    assert!(files(&further)? == before.1);

    (0..3).for_each(|node| cluster.set_arguments(node, "--replace"));
    cluster.spawn(other)?;
    cluster.start_node(behind).await?;
    script(&mut connect(&cluster, behind).await, "XLEN s => 2\n XADD s 3-1 n 3 => 3-1").await;
    let status = cluster.wait_healthy(behind).await?;
    assert_eq!(status["cluster_id"], report["cluster_id"]);
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(1), "{status}");

    cluster.kill(other).await?;
    for node in [leader, other] {
        cluster.wipe(node)?;
        cluster.start_node(node).await?;
    }
    cluster.operate(behind, "rebalance --replicas 3").await?;
    cluster.wait_healthy(other).await?;
    let mut connection = connect(&cluster, other).await;
    script(&mut connection, "ACL USERS => [default, late]\n READONLY => OK").await;
    ask_until(&mut connection, "XLEN s", |reply| reply == "3").await;
    Ok(())
}

#[tokio::test]
async fn a_missing_shard_needs_consent_and_can_be_added_later_from_the_old_files() -> Result<()> {
    let mut cluster = start(3, "--replicas 1 --durability os --wal-segment-bytes 1mb").await;
    let mut keys = Vec::new();
    for node in 0..3 {
        keys.push(key_led_by(&cluster, node).await);
        assert_eq!(ask(&mut connect(&cluster, node).await, &format!("INCR {}", keys[node])).await, "1");
    }
    cluster.end_all();
    let [first, second, third] = [0, 1, 2].map(|node| cluster.data(node));
    assert_refused(&recover(&cluster, &[&first, &second], "--yes").await?, "--accept-lost-slots");
    let report = recover(&cluster, &[&first, &second], "--yes --json --accept-lost-slots").await?.json()?;
    assert_eq!(report["shards"][2]["condition"], "lost", "{report}");
    let increments =
        |last| format!("INCR {} => 2\n INCR {} => 2\n INCR {} => {last}", keys[0], keys[1], keys[2]);
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &increments(1)).await;
    cluster.kill(0).await?;

    let backup = first.join(report["backup"].as_str().expect("a name"));
    let output = recover(&cluster, &[&third, &second, &backup], "--yes").await?;
    assert!(output.success(), "{output}");
    cluster.start_node(2).await?;
    script(&mut connect(&cluster, 2).await, &increments(2)).await;
    Ok(())
}

#[tokio::test]
async fn damaged_files_of_level_1_are_reported_and_made_up_for_by_another_directory() -> Result<()> {
    let mut cluster = prepare(1, "");
    let replies = unpack(1, cluster.dir.path())?;
    let (damaged, intact) = (cluster.data(0), cluster.copy_data(0)?);
    for (part, condition) in [("wal", "partial"), ("groups", "lost")] {
        for (path, mut bytes) in files(&damaged.join(part))? {
            bytes.iter_mut().skip(100).take(20).for_each(|byte| *byte ^= 1);
            fs::write(path, bytes)?;
        }
        assert_refused(&recover(&cluster, &[&damaged], "--yes").await?, "--accept-lost-slots");
        let plan = recover(&cluster, &[&damaged], "--dry-run --json --accept-lost-slots").await?.json()?;
        assert_eq!(plan["shards"][1]["condition"], condition, "{plan}");
    }
    let output = recover(&cluster, &[&damaged, &intact], "--yes").await?;
    assert!(output.success() && output.stdout.contains("is damaged"), "{output}");
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    grow_and_check(&mut cluster, &replies).await
}
