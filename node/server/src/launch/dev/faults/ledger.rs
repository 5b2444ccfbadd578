//! Records the faults, and what became of the writes that lost their reply.

use super::jobs::Jobs;
use super::requests::{Operation, SCRIPTS, Write};
use super::schedule::Fault;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admin::Name;
use weir_env::time::Instant;
use weir_resp::Value;
use weir_stream::Database;

/// The faults that the timeline lists. Later ones are only counted.
const TIMELINE_MAX: usize = 12;
/// The same operation counts as a retry only this soon after the lost reply.
const RETRY_WITHIN: Duration = Duration::from_secs(60);
/// The most lost replies, and the most rows, that are remembered.
const RECORDS_MAX: usize = 10_000;
/// Longer keys and texts are cut in the report.
const SHOWN_BYTES_MAX: usize = 80;

const INCREMENTS: [&str; 8] =
    ["decr", "decrby", "hincrby", "hincrbyfloat", "incr", "incrby", "incrbyfloat", "zincrby"];
const PUSHES: [&str; 5] = ["append", "lpush", "lpushx", "rpush", "rpushx"];
const POPS: [&str; 18] = [
    "blmove",
    "blmpop",
    "blpop",
    "brpop",
    "brpoplpush",
    "bzmpop",
    "bzpopmax",
    "bzpopmin",
    "getdel",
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

const CONDITIONAL_CREATIONS: [&str; 3] = ["hsetnx", "msetnx", "setnx"];
/// A second run of these has another effect or reply. So has one of ZADD with INCR, and of SET with GET.
const OTHERS: [&str; 11] = [
    "bitfield",
    "getset",
    "hgetdel",
    "linsert",
    "lrem",
    "ltrim",
    "rename",
    "renamenx",
    "smove",
    "zremrangebyrank",
    "move",
];

/// Why a write is not safe to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Risk {
    Append,
    /// An XADD with `IDMP`, which is safe only within the deduplication window.
    IdempotentAppend,
    Push,
    Increment,
    Pop,
    /// A delivery with `NOACK`.
    UnacknowledgedRead,
    Lock,
    Script,
    Other,
}

#[derive(Clone, Serialize)]
pub(super) struct Event {
    /// Since the first connection.
    pub(super) seconds: f64,
    pub(super) fault: Fault,
    pub(super) detail: String,
}

/// The writes with one command and key that lost their reply.
#[derive(Clone, Serialize)]
pub(super) struct UnsafeWrites {
    pub(super) command: String,
    pub(super) key: Name,
    pub(super) db: u8,
    /// They took effect, and no retry has been recognized as one by the server.
    pub(super) unanswered: u64,
    /// An identical write has added the same data again.
    pub(super) twice: u64,
    /// An identical write has followed, but it may be a new one, or the outcome of the first is unknown.
    pub(super) maybe_twice: u64,
    pub(super) remedy: &'static str,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// Each fault is printed as it happens.
    is_live: bool,
    pub(super) first_connection: Option<Instant>,
    /// The operations that have taken effect.
    pub(super) operations: u64,
    pub(super) timeline: Vec<Event>,
    pub(super) counts: BTreeMap<Fault, u64>,
    pub(super) jobs: Jobs,
    rows: BTreeMap<(&'static str, u8, Name, Risk), UnsafeWrites>,
    /// When each operation lost its reply, and that reply if the node had sent it.
    unanswered: BTreeMap<Operation, Vec<(Instant, Option<Value>)>>,
}

impl Ledger {
    pub(super) fn new(is_live: bool) -> Ledger {
        Ledger { is_live, ..Ledger::default() }
    }

    pub(super) fn unsafe_writes(&self) -> impl Iterator<Item = &UnsafeWrites> {
        self.rows.values().filter(|row| row.unanswered + row.twice + row.maybe_twice > 0)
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

    /// After a flush, the same write is no retry, and adds nothing twice.
    pub(super) fn note_flush(&mut self, database: Option<Database>, jobs: Jobs) {
        self.jobs.add(jobs);
        self.unanswered.retain(|operation, _| database.is_some_and(|flushed| flushed != operation.database));
    }

    /// Records that the client has not got the result of `operation`.
    pub(super) fn note_unanswered(&mut self, operation: Operation, reply: Option<Value>) {
        let mut is_unsafe = false;
        for (write, risk) in risks(&operation) {
            is_unsafe = true;
            if reply
                .as_ref()
                .and_then(|reply| write.reply_in(reply))
                .is_some_and(|reply| write.has_effect(reply))
                && let Some(row) = self.row(&operation, write, risk)
            {
                row.unanswered += 1;
            }
        }
        if self.unanswered.len() >= RECORDS_MAX {
            self.unanswered.retain(|_, losses| losses.iter().any(|(at, _)| at.elapsed() < RETRY_WITHIN));
        }
        if is_unsafe && self.unanswered.len() < RECORDS_MAX {
            let losses = self.unanswered.entry(operation).or_default();
            losses.retain(|(at, _)| at.elapsed() < RETRY_WITHIN);
            losses.push((Instant::now(), reply));
        }
    }

    /// Records that `operation` has succeeded.
    pub(super) fn note_applied(&mut self, operation: &Operation, reply: &Value) {
        self.operations += 1;
        let Some(losses) = self.unanswered.get_mut(operation) else { return };
        // A retry whose outcome is unknown belongs to the attempt before it.
        if losses.iter().any(|(_, reply)| reply.is_some()) {
            losses.retain(|(_, reply)| reply.is_some());
        }
        let loss = losses.pop().filter(|(at, _)| at.elapsed() < RETRY_WITHIN);
        if losses.is_empty() {
            self.unanswered.remove(operation);
        }
        let Some((_, lost_reply)) = loss else { return };
        for (write, risk) in risks(operation) {
            let first = lost_reply.as_ref().and_then(|reply| write.reply_in(reply));
            let Some(second) = write.reply_in(reply).filter(|second| write.has_effect(second)) else {
                continue;
            };
            let Some(row) = self
                .row(operation, write, risk)
                .filter(|_| first.is_none_or(|first| write.has_effect(first)))
            else {
                continue;
            };
            match (risk, first) {
                (Risk::IdempotentAppend, Some(first)) if first == second => {
                    row.unanswered = row.unanswered.saturating_sub(1)
                }
                (Risk::Append | Risk::IdempotentAppend | Risk::Push, Some(_)) => row.twice += 1,
                (Risk::Append | Risk::Push | Risk::Increment | Risk::Script | Risk::Other, _) => {
                    row.maybe_twice += 1
                }
                // The next pop takes another element, whether or not it is a retry.
                (Risk::IdempotentAppend | Risk::Pop | Risk::UnacknowledgedRead | Risk::Lock, _) => {}
            }
        }
    }

    /// `None` if there is no room for it.
    fn row(&mut self, operation: &Operation, write: &Write, risk: Risk) -> Option<&mut UnsafeWrites> {
        let (db, key) = (operation.database.number(), short(&write.key));
        let name = (write.name, db, key.clone(), risk);
        if self.rows.len() >= RECORDS_MAX && !self.rows.contains_key(&name) {
            return None;
        }
        let (command, remedy) = (write.name.to_uppercase(), risk.remedy());
        Some(self.rows.entry(name).or_insert(UnsafeWrites {
            command,
            key,
            db,
            unanswered: 0,
            twice: 0,
            maybe_twice: 0,
            remedy,
        }))
    }
}

/// A key or text as the report shows it.
pub(super) fn short(text: &[u8]) -> Name {
    Name(if text.len() > SHOWN_BYTES_MAX {
        [&text[..SHOWN_BYTES_MAX], b"..."].concat()
    } else {
        text.to_vec()
    })
}

/// The writes of `operation` that are not safe to repeat.
fn risks(operation: &Operation) -> impl Iterator<Item = (&Write, Risk)> {
    let is_guarded = operation.writes.iter().any(|write| write.name == "xsettle" && write.has_word("GUARD"));
    operation.writes.iter().filter(move |_| !is_guarded).filter_map(|write| {
        let risk = match write.name {
            "xadd" if write.is_idempotent_append() => Risk::IdempotentAppend,
            "xadd" if write.words.iter().any(|word| word.ends_with(b"*")) => Risk::Append,
            "xreadgroup" if write.has_word("NOACK") => Risk::UnacknowledgedRead,
            "zadd" if write.has_word("INCR") => Risk::Increment,
            "set" if write.has_word("GET") => Risk::Other,
            name if OTHERS.contains(&name) => Risk::Other,
            name if CONDITIONAL_CREATIONS.contains(&name) => Risk::Lock,
            "set" if write.has_word("NX") => Risk::Lock,
            name if PUSHES.contains(&name) => Risk::Push,
            name if INCREMENTS.contains(&name) => Risk::Increment,
            name if POPS.contains(&name) => Risk::Pop,
            name if SCRIPTS.contains(&name) && !operation.has_session => Risk::Script,
            _ => return None,
        };
        Some((write, risk))
    })
}

impl Risk {
    fn remedy(self) -> &'static str {
        match self {
            Risk::Append => {
                "A retry of XADD adds a second entry. Add IDMP PRODUCER ID, with the same ID in each retry."
            }
            Risk::IdempotentAppend => {
                "Retry XADD with the same IDMP ID, and have fewer in flight than the stream remembers: 100 per producer, or \
                 XCFGSET STREAM IDMP-MAXSIZE N."
            }
            Risk::Push | Risk::Increment => {
                "A retry of a push or an increment is applied again. Put it into a script that first records a request ID \
                 with SET NX, or into a transaction with XSETTLE GUARD."
            }
            Risk::Pop => {
                "A popped element whose reply is lost never reaches its client. Use a stream with a consumer group, or \
                 recover the destination list of LMOVE."
            }
            Risk::Lock => {
                "A retry of SET NX finds the key taken. Store a random token, and compare it when the retry fails."
            }
            Risk::UnacknowledgedRead => {
                "With NOACK, the entries of a lost reply are never delivered again. Leave it out, and use XACK."
            }
            Risk::Other => {
                "A retry can have another effect or reply than the first attempt. Check that the application allows for that."
            }
            Risk::Script => {
                "Check that the script is safe to run twice, for example because it first records a request ID with SET NX."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::requests::tests::operation;
    use super::*;

    /// The counts of the report's rows, if `commands` lose the reply `first` and then get each of `later`.
    fn rows(commands: &str, first: Option<Value>, later: &[Value]) -> Vec<[u64; 3]> {
        let (mut ledger, operation) = (Ledger::new(false), operation(commands).unwrap());
        ledger.note_unanswered(operation.clone(), first);
        later.iter().for_each(|reply| ledger.note_applied(&operation, reply));
        ledger.unsafe_writes().map(|row| [row.unanswered, row.twice, row.maybe_twice]).collect()
    }

    #[test]
    fn a_write_after_a_flush_is_no_retry() {
        let (mut ledger, operation) = (Ledger::new(false), operation("XADD s * f v").unwrap());
        ledger.note_unanswered(operation.clone(), Some(Value::Bulk("1-0".into())));
        ledger.note_flush(None, Jobs::default());
        ledger.note_applied(&operation, &Value::Bulk("2-0".into()));
        assert_eq!(Vec::from_iter(ledger.unsafe_writes().map(|row| (row.unanswered, row.twice))), [(1, 0)]);
    }

    #[test]
    fn a_lost_reply_is_reported_unless_its_write_is_safe_to_repeat() {
        let (id, one) = (|id: &'static str| Value::Bulk(id.into()), || Value::Int(1));
        assert_eq!(rows("XADD s * f v", Some(id("1-0")), &[id("2-0"), id("3-0")]), [[1, 1, 0]]);
        assert_eq!(rows("XADD s * f v", Some(id("1-0")), &[]), [[1, 0, 0]]);
        assert_eq!(rows("XADD s * f v", None, &[id("2-0")]), [[0, 0, 1]]);
        assert_eq!(rows("XADD s IDMP p 1 * f v", Some(id("1-0")), &[id("2-0")]), [[1, 1, 0]]);
        assert_eq!(rows("INCR n", Some(one()), &[Value::Int(2)]), [[1, 0, 1]]);
        assert_eq!(rows("XREADGROUP GROUP g c NOACK STREAMS s >", Some(one()), &[one()]), [[1, 0, 0]]);
        assert_eq!(rows("SPOP set", Some(id("a")), &[]), [[1, 0, 0]]);
        assert_eq!(rows("EVALSHA abc 1 k", Some(Value::Null), &[Value::Null]), [[1, 0, 1]]);
        let both = || Value::Array(vec![one(), one()]);
        assert_eq!(rows("MULTI, SADD a x, RPUSH b x, EXEC", Some(both()), &[both()]), [[1, 1, 0]]);

        for (commands, first, later) in [
            ("XADD s IDMP p 1 * f v", Some(id("1-0")), id("1-0")),
            ("XADD s IDMP p 1 * f v", None, id("1-0")),
            ("SET k v", Some(id("OK")), id("OK")),
            ("BLPOP q 0", None, id("a")),
            ("CLIENT SESSION, EVALSHA abc 1 k", Some(one()), one()),
            ("MULTI, XSETTLE s g GUARD DONE RECEIPTS 1 r, INCR n, EXEC", Some(both()), both()),
        ] {
            assert!(rows(commands, first, &[later]).is_empty(), "{commands}");
        }
    }
}
