//! Streams that are larger than memory: their entries in block files, and everything that reads or moves them.

mod commands;
mod damage;
mod deliveries;
mod files;
mod idle;
mod levels;
mod moving;
mod records;
mod recovery;
mod retries;
mod turns;

use anyhow::Result;
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};
use std::path::PathBuf;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_harness::testing::{
    PATIENCE, TestCluster, ask, ask_value, connect, http_get, plain, prepare, script, start, wait_for,
    wait_until,
};
use weir_resp::Value;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = 1000;
/// Block files are as large as segments of the log.
const SMALL_FILES: &str = "--wal-segment-bytes 1mb --snapshot-log-bytes 1mb --plain-port {plain-port}";

/// The value of entry `n`, which hardly compresses.
fn value(n: u64) -> String {
    Alphanumeric.sample_string(&mut StdRng::seed_from_u64(n), VALUE_BYTES as usize)
}

/// Starts nodes with small block files and a `maxmemory` of 2 MiB.
async fn start_limited(nodes: u16, shards: u32) -> TestCluster {
    start(nodes, &format!("--shards {shards} --maxmemory 2mb {SMALL_FILES}")).await
}

/// Starts a node that caches one block.
async fn start_uncached() -> Result<TestCluster> {
    let mut cluster = prepare(1, &format!("--shards 1 {SMALL_FILES}"));
    cluster.set_variable(0, "WEIR_TEST_CACHE", "0");
    cluster.start_all().await?;
    Ok(cluster)
}

/// A connection that reads from the node's own replicas.
async fn local(cluster: &Cluster, node: usize) -> Connection {
    let mut client = connect(cluster, node).await;
    script(&mut client, "READONLY => OK").await;
    client
}

/// Appends the entries `n-1` for these numbers to each of `keys` in turn.
async fn append(client: &mut Connection, keys: &[&str], numbers: impl IntoIterator<Item = u64>) {
    let numbers: Vec<u64> = numbers.into_iter().collect();
    for batch in numbers.chunks(200) {
        for (n, key) in batch.iter().flat_map(|n| keys.iter().map(move |key| (*n, key))) {
            client.send(&["XADD", key, &format!("{n}-1"), "v", &value(n)]).await.expect("sent");
        }
        for n in batch.iter().flat_map(|n| keys.iter().map(move |_| n)) {
            let reply = tokio::time::timeout(PATIENCE, client.receive()).await.expect("in time");
            assert_eq!(show(&reply.expect("a reply")), format!("{n}-1"));
        }
    }
}

/// Checks that the stream has exactly these entries, once the replica has applied them.
async fn assert_entries(client: &mut Connection, key: &str, numbers: impl IntoIterator<Item = u64>) {
    let numbers: Vec<u64> = numbers.into_iter().collect();
    let (length, mut start) = (numbers.len().to_string(), "-".to_owned());
    weir_harness::testing::ask_until(client, &format!("XLEN {key}"), |reply| reply == length).await;
    for page in numbers.chunks(500) {
        let reply = read_here(client, &format!("XRANGE {key} {start} + COUNT 500")).await;
        let Value::Array(entries) = reply else { panic!("XRANGE {key} {start}: {}", show(&reply)) };
        assert_eq!(entries.len(), page.len());
        for (entry, n) in entries.iter().zip(page) {
            assert_eq!(show(entry), format!("[{n}-1, [v, {}]]", value(*n)));
            start = format!("({n}-1");
        }
    }
}

/// Waits until the node serves a read itself. A few seconds after a restart, a shard returns to its preferred leader, and
/// the previous leader redirects reads until it has heard two heartbeats.
async fn read_here(client: &mut Connection, command: &str) -> Value {
    let is_served = |reply: &Value| !matches!(reply, Value::Error(text) if text.starts_with(b"MOVED "));
    wait_for("the replica serves reads", async || Some(ask_value(client, command).await).filter(is_served))
        .await
}

async fn number(client: &mut Connection, command: &str) -> u64 {
    let reply = ask(client, command).await;
    reply.parse().unwrap_or_else(|_| panic!("{command}: {reply}"))
}

/// The sum of all series of a metric.
async fn total(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let (_, page) = http_get(cluster.port(node) + 20_000, "/metrics").await;
    let series = page.lines().filter_map(|line| line.strip_prefix(name));
    let values =
        series.filter(|rest| rest.starts_with(['{', ' '])).filter_map(|rest| rest.rsplit(' ').next());
    values.map(|value| value.parse::<f64>().expect("a number") as u64).sum()
}

async fn wait_metric(cluster: &Cluster, node: usize, name: &str, wanted: impl Fn(u64) -> bool) {
    let what = format!("{name} of node {node} is as expected");
    wait_until(&what, async || wanted(total(cluster, node, name).await)).await;
}

/// Waits until all but 1 MiB of so many entries are in the node's block files.
async fn wait_cold(cluster: &Cluster, node: usize, entries: u64) {
    wait_metric(cluster, node, "weir_data_disk_bytes", |bytes| bytes + MIB >= entries * VALUE_BYTES).await;
}

/// The node's block files with their sizes, oldest first within each group.
fn block_files(cluster: &Cluster, node: usize) -> Vec<(PathBuf, u64)> {
    let list =
        |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = list(cluster.data(node).join("groups")).flat_map(|group| list(group.join("blocks")));
    let mut files: Vec<_> =
        paths.filter_map(|path| Some((path.clone(), path.metadata().ok()?.len()))).collect();
    files.sort();
    files
}

fn block_file_bytes(cluster: &Cluster, node: usize) -> u64 {
    block_files(cluster, node).iter().map(|(_, bytes)| bytes).sum()
}

#[tokio::test]
async fn many_readers_of_a_backlog_do_not_evict_what_the_others_have_read_ahead() {
    const READERS: u64 = 10;
    const ENTRIES_EACH: u64 = 1500;
    let cluster = start(1, &format!("--shards 1 --maxmemory 16mb {SMALL_FILES}")).await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=30_000).await;
    let before = total(&cluster, 0, "weir_block_decompressed_bytes_total").await;
    for offset in (0..ENTRIES_EACH).step_by(50) {
        for reader in 0..READERS {
            let first = 1 + reader * ENTRIES_EACH + offset;
            let page = ask_value(&mut client, &format!("XRANGE s {first} + COUNT 50")).await;
            assert!(matches!(page, Value::Array(entries) if entries.len() == 50));
        }
    }
    let decompressed = total(&cluster, 0, "weir_block_decompressed_bytes_total").await - before;
    let delivered = READERS * ENTRIES_EACH * VALUE_BYTES;
    assert!((delivered / 2..3 * delivered).contains(&decompressed), "{decompressed} for {delivered} bytes");
}

#[tokio::test]
async fn a_backlog_of_five_times_maxmemory_is_reported_as_disk_and_survives_a_crash() -> Result<()> {
    let mut cluster = prepare(1, &format!("--shards 2 --maxmemory 2mb {SMALL_FILES}"));
    cluster.set_variable(0, "WEIR_TEST_DISK", "forgetful");
    cluster.start_all().await?;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=10_000).await;
    assert_entries(&mut client, "s", 1..=10_000).await;
    assert!(total(&cluster, 0, "weir_block_reads_total").await > 0);

    // After SAVE, no more blocks move.
    script(&mut client, "SAVE => OK").await;
    let disk = number(&mut client, "MEMORY USAGE s DISK").await;
    let (memory, files) = (number(&mut client, "MEMORY USAGE s").await, block_file_bytes(&cluster, 0));
    assert!((9_000_000..10_500_000).contains(&disk) && memory < MIB, "{disk} on disk, {memory} in memory");
    assert!((disk / 2..disk).contains(&files), "{files} bytes of files for {disk}");
    let info = ask(&mut connect(&cluster, 0).await, "INFO memory").await;
    let field = |name: &str| -> u64 {
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {info}"))
    };
    assert_eq!((field("used_disk_streams"), field("used_disk_block_files")), (disk, files));
    assert!(field("used_memory") <= 2 * MIB && field("used_memory_pinned") < MIB / 2, "{info}");
    assert!((1..2 * MIB).contains(&field("used_memory_stream_cache")), "{info}");
    assert!((MIB..2 * MIB).contains(&field("stream_cache_limit")), "{info}");
    for (name, expected) in [
        ("weir_data_disk_bytes", disk),
        ("weir_stream_disk_bytes", disk),
        ("weir_block_file_bytes", files),
        ("weir_block_written_bytes_total", files),
        ("weir_block_files", block_files(&cluster, 0).len() as u64),
    ] {
        assert_eq!(total(&cluster, 0, name).await, expected, "{name}");
    }
    let status = cluster.wait_healthy(0).await?;
    let resources = &status["nodes"][0]["resources"];
    assert!(resources["cold_bytes"] == disk && resources["block_file_bytes"] == files, "{resources}");
    assert!(cluster.weir(0, "status").await?.stdout.contains("STREAMS ON DISK"));
    assert_eq!(cluster.weir(0, "streams --json").await?.json()?["streams"][0]["disk_bytes"], disk);

    // Only the log has these.
    append(&mut client, &["s"], 10_001..=10_700).await;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    let mut client = plain(&cluster, 0).await;
    assert_entries(&mut client, "s", 1..=10_700).await;
    assert_eq!(total(&cluster, 0, "weir_block_damage_total").await, 0);

    // Other types stay in memory, so they still reach the limit.
    script(&mut client, "SETRANGE large 2500000 x => 2500001\n MEMORY USAGE large DISK => 0").await;
    assert!(ask(&mut client, "XADD s * v 1").await.starts_with("-OOM"));
    script(&mut client, "DEL large => 1\n MEMORY USAGE large DISK => nil").await;
    append(&mut client, &["s"], [10_701]).await;
    Ok(())
}
