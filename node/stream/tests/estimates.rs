//! Compares the machine's memory estimates, on which `used_memory` and MEMORY USAGE are based, with what the
//! allocator counts.

mod counting;

use bytes::Bytes;
use counting::live;
use weir_stream::delivery::{DeliveryCommand, JobReceipt, PolicyChange, SettleAction, Xsettle, Xtake};
use weir_stream::*;

/// The time of command number `n`.
fn time_ms(n: u64) -> u64 {
    1_700_000_000_000 + n / 3
}

fn text(text: String) -> Bytes {
    Bytes::from(text.into_bytes().into_boxed_slice())
}

fn add(key: String, value_len: usize) -> Command {
    let fields = vec![text("f".into()), text("x".repeat(value_len))];
    Command::Xadd(Xadd { key: text(key), no_mkstream: false, trim: None, id: AddId::Auto, fields })
}

fn read_new() -> Xreadgroup {
    let keys = vec![("s".into(), GroupReadId::New)];
    Xreadgroup { group: "g".into(), consumer: "c".into(), count: Some(10), noack: false, keys, woken: false }
}

/// Ten entries, their delivery, and so on.
fn pending(n: u64) -> Command {
    let (key, group) = (text("s".into()), text("g".into()));
    match n % 11 {
        _ if n == 0 => {
            let change = GroupChange::Create { at: GroupStart::Last, mkstream: true, entries_read: None };
            Command::Xgroup { key, group, change }
        }
        0 => Command::Xreadgroup(read_new()),
        _ => add("s".into(), 9),
    }
}

/// Adds an entry, takes it with XTAKE, and runs the commands that `then` returns for its receipt.
fn job(n: u64, then: fn(JobReceipt) -> Vec<Command>) -> Command {
    let mut commands = Vec::new();
    if n == 0 {
        let hour_ms = 3_600_000;
        let change = PolicyChange {
            ack_wait_ms: Some(hour_ms),
            backoff_ms: Some(vec![hour_ms]),
            ..Default::default()
        };
        let policy = DeliveryCommand::SetPolicy { key: "s".into(), group: "g".into(), change };
        commands =
            vec![Command::switch_rules(Rules::Level8), pending(0), Command::Delivery(Box::new(policy))];
    }
    let take = Xtake { read: read_new(), token: None, max_size: None };
    commands.extend([add("s".into(), 9), Command::Xtake(Box::new(take))]);
    commands
        .extend(then(JobReceipt { id: EntryId::new(time_ms(n), n % 3), fence: time_ms(n) * 1024 + n % 3 }));
    Command::Exec(commands.into_iter().map(Op::Command).collect())
}

fn settle(action: SettleAction, receipt: JobReceipt) -> Command {
    let (key, group, receipts, error) = ("s".into(), "g".into(), vec![receipt], Some(text("x".repeat(50))));
    let settle =
        Xsettle { key, group, guard: false, action, delay_ms: None, error, receipts, lacks_memory: false };
    Command::Xsettle(Box::new(settle))
}

/// Finishes a job, replays it, and delivers it again.
fn replay(receipt: JobReceipt) -> Vec<Command> {
    let fields = vec!["f".into(), text("x".repeat(100))];
    let replay = DeliveryCommand::Replay { key: "s".into(), group: "g".into(), id: receipt.id, fields };
    vec![
        settle(SettleAction::Done, receipt),
        Command::Delivery(Box::new(replay)),
        Command::Xreadgroup(read_new()),
    ]
}

/// 32 random hexadecimal digits, as the libraries generate them.
fn job_id(n: u64) -> String {
    let hash = |seed| twox_hash::XxHash3_64::oneshot_with_seed(seed, &n.to_le_bytes());
    format!("{:016x}{:016x}", hash(0), hash(1))
}

/// Runs `commands` on a stream with the largest IDMP-MAXSIZE, and deletes its entries.
fn promise(commands: impl IntoIterator<Item = Command>) -> Command {
    let configure = Command::Xcfgset { key: "s".into(), duration_s: None, maxsize: Some(10_000) };
    let trim = Command::Xtrim {
        key: "s".into(),
        trim: Trim { to: TrimTo::MaxLen(0), approximate: false, limit: None },
    };
    Command::Exec(commands.into_iter().chain([configure, trim]).map(Op::Command).collect())
}

fn deduplicated(producer: String, iid: String) -> Command {
    let Command::Xadd(add) = add("s".into(), 1) else { panic!("no XADD") };
    let id = AddId::Once(Box::new(Idempotent { producer: text(producer), iid: text(iid) }));
    promise([Command::Xadd(Xadd { id, ..add })])
}

fn fired(token: String) -> Command {
    let (when, fields) = (ExpireWhen::At(1), vec!["f".into(), "v".into()]);
    let schedule = DeliveryCommand::Schedule { key: "s".into(), token: text(token), when, fields };
    let sweep = DeliveryCommand::Sweep { key: "s".into(), limit: 1, blocked: Some(Vec::new()) };
    promise([schedule, sweep].map(|command| Command::Delivery(Box::new(command))))
}

fn set(key: String, value_len: usize) -> Command {
    Command::SetMany { pairs: vec![(text(key), text("x".repeat(value_len)))], only_if_absent: false }
}

fn hset(key: String, field: String, value_len: usize) -> Command {
    let pairs = vec![(text(field), text("x".repeat(value_len)))];
    Command::EditHash { key: text(key), edit: HashEdit::Set { pairs, says_ok: false } }
}

fn with_end(set: Command, n: u64) -> Command {
    let Command::SetMany { pairs, .. } = set else { panic!("no SET") };
    let end = ExpireWhen::In(1_000_000 + n as i64);
    Command::SetManyIf(SetMany { pairs, condition: SetCondition::Always, expire: Some(end), keep_ttl: false })
}

fn hsetex(key: String, field: String, n: u64) -> Command {
    let pairs = vec![(text(field), text("x".repeat(20)))];
    let until = Some(KeepUntil::Deadline(ExpireWhen::In(1_000_000 + n as i64)));
    Command::EditHash {
        key: text(key),
        edit: HashEdit::SetExpire { pairs, condition: FieldCondition::Always, until },
    }
}

fn sadd(key: String, member: String) -> Command {
    Command::EditSet { keys: vec![text(key)], edit: SetEdit::Add { members: vec![text(member)] } }
}

fn zadd(key: String, member: String, score: f64) -> Command {
    let edit = SortedSetEdit::Add {
        members: vec![(score, text(member))],
        only: AddOnly::default(),
        tells_changed: false,
    };
    Command::EditSortedSet { keys: vec![text(key)], edit }
}

fn rpush(key: String, len: usize) -> Command {
    let elements = vec![text("x".repeat(len))];
    Command::EditList {
        keys: vec![text(key)],
        edit: ListEdit::Push { end: End::Right, elements, only_if_present: false },
    }
}

/// This is a single test, because the allocation counter is shared by the whole process.
#[test]
fn memory_estimates_are_close_to_measured_allocations() {
    const MANY: u64 = 60_000;
    // Insert in random order, as most keys and members are.
    let mixed = |n: u64| n * 7_919 % 1_000_003;
    type Make = Box<dyn Fn(u64) -> Command>;
    let shapes: Vec<(&str, Make)> = vec![
        ("entries of 10 B", Box::new(|_| add("s".into(), 9))),
        ("entries of 200 B", Box::new(|_| add("s".into(), 199))),
        ("entries of 2,000 B", Box::new(|_| add("s".into(), 1999))),
        ("entries, all pending", Box::new(pending)),
        ("streams of one entry", Box::new(|n| add(format!("stream:{n}"), 9))),
        ("strings of 10 B", Box::new(|n| set(format!("key:{n}"), 10))),
        ("strings of 100 B", Box::new(|n| set(format!("key:{n}"), 100))),
        ("strings of 1,000 B", Box::new(|n| set(format!("key:{n}"), 1000))),
        ("strings, keys in no order", Box::new(move |n| set(format!("key:{}", mixed(n)), 100))),
        ("fields of a hash", Box::new(|n| hset("h".into(), format!("field{n}"), 20))),
        ("fields, in no order", Box::new(move |n| hset("h".into(), format!("field{}", mixed(n)), 20))),
        ("fields of 1,000 B", Box::new(move |n| hset("h".into(), format!("field{}", mixed(n)), 1000))),
        ("small hashes", Box::new(|n| hset(format!("h{}", n / 5), format!("field{}", n % 5), 20))),
        ("members of a set", Box::new(move |n| sadd("t".into(), format!("member{}", mixed(n))))),
        ("small sets", Box::new(|n| sadd(format!("t{}", n / 5), format!("member{n}")))),
        (
            "members with scores",
            Box::new(move |n| zadd("z".into(), format!("member{}", mixed(n)), mixed(n * 3) as f64)),
        ),
        ("small sorted sets", Box::new(move |n| zadd(format!("z{}", n / 5), format!("member{n}"), 1.0))),
        ("elements of a list", Box::new(|_| rpush("l".into(), 30))),
        ("small lists", Box::new(|n| rpush(format!("l{}", n / 5), 30))),
        ("strings that end", Box::new(|n| with_end(set(format!("key:{n}"), 100), n))),
        ("fields that end", Box::new(move |n| hsetex("h".into(), format!("field{}", mixed(n)), n))),
    ];
    let jobs: Vec<(&str, Make)> = vec![
        ("running jobs", Box::new(|n| job(n, |_| Vec::new()))),
        ("finished jobs", Box::new(|n| job(n, |receipt| vec![settle(SettleAction::Done, receipt)]))),
        ("failed jobs", Box::new(|n| job(n, |receipt| vec![settle(SettleAction::Fail, receipt)]))),
        ("replayed jobs", Box::new(|n| job(n, replay))),
    ];
    let promises: Vec<(&str, Make)> = vec![
        ("library IDs", Box::new(|n| deduplicated(format!("auto-{}", n % 4), job_id(n)[..24].into()))),
        ("counted IDs", Box::new(|n| deduplicated(format!("p{}", n % 4), n.to_string()))),
        ("long IDs", Box::new(|n| deduplicated(format!("p{}", n % 4), format!("{n:x<100}")))),
        ("producers of one ID", Box::new(|n| deduplicated(job_id(n), "1".into()))),
        ("library tokens", Box::new(|n| fired(format!("job:{}", job_id(n))))),
        ("counted tokens", Box::new(|n| fired(format!("reminder-{n}")))),
    ];
    let promises = promises.into_iter().map(|shape| (shape, MANY / 5, 1.1));
    let shapes = shapes.into_iter().map(|shape| (shape, MANY, 1.1));
    // Consecutive receipts pack better than those of many workers, so their estimate may be higher.
    let jobs = jobs.into_iter().map(|shape| (shape, MANY / 10, 1.25));
    let mut wrong = Vec::new();
    for ((name, make), count, ratio_max) in promises.chain(shapes).chain(jobs) {
        let before = live();
        let mut machine = Machine::new();
        let all = Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] };
        machine.apply(Stamp { now_ms: 1 }, &all, false);
        for n in 0..count {
            machine.apply(Stamp { now_ms: time_ms(n) }, &make(n), false);
        }
        let told = machine.stats().memory_bytes as f64;
        let counted = live() - before;
        let line = format!("{name}: {:.1} B each, told {:.1} B", counted / count as f64, told / count as f64);
        println!("{line}");
        let is_too_large = name.starts_with("library") && !(20.0..40.0).contains(&(counted / count as f64));
        if is_too_large || !(0.9..ratio_max).contains(&(told / counted)) {
            wrong.push(line);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
