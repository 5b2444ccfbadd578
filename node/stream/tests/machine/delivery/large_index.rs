//! The code paths that only an index with thousands of ordering keys reaches.

use super::*;
use weir_stream::transfer::Change;

const KEYS: u64 = 3000;
const ENTRIES: u64 = 3 * KEYS;
const HOUR_MS: u64 = 3_600_000;

/// Three entries for each key, at mixed levels. Some keys are paused or throttled, and some have entries in flight,
/// released or parked. Under `Rules::Corrected` the group has no priorities.
fn large_index(rules: Rules) -> Shard {
    large_index_after(rules, 450)
}

/// As [`large_index`], after two reads of `count` entries.
fn large_index_after(rules: Rules, count: u64) -> Shard {
    let selection = if rules == Rules::Level8 { priorities(2) } else { Default::default() };
    let limits = keyed(2, Some(Rate { count: 2, window_ms: 1000 }));
    let mut shard = Shard::with_options(rules, ack_wait(HOUR_MS), limits, selection);
    for n in 1..=ENTRIES {
        // The first half of the stream has keys of its own, so that a trim removes some keys entirely.
        let tenant = n % (KEYS / 2) + if n > ENTRIES / 2 { KEYS / 2 } else { 0 };
        shard.run(xadd("s", &format!("{n}-1"), &format!("k {tenant} p {} other {}", n % 7, n % 50)));
    }
    (0..KEYS).step_by(97).for_each(|tenant| _ = shard.run(pause_key(&tenant.to_string(), Some(500))));
    for _ in 0..2 {
        for (n, job) in shard.take(count).iter().enumerate() {
            match n % 3 {
                0 => shard.ack(job),
                1 => shard.fail(job),
                _ => {}
            }
        }
    }
    shard
}

impl Shard {
    fn copy(&self) -> Shard {
        Shard { machine: self.machine.clone(), now_ms: self.now_ms, effects: Vec::new() }
    }

    fn restored(&self) -> Shard {
        Shard { machine: through_a_snapshot(&self.machine, 4096), now_ms: self.now_ms, effects: Vec::new() }
    }

    /// The stored keys and rows of the index.
    fn index_records(&self) -> Vec<Change> {
        let is_table = |change: &Change| matches!(change, Change::Flow { record, .. } if !matches!(record, FlowRecord::State { .. }));
        self.changes().into_iter().filter(is_table).collect()
    }

    /// Adds entries to old and new keys and works for a while. Returns all that a client sees of it.
    fn later_work(&mut self) -> Vec<String> {
        let mut seen = Vec::new();
        for round in 0..4 {
            self.lead(400);
            for tenant in (round..KEYS + 200).step_by(41) {
                self.run(xadd("s", "*", &format!("k {tenant} p {}", tenant % 5)));
            }
            seen.push(self.ask(Query::Delivery(DeliveryQuery::Flow { key: key("s"), group: key("g") })));
            let jobs = self.take(300);
            assert!(!jobs.is_empty());
            jobs.iter().step_by(2).for_each(|job| self.ack(job));
            seen.extend(jobs.into_iter().map(|job| job.id));
        }
        seen
    }

    /// Runs a command that must rebuild the index, and hand the old one back.
    #[track_caller]
    fn rebuild(&mut self, command: Command) {
        assert!(!self.run(command).starts_with('!'));
        let mut steps = 0;
        for effect in self.effects.drain(..) {
            let Effect::Garbage(mut garbage) = effect else { continue };
            while garbage.drop_slice(1) {
                steps += 1;
            }
        }
        assert!(steps > 0, "the old index is freed in steps");
    }

    /// A snapshot is restored row by row, so it shows what the derived state should be.
    #[track_caller]
    fn assert_equals_its_snapshot(mut self) {
        let mut restored = self.restored();
        assert_eq!(restored.machine.flow_bytes(), self.machine.flow_bytes());
        assert!(restored.later_work() == self.later_work());
        assert_eq!(restored.machine.state_hash(), self.machine.state_hash());
    }
}

fn set_id(at: GroupStart) -> Command {
    xgroup("s", "g", GroupChange::SetId { at, entries_read: None })
}

fn set_limits(limits: LimitsChange) -> Command {
    set_options("g", Default::default(), limits, Default::default())
}

fn key_field(name: &str) -> Command {
    set_limits(LimitsChange { key_field: Some(key(name)), ..Default::default() })
}

fn retain(maxlen: Option<u64>, retain_s: Option<u32>) -> Command {
    Command::Retain { key: key("s"), idmp: (None, None), maxlen, retain_s }
}

#[test]
fn one_large_trim_leaves_the_same_index_as_many_small_ones() {
    // If little remains, the index is built from that instead of being revised.
    let cases = [(450, [ENTRIES / 3, 0]), (12, [50, 0])];
    for (rules, (count, lengths)) in
        cases.into_iter().flat_map(|case| [(Rules::Corrected, case), (Rules::Level8, case)])
    {
        let start = large_index_after(rules, count);
        for length in lengths {
            let (mut at_once, mut in_steps) = (start.copy(), start.copy());
            at_once.rebuild(xtrim("s", maxlen(length)));
            for length in (length..=ENTRIES).rev().step_by(50) {
                in_steps.run(xtrim("s", maxlen(length)));
                assert!(!in_steps.effects.iter().any(|effect| matches!(effect, Effect::Garbage(_))));
            }
            assert!(at_once.index_records() == in_steps.index_records(), "{rules:?}, length {length}");
            assert!(at_once.copy().later_work() == in_steps.later_work(), "{rules:?}, length {length}");
            at_once.assert_equals_its_snapshot();
        }
    }
}

#[test]
fn setid_to_the_end_leaves_the_same_index_as_deleting_each_queued_entry() {
    let mut moved = large_index(Rules::Level8);
    let mut deleted = moved.copy();
    moved.rebuild(set_id(GroupStart::Last));
    let pending = deleted.ask(pending_rows("s", "g"));
    for id in (1..=ENTRIES).map(|n| format!("{n}-1")).filter(|id| !pending.contains(&format!("[{id} "))) {
        deleted.run(xdel("s", &id));
    }
    assert!(moved.index_records() == deleted.index_records());
    assert!(moved.later_work() == deleted.later_work());
}

#[test]
fn a_rebuilt_index_behaves_like_one_that_was_restored_from_a_snapshot() {
    for rules in [Rules::Corrected, Rules::Level8] {
        let start = large_index(rules);
        let changes = [
            set_id(GroupStart::Id(id("6000-0"))),
            key_field("other"),
            key_field(""),
            set_limits(keyed(1, None)),
            set_limits(keyed(2, Some(Rate { count: 1, window_ms: 1000 }))),
        ];
        for change in changes {
            let mut shard = start.copy();
            shard.rebuild(change);
            shard.assert_equals_its_snapshot();
        }
    }
}

#[test]
fn commands_that_trim_or_rebuild_a_large_index_are_long_and_ordinary_ones_are_not() {
    let mut shard = large_index(Rules::Level8);
    let add = |trim| xadd_trimmed("s", "*", "k 1", trim);
    let read = Xreadgroup { count: Some(100), ..xreadgroup_call("g", "worker", "s", ">") };
    let cases = [
        (add(Some(maxlen(1000))), true),
        (add(Some(Trim { approximate: true, ..maxlen(1000) })), true),
        (add(Some(minid("8000"))), true),
        (xtrim("s", maxlen(1000)), true),
        (xtrim("s", minid("8000")), true),
        (retain(Some(1000), None), true),
        (set_id(GroupStart::Last), true),
        (key_field("other"), true),
        (set_limits(keyed(1, None)), true),
        (xgroup("s", "g", GroupChange::Destroy), true),
        (add(None), false),
        (add(Some(maxlen(ENTRIES))), false),
        (add(Some(minid("5"))), false),
        (xtrim("s", maxlen(ENTRIES - 10)), false),
        (Command::Xreadgroup(read), false),
        (xack("s", "g", "1-1"), false),
        (xadd_trimmed("another", "*", "k 1", Some(maxlen(0))), false),
    ];
    for (command, is_long) in cases {
        assert_eq!(shard.machine.is_long_write(&command), is_long, "{command:?}");
        let transaction = exec(vec![set("{s}other", "1"), command]);
        assert_eq!(shard.machine.is_long_write(&transaction), is_long, "{transaction:?}");
    }

    // The entries are from the first nine seconds, and all expire together.
    shard.run(retain(None, Some(2000)));
    assert!(!shard.machine.is_long_write(&add(None)));
    shard.wait_ms(2_000_000);
    shard.run(set("another", "1"));
    assert!(shard.machine.is_long_write(&add(None)));
    assert!(shard.machine.is_long_write(&Command::ExpireDue { keys: vec![key("s")] }));
}

/// More keys are closed than a search by age would skip.
#[test]
fn claim_finds_exactly_the_entries_of_open_keys_among_thousands_of_closed_ones() {
    let open = [7, 2500, 4999];
    for closes_by_rate in [true, false] {
        let limits = keyed(2, Some(Rate { count: 2, window_ms: HOUR_MS }));
        let mut shard = Shard::with_options(Rules::Level8, ack_wait(HOUR_MS), limits, Default::default());
        (1..=5000).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), &format!("k {n}"))));
        assert_eq!(shard.take(5000).len(), 5000);
        for n in (1..=5000).filter(|n| !open.contains(n)) {
            shard.run(match closes_by_rate {
                true => xadd("s", "*", &format!("k {n}")),
                false => pause_key(&n.to_string(), None),
            });
        }
        shard.take(5000);
        for mut shard in [shard.restored(), shard] {
            let claim = || xreadgroup_claim("g", "other", "s", 100);
            let wakes = |shard: &Shard| {
                matches!(
                    shard.machine.ready(shard.now_ms, &key("s"), &entries_for("g", Some(100))),
                    Ready::For(_)
                )
            };
            assert!(!wakes(&shard));
            assert_eq!(shard.run(claim()), "nil-array");
            shard.wait_ms(100);
            assert!(wakes(&shard));
            let expected = open.map(|n| format!("{n}-0 k {n} idle 100 after 1")).join(", ");
            assert_eq!(shard.run(claim()), format!("s: {expected}"));
            // The claims have used up the rate of those keys too.
            shard.wait_ms(100);
            assert!(!wakes(&shard));
        }
    }
}

#[test]
fn a_pause_can_be_replaced_at_the_limit_of_paused_keys_from_level_8_on() {
    let mut shard =
        Shard::with_options(Rules::Corrected, ack_wait(HOUR_MS), keyed(1, None), Default::default());
    shard.run(exec((0..100_000).map(|n| pause_key(&n.to_string(), None)).collect()));
    let refusal = "!ERR 100000 keys are paused already: resume some, or pause the whole group";
    assert_eq!(shard.run(pause_key("7", Some(10))), refusal);

    shard.run(Command::switch_rules(Rules::Level8));
    assert_eq!(shard.run(pause_key("7", Some(10))), "OK");
    assert_eq!(shard.run(pause_key("new", None)), refusal);
    shard.lead(11);
    assert_eq!(shard.run(pause_key("new", None)), "OK");
}

#[test]
fn a_reply_of_thousands_of_entries_is_in_id_order() {
    let jobs = large_index(Rules::Level8).take(3000);
    assert_eq!(jobs.len(), 3000);
    assert!(jobs.is_sorted_by_key(|job| id(&job.id)));
}
