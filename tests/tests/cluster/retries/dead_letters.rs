//! The leader moves exhausted entries by itself, and keeps them pending while it cannot.

use super::{assert_error, dead_letter, deliver_one, wait_metric};
use crate::listing::write;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_harness::testing::{PATIENCE, ask, connect, metric, script, script_eventually, start};

const FAILURES: &str = "weir_dead_letter_failures_total";

#[tokio::test]
async fn entries_are_moved_without_a_reader_and_counted() {
    let cluster = start(1, "--shards 1").await;
    let (mut client, mut events) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    script(&mut client, "CONFIG SET notify-keyspace-events Kt => OK").await;
    let channel = "__keyspace@0__:{a}:dead";
    script(&mut events, &format!("SUBSCRIBE {channel} => [subscribe, {channel}, 1]")).await;
    for (key, limit, reason) in
        [("a", "ACKWAIT 50", "ack-timeout"), ("b", "CONSUMERTTL 50", "consumer-removed")]
    {
        deliver_one(&mut client, key, &format!("{limit} MAXDELIVER 1 DEADLETTER {{{key}}}:dead")).await;
        // Scraping does not touch the stream, so no command can have caused the move.
        wait_metric(&cluster, "weir_group_dead_letters_total", &[key, "g"], |count| count == 1.0).await;
        let letter = dead_letter(key, 1, reason);
        script(&mut client, &format!("XRANGE {{{key}}}:dead - + => {letter}\nXPENDING {key} g - + 9 => []"))
            .await;
    }
    let event = tokio::time::timeout(PATIENCE, events.receive()).await.expect("in time").expect("an event");
    assert_eq!(show(&event), format!("[message, {channel}, xadd]"));

    deliver_one(&mut client, "c", "BACKOFF 0,3600000").await;
    script(
        &mut client,
        "XNACK c g FAIL IDS 1 1-1 => 1
         XREADGROUP GROUP g ann BLOCK 0 STREAMS c > => [[c, [[1-1, [n, 1]]]]]
         XNACK c g FAIL IDS 1 1-1 => 1
         XSCHEDULE ADD c past AT 1 n 2 => 1
         XSCHEDULE ADD c future IN 3600000 n 3 => 1",
    )
    .await;
    for (name, labels, expected) in [
        ("weir_dead_letters_total", &[][..], 2.0),
        ("weir_timers_fired_total", &[], 1.0),
        ("weir_timers", &[], 1.0),
        ("weir_retries_waiting", &[], 1.0),
        ("weir_exhausted_entries", &[], 0.0),
        ("weir_stream_timers", &["c"], 1.0),
        ("weir_group_retries_waiting", &["c"], 1.0),
        ("weir_group_redeliveries_total", &["c"], 1.0),
    ] {
        wait_metric(&cluster, name, labels, |value| value == expected).await;
    }
}

#[tokio::test]
async fn an_entry_stays_pending_until_its_dead_letter_can_be_appended() {
    let cluster = start(1, "--shards 1 --maxmemory 2mb").await;
    let client = &mut connect(&cluster, 0).await;

    deliver_one(client, "type", "DEADLETTER {type}:dead").await;
    script(client, "SET {type}:dead text => OK").await;
    fail_and_stay_pending(&cluster, client, "type").await;
    // The stuck group does not hold up others.
    deliver_one(client, "other", "ACKWAIT 1 MAXDELIVER 1 DEADLETTER {other}:dead").await;
    script_eventually(client, "XLEN {other}:dead => 1").await;
    script(client, "GETDEL {type}:dead => text").await;
    wait_moved(&cluster, client, "type").await;

    // The letter would be a second copy of the entry, and the data exceeds even the reserve.
    deliver_one(client, "oom", "DEADLETTER {oom}:dead").await;
    script(client, "XSCHEDULE ADD oom a IN 3600000 n 1 => 1\nSETRANGE large 9000000 x => 9000001").await;
    assert_error(client, "XSCHEDULE ADD oom b IN 1 n 1", "-OOM").await;
    fail_and_stay_pending(&cluster, client, "oom").await;
    script(client, "XSCHEDULE CANCEL oom a => 1\nEXISTS {oom}:dead => 0\nDEL large => 1").await;
    wait_moved(&cluster, client, "oom").await;
}

/// One pass over these groups outlasts the pause after a failure, so the leader's task always has work that never waits.
#[tokio::test]
async fn thousands_of_failing_groups_hold_up_neither_clients_nor_other_groups() {
    let cluster = start(1, "--shards 1 --worker-threads 1").await;
    let client = &mut connect(&cluster, 0).await;
    let for_groups = async |client: &mut Connection, commands: fn(usize) -> String| {
        for chunk in Vec::from_iter(0..20_000).chunks(1000) {
            write(client, &chunk.iter().map(|n| commands(*n)).collect::<Vec<_>>().join(";")).await;
        }
    };
    write(client, "XADD a 1-1 n 1").await;
    for_groups(client, |n| format!("XGROUP CREATE a g{n} 0; XGROUP POLICY a g{n} DEADLETTER {{a}}:dead"))
        .await;
    write(client, "SET {a}:dead text").await;
    for_groups(client, |n| format!("XNACK a g{n} FATAL IDS 1 1-1 FORCE")).await;

    deliver_one(client, "{a}z", "ACKWAIT 1 MAXDELIVER 1 DEADLETTER {a}z:dead").await;
    script_eventually(client, "XLEN {a}z:dead => 1").await;
    script(client, "DEL {a}:dead => 1").await;
    script_eventually(client, "XLEN {a}:dead => 20000").await;
}

async fn fail_and_stay_pending(cluster: &Cluster, client: &mut Connection, key: &str) {
    let failures = metric(cluster, 0, FAILURES, &[]).await.unwrap_or(0.0);
    script(client, &format!("XNACK {key} g FATAL IDS 1 1-1 => 1")).await;
    wait_metric(cluster, FAILURES, &[], |now| now > failures).await;
    wait_metric(cluster, "weir_exhausted_entries", &[], |count| count == 1.0).await;
    wait_metric(cluster, "weir_group_exhausted_entries", &[key], |count| count == 1.0).await;
    let commands = format!(
        "XPENDING {key} g - + 9 => [[1-1, , -1, 1]]
         XREADGROUP GROUP g bob STREAMS {key} > => nil"
    );
    script(client, &commands).await;
}

async fn wait_moved(cluster: &Cluster, client: &mut Connection, key: &str) {
    wait_metric(cluster, "weir_exhausted_entries", &[], |count| count == 0.0).await;
    let letter = dead_letter(key, 1, "fatal");
    script(client, &format!("XRANGE {{{key}}}:dead - + => {letter}\nXPENDING {key} g - + 9 => []")).await;
    let policy = ask(client, &format!("XINFO POLICY {key} g")).await;
    assert!(
        policy.ends_with("exhausted, 0, redelivered, 0, dead-lettered, 1, dropped, 0, skipped, 0]"),
        "{policy}"
    );
}
