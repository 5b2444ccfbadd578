//! Which jobs XTAKE with AHEAD or RUN delivers, and in which order.

use super::*;
use crate::delivery::{NO_BOUNDS, keyed, priorities, set_quota};
use SettleAction::*;

/// Queues of five independent jobs: without an index, with one lane, and with one lane per job.
fn queues() -> [Shard; 3] {
    let plain = LimitsChange::default;
    [(plain(), SelectionChange::default()), (plain(), priorities(10)), (keyed(1, None), priorities(10))].map(
        |(limits, selection)| {
            let mut shard = Shard::with_options(Rules::Level9, ack_wait(LEASE_MS), limits, selection);
            (1..=5).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), &format!("k {n}"))));
            shard
        },
    )
}

fn edited(mut command: Command, edit: impl FnOnce(&mut Xtake)) -> Command {
    if let Command::XtakeWithin { take, .. } = &mut command {
        edit(take);
    }
    command
}

#[test]
fn ahead_adds_to_count() {
    for mut shard in queues() {
        assert_eq!(shard.taken(xtake_ahead(1, 2, 1), "id suspect"), "1-0 0, 2-0 0, 3-0 0");
        assert_eq!(shard.taken(xtake_ahead(0, 1, 1), "id"), "4-0");
        assert_eq!(shard.taken(xtake_ahead(2, 9, 1), "id"), "5-0");
        assert_eq!(shard.run(xtake_ahead(0, 9, 1)), "nil-array");
    }
}

#[test]
fn the_estimates_of_memory_include_the_jobs_ahead() {
    let [shard, ..] = queues();
    let estimates = |take: Command| (take.job_forecast(false), shard.machine.consumed_bytes(&take));
    assert_eq!(estimates(xtake_ahead(1, 4, 1)), estimates(xtake("g", "a", 5, None)));
}

#[test]
fn a_buffer_passes_over_suspects() {
    for mut shard in queues() {
        shard.receipts::<2>("crashed");
        shard.lead(LEASE_MS + 1);
        assert_eq!(shard.taken(xtake_ahead(0, 9, 1), "id"), "3-0, 4-0, 5-0");
        assert_eq!(shard.taken(xtake_ahead(1, 9, 1), "id suspect"), "1-0 1");
    }
}

#[test]
fn a_buffer_stops_at_a_last_attempt() {
    for mut shard in queues() {
        shard.run(max_deliver(2));
        let [first, second, third, ..] = shard.receipts::<5>("a");
        for (action, receipt) in [(Unstarted, first), (Fail, second), (Unstarted, third)] {
            shard.settle(action, &[receipt]);
        }
        shard.run(xadd("s", "6-0", "k 6"));
        assert_eq!(shard.taken(xtake_ahead(0, 9, 1), "id"), "1-0");
        assert_eq!(shard.run(xtake_ahead(0, 9, 1)), "nil-array");
        assert_eq!(shard.taken(xtake_ahead(1, 9, 1), "id attempt"), "2-0 2, 3-0 1, 6-0 1");
    }
}

#[test]
fn a_take_that_has_waited_gets_followers_but_no_other_keys() {
    let take = edited(xtake_ahead(1, 9, 9), |take| take.read.woken = true);
    assert_eq!(Shard::with_ordered_jobs("x y x").taken(take, "id follows"), "1-0, 3-0 1-0");
}

#[test]
fn rates_a_quota_and_a_single_attempt_allow_only_count() {
    let rate = Some(Rate { count: 100, window_ms: 1000 });
    for limit in [
        set_limits(LimitsChange { rate, ..Default::default() }),
        set_limits(keyed(1, rate)),
        set_quota("g", Some(NO_BOUNDS)),
        max_deliver(1),
    ] {
        let mut shard = Shard::with_ordered_jobs("x y x y");
        shard.run(limit);
        assert_eq!(shard.taken(xtake_ahead(1, 9, 9), "id"), "1-0");
        assert_eq!(shard.taken(xtake_ahead(9, 0, 9), "id"), "2-0");
    }
}

#[test]
fn the_reply_is_in_the_order_of_turns_even_when_repeated() {
    let mut shard = Shard::with_options(Rules::Level9, ack_wait(LEASE_MS), keyed(1, None), priorities(10));
    for (entry, fields) in [("1-0", "k x"), ("2-0", "k x"), ("3-0", "k y p 2"), ("4-0", "k z p 1")] {
        shard.run(xadd("s", entry, fields));
    }
    for _ in 0..2 {
        assert_eq!(
            shard.taken(with_ahead(xtake("g", "a", 1, Some("t")), 9, 9), "receipt follows"),
            "4-0:1024000000, 3-0:1024000001, 1-0:1024000002, 2-0:1024000003 1-0"
        );
    }
}

#[test]
fn followers_fill_the_rest_of_a_take_in_rounds() {
    for (take, expected) in [
        (xtake_ahead(1, 1, 9), "1-0, 5-0"),
        (xtake_ahead(1, 9, 1), "1-0, 5-0"),
        (xtake_ahead(3, 0, 9), "1-0, 5-0, 2-0 1-0"),
        (xtake_ahead(0, 9, 3), "1-0, 5-0, 2-0 1-0, 6-0 5-0, 3-0 2-0"),
    ] {
        let mut shard = Shard::with_ordered_jobs("x x x x y y");
        assert_eq!(shard.taken(take, "id follows"), expected);
        assert_eq!(shard.run(xtake_ahead(9, 9, 9)), "nil-array");
    }
}

#[test]
fn followers_respect_perkey_and_half_of_maxpending() {
    for (limit, expected) in [
        (set_limits(keyed(2, None)), "1-0, 2-0"),
        (set_policy("s", PolicyChange { max_pending: Some(5), ..Default::default() }), "1-0, 2-0 1-0"),
    ] {
        let mut shard = Shard::with_ordered_jobs("x x x x");
        shard.run(limit);
        assert_eq!(shard.taken(xtake_ahead(1, 9, 9), "id follows"), expected);
    }
}

#[test]
fn a_returned_job_leads_a_run_but_a_retry_does_not() {
    for (action, expected) in [(Unstarted, "1-0, 2-0"), (Fail, "1-0")] {
        let mut shard = Shard::with_ordered_jobs("x x");
        let receipts = shard.receipts::<1>("a");
        shard.settle(action, &receipts);
        assert_eq!(shard.taken(xtake_ahead(1, 9, 9), "id"), expected);
    }
}

#[test]
fn one_size_limit_covers_slots_buffer_and_followers_on_every_replica() {
    for count in 1..=4 {
        let mut shard = Shard::with_ordered_jobs("x y x y x y");
        let take = edited(xtake_ahead(1, 9, 9), |take| take.max_size = Some(40 * count));
        let mut replica = shard.machine.clone();
        replica.apply(Stamp { now_ms: shard.now_ms }, &take, false);
        assert_eq!(shard.jobs(take).len() as u64, count);
        assert_eq!(replica.state_hash(), shard.machine.state_hash());
    }
}

#[test]
fn the_take_and_the_link_have_fixed_bytes_and_need_level_9() {
    let take = with_ahead(with_suspects(xtake("g", "c", 2, None), Some(1)), 4, 3);
    assert_eq!(code(&Shard::with_queue(1).run(take.clone())), "!TRYAGAIN");
    let bytes = Batch { stamp: Stamp { now_ms: 5 }, commands: vec![take] }.encode();
    assert_eq!(&bytes[..], b"\x13\x05\x01\x39\x01g\x01c\x01\x06\0\x01\x01s\0\0\0\0\x01\x01\x02\x03");
    assert!(Batch::is_readable_at(&bytes, 9) && !Batch::is_readable_at(&bytes, 8));
    let link = JobRow::Follows(id("7-8"), Some(id("5-6")));
    assert_eq!(postcard::to_vec(&link).unwrap(), [11, 7, 8, 1, 5, 6]);
}
