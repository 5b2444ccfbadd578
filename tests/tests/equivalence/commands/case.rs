//! The examples in `cases.txt`, and the keys that they start with.

use crate::context::TAG;
use crate::receipts;
use crate::wire::{Command, commands, data_file, lines};
use std::collections::{BTreeMap, BTreeSet};
use weir_resp::Value;

/// What a case finds when it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Data {
    /// The keys of `fixtures.txt`.
    Fixtures,
    /// The same, with stream entries on disk only.
    Cold,
    /// The same, above `maxmemory`.
    Full,
    Missing,
    WrongType,
}

/// Commands that run together in one wrapper, on keys of their own.
pub(super) struct Case {
    pub(super) text: String,
    pub(super) commands: Vec<Command>,
    pub(super) keys: Vec<String>,
    marks: Vec<String>,
    fixtures: Vec<Command>,
    wrong_types: Vec<Command>,
}

impl Case {
    pub(super) fn all() -> Vec<Case> {
        let (file, mut fixtures) = (data_file("commands/fixtures.txt"), BTreeMap::<_, String>::new());
        for line in lines(&file) {
            *fixtures.entry(key_names(line).next().unwrap()).or_default() += &format!("{line};");
        }
        let file = data_file("commands/cases.txt");
        lines(&file)
            .flat_map(alternatives)
            .enumerate()
            .map(|(number, text)| Case::new(number, text, &fixtures))
            .collect()
    }

    fn new(number: usize, text: String, fixtures: &BTreeMap<&str, String>) -> Case {
        let (body, marks) = text.split_once(" # ").unwrap_or((&text, ""));
        let (prefix, names) = (format!("{TAG}{number}:"), BTreeSet::from_iter(key_names(body)));
        let parse = |text: &str| commands(&text.replace('@', &prefix));
        let wrong_type = |name: &&str| match fixtures.get(name) {
            Some(fixture) if !fixture.starts_with("SET ") => parse(&format!("SET @{name} wrong")),
            _ => parse(&format!("HSET @{name} wrong type")),
        };
        Case {
            commands: parse(body),
            keys: names.iter().map(|name| format!("{prefix}{name}")).collect(),
            marks: marks.split_whitespace().map(str::to_owned).collect(),
            fixtures: names
                .iter()
                .filter_map(|name| fixtures.get(name))
                .flat_map(|text| parse(text))
                .collect(),
            wrong_types: names.iter().flat_map(wrong_type).collect(),
            text: text.clone(),
        }
    }

    pub(super) fn is_marked(&self, mark: &str) -> bool {
        self.marks.iter().any(|own| own == mark)
    }

    pub(super) fn uses_streams(&self) -> bool {
        self.fixtures.iter().any(|command| command[0] == b"XADD")
    }

    /// The commands to send, given the replies to [`Case::setup`].
    pub(super) fn commands_after(&self, setup: &[Value]) -> Vec<Command> {
        let receipt = receipts::last_in(setup).unwrap_or_else(|| "1-1:1".to_owned());
        let mut commands = self.commands.clone();
        for word in commands.iter_mut().flatten().filter(|word| *word == receipts::PLACEHOLDER.as_bytes()) {
            *word = receipt.clone().into();
        }
        commands
    }

    pub(super) fn setup(&self, data: Data) -> &[Command] {
        match data {
            Data::Fixtures | Data::Cold | Data::Full => &self.fixtures,
            Data::Missing => &[],
            Data::WrongType => &self.wrong_types,
        }
    }
}

fn key_names(text: &str) -> impl Iterator<Item = &str> {
    text.split('@').skip(1).filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric()).next())
}

/// Expands each `{a|b}`.
fn alternatives(line: &str) -> Vec<String> {
    let Some((before, rest)) = line.split_once('{') else { return vec![line.to_owned()] };
    let (choices, after) = rest.split_once('}').unwrap();
    choices.split('|').flat_map(|choice| alternatives(&format!("{before}{choice}{after}"))).collect()
}
