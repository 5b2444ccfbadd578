//! Block files are written once, and give their space back.

use super::{MIB, append, assert_entries, block_file_bytes, block_files, number, start_limited, total};
use super::{local, start_uncached, wait_metric};
use anyhow::Result;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, plain, script, start, wait_until};

/// Takes snapshots, which release obsolete files, until the files are that small.
async fn wait_files_within(cluster: &Cluster, bytes: u64) {
    let mut client = plain(cluster, 0).await;
    wait_until("the block files shrink", async || {
        script(&mut client, "SAVE => OK").await;
        block_file_bytes(cluster, 0) <= bytes
    })
    .await;
}

#[tokio::test]
async fn save_writes_sealed_blocks_even_if_the_snapshot_is_current() {
    let cluster = start(1, "--shards 1 --plain-port {plain-port}").await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=600).await;
    script(&mut client, "SAVE => OK\n MEMORY USAGE s DISK => 0").await;
    // At this limit, a flush starts at 256 KiB of sealed blocks, and background eviction at 1 MiB.
    script(&mut client, "CONFIG SET maxmemory 4mb => OK\n SAVE => OK").await;
    assert!(number(&mut client, "MEMORY USAGE s DISK").await > 500_000);
}

#[tokio::test]
async fn sparse_files_are_compacted_and_trimmed_files_are_deleted() -> Result<()> {
    let mut cluster = start_limited(1, 1).await;
    let mut client = plain(&cluster, 0).await;
    // Every file has blocks of all three streams.
    append(&mut client, &["kept", "b", "c"], 1..=4000).await;
    script(&mut client, "SAVE => OK").await;
    let before = block_file_bytes(&cluster, 0);
    assert!(before > 7 * MIB, "{before}");
    assert_eq!(total(&cluster, 0, "weir_block_written_bytes_total").await, before);

    script(&mut client, "DEL b => 1\n XTRIM c MAXLEN 0 => 4000").await;
    wait_metric(&cluster, 0, "weir_block_compacted_bytes_total", |bytes| bytes > 0).await;
    wait_files_within(&cluster, before * 2 / 3).await;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    let mut client = plain(&cluster, 0).await;
    assert_entries(&mut client, "kept", 1..=4000).await;

    // No SAVE follows: the node frees the space by itself.
    script(&mut client, "XTRIM kept MAXLEN 0 => 4000").await;
    wait_until("all block files are deleted", async || block_files(&cluster, 0).is_empty()).await;
    Ok(())
}

#[tokio::test]
async fn retention_by_bytes_bounds_a_stream_and_its_files() -> Result<()> {
    let mut cluster = start_uncached().await?;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=3000).await;
    for (options, reason) in [
        ("RETAIN-BYTES -1", "RETAIN-BYTES must be between 0 and"),
        ("RETAIN-BYTES 1xb", "expected a size"),
        ("RETAIN-BYTES 9223372036854775808", "RETAIN-BYTES must be between 0 and"),
        ("RETAIN-BYTES 1 RETAIN-BYTES 2", "multiple times"),
        ("RETAIN-BYTES 1 RETAIN-MAXLEN -1", "RETAIN-MAXLEN must be between"),
        ("RETAIN-BYTES", "ERR"),
    ] {
        let reply = ask(&mut client, &format!("XCFGSET s {options}")).await;
        assert!(reply.starts_with("-ERR") && reply.contains(reason), "{options}: {reply}");
    }
    script(&mut client, "XCFGSET none RETAIN-BYTES 1 => -ERR no such key\n XLEN s => 3000").await;
    script(&mut client, "MEMORY USAGE s DISK DISK => -ERR syntax error").await;
    assert!(number(&mut client, "MEMORY USAGE s SAMPLES 0 DISK").await > 0);

    // The limit counts a few bytes per entry beyond its value, and keeps up to one block more.
    let about_500 = 490..=505;
    script(&mut client, "XCFGSET s RETAIN-BYTES 500000 => OK").await;
    assert!(about_500.contains(&number(&mut client, "XLEN s").await));
    wait_files_within(&cluster, 3 * MIB / 2).await;

    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    let mut client = plain(&cluster, 0).await;
    script(&mut client, "XCFGSET s RETAIN-MAXLEN 100000 => OK").await;
    assert!(ask(&mut client, "XINFO STREAM s").await.contains("retain-bytes, 500000"));
    append(&mut client, &["s"], 3001..=3600).await;
    let length = number(&mut client, "XLEN s").await;
    assert!(about_500.contains(&length), "{length}");

    script(&mut client, "XCFGSET s RETAIN-BYTES 0 => OK").await;
    assert!(!ask(&mut client, "XINFO STREAM s").await.contains("retain-bytes"));
    append(&mut client, &["s"], 3601..=3700).await;
    assert_entries(&mut client, "s", 3601 - length..=3700).await;

    // The newest entry always stays.
    script(&mut client, "XCFGSET s RETAIN-BYTES 1 => OK").await;
    assert!((1..=5).contains(&number(&mut client, "XLEN s").await));
    Ok(())
}

#[tokio::test]
async fn waiting_jobs_are_repacked_on_every_replica_and_a_drained_queue_leaves_no_files() -> Result<()> {
    // Files of the default size, so that all of the waste is far less than one file.
    let mut cluster = start(3, "--shards 1 --maxmemory 2mb --plain-port {plain-port}").await;
    let mut client = plain(&cluster, 0).await;
    append(&mut client, &["s"], 1..=3000).await;
    script(&mut client, "XGROUP CREATE s g 0 => OK\n XCFGSET s RETAIN-UNACKED yes => OK").await;
    while ask(&mut client, "XREADGROUP GROUP g c COUNT 200 STREAMS s >").await.contains("-1") {}
    let (waiting, finished): (Vec<u64>, Vec<u64>) = (1..=3000).partition(|n| n % 10 == 0);
    let ack = |numbers: &[u64]| numbers.iter().fold("XACK s g".to_owned(), |all, n| format!("{all} {n}-1"));
    assert_eq!(number(&mut client, &ack(&finished)).await, 2700);
    for node in 0..3 {
        wait_until("the files shrink", async || block_file_bytes(&cluster, node) <= 3 * 300_000).await;
    }
    cluster.kill(2).await?;
    cluster.start_node(2).await?;
    assert_entries(&mut local(&cluster, 2).await, "s", waiting.clone()).await;

    script(&mut client, "SAVE => OK").await;
    assert_eq!(number(&mut client, &ack(&waiting)).await, 300);
    wait_until("the files are deleted", async || block_file_bytes(&cluster, 0) < MIB / 8).await;
    Ok(())
}
