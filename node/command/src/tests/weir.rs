//! The `WEIR` container.

use crate::request::weir::WeirCall;
use crate::{Control, Request, facts, table};
use bytes::Bytes;
use weir_admin::{MoveOptions, Operation};

fn parse(line: &str) -> Option<WeirCall> {
    match table::parse(&line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>()) {
        Ok((_, Request::Control(Control::Weir(call)))) => Some(call),
        _ => None,
    }
}

#[test]
fn options_come_in_any_order_and_names_are_not_keywords() {
    let without = vec!["a".to_owned(), "dryrun".to_owned()];
    for (line, operation, dry_run) in [
        ("weir remove dryrun", Operation::Remove("dryrun".into()), false),
        ("WEIR DRAIN n1 dryrun", Operation::Drain("n1".into()), true),
        ("WEIR REBALANCE DRYRUN REPLICAS 5", Operation::Rebalance { replicas: Some(5) }, true),
        ("WEIR FINALIZE WITHOUT a WITHOUT dryrun", Operation::Finalize { without }, false),
    ] {
        assert_eq!(parse(line), Some(WeirCall::Operate { operation, dry_run }));
    }
}

#[test]
fn an_operation_parses_from_its_own_command() {
    let options = MoveOptions { rate: 1 << 40, accept_crossslot_errors: true, task: None };
    for operation in [
        Operation::Reshard { shards: 6, replicas: Some(5), options: options.clone() },
        Operation::MoveSlots { slots: vec![(0, 9), (20, 20)], to: None, options },
        Operation::MoveSlots { slots: vec![(7, 7)], to: Some(0), options: MoveOptions::default() },
        Operation::CancelMigrations { task: None },
        Operation::CancelMigrations { task: Some("dryrun".into()) },
    ] {
        let line = operation.command().join(" ");
        assert_eq!(parse(&line), Some(WeirCall::Operate { operation, dry_run: false }));
    }
}

#[test]
fn rates_and_intervals_take_units() {
    for (command, with_unit, bare) in [
        ("WEIR REBALANCE SHARDS 2 RATE", "50mb", "52428800"),
        ("WEIR BACKUP START s3://bucket BASEINTERVAL", "6h", "21600000"),
    ] {
        let expected = parse(&format!("{command} {bare}")).expect(command);
        assert_eq!(parse(&format!("{command} {with_unit}")), Some(expected));
    }
}

#[test]
fn a_mistyped_command_changes_nothing() {
    for line in [
        "WEIR REMOVE n1 DRY-RUN",
        "WEIR REMOVE n1 n2",
        "WEIR REMOVE a\r\nb",
        "WEIR REBALANCE REPLICAS",
        "WEIR REBALANCE REPLICAS 4294967297",
        "WEIR REBALANCE REPLICAS 3 REPLICAS 1",
        "WEIR REBALANCE RATE 5",
        "WEIR REBALANCE SHARDS 2 CANCEL",
        "WEIR REBALANCE SHARDS 2 RATE -1",
        "WEIR REBALANCE ID x",
        "WEIR MOVESLOTS 5-4 1",
        "WEIR MOVESLOTS 5 first",
        "WEIR MOVESLOTS 5 1 SHARDS 2",
        "WEIR INIT NOW",
    ] {
        assert_eq!(parse(line), None, "{line}");
    }
}

#[test]
fn the_list_of_operator_commands_matches_the_table() {
    let rows = table::find(b"weir").unwrap().subs.iter();
    let admin = rows.filter(|row| row.categories() == ["@admin", "@slow", "@dangerous"]);
    assert_eq!(admin.map(|row| row.name).collect::<Vec<_>>(), facts::OPERATOR_COMMANDS);
}
