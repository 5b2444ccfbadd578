//! XGROUP POLICY.

use super::*;

const DEAD: &str = "{s}dead";

fn policy(ack_wait_ms: u64, backoff_ms: &[u64], max_deliver: u64) -> PolicyChange {
    PolicyChange {
        ack_wait_ms: Some(ack_wait_ms),
        backoff_ms: Some(backoff_ms.to_vec()),
        max_deliver: Some(max_deliver),
        dead_letter: Some(key(DEAD)),
        ..PolicyChange::default()
    }
}

/// A shard whose jobs were all delivered to `a` just now.
fn delivered(jobs: u64, change: PolicyChange) -> Shard {
    let mut shard = Shard::with_jobs(jobs);
    assert_eq!(shard.run(set_policy("s", change)), "OK");
    shard.read("a");
    shard
}

fn nack(mode: NackMode, ids: &str) -> Command {
    Command::Xnack(xnack("s", "g", mode, ids))
}

fn info(shard: &Shard) -> String {
    shard.ask(Query::Delivery(DeliveryQuery::Policy { key: key("s"), group: key("g"), with_stats: true }))
}

/// The dead letters without their own IDs.
fn letters(shard: &Shard) -> Vec<String> {
    let all = shard.ask(whole(DEAD));
    all.split(", ").filter_map(|entry| Some(entry.split_once(' ')?.1.to_owned())).collect()
}

#[test]
fn an_entry_returns_after_each_back_off_and_then_becomes_a_dead_letter() {
    let mut shard = delivered(2, policy(100, &[10, 50], 4));
    shard.run(xack("s", "g", "2-0"));
    for backoff_ms in [10, 50, 50] {
        shard.lead(100 + backoff_ms);
        assert_eq!(shard.read("b"), "nil-array");
        shard.lead(1);
        assert_eq!(shard.machine.ready(shard.now_ms, &key("s"), &entries_for("g", None)), Ready::For(1));
        assert_eq!(shard.read("b"), "s: 1-0 n 1");
    }
    shard.lead(100);
    assert_eq!(shard.ask(xlen(DEAD)), "0");
    shard.lead(1);
    let letter = "n 1 dead-stream s dead-group g dead-id 1-0 dead-deliveries 4 dead-reason ack-timeout";
    assert_eq!(letters(&shard), [letter]);
    assert!(info(&shard).ends_with("waiting=0 exhausted=0 redelivered=3 dead-lettered=1 dropped=0}"));
    assert_eq!((shard.ask(pending_rows("s", "g")), shard.machine.next_sweep_ms()), ("[]".into(), None));
}

#[test]
fn a_read_finds_timed_out_entries_without_a_sweep_and_before_new_ones() {
    let mut shard = delivered(1, policy(100, &[0], 0));
    shard.run(xadd("s", "2-0", "n 2"));
    shard.wait_ms(101);
    assert_eq!(shard.read("b"), "s: 1-0 n 1, 2-0 n 2");
}

#[test]
fn options_that_are_not_named_stay_until_a_reset() {
    let mut shard = delivered(1, policy(100, &[1, 2], 3));
    shard.run(set_policy("s", PolicyChange { max_pending: Some(7), ..PolicyChange::default() }));
    assert!(
        info(&shard).starts_with("{ackwait=100 backoff=[1 2] maxdeliver=3 deadletter={s}dead maxpending=7 ")
    );
    shard.run(set_policy("s", PolicyChange { reset: true, max_deliver: Some(2), ..PolicyChange::default() }));
    assert!(info(&shard).starts_with("{ackwait=0 backoff=[0] maxdeliver=2 deadletter=nil maxpending=0 "));
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(set_policy("s", PolicyChange { reset: true, ..PolicyChange::default() }));
    assert_eq!((info(&shard), shard.read("b")), ("nil-array".into(), "nil-array".into()));
    assert_eq!(shard.ask(pending_rows("s", "g")), "[[1-0  -1 1]]");
}

#[test]
fn a_bad_target_is_refused() {
    let mut shard = Shard::with_jobs(1);
    shard.run(set(DEAD, "text"));
    for (target, error) in [("s", "!ERR DEADLETTER"), ("elsewhere", "!CROSSSLOT"), (DEAD, "!WRONGTYPE")] {
        let change = PolicyChange { dead_letter: Some(key(target)), ..PolicyChange::default() };
        assert!(shard.run(set_policy("s", change)).starts_with(error), "{target}");
    }
    assert_eq!(info(&shard), "nil-array");
}

#[test]
fn each_mode_of_xnack_counts_its_attempt_once() {
    let mut shard = delivered(3, policy(0, &[10], 2));
    for _repeated in 0..2 {
        shard.run(nack(NackMode::Silent, "1-0"));
        shard.run(nack(NackMode::Fail, "2-0"));
        shard.run(nack(NackMode::Fatal, "3-0"));
        assert_eq!(shard.ask(pending_rows("s", "g")), "[[1-0  -1 0] [2-0  -1 1] [3-0  -1 1]]");
        shard.wait_ms(5);
    }
    assert_eq!(shard.read("b"), "nil-array");
    shard.lead(1);
    assert_eq!(shard.read("b"), "s: 1-0 n 1, 2-0 n 2");
    assert!(letters(&shard)[0].ends_with("dead-id 3-0 dead-deliveries 1 dead-reason fatal"));
}

#[test]
fn justid_extends_ackwait_but_a_history_read_neither_extends_nor_counts() {
    let mut shard = delivered(2, policy(100, &[0], 2));
    shard.lead(90);
    (0..5).for_each(|_| assert_eq!(shard.run(xreadgroup("g", "a", "s", "0")), "s: 1-0 n 1, 2-0 n 2"));
    shard.run(Command::Xclaim(Xclaim { justid: true, ..xclaim("s", "g", "a", 0, "2-0") }));
    shard.lead(11);
    assert_eq!(shard.ask(pending_rows("s", "g")), "[[1-0  -1 1] [2-0 a 11 1]]");
}

#[test]
fn claims_cannot_bypass_the_back_off_or_the_delivery_limit() {
    let mut shard = delivered(3, policy(0, &[1000], 2));
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(nack(NackMode::Fatal, "2-0"));
    assert_eq!(shard.run(Command::Xclaim(xclaim("s", "g", "a", 0, "3-0"))), "3-0 n 3");
    shard.wait_ms(500);
    let (key, group, consumer, start) = (key("s"), key("g"), key("j"), EntryId::MIN);
    let all = Command::Xautoclaim { key, group, consumer, min_idle_ms: 1, start, count: 9, justid: false };
    assert_eq!(shard.run(all), "[0-0  []]");
    assert_eq!(shard.run(Command::Xclaim(xclaim("s", "g", "j", 1, "1-0 2-0 3-0"))), "");
    assert_eq!(shard.run(xreadgroup_claim("g", "j", "s", 1)), "nil-array");
    shard.run(Command::Xclaim(Xclaim { justid: true, ..xclaim("s", "g", "a", 0, "2-0") }));
    shard.lead(0);
    assert!(info(&shard).ends_with("waiting=1 exhausted=0 redelivered=0 dead-lettered=2 dropped=0}"));
}

#[test]
fn a_read_with_claim_exhausts_an_idle_entry_on_its_last_attempt() {
    let mut shard = delivered(1, policy(0, &[0], 1));
    shard.wait_ms(5);
    assert_eq!(shard.run(xreadgroup_claim("g", "j", "s", 5)), "nil-array");
    assert_eq!(shard.machine.stats().exhausted, 1);
}

#[test]
fn a_reply_has_no_entry_twice_after_setid() {
    let mut shard = delivered(1, policy(0, &[0], 0));
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(xgroup("s", "g", GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None }));
    assert_eq!(shard.read("b"), "s: 1-0 n 1");
}

#[test]
fn a_copy_does_not_write_to_the_dead_letter_stream_of_the_original() {
    let mut shard = delivered(1, policy(10, &[0], 1));
    shard.run(Command::Copy { from: key("s"), to: key("{s}copy"), replace: false });
    shard.lead(11);
    assert_eq!((letters(&shard).len(), shard.machine.stats().exhausted), (1, 1));
}

#[test]
fn a_restored_stream_waits_for_the_end_of_its_load() {
    use weir_stream::transfer::{LoadStep, SlotSet, Transfer};
    let mut source = delivered(2, policy(10, &[0], 1));
    source.run(nack(NackMode::Fail, "1-0"));
    let fragments =
        source.machine.slice(&SlotSet::all()).chunks(usize::MAX).flat_map(Result::unwrap).collect();
    let mut shard = Shard::new();
    let steps = [
        LoadStep::Open { pause_expiry: false },
        LoadStep::Stage(fragments),
        LoadStep::Merge { replace: false },
    ];
    for (sequence, step) in (0..).zip(steps) {
        shard.run(Command::Transfer(Transfer::Load { id: 7, sequence, step }));
    }
    shard.wait_ms(20);
    assert!(shard.machine.due_sweeps(shard.now_ms, 9).is_empty() && shard.letter_commands().is_empty());
    shard.run(Command::Transfer(Transfer::EndLoad { id: 7 }));
    shard.lead(0);
    assert_eq!(letters(&shard).len(), 2);
}

#[test]
fn a_load_delays_only_the_dead_letters_of_its_own_streams() {
    use weir_stream::transfer::{LoadStep, StreamNames, Transfer};
    for (database, loaded, moved) in [(0, "other", 1), (1, DEAD, 1), (0, DEAD, 0), (0, "s", 0)] {
        let mut shard = delivered(1, policy(0, &[0], 1));
        shard.run(Command::switch_rules(Rules::Level9));
        let hash = StreamNames::hash(Database::new(database).unwrap(), loaded.as_bytes());
        let step = LoadStep::OpenFor(StreamNames::new(&hash).unwrap());
        shard.run(Command::Transfer(Transfer::Load { id: 7, sequence: 0, step }));
        shard.run(nack(NackMode::Fail, "1-0"));
        shard.machine = through_a_snapshot(&shard.machine, 4096);
        assert_eq!(shard.letter_commands().len(), moved, "{loaded} in database {database}");
        shard.run(Command::Transfer(Transfer::EndLoad { id: 7 }));
        shard.lead(0);
        assert_eq!(letters(&shard).len(), 1);
    }
}

#[test]
fn an_entry_stays_pending_while_its_append_fails() {
    let mut shard = delivered(1, policy(0, &[0], 1));
    shard.run(nack(NackMode::Fail, "1-0"));
    let prepared = shard.letter_commands().remove(0);
    shard.run(set(DEAD, "text"));
    assert!(shard.run(prepared).starts_with("!WRONGTYPE"));
    shard.lead(1000);
    assert_eq!((shard.machine.stats().exhausted, shard.read("b")), (1, "nil-array".into()));
    shard.run(del(DEAD));
    shard.lead(0);
    assert_eq!((shard.machine.stats().pending, letters(&shard).len()), (0, 1));
}

#[test]
fn a_prepared_move_skips_rows_that_have_changed_and_is_safe_to_repeat() {
    let mut shard = delivered(3, policy(0, &[0], 1));
    shard.run(nack(NackMode::Fail, "1-0 2-0 3-0"));
    let prepared = shard.letter_commands().remove(0);
    shard.run(xack("s", "g", "1-0"));
    shard.run(Command::Xnack(Xnack { retry_count: Some(0), ..xnack("s", "g", NackMode::Silent, "2-0") }));
    assert_eq!([shard.run(prepared.clone()), shard.run(prepared)], ["1", "0"]);
    assert_eq!((letters(&shard).len(), shard.read("b")), (1, "s: 2-0 n 2".into()));
}

#[test]
fn changing_maxdeliver_exhausts_or_revives_released_entries_except_fatal_ones() {
    let mut shard = delivered(2, PolicyChange { dead_letter: None, ..policy(0, &[0], 5) });
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(nack(NackMode::Fatal, "2-0"));
    for (max_deliver, read) in [(1, "nil-array"), (2, "s: 1-0 n 1")] {
        shard
            .run(set_policy("s", PolicyChange { max_deliver: Some(max_deliver), ..PolicyChange::default() }));
        assert_eq!(shard.read("b"), read);
    }
}

#[test]
fn entries_that_were_released_before_the_policy_follow_it() {
    let mut shard = Shard::with_jobs(4);
    shard.read("a");
    shard.run(nack(NackMode::Fail, "1-0 2-0 3-0"));
    shard.run(nack(NackMode::Fatal, "4-0"));
    shard.run(set_policy("s", policy(0, &[1000], 0)));
    shard.lead(0);
    assert_eq!((shard.read("b"), letters(&shard).len()), ("s: 1-0 n 1, 2-0 n 2, 3-0 n 3".into(), 1));
}

#[test]
fn a_deleted_entry_is_dropped_in_every_state() {
    let mut shard = delivered(3, policy(100, &[10], 2));
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(nack(NackMode::Fatal, "2-0"));
    shard.run(xdel("s", "1-0 2-0 3-0"));
    shard.lead(101);
    assert_eq!((shard.read("b"), shard.ask(xlen(DEAD))), ("nil-array".into(), "0".into()));
    assert!(info(&shard).ends_with("waiting=0 exhausted=0 redelivered=0 dead-lettered=0 dropped=3}"));
}

#[test]
fn maxpending_one_keeps_the_order_through_retries_and_wakes_readers() {
    let mut shard = delivered(3, PolicyChange { max_pending: Some(1), ..policy(0, &[10], 2) });
    assert_eq!(shard.machine.ready(shard.now_ms, &key("s"), &entries_for("g", None)), Ready::Nothing);
    shard.run(nack(NackMode::Fail, "1-0"));
    assert_eq!(shard.read("b"), "nil-array");
    shard.lead(11);
    assert_eq!(shard.read("b"), "s: 1-0 n 1");
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.lead(0);
    assert_eq!((shard.woken(), shard.read("b")), (vec!["s".into(), DEAD.into()], "s: 2-0 n 2".into()));
    shard.run(xack("s", "g", "2-0"));
    assert_eq!((shard.woken(), shard.read("b")), (vec!["s".into()], "s: 3-0 n 3".into()));
}

#[test]
fn maxpending_also_bounds_the_retries_in_flight() {
    let mut shard = delivered(2, policy(0, &[0], 0));
    shard.run(nack(NackMode::Fail, "1-0 2-0"));
    shard.run(set_policy("s", PolicyChange { max_pending: Some(1), ..PolicyChange::default() }));
    assert_eq!([shard.read("a"), shard.read("b")], ["s: 1-0 n 1", "nil-array"]);
    assert_eq!(shard.machine.next_retry_ms(Database::ZERO, &key("s"), b"g"), None);
    shard.run(xack("s", "g", "1-0"));
    assert_eq!((shard.woken(), shard.read("b")), (vec!["s".into()], "s: 2-0 n 2".into()));
}

#[test]
fn an_idle_consumer_is_removed_and_its_entries_return_unless_it_is_blocked() {
    let mut shard = delivered(7, PolicyChange { consumer_ttl_ms: Some(1000), ..policy(0, &[0], 0) });
    shard.read("b");
    shard.lead(1000);
    assert_eq!(shard.machine.stats().consumers, 2);
    shard.wait_ms(100);
    for blocked in [None, Some(vec![(key("g"), key("b"))])] {
        assert_eq!(shard.machine.stats().retries, 0);
        shard.run(command(DeliveryCommand::Sweep { key: key("s"), limit: 3, blocked }));
    }
    shard.lead(0);
    let consumers = shard.ask(Query::XinfoConsumers { key: key("s"), group: key("g") });
    assert_eq!(
        (&consumers[..], shard.machine.stats().retries),
        ("[{name=b pending=0 idle=0 inactive=-1}]", 7)
    );
}

#[test]
fn delconsumer_returns_its_entries_to_the_group() {
    let mut shard = delivered(1, policy(0, &[0], 0));
    assert_eq!(shard.run(xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") })), "1");
    assert_eq!((shard.woken(), shard.read("b")), (vec!["s".into()], "s: 1-0 n 1".into()));
}

#[test]
fn dead_lettering_an_entry_again_replaces_its_origin_fields() {
    let mut shard = Shard::with_jobs(1);
    shard.run(xdel("s", "1-0"));
    shard.run(xadd("s", "2-0", "n 2 dead-stream x dead-group x dead-id 1-1 dead-deliveries 9 dead-reason x"));
    shard.run(set_policy("s", policy(1, &[0], 1)));
    shard.read("a");
    shard.lead(2);
    let letter = "n 2 dead-stream s dead-group g dead-id 2-0 dead-deliveries 1 dead-reason ack-timeout";
    assert_eq!(letters(&shard), [letter]);
}

#[test]
fn more_retries_than_fit_in_one_millisecond_all_return() {
    const JOBS: u64 = (1 << 18) + 10;
    let mut shard = delivered(JOBS, policy(0, &[0], 0));
    shard.run(xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") }));
    shard.wait_ms(1);
    shard.machine.apply(Stamp { now_ms: shard.now_ms }, &xreadgroup("g", "b", "s", ">"), false);
    assert!(info(&shard).contains(&format!("waiting=0 exhausted=0 redelivered={JOBS} ")));
}

#[test]
fn fatal_ends_a_back_off_and_outlasts_the_policy() {
    let mut shard = delivered(1, PolicyChange { dead_letter: None, ..policy(0, &[1000], 5) });
    shard.run(nack(NackMode::Fail, "1-0"));
    shard.run(nack(NackMode::Fatal, "1-0"));
    assert_eq!(shard.machine.stats().exhausted, 1);
    shard.run(set_policy("s", PolicyChange { reset: true, ..PolicyChange::default() }));
    assert_eq!(shard.ask(pending_rows("s", "g")), format!("[[1-0  -1 {}]]", i64::MAX));
}

#[test]
fn consumers_are_also_checked_at_half_their_ttl() {
    let mut shard = delivered(1, PolicyChange { consumer_ttl_ms: Some(1000), ..policy(0, &[0], 0) });
    let seen_ms = shard.now_ms;
    for (pause_ms, next_ms) in [(1, 500), (499, 1001)] {
        shard.lead(pause_ms);
        assert_eq!(shard.machine.next_sweep_ms(), Some(seen_ms + next_ms));
    }
}

#[test]
fn the_leader_has_no_work_in_a_slot_that_it_does_not_own() {
    let mut shard = delivered(2, policy(10, &[0], 1));
    shard.run(nack(NackMode::Fail, "1-0"));
    let work = |shard: &Shard| {
        (shard.machine.due_sweeps(shard.now_ms + 20, 9).len(), shard.machine.groups_with_letters().count())
    };
    assert_eq!(work(&shard), (1, 1));
    shard.run(Command::SetOwnedSlots { ranges: Vec::new() });
    assert_eq!(work(&shard), (0, 0));
}

#[test]
fn large_entries_are_moved_a_few_at_a_time() {
    let mut shard = delivered(0, policy(0, &[0], 1));
    for (id, bytes) in [("1-0", 300_000), ("2-0", 100_000), ("3-0", 100_000), ("4-0", 100_000)] {
        shard.run(xadd("s", id, &format!("n {}", "x".repeat(bytes))));
    }
    shard.read("a");
    shard.run(nack(NackMode::Fail, "1-0 2-0 3-0 4-0"));
    assert_eq!([(); 3].map(|()| shard.run(shard.letter_commands().remove(0))), ["1", "2", "1"]);
}

#[test]
fn a_prepared_move_does_nothing_once_the_target_has_changed() {
    let mut shard = delivered(1, policy(0, &[0], 1));
    shard.run(nack(NackMode::Fail, "1-0"));
    let prepared = shard.letter_commands().remove(0);
    shard.run(set_policy("s", PolicyChange { dead_letter: Some(key("{s}new")), ..PolicyChange::default() }));
    assert_eq!(shard.run(prepared), "0");
    shard.lead(0);
    assert_eq!([shard.ask(xlen(DEAD)), shard.ask(xlen("{s}new"))], ["0", "1"]);
}
