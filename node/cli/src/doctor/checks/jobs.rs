//! Jobs that fail, are lost, or cannot start.

use super::text::{argument, in_database, span};
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Group, Stream};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{self, Critical, Note, Warning};
use crate::terminal::key_name;
use indicatif::HumanCount;
use std::time::Duration;

/// A dead letter or a loss becomes a note after this time, or after `--stale-after` if that is longer.
const RECENT: Duration = Duration::from_secs(3600);
/// Fewer failing jobs are reported only once one of them has had [`ATTEMPTS_MANY`].
const FAILING_MANY: u64 = 10;
const ATTEMPTS_MANY: u64 = 3;
/// Failing jobs are normal while the group finishes as many within this multiple of the check's second.
const SECONDS_COMPARED: u64 = 300;
/// The most tasks that a finding names.
const TASKS_SHOWN_MAX: usize = 10;

pub(super) const STREAM_CHECKS: &[Check<Stream>] =
    &[check("no-group", "Jobs wait in a queue that has no group", no_group)];

pub(super) const GROUP_CHECKS: &[Check<Group>] = &[
    check("failing-jobs", "Jobs fail, and few or none finish", failing_jobs),
    check("unknown-tasks", "Jobs wait for a worker that knows their task", unknown_tasks),
    check("starved-jobs", "Only retries start, while other jobs wait", starved_jobs),
    check("dead-letters", "Jobs have failed for good", dead_letters),
    check("lost-jobs", "Jobs were trimmed before their first delivery", lost_jobs),
    check(
        "waiting-for-memory",
        "New jobs wait, because unfinished ones use the group's memory",
        waiting_for_memory,
    ),
];

/// The severity and the age of something that happened `at_ms`.
pub(super) fn by_age(severity: Severity, at_ms: u64, context: &Context) -> (Severity, String) {
    let age = Duration::from_millis(context.now_ms.saturating_sub(at_ms));
    (if age <= RECENT.max(context.stale_after) { severity } else { Note }, span(age))
}

fn no_group(stream: &Stream, context: &Context) -> Verdict {
    if stream.row.group_count > 0 {
        return Ok(None);
    }
    let details = stream.details.as_ref()?;
    let is_stale =
        details.first_id.is_some_and(|id| context.age(id).is_none_or(|age| age > context.stale_after));
    Ok((details.drops_acknowledged && is_stale).then(|| {
        let evidence = format!("RETAIN-UNACKED keeps {} for a first group", HumanCount(stream.row.length));
        let remedy = format!(
            "start a worker, and check that it uses this name. Other consumers need `XGROUP CREATE {} GROUP 0`",
            argument(&stream.row.key, "KEY")
        );
        Case::new(Warning, evidence, in_database(stream.row.db, remedy))
    }))
}

fn failing_jobs(group: &Group, _: &Context) -> Verdict {
    let Some(progress) = group.progress.as_ref()? else { return Ok(None) };
    let (failing, ended) = (progress.work.failing, progress.ended);
    if failing <= ended.saturating_mul(SECONDS_COMPARED) || group.flow.as_ref()?.paused {
        return Ok(None);
    }
    let waiting = group.pending.as_ref()?.iter().filter(|entry| entry.consumer.is_empty());
    let attempts = waiting.map(|entry| entry.deliveries).max().unwrap_or(0);
    Ok((failing >= FAILING_MANY || attempts >= ATTEMPTS_MANY).then(|| {
        let evidence = format!(
            "{} are being retried, and {} finished during the check",
            HumanCount(failing),
            HumanCount(ended)
        );
        let remedy = "read their errors with `weir pending` or the console, and fix the handler. Until then, \
                      `weir pause` saves their remaining attempts";
        Case::new(Warning, evidence, remedy)
    }))
}

/// Postponed jobs spend no attempts, so `failing-jobs` does not see them.
fn starved_jobs(group: &Group, context: &Context) -> Verdict {
    let Some(progress) = group.progress.as_ref()? else { return Ok(None) };
    let retries = progress.work.redelivered.saturating_sub(group.in_policy(|policy| policy.redelivered)?);
    if retries == 0 || progress.started + progress.ended > 0 || group.row.lag == 0 {
        return Ok(None);
    }
    if progress.work.waits_for_memory || group.is_at_pending_limit()? {
        return Ok(None);
    }
    Ok(group.overdue(context)?.map(|overdue| {
        let evidence = format!("{overdue}; only retries started during the check ({})", HumanCount(retries));
        let remedy = "if `weir keys` shows that the job waits for a retry of its own key, repair that job, or discard it \
                      with `weir ack STREAM GROUP ID --db N`. Otherwise upgrade the workers and finalize the cluster's \
                      upgrade, so that retries alternate with other jobs. Until then, add workers or lengthen the delays \
                      of the retries";
        Case::new(Warning, evidence, remedy)
    }))
}

/// Only a note at first, because old workers return such jobs during any deploy that adds a task.
fn unknown_tasks(group: &Group, context: &Context) -> Verdict {
    let tasks = group.unknown_tasks.as_ref()?;
    let Some(oldest) = tasks.values().map(|task| task.oldest).min() else { return Ok(None) };
    let shown = tasks.iter().take(TASKS_SHOWN_MAX);
    let mut names =
        Vec::from_iter(shown.map(|(name, task)| format!("{} (at least {})", key_name(name), task.jobs)));
    if tasks.len() > names.len() {
        names.push(format!("{} more", tasks.len() - names.len()));
    }
    let is_stale = context.age(oldest).is_none_or(|age| age > context.stale_after);
    let evidence = format!("its workers have returned jobs of {}", names.join(", "));
    let remedy = "start a worker of this group that has these tasks; keep the old name of a renamed task until its jobs \
                  are done. To discard a job, find it with `weir pending`, and run `weir ack STREAM GROUP ID --db N`";
    Ok(Some(Case::new(if is_stale { Warning } else { Note }, evidence, remedy)))
}

fn dead_letters(group: &Group, context: &Context) -> Verdict {
    let own = group.stream.letters.as_ref()?.iter().filter(|letter| letter.group == group.row.name);
    Ok(own.max_by_key(|letter| letter.id).map(|newest| {
        let (severity, age) = by_age(Warning, newest.id.ms, context);
        let (key, length) = (key_name(&newest.kept_in.key.0), HumanCount(newest.kept_in.length));
        let evidence = format!("its last dead letter is {age} old, and {key} holds {length}");
        Case::new(
            severity,
            evidence,
            "read the errors with `weir dlq list DEAD-LETTER-STREAM --db N`, fix the cause, and run `weir dlq replay` \
             with the same arguments",
        )
    }))
}

fn lost_jobs(group: &Group, context: &Context) -> Verdict {
    let work = group.progress.as_ref()?.as_ref().map(|progress| &progress.work);
    Ok(work.filter(|work| work.removals.lost > 0).map(|work| {
        let (severity, age) = by_age(Critical, work.last_loss_ms, context);
        let evidence = format!("it will never receive {}; the last was trimmed {age} ago", HumanCount(work.removals.lost));
        let remedy = "raise or remove the limit with `weir retention`, or trim with the ACKED option. Then add the \
                      jobs again, from their source or a backup";
        Case::new(severity, evidence, remedy)
    }))
}

fn waiting_for_memory(group: &Group, _: &Context) -> Verdict {
    let progress = group.progress.as_ref()?.as_ref();
    Ok(progress.is_some_and(|progress| progress.work.waits_for_memory).then(|| {
        let (pending, lag) = (HumanCount(group.row.pending), HumanCount(group.row.lag));
        let remedy = "more workers do not help: find out with `weir pending` why those jobs do not finish, or raise \
                      maxmemory. Retries continue meanwhile";
        Case::new(Warning, format!("{pending} pending jobs hold back a lag of {lag}"), remedy)
    }))
}
