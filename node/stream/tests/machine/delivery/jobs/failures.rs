//! DELAY, JITTER and ERROR.

use super::*;
use crate::delivery::keyed;
use SettleAction::*;
use std::collections::BTreeSet;

#[test]
fn delay_replaces_the_backoff_without_jitter_and_the_key_stays_held() {
    for (action, next) in [(Fail, "1-0 2"), (Silent, "1-0 1")] {
        for delay_ms in [0, 10, 5 * BACKOFF_MS] {
            let mut shard = Shard::with_queue(2);
            shard.run(exec(vec![set_limits(keyed(1, None)), set_jitter(100)]));
            let [receipt] = shard.receipts("a");
            shard.run(xsettle(Xsettle { delay_ms: Some(delay_ms), ..settling(action, &[receipt]) }));
            assert_eq!(shard.woken(), ["s"]);
            if delay_ms > 0 {
                shard.lead(delay_ms);
                assert_eq!(shard.take_due("id"), "");
                shard.lead(1);
            }
            assert_eq!(shard.take_due("id attempt"), next, "{action:?} DELAY {delay_ms}");
        }
    }
}

#[test]
fn on_the_last_attempt_only_silent_allows_another() {
    for (action, state) in [(Fail, "exhausted"), (Silent, "retrying")] {
        let mut shard = Shard::with_queue(1);
        shard.run(max_deliver(1));
        let [receipt] = shard.receipts("a");
        shard.run(xsettle(Xsettle { delay_ms: Some(10), ..settling(action, &[receipt]) }));
        assert_eq!(shard.entry("1-0", "state"), state);
    }
}

#[test]
fn jitter_spreads_each_kind_of_backoff_over_its_whole_range_and_never_lengthens_it() {
    let failures: [fn(&mut Shard, &[JobReceipt]); 3] = [
        |shard, receipts| _ = shard.settle(Fail, receipts),
        |shard, receipts| {
            let ids = receipts.iter().map(|receipt| receipt.id).collect();
            shard.run(Command::Xnack(Xnack { ids, ..xnack("s", "g", NackMode::Fail, "") }));
        },
        |shard, _| shard.lead(1),
    ];
    for fail in failures {
        for percent in [0, 1, 30, 100] {
            let mut shard = Shard::with_queue(200);
            shard.run(set_jitter(percent));
            let receipts: [_; 200] = shard.receipts("a");
            shard.wait_ms(LEASE_MS);
            let latest_ms = shard.now_ms + BACKOFF_MS + 1;
            fail(&mut shard, &receipts);
            let saved =
                receipts.map(|receipt| match shard.entry(&receipt.id.to_string(), "until").as_str() {
                    "nil" => BACKOFF_MS,
                    due_ms => latest_ms.checked_sub(due_ms.parse().unwrap()).unwrap(),
                });
            let most = BACKOFF_MS * u64::from(percent) / 100;
            assert!(saved.iter().all(|ms| *ms <= most), "{percent} %: {saved:?}");
            let tenths = BTreeSet::from_iter(saved.map(|ms| ms * 10 / (most + 1)));
            assert_eq!(tenths.len(), if percent == 0 { 1 } else { 10 }, "{percent} %: {saved:?}");
        }
    }
}

#[test]
fn jitter_outlasts_other_changes_of_the_policy_but_not_a_reset() {
    let mut shard = Shard::with_queue(0);
    shard.run(exec(vec![set_jitter(30), max_deliver(3), set_limits(keyed(1, None))]));
    assert_eq!(shard.counters("g")("jitter"), 30);
    shard.run(set_policy("s", PolicyChange { reset: true, ..ack_wait(5) }));
    assert_eq!(shard.counters("g")("jitter"), 0);
}

#[test]
fn the_last_error_reaches_the_next_attempts_and_the_dead_letter() {
    let mut shard = Shard::with_queue(1);
    shard.run(exec(vec![max_deliver(4), dead_letters()]));
    for (previous, error) in
        [("nil", Some("first")), ("first", None), ("first", Some("last")), ("last", None)]
    {
        let job = shard.jobs(xtake("g", "a", 1, None)).remove(0);
        assert_eq!([values(&job, "error"), shard.entry("1-0", "error")], [previous; 2]);
        shard.run(xsettle(Xsettle { error: error.map(key), ..settling(Fail, &[receipt_of(&job)]) }));
        shard.lead(BACKOFF_MS + 1);
    }
    assert_eq!(
        shard.ask(whole("{s}dead")),
        "1004004-0 k x dead-error last dead-stream s dead-group g dead-id 1-0 dead-deliveries 4 dead-reason nack"
    );
}

#[test]
fn dead_error_replaces_that_of_an_earlier_letter_but_not_a_field_of_the_job() {
    let origin = "dead-stream s dead-group g dead-id 1-0 dead-deliveries 1 dead-reason fatal";
    let letter = format!("k x dead-error old {origin}");
    for (fields, error, expected) in [
        ("k x", "", "k x"),
        (&letter, "new", "k x dead-error new"),
        (&letter, "", "k x"),
        ("dead-error own", "new", "dead-error own dead-error new"),
        ("dead-error own", "", "dead-error own dead-error "),
    ] {
        let mut shard = Shard::with_queue(0);
        shard.run(exec(vec![dead_letters(), xadd("s", "1-0", fields)]));
        let [receipt] = shard.receipts("a");
        shard.run(failure(Fatal, receipt, error));
        shard.lead(0);
        assert_eq!(shard.ask(whole("{s}dead")), format!("1000000-0 {expected} {origin}"));
    }
}
