//! The switch to the corrected rules, and what the reference model leaves out: large queues, wake-ups and restores.

use super::*;
use weir_stream::transfer::{Fragment, LoadStep, SlotSet, Transfer};

fn corrected(jobs: u64) -> Shard {
    let mut shard = Shard::with_jobs(jobs);
    shard.run(Command::correct_rules());
    shard
}

fn skip_all(group: &str) -> Command {
    xgroup("s", group, GroupChange::SetId { at: GroupStart::Last, entries_read: None })
}

/// Loads the keys of `source`, and leaves the load open.
fn load(target: &mut Shard, source: &Shard) {
    let keys = source.machine.slice(&SlotSet::all());
    let fragments: Vec<Fragment> = keys.chunks(usize::MAX).flat_map(Result::unwrap).collect();
    let steps = [
        LoadStep::Open { pause_expiry: false },
        LoadStep::Stage(fragments),
        LoadStep::Merge { replace: true },
    ];
    for (sequence, step) in (0..).zip(steps) {
        assert!(!target.run(Command::Transfer(Transfer::Load { id: 1, sequence, step })).starts_with('!'));
    }
}

/// The state of `old` after the switch, and loaded into a shard that has switched.
fn upgraded(mut old: Shard) -> [Shard; 2] {
    let mut loaded = corrected(0);
    load(&mut loaded, &old);
    loaded.run(Command::Transfer(Transfer::EndLoad { id: 1 }));
    old.run(Command::correct_rules());
    [old, loaded]
}

#[test]
fn at_the_switch_only_entries_that_no_group_needs_count_as_finished() {
    let mut old = Shard::with_jobs(5000);
    old.run(Command::Xreadgroup(Xreadgroup { count: Some(1), ..xreadgroup_call("g", "a", "s", ">") }));
    old.run(exec(vec![skip_all("g"), xadd("s", "6000-0", "n unread"), xgroup_create("s", "h", "$")]));
    old.run(retain_unacked(key("s"), true));
    assert!(old.machine.stats().entries > 2500, "the search is not complete");
    for mut shard in upgraded(old) {
        shard.run(exec(vec![xgroup("s", "g", GroupChange::Destroy), xgroup_create("s", "g", "$")]));
        shard.lead(0);
        assert_eq!(shard.ask(whole("s")), "1-0 n 1, 6000-0 n unread");
        assert_eq!(shard.counters("g")("skipped"), 2);
    }
}

#[test]
fn the_switch_frees_a_group_that_deleted_entries_had_blocked() {
    let mut old = Shard::with_jobs(3);
    old.run(set_policy("s", PolicyChange { max_pending: Some(2), ..Default::default() }));
    old.read("a");
    old.run(exec(vec![Command::Xnack(xnack("s", "g", NackMode::Fatal, "2-0")), xdel("s", "2-0")]));
    assert_eq!(old.read("a"), "nil-array");
    let shards = upgraded(old);
    assert_eq!(shards[0].woken(), ["s"]);
    for mut shard in shards {
        assert_eq!(shard.read("a"), "s: 3-0 n 3");
        assert_eq!(shard.counters("g")("dropped"), 1);
    }
}

#[test]
fn a_shard_switches_before_it_takes_a_queue_from_one_that_has() {
    let (mut source, mut target) = (corrected(100), Shard::new());
    source.run(exec(vec![retain_unacked(key("s"), true), skip_all("g")]));
    load(&mut target, &source);
    target.read("a");
    assert_eq!((target.machine.rules(), target.counters("g")("skipped")), (Rules::Corrected, 100));
}

#[test]
fn thousands_of_alternating_finished_and_skipped_entries_survive_snapshots() {
    let mut shard = corrected(6000);
    shard.run(exec(vec![retain_unacked(key("s"), true), xgroup_create("s", "h", "0")]));
    shard.read("a");
    shard.run(xack("s", "g", &Vec::from_iter((1..=3000).map(|n| (2 * n).to_string())).join(" ")));
    for step in [skip_all("h"), xgroup("s", "g", GroupChange::Destroy)] {
        shard.machine = through_a_snapshot(&shard.machine, 4096);
        shard.run(step);
    }
    shard.lead(0);
    assert_eq!((shard.machine.stats().entries, shard.counters("h")("skipped")), (3000, 3000));
}

#[test]
fn consumers_and_groups_that_leave_start_no_search_through_stuck_entries() {
    let mut shard = corrected(5000);
    shard.read("stuck");
    shard.run(exec(vec![retain_unacked(key("s"), true), xgroup_create("s", "h", "0")]));
    for (group, change) in
        [("h", GroupChange::Destroy), ("g", GroupChange::DelConsumer { consumer: key("idle") })]
    {
        shard.run(xgroup("s", group, change));
        assert_eq!(shard.machine.next_sweep_ms(), None);
    }
}

#[test]
fn expiry_within_a_restored_stream_does_not_release_its_timers() {
    let (mut source, mut target) = (corrected(0), corrected(0));
    let (id, fields) =
        (AddId::Once(Box::new(Idempotent { producer: key("p"), iid: key("1") })), words("n 1"));
    source.run(Command::Xadd(Xadd {
        key: key("s"),
        no_mkstream: false,
        trim: None,
        id,
        fields: fields.clone(),
    }));
    source.run(Command::Retain { key: key("s"), idmp: (None, None), maxlen: None, retain_s: Some(1) });
    source.run(command(DeliveryCommand::Schedule {
        key: key("s"),
        token: key("t"),
        when: ExpireWhen::In(1),
        fields,
    }));
    target.wait_ms(200_000);
    load(&mut target, &source);
    assert_eq!(target.machine.next_record_expiry_ms(), None);
    target.run(Command::ExpireRecords { limit: 9 });
    target.run(Command::ExpireDue { keys: words("s") });
    target.run(Command::correct_rules());
    assert_eq!(target.machine.due_sweeps(target.now_ms, 9), []);
    target.run(Command::Transfer(Transfer::EndLoad { id: 1 }));
    target.lead(0);
    assert_eq!(target.ask(whole("s")), "1200000-0 n 1");
    assert_eq!(target.run(Command::ExpireRecords { limit: 9 }), "1");
}

#[test]
fn records_from_a_clock_that_is_ahead_do_not_stop_deduplication() {
    let add = |iid: &str| {
        let id = AddId::Once(Box::new(Idempotent { producer: key("p"), iid: key(iid) }));
        Command::Xadd(Xadd { key: key("s"), no_mkstream: false, trim: None, id, fields: words("a 1") })
    };
    let mut old = Shard { now_ms: 9_000_000, ..Shard::new() };
    old.run(add("1"));
    let [_, mut loaded] = upgraded(old);
    assert_eq!(["2", "2", "1"].map(|iid| loaded.run(add(iid))), ["9000000-1", "9000000-1", "9000000-0"]);
    loaded.wait_ms(100_000);
    assert_eq!(loaded.run(Command::ExpireRecords { limit: 9 }), "2");
}
