//! XSUBMIT, XJOB, XCANCEL, XPROMOTE and XINFO JOBS, and the notes of XSETTLE.

use super::policy::{duration, period, unsigned};
use super::timers::{due_at, due_in};
use super::*;
use weir_stream::delivery::{
    DeliveryCommand, DeliveryQuery, JOB_IDS_MAX, JOB_NAME_BYTES_MAX, JobList, JobRelation, NOTE_BYTES_MAX,
    NOTES_MAX, Note, RecordCommand, RecordQuery, Xsubmit,
};
use weir_stream::{Command, Query};

const LIST_COUNT_DEFAULT: u64 = 100;
const LISTS: [(&str, JobList); 3] =
    [("SCHEDULED", JobList::Scheduled), ("BLOCKED", JobList::Blocked), ("ENDED", JobList::Ended)];
const ONE_TIME: &str = "ERR a job takes only one IN or AT";
const ONE_RELATION: &str = "ERR a job takes only one UNIQUE, DEBOUNCE or AFTER";
const BAD_FIELDS: &str =
    "ERR FIELDS comes last, and takes a positive count followed by that many pairs of a field and a value";
const BAD_INPUTS: &str = "ERR AFTER takes a count followed by exactly that many job IDs";

pub(super) fn write(key: &Bytes, command: RecordCommand) -> Request {
    Request::write(Command::Delivery(Box::new(DeliveryCommand::Records { key: key.clone(), command })))
}

fn read(key: &Bytes, query: RecordQuery) -> Request {
    Request::read(Query::Delivery(DeliveryQuery::Records { key: key.clone(), query }))
}

pub(crate) fn xsubmit(args: &[Bytes]) -> Parsed {
    let mut job = Xsubmit {
        group: args[2].clone(),
        id: label("a job ID", &args[3])?,
        when: None,
        expire_ms: None,
        relation: None,
        notes: Vec::new(),
        fields: Vec::new(),
    };
    let mut rest = &args[4..];
    while !is(rest.first().ok_or(BAD_FIELDS)?, "FIELDS") {
        rest = submit_option(rest, &mut job)?;
    }
    let [_, pairs, fields @ ..] = rest else { return Err(BAD_FIELDS.into()) };
    if fields.is_empty() || unsigned(pairs).map(|pairs| 2 * pairs) != Some(fields.len() as u64) {
        return Err(BAD_FIELDS.into());
    }
    check_notes(&job.notes)?;
    job.fields = fields.to_vec();
    Ok(write(&args[1], RecordCommand::Submit(job)))
}

/// Parses the first option of `args` into `job`, and returns the remaining arguments.
fn submit_option<'a>(args: &'a [Bytes], job: &mut Xsubmit) -> Parsed<&'a [Bytes]> {
    match args {
        [word, name, value, rest @ ..] if is(word, "NOTE") => {
            job.notes.push((name.clone(), value.clone()));
            Ok(rest)
        }
        [word, time, rest @ ..] if is(word, "IN") || is(word, "AT") => {
            let when = if is(word, "IN") { due_in(time)? } else { due_at(time)? };
            set_once(&mut job.when, when, ONE_TIME)?;
            Ok(rest)
        }
        [word, ms, rest @ ..] if is(word, "EXPIRE") => {
            set_once(&mut job.expire_ms, period("EXPIRE", ms)?, "ERR EXPIRE specified multiple times")?;
            Ok(rest)
        }
        [word, name, rest @ ..] if is(word, "UNIQUE") => {
            set_once(
                &mut job.relation,
                JobRelation::Unique(label("the name of UNIQUE", name)?),
                ONE_RELATION,
            )?;
            Ok(rest)
        }
        [word, name, ms, rest @ ..] if is(word, "DEBOUNCE") => {
            let name = label("the name of DEBOUNCE", name)?;
            let delay_ms_max = duration("the longest delay of DEBOUNCE", ms)?;
            set_once(&mut job.relation, JobRelation::Debounce(name, delay_ms_max), ONE_RELATION)?;
            Ok(rest)
        }
        [word, count, rest @ ..] if is(word, "AFTER") => {
            let count = unsigned(count).ok_or(BAD_INPUTS)?;
            if count > JOB_IDS_MAX as u64 {
                return Err(format!(
                    "ERR a job has at most {JOB_IDS_MAX} inputs: combine them in several stages"
                )
                .into());
            }
            let (inputs, rest) = rest.split_at_checked(count as usize).ok_or(BAD_INPUTS)?;
            set_once(&mut job.relation, JobRelation::After(job_ids(inputs)?), ONE_RELATION)?;
            Ok(rest)
        }
        _ if matches!(job.relation, Some(JobRelation::After(_))) => {
            Err("ERR syntax error, or the count of AFTER differs from the number of its IDs".into())
        }
        _ => Err(SYNTAX.into()),
    }
}

fn set_once<T>(option: &mut Option<T>, value: T, error: &'static str) -> Parsed<()> {
    if option.replace(value).is_some() { Err(error.into()) } else { Ok(()) }
}

/// Checks the notes of one command. Apply checks them again, together with those that the job already has.
pub(super) fn check_notes(notes: &[Note]) -> Parsed<()> {
    let bytes: usize = notes.iter().map(|(name, value)| name.len() + value.len()).sum();
    if notes.len() > NOTES_MAX || bytes > NOTE_BYTES_MAX {
        return Err(Refused::from(format!(
            "ERR a job has at most {NOTES_MAX} notes, of {NOTE_BYTES_MAX} bytes in all: store large values elsewhere"
        )));
    }
    Ok(())
}

pub(crate) fn xjob(args: &[Bytes]) -> Parsed {
    let (mut parts, mut rest) = ([false; 3], &args[2..]);
    while let [word, after @ ..] = rest
        && let Some(at) = ["NOTES", "INPUTS", "FIELDS"].iter().position(|part| is(word, part))
    {
        (parts[at], rest) = (true, after);
    }
    let [notes, inputs, fields] = parts;
    let query = match rest {
        [word, count, names @ ..] if is(word, "UNIQUE") || is(word, "DEBOUNCE") => {
            if !(1..=JOB_IDS_MAX).contains(&names.len()) || unsigned(count) != Some(names.len() as u64) {
                return Err(format!(
                    "ERR UNIQUE or DEBOUNCE comes last, and takes a count from 1 to {JOB_IDS_MAX} followed by that many names"
                )
                .into());
            }
            RecordQuery::Named {
                names: job_ids(names)?,
                is_unique: is(word, "UNIQUE"),
                notes,
                inputs,
                fields,
            }
        }
        _ => RecordQuery::Jobs { ids: counted_ids(rest)?, notes, inputs, fields },
    };
    Ok(read(&args[1], query))
}

pub(crate) fn xcancel(args: &[Bytes]) -> Parsed {
    Ok(write(&args[1], RecordCommand::Cancel(counted_ids(&args[2..])?)))
}

pub(crate) fn xpromote(args: &[Bytes]) -> Parsed {
    Ok(write(&args[1], RecordCommand::Promote(label("a job ID", &args[2])?)))
}

pub(crate) fn xinfo(args: &[Bytes]) -> Parsed {
    let Some((word, options)) = args[3..].split_first() else {
        return Ok(read(&args[2], RecordQuery::Summary));
    };
    let (_, list) = LISTS.into_iter().find(|(name, _)| is(word, name)).ok_or(SYNTAX)?;
    let (mut from, mut count) = (None, None);
    for option in options.chunks(2) {
        match option {
            [word, arg] if is(word, "FROM") && from.is_none() => {
                let cursor = id(arg)
                    .map_err(|_| "ERR invalid cursor: pass the one that the previous page returned")?;
                from = Some((cursor.ms, cursor.seq));
            }
            [word, arg] if is(word, "COUNT") && count.is_none() => {
                let given = unsigned(arg).filter(|count| (1..=JOB_IDS_MAX as u64).contains(count));
                count = Some(given.ok_or_else(|| format!("ERR COUNT must be between 1 and {JOB_IDS_MAX}"))?);
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    Ok(read(&args[2], RecordQuery::List { list, from, count: count.unwrap_or(LIST_COUNT_DEFAULT) }))
}

/// Parses `IDS count id ...` at the end of a command.
fn counted_ids(args: &[Bytes]) -> Parsed<Vec<Bytes>> {
    let (count, ids) = match args {
        [word, count, ids @ ..] if is(word, "IDS") => (count, ids),
        _ => return Err(SYNTAX.into()),
    };
    if ids.is_empty() || unsigned(count) != Some(ids.len() as u64) {
        return Err("ERR IDS comes last, and takes a positive count followed by that many job IDs".into());
    }
    if ids.len() > JOB_IDS_MAX {
        return Err(format!("ERR IDS takes at most {JOB_IDS_MAX} job IDs: use several commands").into());
    }
    job_ids(ids)
}

fn job_ids(args: &[Bytes]) -> Parsed<Vec<Bytes>> {
    args.iter().map(|arg| label("a job ID", arg)).collect()
}

fn label(subject: &str, arg: &Bytes) -> Parsed<Bytes> {
    if !(1..=JOB_NAME_BYTES_MAX).contains(&arg.len()) {
        return Err(format!("ERR {subject} must have 1 to {JOB_NAME_BYTES_MAX} bytes").into());
    }
    Ok(arg.clone())
}
