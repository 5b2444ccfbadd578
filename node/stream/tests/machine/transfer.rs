//! Slot migration and loads: what arrives equals what was sent, and every step is safe to repeat.

use crate::delivery::{any_workload, with_receipts};
use crate::support::*;
use bytes::Bytes;
use proptest::prelude::*;
use weir_stream::transfer::*;
use weir_stream::*;

const FIRST: Attempt = Attempt { source: 0, number: 1 };

impl Shard {
    fn without_slots() -> Shard {
        let mut shard = Shard { machine: Machine::new(), now_ms: 5, effects: Vec::new() };
        assert_eq!(shard.step(Transfer::Found), "OK");
        shard
    }

    /// Applies a step as a follower would get it, and continues from a snapshot.
    pub(crate) fn step(&mut self, step: Transfer) -> String {
        let batch = Batch { stamp: Stamp { now_ms: 0 }, commands: vec![Command::Transfer(step)] };
        let reply = self.run(Batch::decode(&batch.encode()).unwrap().commands.remove(0));
        let restored = through_a_snapshot(&self.machine, 4096);
        assert_eq!(
            (restored.state_hash(), restored.stats()),
            (self.machine.state_hash(), self.machine.stats())
        );
        self.machine = restored;
        reply
    }

    fn load(&mut self, sequence: u64, step: LoadStep) -> String {
        self.step(Transfer::Load { id: 7, sequence, step })
    }

    pub(crate) fn keys(&self) -> Slice {
        self.machine.slice(&SlotSet::all())
    }
}

fn offer(migration: u64) -> Transfer {
    Transfer::Offer { migration, ranges: SlotSet::all().ranges().to_vec() }
}

fn fragments(keys: &Slice) -> Vec<Fragment> {
    keys.chunks(usize::MAX).flat_map(Result::unwrap).collect()
}

/// Everything about the keys except how lists are cut into runs and the order in which a sorted set is sent.
pub(crate) fn contents(keys: &Slice) -> Vec<String> {
    let lines = |change: Change| -> Vec<String> {
        match change {
            Change::ListRun(run) => run.elements().unwrap().iter().map(|one| format!("{one:?}")).collect(),
            Change::Elements(elements) => elements.iter().map(|one| format!("{one:?}")).collect(),
            Change::Scores(mut scores) => {
                scores.sort_by(|a, b| a.0.cmp(&b.0));
                vec![format!("{scores:?}")]
            }
            other => vec![format!("{other:?}")],
        }
    };
    let key =
        |one: Fragment| [format!("{:?}", one.key)].into_iter().chain(one.changes.into_iter().flat_map(lines));
    fragments(keys).into_iter().flat_map(key).collect()
}

/// Runs each round of commands at the source, and stages the changes. Returns the destination after the handover.
pub(crate) fn migrate(source: &mut Shard, rounds: Vec<Vec<Command>>, weight_max: usize) -> Shard {
    let (mut destination, mut sent, mut sequence) = (Shard::without_slots(), Slice::default(), 0);
    assert_eq!(source.step(offer(1)), "1");
    for commands in rounds {
        for command in commands {
            source.wait_ms(37);
            source.run(with_receipts(command, &source.machine));
        }
        let now = source.keys();
        for fragments in now.changes_since(&sent, weight_max).map(Result::unwrap) {
            assert_eq!(destination.step(Transfer::Stage { attempt: FIRST, sequence, fragments }), "OK");
            sequence += 1;
        }
        sent = now;
    }
    assert_eq!(destination.machine.stats().keys, 0, "staged keys are invisible");
    assert_eq!(source.step(Transfer::Freeze { attempt: 1 }), "OK");
    let handover = source.machine.handover().unwrap();
    let activated = destination.step(Transfer::Activate { attempt: FIRST, sequence, handover });
    assert_eq!(activated, source.now_ms.to_string(), "the destination adopts the source's time");
    assert_eq!(contents(&destination.keys()), contents(&sent));
    destination.now_ms = source.now_ms;
    destination
}

/// An edit of a value that spans many runs or blocks.
pub(crate) fn large_edit() -> impl Strategy<Value = Command> {
    (0..11u32, 0..600u32, 1..200u32).prop_map(|(kind, from, count)| {
        let names: Vec<Bytes> = (from..from + count).map(|n| format!("{:040}", n * 7 % 800).into()).collect();
        let (hash, list) = (key("hash"), vec![key("list")]);
        let end = if from % 2 == 0 { End::Left } else { End::Right };
        let edit_list = |edit| Command::EditList { keys: list, edit };
        let edit_set = |edit| Command::EditSet { keys: vec![key("set")], edit };
        let edit_sorted = |edit| Command::EditSortedSet { keys: vec![key("sorted")], edit };
        match kind {
            0 => {
                let pairs = names.into_iter().map(|name| (name, count.to_string().into())).collect();
                Command::EditHash { key: hash, edit: HashEdit::Set { pairs, says_ok: false } }
            }
            1 => Command::EditHash { key: hash, edit: HashEdit::Remove { fields: names } },
            2 => edit_set(SetEdit::Add { members: names }),
            3 => edit_set(SetEdit::Remove { members: names }),
            4 => {
                let members = names.into_iter().map(|name| (f64::from(count), name)).collect();
                edit_sorted(SortedSetEdit::Add { members, only: AddOnly::default(), tells_changed: false })
            }
            5 => edit_sorted(SortedSetEdit::Remove { members: names }),
            6 | 7 => edit_list(ListEdit::Push { end, elements: names, only_if_present: false }),
            8 => edit_list(ListEdit::Pop { end, count: Some(count.into()) }),
            9 => edit_list(ListEdit::Set {
                index: from.into(),
                element: vec![b'x'; count as usize * 9].into(),
            }),
            _ => exec((0..count).map(|n| set(&format!("{{k}}{}", from + n), &count.to_string())).collect()),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn a_copy_and_its_diffs_arrive_equal_and_behave_the_same(
        (rounds, later) in any_workload(|command| (
            prop::collection::vec(prop::collection::vec(command.clone(), 0..60), 1..8),
            prop::collection::vec(command, 0..30),
        )),
        weight_max in 1..1000usize,
    ) {
        let mut source = Shard::new();
        let mut destination = migrate(&mut source, rounds, weight_max);
        assert_eq!(source.step(Transfer::Thaw { attempt: 1 }), "OK");
        destination.run(Command::Configure(source.machine.settings()));
        destination.run(Command::switch_rules(source.machine.rules()));
        for command in later {
            let command = with_receipts(command, &source.machine);
            prop_assert_eq!(destination.run(command.clone()), source.run(command));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn large_values_arrive_equal(rounds in prop::collection::vec(prop::collection::vec(large_edit(), 0..30), 1..5)) {
        migrate(&mut Shard::new(), rounds, 40_000);
    }
}

#[test]
fn a_diff_of_a_large_stream_holds_only_what_changed() {
    let mut shard = Shard::new();
    shard.run(xgroup_create("s", "g", "0-0"));
    (1..=20_000).for_each(|ms| _ = shard.run(xadd("s", &format!("{ms}-1"), "f v")));
    shard.run(xreadgroup("g", "c", "s", ">"));
    let before = shard.keys();
    shard.run(xack("s", "g", "9000-1"));
    shard.run(xadd("s", "*", "f v"));
    let bytes = |chunks: Vec<Vec<Fragment>>| chunks.iter().flatten().map(Fragment::bytes).sum::<usize>();
    assert!(bytes(before.chunks(1 << 20).map(Result::unwrap).collect()) > 500_000);
    assert!(bytes(shard.keys().changes_since(&before, 1 << 20).map(Result::unwrap).collect()) < 2000);
}

/// A source with one key that is frozen, and a destination that has staged it.
fn frozen() -> (Shard, Shard, Transfer) {
    let (mut source, mut destination) = (Shard::new(), Shard::without_slots());
    source.run(set("k", "v"));
    source.step(offer(1));
    let stage = Transfer::Stage { attempt: FIRST, sequence: 0, fragments: fragments(&source.keys()) };
    assert_eq!([destination.step(stage.clone()), destination.step(stage)], ["OK", "OK"]);
    source.step(Transfer::Freeze { attempt: 1 });
    let activate =
        Transfer::Activate { attempt: FIRST, sequence: 1, handover: source.machine.handover().unwrap() };
    (source, destination, activate)
}

#[test]
fn the_first_of_activate_and_abort_decides() {
    let (abort, get) = (Transfer::Abort { attempt: FIRST }, || Query::Get { key: key("k") });
    let (_, mut destination, activate) = frozen();
    assert_eq!([destination.step(activate), destination.step(abort.clone())], ["1000000", "1000000"]);
    assert_eq!(destination.ask(get()), "v");

    let (_, mut destination, activate) = frozen();
    assert_eq!([destination.step(abort), destination.step(activate)], ["nil", "nil"]);
    assert!(destination.ask(get()).starts_with("!MOVED"));
    assert_eq!(destination.machine.stats().memory_bytes, 0);
}

#[test]
fn an_incomplete_or_flushed_staging_is_never_activated() {
    let (_, mut destination, activate) = frozen();
    destination.run(Command::Flush);
    assert_eq!(destination.step(activate), "nil");

    let (_, mut destination, Transfer::Activate { attempt, sequence, mut handover }) = frozen() else {
        panic!()
    };
    handover.totals[0] += 1;
    assert_eq!(destination.step(Transfer::Activate { attempt, sequence, handover }), "nil");
}

#[test]
fn frozen_slots_serve_nothing_and_leave_only_by_a_decision() {
    let (mut source, ..) = frozen();
    for command in [set("k", "w"), Command::Flush] {
        assert!(source.run(command).starts_with("!MOVED"));
    }
    assert_eq!(source.ask(Query::KeyCount), "0");
    for step in [
        offer(1),
        offer(2),
        Transfer::Close { migration: 1, activated_ms: None },
        Transfer::Thaw { attempt: 2 },
    ] {
        assert!(source.step(step).starts_with("!ERR"));
    }
    assert_eq!(source.step(Transfer::Close { migration: 1, activated_ms: Some(2_000_000) }), "OK");
    assert_eq!((source.machine.stats().memory_bytes, source.machine.last_stamp_ms()), (0, 2_000_000));
    assert!(source.machine.is_founded(), "a drained shard must not take its first slots back");
}

#[test]
fn a_cancelled_migration_cannot_start_again() {
    let mut source = Shard::new();
    source.step(offer(1));
    source.step(Transfer::Close { migration: 1, activated_ms: None });
    assert!(source.step(Transfer::Freeze { attempt: 1 }).starts_with("!ERR"));
    assert_eq!(source.step(offer(1)), "!ERR the migration has ended");
}

#[test]
fn a_merge_refuses_existing_keys_and_replacing_keeps_the_last_id() {
    let mut shard = Shard::new();
    shard.run(xadd("s", "1-1", "f old"));
    let backup = fragments(&shard.keys());
    shard.run(xadd("s", "9-1", "f new"));
    shard.load(0, LoadStep::Open { pause_expiry: false });
    shard.load(1, LoadStep::Stage(backup));
    assert_eq!(shard.step(offer(1)), "!ERR a restore or import is running");
    assert_eq!(shard.load(2, LoadStep::Merge { replace: false }), "!BUSYKEY the key \"s\" already exists");
    assert_eq!(shard.load(2, LoadStep::Merge { replace: true }), "OK");
    assert_eq!(shard.ask(whole("s")), "1-1 f old");
    assert!(shard.run(xadd("s", "5-1", "f v")).contains("equal or smaller"));
}

#[test]
fn a_repeated_step_of_a_load_runs_once_and_repeats_its_errors() {
    let mut shard = Shard::new();
    shard.load(0, LoadStep::Open { pause_expiry: false });
    let run = LoadStep::Run(vec![(None, xadd("s", "*", "f v")), (None, xadd("s", "1-1", "f v"))]);
    let first = shard.load(1, run.clone());
    assert!(first.contains("equal or smaller"), "{first}");
    assert_eq!((shard.load(1, run.clone()), shard.ask(xlen("s"))), (first, "1".to_owned()));
    assert!(shard.load(3, run).contains("missing"));
    assert_eq!(shard.machine.idle_loads(shard.now_ms + LOAD_IDLE_MS_MAX + 1), [7]);
}

#[test]
fn nothing_expires_while_a_load_pauses_expiry() {
    let mut shard = Shard::new();
    shard.run(set("k", "v"));
    shard.run(pexpire("k", 10));
    shard.load(0, LoadStep::Open { pause_expiry: true });
    shard.wait_ms(20);
    assert_eq!(
        (shard.ask(Query::Get { key: key("k") }), shard.machine.next_due_ms()),
        ("v".to_owned(), None)
    );
    shard.step(Transfer::EndLoad { id: 7 });
    assert_eq!(shard.machine.due_keys(shard.now_ms, 9), [key("k")]);
}

fn follow(source: &str, databases: &[u8]) -> LoadStep {
    let databases = databases.iter().map(|number| Database::new(*number).unwrap()).collect();
    LoadStep::Follow(Following { source: source.into(), name: "old:6379".into(), databases })
}

#[test]
fn only_the_followed_databases_stop_expiring() {
    let mut shard = Shard::new();
    for database in Database::all().take(3) {
        shard.run(set("k", "v").in_database(database));
        shard.run(pexpire("k", 10).in_database(database));
    }
    shard.wait_ms(20);
    for (sequence, followed, expected) in [(0, &[1][..], [true, false, true]), (1, &[0, 1, 2], [false; 3])] {
        shard.load(sequence, follow("a", followed));
        for (database, due) in Database::all().zip(expected) {
            let read = shard.machine.query(shard.now_ms, &Query::Get { key: key("k") }.in_database(database));
            assert_eq!(matches!(read, Answer::Due(_)), due);
            assert_eq!(shard.machine.in_database(database).due_keys(shard.now_ms, 9).len(), usize::from(due));
        }
        assert_eq!(shard.machine.next_due_ms().is_some(), expected.contains(&true));
    }
    shard.step(Transfer::EndLoad { id: 7 });
    assert_eq!(shard.machine.due_keys(shard.now_ms, 9), [key("k")]);
}

#[test]
fn a_source_is_followed_into_each_database_only_once() {
    let mut shard = Shard::new();
    for (id, sequence, step, accepted) in [
        (1, 0, follow("a", &[1]), true),
        (2, 0, follow("b", &[1]), true),
        (3, 0, follow("a", &[1, 2]), false),
        (3, 0, follow("a", &[2]), true),
        (1, 1, follow("a", &[1, 2]), false),
        (1, 1, follow("a", &[1, 3]), true),
        (4, 0, LoadStep::Open { pause_expiry: true }, false),
    ] {
        let reply = shard.step(Transfer::Load { id, sequence, step });
        assert_eq!(!reply.starts_with('!'), accepted, "load {id}: {reply}");
    }
    assert_eq!(shard.machine.followed().count(), 3);
}

#[test]
fn only_one_load_at_a_time_pauses_expiry() {
    let mut shard = Shard::new();
    let open = |id, pause_expiry| Transfer::Load { id, sequence: 0, step: LoadStep::Open { pause_expiry } };
    let slots = shard.step(open(1, true));
    assert!(!slots.starts_with('!'), "{slots}");
    assert_eq!(shard.step(open(1, true)), slots, "a retry");
    assert!(shard.step(open(2, true)).starts_with("!ERR another import is following"));
    assert_eq!(shard.step(open(3, false)), slots);
    assert_eq!(shard.machine.loads().map(|load| load.id).collect::<Vec<_>>(), [1, 3]);
    shard.step(Transfer::EndLoad { id: 1 });
    assert_eq!(shard.step(open(2, true)), slots);
}

#[test]
fn damaged_fragments_are_refused_or_leave_a_valid_state() {
    let mut source = Shard::new();
    for command in [xgroup_create("s", "g", "0-0"), xadd("s", "1-1", "f v"), xreadgroup("g", "c", "s", ">")] {
        source.run(command);
    }
    let bytes = encode(&fragments(&source.keys()));
    for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << bit;
        let Ok(fragments) = decode(&damaged) else { continue };
        let mut shard = Shard::new();
        shard.load(0, LoadStep::Open { pause_expiry: false });
        shard.load(1, LoadStep::Stage(fragments));
        shard.load(2, LoadStep::Merge { replace: false });
        shard.ask(Query::XinfoStream { key: key("s"), full: Some(0) });
    }
}

#[test]
fn a_seal_leaves_a_twin_from_another_shard_alone_after_swapdb() {
    let databases = [1, 2].map(|number| Database::new(number).unwrap());
    let seal = |shard: &Shard| {
        shard.machine.next_seal(&mut shard.machine.idle_streams(u64::MAX), usize::MAX).unwrap()
    };
    let (mut shard, mut handover) = (Shard::without_slots(), None);
    // The two streams differ only in their first entry.
    for (sequence, database) in (0u64..).zip(databases) {
        let mut source = Shard::new();
        source
            .run(xadd("s", "1-1", &format!("v {}", sequence.to_string().repeat(300))).in_database(database));
        source.run(seal(&source));
        source.run(xadd("s", "2-1", &format!("v {}", "x".repeat(300))).in_database(database));
        let fragments = fragments(&source.keys());
        assert_eq!(shard.step(Transfer::Stage { attempt: FIRST, sequence, fragments }), "OK");
        source.step(offer(1));
        source.step(Transfer::Freeze { attempt: 1 });
        handover = source.machine.handover();
    }
    let mut handover = handover.unwrap();
    handover.totals = handover.totals.map(|total| 2 * total);
    shard.step(Transfer::Activate { attempt: FIRST, sequence: 2, handover });
    let entries = |shard: &Shard| databases.map(|database| shard.ask(whole("s").in_database(database)));
    let outdated = seal(&shard);
    assert_eq!(shard.run(Command::SwapDatabases(databases[0], databases[1]).in_database(databases[0])), "OK");
    let before = entries(&shard);
    assert_eq!((shard.run(outdated).as_str(), entries(&shard)), ("1", before));
}
