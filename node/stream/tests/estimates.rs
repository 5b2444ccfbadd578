//! Compares the machine's memory estimates, on which `used_memory` and MEMORY USAGE are based, with what the
//! allocator counts.

mod counting;

use bytes::Bytes;
use counting::live;
use weir_stream::*;

fn text(text: String) -> Bytes {
    Bytes::from(text.into_bytes().into_boxed_slice())
}

fn add(key: String, value_len: usize) -> Command {
    let fields = vec![text("f".into()), text("x".repeat(value_len))];
    Command::Xadd(Xadd { key: text(key), no_mkstream: false, trim: None, id: AddId::Auto, fields })
}

/// Ten entries, their delivery, and so on.
fn pending(n: u64) -> Command {
    let (key, group) = (text("s".into()), text("g".into()));
    match n % 11 {
        _ if n == 0 => {
            let change = GroupChange::Create { at: GroupStart::Last, mkstream: true, entries_read: None };
            Command::Xgroup { key, group, change }
        }
        0 => Command::Xreadgroup(Xreadgroup {
            group,
            consumer: text("c".into()),
            count: Some(10),
            noack: false,
            keys: vec![(key, GroupReadId::New)],
            woken: false,
        }),
        _ => add("s".into(), 9),
    }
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
    let mut wrong = Vec::new();
    for (name, make) in shapes {
        let before = live();
        let mut machine = Machine::new();
        let all = Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] };
        machine.apply(Stamp { now_ms: 1 }, &all, false);
        for n in 0..MANY {
            machine.apply(Stamp { now_ms: 1_700_000_000_000 + n / 3 }, &make(n), false);
        }
        let told = machine.stats().memory_bytes as f64;
        let counted = live() - before;
        let line = format!("{name}: {:.1} B each, told {:.1} B", counted / MANY as f64, told / MANY as f64);
        println!("{line}");
        if !(0.9..1.1).contains(&(told / counted)) {
            wrong.push(line);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
