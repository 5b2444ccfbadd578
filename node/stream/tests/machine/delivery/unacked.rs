//! RETAIN-UNACKED.

use super::*;

fn retaining(jobs: u64) -> Shard {
    let mut shard = Shard::with_jobs(jobs);
    assert_eq!(shard.run(retain_unacked(key("s"), true)), "OK");
    shard
}

#[test]
fn an_entry_that_all_groups_acknowledged_is_removed_even_after_a_held_one() {
    let mut shard = retaining(4);
    shard.run(xgroup_create("s", "h", "0"));
    shard.read("a");
    shard.run(xack("s", "g", "2-0 3-0 4-0"));
    assert_eq!(shard.ask(xlen("s")), "4");
    shard.run(xreadgroup("h", "a", "s", ">"));
    shard.run(xack("s", "h", "1-0 2-0 4-0"));
    assert_eq!(shard.ask(whole("s")), "1-0 n 1, 3-0 n 3");
    shard.run(xgroup("s", "h", GroupChange::Destroy));
    assert_eq!(shard.ask(whole("s")), "1-0 n 1");
}

#[test]
fn a_stream_without_groups_drops_nothing() {
    let mut shard = retaining(2);
    shard.read("a");
    shard.run(xgroup("s", "g", GroupChange::Destroy));
    shard.lead(10);
    assert_eq!(shard.ask(xlen("s")), "2");
}

#[test]
fn a_retry_holds_its_entry_until_it_is_a_dead_letter() {
    let mut shard = retaining(1);
    let (max_deliver, dead_letter) = (Some(2), Some(key("{s}dead")));
    shard.run(set_policy(
        "s",
        PolicyChange { ack_wait_ms: Some(1), max_deliver, dead_letter, ..Default::default() },
    ));
    for length in ["1", "0"] {
        assert_eq!(shard.read("a"), "s: 1-0 n 1");
        shard.lead(2);
        assert_eq!(shard.ask(xlen("s")), length);
    }
    assert_eq!(shard.ask(xlen("{s}dead")), "1");
}

#[test]
fn sweeps_finish_a_backlog_behind_a_held_entry() {
    let mut shard = retaining(10_000);
    shard.run(Command::Xreadgroup(Xreadgroup { count: Some(1), ..xreadgroup_call("g", "a", "s", ">") }));
    shard.run(xgroup("s", "g", GroupChange::SetId { at: GroupStart::Last, entries_read: None }));
    assert!(shard.machine.stats().entries > 1);
    shard.lead(0);
    assert_eq!(shard.ask(whole("s")), "1-0 n 1");
}

proptest! {
    #[test]
    fn exactly_the_entries_that_no_group_holds_are_dropped(
        steps in prop::collection::vec(crate::random::any_stream_command(), 1..300),
    ) {
        let mut shard = retaining(20);
        for step in steps {
            let mut keeping = Shard { machine: shard.machine.clone(), now_ms: shard.now_ms, effects: Vec::new() };
            keeping.run(retain_unacked(key("s"), false));
            let is_add = matches!(step.without_settings(), Command::Xadd(_));
            prop_assert_eq!(shard.run(step.clone()), keeping.run(step));
            if !keeping.ask(xinfo_groups("s")).starts_with("[]") && !is_add {
                let trim = Box::new(xtrim("s", maxlen(0)));
                keeping.run(Command::WithRefs { refs: Refs::Acked, command: trim });
                // An append below all cursors is dropped by the next group command.
                shard.run(xack("s", "g", "0-1"));
                shard.run(xack("s", "h", "0-1"));
            }
            prop_assert_eq!(shard.ask(whole("s")), keeping.ask(whole("s")));
        }
    }
}
