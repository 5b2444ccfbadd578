//! Groups with keys, rates and pauses.

use super::{cases, doctor, found_on, run_all};
use weir_harness::testing::{PLAIN, ask, ask_until, assert_has, plain, start, wait_for};

#[tokio::test]
async fn a_held_backlog_is_reported_by_its_cause_only() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    const READ: &str = "XREADGROUP GROUP g c COUNT 1 STREAMS $ >";
    const FATAL: &str = "XNACK $ g FATAL IDS 1 1700000000001-0";
    let groups: [(&str, &str, &[&str]); 10] = [
        ("busy", "KEYFIELD k", &[READ]),
        ("rate", "RATE 1 1h", &[READ]),
        ("keyrate", "KEYFIELD k KEYRATE 1 1h", &[READ, "XACK $ g 1700000000001-0"]),
        ("paused", "", &[READ, "XGROUP PAUSE $ g"]),
        ("timed", "", &["XGROUP PAUSE $ g FOR 1h"]),
        ("key", "KEYFIELD k", &["XGROUP PAUSE $ g KEY a"]),
        ("dead", "KEYFIELD k ONDEAD PAUSE DEADLETTER {dead}:d", &[READ, FATAL]),
        ("exhausted", "KEYFIELD k", &[READ, FATAL]),
        ("unread", "KEYFIELD k", &[]),
        ("slow", "KEYFIELD n", &[READ]),
    ];
    for (key, options, steps) in groups {
        let policy = format!("XGROUP POLICY {key} g ACKWAIT 1h {options}");
        run_all(c, [&format!("XGROUP CREATE {key} g 0 MKSTREAM"), policy.trim_end()]).await;
        run_all(c, (1..=120).map(|n| format!("XADD {key} 1700000000{n:03} k a n {n}"))).await;
        run_all(c, steps.iter().map(|step| step.replace('$', key))).await;
    }
    ask_until(c, "XLEN {dead}:d", |length| length == "1").await;
    let causes = [
        "dead-letter-keys dead",
        "dead-letters dead",
        "exhausted-entries exhausted",
        "exhausted-keys exhausted",
        "no-consumers unread",
        "paused-group paused",
        "paused-group timed",
        "paused-keys key",
        "growing-backlog slow",
    ];
    // With the second threshold, the consumers without a lease are silent, as if they were blocked.
    for flags in ["", "--stale-after 1ms"] {
        let report = doctor(&cluster, flags).await;
        assert_eq!(found_on(&report, "stream"), causes.into_iter().map(String::from).collect());
        let severities = Vec::from_iter(cases(&report, "paused-group").iter().map(|case| &case["severity"]));
        assert_eq!(severities, ["warning", "note"]);
    }
}

#[tokio::test]
async fn an_index_without_memory_is_reported_and_hides_no_other_finding() {
    let cluster = start(1, &format!("{PLAIN} --maxmemory 1mb")).await;
    let c = &mut plain(&cluster, 0).await;
    // Each key has a second entry, which keeps it in the index.
    run_all(c, (1..=32_000).map(|n| format!("XADD s {n} k {:0120} p 5", n / 2))).await;
    run_all(c, ["XGROUP CREATE s rated 0", "XGROUP POLICY s rated ACKWAIT 1h KEYFIELD k KEYRATE 1 1h"]).await;
    let read = "XREADGROUP GROUP rated c NOACK BLOCK 200 STREAMS s >";
    ask_until(c, read, |reply| !reply.contains("[k, ")).await;
    run_all(c, (0..200).map(|n| format!("XGROUP CREATE other g{n} 0 MKSTREAM"))).await;
    run_all(c, ["XGROUP CREATE s unread 0", "XGROUP POLICY s unread ACKWAIT 1h PRIORITYFIELD p"]).await;
    let report = wait_for("the index is stalled", async || {
        run_all(&mut plain(&cluster, 0).await, [read]).await;
        let report = doctor(&cluster, "").await;
        let found = found_on(&report, "group");
        (found.contains("stalled-index rated") && found.contains("no-consumers unread")).then_some(report)
    })
    .await;
    assert_has(
        cases(&report, "stalled-index")[0]["remedy"].as_str().unwrap(),
        "XGROUP POLICY s rated KEYRATE",
    );
    assert_has(cases(&report, "huge-stream")[0]["remedy"].as_str().unwrap(), "XTRIM s MAXLEN n ACKED");
    assert_has(&cluster.weir(0, "keys s rated").await.unwrap().to_string(), "stalled for lack of memory");
    assert!(!ask(c, "XINFO FLOW s unread").await.contains("queued, 32000"));

    run_all(c, ["XGROUP POLICY s rated KEYRATE 1 1"]).await;
    ask_until(c, read, |reply| reply.contains("[k, ")).await;
}
