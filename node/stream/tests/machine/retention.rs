//! Retention limits: XCFGSET with RETAIN-MAXLEN, RETAIN-DURATION and RETAIN-BYTES.

use crate::support::*;
use weir_stream::*;

fn retain(stream: &str, maxlen: Option<u64>, retain_s: Option<u32>) -> Command {
    Command::Retain { key: key(stream), idmp: (None, None), maxlen, retain_s }
}

fn length(shard: &Shard, stream: &str) -> u64 {
    let stats = shard.machine.stream_stats(0, None, 100);
    stats.into_iter().find(|(name, _)| name == stream).map_or(0, |(_, stats)| stats.length)
}

/// Expires the keys that are due, as a leader does between commands.
fn delete_due(shard: &mut Shard) -> usize {
    let keys = shard.machine.due_keys(shard.now_ms, 10);
    let due = keys.len();
    if due > 0 {
        shard.run(Command::ExpireDue { keys });
    }
    due
}

#[test]
fn retain_maxlen_trims_on_every_add_and_when_it_is_set() {
    let mut shard = Shard::new();
    assert_eq!(shard.run(retain("s", Some(1), None)), "!ERR no such key");
    for _ in 0..1000 {
        shard.run(xadd("s", "*", "f v"));
    }
    assert_eq!(shard.run(retain("s", Some(150), None)), "OK");
    for _ in 0..1000 {
        assert!((150..250).contains(&length(&shard, "s")), "whole blocks go, of a hundred");
        shard.run(xadd("s", "*", "f v"));
    }
    assert_eq!(shard.run(retain("s", Some(0), None)), "OK");
    for _ in 0..1000 {
        shard.run(xadd("s", "*", "f v"));
    }
    assert!(length(&shard, "s") >= 1150);
}

#[test]
fn old_entries_expire_from_an_idle_stream() {
    let mut shard = Shard::new();
    shard.run(xadd("s", "*", "f first"));
    shard.run(retain("s", None, Some(16)));
    for _ in 0..20 {
        shard.wait_ms(500);
        shard.run(xadd("s", "*", "f v"));
    }
    // Ten seconds have passed; the first may go after 17.
    shard.wait_ms(6_999);
    assert_eq!((delete_due(&mut shard), length(&shard, "s")), (0, 21));
    shard.wait_ms(1);
    assert_eq!(shard.ask(xlen("s")), "due: [b\"s\"]", "a read deletes first");
    assert_eq!((delete_due(&mut shard), length(&shard, "s")), (1, 19), "all that is older than 16 seconds");
    assert_eq!(delete_due(&mut shard), 0);
    shard.wait_ms(60_000);
    assert_eq!((delete_due(&mut shard), length(&shard, "s")), (1, 0));
    assert_eq!(delete_due(&mut shard), 0, "an empty stream has nothing to come");
    assert_eq!(shard.run(xadd("s", "*", "f v")), "1077000-0", "and is still there");
}

#[test]
fn retention_limits_are_reported_and_move_with_the_stream() {
    let mut shard = Shard::new();
    let info = |shard: &Shard, stream: &str| shard.ask(Query::XinfoStream { key: key(stream), full: None });
    shard.run(xadd("s", "*", "f v"));
    assert!(!info(&shard, "s").contains("retain"), "Redis' clients see what they know");
    shard.run(retain("s", Some(7), Some(60)));
    shard.run(retain("s", None, Some(30)));
    shard.run(Command::Copy { from: key("s"), to: key("{s}2"), replace: false });
    shard.run(Command::Rename { from: key("s"), to: key("{s}3"), only_if_absent: false });
    shard.machine = through_a_snapshot(&shard.machine, 100);
    for stream in ["{s}2", "{s}3"] {
        let info = info(&shard, stream);
        assert!(info.contains("retain-maxlen=7 retain-duration=30"), "{info}");
    }
    shard.wait_ms(40_000);
    assert_eq!(delete_due(&mut shard), 2);
}

#[test]
fn entries_trimmed_by_retention_stay_pending() {
    let mut shard = Shard::new();
    shard.run(xadd("s", "*", "f v"));
    shard.run(xgroup_create("s", "g", "0"));
    shard.run(xreadgroup("g", "c", "s", ">"));
    shard.run(retain("s", None, Some(1)));
    shard.wait_ms(2_000);
    delete_due(&mut shard);
    assert_eq!((length(&shard, "s"), shard.machine.stats().pending), (0, 1), "as after XTRIM");
}

#[test]
fn no_trim_is_still_due_after_a_command() {
    let mut shard = Shard::new();
    shard.run(xadd("s", "1-1", "f v"));
    shard.run(xadd("s", "*", "f v"));
    assert_eq!(shard.run(retain("s", None, Some(1))), "OK");
    assert_eq!((delete_due(&mut shard), length(&shard, "s")), (0, 1), "what was too old went at once");
    shard.run(del("s"));
    shard.run(xadd("s", "1-1", "f v"));
    shard.run(retain("s", None, Some(1)));
    assert_eq!(shard.run(xadd("s", "2-1", "f v")), "2-1");
    assert_eq!((delete_due(&mut shard), length(&shard, "s")), (0, 0), "an old id is old from the start");
}

#[test]
fn a_byte_limit_removes_whole_blocks_and_survives_a_snapshot() {
    let retain_bytes = |bytes| Command::RetainBytes {
        key: key("s"),
        idmp: (None, None),
        maxlen: None,
        retain_s: None,
        bytes,
    };
    let (mut shard, fields) = (Shard::new(), format!("f {}", "v".repeat(1000)));
    assert_eq!(shard.run(retain_bytes(1)), "!ERR no such key");
    for _ in 0..300 {
        shard.run(xadd("s", "*", &fields));
    }
    assert_eq!(shard.run(retain_bytes(100_000)), "OK");
    shard.machine = through_a_snapshot(&shard.machine, 4096);
    for _ in 0..300 {
        assert!((99..=107).contains(&length(&shard, "s")), "{} entries", length(&shard, "s"));
        shard.run(xadd("s", "*", &fields));
    }
    shard.run(retain_bytes(1));
    assert!((1..=7).contains(&length(&shard, "s")), "the newest block stays");
    shard.run(retain_bytes(0));
    for _ in 0..300 {
        shard.run(xadd("s", "*", &fields));
    }
    assert!(length(&shard, "s") > 300);
}
