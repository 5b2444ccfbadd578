//! A job as text. Every line of a user's text is escaped and indented, so it cannot pass for a line of the report.

use super::{InGroup, Job};
use crate::repair::target::Target;
use crate::terminal::{key_name, printable, rough_duration};
use crate::{json_text, times};
use bytes::Bytes;
use console::{Alignment, measure_text_width, pad_str, style};
use indicatif::{HumanBytes, HumanCount};
use std::time::Duration;
use weir_admin::job::{Cancellation, Record, State, Status};

/// The most characters of a value without `--full`.
const VALUE_CHARS_MAX: usize = 4000;
/// The range for the width of the labels. A longer label overflows.
const LABEL_WIDTH_MIN: usize = 11;
const LABEL_WIDTH_MAX: usize = 30;

pub(super) fn page(job: &Job, target: &Target, full: bool) -> String {
    let mut rows = Vec::new();
    if let Some(record) = &job.record {
        rows = record_rows(job, record, target);
    } else if let Some(ms) = job.due_ms {
        rows.extend([("State", "scheduled".to_owned()), ("Due", moment(ms))]);
    } else {
        rows.extend(times::of_id(&job.id.to_string()).map(|date| ("Added", date)));
        rows.extend(
            job.groups.is_empty().then(|| ("State", "the stream has no group to deliver it".to_owned())),
        );
    }
    let mut sections = vec![section(&format!("Job {} of {}", job.id, job.stream), &rows)];
    if let Some(record) = job.record.as_ref().filter(|record| !record.notes.is_empty()) {
        sections.push(section("Notes", &values(&record.notes, full)));
    }
    for group in &job.groups {
        sections.push(section(&format!("Group {}", group.group), &group_rows(job, group, target)));
    }
    let fields = values(&job.fields, full);
    sections.push(match fields.is_empty() {
        false => section("Fields", &fields),
        true if job.record.as_ref().is_some_and(|record| record.state == State::Cancelling) => {
            "The cancellation has deleted its fields.".to_owned()
        }
        true if job.groups.iter().any(|group| !matches!(group.job.state, State::Gone | State::Dead)) => {
            "The stream no longer has its fields. If the job was replayed, its group has a copy for the workers.".to_owned()
        }
        true => "The stream does not have its fields.".to_owned(),
    });
    sections.join("\n\n")
}

fn record_rows(job: &Job, record: &Record, target: &Target) -> Vec<(&'static str, String)> {
    // The group's own section has the attempt and the error, unless its dead letter is gone.
    let has_section = job.groups.iter().any(|group| {
        group.group == record.group && (group.job.state.is_unfinished() || group.dead_letter.is_some())
    });
    let inputs = match record.remaining {
        0 => HumanCount(record.inputs).to_string(),
        remaining => format!("{} of {} unfinished", HumanCount(remaining), HumanCount(record.inputs)),
    };
    let awaited = Vec::from_iter(job.awaited.iter().map(|input| format!("{} ({})", input.id, input.state)));
    let run = record.started_ms.zip(record.ended_ms).filter(|_| record.state == State::Done);
    let cancel = Cancellation { stream: &job.stream, record }.command();
    let rows = [
        ("Id", (record.id != job.id).then(|| record.id.to_string())),
        ("State", Some(explained(record.state))),
        ("Group", Some(record.group.to_string())),
        ("Entry", record.entry.map(|id| id.to_string())),
        ("Attempt", record.attempt.filter(|_| !has_section).map(|attempt| attempt.to_string())),
        ("Inputs", (record.inputs > 0).then_some(inputs)),
        ("Waits for", Some(awaited.join("\n"))),
        ("Submitted", record.submitted_ms.map(past)),
        ("Due", job.due_ms.map(moment)),
        ("Started", record.started_ms.map(past)),
        ("Ended", record.ended_ms.map(past)),
        ("Ran for", run.map(|(start, end)| span(end.saturating_sub(start)))),
        ("Expires", record.expires_ms.map(times::date)),
        ("Last error", record.error.as_deref().filter(|_| !has_section).map(error_lines)),
        (
            "Notes",
            record.shrunk.then(|| "any result, progress or error was discarded to save memory".to_owned()),
        ),
        ("Cancel", cancel.map(|_| target.suggestion("job", &[&job.stream, &record.id], "--cancel"))),
    ];
    rows.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}

fn group_rows(job: &Job, group: &InGroup, target: &Target) -> Vec<(&'static str, String)> {
    let Status { state, owner, attempt, started_ms, until_ms, key, priority, error, record_id } = &group.job;
    let limit = if group.max_deliver > 0 { format!(" of {}", group.max_deliver) } else { String::new() };
    let letter = group.dead_letter.as_ref();
    let has_failed = *state == State::Exhausted || *state == State::Retrying && until_ms.is_some();
    let (stream, name) = (&job.stream, &group.group);
    let entry = job
        .record
        .as_ref()
        .and_then(|record| record.entry)
        .map_or_else(|| job.id.to_string(), |id| id.to_string());
    let own_record = job.record.as_ref().filter(|record| record.group == *name);
    let has_expired = own_record.is_some() && job.has_expired;
    let rows = [
        ("State", Some(state_in(group))),
        ("Held by", group.held_by.clone()),
        ("Consumer", owner.as_ref().map(ToString::to_string)),
        ("Attempt", attempt.map(|attempt| format!("{attempt}{limit}"))),
        ("Running for", started_ms.map(times::since)),
        (if owner.is_some() { "Times out" } else { "Next try" }, until_ms.map(moment)),
        ("Key", key.as_ref().map(ToString::to_string)),
        ("Priority", priority.map(|priority| priority.to_string())),
        ("Dead letter", letter.map(|letter| format!("{} in {}", times::with_time(&letter.id), letter.key))),
        ("Reason", letter.map(|letter| reason(&letter.reason))),
        ("Last error", error.as_deref().map(error_lines)),
        (
            "Replay",
            letter.map(|letter| {
                if has_expired {
                    return "not possible, because the job has expired; submit a new job".to_owned();
                }
                target.suggestion("dlq replay", &[&letter.key], &format!("--id {}", letter.id))
            }),
        ),
        (
            "Retry now",
            (has_failed && group.has_policy)
                .then(|| target.suggestion("give-back", &[stream, name], &format!("--id {entry}"))),
        ),
        (
            "Give up",
            (has_failed && record_id.is_none()).then(|| target.suggestion("ack", &[stream, name], &entry)),
        ),
    ];
    rows.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}

fn explained(state: State) -> String {
    state.meaning().map_or_else(|| state.to_string(), |meaning| format!("{state}: {meaning}"))
}

fn state_in(group: &InGroup) -> String {
    let detail = match group.job.state {
        State::Retrying if group.job.until_ms.is_none() && group.held_by.is_none() => {
            ": due, and waits for a worker"
        }
        State::Dead if group.blocks_key => ": its key is paused until a replay or `weir resume --key`",
        State::Finished | State::Gone => "; no dead letter was found in the current dead-letter stream",
        _ => "",
    };
    explained(group.job.state) + detail
}

fn error_lines(text: &str) -> String {
    text.trim_end().replace('\t', "    ")
}

fn reason(code: &str) -> String {
    let meaning = match code {
        "ack-timeout" => ": the last attempt was not finished within ack-wait",
        "nack" => ": the last attempt failed",
        "fatal" => ": the worker gave up on it",
        "consumer-removed" => ": the consumer of the last attempt was removed",
        _ => "",
    };
    format!("{code}{meaning}")
}

fn moment(unix_ms: u64) -> String {
    format!("{} ({})", times::from_now(unix_ms), times::date(unix_ms))
}

fn past(unix_ms: u64) -> String {
    format!("{} ago ({})", times::since(unix_ms), times::date(unix_ms))
}

fn span(ms: u64) -> String {
    if ms < 2000 { format!("{ms} ms") } else { rough_duration(Duration::from_millis(ms)) }
}

fn values(pairs: &[(Bytes, Bytes)], full: bool) -> Vec<(String, String)> {
    pairs.iter().map(|(name, bytes)| (key_name(name), value(bytes, full))).collect()
}

fn value(bytes: &[u8], full: bool) -> String {
    let text = json_text::parse(bytes).map_or_else(|| printable(bytes), json_text::indented);
    match text.char_indices().nth(VALUE_CHARS_MAX).filter(|_| !full) {
        Some((end, _)) => {
            format!("{}\n... ({} in all: pass --full)", &text[..end], HumanBytes(bytes.len() as u64))
        }
        None if text.is_empty() => "(empty)".to_owned(),
        None => text,
    }
}

fn section(heading: &str, rows: &[(impl AsRef<str>, String)]) -> String {
    let widest = rows.iter().map(|(label, _)| measure_text_width(label.as_ref())).max().unwrap_or(0);
    let width = widest.clamp(LABEL_WIDTH_MIN, LABEL_WIDTH_MAX);
    let mut text = style(heading).bold().to_string();
    for (label, lines) in rows {
        for (at, line) in lines.lines().enumerate() {
            let label = pad_str(if at == 0 { label.as_ref() } else { "" }, width, Alignment::Left, None);
            text += &format!("\n  {label}  {}", printable(line.as_bytes()));
        }
    }
    text
}
