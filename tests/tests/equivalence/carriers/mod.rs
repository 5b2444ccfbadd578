//! Every kind of state survives everything that copies data, or the carrier names what it leaves out.

mod kinds;
mod sealed;
mod shortage;
mod state;

use crate::context::{TAG, write_block_files};
use crate::wire::{plain, write};
use anyhow::{Result, ensure};
use state::{State, check_behavior, populate};
use weir_harness::process::Cluster;
use weir_harness::testing::{TestCluster, ask, http_get, start};

const NOT_IN_BACKUPS: [&str; 1] = ["scripts"];
const NOT_IN_STANDBYS: [&str; 2] = ["scripts", "settings"];
const NOT_IN_EXPORTS: [&str; 3] = ["scripts", "settings", "users"];

async fn single_node(shards: u32) -> TestCluster {
    start(1, &format!("--shards {shards} --plain-port {{plain-port}}")).await
}

/// Takes snapshots, which also moves stream entries to block files.
async fn save(cluster: &Cluster) {
    let connection = &mut plain(cluster, 0, 0).await;
    write_block_files(connection).await;
    write(connection, &format!("DEL {TAG}filler")).await;
    assert!(ask(connection, &format!("MEMORY USAGE {TAG}stream DISK")).await.parse::<u64>().unwrap() > 0);
}

/// Runs an operator command that must succeed, and returns its output.
async fn weir(cluster: &Cluster, command: &str) -> Result<String> {
    let output = cluster.weir(0, command).await?;
    ensure!(output.success(), "weir {command}: {output}");
    Ok(output.stdout + &output.stderr)
}

/// Runs `command` against a new cluster of another shape. `earlier` is the output of the command that made its source.
async fn assert_loads(state: &State, command: &str, left_out: &[&str], earlier: &str) -> Result<()> {
    let target = single_node(2).await;
    let output = weir(&target, &format!("{command} --yes")).await? + earlier;
    let copy = State::capture(&target, 0).await;
    let mut differences = state.compare_cluster(&copy, command, left_out, &output);
    state.compare_keys(&copy, command, &mut differences);
    differences.assert_none();
    check_behavior(&target, 0).await;
    Ok(())
}

#[tokio::test]
async fn a_restart_carries_everything() -> Result<()> {
    let mut cluster = single_node(1).await;
    let state = populate(&cluster, 0).await;
    for carrier in ["the log", "a snapshot"] {
        cluster.kill(0).await?;
        cluster.start_node(0).await?;
        state.assert_in(&cluster, 0, carrier).await;
        save(&cluster).await;
    }
    check_behavior(&cluster, 0).await;
    Ok(())
}

#[tokio::test]
async fn a_snapshot_transfer_carries_everything() -> Result<()> {
    let mut cluster = start(1, "--shards 1 --snapshot-log-bytes 1mb --plain-port {plain-port}").await;
    let state = populate(&cluster, 0).await;
    // A short log would be kept for followers.
    let filler = format!("SET filler {}; DEL filler;", "x".repeat(100_000));
    write(&mut plain(&cluster, 0, 0).await, &filler.repeat(30)).await;
    save(&cluster).await;
    let new = cluster.join(0, "").await?;
    cluster.operate(new, "node remove n1").await?;
    let (_, metrics) = http_get(cluster.port(new) + 20_000, "/metrics").await;
    let mut installs = metrics.lines().filter(|line| line.starts_with("weir_snapshot_installs_total"));
    assert!(
        installs.any(|line| !line.contains("meta") && !line.ends_with(" 0")),
        "the node caught up from the log"
    );
    state.assert_in(&cluster, new, "a snapshot transfer").await;
    check_behavior(&cluster, new).await;
    Ok(())
}

#[tokio::test]
async fn a_slot_move_carries_everything() -> Result<()> {
    let cluster = single_node(2).await;
    let state = populate(&cluster, 0).await;
    for (carrier, shard) in [("a move from memory", 0), ("a move from disk", 1)] {
        cluster.operate(0, &format!("slots move --key {TAG} --to {shard}")).await?;
        let moved = ask(&mut plain(&cluster, 0, 0).await, &format!("WEIR LOAD COUNT {shard}")).await;
        assert_eq!(moved, state.visible.len().to_string());
        state.assert_in(&cluster, 0, carrier).await;
        save(&cluster).await;
    }
    check_behavior(&cluster, 0).await;
    Ok(())
}

#[tokio::test]
async fn a_backup_carries_all_keys() -> Result<()> {
    let source = single_node(1).await;
    let (state, dir) = (populate(&source, 0).await, source.dir.path().display());
    save(&source).await;
    let output = weir(&source, &format!("backup create {dir}/copy")).await?;
    assert_loads(&state, &format!("backup restore {dir}/copy"), &NOT_IN_BACKUPS, &output).await
}

#[tokio::test]
async fn an_archive_carries_all_keys_in_its_log_and_in_a_base() -> Result<()> {
    let source = single_node(1).await;
    let dir = source.dir.path().display();
    let output = weir(&source, &format!("backup start file://{dir}/log")).await?;
    let state = populate(&source, 0).await;
    weir(&source, "backup stop").await?;
    assert_loads(&state, &format!("backup restore {dir}/log"), &NOT_IN_BACKUPS, &output).await?;
    save(&source).await;
    weir(&source, &format!("backup start file://{dir}/base")).await?;
    weir(&source, "backup stop").await?;
    assert_loads(&state, &format!("backup restore {dir}/base"), &NOT_IN_BACKUPS, &output).await
}

#[tokio::test]
async fn a_standby_carries_everything_in_its_first_copy_and_in_later_rounds() -> Result<()> {
    for follows_first in [false, true] {
        let (primary, standby) = (single_node(1).await, single_node(2).await);
        let follow = format!("standby start {} --accept-crossslot-errors", primary.url(0));
        let mut output = if follows_first { weir(&standby, &follow).await? } else { String::new() };
        let state = populate(&primary, 0).await;
        if !follows_first {
            save(&primary).await;
            output = weir(&standby, &follow).await?;
        }
        weir(&standby, "standby verify").await?;
        weir(&standby, "standby promote").await?;
        let copy = State::capture(&standby, 0).await;
        let mut differences = state.compare_cluster(&copy, "a standby", &NOT_IN_STANDBYS, &output);
        state.compare_keys(&copy, "a standby", &mut differences);
        differences.assert_none();
        check_behavior(&standby, 0).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_import_from_weir_carries_all_keys() -> Result<()> {
    let source = single_node(1).await;
    let state = populate(&source, 0).await;
    for port in [source.plain_port(0), source.port(0)] {
        assert_loads(&state, &format!("import redis://127.0.0.1:{port}"), &NOT_IN_EXPORTS, "").await?;
        save(&source).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_rdb_export_names_each_key_that_loses_something() -> Result<()> {
    let source = single_node(1).await;
    let (state, dir) = (populate(&source, 0).await, source.dir.path().display());
    for version in [11, 15] {
        let (target, command) =
            (single_node(2).await, format!("export {dir}/{version}.rdb --rdb-version {version}"));
        let output = weir(&source, &command).await?;
        weir(&target, &format!("import {dir}/{version}.rdb --yes")).await?;
        let copy = State::capture(&target, 0).await;
        let mut differences = state.compare_cluster(&copy, &command, &NOT_IN_EXPORTS, &output);
        for (key, expected) in &state.visible {
            match output.contains(&key.1) {
                true if *expected == copy.visible[key] => {
                    differences.add(&command, format!("{key:?} is named, but intact"))
                }
                true => {}
                false => differences.compare(
                    &command,
                    &format!("{key:?} is not named"),
                    expected,
                    &copy.visible[key],
                ),
            }
        }

        differences.assert_none();
    }
    Ok(())
}
