//! Replays with XGROUP REPLAY, and letters with error texts.

use super::{dead_letter, dlq, letter, list, replay, take};
use crate::listing::write;
use crate::upgrade::unpack;
use serde_json::json;
use weir_harness::connection::Connection;
use weir_harness::testing::{
    PLAIN, ask_until, assert_has, column, plain, prepare, run_weir, script, script_eventually, start,
};

const GROUP: &str = "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:dead";

/// Appends an entry, and waits until the group has given up on it with this action of XSETTLE.
async fn fail(c: &mut Connection, entry: &str, action: &str) {
    write(c, &format!("XADD s {entry}")).await;
    let receipt = take(c).await;
    write(c, &format!("XSETTLE s g {action} RECEIPTS 1 {receipt}")).await;
    script_eventually(c, "XPENDING s g - + 1 => []").await;
}

#[tokio::test]
async fn only_the_failed_group_gets_a_letter_whose_source_entry_is_gone() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, &format!("{GROUP}; XGROUP CREATE s other 0; XCFGSET s RETAIN-UNACKED yes")).await;
    fail(c, "1-0 n 1", "FATAL ERROR declined").await;
    fail(c, "2-0 n 2 dead-error own", "FATAL").await;
    fail(c, "3-0 n 3", "FATAL ERROR shared").await;
    write(c, "XREADGROUP GROUP other c NOACK STREAMS s >").await;
    script_eventually(c, "XLEN s => 0").await;

    assert_eq!(replay(&cluster, "{s}:dead --dry-run").await, json!({"retried": 3}));
    script(c, "XLEN {s}:dead => 3\nXPENDING s g - + 1 => []").await;
    assert_eq!(replay(&cluster, "{s}:dead --error shared --all-groups").await, json!({"all-groups": 1}));
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 2}));
    script(
        c,
        "XLEN {s}:dead => 0
         XREADGROUP GROUP other c STREAMS s > => [[s, [[?-?, [n, 3]]]]]
         XREADGROUP GROUP g c STREAMS s > => [[s, [[1-0, [n, 1]], [2-0, [n, 2, dead-error, own]], [?-?, [n, 3]]]]]",
    )
    .await;

    let export = format!("export {}/out.rdb --json", cluster.dir.path().display());
    let output = run_weir(&cluster, 0, &export, 0).await;
    assert_has(&output.stderr, "replayed dead letters");
    assert_has(&column(&output.json().unwrap()["not_carried"], "kind").to_string(), "replayed-entries");
}

#[tokio::test]
async fn a_replay_outlasts_a_trim_but_never_takes_a_reused_id() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "s", "{s}:dead", 1).await;
    write(c, "XADD s 2-0 n reused; XGROUP SETID s g $; XGROUP CREATE s other $").await;
    for id in ["0-0", "1-0", "2-0", "3-0"] {
        write(c, &letter("{s}:dead", "s", "g", id)).await;
    }
    write(c, &letter("{s}:dead", "s", "g", "0-1").replace("nack", "declined")).await;
    assert_eq!(
        replay(&cluster, "{s}:dead").await,
        json!({"retried": 1, "pending": 1, "entry-gone": 3, "no-policy": 1})
    );
    script(c, "XTRIM s MAXLEN 0 => 2\nXREADGROUP GROUP g c STREAMS s > => [[s, [[1-0, [n, 1]]]]]").await;
}

#[tokio::test]
async fn above_maxmemory_letters_are_retried_but_an_append_waits() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, GROUP).await;
    fail(c, "1-0 n 1", "FATAL ERROR kept").await;
    fail(c, "2-0 n 2", "FATAL ERROR deleted").await;
    write(c, "XDEL s 2-0; CONFIG SET maxmemory 1").await;
    ask_until(c, "SET probe 1", |reply| reply.starts_with("-OOM")).await;
    assert_eq!(replay(&cluster, "{s}:dead --error kept").await, json!({"retried": 1}));
    let append = "replay {s}:dead --all-groups --timeout 0 --yes";
    assert_has(&dlq(&cluster, append, 1).await, "waiting for room under maxmemory");
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 1}));
    script(c, "XLEN {s}:dead => 0\nXPENDING s g - + 9 => [[1-0, , -1, 0], [2-0, , -1, 0]]").await;
}

#[tokio::test]
async fn below_level_8_a_letter_needs_its_source_entry() {
    let mut cluster = prepare(1, PLAIN);
    unpack(7, cluster.dir.path()).unwrap();
    cluster.start_node(0).await.unwrap();
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "{s}:old", "{s}:dead", 2).await;
    write(c, "XGROUP CREATE {s}:old other $; XDEL {s}:old 2-0").await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 1, "entry-gone": 1}));
    cluster.operate(0, "upgrade finalize").await.unwrap();
    script_eventually(c, "XSETTLE {s}:old g DONE RECEIPTS 1 1-0:1 => [stale]").await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 1}));
}

#[tokio::test]
async fn letters_show_their_error_and_are_selected_by_it_and_by_key() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, &format!("{GROUP} KEYFIELD k")).await;
    fail(c, "1-0 k a", "FATAL ERROR card-declined").await;
    fail(c, "2-0 k b k a", "FATAL ERROR declined\x1b[2J").await;
    fail(c, "3-0 k a", "FATAL").await;
    write(c, &letter("{s}:dead", "missing", "g", "4-0").replace("n 0", "k a")).await;
    for (filter, expected) in [
        ("--key a", json!(["1-0", "3-0"])),
        ("--error declined", json!(["1-0", "2-0"])),
        ("--key a --error declined", json!(["1-0"])),
        ("--key a --error fatal", json!(["1-0", "3-0"])),
    ] {
        let letters = list(&cluster, &format!("{{s}}:dead {filter}")).await;
        assert_eq!(column(&letters.into(), "source_id"), expected, "{filter}");
    }
    let first = list(&cluster, "--key a").await.remove(0);
    assert_eq!((&first["error"], column(&first["fields"], "name")), (&json!("card-declined"), json!(["k"])));
    assert_has(&dlq(&cluster, "list {s}:dead", 0).await, r"fatal: declined\x1b[2J");

    // A dead-letter stream may have one of its own.
    write(c, "XGROUP CREATE {s}:dead g 0; XGROUP POLICY {s}:dead g DEADLETTER {s}:final").await;
    assert_has(&dlq(&cluster, "list {s}:dead --id 1-1", 0).await, "No dead letters match");
    assert_has(&dlq(&cluster, "list {s}:dead --key z", 0).await, "without a key field: 1");
    assert_has(&dlq(&cluster, "purge {s}:dead --error= --yes", 1).await, "--error is empty");
    assert_has(&dlq(&cluster, "purge {s}:dead --key b --yes", 0).await, "Deleted 1 dead letter ");
}

#[tokio::test]
async fn a_retry_outlasts_a_trim_with_all_groups_too() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    dead_letter(c, "s", "{s}:dead", 1).await;
    assert_eq!(replay(&cluster, "{s}:dead --all-groups").await, json!({"retried": 1}));
    script(c, "XTRIM s MAXLEN 0 => 1\nXREADGROUP GROUP g c STREAMS s > => [[s, [[1-0, [n, 1]]]]]").await;
}

#[tokio::test]
async fn an_import_names_the_streams_whose_jobs_must_be_claimed() {
    let (cluster, empty) = (start(1, PLAIN).await, start(1, PLAIN).await);
    let c = &mut plain(&cluster, 0).await;
    write(c, &format!("{GROUP} KEYFIELD k; XADD s 1-0 k a; XADD s 2-0 k a; XADD s 3-0 k b")).await;
    // The second job that is taken overtakes 2-0.
    for is_overtaken in [false, true] {
        take(c).await;
        let file = format!("{}/{is_overtaken}.rdb", cluster.dir.path().display());
        run_weir(&cluster, 0, &format!("export {file}"), 0).await;
        let output = run_weir(&empty, 0, &format!("import {file} --dry-run --json"), 0).await;
        assert_eq!(output.stdout.contains("XAUTOCLAIM"), is_overtaken, "{output}");
    }
}

#[tokio::test]
async fn a_letter_stays_until_its_callback_has_finished() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, &format!("{GROUP}; XADD s MAXLEN 0 9-0 n 0")).await;
    for n in 1..=5 {
        write(c, &letter("{s}:dead", "s", "g", &format!("{n}-0")).replace('*', &n.to_string())).await;
    }
    for group in ["on-dead:g", "on-dead:other", "audit"] {
        write(c, &format!("XGROUP CREATE {{s}}:dead {group} 0")).await;
    }
    // Two calls have finished, one will be retried, one is running, and one waits.
    write(c, "XREADGROUP GROUP on-dead:g c COUNT 4 STREAMS {s}:dead >").await;
    write(c, "XACK {s}:dead on-dead:g 1-0 2-0; XNACK {s}:dead on-dead:g FAIL IDS 1 3-0").await;

    assert_has(&dlq(&cluster, "purge {s}:dead --all --dry-run", 1).await, "Would delete 2 dead letters");
    let purged = dlq(&cluster, "purge {s}:dead --id 2-0,3-0,4-0,5-0 --yes", 1).await;
    assert_has(&purged, "Deleted 1 dead letter ");
    assert_has(&purged, "on_dead_job");
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"retried": 1, "callback-unfinished": 3}));
    assert_eq!(replay(&cluster, "{s}:dead --id 5-0 --force").await, json!({"retried": 1}));
    assert_has(&dlq(&cluster, "purge {s}:dead --all --yes --force", 0).await, "Deleted 2 dead letters");
}
