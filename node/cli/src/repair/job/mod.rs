//! `weir job`: what happened to one job.

mod lookup;
mod render;

use super::syntax::{entry_id, on_stream};
use super::target::Target;
use crate::flags::switch;
use crate::json_text;
use crate::tail::format::{Field, Format};
use crate::terminal::{print, print_json};
use anyhow::{Result, bail};
use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use serde::Serialize;
use serde_json::value::RawValue;
use weir_admin::Name;
use weir_admin::repair::JobState;

const HELP: &str = "Examples:
  weir job orders 1772357400000-0             # in every group of the stream
  weir job orders billing 1772357400000-0     # in one group
  weir job '{orders}:dead' 1772357460000-0    # by the ID of its dead letter
  weir job orders reminder-42                 # a scheduled job, by the token of its timer
  weir job webhooks 1772357400000-0 --url redis://127.0.0.1:7000/1 --json | jq .data

`weir pending`, `weir dlq list` and `weir find` list the IDs of jobs.";

#[derive(Default, Serialize)]
struct Job {
    stream: Name,
    /// The entry's ID, or the timer's token.
    id: Name,
    /// When the timer of a scheduled job fires next, in Unix milliseconds.
    due_ms: Option<u64>,
    groups: Vec<InGroup>,
    /// Empty if neither the stream nor a dead letter has them.
    #[serde(skip)]
    fields: Vec<(Bytes, Bytes)>,
}

/// What one group has done with a job.
#[derive(Serialize)]
struct InGroup {
    group: Name,
    /// As in XINFO ENTRY, but `dead` whenever there is a dead letter, which then gives the attempt and the error.
    #[serde(flatten)]
    job: JobState,
    /// 0 without a limit.
    max_deliver: u64,
    /// What delays the delivery, in words.
    held_by: Option<String>,
    /// Whether the job is dead and has paused its ordering key.
    blocks_key: bool,
    dead_letter: Option<DeadLetter>,
}

#[derive(Serialize)]
struct DeadLetter {
    key: Name,
    id: String,
    reason: String,
}

#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    job: &'a Job,
    fields: Vec<Field>,
    /// The field `data`, if it is JSON.
    data: Option<Box<RawValue>>,
}

pub(super) fn command() -> Command {
    let id = Arg::new("job")
        .value_name("ID")
        .required(true)
        .action(ArgAction::Append)
        .value_parser(value_parser!(Name))
        .help("Entry ID, receipt or timer token; put a GROUP before it to show only that group");
    let full = switch("full", "Do not shorten long values");
    on_stream(
        "job",
        "Show what happened to a job: its state, error, dead letter and data",
        HELP,
        vec![id, full],
    )
    .override_usage("weir job [OPTIONS] <STREAM> [GROUP] <ID>")
}

pub(super) async fn run(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let (group, name) = match Vec::from_iter(matches.get_many::<Name>("job").unwrap_or_default())[..] {
        [name] => (None, name),
        [group, name] => (Some(group), name),
        _ => bail!("name one job: `weir job STREAM [GROUP] ID`"),
    };
    let id = entry_id(&name.to_string()).ok();
    // A bare number can be a token, or the first part of an ID. So can a pair of small ones, such as 2026-12.
    let may_be_token = id.is_none_or(|id| u32::try_from(id.ms).is_ok()) || !name.0.contains(&b'-');
    let scheduled = if may_be_token { lookup::scheduled(target, name).await? } else { None };
    let job = match (scheduled, id) {
        (Some(job), _) => job,
        (None, Some(id)) => lookup::added(target, group, id).await?,
        (None, None) => bail!(
            "{name} is neither an entry ID, such as 1772357400000-0, nor the token of a waiting timer: check --db, or \
             search for the job with `weir pending` or `weir find`"
        ),
    };
    if !matches.get_flag("json") {
        return print(&render::page(&job, target, matches.get_flag("full")));
    }
    let data =
        job.fields.iter().find(|(name, _)| name == "data").and_then(|(_, value)| json_text::parse(value));
    let data = data.map(|json| RawValue::from_string(json_text::compact(json))).transpose()?;
    print_json(&Document {
        job: &job,
        fields: Format { json: true, full: true }.fields(&job.fields).collect(),
        data,
    })
}
