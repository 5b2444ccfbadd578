//! When a receipt is live, and what a client can repeat after a lost reply.

use super::*;
use crate::delivery::{keyed, pause_key};
use SettleAction::*;

#[test]
fn a_take_needs_level_8_and_ackwait_and_its_fences_follow_the_clock() {
    let mut shard = Shard::with_jobs(4);
    assert_eq!(code(&shard.run(xtake("g", "a", 1, None))), "!TRYAGAIN");
    shard.run(Command::switch_rules(Rules::Level8));
    assert!(shard.run(xtake("g", "a", 1, None)).contains("ACKWAIT"));
    assert_eq!(code(&shard.run(xtake("h", "a", 1, None))), "!NOGROUP");
    shard.run(set_policy("s", ack_wait(100)));
    assert_eq!(
        shard.run(xtake("g", "a", 1, None)),
        "[{id=1-0 receipt=1-0:1024000000 attempt=1 lease=100 error=nil fields=[n 1]}]"
    );
    shard.now_ms -= 5;
    assert_eq!(shard.receipts("b").map(|receipt| receipt.fence), [1_024_000_001, 1_024_000_002]);
    shard.wait_ms(6);
    assert_eq!(shard.take_due("receipt"), "4-0:1024001024");
    assert_eq!(shard.run(xtake("g", "a", 1, None)), "nil-array");
}

#[test]
fn a_take_that_would_fail_is_not_an_empty_poll() {
    for (rules, lease_ms, is_empty) in
        [(Rules::Level8, 9, true), (Rules::Level8, 0, false), (Rules::Corrected, 9, false)]
    {
        let mut shard =
            Shard::with_options(rules, ack_wait(lease_ms), Default::default(), Default::default());
        shard.read("a");
        assert_eq!(
            shard.machine.is_empty_poll(shard.now_ms, &xtake("g", "a", 1, None)),
            is_empty,
            "{rules:?}"
        );
    }
}

fn read_without_ack() -> Command {
    Command::Xreadgroup(Xreadgroup { noack: true, ..xreadgroup_call("g", "b", "s", ">") })
}

#[test]
fn a_redelivery_makes_the_receipt_stale_even_at_the_same_consumer() {
    for read in [
        xtake("g", "a", 1, None),
        xtake("g", "b", 1, None),
        xreadgroup("g", "a", "s", ">"),
        read_without_ack(),
    ] {
        let mut shard = Shard::with_queue(1);
        let [receipt] = shard.receipts("a");
        shard.wait_ms(LEASE_MS + BACKOFF_MS + 1);
        assert!(shard.run(read.clone()).contains("1-0"));
        shard.assert_stale(receipt, &format!("{read:?}"));
    }
}

#[test]
fn claims_acks_nacks_and_the_removal_of_the_consumer_make_the_receipt_stale() {
    let events = [
        Command::Xclaim(xclaim("s", "g", "b", 0, "1-0")),
        Command::Xclaim(Xclaim { justid: true, ..xclaim("s", "g", "a", 0, "1-0") }),
        xautoclaim("s", "g", "a", 0, "0-0", 9),
        xreadgroup_claim("g", "b", "s", 0),
        xack("s", "g", "1-0"),
        Command::Xackdel { key: key("s"), group: key("g"), refs: Refs::Keep, ids: words("1-0") },
        Command::Xnack(xnack("s", "g", NackMode::Fail, "1-0")),
        Command::Xnack(xnack("s", "g", NackMode::Silent, "1-0")),
        xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") }),
    ];
    for event in events {
        for passed_ms in [0, LEASE_MS + BACKOFF_MS + 1] {
            let mut shard = Shard::with_queue(1);
            let [receipt] = shard.receipts("a");
            shard.lead(passed_ms);
            shard.run(event.clone());
            // A new consumer of the same name inherits nothing.
            shard.machine = through_a_snapshot(&shard.machine, 4096);
            shard.run(xgroup("s", "g", GroupChange::CreateConsumer { consumer: key("a") }));
            shard.assert_stale(receipt, &format!("{passed_ms} ms and {event:?}"));
        }
    }
}

#[test]
fn the_receipt_of_a_dead_letter_stays_stale_when_a_replay_repeats_its_attempt_number() {
    let mut shard = Shard::with_queue(1);
    shard.run(exec(vec![max_deliver(1), dead_letters()]));
    let [receipt] = shard.receipts("a");
    shard.lead(LEASE_MS + 1);
    shard.assert_stale(receipt, "the dead letter");
    assert_eq!(shard.run(replay("g", "1-0", "k x")), "1");
    shard.assert_stale(receipt, "the replay");
    let [again] = shard.receipts("a");
    assert_eq!(shard.entry("1-0", "owner attempt"), "a 1");
    shard.assert_stale(receipt, "the next take");
    assert_eq!(shard.settle(Done, &[again]), "[ok]");
}

#[test]
fn a_fence_is_valid_only_with_its_own_id() {
    let mut shard = Shard::with_queue(3);
    let [first, live, done] = shard.receipts("a");
    shard.settle(Done, &[done]);
    for fence in [live.fence, done.fence, 0, u64::MAX] {
        shard.assert_stale(JobReceipt { fence, ..first }, "a change of the fence");
    }
}

#[test]
fn after_setid_a_receipt_is_live_until_its_entry_is_delivered_again() {
    for read in [xtake("g", "a", 1, None), xreadgroup("g", "a", "s", ">"), read_without_ack()] {
        let mut shard = Shard::with_queue(1);
        let [receipt] = shard.receipts("a");
        shard.run(xgroup(
            "s",
            "g",
            GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None },
        ));
        assert_eq!(shard.settle(Renew, &[receipt]), "[ok]");
        shard.run(read.clone());
        shard.assert_stale(receipt, &format!("{read:?}"));
    }
}

/// Two jobs of one ordering key. The lease of the first has expired, and it waits for its back-off.
fn with_expired_lease() -> (Shard, JobReceipt) {
    let mut shard = Shard::with_queue(2);
    shard.run(set_limits(keyed(1, None)));
    let [receipt] = shard.receipts("a");
    shard.lead(LEASE_MS + 1);
    assert_eq!(shard.entry("1-0", "state owner attempt until"), "retrying nil 1 1001101");
    (shard, receipt)
}

#[test]
fn done_after_the_lease_has_expired_finishes_the_job_and_frees_its_key() {
    for attempts in [0, 1] {
        let (mut shard, receipt) = with_expired_lease();
        shard.run(max_deliver(attempts));
        assert_eq!(shard.take_due("id"), "");
        assert_eq!(shard.settle(Done, &[receipt]), "[ok]");
        assert_eq!(shard.woken(), ["s"]);
        assert_eq!([shard.entry("1-0", "state"), shard.take_due("id")], ["finished", "2-0"]);
    }
}

#[test]
fn fail_after_the_lease_has_expired_only_records_its_error() {
    let (mut shard, receipt) = with_expired_lease();
    shard.lead(BACKOFF_MS / 2);
    assert_eq!(shard.run(failure(Fail, receipt, "slow")), "[ok]");
    assert_eq!(shard.entry("1-0", "attempt until error"), "1 1001101 slow");
    shard.lead(BACKOFF_MS / 2);
    assert_eq!(shard.take_due("id attempt error"), "1-0 2 slow");
}

#[test]
fn renew_revives_an_expired_lease() {
    let (mut shard, receipt) = with_expired_lease();
    assert_eq!(shard.settle(Renew, &[receipt]), "[ok]");
    assert_eq!(shard.entry("1-0", "state owner attempt until"), "running a 1 1000201");
    assert_eq!(shard.ask(xpending("s", "g")), "[1 1-0 1-0 [[a 1]]]");
}

#[test]
fn renew_revives_no_entry_that_is_exhausted_or_held_back_by_a_limit() {
    let one_pending = set_policy("s", PolicyChange { max_pending: Some(1), ..Default::default() });
    for obstacle in [
        max_deliver(1),
        pause_key("x", None),
        command(DeliveryCommand::Pause { key: key("s"), group: key("g"), value: None, for_ms: None }),
        exec(vec![xadd("s", "3-0", "k y"), xtake("g", "b", 1, None), one_pending]),
        exec(vec![set_limits(keyed(2, None)), xtake("g", "b", 1, None), set_limits(keyed(1, None))]),
    ] {
        let (mut shard, receipt) = with_expired_lease();
        shard.run(obstacle.clone());
        assert_eq!(shard.settle(Renew, &[receipt]), "[stale]", "{obstacle:?}");
        assert_eq!(shard.entry("1-0", "owner"), "nil");
        assert_eq!(shard.settle(Done, &[receipt]), "[ok]", "{obstacle:?}");
    }
}

#[test]
fn a_settled_receipt_is_a_repeat_only_for_its_action_and_leaves_the_next_attempt_alone() {
    for first in [Done, Fail, Fatal, Silent] {
        let mut shard = Shard::with_queue(1);
        let [receipt] = shard.receipts("a");
        assert_eq!(shard.settle(first, &[receipt, receipt]), "[ok repeat]");
        shard.lead(BACKOFF_MS + 1);
        assert_eq!(shard.take_due("id") == "1-0", matches!(first, Fail | Silent));
        let before = shard.contents();
        for second in [Done, Fail, Fatal, Silent, Renew] {
            let expected = if second == first { "[repeat]" } else { "[stale]" };
            assert_eq!(shard.run(failure(second, receipt, "late")), expected, "{second:?} after {first:?}");
        }
        assert_eq!(shard.contents(), before);
    }
}

#[test]
fn a_repeated_token_returns_the_same_jobs_with_fresh_leases_at_no_attempt() {
    let (mut shard, take) = (Shard::with_queue(2), || xtake("g", "a", 2, Some("t")));
    let first = shard.run(take());
    for passed_ms in [LEASE_MS / 2, LEASE_MS + 1] {
        shard.lead(passed_ms);
        assert!(!shard.machine.is_empty_poll(shard.now_ms, &take()));
        assert_eq!(shard.run(take()), first);
        assert_eq!(
            shard.entry("2-0", "state attempt until"),
            format!("running 1 {}", shard.now_ms + LEASE_MS)
        );
    }
}

#[test]
fn a_token_covers_only_the_jobs_that_its_consumer_still_holds_from_its_last_take() {
    let mut shard = Shard::with_queue(10);
    let take = |shard: &mut Shard, consumer, token| {
        Vec::from_iter(
            shard.jobs(xtake("g", consumer, 2, Some(token))).iter().map(|job| receipt_of(job).id.ms),
        )
    };
    assert_eq!([take(&mut shard, "a", "t"), take(&mut shard, "b", "t")], [[1, 2], [3, 4]]);
    shard.run(Command::Xclaim(xclaim("s", "g", "b", 0, "1-0")));
    assert_eq!(take(&mut shard, "a", "t"), [2]);
    shard.run(xack("s", "g", "2-0"));
    assert_eq!(["t", "u", "t"].map(|token| take(&mut shard, "a", token)), [[5, 6], [7, 8], [9, 10]]);
}
