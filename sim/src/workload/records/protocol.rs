//! The commands of the queue and their replies. Each parser returns `None` for a reply that must not occur.

use rand::{RngExt, rngs::StdRng};
use weir_resp::Value;
use weir_stream::delivery::{JobReceipt, SettleAction};

use crate::{
    invariants::records::{
        Attempt, DEBOUNCE_MS_MAX, Form, JobId, Observation, Op, Record, Rule, Sample, Settlement, State,
        Stored, Submission,
    },
    workload::{
        command, in_script,
        values::{count, entries, field, id, parse, text},
    },
    world::pick,
};

/// The group that decides the outcome of the jobs.
pub(super) const GROUP: &str = "work";
pub(super) const OTHER_GROUP: &str = "other";
pub(super) const DEBOUNCE_DELAY_MS: u64 = 70;

/// The commands of `op`. Only a settlement with children has more than one.
pub(super) fn encode(key: &str, op: &Op, submissions: &[Submission], rng: &mut StdRng) -> Vec<String> {
    let references = *pick(rng, &["KEEPREF", "DELREF"]);
    let line = match op {
        Op::Submit(job) => xsubmit(key, *job, &submissions[*job]),
        Op::Cancel(job) => format!("XCANCEL {key} IDS 1 {job}"),
        Op::Settle(settlement) => {
            let children = settlement.children.iter().map(|job| xsubmit(key, *job, &submissions[*job]));
            return [xsettle(key, settlement, submissions)].into_iter().chain(children).collect();
        }
        Op::Ack(attempt) if rng.random_bool(0.5) => format!("XACK {key} {GROUP} {}", attempt.receipt.id),
        Op::Ack(attempt) => format!("XACKDEL {key} {GROUP} {references} IDS 1 {}", attempt.receipt.id),
        Op::Delete(entry) if rng.random_bool(0.5) => format!("XDEL {key} {entry}"),
        Op::Delete(entry) => format!("XDELEX {key} {references} IDS 1 {entry}"),
        Op::Trim(entry) => format!("XTRIM {key} MINID {}-{} {references}", entry.ms, entry.seq + 1),
        Op::Replay(Attempt { receipt, data, .. }) => {
            format!("XGROUP REPLAY {key} {GROUP} {} {}", receipt.id, fields(*data, &submissions[*data]))
        }
        Op::RemoveConsumer(name) => format!("XGROUP DELCONSUMER {key} {GROUP} {name}"),
        Op::ReadOtherGroup => format!("XREADGROUP GROUP {OTHER_GROUP} reader NOACK STREAMS {key} >"),
    };
    vec![line]
}

fn xsubmit(key: &str, job: JobId, submission: &Submission) -> String {
    let mut parts = vec![format!("XSUBMIT {key} {GROUP} {job}")];
    parts.extend(submission.delay_ms.map(|ms| format!("IN {ms}")));
    parts.extend(submission.expiry_ms.map(|ms| format!("EXPIRE {ms}")));
    match &submission.rule {
        Rule::None => {}
        Rule::Unique(name) => parts.push(format!("UNIQUE name{name}")),
        Rule::Debounce(name) => parts.push(format!("DEBOUNCE name{name} {DEBOUNCE_MS_MAX}")),
        Rule::After(inputs) => parts.push(format!("AFTER {}", counted(inputs))),
    }
    parts.push(format!("NOTE name {} FIELDS 3 {}", padded(&job, submission), fields(job, submission)));
    parts.join(" ")
}

fn fields(job: JobId, submission: &Submission) -> String {
    let kind = if submission.is_filtered { "other" } else { "wanted" };
    format!("data {} customer {} kind {kind}", padded(&job, submission), submission.key.unwrap_or(0))
}

/// Repeats `value` with separators, so that a mix-up or damage anywhere in the result shows.
fn padded(value: &impl ToString, submission: &Submission) -> String {
    let value = value.to_string();
    vec![&value[..]; 1 + submission.padding_bytes / (value.len() + 1)].join("/")
}

/// A command for the trace.
pub(super) fn without_padding(line: &str) -> String {
    Vec::from_iter(line.split(' ').filter_map(|word| word.split('/').next())).join(" ")
}

/// The reverse of [`padded`].
fn unpadded(value: &Value) -> Option<&str> {
    let mut parts = text(value)?.split('/');
    parts.next().filter(|first| parts.all(|part| part == *first))
}

fn xsettle(key: &str, settlement: &Settlement, submissions: &[Submission]) -> String {
    let receipts = Vec::from_iter(settlement.attempts.iter().map(|attempt| attempt.receipt));
    let mut parts = vec![format!("XSETTLE {key} {GROUP}")];
    parts.extend(settlement.is_guarded.then(|| "GUARD".to_owned()));
    parts.push(format!("{:?}", settlement.action).to_uppercase());
    if matches!(settlement.action, SettleAction::Fail | SettleAction::Fatal) {
        parts.push("ERROR failed".to_owned());
    }
    if settlement.has_notes {
        let name = if settlement.action == SettleAction::Done { "result" } else { "progress" };
        let values =
            Vec::from_iter(settlement.attempts.iter().map(|one| padded(&one.receipt, &submissions[one.job])));
        parts.push(match &values[..] {
            [value] => format!("NOTE {name} {value}"),
            _ => format!("EACHNOTE {name} {}", counted(&values)),
        });
    }
    parts.push(format!("RECEIPTS {}", counted(&receipts)));
    parts.join(" ")
}

/// The number of items, and then the items.
fn counted<T: ToString>(items: &[T]) -> String {
    Vec::from_iter([items.len().to_string()].into_iter().chain(items.iter().map(T::to_string))).join(" ")
}

fn append_to_journal(key: &str, request: usize) -> Vec<String> {
    command(&format!("XADD {key}:journal * request {request}"))
}

/// The journal comes last, so that it lacks a script that failed.
pub(super) fn script(key: &str, request: usize, lines: &[String]) -> Vec<String> {
    let commands = lines.iter().map(|line| command(line)).chain([append_to_journal(key, request)]);
    in_script(key, &Vec::from_iter(commands))
}

pub(super) fn transaction(
    key: &str,
    request: usize,
    lines: &[String],
    watched: &[JobId],
) -> Vec<Vec<String>> {
    let read = command(&format!("XJOB {key} IDS {}", counted(watched)));
    let mut commands = vec![read.clone()];
    commands.extend(lines.iter().map(|line| command(line)));
    commands.extend([read, append_to_journal(key, request)]);
    commands
}

pub(super) fn observation(reply: &Value, form: Form, watched: &[JobId]) -> Option<Observation> {
    Some(match form {
        Form::Bare => Observation { reply: reply_words(reply)?, ..Observation::default() },
        Form::Script => Observation::default(),
        Form::Transaction => {
            let [before, own, .., after, Value::Bulk(_)] = reply.array()? else { return None };
            Observation {
                reply: reply_words(own)?,
                before: sample(before, watched)?,
                after: sample(after, watched)?,
            }
        }
    })
}

/// One word per element. Nested arrays are abbreviated.
fn reply_words(reply: &Value) -> Option<Vec<String>> {
    let word = |value: &Value| match value {
        Value::Error(_) => None,
        Value::Int(number) => Some(number.to_string()),
        Value::Array(_) => Some("...".to_owned()),
        _ => Some(text(value).unwrap_or("nil").to_owned()),
    };
    match reply {
        Value::Array(items) => items.iter().map(word).collect(),
        single => Some(vec![word(single)?]),
    }
}

/// Parses a reply of XJOB.
fn sample(reply: &Value, ids: &[JobId]) -> Option<Sample> {
    let rows = reply.array().filter(|rows| rows.len() == ids.len())?;
    let found = ids.iter().zip(rows).filter(|(_, row)| !row.is_nil());
    found.map(|(job, row)| Some((*job, record(row.array()?)?))).collect()
}

fn record(row: &[Value]) -> Option<Record> {
    let result = field(row, "notes").and_then(|notes| field(notes.array()?, "result"));
    Some(Record {
        id: parse(field(row, "id")?)?,
        state: State::parse(text(field(row, "state")?)?)?,
        entry: id(field(row, "entry")?),
        remaining: counter(row, "remaining")?,
        submitted_ms: count(field(row, "submitted")?),
        due_ms: count(field(row, "due")?),
        started_ms: count(field(row, "started")?),
        ended_ms: count(field(row, "ended")?),
        expires_ms: count(field(row, "expires")?),
        is_shrunk: counter(row, "shrunk")? == 1,
        result: result.and_then(|note| JobReceipt::parse(unpadded(note)?.as_bytes())),
    })
}

fn counter(pairs: &[Value], name: &str) -> Option<usize> {
    usize::try_from(count(field(pairs, name)?)?).ok()
}

/// Parses a reply of XTAKE.
pub(super) fn attempts(reply: &Value) -> Option<Vec<Attempt>> {
    let attempt = |row: &Value| {
        let row = row.array()?;
        Some(Attempt {
            job: parse(field(row, "job")?)?,
            receipt: JobReceipt::parse(field(row, "receipt")?.bytes()?)?,
            data: unpadded(field(field(row, "fields")?.array()?, "data")?)?.parse().ok()?,
        })
    };
    if reply.is_nil() { Some(Vec::new()) } else { reply.array()?.iter().map(attempt).collect() }
}

/// The number of unfinished jobs in a reply of XINFO JOBS.
pub(super) fn unfinished(info: &Value) -> Option<usize> {
    ["scheduled", "blocked", "queued"].into_iter().map(|name| counter(info.array()?, name)).sum()
}

pub(super) fn read_stored(key: &str, ids: &[JobId]) -> [Vec<String>; 5] {
    [
        format!("XRANGE {key}:journal - +"),
        format!("XJOB {key} NOTES IDS {}", counted(ids)),
        format!("XRANGE {key}:dead - +"),
        format!("XINFO JOBS {key}"),
        format!("XINFO STREAM {key}"),
    ]
    .map(|line| command(&line))
}

/// Parses the replies to [`read_stored`].
pub(super) fn stored(reply: &Value, ids: &[JobId]) -> Option<Stored> {
    let [journal, records, letters, info, stream] = reply.array()? else { return None };
    let journal = entries(journal, |fields| parse::<usize>(field(fields, "request")?))?;
    let letters = entries(letters, |fields| id(field(fields, "dead-id")?))?;
    let mut totals = Vec::new();
    for (state, name) in State::NAMES.into_iter().filter(|(state, _)| state.is_ended()) {
        totals.push((state, counter(info.array()?, &format!("total-{name}"))?));
    }
    Some(Stored {
        journal: journal.into_iter().map(|(_, request)| request).collect(),
        records: sample(records, ids)?,
        letters: letters.into_iter().map(|(_, original)| original).collect(),
        totals,
        unfinished: unfinished(info)?,
        entries_added: counter(stream.array()?, "entries-added")?,
    })
}
