//! The commands of the pipeline and their replies. Each parser returns `None` for a reply that must not occur.

use rand::{RngExt, rngs::StdRng};
use weir_checker::{
    history::Id,
    reply::{Fate, is_passing},
};
use weir_resp::{ErrorKind, Value};
use weir_stream::{
    EntryId,
    delivery::{JobReceipt, SettleAction},
};

use super::GROUP;
use crate::{
    invariants::receipts::{Attempt, Job, Outcome, Request, STEPS, Settlement, Stored},
    workload::{
        client::{in_transaction, transaction_fate},
        command, in_script,
        values::{count, entries, field, id, parse, text},
        words,
    },
    world::pick,
};

/// The fields of a dead letter.
pub(super) struct Letter {
    pub(super) job: Job,
    pub(super) error: Option<u64>,
    stream: String,
    original: Id,
}

/// How a request is sent.
pub(super) enum Call {
    Single(Vec<String>),
    Transaction(Vec<Vec<String>>),
}

impl Call {
    /// Its commands as they are sent.
    pub(super) fn commands(&self) -> Vec<Vec<String>> {
        match self {
            Call::Single(command) => vec![command.clone()],
            Call::Transaction(commands) => in_transaction(commands),
        }
    }

    /// Takes the outcomes of its commands from those of a pipeline, and returns its own.
    pub(super) fn take_fate(&self, fates: &mut impl Iterator<Item = Fate>) -> Fate {
        match self {
            Call::Single(_) => fates.next().unwrap_or(Fate::Unreachable),
            Call::Transaction(commands) => transaction_fate(&Vec::from_iter(fates.take(commands.len() + 2))),
        }
    }

    /// The names of its commands, for the trace.
    pub(super) fn form(&self) -> String {
        match self {
            Call::Single(command) => command[0].clone(),
            Call::Transaction(commands) => {
                let names = Vec::from_iter(commands.iter().map(|command| command[0].as_str()));
                format!("MULTI {}", names.join(" "))
            }
        }
    }
}

pub(super) fn fields(job: Job) -> String {
    format!("job {} customer {}", job.number, job.key)
}

pub(super) fn xsettle(prefix: &str, settlement: &Settlement) -> String {
    let Settlement { step, action, attempts, .. } = settlement;
    let mut parts = vec![format!("XSETTLE {prefix}:{step} {GROUP}")];
    parts.extend(settlement.is_guarded.then(|| "GUARD".to_owned()));
    parts.push(format!("{action:?}").to_uppercase());
    parts.extend(settlement.delay_ms.map(|ms| format!("DELAY {ms}")));
    parts.extend(settlement.error.map(|error| format!("ERROR {error}")));
    parts.push(format!("RECEIPTS {}", attempts.len()));
    parts.extend(attempts.iter().map(|attempt| attempt.receipt.to_string()));
    parts.join(" ")
}

/// Encodes the request with this index. A guard gets a random place in a transaction, a script, or a script within a
/// transaction.
pub(super) fn encode(
    prefix: &str,
    index: usize,
    request: &Request,
    may_be_full: bool,
    rng: &mut StdRng,
) -> Call {
    let (settlement, step) = (&request.settlement, request.settlement.step);
    if !settlement.is_guarded {
        return Call::Single(command(&xsettle(prefix, settlement)));
    }
    let mut lines = vec![format!("XADD {prefix}:journal * request {index}")];
    for Attempt { job, .. } in settlement.attempts.iter().filter(|_| settlement.action == SettleAction::Done)
    {
        lines.push(format!("XADD {prefix}:{} * {}", step + 1, fields(*job)));
        lines.push(format!("HINCRBY {prefix}:counters {step}:{} {}", job.key, job.number));
    }
    let (guard_at, is_script) = (rng.random_range(0..=lines.len()), rng.random_bool(0.4));
    lines.insert(guard_at, xsettle(prefix, settlement));
    if request.has_failing_command {
        // A script that fails before it reaches its guard keeps its writes.
        let at = rng.random_range(if is_script { guard_at + 1 } else { 0 }..=lines.len());
        lines.insert(at, format!("{} {prefix}:0", pick(rng, &["INCR", "LLEN"])));
    }
    let commands = Vec::from_iter(lines.iter().map(|line| command(line)));
    if !is_script {
        return Call::Transaction(commands);
    }
    let script = |commands: &[Vec<String>], call: &str| {
        let mut eval = in_script(prefix, commands);
        // A full node looks for these words before it lets a script write ahead of its guard.
        eval[1] = eval[1].replace("redis.call", call) + " -- XSETTLE GUARD";
        eval
    };
    let call = *pick(rng, &["redis.call", "redis.pcall"]);
    // A guard does not cover an error that the script has ignored before it, such as OOM.
    let call = if may_be_full && guard_at > 0 { "redis.call" } else { call };
    if rng.random_bool(0.75) {
        return Call::Single(script(&commands, call));
    }
    let (inside, after) = commands.split_at(guard_at + 1);
    Call::Transaction([&[script(inside, call)], after].concat())
}

pub(super) fn outcome(request: &Request, fate: &Fate) -> Option<Outcome> {
    let is_guarded = request.settlement.is_guarded;
    Some(match fate {
        Fate::Done(_) if is_guarded => Outcome::Ok,
        Fate::Done(reply) => match text(reply.array()?.first()?)? {
            "ok" => Outcome::Ok,
            "repeat" => Outcome::Repeat,
            "stale" => Outcome::Stale,
            "early" => Outcome::Early,
            _ => return None,
        },
        Fate::Refused(error) => match ErrorKind::of(error) {
            ErrorKind::Stale if is_guarded => Outcome::Stale,
            ErrorKind::Settled if is_guarded => Outcome::Repeat,
            ErrorKind::TransactionAborted | ErrorKind::WrongType if request.has_failing_command => {
                Outcome::Aborted
            }
            _ if is_guarded && error.starts_with("EARLY ") => Outcome::Early,
            _ if is_passing(error) => Outcome::Rejected,
            _ => return None,
        },
        Fate::Unreachable => Outcome::Rejected,
        Fate::Unknown(_) => Outcome::Unknown,
    })
}

fn job(fields: &[Value]) -> Option<Job> {
    Some(Job { number: parse(field(fields, "job")?)?, key: parse(field(fields, "customer")?)? })
}

/// Parses a reply of XTAKE.
pub(super) fn attempts(reply: &Value) -> Option<Vec<Attempt>> {
    let attempt = |row: &Value| {
        let row = row.array()?;
        Some(Attempt {
            job: job(field(row, "fields")?.array()?)?,
            receipt: JobReceipt::parse(field(row, "receipt")?.bytes()?)?,
            number: count(field(row, "attempt")?)?,
            error: parse(field(row, "error")?),
            is_suspect: field(row, "suspect").and_then(count).map(|mark| mark == 1),
            follows: field(row, "follows").and_then(|before| EntryId::parse(before.bytes()?, 0).ok()),
        })
    };
    if reply.is_nil() { Some(Vec::new()) } else { reply.array()?.iter().map(attempt).collect() }
}

pub(super) fn letters(rows: &Value) -> Option<Vec<(Id, Letter)>> {
    entries(rows, |fields| {
        Some(Letter {
            job: job(fields)?,
            // After an expired lease, the reported error is the last word.
            error: field(fields, "dead-error")
                .and_then(|error| text(error)?.rsplit(' ').next()?.parse().ok()),
            stream: parse(field(fields, "dead-stream")?)?,
            original: id(field(fields, "dead-id")?)?,
        })
    })
}

/// Replays a letter unless it is gone, so the command is safe to repeat. It replies nil in that case. It may
/// first delete the original, so that only the group has the job.
pub(super) fn replay(prefix: &str, letter_id: Id, letter: &Letter, deletes_original: bool) -> Vec<String> {
    const SCRIPT: &str = "if redis.call('XRANGE', KEYS[1], ARGV[1], ARGV[1])[1] then \
        if ARGV[2] == 'true' then redis.call('XDEL', KEYS[2], ARGV[4]) end \
        local reply = redis.call('XGROUP', 'REPLAY', KEYS[2], unpack(ARGV, 3)) \
        redis.call('XDEL', KEYS[1], ARGV[1]) return reply end";
    let Letter { job, stream, original, .. } = letter;
    let arguments = format!(
        "2 {prefix}:dead {stream} {letter_id} {deletes_original} {GROUP} {original} {}",
        fields(*job)
    );
    [words(&["EVAL", SCRIPT]), command(&arguments)].concat()
}

pub(super) fn read_stored(prefix: &str) -> [Vec<String>; 3] {
    [
        format!("XRANGE {prefix}:journal - +"),
        format!("XRANGE {prefix}:{STEPS} - +"),
        format!("HGETALL {prefix}:counters"),
    ]
    .map(|line| command(&line))
}

/// Parses the replies to [`read_stored`].
pub(super) fn stored(reply: &Value) -> Option<Stored> {
    let [journal, outputs, counters] = reply.array()? else { return None };
    let journal = entries(journal, |fields| parse::<usize>(field(fields, "request")?))?;
    let counter = |pair: &[Value; 2]| {
        let (step, key) = text(&pair[0])?.split_once(':')?;
        Some(((step.parse::<usize>().ok()?, key.parse::<u8>().ok()?), parse::<u64>(&pair[1])?))
    };
    Some(Stored {
        journal: journal.into_iter().map(|(id, index)| (index, id.ms)).collect(),
        outputs: entries(outputs, job)?.into_iter().map(|(_, job)| job).collect(),
        counters: counters.array()?.as_chunks::<2>().0.iter().map(counter).collect::<Option<_>>()?,
    })
}
