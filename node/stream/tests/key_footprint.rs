//! The memory of a group's keys, counted by the allocator.

mod counting;

use bytes::Bytes;
use counting::live;
use weir_stream::delivery::{DeliveryCommand, LimitsChange, PolicyChange};
use weir_stream::*;

const ENTRIES: u64 = 40_000;

fn run(machine: &mut Machine, command: Command) {
    let reply =
        machine.apply(Stamp { now_ms: machine.last_stamp_ms().max(1 << 41) + 1 }, &command, true).reply;
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
}

/// The bytes that KEYFIELD adds for a backlog over this many keys, and those that are left once it is finished.
fn measure(keys: u64) -> (f64, f64) {
    let (machine, key, group) = (&mut Machine::new(), Bytes::from("s"), Bytes::from("g"));
    run(machine, Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] });
    run(machine, Command::correct_rules());
    for at in 0..ENTRIES {
        let fields = vec!["k".into(), format!("{:036}", at % keys).into()];
        run(
            machine,
            Command::Xadd(Xadd { key: key.clone(), no_mkstream: false, trim: None, id: AddId::Auto, fields }),
        );
    }
    let change =
        GroupChange::Create { at: GroupStart::Id(EntryId::MIN), mkstream: false, entries_read: None };
    run(machine, Command::Xgroup { key: key.clone(), group: group.clone(), change });

    let (before, estimated_before) = (live(), machine.stats().memory_bytes);
    let change = PolicyChange { ack_wait_ms: Some(1000), ..Default::default() };
    let limits = LimitsChange { key_field: Some("k".into()), ..Default::default() };
    run(
        machine,
        Command::Delivery(Box::new(DeliveryCommand::SetLimits {
            key: key.clone(),
            group: group.clone(),
            change,
            limits,
        })),
    );
    for is_full in [true, false] {
        assert!(machine.needs_admission(), "admission waits at the memory limit");
        while let Ok(Some((due, Reply::Entries(entries)))) =
            machine.due_admission(&key, &group, is_full, &mut Default::default())
        {
            due.into_commands(&entries).into_iter().for_each(|command| run(machine, command));
        }
    }
    let (queued, estimate) = (live() - before, (machine.stats().memory_bytes - estimated_before) as f64);
    assert!((0.8..2.0).contains(&(estimate / queued)), "estimated {estimate} B, counted {queued} B");

    let keys = vec![(key, GroupReadId::New)];
    run(
        machine,
        Command::Xreadgroup(Xreadgroup {
            group,
            consumer: "c".into(),
            count: None,
            noack: true,
            keys,
            woken: false,
        }),
    );
    (queued, live() - before)
}

#[test]
fn queued_entries_use_little_memory_and_finished_keys_use_none() {
    for (keys, bytes_max) in [(1, 32.0), (400, 32.0), (ENTRIES, 200.0)] {
        let (queued, finished) = measure(keys);
        let each = queued / ENTRIES as f64;
        println!("{keys} keys: {each:.1} B per entry, {finished} B left");
        assert!(each <= bytes_max && finished < 4096.0);
    }
}
