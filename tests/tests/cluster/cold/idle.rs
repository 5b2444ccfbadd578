//! Many small streams, whose newest blocks together exceed `maxmemory`.

use super::*;
use weir_harness::testing::{metric, run_weir};

const STREAMS: u64 = 800;

#[tokio::test]
async fn small_streams_outgrow_memory_and_survive_a_replacement() -> Result<()> {
    let mut cluster = start_limited(3, 1).await;
    let names = Vec::from_iter((0..STREAMS).map(|number| format!("s{number}")));
    let keys = Vec::from_iter(names.iter().map(String::as_str));
    let mut client = plain(&cluster, 0).await;
    // Each stream gets one entry per round, so all its blocks but the first come from merges.
    for number in 1..=5 {
        for some in keys.chunks(200) {
            append(&mut client, some, [number]).await;
        }
    }
    assert!(metric(&cluster, 0, "weir_data_pinned_bytes", &[]).await < Some(2.0 * MIB as f64));
    // A merge is skipped if an append overtakes it, so single streams may have more blocks.
    let mut blocks = 0;
    for key in &keys[..100] {
        let info = ask(&mut client, &format!("XINFO STREAM {key}")).await;
        blocks +=
            info.split(", ").skip_while(|word| *word != "radix-tree-keys").nth(1).unwrap().parse::<u64>()?;
    }
    assert!(blocks < 400, "100 streams of 5 entries have {blocks} blocks");

    cluster.kill(2).await?;
    cluster.wipe(2)?;
    cluster.set_arguments(2, "--replace");
    cluster.start_node(2).await?;
    cluster.wait_healthy(0).await?;
    run_weir(&cluster, 0, "verify", 0).await;
    cluster.kill(0).await?;
    let mut client = plain(&cluster, 2).await;
    for key in keys.iter().step_by(20) {
        assert_entries(&mut client, key, 1..=5).await;
    }
    Ok(())
}

#[tokio::test]
async fn many_shards_keep_no_more_log_than_three() {
    let cluster = start(1, "--shards 24 --snapshot-log-bytes 1mb --plain-port {plain-port}").await;
    let mut client = connect(&cluster, 0).await;
    // Each shard gets about half of its own threshold.
    for round in 0..12 {
        for key in 0..96 {
            let set = format!("SET key{key} {}", value(round).repeat(10));
            assert_eq!(ask(&mut client, &set).await, "OK");
        }
    }
    wait_until("the logs are compacted", async || {
        metric(&cluster, 0, "weir_wal_live_bytes", &[]).await.expect("a metric") < 5.0 * MIB as f64
    })
    .await;
}
