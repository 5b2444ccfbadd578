//! A job as text. Every line of a user's text is escaped and indented, so it cannot pass for a line of the report.

use super::{InGroup, Job};
use crate::repair::target::Target;
use crate::terminal::{key_name, printable};
use crate::{json_text, times};
use console::{Alignment, measure_text_width, pad_str, style};
use indicatif::HumanBytes;
use weir_admin::repair::JobState;

/// The most characters of a value without `--full`.
const VALUE_CHARS_MAX: usize = 4000;
/// The range for the width of the labels. A longer label overflows.
const LABEL_WIDTH_MIN: usize = 11;
const LABEL_WIDTH_MAX: usize = 30;

pub(super) fn page(job: &Job, target: &Target, full: bool) -> String {
    let mut rows = Vec::new();
    if let Some(ms) = job.due_ms {
        rows.extend([("State", "scheduled".to_owned()), ("Due", moment(ms))]);
    } else {
        rows.extend(times::of_id(&job.id.to_string()).map(|date| ("Added", date)));
        rows.extend(
            job.groups.is_empty().then(|| ("State", "the stream has no group to deliver it".to_owned())),
        );
    }
    let mut sections = vec![section(&format!("Job {} of {}", job.id, job.stream), &rows)];
    for group in &job.groups {
        sections.push(section(&format!("Group {}", group.group), &group_rows(job, group, target)));
    }
    let fields = Vec::from_iter(job.fields.iter().map(|(name, bytes)| (key_name(name), value(bytes, full))));
    sections.push(match fields.is_empty() {
        false => section("Fields", &fields),
        true if job.groups.iter().any(|group| !matches!(&*group.job.state, "gone" | "dead")) => {
            "The stream no longer has its fields. If the job was replayed, its group has a copy for the workers.".to_owned()
        }
        true => "The stream does not have its fields.".to_owned(),
    });
    sections.join("\n\n")
}

fn group_rows(job: &Job, group: &InGroup, target: &Target) -> Vec<(&'static str, String)> {
    let JobState { state, owner, attempt, until_ms, key, priority, error } = &group.job;
    let limit = if group.max_deliver > 0 { format!(" of {}", group.max_deliver) } else { String::new() };
    let letter = group.dead_letter.as_ref();
    let has_failed = state == "exhausted" || state == "retrying" && until_ms.is_some();
    let (stream, name) = (&job.stream, &group.group);
    let rows = [
        ("State", Some(format!("{state}{}", meaning(group)))),
        ("Held by", group.held_by.clone()),
        ("Consumer", owner.as_ref().map(ToString::to_string)),
        ("Attempt", attempt.map(|attempt| format!("{attempt}{limit}"))),
        (if owner.is_some() { "Times out" } else { "Next try" }, until_ms.map(moment)),
        ("Key", key.as_ref().map(ToString::to_string)),
        ("Priority", priority.map(|priority| priority.to_string())),
        ("Dead letter", letter.map(|letter| format!("{} in {}", times::with_time(&letter.id), letter.key))),
        ("Reason", letter.map(|letter| reason(&letter.reason))),
        ("Last error", error.as_ref().map(|text| text.trim_end().replace('\t', "    "))),
        (
            "Replay",
            letter.map(|letter| {
                target.suggestion("dlq replay", &[&letter.key], &format!("--id {}", letter.id))
            }),
        ),
        (
            "Retry now",
            has_failed.then(|| target.suggestion("give-back", &[stream, name], &format!("--id {}", job.id))),
        ),
        ("Give up", has_failed.then(|| target.suggestion("ack", &[stream, name, &job.id], ""))),
    ];
    rows.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}

fn meaning(group: &InGroup) -> &'static str {
    match &*group.job.state {
        "waiting" => ": not delivered yet",
        "retrying" if group.job.until_ms.is_none() && group.held_by.is_none() => {
            ": due, and waits for a worker"
        }
        "exhausted" => ": no attempts left, and not dead-lettered",
        "dead" if group.blocks_key => ": its key is paused until a replay or `weir resume --key`",
        "finished" => ": acknowledged or skipped; no dead letter was found in the current dead-letter stream",
        "gone" => {
            ": finished and removed, trimmed, or never added; no dead letter was found in the current dead-letter stream"
        }
        _ => "",
    }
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
