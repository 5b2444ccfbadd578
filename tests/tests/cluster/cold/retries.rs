//! Retries, dead letters, keys and `RETAIN-UNACKED` of entries that are in block files.

use super::{SMALL_FILES, append, total, value, wait_cold};
use anyhow::Result;
use weir_harness::testing::{ask, plain, prepare, script, script_eventually};

const ENTRIES: u64 = 2000;
const FAILING: u64 = 300;

#[tokio::test]
async fn cold_entries_are_delivered_again_dead_lettered_and_indexed_with_their_fields() -> Result<()> {
    let mut cluster = prepare(3, &format!("--shards 1 {SMALL_FILES}"));
    (0..3).for_each(|node| cluster.set_variable(node, "WEIR_TEST_CACHE", "0"));
    cluster.start_all().await?;
    let client = &mut plain(&cluster, 0).await;
    append(client, &["s"], 1..=ENTRIES).await;
    for node in 0..3 {
        wait_cold(&cluster, node, ENTRIES).await;
    }
    script(client, "XGROUP CREATE s g 0 => OK\nXCFGSET s RETAIN-UNACKED yes => OK").await;
    let read = format!("XREADGROUP GROUP g ann COUNT {FAILING} STREAMS s >");
    let first = ask(client, &read).await;
    let retry = format!(
        "XGROUP POLICY s g MAXDELIVER 2 DEADLETTER {{s}}:dead => OK\nXGROUP DELCONSUMER s g ann => {FAILING}"
    );
    script(client, &retry).await;
    assert!(ask(client, &read).await == first, "the retries differ from the first deliveries");

    script(client, "XGROUP POLICY s g ACKWAIT 1 => OK").await;
    script_eventually(client, &format!("XLEN {{s}}:dead => {FAILING}\nXLEN s => {}", ENTRIES - FAILING))
        .await;
    let letters = ask(client, "XRANGE {s}:dead - +").await;
    for n in 1..=FAILING {
        let fields =
            format!("[v, {}, dead-stream, s, dead-group, g, dead-id, {n}-1, dead-deliveries, 2,", value(n));
        assert!(letters.contains(&fields), "no dead letter for {n}-1");
    }

    // Each value is a key. The first entry that is left is paused, so the next one passes it.
    let (paused, next) = (FAILING + 1, FAILING + 2);
    let keys = format!(
        "XGROUP POLICY s g ACKWAIT 1h KEYFIELD v => OK
         XGROUP PAUSE s g KEY {} => OK
         XREADGROUP GROUP g ann COUNT 1 BLOCK 20000 STREAMS s > => [[s, [[{next}-1, [v, {}]]]]]",
        value(paused),
        value(next)
    );
    script(client, &keys).await;
    cluster.operate(0, "verify").await?;
    for node in 0..3 {
        assert_eq!(total(&cluster, node, "weir_dead_letter_failures_total").await, 0);
    }
    Ok(())
}
