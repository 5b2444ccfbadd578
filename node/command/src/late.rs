//! Argument errors that Redis reports only after it has looked up the key.
//!
//! For example, `XDEL key not-an-id` replies 0 if the key is missing, `WRONGTYPE` if it is not a stream, and an ID error
//! only otherwise. Weir parses before it reads any state. To give the same replies, the caller passes a parse error to
//! [`Late::of`], runs the query that it returns, and gets the reply from [`Late::answer`].

use crate::errors::{Refused, error};
use crate::parse::dump::restore_options;
use crate::parse::groups::are_too_many;
use crate::parse::is;
use bytes::Bytes;
use weir_stream::{
    Cause, CommonPart, EntryId, HashQuery, ListQuery, Query, ReadId, Refusal, Reply, SortedSetQuery,
};

/// An argument error that is reported only if the key passes a check.
#[derive(Debug)]
pub struct Late {
    /// Reads the key or consumer group. Pass its reply to [`Late::answer`].
    pub query: Query,
    refused: Refused,
    expect: Expect,
}

/// What the query must find for the argument error to be reported.
#[derive(Debug)]
enum Expect {
    /// No key. Otherwise the reply is `BUSYKEY`.
    NoKey,
    /// A stream, or no key.
    StreamOrNoKey,
    /// A stream. Holds the reply for a missing key.
    Stream(Reply),
    /// A list. Holds the reply for a missing key.
    List(Reply),
    /// A collection of this type. A missing key gives an empty scan.
    Collection(&'static str),
    /// A key. A missing key gives nil.
    Key,
    /// A string. A missing key gives 0.
    String,
    /// A consumer group. A missing key gives XGROUP's own error.
    Group,
    /// Any reply but an error.
    NoError,
}

impl Late {
    /// Returns the check that precedes the parse error `refused`, or `None` if the error is reported at once.
    pub fn of(name: &str, args: &[Bytes], refused: &Refused) -> Option<Late> {
        let no_such_key = || Reply::from(Cause::NoSuchKey);
        let has_cursor = || weir_stream::parse_u64(&args[2]).is_ok();
        let type_of = |at: usize| Query::Type { key: args[at].clone() };
        let late_create = || is_valid_but_for(args, [4]) || are_too_many(args, true);
        let (query, expect) = match name {
            "xdel" => (type_of(1), Expect::Stream(Reply::Int(0))),
            // Redis does not parse the IDs if the key is missing.
            "xdelex" if let Some(count) = count_with_bad_id(args) => {
                (type_of(1), Expect::Stream(Reply::Array(vec![Reply::Int(-1); count])))
            }
            "xdelex" | "xackdel" => (type_of(1), Expect::StreamOrNoKey),
            "incrbyfloat" => (Query::Get { key: args[1].clone() }, Expect::NoError),
            "lcs" => {
                let keys = (args[1].clone(), args[2].clone());
                (Query::Lcs { keys, want: CommonPart::Length }, Expect::NoError)
            }
            "delex" if args.len() == 4 => (Query::Get { key: args[1].clone() }, Expect::String),
            "lset" | "lindex" => {
                let missing = if name == "lset" { no_such_key() } else { Reply::NilBulk };
                (Query::List { key: args[1].clone(), query: ListQuery::Length }, Expect::List(missing))
            }
            "xcfgset" => (type_of(1), Expect::Stream(no_such_key())),
            "xinfo|stream" => (type_of(2), Expect::Stream(no_such_key())),
            // Redis checks the options, then the key, then the payload.
            "restore" if restore_options(args).is_ok_and(|options| !options.replace) => {
                (Query::Exists { keys: vec![args[1].clone()] }, Expect::NoKey)
            }
            "object|freq" | "object|idletime" => (Query::RefCount { key: args[2].clone() }, Expect::Key),
            "xgroup|create" if late_create() && args[5..].iter().any(|arg| is(arg, "MKSTREAM")) => {
                (type_of(2), Expect::StreamOrNoKey)
            }
            "xgroup|create" if late_create() => (type_of(2), Expect::Stream(error(XGROUP_WITHOUT_KEY))),
            "xgroup|setid" if is_valid_but_for(args, [4]) || are_too_many(args, false) => {
                (Query::XinfoConsumers { key: args[2].clone(), group: args[3].clone() }, Expect::Group)
            }
            "sscan" if has_cursor() => (type_of(1), Expect::Collection("set")),
            "zscan" if has_cursor() => (type_of(1), Expect::Collection("zset")),
            "hscan" if has_cursor() => (type_of(1), Expect::Collection("hash")),
            // HSETEX is absent because it parses its arguments first.
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "httl" | "hpttl"
            | "hexpiretime" | "hpexpiretime" | "hgetdel" | "hgetex" => {
                (Query::Hash { key: args[1].clone(), query: HashQuery::Count }, Expect::NoError)
            }
            "himport|set" => (Query::Hash { key: args[2].clone(), query: HashQuery::Count }, Expect::NoError),
            "getex" if is_valid_but_for(args, (3..args.len()).step_by(2)) => {
                (Query::Get { key: args[1].clone() }, Expect::Key)
            }
            // Redis checks the types of the keys before the options.
            "zunion" | "zinter" | "zdiff" | "zintercard" => of_sorted_sets(counted_keys(&args[1..])?),
            "zunionstore" | "zinterstore" | "zdiffstore" => of_sorted_sets(counted_keys(&args[2..])?),
            "xclaim" | "xnack" => {
                let (key, group) = (args[1].clone(), args[2].clone());
                (Query::Xpending { key, group, range: None }, Expect::NoError)
            }
            "xread" => (xread_until_bad_id(args)?, Expect::NoError),
            "xreadgroup" => (groups_until_bad_id(args)?, Expect::NoError),
            _ => return None,
        };
        Some(Late { query, refused: refused.clone(), expect })
    }

    /// The error in the arguments, whatever the key holds.
    #[doc(hidden)]
    pub fn argument_error(&self) -> Refusal {
        Refusal::Text(self.refused.0.to_string())
    }

    /// Returns the client's reply, given the reply to [`Late::query`].
    pub fn answer(self, found: Reply) -> Reply {
        match (self.expect, found) {
            (Expect::NoKey, Reply::Int(1..)) => error("BUSYKEY Target key name already exists."),
            (Expect::Stream(missing), Reply::Simple("none")) => missing,
            (Expect::List(missing), Reply::Int(0)) => missing,
            (Expect::Collection(_), Reply::Simple("none")) => {
                Reply::Array(vec![Reply::Bulk(Bytes::from_static(b"0")), Reply::Array(Vec::new())])
            }
            (Expect::Collection(wanted), Reply::Simple(kind)) if kind != wanted => Cause::WrongType.into(),
            (Expect::Key, Reply::NilBulk) => Reply::NilBulk,
            (Expect::String, Reply::NilBulk) => Reply::Int(0),
            (Expect::String, Reply::Error(_)) => {
                error("ERR Key should be of string type if conditions are specified")
            }
            (Expect::Stream(_) | Expect::StreamOrNoKey, Reply::Simple(kind))
                if !matches!(kind, "none" | "stream") =>
            {
                Cause::WrongType.into()
            }
            (Expect::Group, Reply::Error(Refusal::Known(Cause::NoSuchKey))) => error(XGROUP_WITHOUT_KEY),
            (_, Reply::Error(other)) => Reply::Error(other),
            _ => self.refused.into(),
        }
    }
}

/// Whether the only fault of a call lies in the ids or numbers at `positions`: it parses with valid ones there.
fn is_valid_but_for(args: &[Bytes], positions: impl IntoIterator<Item = usize>) -> bool {
    let mut args = args.to_vec();
    for at in positions {
        let Some(arg) = args.get_mut(at) else { return false };
        *arg = Bytes::from_static(b"1");
    }
    crate::table::parse(&args).is_ok()
}

/// The keys and ids of an XREAD or XREADGROUP whose only fault is an id.
fn streams_with_bad_id(args: &[Bytes]) -> Option<(&[Bytes], &[Bytes])> {
    let mut at = 1;
    while !is(args.get(at)?, "STREAMS") {
        // A group or consumer may have that name.
        at += if is(&args[at], "GROUP") { 3 } else { 1 };
    }
    let (keys, ids) = args[at + 1..].split_at((args.len() - at - 1) / 2);
    is_valid_but_for(args, args.len() - ids.len()..args.len()).then_some((keys, ids))
}

/// The number of ids of an XDELEX whose only fault is an id.
fn count_with_bad_id(args: &[Bytes]) -> Option<usize> {
    let at = args.iter().skip(2).position(|arg| is(arg, "IDS"))? + 3;
    let count = usize::try_from(weir_resp::parse_i64(args.get(at)?)?).ok()?;
    is_valid_but_for(args, (at + 1..).take(count)).then_some(count)
}

/// Checks the keys of an XREAD up to the first invalid ID. Redis checks each key before it parses its ID.
fn xread_until_bad_id(args: &[Bytes]) -> Option<Query> {
    let (keys, ids) = streams_with_bad_id(args)?;
    let fits = |id: &Bytes| matches!(&id[..], b"$" | b"+") || crate::parse::id(id).is_ok();
    let bad = ids.iter().position(|id| !fits(id))?;
    let after_all = ReadId::After(EntryId::MAX);
    let keys = keys[..=bad].iter().map(|key| (key.clone(), after_all)).collect();
    Some(Query::Xread { keys, count: None })
}

/// Checks the keys and the group of an XREADGROUP up to the first invalid ID.
fn groups_until_bad_id(args: &[Bytes]) -> Option<Query> {
    let group = args.get(args.iter().position(|arg| is(arg, "GROUP"))? + 1)?;
    let (keys, ids) = streams_with_bad_id(args)?;
    let bad = ids.iter().position(|id| id != ">" && crate::parse::id(id).is_err())?;
    Some(Query::HaveGroup { keys: keys[..=bad].to_vec(), group: group.clone() })
}

/// The keys of `numkeys key [key ...]`, if all are present.
fn counted_keys(args: &[Bytes]) -> Option<Vec<Bytes>> {
    let count = usize::try_from(weir_resp::parse_i64(&args[0])?).ok().filter(|count| *count > 0)?;
    Some(args[1..].get(..count)?.to_vec())
}

/// Finds out whether all keys hold sets or sorted sets.
fn of_sorted_sets(keys: Vec<Bytes>) -> (Query, Expect) {
    let query = SortedSetQuery::IntersectionLength { limit: 1 };
    (Query::SortedSets { keys, query }, Expect::NoError)
}

const XGROUP_WITHOUT_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                                  want to use the MKSTREAM option to create an empty stream automatically.";
