//! `FIELD=VALUE` arguments, with or without escapes.

use crate::flags::{InvalidValue, switch};
use crate::json_text;
use crate::terminal::{key_name, note};
use clap::{Arg, ArgAction, ArgMatches};
use weir_admin::Name;
use weir_admin::repair::Pair;

pub(super) fn argument(help: &'static str) -> Arg {
    let parse = |text: &str| split(text).ok_or(InvalidValue::Pair);
    Arg::new("pairs")
        .value_name("FIELD=VALUE")
        .num_args(1..)
        .action(ArgAction::Append)
        .value_parser(parse)
        .help(help)
}

pub(super) fn raw_flag() -> Arg {
    switch("raw", r"Take fields and values exactly as given, without the escapes \\ and \xNN")
}

pub(super) fn split(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(field, value)| (field.to_owned(), value.to_owned()))
}

/// Prints a note for each value that is JSON, and that unescaping changes.
pub(super) fn given(matches: &ArgMatches) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for (field, typed) in matches.get_many::<(String, String)>("pairs").unwrap_or_default() {
        if json_text::parse(format!("{field}={typed}").as_bytes()).is_some() {
            note(
                "Note: an argument is JSON, and is split at its first `=`. To keep it whole, write FIELD= before it.",
            );
        }
        let (field, value) = (decode(field, matches), decode(typed, matches));
        if value.0 != typed.as_bytes() && json_text::parse(typed.as_bytes()).is_some() {
            note(&format!(
                r"Note: {field} is valid JSON as you typed it, but \\ stands for one backslash here, which changes it to {}. Pass --raw to keep it as typed.",
                key_name(&value.0)
            ));
        }
        pairs.push(Pair(field, value));
    }
    pairs
}

/// Unescapes `text`, unless `--raw` is given.
pub(super) fn decode(text: &str, matches: &ArgMatches) -> Name {
    if matches.get_flag("raw") {
        return text.as_bytes().into();
    }
    let Ok(name) = text.parse();
    name
}
