//! XTAKE, XSETTLE, XGROUP REPLAY and XINFO ENTRY.

use super::policy::{duration, unsigned};
use super::*;
use weir_stream::delivery::{
    Ahead, DeliveryCommand, DeliveryQuery, ERROR_BYTES_MAX, JOBS_MAX, JobReceipt, NOTE_BYTES_MAX, NOTES_MAX,
    Note, RetryOptions, RetryTerms, SettleAction, TOKEN_BYTES_MAX, TaskName, Xsettle, Xtake,
};
use weir_stream::{Command, GroupReadId, Query, Xreadgroup};

const BAD_RECEIPT: &str =
    "ERR invalid receipt: pass the receipt that XTAKE returned, which has the form id:fence";
const BAD_COUNT: &str = "ERR COUNT must be a positive integer";
const BAD_EACH_NOTE: &str = "ERR EACHNOTE takes a name, a count and one value for each receipt";
const TASKS_MAX: usize = 10_000;
const ACTIONS: [(&str, SettleAction); 6] = [
    ("DONE", SettleAction::Done),
    ("FAIL", SettleAction::Fail),
    ("FATAL", SettleAction::Fatal),
    ("SILENT", SettleAction::Silent),
    ("UNSTARTED", SettleAction::Unstarted),
    ("RENEW", SettleAction::Renew),
];

pub(crate) fn xtake(args: &[Bytes]) -> Parsed {
    let (mut count, mut block, mut token, mut suspects) = (None, None, None, None);
    let (mut ahead, mut run) = (None, None);
    let (mut alternates, mut together, mut tasks) = (None, None, None);
    let mut rest = &args[4..];
    while !rest.is_empty() {
        let option;
        (option, rest) = rest.split_at_checked(2).ok_or(SYNTAX)?;
        match option {
            [word, count] if is(word, "TASKS") && tasks.is_none() => {
                tasks = Some(task_names(count, &mut rest)?)
            }
            [word, arg] if is(word, "COUNT") && count.is_none() => {
                count = Some(unsigned(arg).ok_or(BAD_COUNT)?);
            }
            [word, arg] if is(word, "AHEAD") && ahead.is_none() => {
                ahead = Some(unsigned(arg).ok_or("ERR AHEAD must be 0 or a positive integer")?);
            }
            [word, arg] if is(word, "RUN") && run.is_none() => {
                run = Some(
                    unsigned(arg).filter(|length| *length > 0).ok_or("ERR RUN must be a positive integer")?,
                );
            }
            [word, arg] if is(word, "BLOCK") && block.is_none() => block = Some(Block(timeout_ms(arg)?)),
            [word, arg] if is(word, "TOKEN") && token.is_none() => token = Some(arg.clone()),
            [word, arg] if is(word, "SUSPECTS") && suspects.is_none() => {
                suspects = Some(unsigned(arg).ok_or("ERR SUSPECTS must be 0 or a positive integer")?);
            }
            [word, arg] if is(word, "RETRIES") && alternates.is_none() => {
                if !is(arg, "FIRST") && !is(arg, "ALTERNATE") {
                    return Err("ERR RETRIES takes FIRST or ALTERNATE".into());
                }
                alternates = Some(is(arg, "ALTERNATE"));
            }
            [word, arg] if is(word, "TOGETHER") && together.is_none() => {
                together = Some(jobs_together(arg)?);
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    let (slots, buffered) = (count.unwrap_or(1).min(JOBS_MAX as u64), ahead.unwrap_or(0));
    if slots == 0 && buffered == 0 {
        return Err(BAD_COUNT.into());
    }
    if slots == 0 && block.is_some() {
        return Err(
            "ERR BLOCK needs a positive COUNT, because a take that has waited gets no jobs ahead".into()
        );
    }
    if token.as_ref().is_some_and(|token| !(1..=TOKEN_BYTES_MAX).contains(&token.len())) {
        return Err(format!("ERR TOKEN must have between 1 and {TOKEN_BYTES_MAX} bytes").into());
    }
    let read = Xreadgroup {
        group: args[2].clone(),
        consumer: args[3].clone(),
        count: Some(slots.saturating_add(buffered).min(JOBS_MAX as u64)),
        noack: false,
        keys: vec![(args[1].clone(), GroupReadId::New)],
        woken: false,
    };
    let take = Box::new(Xtake { read, token, max_size: None });
    let ahead = ahead.or(run).map(|_| Ahead { slots, run: run.unwrap_or(1) });
    let retries = RetryOptions { alternates: alternates == Some(true), together: together.unwrap_or(0) };
    let command = match (suspects, ahead) {
        _ if retries != RetryOptions::default() || tasks.is_some() => {
            Command::XtakeWithRetries { take, suspects: suspects.unwrap_or(u64::MAX), ahead, retries, tasks }
        }
        (None, None) => Command::Xtake(take),
        _ => Command::XtakeWithin { take, suspects: suspects.unwrap_or(u64::MAX), ahead },
    };
    Ok(Request::Write(command, block))
}

/// Takes `count` names from the start of `rest`.
fn task_names(count: &Bytes, rest: &mut &[Bytes]) -> Parsed<Box<[TaskName]>> {
    let count =
        unsigned(count).and_then(|count| usize::try_from(count).ok()).filter(|count| *count <= TASKS_MAX);
    let names = count.and_then(|count| rest.split_off(..count)).ok_or_else(|| {
        format!("ERR TASKS takes a count of at most {TASKS_MAX}, followed by that many names")
    })?;
    Ok(names.iter().map(|name| TaskName::of(name)).collect())
}

fn jobs_together(arg: &Bytes) -> Parsed<u32> {
    let jobs = unsigned(arg).filter(|jobs| *jobs > 0).ok_or("ERR TOGETHER must be a positive integer")?;
    Ok(jobs.min(JOBS_MAX as u64) as u32)
}

pub(crate) fn xsettle(args: &[Bytes]) -> Parsed {
    let (settle, notes) = settle_arguments(args)?;
    if notes.is_empty() {
        return Ok(Request::write(Command::Xsettle(Box::new(settle))));
    }
    Ok(Request::write(Command::XsettleNoting { settle: Box::new(settle), notes }))
}

/// Whether `args` is an XSETTLE with GUARD, or a malformed one that was probably meant to be. The commands beside a
/// malformed guard must not run unguarded.
#[doc(hidden)]
pub fn names_guard(args: &[Bytes]) -> bool {
    let is_guard = |arg: &Bytes| is(arg, "GUARD");
    args.first().is_some_and(|name| is(name, "XSETTLE"))
        && (args.get(3).is_some_and(is_guard) || args.iter().any(is_guard) && settle_arguments(args).is_err())
}

fn settle_arguments(args: &[Bytes]) -> Parsed<(Xsettle, Vec<Note>)> {
    let guard = args.get(3).is_some_and(|arg| is(arg, "GUARD"));
    let (word, mut rest) = args.get(3 + usize::from(guard)..).and_then(<[_]>::split_first).ok_or(SYNTAX)?;
    let (_, action) = ACTIONS.into_iter().find(|(name, _)| is(word, name)).ok_or(SYNTAX)?;
    let (mut delay_ms, mut error, mut notes) = (None, None, Vec::new());
    let (mut each_note, mut terms) = (None, RetryTerms::default());
    let receipts = loop {
        match rest {
            [word, arg, ..] if is(word, "DELAY") && delay_ms.is_none() => {
                delay_ms = Some(duration("DELAY", arg)?)
            }
            [word, arg, ..] if is(word, "ERROR") && error.is_none() => error = Some(truncated(arg)),
            [word, arg, ..] if is(word, "TOGETHER") && terms.batch.is_none() => {
                terms.batch = Some(jobs_together(arg)?)
            }
            [word, arg, ..] if is(word, "ATTEMPTS") && terms.attempts.is_none() => {
                let attempts = unsigned(arg).filter(|attempts| *attempts > 0);
                let attempts = attempts.ok_or("ERR ATTEMPTS must be a positive integer")?;
                terms.attempts = Some(attempts.try_into().unwrap_or(u32::MAX));
            }
            [word, arg, ..] if is(word, "TASK") && terms.task.is_none() => {
                terms.task = Some(TaskName::of(arg))
            }
            [word, name, value, after @ ..] if is(word, "NOTE") => {
                notes.push((name.clone(), value.clone()));
                rest = after;
                continue;
            }
            [word, name, count, after @ ..] if is(word, "EACHNOTE") && each_note.is_none() => {
                let count = unsigned(count).and_then(|count| usize::try_from(count).ok());
                let (values, after) =
                    count.and_then(|count| after.split_at_checked(count)).ok_or(BAD_EACH_NOTE)?;
                (each_note, rest) = (Some((name, values)), after);
                continue;
            }
            [word, count, listed @ ..] if is(word, "RECEIPTS") => break receipts(count, listed, guard)?,
            _ => return Err(SYNTAX.into()),
        }
        rest = &rest[2..];
    };
    if delay_ms.is_some()
        && !matches!(action, SettleAction::Fail | SettleAction::Silent | SettleAction::Unstarted)
    {
        return Err("ERR DELAY applies only to FAIL and SILENT".into());
    }
    if error.is_some() && matches!(action, SettleAction::Done | SettleAction::Renew) {
        return Err("ERR ERROR applies only to FAIL, FATAL and SILENT".into());
    }
    let action = with_terms(action, terms, guard)?;
    let notes = notes_for(receipts.len(), notes, each_note)?;
    let (key, group) = (args[1].clone(), args[2].clone());
    Ok((Xsettle { key, group, guard, action, delay_ms, error, receipts, lacks_memory: false }, notes))
}

fn with_terms(action: SettleAction, mut terms: RetryTerms, guard: bool) -> Parsed<SettleAction> {
    use SettleAction::{Fail, Silent, Unstarted};
    let has_batch = terms.batch.is_some();
    terms.batch.take_if(|jobs| *jobs == 1);
    if has_batch && !matches!(action, Fail | Silent) || guard && terms.batch.is_some() {
        return Err("ERR TOGETHER applies only to FAIL and SILENT without GUARD".into());
    }
    if terms.task.is_some() && (guard || !matches!(action, Silent | Unstarted)) {
        return Err("ERR TASK applies only to SILENT and UNSTARTED without GUARD".into());
    }
    Ok(action.with(terms).ok_or("ERR ATTEMPTS applies only to FAIL, SILENT and UNSTARTED")?)
}

/// Returns either the notes of the only receipt, or one note for each receipt.
fn notes_for(receipts: usize, notes: Vec<Note>, each_note: Option<(&Bytes, &[Bytes])>) -> Parsed<Vec<Note>> {
    let Some((name, values)) = each_note else {
        if receipts > 1 && !notes.is_empty() {
            return Err(
                "ERR NOTE needs exactly one receipt: use EACHNOTE, or one XSETTLE for each job".into()
            );
        }
        records::check_notes(&notes)?;
        return Ok(notes);
    };
    if !notes.is_empty() {
        return Err("ERR NOTE and EACHNOTE cannot be combined: use NOTE in one XSETTLE for each job".into());
    }
    if values.len() != receipts {
        return Err(BAD_EACH_NOTE.into());
    }
    let notes = Vec::from_iter(values.iter().map(|value| (name.clone(), value.clone())));
    records::check_notes(&notes).map_err(|_| {
        format!("ERR EACHNOTE takes at most {NOTES_MAX} notes, of {NOTE_BYTES_MAX} bytes in all: use several commands")
    })?;
    Ok(notes)
}

fn receipts(count: &[u8], listed: &[Bytes], guard: bool) -> Parsed<Vec<JobReceipt>> {
    if listed.is_empty() || unsigned(count) != Some(listed.len() as u64) {
        return Err(
            "ERR RECEIPTS comes last, and takes a positive count followed by that many receipts".into()
        );
    }
    if guard && listed.len() > JOBS_MAX {
        return Err(format!("ERR a guard takes at most {JOBS_MAX} receipts: use several transactions").into());
    }
    listed.iter().map(|text| JobReceipt::parse(text).ok_or_else(|| BAD_RECEIPT.into())).collect()
}

/// Truncates an error text without splitting a UTF-8 character, which would make clients fail to decode it.
fn truncated(text: &Bytes) -> Bytes {
    let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = (ERROR_BYTES_MAX - 3..=ERROR_BYTES_MAX).rfind(is_boundary).unwrap_or(ERROR_BYTES_MAX);
    text.slice(..end.min(text.len()))
}

pub(crate) fn replay(args: &[Bytes]) -> Parsed {
    let (id, fields) = (id(&args[4])?, args[5..].to_vec());
    if fields.len() % 2 == 1 {
        return Err(SYNTAX.into());
    }
    if id == EntryId::MIN {
        return Err(BAD_ID.into());
    }
    let command = DeliveryCommand::Replay { key: args[2].clone(), group: args[3].clone(), id, fields };
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

pub(crate) fn entry(args: &[Bytes]) -> Parsed {
    let query = DeliveryQuery::Entry { key: args[2].clone(), group: args[3].clone(), id: id(&args[4])? };
    Ok(Request::read(Query::Delivery(query)))
}
