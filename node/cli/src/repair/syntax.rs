//! The arguments that several of these subcommands share.

use crate::endpoint;
use crate::flags::{self, InvalidValue, option};
use clap::{Arg, ArgMatches, Command, value_parser};
use weir_admin::Name;
use weir_admin::repair::Setting;
use weir_types::EntryId;

/// The most rows in one table.
pub(super) const ROWS_MAX: u64 = 10_000;

fn positional(id: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(id).value_name(value).required(true).value_parser(value_parser!(Name)).help(help)
}

pub(super) fn on_stream(
    name: &'static str,
    about: &'static str,
    help: &'static str,
    own: Vec<Arg>,
) -> Command {
    Command::new(name)
        .about(about)
        .arg(positional(
            "stream",
            "STREAM",
            r"Stream key; in all names and values, \xNN is a byte and \\ a backslash",
        ))
        .args(own)
        .args([flags::database("Database of the stream [default: that of the URL, or 0]"), flags::json()])
        .args(endpoint::flags())
        .after_help(help)
}

pub(super) fn on_group(
    name: &'static str,
    about: &'static str,
    help: &'static str,
    own: Vec<Arg>,
) -> Command {
    on_stream(name, about, help, own).arg(positional("group", "GROUP", "Consumer group name"))
}

pub(super) fn changing(command: Command) -> Command {
    command.args([flags::dry_run(), flags::yes()])
}

pub(super) fn name(flag: &'static str, value: &'static str, help: &'static str) -> Arg {
    option(flag, value, help).value_parser(value_parser!(Name))
}

pub(super) fn duration(flag: &'static str, help: &'static str) -> Arg {
    option(flag, "DURATION", help).value_parser(flags::duration_with_unit)
}

pub(super) fn count(most: u64) -> Arg {
    option("count", "N", "List at most N")
        .short('n')
        .value_parser(value_parser!(u64).range(1..=most))
        .default_value("50")
}

pub(super) fn settings(table: &[Setting]) -> Vec<Arg> {
    table.iter().map(|it| option(it.name, it.placeholder(), it.help).help_heading("Settings")).collect()
}

/// The names and values of those flags from [`settings`] that were given.
pub(super) fn given_settings(table: &[Setting], matches: &ArgMatches) -> Vec<(String, String)> {
    let given =
        |setting: &Setting| Some((setting.name.to_owned(), matches.get_one::<String>(setting.name)?.clone()));
    table.iter().filter_map(given).collect()
}

/// An entry ID, or the ID in a receipt. Unlike the bound of a range, it cannot be a date.
pub(super) fn entry_id(text: &str) -> Result<EntryId, InvalidValue> {
    let text = text.trim();
    let receipt = text.split_once(':').filter(|(id, fence)| id.contains('-') && fence.parse::<u64>().is_ok());
    EntryId::parse(receipt.map_or(text, |(id, _)| id).as_bytes(), 0).map_err(|_| InvalidValue::EntryId)
}
