//! Generates the commands of a busy job queue.
//!
//! A strategy cannot know which receipts a machine will issue. It generates placeholders, and [`with_receipts`]
//! replaces them just before the command runs.

use super::recorded::{on_records, submitting, with_result, xsubmit};
use super::records::save;
use super::*;
use crate::delivery::{keyed, priorities, retain_unacked, sweep};
use crate::random::{any_command, any_id};
use proptest::prelude::*;
use proptest::sample::select;
use weir_stream::transfer::{Change, SlotSet};

/// Builds the input of a test from arbitrary commands, or in half of the cases from those of a job queue. The two are
/// separate because a queue needs format level 8, after which the older rules would go untested.
pub(crate) fn any_workload<S: Strategy>(
    input: impl Fn(BoxedStrategy<Command>) -> S,
) -> impl Strategy<Value = S::Value> {
    prop_oneof![
        3 => input(any_command().boxed()),
        1 => input(any_queue_command()),
        1 => input(any_record_command()),
        1 => input(any_run_command()),
    ]
}

/// Creates the group `g` of `s` if necessary, gives it a policy, and takes some new jobs.
pub(super) fn any_setup() -> impl Strategy<Value = Command> {
    let policy = (select(&[3, 20, 500][..]), select(&[0, 5, 90][..]), 0..4u64);
    let rate = prop::option::weighted(0.25, Just(Rate { count: 6, window_ms: 30 }));
    (policy, 0..4u64, any::<bool>(), rate).prop_map(|(policy, per_key, is_ranked, rate)| {
        let (lease_ms, backoff_ms, attempts) = policy;
        let policy = PolicyChange {
            reset: true,
            backoff_ms: Some(vec![backoff_ms]),
            max_deliver: Some(attempts),
            dead_letter: Some(key("{s}2")),
            ..ack_wait(lease_ms)
        };
        let limits = if per_key > 0 { keyed(per_key, None) } else { LimitsChange::default() };
        let limits = LimitsChange { rate, key_rate: rate.filter(|_| per_key > 0), ..limits };
        let selection = if is_ranked { priorities(2) } else { SelectionChange::default() };
        exec(vec![
            // UNSTARTED needs level 9, and a rate to refund.
            Command::switch_rules(if rate.is_some() { Rules::Level9 } else { Rules::Level8 }),
            xgroup_create("s", "g", "0"),
            set_options("g", policy, limits, selection),
            xadd("s", "*", "k x"),
            xadd("s", "*", "k y p 1"),
            xadd("s", "*", "f v"),
            xtake("g", "a", 2, Some("t")),
        ])
    })
}

pub(super) fn any_settle(guard: bool) -> impl Strategy<Value = Command> {
    use SettleAction::*;
    let receipts =
        prop::collection::vec((0..64u64).prop_map(|fence| JobReceipt { id: EntryId::MIN, fence }), 1..3);
    let error = prop::option::of(select(&["", "timeout", "no such customer"][..]));
    let options = (prop::option::of(0..9u64), error, prop::bool::weighted(0.1));
    (select(&[Done, Done, Fail, Fail, Fatal, Silent, Unstarted, Renew][..]), receipts, options).prop_map(
        move |(action, receipts, (delay_ms, error, lacks_memory))| {
            let error = error.map(key);
            xsettle(Xsettle { guard, delay_ms, error, lacks_memory, ..settling(action, &receipts) })
        },
    )
}

pub(super) fn any_queue_command() -> BoxedStrategy<Command> {
    let (consumer, fields) =
        (|| select(&["a", "b"][..]), || select(&["k x", "k y p 1", "k z p 5", "f v"][..]));
    let token = prop::option::of(select(&["t", "u"][..]));
    let single = prop_oneof![
        30 => any_command(),
        8 => fields().prop_map(|fields| xadd("s", "*", fields)),
        15 => (consumer(), 1..4u64, token).prop_map(|(name, count, token)| xtake("g", name, count, token)),
        5 => (consumer(), 0..2u64).prop_map(|(name, limit)| with_suspects(xtake("g", name, 3, None), Some(limit))),
        15 => any_settle(false),
        4 => (any_id(), fields()).prop_map(|(id, fields)| replay("g", &id.to_string(), fields)),
        1 => Just(Command::switch_rules(Rules::Level9)),
        3 => prop::option::of((1..6u64).prop_map(super::quotas::quota)).prop_map(super::quotas::set_quota),
        2 => (0..=100u8).prop_map(set_jitter),
        2 => (1..9u32).prop_map(|limit| sweep(key("s"), limit)),
        1 => (0..4u64).prop_map(|length| xtrim("s", maxlen(length))),
        1 => any::<bool>().prop_map(|enabled| retain_unacked(key("s"), enabled)),
        1 => consumer().prop_map(|name| xgroup("s", "g", GroupChange::DelConsumer { consumer: key(name) })),
    ]
    .boxed();
    let guarded = (any_settle(true), single.clone()).prop_map(|(guard, write)| exec(vec![guard, write]));
    prop_oneof![10 => single, 1 => any_setup(), 1 => guarded].boxed()
}

/// The commands of a queue whose jobs have records.
fn any_record_command() -> BoxedStrategy<Command> {
    let (job, name) = (|| (0..30u8).prop_map(|n| key(&n.to_string())), || select(words("m n")));
    let jobs = || prop::collection::vec(job(), 1..3);
    let relation = prop::option::of(prop_oneof![
        name().prop_map(JobRelation::Unique),
        (name(), 1..30u64).prop_map(|(name, ms)| JobRelation::Debounce(name, ms)),
        jobs().prop_map(JobRelation::After),
    ]);
    let when = prop::option::weighted(0.3, (0..60i64).prop_map(ExpireWhen::In));
    let submit = (job(), when, prop::option::weighted(0.2, 1..90u64), relation)
        .prop_map(|(id, when, expire_ms, relation)| {
            let fields = vec![key("k"), key("x"), key("n"), id.repeat(40).into()];
            xsubmit(Xsubmit { id, when, expire_ms, relation, fields, ..submitting("") })
        })
        .boxed();
    let noting = |guard| {
        any_settle(guard).prop_map(|command| {
            let Command::Xsettle(mut settle) = command else { panic!("{command:?}") };
            settle.receipts.truncate(1);
            let result = "42".repeat(settle.receipts[0].fence as usize % 3 * 40);
            with_result(*settle, &result)
        })
    };
    let config =
        |bytes| StreamConfig { jobs_bytes: Some(bytes), jobs_duration_s: Some(1), ..Default::default() };
    prop_oneof![
        30 => any_queue_command(),
        3 => Just(Command::switch_rules(Rules::Level9)),
        1 => Just(Command::switch_rules(Rules::Level10)),
        4 => select(vec![Saving::Offload, Saving::Offload, Saving::DropDetails(99)]).prop_map(save),
        1 => jobs().prop_map(read_jobs),
        15 => submit.clone(),
        4 => noting(false),
        2 => (noting(true), submit).prop_map(|(guard, child)| exec(vec![guard, child])),
        3 => jobs().prop_map(|ids| on_records(RecordCommand::Cancel(ids))),
        2 => (1..9u32).prop_map(|limit| sweep(key("s"), limit)),
        1 => (0..99u64).prop_map(|bytes| on_records(RecordCommand::Shrink(bytes))),
        1 => (1..2000u64).prop_map(move |bytes| on_records(RecordCommand::Configure(config(bytes)))),
    ]
    .boxed()
}

/// XJOB in a transaction.
fn read_jobs(ids: Vec<Key>) -> Command {
    let query = RecordQuery::Jobs { ids, notes: true, inputs: true, fields: true };
    Command::Exec(vec![Op::Query(Query::Delivery(DeliveryQuery::Records { key: key("s"), query }))])
}

/// Gives the group `g` of `s` a policy that allows runs, and adds and takes jobs of two keys.
pub(crate) fn start_runs() -> Command {
    let policy = PolicyChange { reset: true, ..ack_wait(LEASE_MS) };
    let mut commands = vec![
        Command::switch_rules(Rules::Level9),
        xgroup_create("s", "g", "0"),
        set_options("g", policy, keyed(1, None), priorities(2)),
    ];
    commands.extend(["k v", "k v p 1", "k v", "k w", "k w"].map(|fields| xadd("s", "*", fields)));
    commands.push(xtake_ahead(1, 20, 4));
    exec(commands)
}

/// The commands of a queue whose workers take ahead.
fn any_run_command() -> BoxedStrategy<Command> {
    prop_oneof![
        12 => any_record_command(),
        1 => Just(start_runs()),
        2 => (1..3u64, 0..9u64, 1..5u64).prop_map(|(count, extra, run)| xtake_ahead(count, extra, run)),
        3 => any_settle(false),
    ]
    .boxed()
}

/// Replaces most placeholders by live receipts of the machine, and some by settled ones.
pub(crate) fn with_receipts(mut command: Command, machine: &Machine) -> Command {
    replace_placeholders(&mut command, machine);
    command
}

fn replace_placeholders(command: &mut Command, machine: &Machine) {
    match command {
        Command::Exec(ops) => {
            for op in ops {
                if let Op::Command(command) = op {
                    replace_placeholders(command, machine);
                }
            }
        }
        Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } => {
            let (live, settled) = known_receipts(settle, machine);
            for receipt in &mut settle.receipts {
                let known = if receipt.fence < 8 { &settled } else { &live };
                *receipt = *known.iter().cycle().nth(receipt.fence as usize).unwrap_or(receipt);
            }
            settle.receipts.dedup();
        }
        _ => {}
    }
}

/// The live and the settled receipts of the group that `settle` names.
fn known_receipts(settle: &Xsettle, machine: &Machine) -> (Vec<JobReceipt>, Vec<JobReceipt>) {
    let (keys, mut live, mut settled) = (machine.slice(&SlotSet::all()), Vec::new(), Vec::new());
    let fragments = keys.chunks(usize::MAX).flat_map(Result::unwrap).filter(|one| one.key == settle.key);
    let rows = fragments.flat_map(|one| one.changes).flat_map(|change| match change {
        Change::Jobs { group, rows } if group == settle.group => rows,
        _ => Vec::new(),
    });
    for row in rows {
        match row {
            JobRow::Lease(id, Some(lease)) => live.push(JobReceipt { id, fence: lease.fence }),
            JobRow::Settled([code, ms, seq], _) => {
                settled.push(JobReceipt { id: EntryId::new(ms, seq), fence: code / 4 })
            }
            _ => {}
        }
    }
    (live, settled)
}

/// Otherwise the property tests would pass without ever settling a job.
#[test]
fn the_generated_receipts_are_often_live() {
    use proptest::{strategy::ValueTree, test_runner::TestRunner};
    let (commands, mut runner) =
        (prop::collection::vec(any_queue_command(), 100), TestRunner::deterministic());
    let mut replies = Vec::new();
    for _ in 0..20 {
        let mut shard = Shard::new();
        for command in commands.new_tree(&mut runner).unwrap().current() {
            shard.wait_ms(2);
            let settles = matches!(command, Command::Xsettle(_));
            let reply = shard.run(with_receipts(command, &shard.machine));
            replies.extend(settles.then_some(reply));
        }
    }
    let [ok, repeat, stale] =
        ["ok", "repeat", "stale"].map(|word| replies.iter().filter(|reply| reply.contains(word)).count());
    assert!(
        ok > replies.len() / 3 && repeat > 0 && stale > 0,
        "{ok}, {repeat}, {stale} of {}",
        replies.len()
    );
}
