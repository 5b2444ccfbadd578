//! Queues that fail, lose jobs or do not start them, in the doctor, the metrics and the status.

use super::streams::{LONG_AGO_MS, set};
use super::{cases, doctor, found_on, run_all};
use crate::metrics::exposition::Page;
use serde_json::Value;
use std::cell::Cell;
use std::time::Duration;
use weir_harness::connection::Connection;
use weir_harness::testing::{PLAIN, ask, ask_until, ask_value, assert_has, call, plain, start};

/// Creates a queue as the libraries do, with `count` old jobs that have these further `fields`.
async fn queue(c: &mut Connection, key: &str, options: &str, count: u64, fields: &str) {
    let policy =
        format!("ACKWAIT 1h KEYFIELD key PRIORITYFIELD priority DEADLETTER {{{key}}}:dead {options}");
    run_all(c, [format!("XGROUP CREATE {key} g 0 MKSTREAM"), format!("XGROUP POLICY {key} g {policy}")])
        .await;
    run_all(c, [format!("XCFGSET {key} RETAIN-UNACKED yes")]).await;
    run_all(c, (1..=count).map(|n| format!("XADD {key} {LONG_AGO_MS}-{n} data {n} {fields}"))).await;
}

async fn fail(c: &mut Connection, key: &str, count: u64) {
    run_all(c, [format!("XREADGROUP GROUP g c COUNT {count} STREAMS {key} >")]).await;
    run_all(c, (1..=count).map(|n| format!("XNACK {key} g FAIL IDS 1 {LONG_AGO_MS}-{n}"))).await;
}

#[tokio::test]
async fn each_kind_of_trouble_is_reported_until_it_is_repaired() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    for (key, options, count, fields, failed) in [
        ("dead", "MAXDELIVER 1", 20, "", 20),
        ("blocked", "MAXDELIVER 1 ONDEAD PAUSE", 5, "key a", 1),
        ("failing", "BACKOFF 1h", 20, "", 20),
        ("healthy", "BACKOFF 1h", 1, "", 1),
        ("deserted", "", 2, "", 2),
    ] {
        queue(c, key, options, count, fields).await;
        fail(c, key, failed).await;
    }
    for (key, options, fields) in
        [("keyless", "", ""), ("wide", "PERKEY 50", "key a"), ("lossy", "", "key a")]
    {
        queue(c, key, options, 250, fields).await;
        run_all(c, [format!("XREADGROUP GROUP g c COUNT 1 STREAMS {key} >")]).await;
    }
    queue(c, "new", "", 3, "").await;
    run_all(c, ["XGROUP DESTROY new g", "XGROUP DELCONSUMER deserted g c", "XCFGSET lossy RETAIN-MAXLEN 10"])
        .await;
    ask_until(c, "XLEN {dead}:dead", |length| length == "20").await;
    ask_until(c, "XLEN {blocked}:dead", |length| length == "1").await;

    let report = doctor(&cluster, "").await;
    let lasting =
        ["growing-backlog keyless", "growing-backlog wide", "lost-jobs lossy", "no-consumers deserted"];
    let repaired = [
        "dead-letters dead",
        "dead-letters blocked",
        "dead-letter-keys blocked",
        "failing-jobs failing",
        "no-group new",
    ];
    assert_eq!(found_on(&report, "stream"), set(&[&lasting[..], &repaired].concat()), "{report:#}");
    assert_eq!(cases(&report, "dead-letters")[0]["severity"], "warning");
    assert_eq!(cases(&report, "lost-jobs")[0]["severity"], "critical");
    run_all(c, ["XGROUP CREATE {dead}:dead on-dead:g 0"]).await;
    let page = Page::scrape(&cluster, 0).await;
    let of = |name: &str, stream| page.value(&format!("weir_group_{name}"), &[("stream", stream)]);
    let ready =
        ["new", "keyless", "wide", "deserted", "failing", "blocked"].map(|key| of("ready_entries", key));
    assert_eq!(ready, [3.0, 249.0, 49.0, 2.0, 0.0, 0.0]);
    assert_eq!(["new", "wide", "dead"].map(|key| of("wanted_slots", key)), [3.0, 50.0, 20.0]);
    assert_eq!((of("backlog", "new"), of("blocking_dead_letters", "blocked")), (3.0, 1.0));
    assert_eq!(of("lost_total", "lossy") + of("backlog", "lossy"), 250.0);
    let listed = |reply: String| serde_json::from_str::<Value>(&reply).unwrap();
    assert_eq!(listed(ask(c, "WEIR STREAMS KEY new").await)["streams"][0]["backlog"], 3);
    assert_eq!(listed(ask(c, "WEIR STREAMS KEY dead").await)["work"][0]["dead_lettered"], 20);

    run_all(c, (1..=20).map(|n| format!("XGROUP REPLAY dead g {LONG_AGO_MS}-{n} data {n}"))).await;
    run_all(c, (1..=20).map(|n| format!("XACK failing g {LONG_AGO_MS}-{n}"))).await;
    run_all(c, ["DEL {dead}:dead", "DEL {blocked}:dead", "XGROUP RESUME blocked g KEY a"]).await;
    run_all(c, ["XGROUP CREATE new g 0", "XREADGROUP GROUP g c STREAMS new >"]).await;
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&lasting));
    let page = Page::scrape(&cluster, 0).await;
    let replay = ["pending_trimmed", "failing_entries", "ready_entries"]
        .map(|name| page.value(&format!("weir_group_{name}"), &[("stream", "dead")]));
    assert_eq!(replay, [0.0, 0.0, 20.0]);
}

#[tokio::test]
async fn a_job_behind_postponed_ones_is_reported_until_it_starts() {
    const POSTPONE: &str = "local job = redis.call('XTAKE', KEYS[1], 'g', 'c')[1] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'SILENT', 'DELAY', 0, 'RECEIPTS', 1, job[4])";
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    queue(c, "q", "", 2, "").await;
    let is_done = Cell::new(false);
    let postpone = async {
        while !is_done.get() {
            assert_eq!(call(c, &["EVAL", POSTPONE, "1", "q"]).await, "[ok]");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let check = async {
        ask_until(&mut plain(&cluster, 0).await, "XINFO POLICY q g", |all| !all.contains("redelivered, 0"))
            .await;
        let report = doctor(&cluster, "").await;
        is_done.set(true);
        report
    };
    let (_, report) = tokio::join!(postpone, check);
    assert_eq!(found_on(&report, "stream"), set(&["starved-jobs q"]), "{report:#}");
    run_all(c, ["XTAKE q g c COUNT 2"]).await;
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&[]));
}

#[tokio::test]
async fn unknown_tasks_are_named_among_many_failed_jobs() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    queue(c, "q", "BACKOFF 1h", 62, "").await;
    fail(c, "q", 60).await;
    run_all(c, ["XADD q * data new"]).await;
    for error in ["UnknownTask: resize", "UnknownTask: resize", "UnknownTask: mail"] {
        let jobs = ask_value(c, "XTAKE q g c").await;
        let receipt = jobs.array().unwrap()[0].array().unwrap()[3].bytes().unwrap();
        let receipt = std::str::from_utf8(receipt).unwrap();
        let settle =
            ["XSETTLE", "q", "g", "SILENT", "DELAY", "3600000", "ERROR", error, "RECEIPTS", "1", receipt];
        assert_eq!(call(c, &settle).await, "[ok]");
    }
    let report = doctor(&cluster, "").await;
    let [case] = cases(&report, "unknown-tasks") else { panic!("{report:#}") };
    assert_eq!(case["severity"], "warning");
    assert_has(case["evidence"].as_str().unwrap(), "of mail (at least 1), resize (at least 2)");
    assert_has(case["remedy"].as_str().unwrap(), "`weir ack STREAM GROUP ID --db N`");
    let page = Page::scrape(&cluster, 0).await;
    assert_eq!(page.value("weir_group_unknown_task_entries", &[("stream", "q")]), 3.0);

    run_all(c, (1..=62).map(|n| format!("XACK q g {LONG_AGO_MS}-{n}"))).await;
    assert_eq!(cases(&doctor(&cluster, "").await, "unknown-tasks")[0]["severity"], "note");
}

#[tokio::test]
async fn a_callback_group_neither_hides_dead_letters_nor_adds_findings() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    queue(c, "q", "MAXDELIVER 1", 1, "").await;
    for group in ["g", "other"] {
        let policy = format!("ACKWAIT 1h DEADLETTER {{q}}:dead:dead FILTER dead-group 1 {group}");
        run_all(c, [format!("XGROUP CREATE {{q}}:dead on-dead:{group} 0 MKSTREAM")]).await;
        run_all(c, [format!("XGROUP POLICY {{q}}:dead on-dead:{group} {policy}")]).await;
    }
    fail(c, "q", 1).await;
    ask_until(c, "XREADGROUP GROUP on-dead:g c NOACK STREAMS {q}:dead >", |reply| reply.contains("dead-id"))
        .await;
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&["dead-letters q"]));

    for command in ["dlq replay {q}:dead --yes", "dlq list {q}:dead", "dlq replay {q}:dead --yes"] {
        let output = cluster.weir(0, command).await.unwrap();
        assert_eq!(output.code, Some(0), "{output}");
    }
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&[]));
}

#[tokio::test]
async fn status_fails_while_a_node_refuses_writes() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    run_all(c, ["SETRANGE large 3000000 x", "CONFIG SET maxmemory 1mb"]).await;
    assert_has(&ask(c, "SET a 1").await, "OOM");
    for (command, code) in [("status --wait", 0), ("status", 1)] {
        let output = cluster.weir(0, command).await.unwrap();
        assert_eq!(output.code, Some(code), "{output}");
        assert_has(&output.stdout, "is out of memory");
    }
    assert_eq!(cases(&doctor(&cluster, "").await, "out-of-memory")[0]["severity"], "critical");
    run_all(c, ["DEL large"]).await;
    assert_eq!(cluster.weir(0, "status").await.unwrap().code, Some(0));
}
