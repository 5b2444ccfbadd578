//! The leader seals the open blocks of idle streams, and merges their small blocks.

use crate::cold::Disk;
use crate::support::*;
use weir_stream::*;

fn add(shard: &mut Shard, stream: &str, number: u64) {
    shard.run(xadd(stream, &format!("{number}-1"), &format!("v {}", format!("{number:03}").repeat(100))));
}

fn plan(shard: &Shard, bytes: u64) -> Command {
    let machine = &shard.machine;
    machine.next_seal(&mut machine.idle_streams(bytes), usize::MAX).expect("an idle stream")
}

fn blocks(shard: &Shard, stream: &str) -> String {
    let info = shard.ask(Query::XinfoStream { key: key(stream), full: None });
    let (_, rest) = info.split_once("radix-tree-keys").expect("the number of blocks");
    rest.chars().skip_while(|c| !c.is_ascii_digit()).take_while(char::is_ascii_digit).collect()
}

#[test]
fn the_least_recently_written_streams_are_sealed_first() {
    let mut shard = Shard::new();
    for (stream, number) in [("a", 1), ("b", 1), ("c", 1), ("a", 2)] {
        add(&mut shard, stream, number);
    }
    shard.run(xadd("tiny", "1-1", "f v"));
    let seal = plan(&shard, shard.machine.stats().open_bytes / 3);
    assert_eq!(Vec::from_iter(seal.keys().cloned()), words("b c"));
    assert_eq!((seal.format(), shard.run(seal).as_str()), (Format::Level10, "2"));
    assert_eq!(Vec::from_iter(plan(&shard, u64::MAX).keys().cloned()), words("a"));
}

#[test]
fn a_block_that_is_larger_than_the_excess_is_sealed_too() {
    let mut shard = Shard::new();
    shard.run(xadd("large", "1-1", &format!("v {}", "x".repeat(100_000))));
    add(&mut shard, "small", 1);
    assert_eq!(Vec::from_iter(plan(&shard, 1000).keys().cloned()), words("large"));
}

#[test]
fn a_merge_leaves_another_stream_of_the_same_version_alone() {
    let [(seal, _), (_, mut shard)] = ["a", "b"].map(|letter| {
        let mut shard = Shard::new();
        shard.run(xadd("s", "1-1", &format!("v {}", letter.repeat(300))));
        shard.run(plan(&shard, u64::MAX));
        shard.run(xadd("s", "2-1", &format!("v {}", letter.repeat(300))));
        (plan(&shard, u64::MAX), shard)
    });
    let entries = shard.ask(whole("s"));
    shard.run(seal);
    assert_eq!(shard.ask(whole("s")), entries);
}

#[test]
fn a_trickle_leaves_as_few_blocks_as_a_burst_and_little_memory() {
    let (mut trickle, mut burst, disk) = (Shard::new(), Shard::new(), Disk::default());
    for number in 1..=40 {
        add(&mut trickle, "s", number);
        add(&mut burst, "s", number);
        assert_eq!(trickle.run(plan(&trickle, u64::MAX)), "1");
        disk.evict(&mut trickle.machine, u64::MAX);
    }
    let stats = trickle.machine.stats();
    assert!(stats.open_bytes == 0 && stats.memory_bytes < stats.cold_bytes / 5, "{stats:?}");
    trickle.machine = through_a_snapshot(&trickle.machine, 100);
    assert_eq!(blocks(&trickle, "s"), blocks(&burst, "s"));
    assert_eq!(trickle.ask(whole("s")), burst.ask(whole("s")));
}

#[test]
fn a_merge_is_skipped_if_the_entries_have_changed_and_made_up_for_later() {
    let mut shard = Shard::new();
    add(&mut shard, "s", 1);
    shard.run(plan(&shard, u64::MAX));
    add(&mut shard, "s", 2);
    let outdated = plan(&shard, u64::MAX);
    shard.run(del("s"));
    for number in 1..=2 {
        shard.run(xadd("s", &format!("{number}-1"), &format!("other {}", "x".repeat(300))));
        let entries = shard.ask(whole("s"));
        assert_eq!(shard.run(outdated.clone()), "1");
        assert_eq!(shard.ask(whole("s")), entries);
    }
    assert_eq!(blocks(&shard, "s"), "2");
    add(&mut shard, "s", 3);
    shard.run(plan(&shard, u64::MAX));
    assert_eq!(blocks(&shard, "s"), "1");
}

#[test]
fn a_dump_has_the_same_contents_whatever_the_blocks() {
    let payload = |shard: &Shard| match shard.machine.query_as_logged(0, &Query::Dump { key: key("s") }) {
        Reply::Dump(dump) => dump.payload(),
        other => panic!("{other:?}"),
    };
    let (mut sealed, mut plain, mut other) = (Shard::new(), Shard::new(), Shard::new());
    add(&mut sealed, "s", 1);
    sealed.run(plan(&sealed, u64::MAX));
    add(&mut plain, "s", 1);
    other.run(xadd("s", "1-1", &format!("v {}", "002".repeat(100))));
    for shard in [&mut sealed, &mut plain, &mut other] {
        add(shard, "s", 2);
    }
    assert_ne!(payload(&sealed), payload(&plain));
    let contents = |shard| dump::contents(&payload(shard)).unwrap();
    assert_eq!(contents(&sealed), contents(&plain));
    assert_ne!(contents(&other), contents(&plain));
}

#[test]
fn sealing_aborts_no_watch_and_skips_slots_that_have_moved() {
    let mut shard = Shard::new();
    add(&mut shard, "a", 1);
    add(&mut shard, "b", 1);
    let watch = |shard: &Shard| shard.ask(Query::Versions { keys: words("b") });
    let (seal, version) = (plan(&shard, u64::MAX), watch(&shard));
    let slot = key_slot(b"b");
    shard.run(Command::SetOwnedSlots { ranges: vec![SlotRange { first: slot, last: slot }] });
    assert_eq!(shard.run(seal), "1");
    assert_eq!(watch(&shard), version);
}
