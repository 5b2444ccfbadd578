//! The options for priorities and filters, and those of XINFO KEYS.

use super::parsing::{read, refused, words, write};
use crate::table;
use bytes::Bytes;
use weir_stream::delivery::{DeliveryCommand, DeliveryQuery, Filter, PolicyChange, SelectionChange};
use weir_stream::{Command, Format, Query};

fn policy(options: &str) -> (PolicyChange, SelectionChange) {
    let Command::Delivery(command) = write(&format!("XGROUP POLICY s g {options}")) else {
        panic!("{options}")
    };
    match *command {
        DeliveryCommand::SetSelection { change, selection, .. } => (change, selection),
        other => panic!("{options}: {other:?}"),
    }
}

fn filter(field: &'static str, patterns: &[&'static str]) -> Option<Filter> {
    Some(Filter { field: field.into(), patterns: patterns.iter().copied().map(Bytes::from).collect() })
}

#[test]
fn priorities_and_filters_are_set_and_removed() {
    let (change, selection) = policy("filter type 3 a b* * priorityratio 0 MAXDELIVER 4 PriorityField p");
    let expected = SelectionChange {
        priority_field: Some("p".into()),
        priority_ratio: Some(0),
        filter: filter("type", &["a", "b*", "*"]),
    };
    assert_eq!((change.max_deliver, selection), (Some(4), expected));
    assert_eq!(policy("FILTER '' 0").1.filter, filter("", &[]));
    assert_eq!(policy("FILTER type 1 ''").1.filter, filter("type", &[""]));
    assert_eq!(policy("PRIORITYFIELD ''").1.priority_field, Some(Bytes::new()));

    let longest = "x".repeat(1024);
    let largest = policy(&format!("FILTER {longest} 64{}", format!(" {longest}").repeat(64))).1.filter;
    assert_eq!(largest.map(|filter| filter.patterns.len()), Some(64));
}

#[test]
fn only_the_new_options_need_format_level_8() {
    for (options, format) in [
        ("ACKWAIT 1", Format::Delivery),
        ("KEYFIELD FILTER", Format::Corrections),
        ("PRIORITYFIELD p", Format::Level8),
        ("PRIORITYRATIO 1", Format::Level8),
        ("FILTER '' 0", Format::Level8),
    ] {
        assert_eq!(write(&format!("XGROUP POLICY s g {options}")).format(), format, "{options}");
    }
}

#[test]
fn bad_priorities_and_filters_are_refused_with_the_cause() {
    let long = "x".repeat(1025);
    for (options, cause) in [
        ("PRIORITYFIELD", "PRIORITYFIELD needs a value"),
        ("PRIORITYFIELD p PRIORITYFIELD q", "specified multiple times"),
        (&format!("PRIORITYFIELD {long}"), "PRIORITYFIELD takes a field name of at most 1024 bytes"),
        ("PRIORITYRATIO", "PRIORITYRATIO needs a value"),
        ("PRIORITYRATIO -1", "or 0 for strict"),
        ("PRIORITYRATIO 1.5", "or 0 for strict"),
        ("PRIORITYRATIO 9223372036854775807", "or 0 for strict"),
        ("PRIORITY p", "PRIORITYFIELD, PRIORITYRATIO, FILTER"),
        ("FILTER", "a count and that many patterns"),
        ("FILTER type", "a count and that many patterns"),
        ("FILTER type email", "a count and that many patterns"),
        ("FILTER type -1 a", "a count and that many patterns"),
        ("FILTER type 2 a", "a count and that many patterns"),
        ("FILTER type 18446744073709551615 a", "a count and that many patterns"),
        ("FILTER type 1 a b", "unknown option 'b': if it is a pattern, raise the count"),
        ("FILTER type 0", "to remove the filter"),
        ("FILTER '' 1 a", "to remove the filter"),
        ("FILTER type 9223372036854775807 a", "at most 64 patterns"),
        (&format!("FILTER type 65{}", " a".repeat(65)), "at most 64 patterns"),
        (&format!("FILTER type 1 {long}"), "at most 1024 bytes each"),
        (&format!("FILTER {long} 1 a"), "FILTER takes a field name of at most 1024 bytes"),
        ("FILTER type 1 *.created", "can only be its last character"),
        ("FILTER type 2 a b**", "can only be its last character"),
        ("FILTER type 1 a FILTER type 1 b", "specified multiple times"),
    ] {
        let error = refused(&format!("XGROUP POLICY s g {options}"));
        assert!(error.starts_with("ERR ") && error.contains(cause), "{options:.60}: {error}");
    }
}

/// Permissions and routing use these keys, so they must be the ones that the command writes.
#[test]
fn the_dead_letter_stream_is_found_among_patterns_that_look_like_options() {
    let keys = |options: &str| {
        let args = words(&format!("XGROUP POLICY s g {options}"));
        let row = table::resolve(&args).unwrap_or_else(|refused| panic!("{}", refused.0));
        Vec::from_iter(row.key_positions(&args).map(|at| args[at].clone()))
    };
    for (options, target) in [
        ("FILTER type 1 a DEADLETTER dead", Some("dead")),
        ("FILTER type 2 a b DEADLETTER dead", Some("dead")),
        ("FILTER '' 0 DEADLETTER dead", Some("dead")),
        ("DEADLETTER dead FILTER type 2 DEADLETTER decoy", Some("dead")),
        ("FILTER type 2 DEADLETTER decoy DEADLETTER dead", Some("dead")),
        ("FILTER type 3 RESET RATE FILTER DEADLETTER dead", Some("dead")),
        ("FILTER DEADLETTER 1 decoy", None),
        ("FILTER type 2 DEADLETTER decoy", None),
        ("PRIORITYFIELD DEADLETTER PRIORITYRATIO 1", None),
        ("PRIORITYFIELD FILTER DEADLETTER 9", Some("9")),
    ] {
        let target = target.map(Bytes::from);
        assert_eq!(policy(options).0.dead_letter, target, "{options}");
        assert_eq!(keys(options), Vec::from_iter([Bytes::from("s")].into_iter().chain(target)), "{options}");
    }
    for options in ["FILTER", "FILTER type", "FILTER type 9223372036854775807 DEADLETTER dead"] {
        assert_eq!(keys(options), ["s"], "{options}");
    }
}

#[test]
fn xinfo_keys_takes_its_options_once_and_in_any_order() {
    let (key, group) = (|| Bytes::from("s"), || Bytes::from("g"));
    let one = |value: &'static str| DeliveryQuery::OneKey { key: key(), group: group(), value: value.into() };
    let blocked = |count| DeliveryQuery::BlockedKeys { key: key(), group: group(), count };
    for (options, query) in [
        ("COUNT 3", DeliveryQuery::Keys { key: key(), group: group(), count: 3 }),
        ("blocked COUNT 3", blocked(3)),
        ("COUNT 0 BLOCKED", blocked(u64::MAX)),
        ("KEY BLOCKED", one("BLOCKED")),
        ("COUNT 1 key '' BLOCKED", one("")),
    ] {
        assert_eq!(read(&format!("XINFO KEYS s g {options}")), Query::Delivery(query), "{options}");
    }
    for options in
        ["KEY", "COUNT", "KEY a b", "KEY a KEY b", "BLOCKED BLOCKED", "COUNT 1 COUNT 2", "BLOCKED 5"]
    {
        assert!(refused(&format!("XINFO KEYS s g {options}")).contains("[KEY value] [BLOCKED]"), "{options}");
    }
    assert!(refused("XINFO KEYS s g BLOCKED COUNT -1").contains("not an integer"));
}
