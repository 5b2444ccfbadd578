//! Hashes, and the expiry of their fields.

use crate::support::*;
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_stream::*;

fn edit(name: &str, edit: HashEdit) -> Command {
    Command::EditHash { key: key(name), edit }
}

/// `pairs`: field, value, field, value ...
pub(crate) fn hset(name: &str, pairs: &str) -> Command {
    let pairs = words(pairs).chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
    edit(name, HashEdit::Set { pairs, says_ok: false })
}

pub(crate) fn hpexpire(name: &str, fields: &str, ms: i64) -> Command {
    let condition = ExpireCondition::Always;
    edit(name, HashEdit::Expire { fields: words(fields), when: ExpireWhen::In(ms), condition })
}

fn hash(name: &str, query: HashQuery) -> Query {
    Query::Hash { key: key(name), query }
}

fn all(name: &str) -> Query {
    hash(name, HashQuery::All)
}

fn due(shard: &Shard) -> Vec<Key> {
    shard.machine.due_keys(shard.now_ms, 100)
}

/// Fields with their values and deadlines.
pub(crate) fn shown(shard: &Shard, name: &str) -> String {
    let ask = |query| shard.machine.query_as_logged(0, &hash(name, query));
    let Reply::Map(pairs) = ask(HashQuery::All) else { return "no hash".into() };
    let fields = pairs.iter().map(|(field, _)| match field {
        Reply::Bulk(field) => field.clone(),
        other => panic!("{other:?}"),
    });
    let Reply::Array(ends) =
        ask(HashQuery::Ends { fields: fields.collect(), seconds: false, absolute: true })
    else {
        panic!("no ends")
    };
    let one = |((field, value), end): (&(Reply, Reply), &Reply)| match end {
        Reply::Int(-1) => format!("{}={}", show(field), show(value)),
        end => format!("{}={} until {}", show(field), show(value), show(end)),
    };
    pairs.iter().zip(&ends).map(one).collect::<Vec<_>>().join(" ")
}

#[test]
fn fields_expire_through_the_log_and_the_last_one_deletes_the_key() {
    let mut shard = Shard::new();
    shard.run(hset("h", "a 1 b 2 c 3"));
    assert_eq!(shard.run(hpexpire("h", "a b missing", 100)), "[1 1 -2]");
    shard.run(hpexpire("h", "b", 300));
    assert_eq!(shard.machine.next_due_ms(), Some(shard.now_ms + 100));
    shard.wait_ms(100);
    assert_eq!(shard.ask(all("h")), "due: [b\"h\"]");
    assert_eq!(
        show(&shard.machine.query_as_logged(shard.now_ms, &all("h"))),
        "{a=1 b=2 c=3}",
        "not gone yet"
    );
    let exists = || Query::Exists { keys: vec![key("h")] };
    assert_eq!(shard.ask(exists()), "due: [b\"h\"]");
    assert_eq!(shard.ask(Query::Scan { cursor: 0, count: 10 }), "[0 h hash]", "two fields stay");
    assert_eq!(due(&shard), [key("h")]);
    shard.run(Command::ExpireDue { keys: due(&shard) });
    assert_eq!(shard.ask(all("h")), "{b=2 c=3}");
    assert_eq!(shard.machine.next_due_ms(), Some(shard.now_ms + 200));
    shard.run(hpexpire("h", "c", 100));
    shard.wait_ms(200);
    assert_eq!(shard.ask(Query::Scan { cursor: 0, count: 10 }), "[0]", "all that it has is due");
    // A command on the key also expires its fields first.
    assert_eq!(shard.run(hset("h", "d 4")), "1");
    assert_eq!(shard.ask(all("h")), "{d=4}");
    shard.run(hpexpire("h", "d", 5));
    shard.wait_ms(5);
    shard.run(Command::ExpireDue { keys: due(&shard) });
    assert_eq!(shard.ask(exists()), "0");
    assert_eq!((shard.machine.next_due_ms(), shard.machine.stats().memory_bytes), (None, 0));
}

#[test]
fn expiring_few_or_many_fields_gives_the_same_result() {
    for ending in [1, 2, 40, 99] {
        let mut shard = Shard::new();
        let pairs = |numbers: core::ops::Range<u32>| {
            numbers.map(|n| format!("f{n} {n}")).collect::<Vec<_>>().join(" ")
        };
        shard.run(hset("h", &pairs(0..100)));
        let names: Vec<_> = (0..ending).map(|n| format!("f{n}")).collect();
        shard.run(hpexpire("h", &names.join(" "), 10));
        shard.run(hpexpire("h", "f99", 20));
        shard.wait_ms(10);
        shard.run(Command::ExpireDue { keys: due(&shard) });
        let mut other = Shard::new();
        other.run(hset("h", &pairs(ending..100)));
        assert_eq!(shard.ask(all("h")), other.ask(all("h")));
        assert_eq!(shard.machine.next_due_ms(), Some(shard.now_ms + 10), "the last is still to come");
        shard.wait_ms(10);
        shard.run(Command::ExpireDue { keys: due(&shard) });
        assert_eq!(shard.machine.next_due_ms(), None);
    }
}

#[test]
fn the_earliest_deadline_of_a_key_and_its_fields_comes_first() {
    let mut shard = Shard::new();
    let next = |shard: &Shard| shard.machine.next_due_ms().map(|due| due - shard.now_ms);
    shard.run(hset("h", "a 1 b 2"));
    shard.run(pexpire("h", 500));
    shard.run(hpexpire("h", "a", 300));
    assert_eq!(next(&shard), Some(300));
    let counted = |shard: &Shard| (shard.machine.stats().ending, shard.machine.stats().ending_in_part);
    assert_eq!(counted(&shard), (1, 1));
    shard.run(pexpire("h", 200));
    assert_eq!(next(&shard), Some(200));
    shard.run(Command::Persist { key: key("h") });
    assert_eq!(next(&shard), Some(300));
    shard.run(Command::Copy { from: key("h"), to: key("copy"), replace: false });
    shard.run(edit("h", HashEdit::Persist { fields: words("a") }));
    assert_eq!(next(&shard), Some(300), "the copy has its own");
    shard.run(Command::Rename { from: key("copy"), to: key("h"), only_if_absent: false });
    shard.run(hset("h", "a 5"));
    assert_eq!(next(&shard), None, "a new value never ends");
    assert_eq!(counted(&shard), (0, 0));
}

#[test]
fn watch_sees_a_field_expire() {
    let mut shard = Shard::new();
    shard.run(hset("h", "a 1 b 2"));
    shard.run(hpexpire("h", "a", 10));
    let Answer::Reply(Reply::Array(seen)) =
        shard.machine.query(shard.now_ms, &Query::Versions { keys: vec![key("h")] })
    else {
        panic!("a version")
    };
    let Reply::Int(seen) = seen[0] else { panic!("a number") };
    let watching = Command::ExecWatched { watched: vec![(key("h"), seen as u64)], ops: vec![] };
    assert_eq!(shard.run(watching.clone()), "[]");
    shard.wait_ms(10);
    assert_eq!(shard.run(watching), "nil-array");
}

#[test]
fn a_scan_returns_every_field_that_is_there_throughout() {
    let mut shard = Shard::new();
    let pairs = |from: u32, to: u32| (from..to).map(|n| format!("f{n} {n} ")).collect::<String>();
    shard.run(hset("h", &pairs(0, 5000)));
    let (mut cursor, mut seen, mut calls) = (0u64, BTreeMap::new(), 0);
    loop {
        let query = HashQuery::Scan { cursor, count: 100, pattern: None, values: true };
        let Answer::Reply(Reply::Array(rows)) = shard.machine.query(shard.now_ms, &hash("h", query)) else {
            panic!("rows")
        };
        let Reply::Array(found) = &rows[1] else { panic!("fields") };
        found.chunks(2).for_each(|pair| *seen.entry(show(&pair[0])).or_insert(0) += 1);
        cursor = show(&rows[0]).parse().expect("a cursor");
        calls += 1;
        if cursor == 0 {
            break;
        }
        // Others come and go.
        shard.run(hset("h", &pairs(10_000 + calls * 50, 10_050 + calls * 50)));
        let fields = (0..50).map(|n| Bytes::from(format!("f{}", 4000 + (calls * 50 + n) % 1000))).collect();
        shard.run(edit("h", HashEdit::Remove { fields }));
    }
    assert!(calls > 10, "{calls}");
    assert!((0..4000).all(|n| seen.get(&format!("f{n}")) == Some(&1)));
    let few = HashQuery::Scan { cursor: 0, count: 10_000, pattern: Some(key("f1?")), values: false };
    assert_eq!(shard.ask(hash("h", few)).split(' ').count(), 11);
}

#[test]
fn random_fields_depend_only_on_time_and_state() {
    let mut shard = Shard::new();
    shard.run(hset("h", "a 1 b 2 c 3 d 4"));
    let replica = through_a_snapshot(&shard.machine, 100);
    let mut seen = BTreeMap::new();
    for now_ms in 0..400 {
        let draw = |count| hash("h", HashQuery::Draw { count, values: false });
        for count in [None, Some(2), Some(-3)] {
            let now_ms = shard.now_ms + now_ms;
            assert_eq!(replica.query(now_ms, &draw(count)), shard.machine.query(now_ms, &draw(count)));
        }
        let Answer::Reply(drawn) = shard.machine.query(shard.now_ms + now_ms, &draw(None)) else { panic!() };
        *seen.entry(show(&drawn)).or_insert(0) += 1;
    }
    assert!(seen.len() == 4 && seen.values().all(|times| (60..140).contains(times)), "{seen:?}");
    let pairs = hash("h", HashQuery::Draw { count: Some(9), values: true });
    let Answer::Reply(Reply::Pairs(pairs)) = shard.machine.query(shard.now_ms, &pairs) else { panic!() };
    assert_eq!(pairs.len(), 4);
}

#[test]
fn the_encoding_follows_from_the_value() {
    let mut shard = Shard::new();
    let encoding = |shard: &Shard| shard.ask(Query::Encoding { key: key("h") });
    shard.run(hset("h", &(0..512).map(|n| format!("{n} v ")).collect::<String>()));
    assert_eq!(encoding(&shard), "listpack");
    shard.run(hpexpire("h", "7", 100));
    assert_eq!(encoding(&shard), "listpackex");
    shard.run(hset("h", "one more"));
    assert_eq!(encoding(&shard), "hashtable");
    shard.run(edit("h", HashEdit::Remove { fields: words("one 7") }));
    assert_eq!(encoding(&shard), "listpack");
    shard.run(hset("h", &format!("1 {}", "x".repeat(64))));
    assert_eq!(encoding(&shard), "listpack");
    shard.run(hset("h", &format!("1 {}", "x".repeat(65))));
    assert_eq!(encoding(&shard), "hashtable");
}

#[test]
fn himport_replaces_a_hash_but_no_other_type() {
    let import = |name: &str| edit(name, HashEdit::Replace { pairs: vec![(key("b"), key("2"))] });
    let mut shard = Shard::new();
    shard.run(hset("h", "a 1 b 1"));
    shard.run(hpexpire("h", "b", 100));
    shard.run(pexpire("h", 200));
    assert_eq!(shard.run(import("h")), "OK");
    shard.wait_ms(1000);
    assert_eq!((shown(&shard, "h").as_str(), due(&shard)), ("b=2", Vec::new()), "nothing of it ends");
    shard.run(set("s", "x"));
    assert!(shard.run(import("s")).contains("WRONGTYPE"));
    assert_eq!(shard.ask(Query::Get { key: key("s") }), "x");
}

/// The model of a hash: the value and deadline of each field.
type Model = BTreeMap<Bytes, (Bytes, Option<u64>)>;

fn any_edit() -> impl Strategy<Value = HashEdit> {
    let field = || (0..60u8).prop_map(|n| Bytes::from(format!("field-{n}")));
    let fields = move || prop::collection::vec(field(), 1..5);
    let value = || prop_oneof![Just(0), 0..80usize, Just(2000)].prop_map(|len| Bytes::from(vec![b'v'; len]));
    let when = || prop_oneof![(0..60i64).prop_map(ExpireWhen::In), (900..1100i64).prop_map(ExpireWhen::At)];
    let until = prop_oneof![
        Just(None),
        Just(Some(KeepUntil::Forever)),
        when().prop_map(|at| Some(KeepUntil::Deadline(at)))
    ];
    let pairs = move || prop::collection::vec((field(), value()), 1..8);
    prop_oneof![
        6 => pairs().prop_map(|pairs| HashEdit::Set { pairs, says_ok: true }),
        3 => (pairs(), until).prop_map(|(pairs, until)| {
            HashEdit::SetExpire { pairs, condition: FieldCondition::Always, until }
        }),
        4 => (fields(), when()).prop_map(|(fields, when)| {
            HashEdit::Expire { fields, when, condition: ExpireCondition::Always }
        }),
        1 => fields().prop_map(|fields| HashEdit::Persist { fields }),
        2 => fields().prop_map(|fields| HashEdit::Remove { fields }),
        1 => pairs().prop_map(|pairs| HashEdit::Replace { pairs }),
    ]
}

fn apply_to_model(model: &mut Model, edit: &HashEdit, now_ms: u64) {
    let end = |when: &ExpireWhen| match when {
        ExpireWhen::In(ms) => now_ms + *ms as u64,
        ExpireWhen::At(at) => *at as u64,
    };
    model.retain(|_, (_, end)| end.is_none_or(|end| end > now_ms));
    if matches!(edit, HashEdit::Replace { .. }) {
        model.clear();
    }
    match edit {
        HashEdit::Set { pairs, .. } | HashEdit::Replace { pairs } => {
            pairs.iter().for_each(|(field, value)| {
                model.insert(field.clone(), (value.clone(), None));
            });
        }
        HashEdit::SetExpire { pairs, until, .. } => {
            for (field, value) in pairs {
                let end = match until {
                    None => model.get(field).and_then(|(_, end)| *end),
                    Some(KeepUntil::Forever) => None,
                    Some(KeepUntil::Deadline(when)) => Some(end(when)),
                };
                model.insert(field.clone(), (value.clone(), end));
            }
        }
        HashEdit::Expire { fields, when, .. } => {
            for (_, (_, at)) in model.iter_mut().filter(|(field, _)| fields.contains(field)) {
                *at = Some(end(when));
            }
        }
        HashEdit::Persist { fields } => {
            for (_, (_, at)) in model.iter_mut().filter(|(field, _)| fields.contains(field)) {
                *at = None;
            }
        }
        HashEdit::Remove { fields } => fields.iter().for_each(|field| {
            model.remove(field);
        }),
        other => panic!("{other:?}"),
    }
    model.retain(|_, (_, end)| end.is_none_or(|end| end > now_ms));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Covers hashes of one run and of many, and a replica that was restored from a snapshot.
    #[test]
    fn hash_edits_match_the_model(
        steps in prop::collection::vec((any_edit(), 0..4u64), 1..120),
        restored_at in 0..120usize,
    ) {
        let (mut shard, mut model) = (Shard::new(), Model::new());
        shard = Shard { now_ms: 1000, machine: Machine::new(), ..shard };
        shard.run(all_slots());
        let mut replica = shard.machine.clone();
        for (at, (change, passed)) in steps.into_iter().enumerate() {
            shard.wait_ms(passed);
            let command = edit("h", change.clone());
            shard.run(command.clone());
            replica.apply(Stamp { now_ms: shard.now_ms }, &command, false);
            apply_to_model(&mut model, &change, shard.now_ms);
            if at == restored_at {
                replica = through_a_snapshot(&replica, 77);
            }
            let one = |(field, (value, end)): (&Bytes, &(Bytes, Option<u64>))| {
                let pair = format!("{}={}", String::from_utf8_lossy(field), String::from_utf8_lossy(value));
                end.map_or(pair.clone(), |end| format!("{pair} until {end}"))
            };
            prop_assert_eq!(shown(&shard, "h"), model.iter().map(one).collect::<Vec<_>>().join(" "));
            prop_assert_eq!(shard.machine.next_due_ms(), model.values().filter_map(|(_, end)| *end).min());
        }
        prop_assert_eq!(replica.state_hash(), shard.machine.state_hash());
        prop_assert_eq!(replica.next_due_ms(), shard.machine.next_due_ms());
        shard.run(edit("h", HashEdit::Remove { fields: model.into_keys().collect() }));
        prop_assert_eq!(shard.machine.stats(), Stats::default());
    }
}
