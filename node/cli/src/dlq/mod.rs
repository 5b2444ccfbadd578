//! `weir dlq`: lists, replays and purges dead letters.

mod all;
mod change;
mod list;
mod patience;
mod sources;
mod stream;

use crate::flags::{self, InvalidValue, option, switch};
use crate::terminal::note;
use crate::{endpoint, times};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use stream::DeadLetters;
use weir_admin::Name;
use weir_types::EntryId;

const HELP: &str =
    "A dead letter is a copy of an entry that a group gave up on. It is written by the server, to the
DEADLETTER key of `XGROUP POLICY`, or by the Rust worker, by default to {STREAM}:dead.";

const LIST_HELP: &str = "Examples:
  weir dlq list                                      # every dead-letter stream, in all databases
  weir dlq list '{orders}:dead'                      # the oldest 50
  weir dlq list '{orders}:dead' --group billing --from 1700000000000
  weir dlq list '{orders}:dead' --key customer-7 --error declined
  weir dlq list failed --db 1 --id 1700000000000-0 --full
  weir dlq list '{orders}:dead' --all --json | jq -r .reason | sort | uniq -c";

const REPLAY_HELP: &str = "Examples:
  weir dlq replay '{orders}:dead' --dry-run          # show who would receive what
  weir dlq replay '{orders}:dead' --group billing --error 'timed out'
  weir dlq replay '{orders}:dead' --id 1700000000000-0 --all-groups --yes

If the server wrote the letter and the group has a policy, only that group receives it again, under
its original ID. Any other letter is appended to the source stream, which needs --all-groups if that
has other groups. A letter whose source entry is gone is also appended if you pass --all-groups, if
the user may not run XGROUP REPLAY, or below format level 8.

If the letters do not fit in memory, the command waits for the workers to finish replayed jobs.
Each letter is delivered and deleted in one step, so the command is safe to interrupt and repeat.
It exits with 1 if any selected letter could not be replayed, or if the database has no such queue.
A letter stays until its on_dead_job callback has finished, unless you pass --force.";

const PURGE_HELP: &str = "Examples:
  weir dlq purge '{orders}:dead' --id 1700000000000-0
  weir dlq purge '{orders}:dead' --group billing --to 2026-03-01T09:30:00Z --dry-run
  weir dlq purge '{orders}:dead' --all --yes

Needs a filter or --all. Entries that are not dead letters are never deleted.
A letter stays until its on_dead_job callback has finished, unless you pass --force. The command
exits with 1 if it has kept any.";

const FILTERS: [&str; 7] = ["id", "from", "to", "stream", "group", "ordering-key", "error"];

pub(crate) fn command() -> Command {
    let list = subcommand("list", "List dead letters, oldest first", LIST_HELP).args([
        option("count", "N", "List at most N letters of each dead-letter stream")
            .short('n')
            .value_parser(value_parser!(u64).range(1..))
            .default_value("50"),
        switch("all", "List every matching letter").conflicts_with("count"),
        switch("full", "Do not cut long names and values"),
        switch("json", "Print each letter as one line of JSON"),
    ]);
    let force =
        switch("force", "Also take letters whose on_dead_job callback is unfinished, which cancels it");
    let replay =
        subcommand("replay", "Give dead letters back to the groups that failed", REPLAY_HELP).args([
            switch(
                "all-groups",
                "If a letter cannot go to its group alone, append it, so that all groups receive it",
            ),
            flags::timeout()
                .help("Exit with 1 once there has been no room for any letter for this long")
                // Longer than all back-offs of a job with the libraries' defaults.
                .default_value("30m"),
            force.clone(),
            flags::dry_run(),
            flags::yes(),
            flags::json(),
        ]);
    let purge = subcommand("purge", "Delete dead letters", PURGE_HELP)
        .arg(switch("all", "Delete every letter").conflicts_with_all(FILTERS))
        .args([force, flags::dry_run(), flags::yes(), flags::json()])
        .group(ArgGroup::new("selection").args(FILTERS).arg("all").multiple(true).required(true));
    Command::new("dlq")
        .about("List, replay or purge dead letters")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list, replay, purge].map(|command| command.args(endpoint::flags())))
        .after_help(HELP)
}

fn subcommand(name: &'static str, about: &'static str, help: &'static str) -> Command {
    let key = Arg::new("key").value_name("KEY").required(name != "list").value_parser(value_parser!(Name));
    let filters = [
        option("id", "ID,...", "Letters with these IDs in the dead-letter stream")
            .value_parser(id)
            .value_delimiter(',')
            .action(ArgAction::Append),
        option("from", "ID|TIME", "Letters from this ID or time: RFC 3339, Unix milliseconds or @SECONDS")
            .value_parser(times::first_id),
        option("to", "ID|TIME", "Letters up to and including this ID or time").value_parser(times::last_id),
        option("stream", "KEY", "Letters from this source stream").value_parser(value_parser!(Name)),
        option("group", "NAME", "Letters of this group").value_parser(value_parser!(Name)),
        option("ordering-key", "VALUE", "Letters with this ordering key in their group's key field")
            .long("key")
            .value_parser(value_parser!(Name)),
        option("error", "TEXT", "Letters whose reason or error text contains this")
            .value_parser(value_parser!(Name)),
    ];
    Command::new(name)
        .about(about)
        .arg(key.help(r"Key of the dead-letter stream; \xNN is a byte, and \\ a backslash"))
        .arg(flags::database("Database of the stream [default: that of the URL, or 0]"))
        .args(filters.map(|filter| filter.help_heading("Filters")))
        .after_help(help)
}

fn id(text: &str) -> Result<EntryId, InvalidValue> {
    EntryId::parse(text.as_bytes(), 0).map_err(|_| InvalidValue::EntryId)
}

pub(crate) async fn run(subcommand: &str, matches: &ArgMatches) -> anyhow::Result<()> {
    if !matches.contains_id("key") {
        return all::run(matches).await;
    }
    let mut letters = DeadLetters::connect(matches, None).await?;
    let bound = |flag, word| Some(format!(" {word} {}", times::describe(*matches.get_one(flag)?)));
    let range: String = [bound("from", "from"), bound("to", "up to")].into_iter().flatten().collect();
    if subcommand != "list" && !range.is_empty() {
        note(&format!("Selecting letters{range}."));
    }
    if subcommand != "list" {
        letters.cancels_callbacks = matches.get_flag("force");
        letters.require_queue().await?;
    }
    match subcommand {
        "list" => list::run(&mut letters, matches).await.map(drop),
        "replay" => change::replay(letters, matches).await,
        _ => change::purge(letters, matches).await,
    }
}
