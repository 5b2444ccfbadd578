//! Forwarded requests and their answers as bytes. The first byte is the version; numbers of variants are permanent.

use super::recovery::Tracking;
use super::{Forwarder, Tried, Wait, Work};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_command::reply::is_long;
use weir_env::time::Instant;
use weir_env::{in_place, in_place_if_large};
use weir_script::{Call, Reach};
use weir_shard::ReplyCodec;
use weir_shard::{Answer, Unblock};
use weir_stream::{Command, Condition, Database, Entries, EntryId, Op, Query, Refusal, Reply, Slot};

const VERSION: u8 = 1;

/// The error for a [`Job::Digest`] that the leader does not know. Nothing was done, and the caller sends the text.
pub(super) const UNKNOWN_SCRIPT: &str = "unknown script";

/// The form of a script's reply in a receipt.
pub(super) static REPLY_CODEC: ReplyCodec = ReplyCodec {
    encode: |reply| encode(&Value::from(reply)),
    decode: |bytes| decode::<Value>(bytes).ok().map(Reply::from),
};

/// Work for one shard, in order.
#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    shard: ShardId,
    jobs: Vec<Job>,
    /// Follows the other fields if present, which needs format level 4.
    #[serde(skip)]
    pub(super) tracking: Option<Tracking>,
}

#[derive(Serialize, Deserialize)]
enum Job {
    Write(Command, Option<Within>),
    Read(Query, Option<Within>),
    Replicas {
        index: u64,
        wanted: u64,
        ms: Option<u64>,
    },
    Unblock {
        waiter: u64,
        error: bool,
    },
    Script(Script),
    Exec(Exec),
    Function(Bytes, Script),
    /// From format level 4 on: a script, or the named function, with its database.
    InDatabase(Database, Option<Bytes>, Script),
    /// From format level 4 on: a script with its SHA-1 in place of its text.
    Digest(Option<Database>, Script),
}

/// A transaction with scripts in it.
#[derive(Serialize, Deserialize)]
struct Exec {
    watched: Vec<(Bytes, u64)>,
    steps: Vec<Step>,
    reach: Reach,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Op(Op),
    Script(Script),
    Function(Bytes, Script),
    /// This and the next need format level 4.
    InDatabase(Database, Option<Bytes>, Script),
    Check(Vec<Condition>),
}

/// A script, or the library of a function, with the name of its user, whose rights are looked up where it runs.
#[derive(Serialize, Deserialize)]
struct Script {
    text: Bytes,
    keys: Vec<Bytes>,
    args: Vec<Bytes>,
    read_only: bool,
    user: Bytes,
    reach: Reach,
}

/// How a reader waits. Clocks of nodes differ, so moments do not travel.
#[derive(Serialize, Deserialize)]
struct Within {
    /// From when it is sent; `None` is for ever.
    ms: Option<u64>,
    waiter: u64,
}

impl Request {
    /// `by_digest`: scripts are sent without their text.
    pub(super) fn of(shard: ShardId, work: &[Work], now: Instant, by_digest: bool) -> Request {
        let ms = |until: Option<Instant>| {
            until.map(|until| {
                u64::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX)
            })
        };
        let within = |wait: Wait| Within { ms: ms(wait.until), waiter: wait.waiter };
        let job = |work: &Work| match work {
            Work::Write(command, wait) => Job::Write(command.clone(), wait.map(within)),
            Work::Read(query, wait) => Job::Read(query.clone(), wait.map(within)),
            Work::Replicas { index, wanted, until } => {
                Job::Replicas { index: *index, wanted: *wanted as u64, ms: ms(*until) }
            }
            Work::Unblock { waiter, how } => Job::Unblock { waiter: *waiter, error: *how == Unblock::Error },
            Work::Script(Call::Script(job)) if by_digest && job.source.function.is_none() => {
                Job::Digest(job.database, Script { text: job.source.sha.clone().into(), ..Script::of(job) })
            }
            Work::Script(Call::Script(job)) => match (job.database, function_of(job)) {
                (Some(database), function) => Job::InDatabase(database, function, Script::of(job)),
                (None, Some(name)) => Job::Function(name, Script::of(job)),
                (None, None) => Job::Script(Script::of(job)),
            },
            Work::Script(Call::Exec(exec)) => {
                let step = |step: &weir_script::Step| match step {
                    weir_script::Step::Op(op) => Step::Op(op.clone()),
                    weir_script::Step::Script(job) => match (job.database, function_of(job)) {
                        (Some(database), function) => Step::InDatabase(database, function, Script::of(job)),
                        (None, Some(name)) => Step::Function(name, Script::of(job)),
                        (None, None) => Step::Script(Script::of(job)),
                    },
                    weir_script::Step::Check(conditions) => Step::Check(conditions.clone()),
                };
                let steps = exec.steps.iter().map(step).collect();
                Job::Exec(Exec { watched: exec.watched.clone(), steps, reach: exec.reach })
            }
        };
        Request { shard, jobs: work.iter().map(job).collect(), tracking: None }
    }

    pub(super) fn with_tracking(self, tracking: Option<Tracking>) -> Request {
        Request { tracking, ..self }
    }

    /// `full`: this node has no memory left.
    ///
    /// # Errors
    /// It names a user that is unknown here, or a script that makes no sense. Nothing was done.
    pub(super) fn into_work(
        self,
        now: Instant,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<(ShardId, Vec<Work>), String> {
        let until = |ms: Option<u64>| ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
        let wait = |within: Within| Wait { until: until(within.ms), waiter: within.waiter };
        let work = |job| -> Result<Work, String> {
            Ok(match job {
                Job::Script(script) => {
                    Work::Script(Call::Script(script.into_job(None, None, forwarder, full)?))
                }
                Job::Digest(database, script) => {
                    let known =
                        forwarder.scripts.find(&script.text, &forwarder.router.topology.map().scripts);
                    let job = script.with_source(known.ok_or(UNKNOWN_SCRIPT)?, database, forwarder, full)?;
                    Work::Script(Call::Script(job))
                }
                Job::Function(name, library) => {
                    Work::Script(Call::Script(library.into_job(None, Some(&name), forwarder, full)?))
                }
                Job::InDatabase(database, name, script) => Work::Script(Call::Script(script.into_job(
                    Some(database),
                    name.as_ref(),
                    forwarder,
                    full,
                )?)),
                Job::Exec(exec) => {
                    let step =
                        |step| {
                            Ok::<_, String>(match step {
                                Step::Op(op) => weir_script::Step::Op(op),
                                Step::Check(conditions) => weir_script::Step::Check(conditions),
                                Step::InDatabase(database, name, script) => weir_script::Step::Script(
                                    script.into_job(Some(database), name.as_ref(), forwarder, full)?,
                                ),
                                Step::Script(script) => {
                                    weir_script::Step::Script(script.into_job(None, None, forwarder, full)?)
                                }
                                Step::Function(name, library) => weir_script::Step::Script(
                                    library.into_job(None, Some(&name), forwarder, full)?,
                                ),
                            })
                        };
                    let steps = exec.steps.into_iter().map(step).collect::<Result<_, _>>()?;
                    let exec = weir_script::Exec { watched: exec.watched, steps, reach: exec.reach };
                    Work::Script(Call::Exec(Arc::new(exec)))
                }
                Job::Write(command, within) => Work::Write(command, within.map(wait)),
                Job::Read(query, within) => Work::Read(query, within.map(wait)),
                Job::Replicas { index, wanted, ms } => {
                    Work::Replicas { index, wanted: wanted as usize, until: until(ms) }
                }
                Job::Unblock { waiter, error } => {
                    let how = if error { Unblock::Error } else { Unblock::Timeout };
                    Work::Unblock { waiter, how }
                }
            })
        };
        Ok((self.shard, self.jobs.into_iter().map(work).collect::<Result<_, _>>()?))
    }

    pub(super) fn encode(&self) -> Bytes {
        self.tracking.map_or_else(|| encode(self), |tracking| encode(&(self, tracking)))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Request, String> {
        let (request, rest) = decode_start(bytes)?;
        let tracking = (!rest.is_empty()).then(|| postcard::from_bytes(rest).map_err(malformed));
        Ok(Request { tracking: tracking.transpose()?, ..request })
    }
}

fn function_of(job: &weir_script::Job) -> Option<Bytes> {
    job.source.function.clone().map(Bytes::from)
}

impl Script {
    fn of(job: &weir_script::Job) -> Script {
        Script {
            text: job.source.text.clone(),
            keys: job.keys.clone(),
            args: job.args.clone(),
            read_only: job.read_only || job.source.no_writes,
            user: job.user.name.clone(),
            reach: job.reach,
        }
    }

    fn into_job(
        self,
        database: Option<Database>,
        function: Option<&Bytes>,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<Arc<weir_script::Job>, String> {
        let map = forwarder.router.topology.map();
        let source = match function {
            None => forwarder.scripts.remember(&self.text, &map.scripts)?,
            // This node may know another version of the library.
            Some(name) => match forwarder.scripts.function(name, &map.functions) {
                Some(known) if known.text == self.text => known,
                _ => {
                    let name = String::from_utf8_lossy(name).into_owned();
                    Arc::new(weir_script::Source::function(self.text.clone(), name, self.read_only))
                }
            },
        };
        self.with_source(source, database, forwarder, full)
    }

    fn with_source(
        self,
        source: Arc<weir_script::Source>,
        database: Option<Database>,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<Arc<weir_script::Job>, String> {
        Ok(Arc::new(weir_script::Job {
            source,
            keys: self.keys,
            args: self.args,
            read_only: self.read_only,
            user: forwarder.acl.get(&self.user).ok_or("the user is gone")?,
            reach: self.reach,
            out_of_memory: full,
            database,
        }))
    }
}

/// The end of one piece of work on its way between nodes.
#[derive(Serialize, Deserialize)]
pub(super) enum Told {
    Reply { reply: Value, index: u64 },
    Moved,
    Busy,
    Unknown,
    OutOfSpace,
    TooLarge,
    NotLed,
    Resume(Box<Query>),
}

/// A reply on its way between nodes.
#[derive(Serialize, Deserialize)]
pub(crate) enum Value {
    None,
    Ok,
    Simple(String),
    Int(i64),
    Bulk(Bytes),
    Id(EntryId),
    NilBulk,
    NilArray,
    Array(Vec<Value>),
    Map(Vec<(Value, Value)>),
    Entries(Entries),
    Streams(Vec<(Bytes, Entries)>),
    NotOwned(u16),
    Error(String),
    Set(Vec<Value>),
    Double(f64),
    Pairs(Vec<(Value, Value)>),
    Number(String),
    DoubleText(f64),
    Bool(bool),
    BigNumber(Bytes),
    Verbatim(Bytes, Bytes),
    /// The status reply of a script. Needs format level 4.
    Line(Bytes),
}

impl Told {
    pub(super) fn encode(all: Vec<Tried>) -> Bytes {
        let long = all
            .iter()
            .any(|tried| matches!(tried, Tried::Answered(Answer::Reply { reply, .. }) if is_long(reply)));
        let work = || encode(&all.into_iter().map(Told::from).collect::<Vec<_>>());
        if long { in_place(work) } else { work() }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Vec<Told>, String> {
        decode(bytes)
    }
}

impl From<Tried> for Told {
    fn from(tried: Tried) -> Told {
        match tried {
            Tried::NotReached => Told::NotLed,
            Tried::Moved | Tried::Answered(Answer::Moved | Answer::Later(_) | Answer::Returned(_)) => {
                Told::Moved
            }
            Tried::Answered(Answer::Reply { reply, index }) => Told::Reply { reply: reply.into(), index },
            Tried::Answered(Answer::Busy) => Told::Busy,
            Tried::Answered(Answer::Unknown) => Told::Unknown,
            Tried::Answered(Answer::OutOfSpace) => Told::OutOfSpace,
            Tried::Answered(Answer::TooLarge) => Told::TooLarge,
            Tried::Answered(Answer::Resume(query)) => Told::Resume(query),
        }
    }
}

impl From<Told> for Tried {
    fn from(told: Told) -> Tried {
        Tried::Answered(match told {
            Told::NotLed => return Tried::NotReached,
            Told::Moved => return Tried::Moved,
            Told::Reply { reply, index } => Answer::Reply { reply: reply.into(), index },
            Told::Busy => Answer::Busy,
            Told::Unknown => Answer::Unknown,
            Told::OutOfSpace => Answer::OutOfSpace,
            Told::TooLarge => Answer::TooLarge,
            Told::Resume(query) => Answer::Resume(query),
        })
    }
}

impl From<Reply> for Value {
    fn from(reply: Reply) -> Value {
        let all = |replies: Vec<Reply>| replies.into_iter().map(Value::from).collect();
        match reply {
            Reply::None => Value::None,
            Reply::Ok => Value::Ok,
            Reply::Simple(text) => Value::Simple(text.to_owned()),
            Reply::Int(n) => Value::Int(n),
            Reply::Bulk(bytes) => Value::Bulk(bytes),
            Reply::Dump(dump) => Value::Bulk(dump.payload().into()),
            Reply::Lcs(strings) => strings.reply().into(),
            Reply::Id(id) => Value::Id(id),
            Reply::NilBulk => Value::NilBulk,
            Reply::NilArray => Value::NilArray,
            Reply::Array(items) => Value::Array(all(items)),
            // No shard answers these: they are a connection's own.
            Reply::Push(items) | Reply::Many(items) => Value::Array(all(items)),
            Reply::Line(text) => Value::Line(text),
            Reply::Set(items) => Value::Set(all(items)),
            Reply::Double(number) => Value::Double(number),
            Reply::DoubleText(number) => Value::DoubleText(number),
            Reply::Number(text) => Value::Number(text),
            Reply::Bool(yes) => Value::Bool(yes),
            Reply::BigNumber(digits) => Value::BigNumber(digits),
            Reply::Verbatim(format, text) => Value::Verbatim(format, text),
            Reply::Map(pairs) => Value::Map(pairs.into_iter().map(|(k, v)| (k.into(), v.into())).collect()),
            Reply::Pairs(pairs) => {
                Value::Pairs(pairs.into_iter().map(|(left, right)| (left.into(), right.into())).collect())
            }
            Reply::Entries(entries) => Value::Entries(entries),
            Reply::Streams(streams) => Value::Streams(streams),
            Reply::Error(Refusal::NotOwned(slot)) => Value::NotOwned(slot.0),
            Reply::Error(Refusal::Text(text)) => Value::Error(text),
        }
    }
}

impl From<Value> for Reply {
    fn from(value: Value) -> Reply {
        let all = |values: Vec<Value>| values.into_iter().map(Reply::from).collect();
        match value {
            Value::None => Reply::None,
            Value::Ok => Reply::Ok,
            Value::Simple(text) => Reply::Simple(kept(text)),
            Value::Int(n) => Reply::Int(n),
            Value::Bulk(bytes) => Reply::Bulk(bytes),
            Value::Line(text) => Reply::Line(text),
            Value::Id(id) => Reply::Id(id),
            Value::NilBulk => Reply::NilBulk,
            Value::NilArray => Reply::NilArray,
            Value::Array(items) => Reply::Array(all(items)),
            Value::Set(items) => Reply::Set(all(items)),
            Value::Double(number) => Reply::Double(number),
            Value::DoubleText(number) => Reply::DoubleText(number),
            Value::Number(text) => Reply::Number(text),
            Value::Bool(yes) => Reply::Bool(yes),
            Value::BigNumber(digits) => Reply::BigNumber(digits),
            Value::Verbatim(format, text) => Reply::Verbatim(format, text),
            Value::Map(pairs) => Reply::Map(pairs.into_iter().map(|(k, v)| (k.into(), v.into())).collect()),
            Value::Pairs(pairs) => {
                Reply::Pairs(pairs.into_iter().map(|(left, right)| (left.into(), right.into())).collect())
            }
            Value::Entries(entries) => Reply::Entries(entries),
            Value::Streams(streams) => Reply::Streams(streams),
            Value::NotOwned(slot) => Reply::Error(Refusal::NotOwned(Slot(slot))),
            Value::Error(text) => Reply::Error(Refusal::Text(text)),
        }
    }
}

/// Replaces the status replies of scripts with the nearest form that nodes below format level 4 can read.
pub(super) fn replace_lines(reply: &mut Reply) {
    match reply {
        Reply::Line(text) if text == "OK" => *reply = Reply::Ok,
        Reply::Line(text) => *reply = Reply::Bulk(std::mem::take(text)),
        Reply::Array(items) | Reply::Set(items) => items.iter_mut().for_each(replace_lines),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            pairs.iter_mut().flat_map(|(left, right)| [left, right]).for_each(replace_lines);
        }
        _ => {}
    }
}

/// Simple strings are the few fixed words that the state machine says; each is kept once.
fn kept(text: String) -> &'static str {
    static KEPT: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut kept = KEPT.lock();
    match kept.get(text.as_str()) {
        Some(known) => known,
        None => {
            let text: &'static str = text.leak();
            kept.insert(text);
            text
        }
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    // Measured first: a vector that grows would copy a large value again and reserve twice its size.
    let encoded =
        postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).and_then(|len| {
            in_place_if_large(len, || {
                let mut bytes = vec![0; 1 + len];
                bytes[0] = VERSION;
                postcard::to_slice(value, &mut bytes[1..])?;
                Ok(bytes)
            })
        });
    match encoded {
        Ok(bytes) => bytes.into(),
        Err(e) => unreachable!("plain data always encodes: {e}"),
    }
}

pub(crate) fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, String> {
    decode_start(bytes).map(|(value, _)| value)
}

fn malformed(error: postcard::Error) -> String {
    format!("cannot decode forwarded commands: {error}")
}

/// Also returns the bytes after the value.
fn decode_start<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    match bytes.split_first() {
        Some((&VERSION, body)) => {
            in_place_if_large(body.len(), || postcard::take_from_bytes(body)).map_err(malformed)
        }
        Some((other, _)) => Err(format!("forwarded request has version {other}, this build reads {VERSION}")),
        None => Err("forwarded request is empty".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_nodes_get_no_status_lines() {
        let nested = |first, second| Reply::Array(vec![Reply::Map(vec![(first, Reply::Set(vec![second]))])]);
        let mut reply = nested(Reply::Line("OK".into()), Reply::Line("fine".into()));
        replace_lines(&mut reply);
        assert_eq!(reply, nested(Reply::Ok, Reply::Bulk("fine".into())));
    }

    #[test]
    fn every_kind_of_answer_reads_back() {
        let mut entries = Entries::new();
        entries.push(EntryId::new(1, 2), [&b"f"[..], b"v"].into_iter());
        entries.push_gone(EntryId::new(3, 4));
        let replies = vec![
            Reply::Ok,
            Reply::Simple("QUEUED"),
            Reply::Line("PONG".into()),
            Reply::Int(-3),
            Reply::Bulk(Bytes::from_static(b"\0x")),
            Reply::Id(EntryId::new(5, 6)),
            Reply::NilBulk,
            Reply::NilArray,
            Reply::Map(vec![(
                Reply::Int(1),
                Reply::Set(vec![Reply::Double(0.5), Reply::Number("0.1".into())]),
            )]),
            Reply::Pairs(vec![(Reply::DoubleText(1.5), Reply::Double(f64::INFINITY))]),
            Reply::Entries(entries.clone()),
            Reply::Streams(vec![(Bytes::from_static(b"k"), entries)]),
            Reply::Error(Refusal::Text("ERR x".into())),
            Reply::Error(Refusal::NotOwned(Slot(7))),
        ];
        let told = Told::encode(vec![
            Tried::Answered(Answer::Reply { reply: Reply::Array(replies.clone()), index: 9 }),
            Tried::Answered(Answer::Busy),
            Tried::NotReached,
        ]);
        let mut back: Vec<Tried> = Told::decode(&told).unwrap().into_iter().map(Tried::from).collect();
        assert!(matches!(back.pop(), Some(Tried::NotReached)));
        assert!(matches!(back.pop(), Some(Tried::Answered(Answer::Busy))));
        let Some(Tried::Answered(Answer::Reply { reply, index: 9 })) = back.pop() else { panic!() };
        assert_eq!(reply, Reply::Array(replies));
        assert!(decode::<u8>(&[9, 0]).unwrap_err().contains("version 9"));
    }
}
