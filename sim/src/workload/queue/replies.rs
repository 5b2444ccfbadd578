//! Parses the replies of a queue's commands. Each function returns `None` for a malformed reply or a damaged entry.

use weir_checker::{history::Id, reply::Fate};
use weir_resp::Value;

use super::{AUDIT, Queue, WORK, command};
use crate::{
    invariants::queue::{Group, Letter, State},
    workload::{
        fields_of,
        values::{count, field, id, parse, text},
    },
};

/// An entry's ID and token, and the fields after those of the job.
fn entry(row: &Value) -> Option<(Id, u64, &[Value])> {
    let [entry_id, Value::Array(fields)] = row.array()? else { return None };
    let token = parse(fields.get(1)?)?;
    let sent = fields_of(token);
    let (job, rest) = fields.split_at_checked(sent.len())?;
    job.iter().zip(&sent).all(|(found, sent)| text(found) == Some(sent)).then_some((
        id(entry_id)?,
        token,
        rest,
    ))
}

fn jobs(rows: &Value) -> Option<Vec<(Id, u64)>> {
    let job = |row| entry(row).and_then(|(id, token, rest)| rest.is_empty().then_some((id, token)));
    rows.array()?.iter().map(job).collect()
}

/// The IDs and tokens in a reply of XREADGROUP.
pub(super) fn delivered(reply: &Value) -> Option<Vec<(Id, u64)>> {
    if reply.is_nil() { Some(Vec::new()) } else { jobs(reply.array()?.first()?.array()?.get(1)?) }
}

fn letter(queue: &Queue, row: &Value) -> Option<Letter> {
    let (appended, token, origin) = entry(row)?;
    let named =
        text(field(origin, "dead-stream")?)? == queue.key && text(field(origin, "dead-group")?)? == WORK;
    named.then_some(Letter {
        appended_ms: appended.ms,
        source: id(field(origin, "dead-id")?)?,
        token,
        deliveries: parse(field(origin, "dead-deliveries")?)?,
        reason: text(field(origin, "dead-reason")?)?.to_owned(),
    })
}

fn group(groups: &Value, name: &str, pending: &Value) -> Option<Group> {
    let mut groups = groups.array()?.iter().filter_map(Value::array);
    let info = groups.find(|info| field(info, "name").and_then(text) == Some(name))?;
    let pending = pending.array()?.iter().map(|row| id(row.array()?.first()?)).collect::<Option<_>>()?;
    Some(Group { cursor: id(field(info, "last-delivered-id")?)?, pending })
}

/// The commands whose replies [`state`] parses.
pub(super) fn state_commands(queue: &Queue) -> [Vec<String>; 9] {
    let key = &queue.key;
    [
        format!("XRANGE {key} - +"),
        format!("XINFO STREAM {key}"),
        format!("XINFO GROUPS {key}"),
        format!("XPENDING {key} {WORK} - + 10000"),
        format!("XPENDING {key} {AUDIT} - + 10000"),
        format!("XINFO CONSUMERS {key} {WORK}"),
        format!("XINFO POLICY {key} {WORK}"),
        format!("XSCHEDULE LEN {key}"),
        format!("XRANGE {} - +", queue.dead_key),
    ]
    .map(|line| command(&line))
}

/// Parses the last of `replies`.
pub(super) fn state(queue: &Queue, replies: &[Value]) -> Option<State> {
    let [entries, stream, groups, work, audit, consumers, policy, timers, letters] = replies.last_chunk()?;
    let name = |consumer: &Value| Some(text(field(consumer.array()?, "name")?)?.to_owned());
    let policy = policy.array()?;
    Some(State {
        entries: jobs(entries)?.into_iter().collect(),
        entries_added: count(field(stream.array()?, "entries-added")?)?,
        work: group(groups, WORK, work)?,
        audit: group(groups, AUDIT, audit)?,
        consumers: consumers.array()?.iter().map(name).collect::<Option<_>>()?,
        retries_waiting: count(field(policy, "waiting")?)?,
        redelivered: count(field(policy, "redelivered")?)?,
        dead_lettered: count(field(policy, "dead-lettered")?)?,
        timers: count(timers)?,
        letters: letters.array()?.iter().map(|row| letter(queue, row)).collect::<Option<_>>()?,
    })
}

/// A request and its outcome for the trace, without the fields of jobs and the reads of an audit.
pub(super) fn describe(commands: &[Vec<String>], fate: &Fate) -> String {
    let shown = commands.iter().take_while(|command| command[0] != "XRANGE");
    let mut lines: Vec<String> = shown
        .map(|command| {
            command[..command.iter().position(|word| word == "mark").unwrap_or(command.len())].join(" ")
        })
        .collect();
    let hidden = commands.len() - lines.len();
    lines.extend((hidden > 0).then(|| "audit".to_owned()));
    let outcome = match fate {
        Fate::Done(Value::Array(replies)) if hidden > 0 => replies.first().map(summarize).unwrap_or_default(),
        Fate::Done(reply) => summarize(reply),
        other => format!("{other:?}"),
    };
    format!("{} > {outcome}", lines.join("; "))
}

fn summarize(reply: &Value) -> String {
    match (entry(reply), reply) {
        (Some((id, ..)), _) => id.to_string(),
        (_, Value::Array(items)) => items.iter().map(summarize).collect::<Vec<_>>().join(" "),
        (_, Value::Int(number)) => number.to_string(),
        _ => text(reply).map_or_else(|| format!("{reply:?}"), str::to_owned),
    }
}
