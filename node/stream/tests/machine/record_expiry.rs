//! Background expiry of deduplication records.

use crate::idempotence::{once, tracked, xcfgset};
use crate::support::*;
use weir_stream::transfer::{LoadStep, Transfer};
use weir_stream::*;

/// Streams `a` and `b`, with a duration of 3 s and five producers each.
fn shard() -> Shard {
    let mut shard = Shard::new();
    for stream in ["a", "b"] {
        shard.run(xadd(stream, "*", "f v"));
        shard.run(xcfgset(stream, Some(3), None));
        (0..5).for_each(|producer| drop(shard.run(once(stream, &producer.to_string(), "i"))));
    }
    shard
}

fn expire(shard: &mut Shard, limit: u32) -> String {
    shard.run(Command::ExpireRecords { limit })
}

#[test]
fn records_are_freed_after_their_duration_in_bounded_steps() {
    let mut shard = shard();
    let versions = shard.ask(Query::Versions { keys: words("a b") });
    let full = shard.machine.stats().memory_bytes;
    assert_eq!(shard.machine.next_record_expiry_ms(), Some(shard.now_ms + 3000));
    shard.wait_ms(2999);
    assert_eq!(expire(&mut shard, 100), "0");
    shard.wait_ms(1);
    // Expiry of keys, as older logs have it, leaves the records alone.
    assert_eq!(shard.machine.next_due_ms(), None);
    shard.run(Command::ExpireDue { keys: words("a b") });
    assert_eq!(expire(&mut shard, 7), "7");
    shard.machine = through_a_snapshot(&shard.machine, 64);
    assert_eq!(expire(&mut shard, 7), "3");
    assert_eq!([tracked(&shard, "a"), tracked(&shard, "b")], [["0", "0", "5", "0"]; 2]);
    assert_eq!(shard.machine.next_record_expiry_ms(), None);
    assert!(shard.machine.stats().memory_bytes < full - 10 * 300);
    assert_eq!(shard.ask(Query::Versions { keys: words("a b") }), versions, "WATCH sees no change");
}

#[test]
fn a_newer_record_stays_and_expiry_follows_renamed_and_deleted_keys() {
    let mut shard = shard();
    shard.wait_ms(1);
    let id = shard.run(once("a", "0", "newer"));
    shard.run(Command::Rename { from: key("a"), to: key("c"), only_if_absent: false });
    shard.run(del("b"));
    shard.wait_ms(2999);
    assert_eq!(expire(&mut shard, 100), "5");
    assert_eq!(shard.run(once("c", "0", "newer")), id);
    shard.run(Command::Flush);
    assert_eq!(shard.machine.next_record_expiry_ms(), None);
}

#[test]
fn nothing_is_freed_while_an_import_pauses_expiry() {
    let mut shard = shard();
    let step = LoadStep::Open { pause_expiry: true };
    shard.run(Command::Transfer(Transfer::Load { id: 1, sequence: 0, step }));
    shard.wait_ms(5000);
    assert_eq!((shard.machine.next_record_expiry_ms(), &*expire(&mut shard, 100)), (None, "0"));
    shard.run(Command::Transfer(Transfer::EndLoad { id: 1 }));
    assert_eq!(expire(&mut shard, 100), "10");
}

#[test]
fn a_script_that_found_a_record_runs_again_if_the_record_was_freed() {
    let mut shard = shard();
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms + 2999);
    trial.write(once("a", "0", "i"));
    let script = trial.take().into_command(trial.now_ms());
    shard.wait_ms(3000);
    expire(&mut shard, 100);
    assert_eq!(shard.run(script), "nil-array");
    assert_eq!(shard.ask(xlen("a")), "6");
}

#[test]
fn records_are_freed_in_every_database() {
    let mut shard = shard();
    shard.run(once("a", "0", "i").in_database(Database::new(3).expect("a database")));
    shard.wait_ms(3000);
    assert_eq!(expire(&mut shard, 100), "10");
    assert_eq!(shard.machine.next_record_expiry_ms(), Some(shard.now_ms + 97_000));
    shard.wait_ms(97_000);
    assert_eq!(expire(&mut shard, 100), "1");
}
