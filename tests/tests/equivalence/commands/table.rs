//! The command table of the server under test, and the check that the cases cover it.

use super::case::Case;
use crate::wire::{Command, data_file, field, lines};
use std::collections::{BTreeMap, BTreeSet};
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{ask_value, connect, start};
use weir_resp::Value;

/// The flags of each command and subcommand, by names such as `xgroup|create`.
pub(super) struct Table(BTreeMap<String, Vec<String>>);

impl Table {
    pub(super) async fn read(connection: &mut Connection) -> Table {
        let reply = ask_value(connection, "COMMAND").await;
        let rows = reply.items().iter().flat_map(|row| match row.items()[9].items() {
            [] => std::slice::from_ref(row),
            subcommands => subcommands,
        });
        Table(
            rows.map(Value::items)
                .map(|row| (show(&row[0]), row[2].items().iter().map(show).collect()))
                .collect(),
        )
    }

    pub(super) fn name_of(&self, command: &Command) -> String {
        let name = |words: usize| String::from_utf8_lossy(&command[..words].join(&b'|')).to_lowercase();
        (1..=command.len().min(2))
            .map(name)
            .find(|name| self.0.contains_key(name))
            .unwrap_or_else(|| panic!("unknown command {}", name(1)))
    }

    pub(super) fn has_flag(&self, case: &Case, flag: &str) -> bool {
        case.commands.iter().any(|command| self.0[&self.name_of(command)].iter().any(|own| own == flag))
    }
}

/// The keywords in a command's or argument's part of COMMAND DOCS.
fn options(docs: &Value) -> Vec<String> {
    let nested = field(docs, "arguments").into_iter().flat_map(Value::items).flat_map(options);
    nested.chain(field(docs, "token").map(show)).collect()
}

#[tokio::test]
async fn every_command_and_every_option_of_a_stream_command_has_a_case() {
    let cluster = start(1, "--shards 1").await;
    let connection = &mut connect(&cluster, 0).await;
    let table = Table::read(connection).await;
    let mut used = BTreeMap::<_, BTreeSet<_>>::new();
    for command in Case::all().into_iter().flat_map(|case| case.commands) {
        used.entry(table.name_of(&command)).or_default().extend(command);
    }
    for name in lines(&data_file("commands/exempt.txt")).flat_map(str::split_whitespace) {
        let flags = table.0.get(name).unwrap_or_else(|| panic!("exempt.txt: unknown command {name}"));
        let has = |wanted: &str| flags.iter().any(|flag| flag == wanted);
        assert!(has("no_multi") || !(has("write") || has("readonly")), "exempt.txt: {name} accesses data");
        assert!(used.insert(name.to_owned(), BTreeSet::new()).is_none(), "exempt.txt: {name} has a case");
    }
    let mut missing = Vec::from_iter(table.0.keys().filter(|name| !used.contains_key(*name)).cloned());
    for (name, words) in used.iter().filter(|(name, _)| name.starts_with('x')) {
        let docs = ask_value(connection, &format!("COMMAND DOCS {name}")).await;
        let unused =
            options(&docs.items()[1]).into_iter().filter(|option| !words.contains(option.as_bytes()));
        missing.extend(unused.map(|option| format!("{name} {option}")));
    }
    assert!(missing.is_empty(), "add these to tests/tests/equivalence/commands/cases.txt: {missing:?}");
}
