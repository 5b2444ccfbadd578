//! A script that commits has the same effect as its speculative run on a copy of the state.

use crate::delivery::{any_workload, with_receipts};
use crate::hashes::{hpexpire, hset};
use crate::support::*;
use proptest::prelude::*;
use weir_stream::*;

/// Runs the commands speculatively, applies `meanwhile`, and then tries to commit. Returns the replies that the trial
/// got, and whether it committed.
fn script(shard: &mut Shard, writes: Vec<Command>, meanwhile: Vec<Command>) -> (Vec<String>, bool) {
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
    let told = writes.into_iter().map(|command| show(&trial.write(command))).collect();
    shard.wait_ms(5);
    for command in meanwhile {
        shard.run(command);
    }
    (told, shard.run(trial.take().into_command(trial.now_ms())) == "OK")
}

#[test]
fn a_script_is_applied_atomically_as_of_the_time_at_which_it_ran() {
    let mut shard = Shard::new();
    let (told, counted) = script(
        &mut shard,
        vec![xadd("s", "*", "f v"), xadd("s", "*", "f v"), pexpire("s", 7)],
        vec![set("t", "x")],
    );
    assert!(counted);
    assert_eq!(told, ["1000000-0", "1000000-1", "1"]);
    assert_eq!(shard.ask(Query::Ttl { key: key("s"), seconds: false, absolute: true }), "1000007");
    assert_eq!(shard.woken(), ["s"], "readers look again once, after all of it");
}

#[test]
fn a_change_to_a_key_that_a_script_read_rejects_all_its_writes() {
    let group = || {
        let mut shard = Shard::new();
        shard.run(xadd("s", "1-1", "f v"));
        shard.run(xgroup_create("s", "g", "0"));
        shard
    };
    let overtaken = |shard: &mut Shard, meanwhile| {
        !script(shard, vec![set("t", "x"), xlen_and_add("s")], vec![meanwhile]).1
    };
    for meanwhile in
        [xadd("s", "*", "f v"), del("s"), pexpire("s", 1), xreadgroup("g", "c", "s", ">"), set("t", "y")]
    {
        let mut shard = group();
        assert!(overtaken(&mut shard, meanwhile.clone()), "{meanwhile:?}");
        assert_ne!(shard.ask(Query::Get { key: key("t") }), "x");
    }
    assert!(!overtaken(&mut group(), set("u", "x")));
}

#[test]
fn a_script_sees_no_expired_key_and_a_logged_expiry_invalidates_it() {
    let mut shard = Shard::new();
    shard.run(set("t", "x"));
    shard.run(pexpire("t", 3));
    assert!(!script(&mut shard, vec![xadd("t2", "*", "f v"), append("t")], vec![]).1, "it ended meanwhile");
    shard.run(set("t", "x"));
    shard.run(pexpire("t", 3));
    shard.wait_ms(3);
    assert_eq!(script(&mut shard, vec![append("t")], vec![]), (vec!["1".into()], true));
}

/// A shard in which one field of `h` and one entry of `s` have expired. Another field expires in 3 ms.
fn partly_expired(database: Database) -> Shard {
    let mut shard = Shard::new();
    shard.run(Command::switch_rules(Rules::NEWEST));
    let retain = Command::Retain { key: key("s"), idmp: (None, None), maxlen: None, retain_s: Some(1) };
    let fields = [hset("h", "a 1 b 2 c 3"), hpexpire("h", "a", 2000), hpexpire("h", "b", 2003)];
    for command in fields.into_iter().chain([xadd("s", "*", "f v"), retain]) {
        shard.run(command.in_database(database));
    }
    shard.wait_ms(2000);
    shard
}

#[test]
fn a_script_commits_in_whatever_order_it_meets_partly_expired_keys() {
    for database in Database::all().take(2) {
        for (first, is_in_round) in (0..3).flat_map(|first| [(first, true), (first, false)]) {
            let mut shard = partly_expired(database);
            let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
            if is_in_round {
                trial = trial.predicting(false);
            } else {
                shard.wait_ms(5);
                shard.run(set("other", "x"));
            }
            let fields = Query::Hash { key: key("h"), query: HashQuery::All }.in_database(database);
            let mut ops =
                [Op::Command(append("t")), Op::Command(xadd("s", "*", "f v")), Op::Query(fields.clone())];
            ops.rotate_left(first);
            for op in ops {
                trial.op(&op.in_database(database));
            }
            assert_eq!(shard.run(trial.take().into_command(trial.now_ms())), "OK");
            assert_eq!(show(&shard.machine.query_as_logged(0, &fields)), "{b=2 c=3}");
            assert_eq!(shard.ask(xlen("s").in_database(database)), "1");
        }
    }
}

#[test]
fn a_change_to_a_partly_expired_key_rejects_a_script() {
    for database in Database::all().take(2) {
        for meanwhile in [hset("h", "c 4"), del("h"), Command::ExpireDue { keys: words("h") }] {
            let (writes, meanwhile) =
                (vec![hset("h", "d 5").in_database(database)], meanwhile.in_database(database));
            assert!(!script(&mut partly_expired(database), writes, vec![meanwhile]).1);
        }
    }
}

#[test]
fn rolled_back_writes_are_not_applied() {
    let mut shard = Shard::new();
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
    trial.write(set("a", "1"));
    let mark = trial.mark();
    trial.write(set("a", "2"));
    trial.undo(mark);
    assert_eq!(show(&trial.read(&Query::Get { key: key("a") })), "1");
    shard.run(trial.take().into_command(trial.now_ms()));
    assert_eq!(shard.ask(Query::Get { key: key("a") }), "1");
}

fn xlen_and_add(name: &str) -> Command {
    xadd(name, "*", "f v")
}

fn append(name: &str) -> Command {
    Command::EditString { key: key(name), edit: StringEdit::Append(key("y")) }
}

#[test]
fn apply_removes_the_members_that_a_script_popped() {
    let mut shard = Shard::new();
    let set_edit = |edit| Command::EditSet { keys: vec![key("u")], edit };
    let members = (0..100).map(|n| key(&n.to_string())).collect();
    shard.run(set_edit(SetEdit::Add { members }));
    let pops = [None, Some(3), None].map(|count| set_edit(SetEdit::Pop { count }));
    let (told, counted) = script(&mut shard, pops.into(), vec![set("t", "x")]);
    assert!(counted);
    let drawn = words(&told.join(" ").replace(['[', ']'], ""));
    assert_eq!(drawn.len(), 5);
    let has = SetQuery::HasEach { members: drawn };
    assert_eq!(shard.ask(Query::Sets { keys: vec![key("u")], query: has }), "[0 0 0 0 0]");
}

#[test]
fn a_trial_executes_each_write_once_and_predicts_its_result_unless_a_key_has_expired() {
    let mut shard = Shard::new();
    shard.run(set("old", "x"));
    shard.run(pexpire("old", 3));
    shard.wait_ms(3);
    for (name, is_predicted) in [("new", true), ("old", false)] {
        let mut trial = Trial::new(shard.machine.clone(), shard.now_ms).predicting(false);
        trial.write(append(name));
        trial.write(append(name));
        let mut tried = trial.take();
        assert_eq!((tried.executed_writes(), tried.take_prediction().is_some()), (2, is_predicted));
    }
}

#[test]
fn a_prediction_and_its_command_both_reject_another_state() {
    let (database, mut shard) = (Database::new(1).unwrap(), Shard::new());
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms).predicting(false);
    trial.write(append("t").in_database(database));
    let mut tried = trial.take();
    shard.run(set("t", "x").in_database(database));
    assert!(!tried.take_prediction().unwrap().starts_from(&shard.machine));
    assert_ne!(shard.run(tried.into_command(trial.now_ms())), "OK");
}

#[test]
fn adopting_a_state_leaves_a_large_deleted_value_to_the_server() {
    let mut shard = Shard::new();
    shard.run(set("large", &"x".repeat(1 << 20)));
    shard.run(set("small", "x"));
    for (name, is_left) in [("small", false), ("large", true)] {
        let mut trial = Trial::new(shard.machine.clone(), shard.now_ms).predicting(false);
        trial.write(del(name));
        let effects = trial.take().take_prediction().unwrap().adopt(&mut shard.machine).effects;
        assert_eq!(effects.iter().any(|effect| matches!(effect, Effect::Garbage(_))), is_left);
    }
}

/// Commands that name keys and are allowed in a transaction. Random commands have their own test, because they would
/// choose differently when repeated.
fn is_for_scripts(command: &Command) -> bool {
    let draws = matches!(command, Command::EditSet { edit: SetEdit::Pop { .. }, .. });
    command.keys().next().is_some()
        && !draws
        && !matches!(command, Command::Exec(_) | Command::ExecWatched { .. })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// A script at the end of the log always commits, and a prediction of its result is exact.
    #[test]
    fn a_predicted_state_is_the_one_that_apply_gives(
        (before, tried) in any_workload(|command| (
            prop::collection::vec(command.clone(), 0..30),
            prop::collection::vec((command, prop::bool::weighted(0.2)), 1..8),
        )),
        database in 0..2u8,
        later_ms in 0..2000u64,
    ) {
        let (database, mut shard) = (Database::new(database).unwrap(), Shard::new());
        let localized = |command, machine: &Machine| with_receipts(command, &machine.in_database(database)).in_database(database);
        shard.now_ms = 100;
        for command in before {
            shard.run(if is_for_scripts(&command) { localized(command, &shard.machine) } else { command });
        }
        shard.run(Command::switch_rules(Rules::NEWEST));
        shard.wait_ms(later_ms);
        let mut trial = Trial::new(shard.machine.clone(), shard.now_ms).predicting(true);
        for (command, is_undone) in tried.into_iter().filter(|(command, _)| is_for_scripts(command)) {
            let mark = trial.mark();
            trial.write(localized(command, &shard.machine));
            if is_undone {
                trial.undo(mark);
            }
        }
        let (mut tried, mut adopted) = (trial.take(), shard.machine.clone());
        let prediction = tried.take_prediction();
        let script = tried.into_command(trial.now_ms());
        prop_assert_eq!(shard.run(script.clone()), "OK");
        if let Some(prediction) = prediction {
            prop_assert!(prediction.starts_from(&adopted));
            let stamp = Stamp { now_ms: shard.now_ms };
            prop_assert!(prediction.matches_apply(&adopted, stamp, &script));
            prediction.adopt(&mut adopted);
            prop_assert_eq!(adopted.state_hash(), shard.machine.state_hash());
        }
    }

    /// Whatever other clients have changed, a script that commits would get the same replies if it ran now, and
    /// leaves the same state as a transaction of its commands.
    #[test]
    fn a_committed_script_saw_the_replies_that_apply_gives(
        (before, tried, meanwhile) in any_workload(|command| (
            prop::collection::vec(command.clone(), 0..30),
            prop::collection::vec(command.clone(), 1..8),
            prop::collection::vec(command, 0..3),
        )),
    ) {
        let mut shard = Shard::new();
        shard.now_ms = 100;
        for command in before {
            shard.run(with_receipts(command, &shard.machine));
        }
        let tried = tried.into_iter().filter(is_for_scripts);
        let mut tried = Vec::from_iter(tried.map(|command| with_receipts(command, &shard.machine)));
        // The leader decides whether memory is short, for a transaction as for a script.
        tried.iter_mut().for_each(|command| command.note_memory(&|| None));
        let run = |machine: &Machine| {
            let mut trial = Trial::new(machine.clone(), 100);
            let told: Vec<String> = tried.iter().map(|command| show(&trial.write(command.clone()))).collect();
            (told, trial.take().into_command(trial.now_ms()))
        };
        let (told, script) = run(&shard.machine);
        // The leader runs a script again after a switch of the rules.
        let keeps_rules = |command: &Command| !format!("{command:?}").contains("Rules");
        for command in meanwhile.into_iter().filter(keeps_rules).filter(|command| !matches!(command, Command::Configure(_))) {
            shard.run(with_receipts(command, &shard.machine));
        }
        let mut twin = Shard { machine: shard.machine.clone(), now_ms: 100, effects: Vec::new() };
        if shard.run(script) == "OK" {
            prop_assert_eq!(run(&twin.machine).0, told);
            twin.run(exec(tried.clone()));
        }
        prop_assert_eq!(shard.machine.state_hash(), twin.machine.state_hash());
    }
}
