//! Recipes that applications build on streams, and inputs that have broken other servers.

use crate::connection::{Server, script};

#[tokio::test]
async fn marks_counters_and_leases_work_as_they_are_written_about() {
    let server = Server::start().await;
    script(
        &server,
        "
        XADD s 1-0 n 1 => 1-0
        XGROUP CREATE s g 0 => OK
        XREADGROUP GROUP g c STREAMS s > => [[s [[1-0 [n 1]]]]]
        SETNX done:1-0 c => 1
        EXPIRE done:1-0 86400 => 1
        SETNX done:1-0 other => 0
        DEL done:1-0 => 1
        SETNX done:1-0 c => 1
        XACK s g 1-0 => 1
        SET ack:e1 1 NX EX 86499 => OK
        SET ack:e1 1 NX EX 86499 => nil
        TTL ack:e1 => 864*
        INCR failures:e1 => 1
        EXPIRE failures:e1 604899 => 1
        INCR failures:e1 => 2
        TTL failures:e1 => 6048*
        DEL failures:e1 => 1
        INCR failures:e1 => 1
        SET janitor:s one NX PX 30000 => OK
        SET janitor:s two NX PX 30000 => nil
        GET janitor:s => one
        PEXPIRE janitor:s 150 => 1
        ",
    )
    .await;
    let mut c = server.connect().await;
    while c.ask("SET janitor:s two NX PX 30000").await != "OK" {}
    assert_eq!(c.ask("GET janitor:s").await, "two");
}

#[tokio::test]
async fn the_keys_of_xreadgroup_are_found_after_all_its_options() {
    let server = Server::start().await;
    script(
        &server,
        "
        COMMAND GETKEYS XREADGROUP GROUP g c COUNT 10 BLOCK 5000 STREAMS a b > > => [a b]
        COMMAND GETKEYS XREADGROUP GROUP streams c BLOCK 0 NOACK COUNT 1 STREAMS a 0 => [a]
        COMMAND GETKEYS XREAD BLOCK 0 COUNT 2 STREAMS a b $ $ => [a b]
        COMMAND GETKEYSANDFLAGS XREADGROUP GROUP g c COUNT 10 BLOCK 5000 STREAMS a > => [[a [RO access]]]
        COMMAND GETKEYSANDFLAGS XADD a * f v => [[a [RW update]]]
        COMMAND GETKEYSANDFLAGS COPY a b => [[a [RO access]] [b [OW update]]]
        ",
    )
    .await;
}

#[tokio::test]
async fn a_hundred_thousand_ids_in_one_call() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    assert_eq!(c.ask("XGROUP CREATE s g 0 MKSTREAM").await, "OK");
    c.send(&"XADD s * f v\n".repeat(300)).await;
    let mut ids = c.answers(300).await;
    c.ask("XREADGROUP GROUP g c STREAMS s >").await;
    ids.extend((300..100_000).map(|n| format!("{n}-0")));
    let answer = c.ask(&format!("XACKDEL s g IDS 100000 {}", ids.join(" "))).await;
    let answer: Vec<&str> = answer.trim_matches(['[', ']']).split(' ').collect();
    assert_eq!(answer.len(), 100_000);
    assert!(answer[..300].iter().all(|done| *done == "1") && answer[300..].iter().all(|none| *none == "-1"));
    assert_eq!(c.ask("XLEN s").await, "0");

    // The next command in the pipeline sees the complete result.
    c.send(&"XADD s * f v\n".repeat(2500)).await;
    let ids = c.answers(2500).await.join(" ");
    c.ask("XREADGROUP GROUP g c STREAMS s >").await;
    assert_eq!(c.ask(&format!("XCLAIM s g other 0 {ids} JUSTID")).await, format!("[{ids}]"));
    let claimed = c.ask(&format!("XCLAIM s g c 0 {ids}")).await;
    assert_eq!(claimed.matches("[f v]").count(), 2500);
    assert_eq!(c.ask(&format!("XNACK s g SILENT IDS 2500 {ids}")).await, "2500");
    c.send(&format!("XACK s g {ids} nonsense\nXACK s g {ids}\nXPENDING s g\nXDEL s {ids}\nXLEN s")).await;
    let answers = c.answers(5).await;
    assert_eq!(answers[0], "-ERR Invalid stream ID specified as stream command argument");
    assert_eq!(answers[1..], ["2500", "[0 nil nil nil]", "2500", "0"]);
}

#[tokio::test]
async fn a_group_read_delivers_thousands_of_entries_once_each_and_in_order() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for key in ["{x}a", "{x}b"] {
        c.ask(&format!("XGROUP CREATE {key} g 0 MKSTREAM")).await;
    }
    let add = |key: &str, count: usize| {
        (1..=count).map(|n| format!("XADD {key} {n}-0 n {n}\n")).collect::<String>()
    };
    let list = |key: &str, ids: std::ops::RangeInclusive<usize>| {
        let entries: Vec<String> = ids.map(|n| format!("[{n}-0 [n {n}]]")).collect();
        format!("[{key} [{}]]", entries.join(" "))
    };
    c.send(&(add("{x}a", 3000) + &add("{x}b", 1500))).await;
    c.answers(4500).await;

    // The next command in the pipeline sees all entries as delivered.
    c.send("XREADGROUP GROUP g c COUNT 2100 STREAMS {x}a {x}b > >\nXADD {x}b 9999-0 n 9999\nXPENDING {x}a g")
        .await;
    let answers = c.answers(3).await;
    assert_eq!(answers[0], format!("[{} {}]", list("{x}a", 1..=2100), list("{x}b", 1..=1500)));
    assert_eq!(answers[2], "[2100 1-0 2100-0 [[c 2100]]]");
    let rest = c.ask("XREADGROUP GROUP g c STREAMS {x}a {x}b > >").await;
    assert_eq!(rest, format!("[{} [{{x}}b [[9999-0 [n 9999]]]]]", list("{x}a", 2101..=3000)));

    // The consumer reads its own pending entries, starting from an ID.
    let history = c.ask("XREADGROUP GROUP g c STREAMS {x}a {x}b 500 1499").await;
    assert_eq!(
        history,
        format!("[{} [{{x}}b [[1500-0 [n 1500]] [9999-0 [n 9999]]]]]", list("{x}a", 501..=3000))
    );
    assert_eq!(c.ask("XREADGROUP GROUP g other STREAMS {x}a 0").await, "[[{x}a []]]");
}

#[tokio::test]
async fn each_command_reports_the_version_that_introduced_it() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for (command, since) in [
        ("xadd", "5.0.0"),
        ("xautoclaim", "6.2.0"),
        ("xackdel", "8.2.0"),
        ("xdelex", "8.2.0"),
        ("xcfgset", "8.6.0"),
        ("xnack", "8.8.0"),
    ] {
        let docs = c.ask(&format!("COMMAND DOCS {command}")).await;
        assert!(docs.starts_with(&format!("[{command} [summary ")), "{docs}");
        assert!(docs.contains(&format!(" since {since} ")), "{docs}");
    }
}
