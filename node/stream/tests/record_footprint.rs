//! The memory of job records, counted by the allocator. It is the difference from the same jobs without records.

mod counting;

use bytes::Bytes;
use counting::live;
use std::sync::Mutex;
use weir_stream::delivery::{DeliveryCommand, RecordCommand, StreamConfig, Xsubmit};
use weir_stream::*;

const KEY: Bytes = Bytes::from_static(b"s");
const GROUP: Bytes = Bytes::from_static(b"workers");
const ID_BYTES: usize = 32;
const NOTE: (&str, &str) = ("result", r#"{"pages":12,"url":"reports/7.pdf"}"#);
const RECORD_BYTES_MAX: f64 = 200.0;
const READ_COUNT: u64 = 1000;

/// The allocator has one counter for all threads.
static MEASURING: Mutex<()> = Mutex::new(());

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Entry,
    Record,
    RecordWithNote,
}

struct Usage {
    allocated: f64,
    estimated: f64,
}

fn run(machine: &mut Machine, command: Command) {
    let reply =
        machine.apply(Stamp { now_ms: machine.last_stamp_ms().max(1 << 41) + 1 }, &command, true).reply;
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
}

fn records(command: RecordCommand) -> Command {
    Command::Delivery(Box::new(DeliveryCommand::Records { key: KEY, command }))
}

fn job(kind: Kind, number: u64) -> Command {
    let fields = vec!["data".into(), "{}".into()];
    if kind == Kind::Entry {
        return Command::Xadd(Xadd { key: KEY, no_mkstream: false, trim: None, id: AddId::Auto, fields });
    }
    // The libraries' IDs arrive in random order.
    let id = format!("{:0ID_BYTES$x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into();
    let note = (NOTE.0.to_owned().into(), NOTE.1.to_owned().into());
    let notes = if kind == Kind::RecordWithNote { vec![note] } else { Vec::new() };
    records(RecordCommand::Submit(Xsubmit {
        group: GROUP,
        id,
        when: None,
        expire_ms: None,
        relation: None,
        notes,
        fields,
    }))
}

/// The bytes per job while all are unfinished, and when all have ended.
fn measure(kind: Kind, jobs: u64) -> [Usage; 2] {
    let (before, machine) = (live(), &mut Machine::new());
    let usage = |machine: &Machine| Usage {
        allocated: (live() - before) / jobs as f64,
        estimated: machine.stats().memory_bytes as f64 / jobs as f64,
    };
    run(machine, Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] });
    run(machine, Command::switch_rules(Rules::NEWEST));
    let change = GroupChange::Create { at: GroupStart::Id(EntryId::MIN), mkstream: true, entries_read: None };
    run(machine, Command::Xgroup { key: KEY, group: GROUP, change });
    run(
        machine,
        records(RecordCommand::Configure(StreamConfig { jobs_bytes: Some(1 << 40), ..Default::default() })),
    );
    for number in 0..jobs {
        run(machine, job(kind, number));
    }
    let unfinished = usage(machine);
    for _ in 0..jobs.div_ceil(READ_COUNT) {
        let (keys, count) = (vec![(KEY, GroupReadId::New)], Some(READ_COUNT));
        run(
            machine,
            Command::Xreadgroup(Xreadgroup {
                group: GROUP,
                consumer: "c".into(),
                count,
                noack: true,
                keys,
                woken: false,
            }),
        );
    }
    [unfinished, usage(machine)]
}

fn check(sizes: &[u64]) {
    let (_alone, mut misses) = (MEASURING.lock(), Vec::new());
    for &jobs in sizes {
        let entries = measure(Kind::Entry, jobs);
        for (kind, note_bytes) in [(Kind::Record, 0), (Kind::RecordWithNote, NOTE.0.len() + NOTE.1.len())] {
            for ((with, without), stage) in
                measure(kind, jobs).iter().zip(&entries).zip(["unfinished", "ended"])
            {
                let (allocated, estimated) =
                    (with.allocated - without.allocated, with.estimated - without.estimated);
                let overhead = allocated - (ID_BYTES + note_bytes) as f64;
                let line = format!(
                    "{jobs} x {kind:?}, {stage}: {overhead:.0} B beside ID and notes; {allocated:.0} B in all, estimated as {estimated:.0} B"
                );
                println!("{line}");
                if overhead > RECORD_BYTES_MAX || !(0.8..1.5).contains(&(estimated / allocated)) {
                    misses.push(line);
                }
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

#[test]
fn a_record_is_small_and_counted_in_the_budget() {
    check(&[10_000]);
}

#[test]
#[ignore = "benchmark: run by `just bench record-bytes`"]
fn a_record_stays_small_among_a_million() {
    check(&[100_000, 1_000_000]);
}
