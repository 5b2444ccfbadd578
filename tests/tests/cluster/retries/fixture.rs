//! Every kind of state that policies and timers add, for tests that carry it somewhere. All keys have the tag `{q}`.

use super::{dead_letter, deliver_one};
use weir_harness::connection::Connection;
use weir_harness::testing::{ask, script, script_eventually};

/// Writes state that does not change by itself.
pub(crate) async fn write(client: &mut Connection) {
    let policy = "ACKWAIT 3600000 BACKOFF 3600000,7200000 MAXDELIVER 3 MAXPENDING 9 CONSUMERTTL 86400000";
    deliver_one(client, "{q}jobs", &format!("{policy} DEADLETTER {{q}}dead")).await;
    deliver_one(client, "{q}stuck", "MAXDELIVER 1").await;
    script(
        client,
        "XCFGSET {q}jobs RETAIN-UNACKED yes => OK
         XADD {q}jobs 2-1 n 2 => 2-1
         XADD {q}jobs 3-1 n 3 => 3-1
         XADD {q}jobs 4-1 n 4 => 4-1
         XREADGROUP GROUP g ann STREAMS {q}jobs > => [[{q}jobs, [[2-1, [n, 2]], [3-1, [n, 3]], [4-1, [n, 4]]]]]
         XNACK {q}jobs g FATAL IDS 1 1-1 => 1
         XNACK {q}jobs g FAIL IDS 1 2-1 => 1
         XACK {q}jobs g 3-1 => 1
         XNACK {q}stuck g FAIL IDS 1 1-1 => 1
         XSCHEDULE ADD {q}timers second AT 4000000000000 n 2 => 1
         XSCHEDULE ADD {q}timers a-third AT 4000000000000 n 3 => 1
         XCFGSET {q}timers IDMP-DURATION 3600 => OK
         XSCHEDULE ADD {q}timers fired AT 1 n 1 => 1",
    )
    .await;
    script_eventually(client, "XLEN {q}dead => 1\nXLEN {q}timers => 1").await;
}

/// Checks the state of [`write`], and changes nothing.
pub(crate) async fn check(client: &mut Connection) {
    let policy = "ackwait, 3600000, backoff, [3600000, 7200000], maxdeliver, 3, deadletter, {q}dead, maxpending, 9, \
                  consumerttl, 86400000, waiting, 1, exhausted, 0, redelivered, 0, dead-lettered, 1, dropped, 0, \
                  skipped, 0";
    let letter = dead_letter("{q}jobs", 1, "fatal");
    script(client, &format!("XINFO POLICY {{q}}jobs g => [{policy}]\nXRANGE {{q}}dead - + => {letter}"))
        .await;
    script(
        client,
        "XPENDING {q}jobs g - + 9 => [[2-1, , -1, 1], [4-1, ann, ?, 1]]
         XRANGE {q}jobs - + => [[2-1, [n, 2]], [4-1, [n, 4]]]
         XREADGROUP GROUP g ann STREAMS {q}jobs {q}stuck > > => nil
         XSCHEDULE LIST {q}timers => [[second, 4000000000000, [n, 2]], [a-third, 4000000000000, [n, 3]]]
         XSCHEDULE ADD {q}timers fired AT 1 n 9 => 0
         XSCHEDULE ADD {q}timers second AT 1 n 9 => 0
         XRANGE {q}timers - + => [[?-?, [n, 1]]]",
    )
    .await;
    assert!(ask(client, "XINFO STREAM {q}jobs").await.contains("retain-unacked, 1"));
    assert!(ask(client, "XINFO POLICY {q}stuck g").await.contains("waiting, 0, exhausted, 1"));
}

/// Starts a timer, an acknowledgement deadline and a back-off, on keys that start with `{q}NAME`. All end in a second.
pub(crate) async fn start_deadlines(client: &mut Connection, name: &str) {
    let key = format!("{{q}}{name}");
    deliver_one(client, &format!("{key}:retry"), "BACKOFF 1000").await;
    deliver_one(client, &format!("{key}:late"), &format!("ACKWAIT 1000 MAXDELIVER 1 DEADLETTER {key}:dead"))
        .await;
    script(
        client,
        &format!("XNACK {key}:retry g FAIL IDS 1 1-1 => 1\nXSCHEDULE ADD {key} t IN 1000 n 1 => 1"),
    )
    .await;
}

/// Checks that each deadline of [`start_deadlines`] takes effect once.
pub(crate) async fn await_deadlines(client: &mut Connection, name: &str) {
    let key = format!("{{q}}{name}");
    let letter = dead_letter(&format!("{key}:late"), 1, "ack-timeout");
    script_eventually(
        client,
        &format!("XRANGE {key} - + => [[?-?, [n, 1]]]\nXRANGE {key}:dead - + => {letter}"),
    )
    .await;
    let commands = format!(
        "XSCHEDULE LEN {key} => 0
         XPENDING {key}:late g - + 9 => []
         XREADGROUP GROUP g bob BLOCK 20000 STREAMS {key}:retry > => [[{key}:retry, [[1-1, [n, 1]]]]]
         XPENDING {key}:retry g - + 9 => [[1-1, bob, ?, 2]]"
    );
    script(client, &commands).await;
}
