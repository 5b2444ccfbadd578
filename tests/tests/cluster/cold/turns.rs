//! Indexed groups, whose turns jump between the blocks of a backlog.

use super::{VALUE_BYTES, block_files, number, start_limited, total, value, wait_cold};
use anyhow::Result;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;
use std::io::Write;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, ask_until, ask_value, connect, leader_of, plain, script, wait_until};
use weir_resp::Value;

const JOBS: u64 = 4500;
/// The most that a job may cost if it follows the previous job of its tenant, and so is often in a cached block.
const CONSECUTIVE_BYTES_MAX: u64 = 5 * VALUE_BYTES;
/// The most that any other job may cost: one block of 7 KiB, and now and then the next ones.
const SCATTERED_BYTES_MAX: u64 = 10 * VALUE_BYTES;
const KEYED: &str = "ACKWAIT 600000 KEYFIELD tenant PERKEY 100000";

/// One of 100 tenants.
fn random_tenant(n: u64) -> u64 {
    StdRng::seed_from_u64(n).random_range(0..100)
}

/// Appends the entries `n-1`, for `n` from 1 to `count`.
async fn append(client: &mut Connection, key: &str, count: u64, tenant: impl Fn(u64) -> u64) -> Result<()> {
    for batch in (1..=count).collect::<Vec<_>>().chunks(200) {
        for &n in batch {
            client
                .send(&["XADD", key, &format!("{n}-1"), "tenant", &tenant(n).to_string(), "v", &value(n)])
                .await?;
        }
        for n in batch {
            assert_eq!(show(&client.receive().await?), format!("{n}-1"));
        }
    }
    Ok(())
}

async fn create_group(client: &mut Connection, key: &str, group: &str, policy: &str) {
    script(
        client,
        &format!("XGROUP CREATE {key} {group} 0 MKSTREAM => OK\n XGROUP POLICY {key} {group} {policy} => OK"),
    )
    .await;
}

async fn wait_queued(client: &mut Connection, key: &str, group: &str, entries: u64) {
    let queued = format!("queued, {entries},");
    ask_until(client, &format!("XINFO FLOW {key} {group}"), |flow| flow.contains(&queued)).await;
}

/// Runs a group read, checks the values, and returns the numbers of the entries of each stream.
async fn read(client: &mut Connection, command: &str) -> Vec<Vec<u64>> {
    let items = |list: Value| match list {
        Value::Array(items) => items,
        other => panic!("{command}: {}", show(&other)),
    };
    let streams: Vec<Value> = match ask_value(client, command).await {
        Value::Map(streams) => streams.into_iter().map(|(_, entries)| entries).collect(),
        streams => items(streams).into_iter().map(|stream| items(stream).remove(1)).collect(),
    };
    let number_of = |entry: Value| {
        let entry = items(entry);
        let n = show(&entry[0]).trim_end_matches("-1").parse().expect("an ID");
        assert!(show(&entry[1]).ends_with(&format!("v, {}]", value(n))), "entry {n} has another value");
        n
    };
    streams.into_iter().map(|entries| items(entries).into_iter().map(number_of).collect()).collect()
}

/// The bytes that the node has read from block files, and that it has decompressed.
async fn bytes_loaded(cluster: &Cluster) -> [u64; 2] {
    [
        total(cluster, 0, "weir_block_read_bytes_total").await,
        total(cluster, 0, "weir_block_decompressed_bytes_total").await,
    ]
}

/// Takes all `jobs` of a group, and checks that each has cost at most `bytes_max` on average.
async fn assert_cheap_drain(cluster: &Cluster, key: &str, group: &str, jobs: u64, bytes_max: u64) {
    let mut client = plain(cluster, 0).await;
    wait_queued(&mut client, key, group, jobs).await;
    script(&mut client, "SAVE => OK").await;
    let (before, mut taken) = (bytes_loaded(cluster).await, BTreeSet::new());
    while (taken.len() as u64) < jobs {
        let command = format!("XREADGROUP GROUP {group} c COUNT 50 NOACK STREAMS {key} >");
        taken.extend(read(&mut client, &command).await.concat());
    }
    let after = bytes_loaded(cluster).await;
    let per_job = [0, 1].map(|kind| (after[kind] - before[kind]) / jobs);
    let is_cheap = per_job.iter().all(|bytes| (1..=bytes_max).contains(bytes));
    assert!(is_cheap, "{key} {group}: {per_job:?} bytes read and decompressed per job");
}

#[tokio::test]
async fn a_job_from_disk_costs_a_block_instead_of_an_extent() -> Result<()> {
    let cluster = start_limited(1, 1).await;
    let mut client = plain(&cluster, 0).await;
    create_group(&mut client, "runs", "keys", KEYED).await;
    append(&mut client, "runs", JOBS, |n| (n - 1) / 150).await?;
    assert_cheap_drain(&cluster, "runs", "keys", JOBS, CONSECUTIVE_BYTES_MAX).await;

    create_group(&mut client, "mixed", "keys", KEYED).await;
    append(&mut client, "mixed", JOBS, random_tenant).await?;
    assert_cheap_drain(&cluster, "mixed", "keys", JOBS, SCATTERED_BYTES_MAX).await;
    create_group(&mut client, "mixed", "priorities", "PRIORITYFIELD tenant").await;
    assert_cheap_drain(&cluster, "mixed", "priorities", JOBS, SCATTERED_BYTES_MAX).await;
    create_group(&mut client, "mixed", "filter", "FILTER tenant 1 7").await;
    let matches = (1..=JOBS).filter(|n| random_tenant(*n) == 7).count();
    assert_cheap_drain(&cluster, "mixed", "filter", matches as u64, SCATTERED_BYTES_MAX).await;
    Ok(())
}

#[tokio::test]
async fn a_backlog_that_is_older_than_its_group_is_rewritten_once_for_reads_of_single_blocks() -> Result<()> {
    let mut cluster = start_limited(1, 1).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, "s", JOBS, |n| (n - 1) / 150).await?;
    script(&mut client, "SAVE => OK").await;
    let (oldest_file, _) = block_files(&cluster, 0).remove(0);
    create_group(&mut client, "s", "first", KEYED).await;
    assert_cheap_drain(&cluster, "s", "first", JOBS, CONSECUTIVE_BYTES_MAX).await;
    assert!(total(&cluster, 0, "weir_block_compacted_bytes_total").await > JOBS * VALUE_BYTES / 2);
    wait_until("the copies have replaced the oldest file", async || {
        ask(&mut plain(&cluster, 0).await, "SAVE").await;
        !oldest_file.exists()
    })
    .await;

    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    create_group(&mut plain(&cluster, 0).await, "s", "second", KEYED).await;
    assert_cheap_drain(&cluster, "s", "second", JOBS, CONSECUTIVE_BYTES_MAX).await;
    assert_eq!(total(&cluster, 0, "weir_block_damage_total").await, 0);
    Ok(())
}

#[tokio::test]
async fn a_damaged_block_that_is_read_alone_comes_from_another_replica() -> Result<()> {
    let cluster = start_limited(3, 1).await;
    let mut client = plain(&cluster, 0).await;
    create_group(&mut client, "s", "g", KEYED).await;
    append(&mut client, "s", 3000, |n| (n - 1) / 150).await?;
    wait_queued(&mut client, "s", "g", 3000).await;
    let leader = leader_of(&cluster, "s").await;
    wait_cold(&cluster, leader, 3000).await;
    let (path, _) = block_files(&cluster, leader).remove(0);
    let mut bytes = std::fs::read(&path)?;
    bytes.iter_mut().skip(1000).step_by(9001).for_each(|byte| *byte ^= 1);
    std::fs::OpenOptions::new().write(true).open(&path)?.write_all(&bytes)?;

    let mut taken = BTreeSet::new();
    while taken.len() < 3000 {
        taken.extend(read(&mut client, "XREADGROUP GROUP g c COUNT 100 NOACK STREAMS s >").await.concat());
    }
    assert!(total(&cluster, leader, "weir_blocks_recovered_total").await > 0);
    Ok(())
}

#[tokio::test]
async fn a_reply_of_several_chunks_is_sorted_by_id() -> Result<()> {
    const ENTRIES: u64 = 1800;
    let cluster = start_limited(1, 1).await;
    let (mut resp2, mut resp3) = (plain(&cluster, 0).await, connect(&cluster, 0).await);
    ask(&mut resp3, "HELLO 3").await;
    let groups = [("keys", KEYED), ("priorities", "PRIORITYFIELD tenant"), ("claims", KEYED)];
    for key in ["{s}1", "{s}2"] {
        append(&mut resp2, key, ENTRIES, |n| 6 - (n - 1) / 300).await?;
        for (group, policy) in groups {
            create_group(&mut resp2, key, group, policy).await;
            wait_queued(&mut resp2, key, group, ENTRIES).await;
        }
    }
    // The newest entries are in memory, and the others on disk.
    script(&mut resp2, "SAVE => OK").await;
    assert!(number(&mut resp2, "MEMORY USAGE {s}1 DISK").await > 1000 * VALUE_BYTES);
    for (client, group) in [(&mut resp2, "keys"), (&mut resp3, "priorities")] {
        let first =
            read(client, &format!("XREADGROUP GROUP {group} c COUNT 1200 STREAMS {{s}}1 {{s}}2 > >")).await;
        let rest = read(client, &format!("XREADGROUP GROUP {group} c STREAMS {{s}}1 {{s}}2 > >")).await;
        for (streams, len) in [(first, 1200), (rest, 600)] {
            let found: Vec<_> =
                streams.iter().map(|ids| (ids.len(), ids.is_sorted_by(|a, b| a < b))).collect();
            assert_eq!(found, [(len, true); 2], "{group}");
        }
    }

    let taken = read(&mut resp2, "XREADGROUP GROUP claims other COUNT 12 STREAMS {s}1 >").await.concat();
    let all = read(&mut resp2, "XREADGROUP GROUP claims c COUNT 1200 CLAIM 0 STREAMS {s}1 >").await.concat();
    let (claimed, new) = all.split_at(taken.len());
    assert_eq!((claimed, new.len(), new.is_sorted()), (&taken[..], 1188, true));
    Ok(())
}
