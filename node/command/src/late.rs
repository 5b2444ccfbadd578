//! Refusals that come after a look at the key.
//!
//! Redis reads many arguments only once it knows that the key is there, of the right type and with the group, so a
//! malformed one is answered as if it were right where they are not.

use crate::errors::Refused;
use crate::parse::dump::restore_options;
use crate::parse::groups::are_too_many;
use crate::parse::is;
use bytes::Bytes;
use weir_stream::{
    Cause, CommonPart, EntryId, HashQuery, ListQuery, Query, ReadId, Refusal, Reply, SortedSetQuery,
};

/// A command that makes no sense, and what to look at before that is said.
#[derive(Debug)]
pub struct Late {
    /// Finds out whether the key, or the group, is there.
    pub query: Query,
    refused: Refused,
    look: Look,
}

/// What the look may find that is said instead.
#[derive(Debug)]
enum Look {
    /// The key must not be there.
    Taken,
    /// A key that is there must hold a stream.
    Type,
    /// There must be a stream; else this is the answer.
    Stream(Reply),
    /// There must be a list; else this is the answer.
    List(Reply),
    /// There must be a value of this type; else nothing was found in it.
    Scan(&'static str),
    /// There must be a key of any type; else the answer is nil.
    Key,
    /// There must be a key, else the answer is 0, and a string.
    Condition,
    /// There must be a group, in the words of XGROUP.
    Group,
    /// Any refusal of the look.
    Refusal,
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

impl Late {
    /// What has to be looked at before `args` are refused; `None`: nothing.
    pub fn of(name: &str, args: &[Bytes], refused: &Refused) -> Option<Late> {
        let no_such_key = || Reply::from(Cause::NoSuchKey);
        let has_cursor = || weir_stream::parse_u64(&args[2]).is_ok();
        let type_of = |at: usize| Query::Type { key: args[at].clone() };
        let late_create = || is_valid_but_for(args, [4]) || are_too_many(args, true);
        let (query, look) = match name {
            "xdel" => (type_of(1), Look::Stream(Reply::Int(0))),
            // The ids of a key that is not there are never read.
            "xdelex" if let Some(count) = count_with_bad_id(args) => {
                (type_of(1), Look::Stream(Reply::Array(vec![Reply::Int(-1); count])))
            }
            "xdelex" | "xackdel" => (type_of(1), Look::Type),
            "incrbyfloat" => (Query::Get { key: args[1].clone() }, Look::Refusal),
            "lcs" => {
                let keys = (args[1].clone(), args[2].clone());
                (Query::Lcs { keys, want: CommonPart::Length }, Look::Refusal)
            }
            "delex" if args.len() == 4 => (Query::Get { key: args[1].clone() }, Look::Condition),
            "lset" | "lindex" => {
                let missing = if name == "lset" { no_such_key() } else { Reply::NilBulk };
                (Query::List { key: args[1].clone(), query: ListQuery::Length }, Look::List(missing))
            }
            "xcfgset" => (type_of(1), Look::Stream(no_such_key())),
            "xinfo|stream" => (type_of(2), Look::Stream(no_such_key())),
            // Options come before the key, what is to be restored comes after it.
            "restore" if restore_options(args).is_ok_and(|options| !options.replace) => {
                (Query::Exists { keys: vec![args[1].clone()] }, Look::Taken)
            }
            "object|freq" | "object|idletime" => (Query::RefCount { key: args[2].clone() }, Look::Key),
            "xgroup|create" if late_create() && args[5..].iter().any(|arg| is(arg, "MKSTREAM")) => {
                (type_of(2), Look::Type)
            }
            "xgroup|create" if late_create() => {
                (type_of(2), Look::Stream(Reply::Error(Refusal::Text(XGROUP_WITHOUT_KEY.to_owned()))))
            }
            "xgroup|setid" if is_valid_but_for(args, [4]) || are_too_many(args, false) => {
                (Query::XinfoConsumers { key: args[2].clone(), group: args[3].clone() }, Look::Group)
            }
            "sscan" if has_cursor() => (type_of(1), Look::Scan("set")),
            "zscan" if has_cursor() => (type_of(1), Look::Scan("zset")),
            "hscan" if has_cursor() => (type_of(1), Look::Scan("hash")),
            // HSETEX alone reads its arguments first.
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "httl" | "hpttl"
            | "hexpiretime" | "hpexpiretime" | "hgetdel" | "hgetex" => {
                (Query::Hash { key: args[1].clone(), query: HashQuery::Count }, Look::Refusal)
            }
            "himport|set" => (Query::Hash { key: args[2].clone(), query: HashQuery::Count }, Look::Refusal),
            "getex" if is_valid_but_for(args, (3..args.len()).step_by(2)) => {
                (Query::Get { key: args[1].clone() }, Look::Key)
            }
            // What keys hold comes before the options behind them.
            "zunion" | "zinter" | "zdiff" | "zintercard" => of_sorted_sets(counted_keys(&args[1..])?),
            "zunionstore" | "zinterstore" | "zdiffstore" => of_sorted_sets(counted_keys(&args[2..])?),
            "xclaim" | "xnack" => {
                let (key, group) = (args[1].clone(), args[2].clone());
                (Query::Xpending { key, group, range: None }, Look::Refusal)
            }
            // Keys are looked at one after another, each before its id is read.
            "xread" => {
                let (keys, ids) = streams_with_bad_id(args)?;
                let fits = |id: &Bytes| matches!(&id[..], b"$" | b"+") || crate::parse::id(id).is_ok();
                let bad = ids.iter().position(|id| !fits(id))?;
                let behind_all = ReadId::After(EntryId::MAX);
                let keys = keys[..=bad].iter().map(|key| (key.clone(), behind_all)).collect();
                (Query::Xread { keys, count: None }, Look::Refusal)
            }
            "xreadgroup" => {
                let group = args.get(args.iter().position(|arg| is(arg, "GROUP"))? + 1)?;
                let (keys, ids) = streams_with_bad_id(args)?;
                let bad = ids.iter().position(|id| id != ">" && crate::parse::id(id).is_err())?;
                let (keys, group) = (keys[..=bad].to_vec(), group.clone());
                (Query::HaveGroup { keys, group }, Look::Refusal)
            }
            _ => return None,
        };
        Some(Late { query, refused: refused.clone(), look })
    }

    /// The answer, once the look has been answered.
    pub fn answer(self, found: Reply) -> Reply {
        match (self.look, found) {
            (Look::Taken, Reply::Int(1..)) => {
                Reply::Error(Refusal::Text("BUSYKEY Target key name already exists.".to_owned()))
            }
            (Look::Stream(missing), Reply::Simple("none")) => missing,
            (Look::List(missing), Reply::Int(0)) => missing,
            (Look::Scan(_), Reply::Simple("none")) => {
                Reply::Array(vec![Reply::Bulk(Bytes::from_static(b"0")), Reply::Array(Vec::new())])
            }
            (Look::Scan(wanted), Reply::Simple(kind)) if kind != wanted => Cause::WrongType.into(),
            (Look::Key, Reply::NilBulk) => Reply::NilBulk,
            (Look::Condition, Reply::NilBulk) => Reply::Int(0),
            (Look::Condition, Reply::Error(_)) => Reply::Error(Refusal::Text(
                "ERR Key should be of string type if conditions are specified".to_owned(),
            )),
            (Look::Stream(_) | Look::Type, Reply::Simple(kind)) if !matches!(kind, "none" | "stream") => {
                Cause::WrongType.into()
            }
            (Look::Group, Reply::Error(Refusal::Known(Cause::NoSuchKey))) => {
                Reply::Error(Refusal::Text(XGROUP_WITHOUT_KEY.to_owned()))
            }
            (_, Reply::Error(other)) => Reply::Error(other),
            _ => self.refused.into(),
        }
    }
}

/// The keys behind their number, if there are so many.
fn counted_keys(args: &[Bytes]) -> Option<Vec<Bytes>> {
    let count = usize::try_from(weir_resp::parse_i64(&args[0])?).ok().filter(|count| *count > 0)?;
    Some(args[1..].get(..count)?.to_vec())
}

/// Finds out whether all keys hold sets or sorted sets.
fn of_sorted_sets(keys: Vec<Bytes>) -> (Query, Look) {
    let query = SortedSetQuery::IntersectionLength { limit: 1 };
    (Query::SortedSets { keys, query }, Look::Refusal)
}

const XGROUP_WITHOUT_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                                  want to use the MKSTREAM option to create an empty stream automatically.";
