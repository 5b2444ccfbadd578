//! The properties of sets that a comparison with a Redis server cannot check.

use crate::support::*;
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use weir_stream::*;

fn edit(name: &str, edit: SetEdit) -> Command {
    Command::EditSet { keys: vec![key(name)], edit }
}

fn add(name: &str, members: impl IntoIterator<Item = String>) -> Command {
    edit(name, SetEdit::Add { members: members.into_iter().map(Bytes::from).collect() })
}

fn look(name: &str, query: SetQuery) -> Query {
    Query::Sets { keys: vec![key(name)], query }
}

/// Over three sets, one sorted set and a list.
pub(crate) fn any_set_edit() -> impl Strategy<Value = Command> {
    let key = || (0..3u8).prop_map(|n| Bytes::from(format!("u{n}")));
    let keys = move |count| prop::collection::vec(key(), count);
    let member = || (0..200u8).prop_map(|n| Bytes::from(format!("member-{n}")));
    let members = move |most| prop::collection::vec(member(), 1..most);
    let how = prop::sample::select(vec![Combine::Intersect, Combine::Unite, Combine::Subtract]);
    let edit = |(keys, edit)| Command::EditSet { keys, edit };
    prop_oneof![
        9 => (keys(1..2), members(60).prop_map(|members| SetEdit::Add { members })).prop_map(edit),
        3 => (keys(1..2), members(30).prop_map(|members| SetEdit::Remove { members })).prop_map(edit),
        3 => (keys(1..2), prop::option::of(0..40u64).prop_map(|count| SetEdit::Pop { count })).prop_map(edit),
        2 => (keys(2..3), member().prop_map(|member| SetEdit::Move { member })).prop_map(edit),
        2 => (keys(2..4), how.prop_map(|how| SetEdit::Store { how })).prop_map(edit),
        1 => (prop::sample::select(vec!["u0", "u1", "z0"]), any::<bool>()).prop_map(|(from, descending)| {
            Command::Sort { from: crate::support::key(from), to: crate::support::key("l"), sort: Sort { alpha: true, descending, ..Sort::default() } }
        }),
    ]
}

fn numbered(numbers: std::ops::Range<u32>) -> impl Iterator<Item = String> {
    numbers.map(|number| format!("member-{number}"))
}

#[test]
fn every_replica_pops_the_same_members() {
    let (mut one, mut other) = (Shard::new(), Shard::new());
    for shard in [&mut one, &mut other] {
        shard.run(add("s", numbered(0..2000)));
    }
    other.machine = through_a_snapshot(&other.machine, 100);
    for count in [None, Some(1), Some(700), None] {
        let pop = edit("s", SetEdit::Pop { count });
        assert_eq!(one.run(pop.clone()), other.run(pop));
    }
    assert_eq!(one.machine.state_hash(), other.machine.state_hash());
    assert_eq!(one.ask(look("s", SetQuery::Count)), "1297");
}

#[test]
fn spop_is_uniform_even_within_a_millisecond() {
    let mut first: BTreeMap<String, u32> = BTreeMap::new();
    let mut shard = Shard::new();
    for _ in 0..2000 {
        shard.run(add("s", ["a", "b", "c", "d"].map(str::to_owned)));
        *first.entry(shard.run(edit("s", SetEdit::Pop { count: None }))).or_default() += 1;
    }
    assert!(first.len() == 4 && first.values().all(|times| (400..600).contains(times)), "{first:?}");
}

#[test]
fn random_reads_at_the_same_time_differ_by_their_seed() {
    let mut shard = Shard::new();
    shard.run(add("s", numbered(0..20)));
    let draw = look("s", SetQuery::Draw { count: None });
    let drawn: BTreeSet<String> = (0..200).map(|luck| shard.ask(draw.clone().with_luck(luck))).collect();
    assert_eq!(drawn.len(), 20);
    assert_eq!(shard.ask(draw.clone().with_luck(1)), shard.ask(draw.with_luck(1)));
}

#[test]
fn removing_the_last_member_deletes_the_key() {
    let mut shard = Shard::new();
    shard.run(add("s", numbered(0..3)));
    assert_eq!(shard.run(edit("s", SetEdit::Pop { count: Some(9) })), "[member-0 member-1 member-2]");
    assert_eq!(shard.machine.stats(), Stats::default());
}

#[test]
fn a_scan_returns_every_lasting_member_despite_concurrent_changes() {
    let mut shard = Shard::new();
    shard.run(add("s", numbered(0..3000)));
    let (mut cursor, mut seen, mut calls) = (0, BTreeSet::new(), 0);
    loop {
        let scan = SetQuery::Scan { cursor, count: 10, pattern: None };
        let Answer::Reply(Reply::Array(answer)) = shard.machine.query(0, &look("s", scan)) else { panic!() };
        let [Reply::Bulk(next), Reply::Array(members)] = &answer[..] else { panic!("{answer:?}") };
        for member in members {
            assert!(seen.insert(show(member)), "{member:?} came twice");
        }
        // Those up to 999 go one after the other, others come.
        let goes = format!("member-{calls}").into();
        shard.run(edit("s", SetEdit::Remove { members: vec![goes] }));
        shard.run(add("s", numbered(5000 + calls * 10..5010 + calls * 10)));
        calls += 1;
        cursor = show(&Reply::Bulk(next.clone())).parse().expect("a number");
        if cursor == 0 {
            break;
        }
    }
    assert!(numbered(1000..3000).all(|member| seen.contains(&member)));
    assert!((10..200).contains(&calls), "{calls} calls");
}

#[test]
fn an_encoding_follows_from_the_value() {
    let mut shard = Shard::new();
    let encoding = |shard: &Shard, name: &str| shard.ask(Query::Encoding { key: key(name) });
    for (name, members, wanted) in [
        ("numbers", (0..512).map(|n| n.to_string()).collect::<Vec<_>>(), "intset"),
        ("more-numbers", (0..513).map(|n| n.to_string()).collect(), "hashtable"),
        ("few", numbered(0..128).collect(), "listpack"),
        ("many", numbered(0..129).collect(), "hashtable"),
        ("long", vec!["x".repeat(65)], "hashtable"),
    ] {
        shard.run(add(name, members));
        assert_eq!(encoding(&shard, name), wanted, "{name}");
    }
    let push = |elements: Vec<Bytes>| {
        let edit = ListEdit::Push { end: End::Right, elements, only_if_present: false };
        Command::EditList { keys: vec![key("list")], edit }
    };
    shard.run(push(vec![vec![b'x'; 4000].into(); 2]));
    assert_eq!(encoding(&shard, "list"), "listpack");
    shard.run(push(vec![vec![b'x'; 200].into()]));
    assert_eq!(encoding(&shard, "list"), "quicklist");
}
