//! Records the faults, and the writes that a client has sent again after it got no reply.

use super::requests::{Operation, SCRIPTS, Write};
use super::schedule::Fault;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admin::Name;
use weir_env::time::Instant;
use weir_resp::Value;

/// The faults that the timeline lists. Later ones are only counted.
const TIMELINE_MAX: usize = 12;
/// The same operation counts as a retry only this soon after the lost reply.
const RETRY_WITHIN: Duration = Duration::from_secs(60);
/// The most lost replies, and the most keys with repeated writes, that are remembered.
const RECORDS_MAX: usize = 10_000;
/// Longer keys are cut in the report.
const KEY_BYTES_MAX: usize = 80;

/// Each run of these commands adds to a value.
const ADDING: [&str; 13] = [
    "append",
    "decr",
    "decrby",
    "hincrby",
    "hincrbyfloat",
    "incr",
    "incrby",
    "incrbyfloat",
    "lpush",
    "lpushx",
    "rpush",
    "rpushx",
    "zincrby",
];
/// Each run of these commands takes another element.
const TAKING: [&str; 17] = [
    "blmove",
    "blmpop",
    "blpop",
    "brpop",
    "brpoplpush",
    "bzmpop",
    "bzpopmax",
    "bzpopmin",
    "lmove",
    "lmpop",
    "lpop",
    "rpop",
    "rpoplpush",
    "spop",
    "zmpop",
    "zpopmax",
    "zpopmin",
];

#[derive(Clone, Serialize)]
pub(super) struct Event {
    /// Since the first connection.
    pub(super) seconds: f64,
    pub(super) fault: Fault,
    pub(super) detail: String,
}

/// The writes with one command and key that were applied again.
#[derive(Clone, Serialize)]
pub(super) struct Repeats {
    pub(super) command: String,
    pub(super) key: Name,
    pub(super) db: u8,
    pub(super) twice: u64,
    /// The first outcome is unknown, or the command is a script.
    pub(super) maybe_twice: u64,
    pub(super) remedy: &'static str,
}

pub(super) struct Ledger {
    /// Each fault is printed as it happens.
    is_live: bool,
    pub(super) first_connection: Option<Instant>,
    /// The operations that have taken effect.
    pub(super) operations: u64,
    pub(super) timeline: Vec<Event>,
    pub(super) counts: BTreeMap<Fault, u64>,
    pub(super) repeats: BTreeMap<(&'static str, u8, Name), Repeats>,
    /// When each operation lost its reply, and that reply if the node had sent it.
    unanswered: BTreeMap<Operation, Vec<(Instant, Option<Value>)>>,
}

impl Ledger {
    pub(super) fn new(is_live: bool) -> Ledger {
        let (timeline, counts, repeats, unanswered) = Default::default();
        Ledger { is_live, first_connection: None, operations: 0, timeline, counts, repeats, unanswered }
    }

    pub(super) fn note_connection(&mut self) {
        self.first_connection.get_or_insert_with(Instant::now);
    }

    pub(super) fn note_fault(&mut self, fault: Fault, detail: String) {
        *self.counts.entry(fault).or_default() += 1;
        if self.is_live {
            crate::cli::output::report(&format!("{}: {detail}", fault.name()));
        }
        if self.timeline.len() < TIMELINE_MAX {
            let seconds =
                self.first_connection.map_or(0.0, |first| first.elapsed().as_millis() as f64 / 1000.0);
            self.timeline.push(Event { seconds, fault, detail });
        }
    }

    /// Records that the client has not got the result of `operation`.
    pub(super) fn note_unanswered(&mut self, operation: Operation, reply: Option<Value>) {
        if !operation.writes.iter().any(|write| remedy(write, operation.has_session).is_some()) {
            return;
        }
        if self.unanswered.len() >= RECORDS_MAX {
            self.unanswered.retain(|_, losses| losses.iter().any(|(at, _)| at.elapsed() < RETRY_WITHIN));
        }
        if self.unanswered.len() < RECORDS_MAX {
            let losses = self.unanswered.entry(operation).or_default();
            losses.retain(|(at, _)| at.elapsed() < RETRY_WITHIN);
            losses.push((Instant::now(), reply));
        }
    }

    /// Records that `operation` has taken effect.
    pub(super) fn note_applied(&mut self, operation: &Operation, reply: &Value) {
        self.operations += 1;
        let Some(losses) = self.unanswered.get_mut(operation) else { return };
        let loss = losses.pop().filter(|(at, _)| at.elapsed() < RETRY_WITHIN);
        if losses.is_empty() {
            self.unanswered.remove(operation);
        }
        let Some((_, lost_reply)) = loss else { return };
        for write in &operation.writes {
            let first = lost_reply.as_ref().and_then(|reply| write.reply_in(reply));
            if let Some(remedy) = remedy(write, operation.has_session)
                && write.reply_in(reply).is_some_and(|second| may_have_doubled(write, first, second))
            {
                self.count_repeat(
                    operation,
                    write,
                    first.is_some() && !SCRIPTS.contains(&write.name),
                    remedy,
                );
            }
        }
    }

    fn count_repeat(&mut self, operation: &Operation, write: &Write, is_certain: bool, remedy: &'static str) {
        let (db, key) = (operation.database.number(), short(&write.key));
        let row = (write.name, db, key.clone());
        if self.repeats.len() < RECORDS_MAX || self.repeats.contains_key(&row) {
            let new =
                || Repeats { command: write.name.to_uppercase(), key, db, twice: 0, maybe_twice: 0, remedy };
            let repeats = self.repeats.entry(row).or_insert_with(new);
            *(if is_certain { &mut repeats.twice } else { &mut repeats.maybe_twice }) += 1;
        }
    }
}

/// A key as the report shows it.
pub(super) fn short(key: &[u8]) -> Name {
    Name(if key.len() > KEY_BYTES_MAX { [&key[..KEY_BYTES_MAX], b"..."].concat() } else { key.to_vec() })
}

/// How to make `write` safe to repeat, or `None` if it is.
fn remedy(write: &Write, has_session: bool) -> Option<&'static str> {
    Some(match write.name {
        "xadd" => "Add IDMP PRODUCER ID to XADD, with the same ID in each retry.",
        name if ADDING.contains(&name) => {
            "Do not retry a write that adds to a value. Put it into a script that first records a request ID with SET NX, or \
             into a transaction with XSETTLE GUARD."
        }
        name if TAKING.contains(&name) => {
            "The element of a lost reply never reaches its client. Use a stream with a consumer group, or recover the \
             destination list of LMOVE."
        }
        name if SCRIPTS.contains(&name) && !has_session => {
            "Check that the script is safe to run twice, for example because it first records a request ID with SET NX."
        }
        _ => return None,
    })
}

fn may_have_doubled(write: &Write, first: Option<&Value>, second: &Value) -> bool {
    let has_effect = |reply: &Value| reply.error().is_none() && !reply.is_nil();
    let is_idempotent =
        |word: &bytes::Bytes| word.eq_ignore_ascii_case(b"IDMP") || word.eq_ignore_ascii_case(b"IDMPAUTO");
    has_effect(second)
        && match (write.name, first) {
            ("xadd", Some(first)) => has_effect(first) && first != second,
            ("xadd", None) => {
                !write.words.iter().any(is_idempotent) && write.words.iter().any(|word| word.ends_with(b"*"))
            }
            (_, first) => first.is_none_or(has_effect),
        }
}

#[cfg(test)]
mod tests {
    use super::super::requests::tests::operation;
    use super::*;

    /// How often `commands` count as applied twice and maybe twice, if they lose `first` and then succeed two more times.
    fn repeats(commands: &str, first: Option<Value>, second: Value) -> Vec<(u64, u64)> {
        let (mut ledger, operation) = (Ledger::new(false), operation(commands).unwrap());
        ledger.note_unanswered(operation.clone(), first);
        (0..2).for_each(|_| ledger.note_applied(&operation, &second));
        ledger.repeats.values().map(|row| (row.twice, row.maybe_twice)).collect()
    }

    #[test]
    fn only_a_retry_with_a_second_effect_is_reported() {
        let (id, one) = (|id: &'static str| Value::Bulk(id.into()), || Value::Int(1));
        assert_eq!(repeats("XADD s * f v", Some(id("1-0")), id("2-0")), [(1, 0)]);
        assert_eq!(repeats("XADD s * f v", None, id("2-0")), [(0, 1)]);
        assert_eq!(repeats("XADD s IDMP p 1 * f v", Some(id("1-0")), id("1-0")), []);
        assert_eq!(repeats("XADD s IDMP p 1 * f v", None, id("1-0")), []);
        assert_eq!(repeats("SET k v", Some(id("OK")), id("OK")), []);
        assert_eq!(repeats("EVALSHA abc 1 k", Some(one()), one()), [(0, 1)]);
        assert_eq!(repeats("CLIENT SESSION, EVALSHA abc 1 k", Some(one()), one()), []);
        let both = || Value::Array(vec![one(), one()]);
        assert_eq!(repeats("MULTI, SADD a x, RPUSH b x, EXEC", Some(both()), both()), [(1, 0)]);
    }
}
