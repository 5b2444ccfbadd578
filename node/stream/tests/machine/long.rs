//! Which reads count as long, so that the server runs them separately.

use super::support::{Shard, id, words};
use bytes::Bytes;
use weir_stream::*;

const MANY: u64 = 10_000;

/// Ten thousand of everything, and a stream `large` of ten entries of a megabyte.
fn full() -> Shard {
    let mut shard = Shard::new();
    let key = Bytes::from_static;
    let names: Vec<Bytes> = (0..MANY).map(|n| Bytes::from(n.to_string())).collect();
    for n in 1..=MANY {
        add(&mut shard, "s", n, b"v");
    }
    for n in 1..=10 {
        add(&mut shard, "large", n, &[0; 1 << 20]);
    }
    let fields = names.iter().map(|name| (name.clone(), name.clone())).collect();
    shard.run(Command::EditHash { key: key(b"h"), edit: HashEdit::Set { pairs: fields, says_ok: false } });
    shard.run(Command::EditSet { keys: vec![key(b"set")], edit: SetEdit::Add { members: names.clone() } });
    let push = ListEdit::Push { end: End::Right, elements: names, only_if_present: false };
    shard.run(Command::EditList { keys: vec![key(b"l")], edit: push });
    shard
}

fn add(shard: &mut Shard, key: &str, n: u64, value: &[u8]) {
    let fields = vec![Bytes::from_static(b"f"), Bytes::copy_from_slice(value)];
    let key = Bytes::copy_from_slice(key.as_bytes());
    let add = Xadd { key, no_mkstream: false, trim: None, id: AddId::Given(EntryId::new(n, 0)), fields };
    shard.run(Command::Xadd(add));
}

fn range(key: &str, start: &str, end: &str, count: Option<u64>) -> Query {
    Query::Xrange { key: words(key).remove(0), start: id(start), end: id(end), count, reverse: false }
}

#[test]
fn commands_that_visit_thousands_of_elements_count_as_long() {
    let shard = full();
    let key = |name: &str| words(name).remove(0);
    let hash = |query| Query::Hash { key: key("h"), query };
    let read = |from, count| Query::Xread { keys: vec![(key("s"), ReadId::After(id(from)))], count };
    let list = |start, end| Query::List { key: key("l"), query: ListQuery::Range { start, end } };
    let cases = [
        (range("s", "0-0", "9999999-0", None), true),
        (range("s", "0-0", "9999999-0", Some(100)), false),
        (range("s", "5000-0", "5000-0", None), false),
        (range("s", "9000-0", "9999999-0", None), false),
        (range("large", "0-0", "9999999-0", None), true),
        (range("large", "0-0", "9999999-0", Some(2)), false),
        (range("missing", "0-0", "9999999-0", None), false),
        (read("0-0", None), true),
        (read("0-0", Some(10)), false),
        (read("9990-0", None), false),
        (Query::XinfoStream { key: key("s"), full: Some(0) }, true),
        (Query::XinfoStream { key: key("s"), full: Some(10) }, false),
        (Query::XinfoStream { key: key("s"), full: None }, false),
        (hash(HashQuery::All), true),
        (hash(HashQuery::Get { field: key("7") }), false),
        (Query::Sets { keys: vec![key("set")], query: SetQuery::Members }, true),
        (Query::Sets { keys: vec![key("set")], query: SetQuery::Count }, false),
        (list(0, -1), true),
        (list(0, 9), false),
        (list(-10, -1), false),
        (Query::Dump { key: key("s") }, true),
        (Query::Exists { keys: vec![key("s"), key("h")] }, false),
    ];
    for (query, long) in cases {
        assert_eq!(shard.machine.is_long(&query), long, "{query:?}");
    }
}
