//! The commands of a keyed queue and their replies. Each parser returns `None` for a malformed reply.

use std::collections::BTreeMap;

use weir_checker::history::Id;
use weir_resp::{ErrorKind, Value};

use super::{AUDIT, Queue, WORK};
use crate::{
    invariants::keyed::{Flow, Job, Key, Kind, Op, Row, Sample, Series},
    workload::{
        command,
        values::{count, entries, field, id, parse, text},
        words,
    },
};

/// The value of `kind` for each kind of job that has the field.
const KINDS: [(Kind, &str); 4] =
    [(Kind::Mail, "mail"), (Kind::Sms, "sms:eu"), (Kind::Mailbox, "mailbox"), (Kind::Unwanted, "fax")];

fn token(series: Series) -> &'static str {
    if series == Series::Cron { "cron" } else { "every" }
}

fn option(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|value| format!(" {name} {value}")).unwrap_or_default()
}

fn add(stream: &str, job: Job) -> String {
    let kind = KINDS.iter().find(|(kind, _)| *kind == job.kind).map(|(_, value)| value);
    let from = if job.kind == Kind::Unwanted { "stranger" } else { "client" };
    let fields = [option("customer", job.key), option("priority", job.priority), option("kind", kind)];
    format!("XADD {stream} * from {from}{}", fields.concat())
}

fn set_selection(stream: &str, priority_ratio: Option<u64>, has_filter: bool) -> Vec<String> {
    let priorities = match priority_ratio {
        Some(ratio) => words(&["PRIORITYFIELD", "priority", "PRIORITYRATIO", &ratio.to_string()]),
        None => words(&["PRIORITYFIELD", ""]),
    };
    let filter = if has_filter { command("FILTER kind 2 mail sms:*") } else { words(&["FILTER", "", "0"]) };
    [words(&["XGROUP", "POLICY", stream, WORK]), priorities, filter].concat()
}

/// The values of `from` that the auditor's group accepts.
pub(super) const AUDITED: [&str; 3] = ["client", "every", "cron"];

/// Makes the auditor's group reject the jobs of [`Kind::Unwanted`].
pub(super) fn filter_audit(stream: &str) -> String {
    format!("XGROUP POLICY {stream} {AUDIT} FILTER from {} {}", AUDITED.len(), AUDITED.join(" "))
}

/// The commands that begin each transaction. [`sample`] parses their replies.
pub(super) fn prologue(stream: &str, request: usize) -> [String; 4] {
    [
        format!("XADD {stream}:journal * request {request}"),
        format!("XPENDING {stream} {WORK} - + 10000"),
        format!("XINFO FLOW {stream} {WORK}"),
        format!("XINFO KEYS {stream} {WORK} COUNT 100"),
    ]
}

pub(super) fn encode(queue: &Queue, op: Op) -> Vec<String> {
    let (stream, limits) = (&queue.key, queue.limits);
    command(&match op {
        Op::Add(job) => add(stream, job),
        Op::Ack(id) => format!("XACK {stream} {WORK} {id}"),
        Op::Fail(id) => format!("XNACK {stream} {WORK} FAIL IDS 1 {id}"),
        Op::GiveUp(id) => format!("XNACK {stream} {WORK} FATAL IDS 1 {id}"),
        Op::Replay(id) => format!("XNACK {stream} {WORK} SILENT IDS 1 {id} RETRYCOUNT 0 FORCE"),
        Op::KeysOn => format!(
            "XGROUP POLICY {stream} {WORK} KEYFIELD customer PERKEY {} ONDEAD {} KEYRATE {} {}",
            limits.per_key,
            if limits.pause_on_dead { "PAUSE" } else { "RELEASE" },
            limits.key_rate.count,
            limits.key_rate.window_ms
        ),
        Op::KeysOff => return words(&["XGROUP", "POLICY", stream, WORK, "KEYFIELD", ""]),
        Op::SelectionOn => return set_selection(stream, limits.priority_ratio, limits.has_filter),
        Op::SelectionOff => return set_selection(stream, None, false),
        Op::Pause { key, for_ms } => {
            format!("XGROUP PAUSE {stream} {WORK}{}{}", option("KEY", key), option("FOR", for_ms))
        }
        Op::Resume(key) => format!("XGROUP RESUME {stream} {WORK}{}", option("KEY", key)),
        Op::Schedule { series, replace } => {
            let mut add = words(&["XSCHEDULE", "ADD", stream, token(series)]);
            add.extend(replace.then(|| "REPLACE".to_owned()));
            add.extend(match series {
                Series::Every(ms) => words(&["EVERY", &ms.to_string()]),
                Series::Cron => words(&["CRON", "* * * * *", "TZ", "Europe/Berlin"]),
            });
            return [add, words(&["from", token(series), "customer", "3", "kind", "mail"])].concat();
        }
        Op::Cancel(series) => format!("XSCHEDULE CANCEL {stream} {}", token(series)),
    })
}

/// Parses the replies to the [`prologue`] of a transaction, if none of its commands failed.
pub(super) fn sample(replies: &[Value]) -> Option<Sample> {
    // The pause of a key may arrive after keys were turned off, which is not a failure.
    let failed =
        |reply: &Value| ErrorKind::of_value(reply).is_some_and(|kind| kind != ErrorKind::NoOrderingKeys);
    let [journal, pending, flow, keys] = replies.first_chunk().filter(|_| !replies.iter().any(failed))?;
    let at_ms = id(journal)?.ms;
    let row = |row: &Value| {
        let [job, owner, idle_ms, attempt] = row.array()? else { return None };
        let delivered_ms =
            if text(owner)?.is_empty() { None } else { Some(at_ms.checked_sub(count(idle_ms)?)?) };
        Some(Row { id: id(job)?, attempt: count(attempt)?, delivered_ms })
    };
    Some(Sample {
        at_ms,
        pending: pending.array()?.iter().map(row).collect::<Option<_>>()?,
        is_indexing: count(field(flow.array()?, "indexing")?)? > 0,
        ready_keys: keys.array()?.iter().filter_map(ready_key).collect(),
        ..Sample::default()
    })
}

/// The key in a row of XINFO KEYS, if it is ready.
fn ready_key(row: &Value) -> Option<Key> {
    let row = row.array()?;
    parse(field(row, "key")?).filter(|_| field(row, "reason").and_then(text) == Some("ready"))
}

fn series(queue: &Queue, name: &Value) -> Option<Series> {
    queue.series.into_iter().find(|series| text(name) == Some(token(*series)))
}

pub(super) fn jobs(queue: &Queue, rows: &Value) -> Option<Vec<(Id, Job)>> {
    entries(rows, |fields| {
        let kind = KINDS.iter().find(|(_, value)| field(fields, "kind").and_then(text) == Some(*value));
        Some(Job {
            key: field(fields, "customer").and_then(parse),
            priority: field(fields, "priority").and_then(parse),
            kind: kind.map_or(Kind::Missing, |(kind, _)| *kind),
            series: series(queue, field(fields, "from")?),
        })
    })
}

/// The jobs in a reply of XREADGROUP.
pub(super) fn delivered(queue: &Queue, reply: &Value) -> Option<Vec<Id>> {
    if reply.is_nil() {
        return Some(Vec::new());
    }
    Some(jobs(queue, reply.array()?.first()?.array()?.get(1)?)?.into_iter().map(|(id, _)| id).collect())
}

/// The due times in a reply of XSCHEDULE LIST.
pub(super) fn timers(queue: &Queue, rows: &Value) -> Option<BTreeMap<Series, u64>> {
    let timer = |row: &Value| series(queue, row.array()?.first()?).zip(count(row.array()?.get(1)?));
    rows.array()?.iter().map(timer).collect()
}

pub(super) fn flow(reply: &Value) -> Option<Flow> {
    let number = |name| count(field(reply.array()?, name)?);
    Some(Flow {
        is_blocked: number("paused")? + number("throttled")? + number("indexing")? > 0,
        queued: number("queued")?,
        paused_keys: number("paused-keys")?,
        throttled_keys: number("throttled-keys")?,
    })
}
