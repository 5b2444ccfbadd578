//! A replay into a stream with `RETAIN` bounds loses neither letters nor jobs.

use super::{dead_letter, deny_group_replay, letter, replay};
use crate::listing::write;
use serde_json::json;
use std::ops::Range;
use weir_harness::connection::Connection;
use weir_harness::testing::{PLAIN, ask, plain, script, start};

const JOB: &str = "XADD s * n 0";

/// Runs an XADD of `n 0` for each number, with that number and 1 KB of padding.
async fn add(c: &mut Connection, xadd: &str, numbers: Range<usize>) {
    let padding = "x".repeat(1000);
    let commands = numbers.map(|n| xadd.replace(" n 0", &format!(" n {n} padding {padding}")));
    write(c, &Vec::from_iter(commands).join(";")).await;
}

async fn numbers(c: &mut Connection, read: &str) -> Vec<usize> {
    let reply = ask(c, read).await;
    reply.split("[n, ").skip(1).map(|rest| rest.split([',', ']']).next().unwrap().parse().unwrap()).collect()
}

async fn drain(c: &mut Connection) -> Vec<usize> {
    numbers(c, "XREADGROUP GROUP g c NOACK STREAMS s >").await
}

#[tokio::test]
async fn letters_that_do_not_fit_stay_until_the_group_has_caught_up() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    for (bound, finished, room) in [
        ("RETAIN-BYTES 200000", 1, 165..=180),
        ("RETAIN-BYTES 600000", 700, 530..=580),
        ("RETAIN-BYTES 600000 RETAIN-UNACKED yes", 5, 530..=580),
        ("RETAIN-MAXLEN 600", 700, 580..=580),
    ] {
        write(c, &format!("FLUSHALL; XGROUP CREATE s g 0 MKSTREAM; XCFGSET s {bound}")).await;
        add(c, JOB, 0..finished).await;
        drain(c).await;
        add(c, JOB, 0..20).await;
        add(c, &letter("{s}:dead", "s", "g", "1-0"), 20..1020).await;
        // Moves the entries to block files.
        write(c, "SAVE").await;
        for arguments in ["{s}:dead --dry-run", "{s}:dead"] {
            let outcomes = replay(&cluster, arguments).await;
            let appended = outcomes["appended"].as_u64().unwrap();
            assert!(room.contains(&appended), "{bound}, {arguments}: {outcomes}");
            assert_eq!(outcomes["stream-full"], 1000 - appended);
        }
        let mut received = drain(c).await;
        while ask(c, "XLEN {s}:dead").await != "0" {
            assert!(replay(&cluster, "{s}:dead").await["appended"].is_u64(), "{bound}: no progress");
            received.extend(drain(c).await);
        }
        assert_eq!(received, Vec::from_iter(0..1020), "{bound}");
    }
}

#[tokio::test]
async fn an_append_spares_old_pending_entries_and_the_backlog_of_other_groups() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    let hold = "XREADGROUP GROUP g slow COUNT 1 STREAMS s >";
    // Deleted entries take room until their whole block is gone.
    let deleted: String = (2..60).filter(|n| n % 4 > 0).map(|n| format!(" 1-{n}")).collect();
    for bound in ["RETAIN-BYTES 100000", "RETAIN-MAXLEN 100"] {
        for unfinished in [hold, "XGROUP CREATE s other 0", &format!("{hold}; XDEL s{deleted}")] {
            write(c, &format!("FLUSHALL; XGROUP CREATE s g 0 MKSTREAM; XCFGSET s {bound}")).await;
            add(c, "XADD s 1-* n 0", 0..60).await;
            write(c, unfinished).await;
            drain(c).await;
            add(c, &letter("{s}:dead", "s", "g", "0-1"), 60..180).await;
            let outcomes = replay(&cluster, "{s}:dead --all-groups").await;
            assert_eq!(numbers(c, "XRANGE s - + COUNT 1").await, [0], "{bound}, {unfinished}: {outcomes}");
            let (received, kept) = (drain(c).await, numbers(c, "XRANGE {s}:dead - +").await);
            assert!(received.len() >= 30, "{bound}, {unfinished}: {outcomes}");
            assert_eq!([received, kept].concat(), Vec::from_iter(60..180));
        }
    }
}

#[tokio::test]
async fn an_entry_that_is_about_to_be_trimmed_is_appended_instead_of_retried() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    deny_group_replay(c).await;
    for bound in ["RETAIN-BYTES 200000", "RETAIN-MAXLEN 200"] {
        write(c, "FLUSHALL").await;
        dead_letter(c, "s", "{s}:dead", 1).await;
        add(c, JOB, 0..197).await;
        drain(c).await;
        write(c, &format!("XCFGSET s {bound}")).await;
        script(c, "XLEN s => 198\nXGROUP CREATE s other $ => OK").await;
        assert_eq!(replay(&cluster, "{s}:dead").await, json!({"entry-expiring": 1}), "{bound}");
        write(c, "XGROUP DESTROY s other").await;
        assert_eq!(replay(&cluster, "{s}:dead").await, json!({"appended": 1}), "{bound}");
        add(c, JOB, 2..30).await;
        assert_eq!(drain(c).await, Vec::from_iter(1..30), "{bound}");
    }

    write(c, "FLUSHALL; XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g MAXDELIVER 1").await;
    let now_s: u64 = ask(c, "TIME").await[1..].split(',').next().unwrap().parse().unwrap();
    for age_s in [3400, 10] {
        let id = format!("{}000-0", now_s - age_s);
        write(c, &format!("XADD s {id} n 0; {}", letter("{s}:dead", "s", "g", &id))).await;
    }
    write(c, "XGROUP SETID s g $; XCFGSET s RETAIN-DURATION 3600").await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"appended": 1, "retried": 1}));
}

#[tokio::test]
async fn a_letter_stays_if_its_group_would_skip_the_new_entry() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 99999999999999 MKSTREAM").await;
    write(c, &letter("{s}:dead", "s", "g", "1-0")).await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"group-ahead": 1}));
    write(c, "XGROUP SETID s g 5").await;
    assert_eq!(replay(&cluster, "{s}:dead").await, json!({"appended": 1}));
    assert_eq!(drain(c).await, [0]);
}
