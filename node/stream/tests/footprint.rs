//! Bytes of memory per entry, per pending entry and per small key, counted by the allocator.

mod counting;

use bytes::Bytes;
use counting::live;
use weir_stream::*;

const ENTRIES: u64 = 60_000;

fn filled(fields: usize, value_len: usize, entries: u64) -> Machine {
    let mut machine = Machine::new();
    let all = Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] };
    machine.apply(Stamp { now_ms: 1 }, &all, false);
    for at in 0..entries {
        let pair = |n: usize| {
            [Bytes::from(format!("field{n}")), Bytes::from(vec![b'0' + (at % 10) as u8; value_len])]
        };
        let add = Command::Xadd(Xadd {
            key: Bytes::from_static(b"s"),
            no_mkstream: false,
            trim: None,
            id: AddId::Auto,
            fields: (0..fields).flat_map(pair).collect(),
        });
        machine.apply(Stamp { now_ms: 1_700_000_000_000 + at / 3 }, &add, false);
    }
    machine
}

/// This is a single test, because the allocation counter is shared by the whole process.
#[test]
fn entries_pending_rows_and_small_keys_use_little_memory() {
    for (fields, value_len, bytes_max) in [(1, 10, 22.0), (5, 10, 72.0), (1, 200, 224.0)] {
        let before = live();
        let machine = filled(fields, value_len, ENTRIES);
        let each = (live() - before) / ENTRIES as f64;
        println!("{fields} x {value_len} B: {each:.1} B an entry");
        assert!(each < bytes_max, "{fields} x {value_len} B: {each:.1} B an entry");
        let estimate = machine.stats().memory_bytes as f64 / ENTRIES as f64;
        assert!((0.8..1.25).contains(&(estimate / each)), "estimated {estimate:.1} B, counted {each:.1} B");
    }
    let mut machine = filled(1, 10, ENTRIES);
    let group =
        |change| Command::Xgroup { key: Bytes::from_static(b"s"), group: Bytes::from_static(b"g"), change };
    let create =
        GroupChange::Create { at: GroupStart::Id(EntryId::MIN), mkstream: false, entries_read: None };
    machine.apply(Stamp { now_ms: 1 }, &group(create), false);
    let (before, estimated_before) = (live(), machine.stats().memory_bytes);
    for at in 0..ENTRIES / 10 {
        let read = Command::Xreadgroup(Xreadgroup {
            group: Bytes::from_static(b"g"),
            consumer: Bytes::from(format!("consumer{}", at % 4)),
            count: Some(10),
            noack: false,
            keys: vec![(Bytes::from_static(b"s"), GroupReadId::New)],
            woken: false,
        });
        machine.apply(Stamp { now_ms: 1_700_000_100_000 + at }, &read, false);
    }
    assert_eq!(machine.stats().pending, ENTRIES);
    let each = (live() - before) / ENTRIES as f64;
    println!("{each:.1} B a pending entry");
    assert!(each <= 32.0, "{each:.1} B a pending entry");
    let estimate = (machine.stats().memory_bytes - estimated_before) as f64 / ENTRIES as f64;
    assert!((0.8..1.25).contains(&(estimate / each)), "estimated {estimate:.1} B, counted {each:.1} B");
    // After all but every tenth entry are acknowledged, the chunks of the pending list merge again.
    for at in 0..ENTRIES {
        let id = EntryId::new(1_700_000_000_000 + at / 3, at % 3);
        if at % 10 != 0 {
            let ack = Command::Xack {
                key: Bytes::from_static(b"s"),
                group: Bytes::from_static(b"g"),
                ids: vec![Bytes::from(id.to_string())],
            };
            machine.apply(Stamp { now_ms: 1 }, &ack, false);
        }
    }
    assert_eq!(machine.stats().pending, ENTRIES / 10);
    let each = (live() - before) / (ENTRIES / 10) as f64;
    println!("{each:.1} B a pending entry among acknowledged ones");
    assert!(each <= 64.0, "{each:.1} B a pending entry among acknowledged ones");
    // Compares keys that hold ten bytes, or ten such members, with their size in Redis. The figures for the string
    // and the sorted set are those that 7.0 reports. Those for the set and the list are the sizes of their listpacks
    // since 7.2.
    for (name, members, redis) in
        [("string", 1, 91.0), ("set", 10, 204.0), ("sorted set", 10, 240.0), ("list", 10, 204.0)]
    {
        let before = live();
        let mut machine = filled(1, 10, 0);
        const KEYS: u64 = 6000;
        for n in 0..KEYS * members {
            // All keys are in one slot, so that the overhead of a slot is spread over many keys, as in a large data
            // set.
            let key = Bytes::from(format!("{{a}}:{:06}", n % KEYS * 7919 % 6007));
            let value = Bytes::from(format!("{:010}", n / KEYS));
            let keys = vec![key.clone()];
            machine.apply(
                Stamp { now_ms: 1 },
                &match name {
                    "string" => Command::SetMany { pairs: vec![(key, value)], only_if_absent: false },
                    "set" => Command::EditSet { keys, edit: SetEdit::Add { members: vec![value] } },
                    "list" => {
                        let edit =
                            ListEdit::Push { end: End::Right, elements: vec![value], only_if_present: false };
                        Command::EditList { keys, edit }
                    }
                    _ => {
                        let members = vec![((n / KEYS) as f64, value)];
                        let edit =
                            SortedSetEdit::Add { members, only: AddOnly::default(), tells_changed: false };
                        Command::EditSortedSet { keys, edit }
                    }
                },
                false,
            );
        }
        let each = (live() - before) / KEYS as f64;
        println!("{name}: {each:.1} B a key");
        assert!(each <= redis, "{name}: {each:.1} B a key, {redis} B in Redis");
    }
}
