//! A guarded transaction or script commits whole or changes nothing, and finishes its job at most once.

use super::random::{any_queue_command, any_settle, any_setup, with_receipts};
use super::*;
use crate::cold::any_query;
use crate::random::{any_command, any_key};
use SettleAction::*;
use proptest::prelude::*;

fn increment(name: &str) -> Command {
    Command::EditString { key: key(name), edit: StringEdit::Increment(1) }
}

/// Runs `script` as the leader does, and commits what remains of it. Returns its error.
pub(super) fn run_script(
    shard: &mut Shard,
    is_transaction: bool,
    script: impl FnOnce(&mut Trial),
) -> Option<String> {
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
    trial.begin_request();
    let mark = trial.mark();
    script(&mut trial);
    let error = trial.end_guarded(mark, is_transaction);
    assert_eq!(shard.run(trial.take().into_command(trial.now_ms())), "OK");
    error.map(|error| show(&Reply::Error(error)))
}

/// Runs all commands despite their errors, as with `pcall`.
pub(super) fn call_all(trial: &mut Trial, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        let reply = trial.write(command);
        trial.note_reply(&reply);
    }
}

#[test]
fn a_repeated_transaction_is_settled_even_if_its_first_run_makes_an_earlier_command_fail() {
    let mut shard = Shard::with_queue(1);
    let [receipt] = shard.receipts("a");
    let transaction = exec(vec![increment("n"), xadd("next", "1-0", "f v"), guard(Done, &[receipt])]);
    assert_eq!(shard.run(transaction.clone()), "[1 1-0 [ok]]");
    assert_eq!(code(&shard.run(transaction)), "!SETTLED");
    assert_eq!(shard.ask(Query::Get { key: key("n") }), "1");
}

#[test]
fn a_failure_at_any_position_discards_all_writes_and_the_job_stays_held() {
    let mut shard = Shard::with_queue(1);
    let [receipt] = shard.receipts("a");
    let (writes, before) =
        ([increment("n"), guard(Done, &[receipt]), xadd("next", "1-0", "f v")], shard.machine.state_hash());
    for failing in [Op::Command(increment("s")), Op::Query(Query::Get { key: key("s") })] {
        for at in 0..=writes.len() {
            let mut ops = Vec::from(writes.clone().map(Op::Command));
            ops.insert(at, failing.clone());
            let reply = shard.run(Command::Exec(ops));
            assert!(code(&reply) == "!EXECABORT" && reply.contains("WRONGTYPE"), "{reply}");
            assert_eq!(shard.machine.state_hash(), before);
        }
    }
    assert_eq!(shard.run(exec(writes.into())), "[1 [ok] 1-0]");
}

#[test]
fn settled_means_all_receipts_with_this_action_and_any_other_mix_is_stale() {
    let mut shard = Shard::with_queue(5);
    let [live, done, also_done, failed, acked] = shard.receipts("a");
    shard.settle(Done, &[done, also_done]);
    shard.settle(Fail, &[failed]);
    shard.run(xack("s", "g", "5-0"));
    let before = shard.machine.state_hash();
    for (receipts, expected) in [
        ([done, also_done], "!SETTLED"),
        ([done, live], "!STALE"),
        ([live, done], "!STALE"),
        ([done, failed], "!STALE"),
        ([done, acked], "!STALE"),
        ([live, acked], "!STALE"),
    ] {
        let separate = exec(receipts.map(|receipt| guard(Done, &[receipt])).into());
        for request in [guard(Done, &receipts), exec(vec![guard(Done, &receipts)]), separate] {
            assert_eq!(code(&shard.run(request.clone())), expected, "{request:?}");
        }
    }
    assert_eq!(shard.machine.state_hash(), before);
}

#[test]
fn a_guard_that_names_no_group_is_not_reported_as_stale() {
    let mut shard = Shard::with_queue(1);
    let [receipt] = shard.receipts("a");
    let misspelled = xsettle(Xsettle { group: key("h"), guard: true, ..settling(Done, &[receipt]) });
    let reply = shard.run(exec(vec![increment("n"), misspelled]));
    assert!(code(&reply) == "!EXECABORT" && reply.contains("NOGROUP"), "{reply}");
    assert_eq!(shard.ask(Query::Get { key: key("n") }), "nil");
}

#[test]
fn a_checkpoint_commits_each_time_and_is_never_settled() {
    let mut shard = Shard::with_queue(1);
    let [receipt] = shard.receipts("a");
    let checkpoint = || exec(vec![guard(Renew, &[receipt]), increment("n")]);
    assert_eq!([shard.run(checkpoint()), shard.run(checkpoint())], ["[[ok] 1]", "[[ok] 2]"]);
    shard.settle(Done, &[receipt]);
    assert_eq!(code(&shard.run(checkpoint())), "!STALE");
}

#[test]
fn a_guard_revives_all_its_leases_or_none() {
    let mut shard = Shard::with_queue(2);
    let receipts: [_; 2] = shard.receipts("a");
    shard.lead(LEASE_MS + 1);
    shard.run(set_policy("s", PolicyChange { max_pending: Some(1), ..Default::default() }));
    assert_eq!(code(&shard.run(guard(Renew, &receipts))), "!STALE");
    assert_eq!(shard.entry("1-0", "state"), "retrying");
    assert_eq!(shard.settle(Renew, &receipts), "[ok stale]");
}

#[test]
fn only_a_settle_without_a_guard_is_chunked() {
    let receipts: [_; 3] = Shard::with_queue(3).receipts("a");
    let plain =
        |receipts: &[JobReceipt]| xsettle(Xsettle { error: Some(key("why")), ..settling(Fail, receipts) });
    assert_eq!(plain(&receipts).into_parts(2), [plain(&receipts[..2]), plain(&receipts[2..])]);
    assert_eq!(guard(Fail, &receipts).into_parts(2), [guard(Fail, &receipts)]);
}

#[test]
fn a_script_that_fails_after_its_guard_loses_its_earlier_writes_too() {
    let mut shard = Shard::with_queue(1);
    let [receipt] = shard.receipts("a");
    for (last, expected, total) in
        [("s", Some("!WRONGTYPE"), "nil"), ("n", None, "2"), ("n", Some("!SETTLED"), "2")]
    {
        let commands = [increment("n"), guard(Done, &[receipt]), increment(last)];
        let error = run_script(&mut shard, false, |trial| call_all(trial, commands));
        assert_eq!(error.as_deref().map(code), expected);
        assert_eq!(shard.ask(Query::Get { key: key("n") }), total);
    }
}

#[test]
fn a_script_that_takes_its_own_job_gets_the_error_of_the_failed_command() {
    let mut shard = Shard::with_queue(1);
    let error = run_script(&mut shard, false, |trial| {
        let receipt = receipt_of(&jobs_of(trial.write(xtake("g", "a", 1, None)))[0]);
        call_all(trial, [guard(Done, &[receipt]), increment("s")]);
    });
    assert_eq!(shard.entry("1-0", "state"), "waiting");
    assert_eq!(error.as_deref().map(code), Some("!WRONGTYPE"));
}

/// What all replicas must agree on after a command.
#[derive(Debug, PartialEq)]
struct Trace {
    hash: u64,
    stats: Stats,
    /// Wake-ups and keyspace notifications.
    effects: Vec<String>,
}

/// Applies a command to a copy of the shard.
fn trace(shard: &Shard, command: &Command, limit: Option<ReplyLimit>) -> (Reply, Trace) {
    let mut machine = shard.machine.clone();
    let outcome = machine.apply_within(Stamp { now_ms: shard.now_ms }, command, limit, true);
    let effects = outcome.effects.iter().filter(|effect| !matches!(effect, Effect::Garbage(_)));
    let effects = effects.map(|effect| format!("{effect:?}")).collect();
    (outcome.reply, Trace { hash: machine.state_hash(), stats: machine.stats(), effects })
}

fn without_guard(op: &Op) -> Op {
    match op {
        Op::Command(command) if let Some(guard) = command.guard() => {
            Op::Command(xsettle(Xsettle { guard: false, ..guard.clone() }).in_database(command.database()))
        }
        other => other.clone(),
    }
}

/// Writes whose outcome apply tries to predict, so that it needs no clone. They share keys, and so make each other fail.
fn any_short_write() -> impl Strategy<Value = Command> {
    let writes = |name: &str| {
        let hash =
            |by| Command::EditHash { key: key(name), edit: HashEdit::Increment { field: key("f"), by } };
        let list = |edit| Command::EditList { keys: words(name), edit };
        [
            xadd(name, "*", "f v"),
            xadd(name, &format!("{}-{}", u64::MAX, u64::MAX - 1), "f v"),
            increment(name),
            set(name, &(i64::MAX - 1).to_string()),
            Command::EditBits { keys: words(name), edit: BitEdit::Set { offset: 0, bit: true } },
            hash(1),
            hash(i64::MAX),
            list(ListEdit::Push { end: End::Left, elements: words("a"), only_if_present: false }),
            list(ListEdit::Pop { end: End::Left, count: None }),
            list(ListEdit::Set { index: 0, element: key("b") }),
            pexpire(name, 0),
            del(name),
        ]
    };
    prop_oneof![
        20 => prop::sample::select([writes("t"), writes("u")].concat()),
        2 => Just(xadd_trimmed("s", "*", "f v", Some(maxlen(0)))),
        2 => any_settle(true),
        1 => Just(del("s")),
    ]
}

fn any_guarded_transaction() -> impl Strategy<Value = Command> {
    let is_single = |command: &Command| !matches!(command, Command::Exec(_) | Command::ExecWatched { .. });
    // These can fail after they have read some data.
    let late_failure = prop_oneof![
        prop::collection::vec((any_key(), Just(ReadId::After(EntryId::MIN))), 2)
            .prop_map(|keys| Query::Xread { keys, count: None }),
        Just(Query::Sort { key: key("l0"), sort: Sort::default() }),
    ];
    let op = prop_oneof![
        8 => any_queue_command().prop_filter("transactions do not nest", is_single).prop_map(Op::Command),
        1 => any_settle(true).prop_map(Op::Command),
        2 => any_query().prop_map(Op::Query),
        1 => late_failure.prop_map(Op::Query),
    ];
    let short = prop::collection::vec(any_short_write().prop_map(Op::Command), 1..4);
    (any_settle(true), prop_oneof![prop::collection::vec(op, 0..5), short], 0..5usize).prop_map(
        |(guard, mut ops, at)| {
            ops.insert(at.min(ops.len()), Op::Command(guard));
            Command::Exec(ops)
        },
    )
}

/// The operations of a command or transaction in a database, with real receipts.
fn ops_in(database: Database, command: Command, shard: &Shard) -> Vec<Op> {
    let ops = match with_receipts(command, &shard.machine) {
        Command::Exec(ops) => ops,
        command => vec![Op::Command(command)],
    };
    ops.into_iter().map(|op| op.in_database(database)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_guarded_transaction_equals_the_unguarded_one_or_changes_nothing_on_every_replica(
        setup in any_setup(),
        rounds in prop::collection::vec((any_command(), any_queue_command(), any_guarded_transaction()), 1..30),
        database in (0..2u8).prop_map(|number| Database::new(number).unwrap()),
        limit_bytes in 0..100usize,
    ) {
        let mut shard = Shard::new();
        for (other, queue_command, transaction) in rounds {
            shard.wait_ms(2);
            if shard.machine.stats().pending == 0 {
                shard.run(Command::Exec(ops_in(database, setup.clone(), &shard)));
            }
            // Keys expire before a transaction starts, whatever its outcome.
            let expire = Command::ExpireDue { keys: words("s t {s}2") };
            for command in [other, queue_command, xadd("s", "*", "f v"), xtake("g", "a", 1, None), expire] {
                shard.run(Command::Exec(ops_in(database, command, &shard)));
            }
            let ops = ops_in(database, transaction, &shard);
            let (guarded, unguarded) = (Command::Exec(ops.clone()), Command::Exec(ops.iter().map(without_guard).collect()));
            let [(reply, seen), (plain_reply, plain)] =
                [&guarded, &unguarded].map(|command| trace(&shard, command, Some(ReplyLimit::DEFAULT)));
            let Reply::Array(replies) = &plain_reply else { panic!("{plain_reply:?}") };
            let commits = ops.iter().zip(replies).all(|(op, reply)| match reply {
                Reply::Array(verdicts) if op.is_guard() => verdicts.iter().all(|one| show(one) == "ok"),
                reply => !matches!(reply, Reply::Error(_)),
            });
            let shown = show(&reply);
            if commits {
                prop_assert_eq!((&shown, &seen), (&show(&plain_reply), &plain));
            } else {
                prop_assert!(["!STALE", "!SETTLED", "!EXECABORT"].contains(&code(&shown)), "{ops:?}: {shown}");
                prop_assert_eq!((seen.hash, seen.stats), (shard.machine.state_hash(), shard.machine.stats()));
                // A reader that is woken for nothing blocks again.
                prop_assert!(seen.effects.iter().all(|effect| effect.starts_with("Wake")), "{seen:?}");
            }
            // Only the replica that replies times the jobs.
            let effects = seen.effects.iter().filter(|effect| !effect.starts_with("Timing")).cloned().collect();
            prop_assert_eq!(trace(&shard, &guarded, None).1, Trace { effects, ..seen });
            let (short_reply, limited) = trace(&shard, &guarded, Some(ReplyLimit::strict(limit_bytes)));
            prop_assert_eq!(&limited, &seen);
            prop_assert!(commits || short_reply == reply, "{short_reply:?}");

            // A transaction that contains a script runs speculatively. It has no commands for the whole shard.
            if ops.iter().any(|op| matches!(op, Op::Command(command) if command.keys().next().is_none())) {
                continue;
            }
            let before = shard.changes();
            let error = run_script(&mut shard, true, |trial| {
                trial.reach_guard();
                for op in &ops {
                    let reply = trial.op(op);
                    trial.note_reply(&reply);
                }
            });
            // If a command fails before a stale guard, either error is right.
            let is_settled = |error: String| code(&error) == "!SETTLED";
            prop_assert_eq!(error.map(is_settled), (!commits).then_some(shown).map(is_settled));
            prop_assert!(commits || shard.changes() == before);
        }
    }
}
