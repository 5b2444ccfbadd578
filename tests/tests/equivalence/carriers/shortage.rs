//! Quotas, deferred entries, hashed usage and repacked blocks survive the carriers.
//!
//! They are not in `state.txt`, because a leader with enough memory removes quotas and recalls deferred entries by itself.

use super::kinds::mark_used;
use super::state::{export_all, play_in};
use super::{single_node, weir};
use crate::context::TAG;
use crate::wire::{field, plain, write};
use anyhow::Result;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use weir_harness::connection::show;
use weir_harness::process::Cluster;
use weir_harness::testing::{TestCluster, ask, ask_value, start, wait_until};

const QUEUES: [&str; 2] = ["evicted", "rewound"];
const JOBS: usize = 1000;
const KINDS: [&str; 4] = [
    "Jobs.rows.Quota",
    "Flow.record.Deferred.Ids",
    "Flow.record.Deferred.Bookmarks",
    "Flow.record.Deferred.UnplacedFrom",
];

/// A node with the state of `shortage.txt`. Its memory is still short after a restart.
async fn short_node() -> TestCluster {
    let cluster = start(1, "--shards 1 --maxmemory 1mb --plain-port {plain-port}").await;
    let connection = &mut plain(&cluster, 0, 0).await;
    play_in(connection, "carriers/shortage.txt").await;
    for queue in QUEUES {
        let flow = format!("XINFO FLOW {TAG}{queue} g");
        wait_until("entries are deferred", async || ask(connection, &flow).await.contains("deferred")).await;
    }
    let flow = format!("XINFO FLOW {TAG}spent g");
    wait_until("usage is hashed", async || {
        field(&ask_value(connection, &flow).await, "keys").is_some_and(|keys| show(keys) == "0")
    })
    .await;
    wait_until("the stream is repacked", async || is_repacked(&cluster).await).await;
    cluster
}

async fn is_repacked(cluster: &Cluster) -> bool {
    let info = ask_value(&mut plain(cluster, 0, 0).await, &format!("XINFO STREAM {TAG}sparse")).await;
    show(field(&info, "radix-tree-keys").unwrap()).parse::<u64>().unwrap() <= 5
}

/// Checks that the node stores all of [`KINDS`], and returns the records of its deferred entries.
async fn deferred_records(cluster: &Cluster) -> Vec<Json> {
    let (mut used, mut records) = (BTreeMap::new(), Vec::new());
    for fragment in export_all(&mut plain(cluster, 0, 0).await).await {
        if QUEUES.iter().any(|queue| fragment.key.ends_with(queue.as_bytes())) {
            let changes = serde_json::to_value(&fragment.changes).unwrap();
            mark_used(&changes, "", &mut used);
            let changes = changes.as_array().unwrap().iter();
            records.extend(changes.filter_map(|change| change.pointer("/Flow/record/Deferred")).cloned());
        }
    }
    for kind in KINDS {
        assert_eq!(used.get(kind), Some(&true), "{kind}");
    }
    records
}

/// Checks that the repacked entries are intact, and that each job is delivered once and in order. Changes the state.
async fn check_behavior(cluster: &Cluster, carrier: &str) {
    let connection = &mut plain(cluster, 0, 0).await;
    let kept = (10..=JOBS).step_by(10).map(|n| format!("[{n}-1, [data, {}]]", n.to_string().repeat(40)));
    let expected = format!("[{}]", Vec::from_iter(kept).join(", "));
    assert_eq!(ask(connection, &format!("XRANGE {TAG}sparse - +")).await, expected, "{carrier}");
    assert!(is_repacked(cluster).await, "{carrier}");
    write(connection, &format!("XADD {TAG}spent 1000-1 k 7")).await;
    write(connection, &format!("XADD {TAG}spent 1001-1 k new")).await;
    let read = format!("XREADGROUP GROUP g cy BLOCK 0 NOACK STREAMS {TAG}spent >");
    let delivered = ask(connection, &read).await;
    assert!(delivered.contains("1001-1") && !delivered.contains("1000-1"), "{carrier}: {delivered}");
    for queue in QUEUES {
        let (read, mut ids) = (format!("XREADGROUP GROUP g cy NOACK STREAMS {TAG}{queue} >"), Vec::new());
        wait_until("all jobs are delivered", async || {
            let reply = ask_value(connection, &read).await;
            let entries = reply.items().iter().flat_map(|stream| stream.items()[1].items());
            ids.extend(entries.map(|entry| show(&entry.items()[0])));
            ids.len() >= JOBS
        })
        .await;
        assert_eq!(ids, Vec::from_iter((1..=JOBS).map(|n| format!("{n}-1"))), "{carrier}: {queue}");
    }
}

#[tokio::test]
async fn a_restart_carries_the_state_of_a_shortage() -> Result<()> {
    let mut cluster = short_node().await;
    let records = deferred_records(&cluster).await;
    for carrier in ["the log", "a snapshot"] {
        cluster.kill(0).await?;
        cluster.start_node(0).await?;
        assert_eq!(deferred_records(&cluster).await, records, "{carrier}");
        write(&mut plain(&cluster, 0, 0).await, "SAVE").await;
    }
    write(&mut plain(&cluster, 0, 0).await, "CONFIG SET maxmemory 0").await;
    check_behavior(&cluster, "a restart").await;
    Ok(())
}

#[tokio::test]
async fn a_backup_an_import_and_a_standby_carry_the_state_of_a_shortage() -> Result<()> {
    let source = short_node().await;
    let (dir, url) = (source.dir.path().display(), source.url(0));
    weir(&source, &format!("backup create {dir}/copy")).await?;
    for carrier in [
        format!("backup restore {dir}/copy --yes"),
        format!("import {url} --yes"),
        format!("standby start {url} --accept-crossslot-errors; standby verify; standby promote"),
    ] {
        let target = single_node(2).await;
        for command in carrier.split("; ") {
            weir(&target, command).await?;
        }
        check_behavior(&target, &carrier).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_export_does_not_take_deferred_entries_for_finished() -> Result<()> {
    let (source, target) = (short_node().await, single_node(2).await);
    let dir = source.dir.path().display();
    weir(&source, &format!("export {dir}/out.rdb")).await?;
    weir(&target, &format!("import {dir}/out.rdb --yes")).await?;
    let connection = &mut plain(&target, 0, 0).await;
    for queue in QUEUES {
        let reply = ask_value(connection, &format!("XREADGROUP GROUP g cy STREAMS {TAG}{queue} >")).await;
        assert_eq!(reply.items()[0].items()[1].items().len(), JOBS, "{queue}");
    }
    Ok(())
}
