//! Priorities and filters. The reference model has the detailed rules.

use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::*;

/// The IDs that a read of the stream `key` delivers to `group`.
async fn read(client: &mut Connection, key: &str, group: &str, count: u32) -> Vec<String> {
    let reply =
        ask_value(client, &format!("XREADGROUP GROUP {group} ann COUNT {count} STREAMS {key} >")).await;
    let entries = reply.items().iter().flat_map(|stream| stream.items()[1].items());
    entries.map(|entry| show(&entry.items()[0])).collect()
}

/// Creates the stream `s` with the group `g`, and then adds the entries `1-1`, `2-1` and so on.
async fn create(client: &mut Connection, policy: &str, entries: &[&str]) {
    script(client, &format!("XGROUP CREATE s g 0 MKSTREAM => OK\nXGROUP POLICY s g {policy} => OK")).await;
    for (n, fields) in (1..).zip(entries) {
        script(client, &format!("XADD s {n}-1 {fields} => {n}-1")).await;
    }
}

#[tokio::test]
async fn the_rate_of_a_key_holds_across_priorities_and_a_failover() {
    let mut cluster = start(3, &format!("--shards 1 {PLAIN}")).await;
    let leader = leader_of(&cluster, "s").await;
    let client = &mut plain(&cluster, (leader + 1) % 3).await;
    let entries = ["k a p 5", "k a p 5", "k a p 5", "k b p 5", "k a p 1", "k a p 1"];
    create(client, "ACKWAIT 1h KEYFIELD k PERKEY 100 KEYRATE 3 1h PRIORITYFIELD p", &entries).await;
    assert_eq!(read(client, "s", "g", 2).await, ["5-1", "6-1"]);

    cluster.kill(leader).await.unwrap();
    script_eventually(client, "XACK s g 5-1 6-1 => ?").await;
    assert_eq!(read(client, "s", "g", 100).await, ["1-1", "4-1"]);
    script(client, "XADD s 7-1 k a p 1 => 7-1\nXADD s 8-1 k b p 1 => 8-1").await;
    assert_eq!(read(client, "s", "g", 100).await, ["8-1"]);
    script(client, "XACK s g 1-1 => 1").await;
    assert_has(&ask(client, "XINFO KEYS s g KEY a").await, "reason, rate");
}

#[tokio::test]
async fn a_filter_on_a_backlog_drops_an_entry_only_after_another_group_has_finished_it() {
    // With small blocks, the leader has to read most of the backlog for the index.
    let cluster = start(1, "--shards 1 --stream-node-max-entries 4").await;
    let client = &mut connect(&cluster, 0).await;
    let ids = |kind: usize| Vec::from_iter((1..=30).filter(|n| n % 3 == kind).map(|n| format!("{n}-1")));
    for n in 1..=30 {
        ask(client, &format!("XADD s {n}-1 type {}", ["mail", "sms:de", "push"][n % 3])).await;
    }
    let setup = "XGROUP CREATE s mail 0 => OK
                 XCFGSET s RETAIN-UNACKED yes => OK
                 XGROUP POLICY s mail FILTER type 1 mail => OK";
    script(client, setup).await;
    let finish = async |client: &mut Connection, group: &str, ids: Vec<String>| {
        ask_until(client, &format!("XINFO FLOW s {group}"), |flow| flow.contains("indexing, 0")).await;
        assert_eq!(read(client, "s", group, 100).await, ids);
        script(client, &format!("XACK s {group} {} => 10", ids.join(" "))).await;
    };
    finish(client, "mail", ids(0)).await;
    script_eventually(client, "XLEN s => 20").await;
    assert_has(&ask(client, "XINFO GROUPS s").await, "pending, 0");
    assert_has(&ask(client, "XINFO FLOW s mail").await, "filtered, 20");

    script(client, "XGROUP CREATE s sms 0 => OK\nXGROUP POLICY s sms FILTER type 1 sms:* => OK").await;
    finish(client, "sms", ids(1)).await;
    script_eventually(client, "XLEN s => 10").await;
    assert_has(&ask(client, "XINFO POLICY s sms").await, "skipped, 10");

    script(client, "XGROUP CREATE s rest 0 => OK").await;
    finish(client, "rest", ids(2)).await;
    script_eventually(client, "XLEN s => 0").await;
}

#[tokio::test]
async fn a_blocked_reader_wakes_only_for_an_entry_that_it_may_have() {
    let cluster = start(1, "--shards 1").await;
    let (client, reader) = (&mut connect(&cluster, 0).await, &mut connect(&cluster, 0).await);
    let limited = "ACKWAIT 1h KEYFIELD k PRIORITYFIELD p";
    for (policy, no_cause, cause, woken_by) in [
        ("FILTER k 1 a", "XADD s 2-1 k b", "XADD s 3-1 k a", "3-1, [k, a]"),
        ("FILTER k 1 a", "XADD s 2-1 other a", "XNACK s g FAIL IDS 1 1-1", "1-1, [k, a]"),
        ("PRIORITYFIELD p MAXPENDING 1", "XADD s 2-1 p 1", "XACK s g 1-1", "2-1, [p, 1]"),
        (limited, "XADD s 2-1 k a p 1", "XADD s 3-1 k b p 5", "3-1, [k, b, p, 5]"),
        (limited, "XADD s 2-1 k a p 1", "XACK s g 1-1", "2-1, [k, a, p, 1]"),
    ] {
        ask(client, "DEL s").await;
        create(client, policy, &["k a"]).await;
        assert_eq!(read(client, "s", "g", 1).await, ["1-1"]);
        reader.send(&words("XREADGROUP GROUP g bob BLOCK 0 STREAMS s >")).await.unwrap();
        ask_until(client, "XINFO CONSUMERS s g", |reply| reply.contains("name, bob")).await;
        script(client, &format!("{no_cause} => 2-1\nXPENDING s g - + 9 bob => []")).await;
        ask(client, cause).await;
        assert_eq!(receive(reader).await, format!("[[s, [[{woken_by}]]]]"), "{policy}; {no_cause}; {cause}");
    }
}

#[tokio::test]
async fn copy_rename_and_move_keep_priorities_and_filters_and_dump_does_not() {
    let cluster = start(1, &format!("--shards 1 {PLAIN}")).await;
    let client = &mut plain(&cluster, 0).await;
    create(client, "PRIORITYFIELD p PRIORITYRATIO 1 FILTER t 1 a", &["t a p 5", "t b", "t a p 1", "t a p 1"])
        .await;
    assert_eq!(read(client, "s", "g", 1).await, ["3-1"]);
    let copies = "COPY s {s}copied => 1
                  COPY s {s}moved => 1
                  MOVE {s}moved 1 => 1
                  EVAL return(redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1]))) 2 s {s}dumped => OK
                  RENAME s {s}renamed => OK";
    script(client, copies).await;
    assert_eq!(read(client, "{s}dumped", "g", 9).await, ["4-1"]);
    script(client, "XAUTOCLAIM {s}dumped g bob 3600000 0 JUSTID => [0-0, [1-1], []]").await;
    for (database, key) in [(0, "{s}copied"), (0, "{s}renamed"), (1, "{s}moved")] {
        script(client, &format!("SELECT {database} => OK\nXADD {key} 5-1 t b p 1 => 5-1")).await;
        // The one delivery before the copy has used up the ratio.
        assert_eq!(read(client, key, "g", 1).await, ["1-1"], "{key}");
        assert_eq!(read(client, key, "g", 9).await, ["4-1"], "{key}");
    }
}
