//! Keys, rates, pauses and recurring timers. The reference model has the detailed rules.

use super::{assert_error, deliver_one, wait_metric};
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{PATIENCE, ask, ask_until, ask_value, connect, script, script_eventually, start};

/// The stream `s`, with one entry for each letter of `keys`, and then a group `g` with keys.
async fn keyed(client: &mut Connection, keys: &str, options: &str) {
    ask(client, "DEL s").await;
    for (n, key) in (1..).zip(keys.chars()) {
        ask(client, &format!("XADD s {n}-1 k {key}")).await;
    }
    script(
        client,
        &format!("XGROUP CREATE s g 0 => OK\nXGROUP POLICY s g ACKWAIT 1h KEYFIELD k {options} => OK"),
    )
    .await;
}

/// The IDs that a read delivers.
async fn read(client: &mut Connection, options: &str) -> String {
    let reply = ask_value(client, &format!("XREADGROUP GROUP g ann {options} STREAMS s >")).await;
    let entries = reply.items().iter().flat_map(|stream| stream.items()[1].items());
    Vec::from_iter(entries.map(|entry| show(&entry.items()[0]))).join(" ")
}

#[tokio::test]
async fn an_undelivered_entry_counts_only_as_lag_and_survives_dump_and_reset() {
    let cluster = start(1, "--shards 1").await;
    let client = &mut connect(&cluster, 0).await;
    keyed(client, "aaba", "").await;
    assert_eq!(read(client, "").await, "1-1 3-1");
    script(
        client,
        "XACK s g 2-1 3-1 => 1
         XINFO GROUPS s => [[name, g, consumers, 1, pending, 1, last-delivered-id, 1-1, entries-read, 2, lag, 2]]
         XINFO KEYS s g => [[key, a, backlog, 2, pending, 1, id, 1-1, owner, ann, age, ?, reason, in-flight, until, nil]]
         XCLAIM s g bob 0 2-1 FORCE => []
         XNACK s g SILENT IDS 1 2-1 FORCE => 0
         EVAL return(redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1]))) 2 s {s}copy => OK
         XREADGROUP GROUP g ann STREAMS {s}copy > => [[{s}copy, [[4-1, [k, a]]]]]
         XREADGROUP GROUP g weir-released STREAMS {s}copy 0 => [[{s}copy, [[2-1, [k, a]]]]]",
    )
    .await;
    wait_metric(&cluster, "weir_group_queued_entries", &[], |queued| queued == 2.0).await;
    script(client, "XGROUP POLICY s g RESET => OK\nXADD s 5-1 k a => 5-1").await;
    assert_eq!(read(client, "").await, "2-1 4-1 5-1");
}

#[tokio::test]
async fn a_blocked_reader_wakes_when_a_key_a_rate_or_a_pause_allows_it() {
    let cluster = start(1, "--shards 1").await;
    let (client, reader) = (&mut connect(&cluster, 0).await, &mut connect(&cluster, 0).await);
    for (options, before, after) in [
        ("", "PING", "XACK s g 1-1"),
        ("DEADLETTER {s}dead", "PING", "XNACK s g FATAL IDS 1 1-1"),
        ("", "PING", "XGROUP POLICY s g PERKEY 2"),
        ("PERKEY 9 RATE 1 100", "PING", "PING"),
        ("PERKEY 9 KEYRATE 1 100", "PING", "PING"),
        ("PERKEY 9", "XGROUP PAUSE s g", "XGROUP RESUME s g"),
        ("PERKEY 9", "XGROUP PAUSE s g FOR 100", "PING"),
        ("PERKEY 9", "XGROUP PAUSE s g KEY a FOR 100", "PING"),
    ] {
        keyed(client, "aa", options).await;
        assert_eq!(read(client, "COUNT 1").await, "1-1");
        ask(client, before).await;
        reader.send(&words("XREADGROUP GROUP g bob BLOCK 0 STREAMS s >")).await.unwrap();
        ask_until(client, "XINFO CONSUMERS s g", |reply| reply.contains("name, bob")).await;
        ask(client, after).await;
        let reply = tokio::time::timeout(PATIENCE, reader.receive()).await.map(|reply| show(&reply.unwrap()));
        assert_eq!(reply.as_deref(), Ok("[[s, [[2-1, [k, a]]]]]"), "{options}; {before}; {after}");
    }
}

#[tokio::test]
async fn every_kind_of_claim_respects_pauses_and_rates() {
    let cluster = start(1, "--shards 1").await;
    let client = &mut connect(&cluster, 0).await;
    for claim in [
        "XCLAIM s g bob 0 1-1 2-1 3-1",
        "XAUTOCLAIM s g bob 0 0",
        "XREADGROUP GROUP g bob CLAIM 0 STREAMS s >",
    ] {
        keyed(client, "abb", "PERKEY 2 KEYRATE 3 1h").await;
        assert_eq!(read(client, "").await, "1-1 2-1 3-1");
        script(client, "XGROUP PAUSE s g KEY a => OK").await;
        ask(client, claim).await;
        script(
            client,
            "XPENDING s g - + 9 bob => [[2-1, bob, ?, 2]]\nXCLAIM s g ann 0 1-1 3-1 JUSTID => [1-1, 3-1]",
        )
        .await;
    }
}

#[tokio::test]
async fn without_a_policy_a_pause_stops_reads_but_not_claims() {
    let cluster = start(1, "--shards 1").await;
    let client = &mut connect(&cluster, 0).await;
    script(client, "XADD s 1-1 k a => 1-1\nXADD s 2-1 k a => 2-1\nXGROUP CREATE s g 0 => OK").await;
    assert_eq!(read(client, "COUNT 1").await, "1-1");
    script(
        client,
        "XGROUP PAUSE s g => OK
         XCLAIM s g ann 0 1-1 => [[1-1, [k, a]]]
         XAUTOCLAIM s g bob 0 0 => [0-0, [[1-1, [k, a]]], []]",
    )
    .await;
    assert_eq!(read(client, "CLAIM 0").await, "");
}

#[tokio::test]
async fn long_values_stay_distinct_and_can_be_resumed_as_shown() {
    let cluster = start(1, "--shards 1").await;
    let (client, long) = (&mut connect(&cluster, 0).await, "x".repeat(1000));
    keyed(client, "a", "").await;
    let commands = format!(
        "XADD s 2-1 k {long}1 => 2-1\nXADD s 3-1 k {long}2 => 3-1\nXGROUP PAUSE s g KEY {long}1 => OK"
    );
    script(client, &commands).await;
    assert_eq!(read(client, "NOACK").await, "1-1 3-1");
    let shown = show(&ask_value(client, "XINFO KEYS s g").await.items()[0].items()[1]);
    script(client, &format!("XGROUP RESUME s g KEY {shown} => OK")).await;
    assert_eq!((shown.len(), read(client, "").await), (128, "2-1".into()));
}

#[tokio::test]
async fn series_are_listed_by_token_without_other_timers() {
    let cluster = start(1, "--shards 1").await;
    script(
        &mut connect(&cluster, 0).await,
        "XSCHEDULE LIST s SERIES => []
         XSCHEDULE ADD s c EVERY 1h n 3 => 1
         XSCHEDULE ADD s b IN 1h n 2 => 1
         XSCHEDULE ADD s a EVERY 2h n 1 => 1
         XSCHEDULE LIST s SERIES COUNT 1 => [[a, ?, [n, 1], [every, 7200000]]]
         XSCHEDULE LIST s SERIES AFTER a => [[c, ?, [n, 3], [every, 3600000]]]
         XSCHEDULE ADD s c REPLACE IN 1h n 3 => 1
         XSCHEDULE LIST s SERIES AFTER a COUNT 1 => []",
    )
    .await;
}

#[tokio::test]
async fn a_series_fires_until_it_is_cancelled() {
    let cluster = start(1, "--shards 1").await;
    let client = &mut connect(&cluster, 0).await;
    script(client, "XSCHEDULE ADD s t EVERY 20 n 1 => 1\nXSCHEDULE ADD s t EVERY 1h n 2 => 0").await;
    script_eventually(client, "XRANGE s - + COUNT 2 => [[?-?, [n, 1]], [?-?, [n, 1]]]").await;
    script(
        client,
        "XSCHEDULE LIST s WITHREPEAT => [[t, ?, [n, 1], [every, 20]]]
         XSCHEDULE ADD s t REPLACE CRON @yearly TZ asia/kolkata n 2 => 1
         XSCHEDULE LIST s WITHREPEAT => [[t, ?, [n, 2], [cron, @yearly, tz, Asia/Kolkata]]]",
    )
    .await;
    let due_ms: u64 =
        show(&ask_value(client, "XSCHEDULE LIST s").await.items()[0].items()[1]).parse().unwrap();
    assert_eq!(due_ms % 86_400_000, 18 * 3_600_000 + 30 * 60_000);
    script(client, "XSCHEDULE CANCEL s t => 1\nXSCHEDULE LEN s => 0").await;
}

#[tokio::test]
async fn bad_options_are_refused_and_change_nothing() {
    let cluster = start(1, "--shards 1").await;
    let client = &mut connect(&cluster, 0).await;
    keyed(client, "a", "").await;
    deliver_one(client, "plain", "MAXDELIVER 1").await;
    let before = ask(client, "XINFO POLICY s g").await;
    for (command, part) in [
        ("XGROUP POLICY plain g KEYFIELD k", "needs ACKWAIT"),
        ("XGROUP POLICY s g ACKWAIT 0", "needs ACKWAIT"),
        ("XGROUP POLICY s g RESET KEYFIELD k", "needs ACKWAIT"),
        ("XGROUP POLICY plain g KEYRATE 1 1", "need KEYFIELD"),
        ("XGROUP POLICY s g PERKEY 0", "between 1 and"),
        ("XGROUP POLICY s g RATE 5", "and a window"),
        ("XGROUP POLICY s g RATE 5 0", "at least 1"),
        ("XGROUP POLICY s g ONDEAD STOP", "PAUSE or RELEASE"),
        ("XGROUP POLICY s g RATE 1 1 DEADLETTER elsewhere", "CROSSSLOT"),
        ("XGROUP PAUSE plain g KEY a", "set KEYFIELD"),
        ("XGROUP PAUSE s g FOR 0", "at least 1"),
        ("XGROUP RESUME s none", "NOGROUP"),
        ("XSCHEDULE ADD s t EVERY 1d TZ UTC n 1", "would become a field"),
        ("XSCHEDULE ADD s t EVERY 0 n 1", "at least 1"),
        ("XSCHEDULE ADD s t CRON * * * * * n 1", "as one argument"),
        ("XSCHEDULE ADD s t CRON @daily TZ Mars n 1", "unknown time zone"),
    ] {
        assert_error(client, command, part).await;
    }
    assert_eq!(ask(client, "XINFO POLICY s g").await, before);
}
