//! XGROUP REPLAY: one group holds the entry until it has finished it again.

use super::*;
use crate::delivery::{keyed, priorities, retain_unacked};
use SettleAction::*;

/// The group has finished the stream's only entry, 1-0, and holds it again with other fields.
fn with_replay(limits: LimitsChange) -> Shard {
    let mut shard = Shard::with_queue(1);
    shard.run(exec(vec![set_limits(limits), xreadgroup("g", "a", "s", ">"), xack("s", "g", "1-0")]));
    assert_eq!(shard.run(replay("g", "1-0", "k y j z p 1")), "1");
    assert_eq!(shard.woken(), ["s"]);
    shard
}

#[test]
fn a_replay_reaches_only_its_group_after_the_stream_has_dropped_the_entry() {
    let mut shard = Shard::with_queue(1);
    shard.run(exec(vec![dead_letters(), retain_unacked(key("s"), true), xgroup_create("s", "h", "0")]));
    shard.run(exec(vec![xreadgroup("h", "a", "s", ">"), xack("s", "h", "1-0")]));
    let [receipt] = shard.receipts("a");
    shard.run(failure(Fatal, receipt, "why"));
    shard.lead(0);
    assert_eq!(shard.entry("1-0", "state"), "gone");
    assert_eq!(shard.run(replay("g", "1-0", "k x")), "1");
    assert_eq!(shard.run(xreadgroup("h", "a", "s", ">")), "nil-array");
    assert_eq!(shard.ask(xread("s", ReadId::After(EntryId::MIN))), "nil-array");
    assert_eq!(shard.take_due("id attempt error fields"), "1-0 1 nil [k x]");
}

#[test]
fn a_replay_needs_a_policy_and_an_id_that_the_group_has_finished() {
    for limits in [LimitsChange::default(), keyed(1, None)] {
        let mut shard = with_replay(limits);
        shard.run(exec(vec![xadd("s", "2-0", "k x"), xgroup_create("s", "h", "$")]));
        let before = shard.contents();
        for (group, entry, reply) in
            [("g", "1-0", "0"), ("g", "2-0", "0"), ("g", "2-1", "!ERR"), ("h", "1-0", "!ERR")]
        {
            assert_eq!(code(&shard.run(replay(group, entry, "f v"))), reply, "{entry} to {group}");
        }
        assert_eq!(shard.contents(), before);
    }
}

#[test]
fn a_replay_that_overtakes_an_expired_lease_of_its_key_makes_it_stale() {
    for other_keys in [0, 5] {
        let mut shard = Shard::with_queue(2);
        shard.run(set_limits(keyed(1, None)));
        shard.lead(0);
        let first = shard.receipts::<1>("a");
        shard.settle(Done, &first);
        let [late] = shard.receipts("a");
        let others = Vec::from_iter((0..other_keys).flat_map(|n| {
            shard.run(xadd("s", &format!("3-{n}"), &format!("k {n}")));
            shard.receipts::<1>("a")
        }));
        shard.lead(2 * LEASE_MS);
        shard.run(replay("g", "1-0", "k x"));
        let replayed = shard.receipts::<1>("b");
        assert_eq!(shard.settle(Done, &replayed), "[ok]");
        shard.assert_stale(late, "the replay");
        others.into_iter().for_each(|receipt| assert_eq!(shard.settle(Done, &[receipt]), "[ok]"));
    }
}

#[test]
fn no_trim_removes_a_held_payload() {
    let trim = |refs| Command::WithRefs { refs, command: Box::new(xtrim("s", maxlen(0))) };
    let by_age = Command::Retain { key: key("s"), idmp: (None, None), maxlen: None, retain_s: Some(1) };
    let by_id = Command::Xdelex { key: "s".into(), refs: Refs::Delete, ids: vec![EntryId::new(1, 0)] };
    for removal in [by_id, trim(Refs::Keep), trim(Refs::Acked), by_age, xdel("s", "1-0"), trim(Refs::Delete)]
    {
        for limits in [LimitsChange::default(), keyed(1, None)] {
            let mut shard = with_replay(limits);
            for attempt in 1..=2 {
                shard.run(removal.clone());
                assert_eq!(
                    shard.take_due("attempt fields"),
                    format!("{attempt} [k y j z p 1]"),
                    "{removal:?}"
                );
                shard.lead(2 * BACKOFF_MS);
            }
        }
    }
}

#[test]
fn a_cursor_that_passes_a_replay_delivers_the_held_payload() {
    let mut shard = with_replay(LimitsChange::default());
    shard.receipts::<1>("a");
    shard.run(xgroup("s", "g", GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None }));
    let reply = shard.run(xreadgroup("g", "b", "s", ">"));
    assert!(reply.contains("k y j z p 1"), "{reply}");
}

#[test]
fn xsetid_cannot_free_the_id_of_a_held_payload() {
    let mut shard = with_replay(keyed(1, None));
    shard.run(xtrim("s", maxlen(0)));
    let rewind =
        Command::Xsetid { key: key("s"), last_id: EntryId::MIN, entries_added: None, max_deleted_id: None };
    assert!(shard.run(rewind.clone()).contains("holds a replayed entry"));
    shard.run(xack("s", "g", "1-0"));
    assert_eq!(shard.run(rewind), "OK");
}

#[test]
fn trims_still_drop_the_other_released_entries_also_with_reused_ids() {
    let mut shard = with_replay(LimitsChange::default());
    let [held] = shard.receipts("a");
    shard.settle(Fail, &[held]);
    for (dropped, entry) in (1..).zip(["5-0", "6-0", "2-0"]) {
        shard.run(Command::Xsetid {
            key: key("s"),
            last_id: held.id,
            entries_added: None,
            max_deleted_id: None,
        });
        shard.run(xgroup("s", "g", GroupChange::SetId { at: GroupStart::Last, entries_read: None }));
        shard.run(xadd("s", entry, "k x"));
        let [receipt] = shard.receipts("a");
        shard.settle(Fatal, &[receipt]);
        shard.run(xtrim("s", maxlen(0)));
        assert_eq!(["dropped", "replayed"].map(shard.counters("g")), [dropped, 1], "{entry}");
    }
}

#[test]
fn reads_claims_and_the_next_dead_letter_all_see_the_held_payload() {
    for limits in [LimitsChange::default(), keyed(1, None)] {
        let mut shard = with_replay(limits);
        shard.run(exec(vec![xtrim("s", maxlen(0)), dead_letters()]));
        for read in [
            xreadgroup("g", "a", "s", ">"),
            xreadgroup("g", "a", "s", "0"),
            xreadgroup_claim("g", "b", "s", 0),
            Command::Xclaim(xclaim("s", "g", "a", 0, "1-0")),
        ] {
            assert!(shard.run(read.clone()).contains("1-0 k y j z p 1"), "{read:?}");
        }
        assert_eq!(shard.run(xautoclaim("s", "g", "b", 0, "0-0", 9)), "[0-0 [1-0] []]");
        shard.run(Command::Xnack(xnack("s", "g", NackMode::Fatal, "1-0")));
        shard.lead(0);
        assert!(shard.ask(whole("{s}dead")).contains(" k y j z p 1 dead-stream s dead-group g dead-id 1-0 "));
        assert_eq!(shard.counters("g")("replayed"), 0);
    }
}

#[test]
fn a_read_with_noack_returns_the_payload_and_frees_it() {
    for limits in [LimitsChange::default(), keyed(1, None)] {
        let mut shard = with_replay(limits);
        shard.run(exec(vec![xtrim("s", maxlen(0)), xadd("s", "2-0", "k y")]));
        let read = Xreadgroup { noack: true, ..xreadgroup_call("g", "a", "s", ">") };
        assert_eq!(shard.run(Command::Xreadgroup(read)), "s: 1-0 k y j z p 1, 2-0 k y");
        assert_eq!((shard.counters("g")("replayed"), shard.machine.stats().pending), (0, 0));
    }
}

#[test]
fn a_new_keyfield_takes_the_key_and_priority_from_the_held_payload() {
    for length in [0, 1] {
        for limits in [LimitsChange::default(), keyed(1, None)] {
            let mut shard = with_replay(limits);
            shard.run(exec(vec![xtrim("s", maxlen(length)), xadd("s", "2-0", "j z")]));
            let limits = LimitsChange { key_field: Some(key("j")), ..keyed(1, None) };
            shard.run(set_options("g", PolicyChange::default(), limits, priorities(2)));
            shard.lead(0);
            assert_eq!(shard.entry("1-0", "key priority"), "z 1");
            assert_eq!(shard.take_due("id"), "1-0");
        }
    }
}

#[test]
fn a_replay_unblocks_the_key_of_its_dead_letter_and_goes_first() {
    let mut shard = Shard::with_queue(2);
    shard.run(exec(vec![
        dead_letters(),
        set_limits(LimitsChange { pause_on_dead: Some(true), ..keyed(1, None) }),
    ]));
    let [receipt] = shard.receipts("a");
    shard.settle(Fatal, &[receipt]);
    shard.lead(0);
    assert_eq!([shard.entry("1-0", "state key"), shard.take_due("id")], ["dead x", ""]);
    shard.run(exec(vec![xdel("s", "1-0"), replay("g", "1-0", "k x")]));
    assert_eq!(shard.take_due("id"), "1-0");
    shard.run(xack("s", "g", "1-0"));
    assert_eq!(shard.take_due("id"), "2-0");
}
