//! Parses arguments into requests, with one file per command family. Parsers read no state: checks that depend on it
//! happen in apply.
//!
//! Keywords are case-insensitive. Errors have the same texts as in Redis, and are detected in the same order.

pub(crate) mod acl;
pub(crate) mod backup;
pub(crate) mod bits;
pub(crate) mod client;
pub(crate) mod combinations;
pub(crate) mod connection;
pub(crate) mod dump;
mod fields;
pub(crate) mod flow;
pub(crate) mod functions;
pub(crate) mod groups;
pub(crate) mod hashes;
pub(crate) mod hyperloglog;
pub(crate) mod idempotence;
pub(crate) mod increx;
pub(crate) mod info;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod listing;
pub(crate) mod lists;
pub(crate) mod observe;
pub(crate) mod pending;
pub(crate) mod policy;
pub(crate) mod pubsub;
pub(crate) mod ranges;
pub(crate) mod reads;
pub(crate) mod records;
pub(crate) mod refs;
mod scores;
pub(crate) mod scripts;
pub(crate) mod server;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;
pub(crate) mod standby;
pub(crate) mod strings;
pub(crate) mod timers;
pub(crate) mod transaction;
pub(crate) mod transfer;
pub(crate) mod trims;
pub(crate) mod weir;
pub(crate) mod xadd;

use crate::errors::{Refused, wrong_arity};
use crate::request::{Block, Request};
use bytes::Bytes;
use std::borrow::Cow;
use std::time::Duration;
use weir_stream::{EntryId, Reply};

pub(crate) type Parsed<T = Request> = Result<T, Refused>;

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const BAD_ID: &str = "ERR Invalid stream ID specified as stream command argument";

/// Whether `arg` is the keyword `word`, ignoring case.
pub(crate) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Formats an argument for an error. As in Redis, it is cut off at a NUL byte.
pub(crate) fn text(arg: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&arg[..arg.iter().position(|byte| *byte == 0).unwrap_or(arg.len())])
}

pub(crate) fn int(arg: &[u8]) -> Parsed<i64> {
    int_or(arg, NOT_AN_INTEGER)
}

pub(crate) fn int_or(arg: &[u8], otherwise: &'static str) -> Parsed<i64> {
    weir_resp::parse_i64(arg).ok_or_else(|| Refused::from(otherwise))
}

/// An integer of 32 bits.
pub(crate) fn int32(arg: &[u8]) -> Parsed<i32> {
    i32::try_from(int(arg)?).map_err(|_| {
        Refused::from("ERR value is out of range, value must between -2147483648 and 2147483647")
    })
}

/// Converts a negative integer to 0.
pub(crate) fn not_negative(n: i64) -> u64 {
    u64::try_from(n).unwrap_or(0)
}

/// `ms` or `ms-seq`.
pub(crate) fn id(arg: &[u8]) -> Parsed<EntryId> {
    EntryId::parse(arg, 0).map_err(|_| Refused::from(BAD_ID))
}

/// Like [`id`], but `-` and `+` are the smallest and the largest id.
fn id_or_bound(arg: &[u8], missing_seq: u64) -> Parsed<EntryId> {
    match arg {
        b"-" => Ok(EntryId::MIN),
        b"+" => Ok(EntryId::MAX),
        _ => EntryId::parse(arg, missing_seq).map_err(|_| Refused::from(BAD_ID)),
    }
}

/// Parses the start of a range. An exclusive bound is converted to an inclusive one.
pub(crate) fn interval_start(arg: &[u8]) -> Parsed<EntryId> {
    match arg.strip_prefix(b"(") {
        None => id_or_bound(arg, 0),
        Some(open) => EntryId::parse(open, 0)
            .map_err(|_| Refused::from(BAD_ID))?
            .next()
            .ok_or_else(|| Refused::from("ERR invalid start ID for the interval")),
    }
}

/// Parses the end of a range. An exclusive bound is converted to an inclusive one.
pub(crate) fn interval_end(arg: &[u8]) -> Parsed<EntryId> {
    match arg.strip_prefix(b"(") {
        None => id_or_bound(arg, u64::MAX),
        Some(open) => EntryId::parse(open, u64::MAX)
            .map_err(|_| Refused::from(BAD_ID))?
            .prev()
            .ok_or_else(|| Refused::from("ERR invalid end ID for the interval")),
    }
}

/// The longest timeout. Adding a much larger one to the clock would overflow.
const TIMEOUT_MS_MAX: i64 = i64::MAX - (1 << 43);

/// Parses a timeout in milliseconds. 0 means no timeout, and gives `None`.
pub(crate) fn timeout_ms(arg: &[u8]) -> Parsed<Option<Duration>> {
    match int_or(arg, "ERR timeout is not an integer or out of range")? {
        n if n < 0 => Err(Refused::from("ERR timeout is negative")),
        n if n > TIMEOUT_MS_MAX => Err(Refused::from("ERR timeout is out of range")),
        0 => Ok(None),
        n => Ok(Some(Duration::from_millis(n as u64))),
    }
}

/// Parses a timeout in seconds, which may have a fraction. 0 means no timeout.
pub(crate) fn timeout_s(arg: &[u8]) -> Parsed<Block> {
    let seconds = scores::score_or(arg, "ERR timeout is not a float or out of range")?;
    // Round up, so that a very short timeout does not become 0.
    match (seconds * 1000.0).ceil() {
        ms if ms < 0.0 => Err(Refused::from("ERR timeout is negative")),
        ms if ms > TIMEOUT_MS_MAX as f64 => Err(Refused::from("ERR timeout is out of range")),
        ms => Ok(Block((ms > 0.0).then(|| Duration::from_millis(ms as u64)))),
    }
}

/// Parses `numkeys key [key ...]`. Returns the keys and the remaining arguments.
pub(crate) fn counted_keys(args: &[Bytes]) -> Parsed<(&[Bytes], &[Bytes])> {
    let count = args.first().and_then(|count| weir_resp::parse_i64(count)).filter(|count| *count > 0);
    let count = count.ok_or_else(|| Refused::from("ERR numkeys should be greater than 0"))?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    args[1..].split_at_checked(count).ok_or_else(|| Refused::from(SYNTAX))
}

/// The error for a subcommand with invalid options.
pub(crate) fn sub_syntax(args: &[Bytes]) -> Refused {
    Refused::from(format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try {} HELP.",
        text(&args[1][..args[1].len().min(128)]),
        text(&args[0]).to_ascii_uppercase()
    ))
}

/// The reply to a HELP subcommand.
pub(crate) fn help(head: &'static str, lines: &[&'static str]) -> Parsed {
    let lines = std::iter::once(&head).chain(lines).map(|line| Reply::Simple(line)).collect();
    Ok(Request::Ready(Reply::Array(lines)))
}

/// The arguments of SSCAN and similar commands.
pub(crate) struct MemberScan {
    pub(crate) cursor: u64,
    pub(crate) count: u64,
    pub(crate) pattern: Option<Bytes>,
}

pub(crate) const BAD_CURSOR: &str = "ERR invalid cursor";

/// Parses the cursor and the options that follow the key.
pub(crate) fn member_scan(args: &[Bytes]) -> Parsed<MemberScan> {
    let cursor = weir_stream::parse_u64(&args[2]).map_err(|_| Refused::from(BAD_CURSOR))?;
    let mut scan = MemberScan { cursor, count: 10, pattern: None };
    for option in args[3..].chunks(2) {
        match option {
            [word, count] if is(word, "COUNT") => {
                let count = u64::try_from(int(count)?).ok().filter(|count| *count > 0);
                scan.count = count.ok_or_else(|| Refused::from(SYNTAX))?;
            }
            [word, pattern] if is(word, "MATCH") => scan.pattern = Some(pattern.clone()),
            [word, ..] if is(word, "NOVALUES") => {
                return Err(Refused::from("ERR NOVALUES option can only be used in HSCAN"));
            }
            _ => return Err(Refused::from(SYNTAX)),
        }
    }
    Ok(scan)
}
