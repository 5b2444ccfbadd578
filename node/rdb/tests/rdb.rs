//! Reads the files that real servers wrote (see `files/record`), and what the writer makes of them.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use weir_rdb::{Error, Event, Format, Loss, Note, Options, Reason, Writer, Written};
use weir_stream::EntryId;
use weir_stream::transfer::{
    Change, ConsumerInfo, EntryBlock, Fragment, HashField, Header, Initial, PendingEntry, Slice,
};

const YEAR_2100_MS: u64 = 4_102_444_800_000;
const FILES: [&str; 5] = ["redis-6.2", "redis-7.0", "redis-8.8", "redis-8.10", "valkey-9.1"];

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/files/{name}.rdb", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn read_with(mut bytes: &[u8], options: &Options) -> Result<Vec<Event>, Error> {
    let mut events = Vec::new();
    weir_rdb::read(&mut bytes, options, |event| {
        events.push(event);
        ControlFlow::Continue(())
    })?;
    Ok(events)
}

fn read(bytes: &[u8]) -> Vec<Event> {
    read_with(bytes, &Options::default()).unwrap()
}

fn fragments(events: &[Event]) -> Vec<Fragment> {
    events
        .iter()
        .filter_map(|event| if let Event::Fragment(one) = event { Some(one.clone()) } else { None })
        .collect()
}

/// The keys as a shard would export them after staging.
fn staged(events: &[Event]) -> Vec<Fragment> {
    let mut slice = Slice::default();
    slice.apply(&fragments(events)).unwrap();
    slice.chunks(1 << 20).flat_map(Result::unwrap).collect()
}

fn write(fragments: &[Fragment], version: u16) -> (Vec<u8>, Written) {
    let (mut bytes, format) = (Vec::new(), Format::writable(version).unwrap());
    let mut writer = Writer::new(&mut bytes, format, 1000, &std::env::temp_dir()).unwrap();
    fragments.iter().for_each(|fragment| writer.push(fragment).unwrap());
    let written = writer.finish().unwrap();
    assert_eq!(written.bytes, bytes.len() as u64);
    (bytes, written)
}

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Each key as one line, without the times that depend on the recording.
fn contents(events: &[Event]) -> BTreeMap<String, String> {
    let mut keys: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut consumers = BTreeMap::new();
    let at = |deadline_ms: Option<u64>| {
        deadline_ms.map(|ms| format!("@{}", ms - YEAR_2100_MS)).unwrap_or_default()
    };
    for Fragment { key, changes } in staged(events) {
        let words = keys.entry(text(&key)).or_default();
        for change in changes {
            let before = words.len();
            match &change {
                Change::Create(header, Initial::String(value)) => {
                    words.push(text(value) + &at(header.deadline_ms))
                }
                Change::Fields(fields) => words.extend(
                    fields
                        .iter()
                        .map(|f| format!("{}={}{}", text(&f.name), text(&f.value), at(f.deadline_ms))),
                ),
                Change::Members(items) | Change::Elements(items) => {
                    words.extend(items.iter().map(|one| text(one)))
                }
                Change::Scores(scores) => {
                    words.extend(scores.iter().map(|(m, score)| format!("{}={score}", text(m))))
                }
                Change::ListRun(run) => words.extend(run.elements().unwrap().iter().map(|one| text(one))),
                Change::Block(block) => words.extend(
                    block
                        .entries()
                        .unwrap()
                        .iter()
                        .map(|(id, strings)| format!("{id}:{}", text(&strings.join(&b'=')))),
                ),
                Change::Stream(s) => {
                    words.push(format!("last={},{},{}", s.last_id, s.max_deleted_id, s.entries_added))
                }
                Change::Group { name, last_delivered_id, .. } => {
                    words.push(format!("{}>{last_delivered_id}", text(name)))
                }
                Change::Consumers { consumers: all, .. } => {
                    consumers.extend(all.iter().map(|one| (Some(one.number), text(&one.name))));
                    words.extend(all.iter().map(|one| text(&one.name)));
                }
                Change::Pending { entries, .. } => words.extend(entries.iter().map(|one| {
                    let owner = consumers
                        .get(&one.owner)
                        .cloned()
                        .unwrap_or_else(|| format!("#{}", one.delivered_ms));
                    format!("{}:{owner}*{}", one.id, one.deliveries)
                })),
                Change::Deduplication(Some(d)) => {
                    words.push(format!("idmp={},{},{},{}", d.duration_s, d.maxsize, d.added, d.duplicates));
                }
                Change::Remember { records, .. } => words.extend(records.iter().map(|one| text(&one.iid))),
                _ => {}
            }
            if matches!(
                change,
                Change::Fields(_) | Change::Members(_) | Change::Scores(_) | Change::Consumers { .. }
            ) {
                words[before..].sort();
            }
        }
    }
    keys.into_iter().map(|(key, words)| (key, words.join(" "))).collect()
}

fn skipped(events: &[Event]) -> Vec<String> {
    let describe = |event: &Event| match event {
        Event::Skipped(one) => {
            Some(format!("{} {}: {}", one.database, text(&one.key.clone().unwrap_or_default()), one.reason))
        }
        _ => None,
    };
    events.iter().filter_map(describe).collect()
}

fn consumers(events: &[Event]) -> Vec<ConsumerInfo> {
    let changes = fragments(events).into_iter().flat_map(|fragment| fragment.changes);
    changes
        .flat_map(|change| if let Change::Consumers { consumers, .. } = change { consumers } else { vec![] })
        .collect()
}

#[test]
fn every_server_s_encodings_give_the_same_values() {
    for name in FILES {
        let events = read(&file(name));
        let keys = contents(&events);
        for (key, value) in [
            ("string", "hello"),
            ("empty", ""),
            (r"binary\x00\xff", r"\x00\xff\r\n"),
            ("int8", "-5"),
            ("int16", "300"),
            ("int32", "-70000"),
            ("compressed", &"ab".repeat(100)),
            ("expiring", "v@0"),
            ("list:small", "a -4096 9223372036854775807"),
            ("list:large", &format!("e1 e2 e3 e4 e5 e6 {}", "x".repeat(200))),
            ("set:int", "-70000 1 5000000000"),
            ("set:small", "7 a"),
            ("set:large", "m1 m2 m3 m4 m5 m6"),
            ("zset:small", "a=1.5 b=-inf c=3"),
            ("zset:large", "m1=0.25 m2=0.5 m3=0.75 m4=1 m5=1.25 m6=1.5"),
            ("hash:small", "a=1 b=two"),
            ("hash:large", "f1=1 f2=2 f3=3 f4=4 f5=5 f6=6"),
        ] {
            assert_eq!(keys[key], value, "{key} of {name}");
        }
        let entries = "3-1:other=3 4-1:field=4 5-1:field=5 6-1:field=6 7-1:field=7 8-1:field=8";
        let counters = if name == "redis-6.2" { "0-0,6" } else { "2-1,8" };
        let released =
            if name.starts_with("redis-8") { "4-1:#2*1 5-1:#1*1" } else { "4-1:alice*1 5-1:alice*1" };
        let groups =
            format!("unused>8-1 workers>6-1 alice bob idle 2-1:alice*1 3-1:bob*7 {released} 6-1:alice*1");
        assert_eq!(keys["stream"], format!("{entries} last=8-1,{counters} {groups}"), "{name}");
        assert!(keys["stream:emptied"].starts_with("last=9-9,"), "{name}");
        assert!(
            events.contains(&Event::Note { key: "hyperloglog".into(), note: Note::HyperLogLog }),
            "{name}"
        );
        let functions = events.iter().filter(|event| matches!(event, Event::Function(_))).count();
        assert_eq!(functions, usize::from(name != "redis-6.2"), "{name}");
        assert_eq!(skipped(&events).last().unwrap(), "2 elsewhere: in another database", "{name}");
    }
}

#[test]
fn what_newer_servers_added_is_read() {
    for name in ["redis-8.8", "redis-8.10", "valkey-9.1"] {
        let events = read(&file(name));
        let keys = contents(&events);
        assert_eq!(keys["hash:expiring:small"], "f1=1@0 f2=2", "{name}");
        assert_eq!(keys["hash:expiring:large"], "f1=1@0 f2=2 f3=3@7 f4=4 f5=5 f6=6", "{name}");
        let inactive: Vec<_> = consumers(&events).into_iter().filter(|one| one.active_ms.is_none()).collect();
        assert!(matches!(&inactive[..], [one] if one.name == "idle"), "{name}: {inactive:?}");
    }
    let events = read(&file("redis-8.10"));
    let keys = contents(&events);
    assert!(keys["stream:idempotent"].ends_with("idmp=86400,50,2,1 a b"), "{keys:?}");
    assert_eq!(keys["hash:template:small"], "a=1 b=two");
    assert_eq!(keys["hash:template:large"], format!("a=1 b={}", "x".repeat(100)));
    assert_eq!(skipped(&events)[0], "0 array: an array");
}

#[test]
fn the_data_of_modules_is_skipped_and_named() {
    let events = read(&file("redis-8.10-modules"));
    let mut skipped = skipped(&events);
    skipped.sort();
    assert_eq!(skipped, ["0 : module type test__rdb", "0 module: module type test__rdb"]);
    assert!(events.contains(&Event::Note { key: "{META}".into(), note: Note::ModuleMetadata }));
    assert_eq!(contents(&events), [("{META}".to_owned(), "hello".to_owned())].into());
}

#[test]
fn another_database_can_be_selected() {
    let events = read_with(&file("redis-7.0"), &Options { database: 2, ..Options::default() }).unwrap();
    assert_eq!(contents(&events), [("elsewhere".to_owned(), "a".to_owned())].into());
}

#[test]
fn the_size_of_fragments_does_not_change_the_keys() {
    let bytes = file("redis-8.10");
    let tiny = read_with(&bytes, &Options { fragment_weight_max: 1, ..Options::default() }).unwrap();
    assert!(fragments(&tiny).len() > 3 * fragments(&read(&bytes)).len());
    assert_eq!(contents(&tiny), contents(&read(&bytes)));
}

#[test]
fn a_key_with_a_large_element_is_withdrawn() {
    let options = Options { fragment_weight_max: 1, element_bytes_max: 440, ..Options::default() };
    let events = read_with(&file("redis-7.0"), &options).unwrap();
    let too_large =
        |event: &Event| matches!(event, Event::Skipped(one) if matches!(one.reason, Reason::TooLarge { .. }));
    let at = events.iter().position(too_large).unwrap();
    assert_eq!(
        events[at - 1],
        Event::Fragment(Fragment { key: "list:large".into(), changes: vec![Change::Delete] })
    );
    assert_eq!(contents(&events).len(), contents(&read(&file("redis-7.0"))).len() - 1);
}

#[test]
fn keys_of_an_unfinished_valkey_slot_import_are_skipped() {
    // The job "j" imports slot 15495, which has the key "a".
    let bytes = b"VALKEY080\xf3\x01j\x01\x7c\x87\x7c\x87\x00\x01a\x01v\x00\x01b\x01v\xff\0\0\0\0\0\0\0\0";
    assert_eq!(skipped(&read(bytes)), ["0 a: a partial copy from an unfinished slot migration"]);
    assert_eq!(contents(&read(bytes)).into_keys().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn reading_ends_at_the_checksum() {
    let bytes = [&file("redis-7.0")[..], b"*1\r\n"].concat();
    let mut rest = &bytes[..];
    let summary = weir_rdb::read(&mut rest, &Options::default(), |_| ControlFlow::Continue(())).unwrap();
    assert_eq!((rest, summary.bytes, summary.has_checksum), (&b"*1\r\n"[..], bytes.len() as u64 - 4, true));
    let stopped = weir_rdb::read(&bytes[..], &Options::default(), |_| ControlFlow::Break(()));
    assert!(matches!(stopped, Err(Error::Stopped)));
}

#[test]
fn every_truncation_and_bit_flip_is_an_error() {
    for name in ["redis-6.2", "redis-8.10", "redis-8.10-modules"] {
        let mut bytes = file(name);
        for len in 9..bytes.len() {
            let result = read_with(&bytes[..len], &Options::default());
            assert!(matches!(result, Err(Error::Truncated { .. })), "{name} cut at {len}: {result:?}");
        }
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(read_with(&bytes, &Options::default()).is_err(), "bit {bit} of {name}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}

#[test]
fn a_huge_length_allocates_nothing() {
    let huge = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    for start in [&b"\x00\x01k"[..], b"\x00\x01k\xc3", b"\x01\x01k", b"\x15\x01k", b"\xf2\x00"] {
        let result = read_with(&[b"REDIS0015", start, huge].concat(), &Options::default());
        assert!(matches!(result, Err(Error::Truncated { .. })), "{result:?}");
    }
}

#[test]
fn other_files_are_named() {
    for (bytes, message) in [
        (&b""[..], "it is empty"),
        (b"REDIS", "too short"),
        (b"\x1f\x8b\x08\0\0\0\0\0\0\0", "gzip"),
        (b"*2\r\n$6\r\nSELECT", "append-only"),
        (b"REDIS0016\xff", "RDB 16 is not supported"),
        (b"VALKEY081\xff", "Valkey RDB 81 is not supported"),
        (b"VALKEY080\x18", "unknown record type 24 at byte 10"),
    ] {
        let error = read_with(bytes, &Options::default()).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_dump_payload_is_read_as_a_key() {
    let read_dump = |payload: &[u8]| {
        let mut events = Vec::new();
        let emit = |event| {
            events.push(event);
            ControlFlow::Continue(())
        };
        weir_rdb::read_dump(b"k", Some(YEAR_2100_MS), payload, &Options::default(), emit).map(|()| events)
    };
    // The example in Redis' manual.
    assert_eq!(contents(&read_dump(b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb").unwrap())["k"], "10@0");
    assert!(matches!(read_dump(b"\x00\xc0\x0b\n\x00n\x9fWE\x0e\xaec\xbb"), Err(Error::Payload)));
}

#[test]
fn each_version_carries_everything_but_its_listed_losses() {
    use Loss::{ActiveTimes, FieldDeadlines, Idempotence, ReleasedEntries, StreamCounters};
    let original = read(&file("redis-8.10"));
    for (version, expected) in [
        (9, &[FieldDeadlines, Idempotence, ReleasedEntries, ActiveTimes, StreamCounters][..]),
        (10, &[FieldDeadlines, Idempotence, ReleasedEntries, ActiveTimes]),
        (11, &[FieldDeadlines, Idempotence, ReleasedEntries]),
        (12, &[Idempotence, ReleasedEntries]),
        (13, &[ReleasedEntries]),
        (14, &[]),
        (15, &[]),
        (80, &[Idempotence, ReleasedEntries]),
    ] {
        let (bytes, written) = write(&staged(&original), version);
        assert_eq!(written.losses.iter().map(|(loss, ..)| loss).collect::<Vec<_>>(), expected, "{version}");
        let copy = contents(&read(&bytes));
        assert_eq!(written.keys, copy.len() as u64);
        for (key, value) in contents(&original) {
            let listed = written.losses.iter().any(|(_, _, keys)| keys.iter().any(|name| text(name) == key));
            assert!(listed || copy[&key] == value, "{key} in version {version}: {}", copy[&key]);
        }
        let adopted = copy["stream"].contains("4-1:weir-released*1 5-1:weir-released*1");
        assert_eq!(adopted, expected.contains(&ReleasedEntries), "{version}");
        if expected.is_empty() {
            assert_eq!(staged(&read(&bytes)), staged(&original));
        }
    }
}

#[test]
fn keys_larger_than_the_spool_s_memory_come_back() {
    let value = Bytes::from(vec![b'v'; 100_000]);
    let fields = (0..100).map(|n| HashField {
        name: n.to_string().into(),
        value: value.clone(),
        deadline_ms: (n == 99).then_some(YEAR_2100_MS),
    });
    let hash = vec![Change::Create(Header::default(), Initial::Hash), Change::Fields(fields.collect())];
    let group = Bytes::from("g");
    let consumer =
        |number| ConsumerInfo { name: format!("c{number}").into(), number, seen_ms: 5, active_ms: None };
    let pending = |n| PendingEntry {
        id: EntryId::new(n, 0),
        owner: Some(n as u32 % 3),
        delivered_ms: n,
        deliveries: 2,
    };
    let stream = vec![
        Change::Create(Header::default(), Initial::Stream),
        Change::Group {
            name: group.clone(),
            last_delivered_id: EntryId::MIN,
            entries_read: None,
            next_number: 3,
        },
        Change::Consumers { group: group.clone(), consumers: (0..3).map(consumer).collect() },
        Change::Pending { group, entries: (1..110_000).map(pending).collect() },
    ];
    let original =
        [Fragment { key: "h".into(), changes: hash }, Fragment { key: "s".into(), changes: stream }];
    let copy = read(&write(&original, 12).0);
    assert!(fragments(&copy).iter().all(|fragment| fragment.weight() < 300_000));
    assert!(staged(&copy) == staged(&original.map(Event::Fragment)));
}

#[test]
fn a_string_that_servers_encode_differently_is_read_in_both_forms() {
    let block = EntryBlock::pack(&[(EntryId::new(1, 1), vec![vec![b'f'], vec![b'x'; 16_378]])]).unwrap();
    let info =
        weir_stream::transfer::StreamInfo { last_id: block.last, entries_added: 1, ..Default::default() };
    let changes =
        vec![Change::Create(Header::default(), Initial::Stream), Change::Block(block), Change::Stream(info)];
    let original = [Fragment { key: "s".into(), changes }];
    // As Redis 7.0, Redis 8.8 and Valkey 9.1 write it.
    for (version, end, losses) in
        [(10, &b"x\x00\xff\xff"[..], 1), (14, b"x\x7f\xff\x04", 0), (80, b"x\x7f\xff\x04", 1)]
    {
        let (bytes, written) = write(&original, version);
        assert!(bytes.windows(4).any(|window| window == end), "{version}");
        assert_eq!(written.losses.iter().count(), losses);
        assert_eq!(fragments(&read(&bytes)), original);
    }
}

#[test]
fn expired_keys_and_fields_are_not_written() {
    let field =
        |name: &'static str, deadline_ms| HashField { name: name.into(), value: "v".into(), deadline_ms };
    let hash = |key: &'static str, deadline_ms, fields| Fragment {
        key: key.into(),
        changes: vec![
            Change::Create(Header { deadline_ms, version: 0 }, Initial::Hash),
            Change::Fields(fields),
        ],
    };
    let keys = [
        hash("expired", Some(999), vec![field("a", None)]),
        hash("emptied", None, vec![field("a", Some(999))]),
        hash("kept", None, vec![field("a", Some(999)), field("b", None)]),
    ];
    assert_eq!(contents(&read(&write(&keys, 11).0)), [("kept".to_owned(), "b=v".to_owned())].into());
}

#[test]
fn versions_before_5_end_without_a_checksum() {
    // A string with a deadline in seconds, a zipmap, and a sorted set with its score as text.
    let body =
        b"\xfe\0\xfd\x10\0\0\0\0\x01k\x01v\x09\x01h\x07\x01\x01f\x01\0v\xff\x03\x01z\x01\x01m\x031.5\xff";
    let expected = read(&[&b"REDIS0005"[..], body, &[0; 8]].concat());
    assert_eq!(staged(&expected).len(), 3);
    for version in 1..=4 {
        let file = [format!("REDIS000{version}").as_bytes(), body].concat();
        assert_eq!(read(&file), expected);
        let truncated = read_with(&file[..file.len() - 1], &Options::default());
        assert!(matches!(truncated, Err(Error::Truncated { .. })), "{truncated:?}");
    }
    assert!(matches!(read_with(b"REDIS0000\xff", &Options::default()), Err(Error::Version(_))));
}
