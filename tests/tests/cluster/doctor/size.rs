//! `weir size`.

use super::{doctor, found_on, run_all};
use serde_json::{Value, json};
use weir_harness::connection::{Connection, words};
use weir_harness::operator::{Output, Running};
use weir_harness::process::weir_binary;
use weir_harness::testing::{ask, connect, start};

async fn run(flags: &str) -> Output {
    Running::spawn(&weir_binary().unwrap(), &words(&format!("size {flags}")), &[])
        .unwrap()
        .finish()
        .await
        .unwrap()
}

async fn size(flags: &str) -> Value {
    run(&format!("{flags} --json")).await.json().unwrap()
}

/// The size of the data, in memory and on disk.
async fn data_bytes(connection: &mut Connection) -> f64 {
    let info = ask(connection, "INFO memory").await;
    let field =
        |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok()).unwrap();
    field("used_memory_dataset:") - field("used_memory_stream_cache:") + field("used_disk_streams:")
}

#[tokio::test]
async fn the_prediction_matches_a_real_node() {
    let cluster = start(1, "").await;
    let connection = &mut connect(&cluster, 0).await;
    // Extrapolated from a sample, extrapolated with large entries, and simulated in full.
    for (rate, fields, value_bytes, streams, groups, pending) in
        [(25_000, 5, 10, 1, 2, 30_000), (1500, 1, 9000, 1, 1, 10), (250, 2, 100, 10, 3, 100)]
    {
        let flags = format!(
            "--rate {rate} --outage 1s --fields {fields} --entry-bytes {} --streams {streams} --groups {groups} \
             --pending {pending} --replicas 1",
            fields * value_bytes
        );
        let (sizing, maxlen) = (size(&flags).await, 2 * rate);
        assert_eq!(sizing["maxlen"], maxlen);
        let maxmemory = format!("CONFIG SET maxmemory {}", sizing["maxmemory_bytes"]);
        run_all(connection, ["FLUSHALL SYNC", &maxmemory]).await;
        let before = data_bytes(connection).await;
        let entry: String = (0..fields).map(|n| format!(" name{n} {}", "v".repeat(value_bytes))).collect();
        for stream in 0..streams {
            let key = format!("s{stream}");
            run_all(connection, (0..groups).map(|n| format!("XGROUP CREATE {key} g{n} 0 MKSTREAM"))).await;
            run_all(connection, [format!("XCFGSET {key} RETAIN-MAXLEN {maxlen}")]).await;
            run_all(connection, std::iter::repeat_n(format!("XADD {key} *{entry}"), maxlen + 120)).await;
            let count = pending.min(100);
            let reads = (0..groups).map(|n| format!("XREADGROUP GROUP g{n} c COUNT {count} STREAMS {key} >"));
            run_all(connection, reads.cycle().take(groups * pending / count)).await;
        }
        let ratio = sizing["node_data_bytes"].as_f64().unwrap() / (data_bytes(connection).await - before);
        println!("{flags}: predicted / used = {ratio:.3}");
        assert!((0.95..1.15).contains(&ratio), "{flags}: predicted {ratio} times the real size");
        assert!(found_on(&doctor(&cluster, "").await, "stream").is_empty());
    }
}

#[tokio::test]
async fn nodes_share_many_streams_but_not_one() {
    let bytes = |sizing: &Value, field: &str| sizing[field].as_u64().unwrap();
    let one = size("--rate 0.1 --entry-bytes 1kb --outage 1d --safety 1.5 --nodes 30").await;
    assert_eq!((&one["maxlen"], &one["node_data_bytes"]), (&json!(12_960), &one["total_bytes"]));

    let many = size("--rate 10 --entry-bytes 100 --outage 1h --streams 10000 --nodes 30").await;
    let percent = |field| 100 * bytes(&many, field) / bytes(&many, "total_bytes");
    assert_eq!((percent("node_data_bytes"), percent("node_takeover_bytes")), (10, 21));
    let maxmemory = bytes(&many, "maxmemory_bytes");
    assert!(
        bytes(&many, "node_pinned_bytes") < maxmemory && maxmemory * 5 <= bytes(&many, "memory_bytes") * 4
    );
}

#[tokio::test]
async fn a_long_backlog_needs_disk_rather_than_memory() {
    let sizing = size("--rate 1000 --entry-bytes 1kb --outage 1d").await;
    let bytes = |field: &str| sizing[field].as_u64().unwrap();
    assert!(bytes("memory_bytes") < bytes("node_data_bytes") / 20, "{sizing}");
    assert!((2..3).contains(&(bytes("volume_bytes") / bytes("node_data_bytes"))), "{sizing}");
}

#[tokio::test]
async fn impossible_input_is_refused() {
    for (flags, message) in [
        ("--rate NaN --entry-bytes 1 --outage 1s", "expected a number"),
        ("--rate 1 --entry-bytes 1gb --outage 1s", "expected a size"),
        ("--rate 1 --entry-bytes 1 --outage 0", "longer than 0"),
        ("--rate 1 --entry-bytes 1 --outage 1s --nodes 2", "need at least 3 nodes"),
        ("--rate 1e300 --entry-bytes 1 --outage 1s", "exceed 8 PiB"),
    ] {
        let output = run(flags).await;
        assert!(!output.success() && output.stderr.contains(message), "{flags}: {output}");
    }
}
