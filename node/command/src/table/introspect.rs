//! `COMMAND` and its subcommands, whose replies are built from the command table.

use super::{FLAG_NAMES, KeyUse, Keys, PUBSUB, Row};
use crate::errors::Refused;
use crate::parse::{Parsed, SYNTAX, is};
use crate::request::Request;
use crate::{facts, syntax, table};
use bytes::Bytes;
use weir_stream::{Reply, glob};

/// The maximum number of names in one COMMAND INFO or COMMAND DOCS, because each adds kilobytes to the reply. It is
/// several times the size of the command table.
const NAMES_MAX: usize = 2048;

fn too_many_names() -> Reply {
    crate::errors::error(format!("ERR reply too large: name at most {NAMES_MAX} commands"))
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))
}

fn words(words: impl IntoIterator<Item = &'static str>) -> Reply {
    Reply::Set(words.into_iter().map(Reply::Simple).collect())
}

/// COMMAND.
pub fn all() -> Reply {
    Reply::Array(table::rows().iter().map(|row| describe(row)).collect())
}

/// COMMAND COUNT.
pub fn count() -> Reply {
    Reply::Int(table::rows().len() as i64)
}

/// COMMAND INFO; no name means all.
pub fn info(names: &[Bytes]) -> Reply {
    if names.is_empty() {
        return all();
    }
    if names.len() > NAMES_MAX {
        return too_many_names();
    }
    Reply::Array(names.iter().map(|name| table::find_full(name).map_or(Reply::NilBulk, describe)).collect())
}

/// COMMAND LIST.
pub(super) fn list(args: &[Bytes]) -> Parsed<Reply> {
    let names = |keep: &dyn Fn(&Row) -> bool| {
        let mut names = Vec::new();
        for row in table::rows() {
            names.extend(
                std::iter::once(*row)
                    .chain(row.subs.iter())
                    .filter(|row| keep(row))
                    .map(|row| bulk(row.name)),
            );
        }
        Reply::Array(names)
    };
    match args {
        [] => Ok(names(&|_| true)),
        [filter, by, what] if is(filter, "FILTERBY") => match by {
            _ if is(by, "MODULE") => Ok(Reply::Array(Vec::new())),
            _ if is(by, "ACLCAT") => {
                Ok(names(&|row| row.categories().iter().any(|category| is(what, &category[1..]))))
            }
            _ if is(by, "PATTERN") => Ok(names(&|row| glob::fits(what, row.name.as_bytes()))),
            _ => Err(Refused::from(SYNTAX)),
        },
        _ => Err(Refused::from(SYNTAX)),
    }
}

/// COMMAND GETKEYS and GETKEYSANDFLAGS.
pub(super) fn get_keys(args: &[Bytes], with_flags: bool) -> Parsed<Reply> {
    let invalid = || Refused::from("ERR Invalid command specified");
    let mut row = table::find(&args[0]).ok_or_else(invalid)?;
    if !row.subs.is_empty() && args.len() > 1 {
        row = table::find_sub(row, &args[1]).ok_or_else(invalid)?;
    }
    if !row.has_keys() || row.is(PUBSUB) {
        return Err(Refused::from("ERR The command has no key arguments"));
    }
    if !row.arity_fits(args.len()) {
        return Err(Refused::from("ERR Invalid number of arguments specified for command"));
    }
    let keys: Vec<Reply> = row
        .key_positions(args)
        .enumerate()
        .map(|(ordinal, at)| {
            let key = Reply::Bulk(args[at].clone());
            if with_flags { Reply::Array(vec![key, words(flags_of_key(row, args, ordinal))]) } else { key }
        })
        .collect();
    if keys.is_empty() && row.group != "scripting" {
        return Err(Refused::from("ERR Invalid arguments specified for command"));
    }
    Ok(Reply::Array(keys))
}

/// COMMAND DOCS; no name means all. Unknown names are left out.
pub fn docs(names: &[Bytes]) -> Reply {
    if names.is_empty() {
        return Reply::Map(table::rows().iter().map(|row| (bulk(row.name), document(row))).collect());
    }
    if names.len() > NAMES_MAX {
        return too_many_names();
    }
    let found = names.iter().filter_map(|name| table::find_full(name));
    Reply::Map(found.map(|row| (bulk(row.name), document(row))).collect())
}

fn document(row: &'static Row) -> Reply {
    let mut map = vec![
        (bulk("summary"), bulk(row.summary)),
        (bulk("since"), bulk(row.since)),
        (bulk("group"), bulk(row.group)),
        (bulk("complexity"), bulk(row.complexity)),
    ];
    let arguments = syntax::arguments(row.syntax);
    if !arguments.is_empty() {
        map.push((bulk("arguments"), Reply::Array(arguments.iter().map(syntax::Argument::reply).collect())));
    }
    if !row.subs.is_empty() {
        let subs = row.subs.iter().map(|sub| (bulk(sub.name), document(sub))).collect();
        map.push((bulk("subcommands"), Reply::Map(subs)));
    }
    Reply::Map(map)
}

/// The ten fields of `COMMAND INFO`.
fn describe(row: &'static Row) -> Reply {
    let (first, last, step) = match row.keys {
        Keys::None | Keys::Streams | Keys::CountedPairs | Keys::Counted { target: false, .. } => (0, 0, 0),
        Keys::Counted { target: true, .. } | Keys::Sorted => (1, 1, 1),
        Keys::Policy => (2, 2, 1),
        Keys::Range { first, last, step } => (first as i64, last as i64, step as i64),
    };
    Reply::Array(vec![
        bulk(row.name),
        Reply::Int(i64::from(row.arity)),
        flags(row),
        Reply::Int(first),
        Reply::Int(last),
        Reply::Int(step),
        words(row.categories()),
        Reply::Set(tips(row).iter().map(|tip| bulk(tip)).collect()),
        Reply::Set(key_specifications(row)),
        match row.subs {
            [] => Reply::Set(Vec::new()),
            subs => Reply::Array(subs.iter().map(describe).collect()),
        },
    ])
}

/// The flags that Redis shows, or for Weir's own commands those of the table.
fn flags(row: &Row) -> Reply {
    match facts::of(row.name) {
        Some(fact) => words(fact.flags.iter().copied()),
        None => words(FLAG_NAMES.iter().filter(|(flag, _)| row.is(*flag)).map(|(_, name)| *name)),
    }
}

/// The command tips: which nodes a cluster client should send the command to, and how to combine their replies.
fn tips(row: &Row) -> &'static [&'static str] {
    // Users are cluster-wide in Weir, so a client can send an ACL command to any one node.
    let fact = facts::of(row.name).filter(|_| !row.name.starts_with("acl|"));
    fact.map_or(&[], |fact| &fact.tips)
}

/// Flags of the first key specification, as recorded from Redis.
fn key_flags(row: &Row) -> Vec<&'static str> {
    let recorded = facts::of(row.name).and_then(|fact| fact.keys.first());
    recorded.cloned().unwrap_or_else(|| flags_by_use(row))
}

/// Flags of one key of a call.
fn flags_of_key(row: &Row, args: &[Bytes], ordinal: usize) -> Vec<&'static str> {
    let has = |from, word: &str| args.iter().skip(from).any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    match row.name {
        "set" if has(3, "GET") => return vec!["RW", "access", "update"],
        "set" if ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].into_iter().any(|word| has(3, word)) => {
            return vec!["RW", "update"];
        }
        "bitfield" if has(2, "SET") || has(2, "INCRBY") => return vec!["RW", "access", "update"],
        "bitfield" => return vec!["RO", "access"],
        "delex" if args.len() == 2 => return vec!["RM", "delete"],
        "sort" if ordinal > 0 => return vec!["OW", "update"],
        _ => {}
    }
    let keys = facts::of(row.name).map_or(&[][..], |fact| &fact.keys);
    match keys.get(ordinal).or_else(|| keys.last()) {
        Some(flags) if !flags.contains(&"variable_flags") => {
            flags.iter().copied().filter(|flag| *flag != "incomplete").collect()
        }
        _ => flags_by_use(row),
    }
}

fn flags_by_use(row: &Row) -> Vec<&'static str> {
    match row.key_use {
        KeyUse::Read => vec!["RO", "access"],
        KeyUse::Insert => vec!["RW", "insert"],
        KeyUse::Update => vec!["RW", "update"],
        KeyUse::Delete => vec!["RW", "delete"],
        KeyUse::Overwrite => vec!["OW", "update"],
        KeyUse::Channel => vec!["not_key"],
    }
}

fn key_specifications(row: &Row) -> Vec<Reply> {
    let spec = |kind: &str, fields: Vec<(&str, Reply)>| {
        let fields = fields.into_iter().map(|(name, value)| (bulk(name), value)).collect();
        Reply::Map(vec![(bulk("type"), bulk(kind)), (bulk("spec"), Reply::Map(fields))])
    };
    let range = |last: i64, step: i64, limit: i64| {
        spec(
            "range",
            vec![("lastkey", Reply::Int(last)), ("keystep", Reply::Int(step)), ("limit", Reply::Int(limit))],
        )
    };
    let counted = |step: i64| {
        let fields = [("keynumidx", 0), ("firstkey", 1), ("keystep", step)];
        spec("keynum", fields.map(|(name, value)| (name, Reply::Int(value))).into())
    };
    let index = |at: usize| spec("index", vec![("index", Reply::Int(at as i64))]);
    let whole = |flags: Vec<&'static str>, begin: Reply, find: Reply| {
        Reply::Map(vec![
            (bulk("flags"), words(flags)),
            (bulk("begin_search"), begin),
            (bulk("find_keys"), find),
        ])
    };
    let keyword = |word: &str, start: i64| {
        spec("keyword", vec![("keyword", bulk(word)), ("startfrom", Reply::Int(start))])
    };
    let recorded = facts::of(row.name).map_or(&[][..], |fact| &fact.keys);
    let (begin, find) = match row.keys {
        Keys::None => return Vec::new(),
        // The positions of the keys that patterns and STORE name cannot be described.
        _ if matches!(row.name, "sort" | "sort_ro") => {
            let unknown = || spec("unknown", Vec::new());
            let others = recorded.iter().skip(1).map(|flags| whole(flags.clone(), unknown(), unknown()));
            return std::iter::once(whole(key_flags(row), index(1), range(0, 1, 0))).chain(others).collect();
        }
        // The first key is used differently from the rest.
        Keys::Range { first, last, step: 1 } if let [of_first, of_rest] = recorded => {
            let (begin, last) = match row.name {
                "migrate" => (keyword("KEYS", -2), -1),
                _ => (index(first + 1), last.min(0) as i64),
            };
            let first = whole(of_first.clone(), index(first), range(0, 1, 0));
            return vec![first, whole(of_rest.clone(), begin, range(last, 1, 0))];
        }
        Keys::Range { first, last, step } => {
            // Relative to the first key.
            let last = if last < 0 { last as i64 } else { last as i64 - first as i64 };
            (index(first), range(last, step as i64, 0))
        }
        Keys::Sorted => (index(1), range(0, 1, 0)),
        Keys::Policy => {
            let target = whole(vec!["RW", "insert"], keyword("DEADLETTER", 4), range(0, 1, 0));
            return vec![whole(vec!["RW", "access", "update"], index(2), range(0, 1, 0)), target];
        }
        Keys::Counted { count, target } => {
            if !target {
                return vec![whole(key_flags(row), index(count), counted(1))];
            }
            let target = whole(key_flags(row), index(1), range(0, 1, 0));
            return vec![target, whole(vec!["RO", "access"], index(count), counted(1))];
        }
        Keys::CountedPairs => (index(1), counted(2)),
        Keys::Streams => (keyword("STREAMS", if row.is(table::WRITE) { 4 } else { 1 }), range(-1, 1, 2)),
    };
    vec![whole(key_flags(row), begin, find)]
}

pub(super) fn command(_: &[Bytes]) -> Parsed {
    Ok(Request::Ready(all()))
}

pub(super) fn command_count(_: &[Bytes]) -> Parsed {
    Ok(Request::Ready(count()))
}

pub(super) fn command_docs(args: &[Bytes]) -> Parsed {
    Ok(Request::Ready(docs(&args[2..])))
}

pub(super) fn command_getkeys(args: &[Bytes]) -> Parsed {
    get_keys(&args[2..], false).map(Request::Ready)
}

pub(super) fn command_getkeysandflags(args: &[Bytes]) -> Parsed {
    get_keys(&args[2..], true).map(Request::Ready)
}

pub(super) fn command_info(args: &[Bytes]) -> Parsed {
    Ok(Request::Ready(info(&args[2..])))
}

pub(super) fn command_list(args: &[Bytes]) -> Parsed {
    list(&args[2..]).map(Request::Ready)
}
