//! Priorities, filters and their stored records, in the cases that the reference model does not reach.

use super::*;
use bytes::Bytes;
use weir_stream::transfer::{Change, Fragment};

#[test]
fn a_key_whose_urgent_entries_use_up_its_rate_still_gets_its_other_entries_delivered() {
    let limits = keyed(10, Some(Rate { count: 1, window_ms: 100 }));
    let mut shard = Shard::with_options(Rules::Level8, ack_wait(30_000), limits, priorities(3));
    shard.append("s", 1..=20, "k limited p 1");
    shard.append("s", 21..=40, "k limited p 5");
    // These take every turn of the lowest level, because the key is throttled by then.
    shard.append("s", 41..=100, "p 5");
    let mut levels = String::new();
    for _ in 0..8 {
        for job in shard.take(3) {
            levels.extend(job.fields.strip_prefix("k limited p "));
            shard.ack(&job);
        }
        shard.lead(101);
    }
    assert_eq!(levels, "11151115");
}

#[test]
fn a_filter_that_matches_every_other_entry_loses_none_and_keeps_the_ledger_bounded() {
    const MATCHES: u64 = 20_000;
    // Whether RETAIN-UNACKED is on, whether a second group still needs all entries, and the most ranges in a set.
    for (retains, has_slow_group, ranges_max) in
        [(true, false, 2), (true, true, 16_384), (false, false, 16_384)]
    {
        let selection = filtering("wanted");
        let mut shard = Shard::with_options(Rules::Level8, Default::default(), Default::default(), selection);
        shard.run(retain_unacked(key("s"), retains));
        if has_slow_group {
            shard.run(xgroup_create("s", "slow", "0"));
        }
        for _ in 0..MATCHES / 100 {
            shard.run(exec(
                ["t wanted", "t other"].repeat(100).iter().map(|fields| xadd("s", "*", fields)).collect(),
            ));
            let ids = Vec::from_iter(shard.take(1000).into_iter().map(|job| job.id));
            assert_eq!(shard.run(xack("s", "g", &ids.join(" "))), "100");
        }
        let (mut finished, mut skipped) = (0, 0);
        for change in shard.changes() {
            match change {
                Change::Finished(ranges) => finished += ranges.len(),
                Change::Skipped(ranges) => skipped += ranges.len(),
                _ => {}
            }
        }
        assert!((1..=ranges_max).contains(&finished.max(skipped)), "{finished} finished, {skipped} skipped");

        shard.run(xgroup("s", "slow", GroupChange::Destroy));
        shard.run(retain_unacked(key("s"), true));
        shard.lead(0);
        let left = shard.ask(whole("s"));
        assert_eq!(left.matches("t other").count() as u64, MATCHES);
        // Beyond the bound, entries are not recorded as finished, and so are kept.
        let kept = left.matches("t wanted").count() as u64;
        assert!(
            kept <= if ranges_max == 2 { 0 } else { MATCHES - 16_000 },
            "{kept} finished entries are kept"
        );
        assert_eq!(["filtered", "skipped"].map(shard.counters("g")), [MATCHES, MATCHES + kept]);
    }
}

#[test]
fn a_consumer_from_which_an_urgent_retry_is_withheld_gets_the_next_most_urgent_entries() {
    let mut shard = Shard::with_options(Rules::Level8, ack_wait(2000), Default::default(), priorities(0));
    let priorities_for = |shard: &mut Shard, consumer: &str, count| {
        let read = Xreadgroup { count: Some(count), ..xreadgroup_call("g", consumer, "s", ">") };
        let reply = shard.run(Command::Xreadgroup(read));
        String::from_iter(reply.split(" p ").skip(1).map(|rest| &rest[..1]))
    };
    shard.append("s", 1..=2, "p 1");
    assert_eq!(priorities_for(&mut shard, "ann", 2), "11");
    shard.append("s", 3..=22, "p 5");
    shard.append("s", 23..=27, "p 2");
    shard.lead(2200);
    assert_eq!(priorities_for(&mut shard, "bob", 1), "1");
    // If Ann blocks now, this is when she is woken for the other retry.
    let wake_ms = shard.machine.next_retry_ms(Database::ZERO, &key("s"), b"g");
    assert!(wake_ms.is_some_and(|ms| (shard.now_ms + 1..=shard.now_ms + 2000).contains(&ms)), "{wake_ms:?}");
    assert_eq!(priorities_for(&mut shard, "ann", 5), "22222");
}

fn filtering(patterns: &str) -> SelectionChange {
    SelectionChange { filter: Some(filter("t", patterns)), ..Default::default() }
}

#[test]
fn entries_that_are_read_with_noack_are_dropped_even_if_a_filter_has_filled_the_ledger() {
    let mut shard = Shard::with_options(Rules::Level8, ack_wait(30_000), Default::default(), filtering("a"));
    shard.run(xgroup_create("s", "slow", "0"));
    shard.run(retain_unacked(key("s"), true));
    let finish_matches = |shard: &mut Shard, count: usize| {
        shard.run(exec(
            ["t b", "t b", "t a"].repeat(count).iter().map(|fields| xadd("s", "*", fields)).collect(),
        ));
        let ids = Vec::from_iter(shard.take(1000).into_iter().map(|job| job.id));
        assert_eq!(shard.run(xack("s", "g", &ids.join(" "))), count.to_string());
    };
    let read_slowly = |shard: &mut Shard, count: u64| {
        let read =
            Xreadgroup { count: Some(count), noack: true, ..xreadgroup_call("slow", "worker", "s", ">") };
        shard.run(Command::Xreadgroup(read)).starts_with("s: ")
    };
    // Each match is a range of its own, and the ledger takes 16,384.
    for _ in 0..165 {
        finish_matches(&mut shard, 100);
    }
    for _ in 0..30 {
        finish_matches(&mut shard, 1);
        for _ in 0..3 {
            assert!(read_slowly(&mut shard, 1));
        }
    }
    while read_slowly(&mut shard, 1000) {}
    shard.lead(0);
    assert_eq!(shard.ask(xlen("s")), "0");
}

#[test]
fn finished_entries_are_dropped_once_a_narrower_filter_rejects_them_after_setid() {
    let mut shard =
        Shard::with_options(Rules::Level8, Default::default(), Default::default(), filtering("b"));
    let set_filter =
        |patterns: &str| set_options("f", ack_wait(30_000), Default::default(), filtering(patterns));
    shard.run(xgroup_create("s", "f", "0"));
    assert_eq!(shard.run(set_filter("a b")), "OK");
    shard.run(retain_unacked(key("s"), true));
    shard.append("s", 1..=1, "t a");
    shard.append("s", 2..=21, "t b");
    shard.take(100).iter().for_each(|job| shard.ack(job));
    assert_eq!(shard.run(set_filter("a")), "OK");
    shard.lead(0);
    assert_eq!(shard.ask(xlen("s")), "21");

    shard.run(xgroup("s", "f", GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None }));
    shard.lead(0);
    assert_eq!(shard.ask(whole("s")), "1-1 t a");
}

#[test]
fn a_key_whose_later_entries_are_exhausted_is_reported_with_the_first_of_them() {
    let rows = |shard: &Shard, query: DeliveryQuery| -> Vec<String> {
        match shard.machine.query_as_logged(shard.now_ms, &Query::Delivery(query)) {
            Reply::Array(rows) => rows.iter().map(|row| values(row, "key id reason")).collect(),
            other => panic!("{other:?}"),
        }
    };
    let once = || PolicyChange { max_deliver: Some(1), ..ack_wait(30_000) };

    // The later entries went first because they are more urgent.
    let mut shard = Shard::with_options(Rules::Level8, once(), keyed(2, None), priorities(10));
    shard.append("s", 1..=1, "k healthy p 1");
    shard.take(1);
    shard.append("s", 2..=2, "k a p 5");
    shard.append("s", 3..=4, "k a p 1");
    shard.take(2).iter().for_each(|job| shard.fail(job));
    let blocked = DeliveryQuery::BlockedKeys { key: key("s"), group: key("g"), count: 10 };
    assert_eq!(rows(&shard, blocked), ["a 3-1 exhausted", "healthy 1-1 in-flight"]);

    // The oldest entry is queued because it was replayed.
    for rules in [Rules::Corrected, Rules::Level8] {
        let mut shard = Shard::with_options(rules, once(), keyed(2, None), Default::default());
        shard.append("s", 1..=3, "k a");
        shard.take(1).iter().for_each(|job| shard.ack(job));
        shard.take(2).iter().for_each(|job| shard.fail(job));
        shard.replay("1-1");
        let all = DeliveryQuery::Keys { key: key("s"), group: key("g"), count: 10 };
        assert_eq!(rows(&shard, all), ["a 2-1 exhausted"], "{rules:?}");
    }
}

#[test]
fn malformed_records_of_level_8_are_refused() {
    // The group `g` has the key number 1, with one queued entry at level 3. The group `plain` has no flow control.
    let accepts = |rules, group: &str, record| {
        let mut shard = Shard::with_options(rules, ack_wait(30_000), keyed(1, None), Default::default());
        shard.run(exec(vec![xadd("s", "1-0", "k a"), xgroup_create("s", "plain", "0")]));
        let changes = vec![Change::Flow { group: key(group), record }];
        shard.keys().apply(&[Fragment { key: key("s"), changes }]).is_ok()
    };
    let lanes = |number, priorities: &[u8]| {
        let lanes = priorities.iter().map(|&priority| LaneRecord { priority, turn: 1, passed: 0 }).collect();
        FlowRecord::Lanes(vec![KeyLanes { number, name: Some(key("b")), paused_until_ms: 0, lanes }])
    };
    // A row is an ID and a tag, which has the key, the stage and the level from 0.
    let row = |table, key: u8, stage: u8, level: u8| {
        let added = Bytes::from(vec![2, 0, key << 6 | stage << 3 | level]);
        FlowRecord::Rows { table, removed: Bytes::new(), added }
    };
    let grace = |removed: &'static [u8], added: &'static [u8]| FlowRecord::Rows {
        table: FlowTable::Grace,
        removed: removed.into(),
        added: added.into(),
    };
    let scheduler = |patterns| {
        let selection = Selection { filter: Some(filter("t", &"a ".repeat(patterns))), ..Selection::NONE };
        FlowRecord::Scheduler(Box::new(SchedulerState { selection, ..Default::default() }))
    };
    let sound = [
        lanes(2, &[1, 5]),
        lanes(1, &[1, 3]),
        row(FlowTable::RankedQueued, 1, 0, 2),
        grace(&[], &[1, 0, 9]),
        scheduler(FILTER_PATTERNS_MAX),
    ];
    for record in sound {
        assert!(accepts(Rules::Level8, "g", record.clone()), "{record:?}");
        assert!(!accepts(Rules::Level8, "plain", record.clone()), "{record:?}");
    }
    let malformed = [
        ("no lanes", lanes(2, &[])),
        ("priority 0", lanes(2, &[0])),
        ("priority 6", lanes(2, &[6])),
        ("lanes out of order", lanes(2, &[3, 1])),
        ("a repeated lane", lanes(2, &[3, 3])),
        ("key number 0", lanes(0, &[3])),
        ("a key number that fits no tag", lanes(1 << 58, &[3])),
        ("a lane with entries is left out", lanes(1, &[1])),
        ("a row in a missing lane", row(FlowTable::RankedQueued, 1, 0, 0)),
        ("a row at level 6", row(FlowTable::RankedQueued, 1, 0, 5)),
        ("a row in an unknown stage", row(FlowTable::RankedStarted, 1, 5, 2)),
        ("a row with a level but no key", row(FlowTable::RankedQueued, 0, 0, 0)),
        ("a missing grace period is removed", grace(&[1, 0, 9], &[])),
        ("a repeated grace period", grace(&[], &[1, 0, 9, 0, 0, 0])),
        ("too many patterns", scheduler(FILTER_PATTERNS_MAX + 1)),
    ];
    for (fault, record) in malformed {
        assert!(!accepts(Rules::Level8, "g", record), "{fault}");
    }
    assert!(!accepts(Rules::Corrected, "g", lanes(2, &[3])), "lanes before the scheduler");
}

#[test]
fn under_widenonly_a_filter_loses_patterns_only_by_narrow() {
    use PolicyOption::{Narrow, Reset, WidenOnly};
    let only = |patterns: &str| PolicyOption::Filter(filter("t", patterns));
    let set = |options| command(DeliveryCommand::set_options(key("s"), key("g"), options));
    let mut shard = Shard::with_jobs(0);
    shard.run(Command::switch_rules(Rules::Level8));
    assert!(shard.run(set(vec![WidenOnly(true)])).starts_with("!TRYAGAIN"));
    shard.run(Command::switch_rules(Rules::Level9));
    shard.run(set(vec![Reset]));
    let many = Vec::from_iter((0..62).map(|n: u32| n.to_string())).join(" ");
    for (options, reply, expected) in [
        (vec![WidenOnly(true), only("a b")], "OK", "[a b] 1"),
        (vec![only("a")], "OK", "[a b] 1"),
        (vec![Reset, only("c a")], "OK", "[a b c] 1"),
        (vec![only(&many)], "exceed 64 patterns", "[a b c] 1"),
        (vec![PolicyOption::Filter(filter("k", "a"))], "another field", "[a b c] 1"),
        (vec![Narrow, only("b")], "OK", "[b] 1"),
        (vec![PolicyOption::Filter(Default::default())], "OK", "1"),
        (vec![only("a")], "OK", "1"),
        (vec![WidenOnly(false), only("a")], "OK", "[a]"),
        (vec![WidenOnly(true), only("b")], "OK", "[a b] 1"),
    ] {
        assert!(shard.run(set(options.clone())).contains(reply), "{options:?}");
        // The end of a quota removes job state that is otherwise empty.
        shard.run(set_quota("g", Some(NO_BOUNDS)));
        shard.run(set_quota("g", None));
        shard.machine = through_a_snapshot(&shard.machine, 7);
        let query = DeliveryQuery::Policy { key: key("s"), group: key("g"), with_stats: false };
        let policy = shard.machine.query_as_logged(shard.now_ms, &Query::Delivery(query));
        assert_eq!(values(&policy, "filter widenonly"), expected, "{options:?}");
    }
}
