//! Adds the usage to the argument errors of Weir's own commands. The errors of Redis' commands keep their exact texts.

use super::Row;
use crate::errors::Refused;
use crate::facts;
use crate::parse::{NOT_AN_INTEGER, SYNTAX, is, text};
use bytes::Bytes;

const WRONG_ARITY: &str = "ERR wrong number of arguments";

/// Extends `refused`, which is the error for `args`. Programs match on the beginning of an error, so text is appended.
#[cold]
pub(super) fn explain(row: &Row, args: &[Bytes], refused: Refused) -> Refused {
    let Refused(error) = &refused;
    if !shows_usage(row, args, error) {
        return refused;
    }
    let cause = error.trim_end_matches('.');
    let cause = match omitted_name(row, args) {
        // The supposed option is the value of a valid one.
        Some(omission) if cause.starts_with("ERR unknown option") => format!("ERR {omission}"),
        Some(omission) => format!("{error}; {omission}"),
        None if has_usage(error) => return refused,
        None => cause.to_owned(),
    };
    Refused::from(if has_usage(error) { cause } else { format!("{cause}. Usage: {}", usage(row)) })
}

fn has_usage(error: &str) -> bool {
    error.starts_with("ERR syntax error, use ")
}

fn shows_usage(row: &Row, args: &[Bytes], error: &str) -> bool {
    match row.name.split('|').next() {
        // The other errors name their remedy, and the command line shows them to users who never typed the command.
        Some("weir") => [SYNTAX, NOT_AN_INTEGER, WRONG_ARITY].iter().any(|vague| error.starts_with(vague)),
        // This is a command of Redis, apart from the retention options.
        Some("xcfgset") => {
            let is_retention = |arg: &Bytes| arg.get(..6).is_some_and(|start| is(start, "RETAIN"));
            error == SYNTAX && args.iter().skip(2).any(is_retention)
        }
        _ => row.group == "stream" && facts::of(row.name).is_none(),
    }
}

fn usage(row: &Row) -> String {
    let command = row.name.replace('|', " ").to_ascii_uppercase();
    if row.subs.is_empty() {
        return format!("{command} {}", row.syntax).trim_end().to_owned();
    }
    let subcommands = Vec::from_iter(row.subs.iter().map(Row::short_name));
    format!("{command} {} ...", subcommands.join("|").to_ascii_uppercase())
}

/// Describes the mistake if an option stands in the place of a name, and the command is valid with a name before it.
fn omitted_name(row: &Row, args: &[Bytes]) -> Option<String> {
    let names = row.syntax.split(' ').take_while(|word| ["key", "group", "consumer", "token"].contains(word));
    let (at, name) = (row.name.split('|').count()..).zip(names).last()?;
    let word = args.get(at)?;
    let mut keywords =
        row.syntax.split([' ', '[', ']', '|']).filter(|word| word.starts_with(char::is_uppercase));
    if !keywords.any(|keyword| is(word, keyword)) {
        return None;
    }
    let mut completed = args.to_vec();
    completed.insert(at, Bytes::from_static(b"name"));
    let is_valid = row.arity_fits(completed.len()) && row.parse?(&completed).is_ok();
    let noun = if matches!(name, "group" | "consumer") { " name" } else { "" };
    is_valid.then(|| format!("the {name}{noun} is missing before '{}'", text(word)))
}
