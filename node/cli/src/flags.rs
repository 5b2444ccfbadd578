//! Flags that several commands share.

use clap::{Arg, ArgAction, ArgMatches, value_parser};
use std::time::Duration;
use weir_stream::Database;
use weir_types::units::{UnitError, parse_duration};

/// Why the value of a flag or argument is invalid. Clap prints the text after the name of the flag.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error("use 1 or more, because the newest backup is always kept")]
    NoBackupsKept,
    #[error("expected a number of backups, such as 7")]
    BackupCount,
    #[error("expected an entry ID such as 1700000000000-0, or its first part")]
    EntryId,
    #[error("expected FIELD=VALUE, such as order=4711")]
    Pair,
    #[error("expected FIELD=PATH, such as body=order.json, or body=- for standard input")]
    FieldFile,
    #[error("expected two database numbers, such as 0=1")]
    DatabaseMapping,
    #[error("Weir has only the databases 0 to 15")]
    DatabaseOutOfRange,
    #[error("expected a node name from `weir status`")]
    NodeName,
    #[error("expected a size above 0, such as 50mb")]
    Rate,
    #[error("expected a database from 1 to 15; database 0 is spread over all slots")]
    NumberedDatabase,
    #[error("expected a shard number from `weir status`, or `new`")]
    Shard,
    #[error("expected a number of shards, or `auto`")]
    ShardCount,
    #[error("expected a size from 1 to 16mb, such as 200 or 2kb")]
    EntrySize,
    #[error("expected a number of at least {least}")]
    Number { least: f64 },
}

pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

pub(crate) fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

pub(crate) fn json() -> Arg {
    switch("json", "Print the result as one JSON document")
}

pub(crate) fn database(help: &'static str) -> Arg {
    option("db", "N", help).value_parser(value_parser!(u8).range(0..i64::from(Database::COUNT)))
}

pub(crate) fn yes() -> Arg {
    switch("yes", "Do not ask for confirmation").short('y')
}

pub(crate) fn dry_run() -> Arg {
    switch("dry-run", "Show the plan and change nothing")
}

/// A number without a unit counts seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, UnitError> {
    parse_duration(text, Some(Duration::from_secs(1)))
}

/// For long periods, where a number without a unit is more likely to mean hours or days than seconds.
pub(crate) fn duration_with_unit(text: &str) -> Result<Duration, UnitError> {
    parse_duration(text, None)
}

pub(crate) fn timeout() -> Arg {
    option("timeout", "DURATION", "Stop waiting and exit with 1 after this long, such as 90s or 10m")
        .value_parser(duration)
}

/// The flags of a command that changes the cluster.
pub(crate) fn of_change() -> [Arg; 5] {
    [
        dry_run(),
        yes(),
        switch("no-wait", "Return as soon as the cluster has accepted the change"),
        timeout(),
        json(),
    ]
}

/// Runs `work` until `--timeout` expires.
pub(crate) async fn within_timeout<T>(matches: &ArgMatches, work: impl Future<Output = T>) -> Option<T> {
    let limit = matches.get_one("timeout").copied().unwrap_or(Duration::MAX);
    weir_env::time::timeout(limit, work).await.ok()
}
