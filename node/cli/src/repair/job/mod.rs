//! `weir job`: what happened to one job.

mod cancel;
mod lookup;
mod render;

use super::syntax::{changing, on_stream};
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
use weir_admin::job::{Record, Status};

const HELP: &str = "Examples:
  weir job reports report-7                   # by the id with which it was submitted
  weir job reports report-7 --json | jq .result
  weir job reports report-7 --cancel
  weir job orders 1772357400000-0             # in every group of the stream
  weir job orders billing 1772357400000-0     # in one group
  weir job '{orders}:dead' 1772357460000-0    # by the ID of its dead letter
  weir job orders reminder-42                 # a scheduled job, by the token of its timer
  weir job webhooks 1772357400000-0 --url redis://127.0.0.1:7000/1 --json | jq .data

`weir pending`, `weir dlq list` and `weir find` list the IDs of jobs.";

#[derive(Default, Serialize)]
struct Job {
    stream: Name,
    /// The entry's ID, the timer's token, or the record's id.
    id: Name,
    /// When the timer of a scheduled job fires next, in Unix milliseconds.
    due_ms: Option<u64>,
    record: Option<Record>,
    /// The first inputs that a blocked job waits for.
    awaited: Vec<Record>,
    /// Whether the record's expiry is known to have passed.
    #[serde(skip)]
    has_expired: bool,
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
    job: Status,
    /// 0 without a limit.
    max_deliver: u64,
    /// Whether the group has any setting or counter of a policy.
    #[serde(skip)]
    has_policy: bool,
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
    notes: Vec<Field>,
    /// The notes of these names, likewise.
    progress: Option<Box<RawValue>>,
    result: Option<Box<RawValue>>,
}

pub(super) fn command() -> Command {
    let id = Arg::new("job")
        .value_name("ID")
        .required(true)
        .action(ArgAction::Append)
        .value_parser(value_parser!(Name))
        .help("Job id, entry ID, receipt or timer token; put a GROUP before it to show only that group");
    let full = switch("full", "Do not shorten long values");
    let cancel = switch("cancel", "Cancel the job, which must have a record");
    let about = "Show a job's state, times, result, error and data, or cancel it";
    changing(on_stream("job", about, HELP, vec![id, full, cancel]))
        .mut_arg("dry-run", |flag| flag.requires("cancel"))
        .mut_arg("yes", |flag| flag.requires("cancel"))
        .override_usage("weir job [OPTIONS] <STREAM> [GROUP] <ID>")
}

pub(super) async fn run(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let (group, name) = match Vec::from_iter(matches.get_many::<Name>("job").unwrap_or_default())[..] {
        [name] => (None, name),
        [group, name] => (Some(group), name),
        _ => bail!("name one job: `weir job STREAM [GROUP] ID`"),
    };
    let job = lookup::find(target, group, name).await?;
    if matches.get_flag("cancel") {
        return cancel::run(target, &job, group, matches).await;
    }
    if !matches.get_flag("json") {
        return print(&render::page(&job, target, matches.get_flag("full")));
    }
    let format = Format { json: true, full: true };
    let notes = job.record.as_ref().map(|record| &record.notes[..]).unwrap_or_default();
    print_json(&Document {
        job: &job,
        fields: format.fields(&job.fields).collect(),
        data: json_in(&job.fields, "data"),
        notes: format.fields(notes).collect(),
        progress: json_in(notes, "progress"),
        result: json_in(notes, "result"),
    })
}

fn json_in(pairs: &[(Bytes, Bytes)], wanted: &str) -> Option<Box<RawValue>> {
    let (_, value) = pairs.iter().find(|(name, _)| name == wanted)?;
    RawValue::from_string(json_text::compact(json_text::parse(value)?)).ok()
}
