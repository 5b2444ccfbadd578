//! Adds the usage to the argument errors of Weir's own commands. The errors of Redis' commands keep their exact texts.

use super::Row;
use crate::errors::{Refused, wrong_arity};
use crate::facts;
use crate::parse::{NOT_AN_INTEGER, SYNTAX, is, policy, text};
use bytes::Bytes;

/// Extends `refused`, which is the error for `args`. Programs match on the beginning of an error, so text is appended.
#[cold]
pub(super) fn explain(row: &Row, args: &[Bytes], refused: Refused) -> Refused {
    let Refused(error) = &refused;
    if !shows_usage(row, args, error) {
        return refused;
    }
    let omission = omitted_name(row, args);
    if let Some(usage) = brief_usage(row).filter(|_| error == SYNTAX) {
        let hint = omission.map(|omission| format!("; {omission}")).unwrap_or_default();
        return Refused::from(format!("{SYNTAX}, use {usage}{hint}"));
    }
    let cause = match omission {
        // The supposed option is the value of a valid one.
        Some(omission) if row.name == "xgroup|policy" && policy::fails_at_unknown_option(args) => {
            format!("ERR {omission}")
        }
        Some(omission) => format!("{error}; {omission}"),
        None => error.trim_end_matches('.').to_owned(),
    };
    Refused::from(format!("{cause}. Usage: {}", usage(row)))
}

/// The usage in the syntax errors that were released with one. Clients recognize that of XINFO KEYS.
fn brief_usage(row: &Row) -> Option<&'static str> {
    Some(match row.name {
        "xgroup|pause" => "XGROUP PAUSE key group [KEY value] [FOR ms]",
        "xgroup|replay" => "XGROUP REPLAY key group id field value [field value ...]",
        "xgroup|resume" => "XGROUP RESUME key group [KEY value]",
        "xinfo|keys" => "XINFO KEYS key group [KEY value] [BLOCKED] [COUNT n]",
        "xsettle" => {
            "XSETTLE key group [GUARD] DONE|FAIL|FATAL|SILENT|UNSTARTED|RENEW [DELAY ms] [ERROR text] [TOGETHER n] \
             [ATTEMPTS n] [TASK name] [NOTE name value]... [EACHNOTE name n value ...] RECEIPTS n receipt ..."
        }
        "xtake" => {
            "XTAKE key group consumer [COUNT n] [BLOCK ms] [TOKEN t] [SUSPECTS n] [AHEAD n] [RUN n] \
             [RETRIES FIRST|ALTERNATE] [TOGETHER n] [TASKS n name ...]"
        }
        _ => return None,
    })
}

fn shows_usage(row: &Row, args: &[Bytes], error: &str) -> bool {
    match row.name.split('|').next() {
        // The other errors name their remedy, and the command line shows them to users who never typed the command.
        Some("weir") => error == SYNTAX || error == NOT_AN_INTEGER || wrong_arity(row.name).0 == error,
        // This is a command of Redis, apart from the retention options.
        Some("xcfgset") => {
            let is_retention = |arg: &Bytes| {
                ["RETAIN", "JOBS-"]
                    .iter()
                    .any(|prefix| arg.get(..prefix.len()).is_some_and(|start| is(start, prefix)))
            };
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
    let names =
        row.syntax.split(' ').take_while(|word| ["key", "group", "consumer", "token", "id"].contains(word));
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
