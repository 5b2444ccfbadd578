//! Lists, sets and sorted sets of other servers, restored.

use crate::dump::{recorded, restore};
use crate::support::*;
use weir_stream::*;

/// Elements in the order that the value has.
fn elements(shard: &Shard) -> String {
    shard.ask(Query::Sort { key: key("k"), sort: Sort { unsorted: true, ..Sort::default() } })
}

fn score(shard: &Shard, member: &str) -> String {
    shard
        .ask(Query::SortedSets { keys: vec![key("k")], query: SortedSetQuery::Score { member: key(member) } })
}

/// A payload without a checksum.
fn payload(value: &[u8]) -> Vec<u8> {
    [value, &[10, 0], &[0; 8]].concat()
}

const NUMBERS: &str = "0 0 5 -5 13 -13 100 -100 3000 -3000 30000 -30000 70000 -70000 5000000 -5000000 2000000000 \
                       -2000000000 4611686018427387904 -4611686018427387904";

#[test]
fn collections_dumped_by_other_servers_restore_to_the_same_contents() {
    let mut forms = Vec::new();
    for (name, server, payload) in recorded() {
        let mut shard = Shard::new();
        shard.run(restore("k", &payload));
        let found = elements(&shard);
        let last = match name {
            "list-small" => format!("[{NUMBERS}  a 01 {}]", "x".repeat(63)),
            "list-huge" => format!("[a {} c]", "b".repeat(20_000)),
            "set-int16" => "[-1 -3000 1 3000]".to_owned(),
            "set-int32" => "[-1 -70000 1 70000]".to_owned(),
            "set-int64" => "[-1 -4611686018427387904 1 4611686018427387904]".to_owned(),
            "sorted-set-small" => {
                assert_eq!(
                    ["m0.1", "m1e+300", "m-inf", "42"].map(|member| score(&shard, member)),
                    ["0.1".to_owned(), 1e300.to_string(), "-inf".to_owned(), "7".to_owned()]
                );
                "[m-inf m-1.5 m0 m0.1 m1 42 m3000 m70000 m1e+300 minf]".to_owned()
            }
            _ => continue,
        };
        assert_eq!(found, last, "{name} {server}");
        forms.push(payload[0]);
    }
    forms.sort_unstable();
    forms.dedup();
    assert_eq!(forms, [11, 12, 14, 17, 18], "what the servers wrote");
}

#[test]
fn obsolete_collection_encodings_can_be_restored() {
    let mut shard = Shard::new();
    shard.run(restore("k", &payload(b"\x01\x02\x01b\x01a")));
    assert_eq!(elements(&shard), "[b a]", "a plain list");
    shard.run(restore("k", &payload(b"\x03\x04\x01a\x031.5\x01b\xfe\x01c\xff\x01d\x02-2")));
    assert_eq!(elements(&shard), "[c d a b]", "scores as text");
    let ziplist = b"\x0a\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01x\x03\xf3\xff";
    shard.run(restore("k", &payload(ziplist)));
    assert_eq!(elements(&shard), "[x 2]", "a list of one ziplist");
}

#[test]
fn malformed_collections_are_rejected() {
    for (value, why) in [
        (&b"\x01\0"[..], "an empty list"),
        (b"\x02\x02\x01a\x01a", "a member twice"),
        (b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f", "no number as a score"),
        (b"\x03\x01\x01a\xfd", "the same as text"),
        (b"\x0b\x0a\x03\0\0\0\x01\0\0\0\x07\0", "numbers of three bytes"),
        (b"\x0b\x0a\x02\0\0\0\x02\0\0\0\x07\0", "fewer numbers than told"),
        (b"\x0b\x08\x02\0\0\0\0\0\0\0", "no numbers"),
        (b"\x11\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", "a member without a score"),
        (b"\x12\x01\x03\x01a", "a node of another kind"),
    ] {
        assert_eq!(load_dump(&payload(value)), Err(DumpError::Value), "{why}");
    }
}
