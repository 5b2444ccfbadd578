//! Timers that are valid, but probably do not fire when their author expects.

use super::text::{argument, in_database};
use super::units::looks_like_seconds;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Rule, Stream, Timer};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{self, Note, Warning};
use crate::terminal::key_name;
use crate::times;
use std::cmp::Reverse;
use weir_admin::Name;
use weir_command::cron::with_crontab_days;

/// The most timers of a stream that a finding names.
const SHOWN_MAX: usize = 5;
/// 30 years. A Unix time that is taken as a delay is longer.
const DISTANT_MS: u64 = 30 * 365 * 86_400_000;

pub(super) const CHECKS: &[Check<Stream>] = &[
    check("cron-days", "A CRON rule fires on more days than it would in crontab", cron_days),
    check("timer-option-field", "An option of a timer has become a field of its entry", option_field),
    check("short-interval", "EVERY looks like seconds, but counts milliseconds", short_interval),
    check("distant-timer", "A timer is due in more than 30 years", distant_timer),
    check("held-timer", "A NOOVERLAP series skips its occurrences", held_timer),
];

/// Reports the timers for which `judge` has a case. Their evidence follows `intro`, and the worst one gives the remedy.
fn report(stream: &Stream, intro: &str, judge: impl Fn(&Timer) -> Option<Case>) -> Verdict {
    let mut found =
        Vec::from_iter(stream.timers.as_ref()?.iter().filter_map(|timer| Some((timer, judge(timer)?))));
    found.sort_by_key(|(_, case)| Reverse(case.severity));
    let Some((_, worst)) = found.first() else { return Ok(None) };
    let shown = found.iter().take(SHOWN_MAX);
    let mut parts = Vec::from_iter(
        shown.map(|(timer, case)| format!("{} ({})", argument(&timer.token, "TOKEN"), case.evidence)),
    );
    if found.len() > parts.len() {
        parts.push(format!("{} more", found.len() - parts.len()));
    }
    let remedy = in_database(stream.row.db, worst.remedy.clone());
    Ok(Some(Case::new(worst.severity, format!("{intro} {}", parts.join(", ")), remedy)))
}

/// The command that gives `timer` a new `rule`.
fn replacement(stream: &Stream, timer: &Timer, rule: &str) -> String {
    let (key, token) = (argument(&stream.row.key, "KEY"), argument(&timer.token, "TOKEN"));
    let overlap = if timer.skips_overlap && !rule.starts_with("AT ") { " NOOVERLAP" } else { "" };
    format!("`XSCHEDULE ADD {key} {token} REPLACE{overlap} {rule} FIELD VALUE ...`")
}

fn cron_days(stream: &Stream, _: &Context) -> Verdict {
    report(stream, "either day field is enough, where crontab needs both, in the series", |timer| {
        let Rule::Cron { expression, .. } = &timer.rule else { return None };
        let example = with_crontab_days(expression)?;
        let remedy = format!(
            "for the days of crontab, replace the series with a + before the day of the week, as in \"{example}\". To keep \
             the days, write the step with a range, such as 1-31/2"
        );
        Some(Case::new(Note, format!("\"{expression}\""), remedy))
    })
}

fn option_field(stream: &Stream, _: &Context) -> Verdict {
    report(stream, "a field has no effect on the schedule, in the timer", |timer| {
        let judged = timer
            .short_fields
            .iter()
            .filter_map(|(at, name, value)| Some((suspicion(&timer.rule, *at, name, value)?, name, value)));
        let (severity, name, value) = judged.min_by_key(|(severity, ..)| Reverse(*severity))?;
        let schedule = match &timer.rule {
            Rule::Once => "fires once".to_owned(),
            Rule::Every { .. } => "fires at a fixed interval".to_owned(),
            Rule::Cron { zone, .. } => format!("runs in {zone}"),
        };
        let remedy = match &timer.rule {
            Rule::Cron { expression, .. } if is_zone(name) => {
                let rule = format!("CRON \"{expression}\" TZ {}", argument(value, "ZONE"));
                format!("put TZ right after the expression: {}", replacement(stream, timer, &rule))
            }
            _ => format!(
                "a timer takes exactly one of IN, AT, EVERY and CRON ... TZ, and all later words are fields. Unless the \
                 field is meant for the workers, run {}",
                replacement(stream, timer, "RULE")
            ),
        };
        let evidence =
            format!("{schedule}, and has the field {} = {}", key_name(name.as_bytes()), key_name(&value.0));
        Some(Case::new(severity, evidence, remedy))
    })
}

/// Ignores case and separators, as in `--time-zone`.
fn normalized(name: &str) -> String {
    name.replace(['-', '_', ':', '='], "").to_ascii_lowercase()
}

fn is_zone(name: &str) -> bool {
    matches!(&*normalized(name), "tz" | "timezone" | "zone" | "crontz" | "tzid")
}

/// How likely the field at position `at` was meant as an option. Options are written in capitals, or right after the rule.
fn suspicion(rule: &Rule, at: usize, name: &str, value: &Name) -> Option<Severity> {
    let is_keyword = name.starts_with('-') || !name.contains(char::is_lowercase);
    let is_placed = is_keyword || at == 0;
    match (&*normalized(name), rule) {
        (_, Rule::Cron { zone, .. }) if is_zone(name) => {
            let is_ignored = zone == "UTC" && !value.0.eq_ignore_ascii_case(b"UTC");
            is_ignored.then_some(if is_placed || value.0.contains(&b'/') { Warning } else { Note })
        }
        ("every" | "cron", Rule::Once) => Some(if is_placed { Warning } else { Note }),
        ("every" | "cron" | "repeat" | "replace" | "nooverlap", _) => is_placed.then_some(Warning),
        // The entry of a reminder may well have a time or a zone.
        (_, Rule::Once) if !is_keyword => None,
        (word, _) if matches!(word, "in" | "at") || is_zone(name) => is_placed.then_some(Warning),
        // Other schedulers and commands have these options.
        (
            "count" | "limit" | "times" | "start" | "from" | "until" | "end" | "delay" | "jitter" | "maxlen"
            | "nx",
            _,
        ) => is_placed.then_some(Note),
        _ => None,
    }
}

fn short_interval(stream: &Stream, _: &Context) -> Verdict {
    report(stream, "a number without a unit counts milliseconds, in the series", |timer| {
        let Rule::Every { ms } = timer.rule else { return None };
        looks_like_seconds(ms).then(|| {
            let remedy =
                format!("if you meant seconds, run {}", replacement(stream, timer, &format!("EVERY {ms}s")));
            Case::new(Warning, format!("every {ms} ms"), remedy)
        })
    })
}

fn distant_timer(stream: &Stream, context: &Context) -> Verdict {
    report(stream, "a Unix time may have been given as the delay of the timer", |timer| {
        (timer.due_ms.saturating_sub(context.now_ms) > DISTANT_MS).then(|| {
            let remedy =
                format!("IN takes a delay. For a time, run {}", replacement(stream, timer, "AT UNIX_MS"));
            Case::new(Note, format!("due {}", times::date(timer.due_ms)), remedy)
        })
    })
}

/// A running entry is only a note, because the option is meant for long jobs. Other checks find consumers that are gone.
fn held_timer(stream: &Stream, context: &Context) -> Verdict {
    report(stream, "the previous entry is unfinished in the series", |timer| {
        let hold = timer.hold.as_ref()?;
        // An ID in the future does not show the age of its entry.
        let age = context.age(hold.id).filter(|_| hold.id.ms <= timer.due_ms);
        if age.is_some_and(|age| age <= context.stale_after) {
            return None;
        }
        let (key, id) = (argument(&stream.row.key, "KEY"), hold.id);
        let (place, remedy) = match &hold.group {
            Some(group) => (
                format!("is {} in the group {}", hold.state, key_name(&group.0)),
                format!(
                    "let the group's workers finish it, or destroy the group if it is unused. To discard the entry, run \
                     `XDELEX {key} DELREF IDS 1 {id}`"
                ),
            ),
            None => (
                "has no group".to_owned(),
                "start a worker whose group accepts these entries. For readers without a group, replace the series \
                 without NOOVERLAP"
                    .to_owned(),
            ),
        };
        let severity = if hold.state == "running" { Note } else { Warning };
        Some(Case::new(severity, format!("{} skipped, because {id} {place}", hold.skipped), remedy))
    })
}
