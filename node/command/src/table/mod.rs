//! The command table. Each row holds everything that is known about a command without looking at its arguments.
//!
//! Arity checks, routing, `COMMAND`, ACL rules and the command reference all use it. A subcommand has its own row,
//! with a name such as `xgroup|create`.

mod acl;
mod bits;
mod connections;
mod hashes;
mod hyperloglog;
pub mod introspect;
mod keys;
mod lists;
mod observe;
mod pubsub;
mod scripts;
mod server;
mod sets;
mod sorted_sets;
mod streams;
mod usage;
mod weir;

use crate::errors::{Refused, wrong_arity};
use crate::facts;
use crate::parse::{is, policy};
use crate::request::Request;
use bytes::Bytes;
use std::sync::LazyLock;

/// The flags of a command, as bits. [`FLAG_NAMES`] has the names of those that `COMMAND` shows.
pub type Flags = u32;

/// The command is a write, and goes through the log.
pub const WRITE: Flags = 1;
/// Reads keys only.
pub const READONLY: Flags = 1 << 1;
/// The command may use more memory, so it is rejected above `maxmemory`.
pub const DENYOOM: Flags = 1 << 2;
/// Constant or logarithmic work.
pub const FAST: Flags = 1 << 3;
/// The command may block.
pub const BLOCKING: Flags = 1 << 4;
/// The positions of the keys depend on the arguments.
pub const MOVABLEKEYS: Flags = 1 << 5;
/// For operators.
pub const ADMIN: Flags = 1 << 6;
/// The command is not allowed in scripts.
pub const NOSCRIPT: Flags = 1 << 7;
/// The command is allowed while data is loading.
pub const LOADING: Flags = 1 << 8;
/// The command is allowed on a replica that has lost its leader.
pub const STALE: Flags = 1 << 9;
/// The command is allowed before authentication.
pub const NO_AUTH: Flags = 1 << 10;
/// Refused inside a transaction.
pub const NO_MULTI: Flags = 1 << 11;
/// Not shown in `COMMAND`: only adds the `@dangerous` category.
pub const DANGEROUS: Flags = 1 << 12;
/// The shard's leader serves the command even on a `READONLY` connection. `COMMAND` does not show this flag.
pub const LEADER_ONLY: Flags = 1 << 13;

/// Publishes or subscribes.
pub const PUBSUB: Flags = 1 << 14;

/// Names of the shown flags, in bit order.
pub const FLAG_NAMES: [(Flags, &str); 13] = [
    (WRITE, "write"),
    (READONLY, "readonly"),
    (DENYOOM, "denyoom"),
    (FAST, "fast"),
    (BLOCKING, "blocking"),
    (MOVABLEKEYS, "movablekeys"),
    (ADMIN, "admin"),
    (PUBSUB, "pubsub"),
    (NOSCRIPT, "noscript"),
    (LOADING, "loading"),
    (STALE, "stale"),
    (NO_AUTH, "no_auth"),
    (NO_MULTI, "no_multi"),
];

/// The positions of a command's keys among its arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// No key.
    None,
    /// At `first`, `first + step` ... up to `last`; a negative `last` counts from the end.
    Range {
        /// Position of the first key; the name is 0.
        first: usize,
        /// Position of the last key.
        last: isize,
        /// The distance between consecutive keys.
        step: usize,
    },
    /// The first half of what follows the word `STREAMS`.
    Streams,
    /// The keys of SORT: the first argument, and the value of the last `STORE` option.
    Sorted,
    /// The argument at `count` is the number of keys, and they follow it. With `target`, the first argument is a key
    /// too.
    Counted {
        /// Position of the number; the name is 0.
        count: usize,
        /// Whether the argument after the command's name is also a key.
        target: bool,
    },
    /// The first argument is the number of keys. They follow it, each with a value.
    CountedPairs,
    /// The argument after the subcommand, and the value of `DEADLETTER`: those of XGROUP POLICY.
    Policy,
}

/// One key at position 1.
pub const ONE: Keys = Keys::Range { first: 1, last: 1, step: 1 };
/// One key at position 2, after a subcommand.
pub const SECOND: Keys = Keys::Range { first: 2, last: 2, step: 1 };
/// Two keys.
pub const TWO: Keys = Keys::Range { first: 1, last: 2, step: 1 };
/// All arguments but the last are keys.
pub const ALL_BUT_LAST: Keys = Keys::Range { first: 1, last: -2, step: 1 };
/// Every other argument is a key, from the first on.
pub const PAIRS: Keys = Keys::Range { first: 1, last: -1, step: 2 };
/// All arguments are keys.
pub const ALL: Keys = Keys::Range { first: 1, last: -1, step: 1 };

/// What the command does to its keys, for `COMMAND`'s key specifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// Reads.
    Read,
    /// Adds to a value or creates it.
    Insert,
    /// Changes a value.
    Update,
    /// Removes parts or all of it.
    Delete,
    /// Replaces it.
    Overwrite,
    /// The argument is not a key but a shard channel, which is routed like one.
    Channel,
}

/// A parser, which turns a command's arguments into a request. The first argument is the command's name.
pub type Parse = fn(&[Bytes]) -> Result<Request, Refused>;

/// One command or subcommand.
#[derive(Debug)]
pub struct Row {
    /// Lower case; `container|sub` for a subcommand.
    pub name: &'static str,
    /// The number of arguments, including the command and subcommand names. A negative arity means at least that
    /// many.
    pub arity: i32,
    /// See the constants of this module.
    pub flags: Flags,
    /// The positions of its keys.
    pub keys: Keys,
    /// How it uses its keys.
    pub key_use: KeyUse,
    /// Argument parser; `None` for a pure container.
    pub parse: Option<Parse>,
    /// Family: `stream`, `generic`, `string`, `connection`, `server`, `transactions`, `cluster`.
    pub group: &'static str,
    /// First Redis version that had it.
    pub since: &'static str,
    /// Cost in big O.
    pub complexity: &'static str,
    /// A one-sentence description.
    pub summary: &'static str,
    /// Arguments in the usual notation: `[optional]`, `a|b`, `repeated ...`, capitals for literal words.
    pub syntax: &'static str,
    /// Subcommands.
    pub subs: &'static [Row],
}

/// Creates a row. [`Row::doc`] adds its documentation.
const fn row(name: &'static str, arity: i32, flags: Flags, keys: Keys, key_use: KeyUse, parse: Parse) -> Row {
    Row {
        name,
        arity,
        flags,
        keys,
        key_use,
        parse: Some(parse),
        group: "",
        since: "",
        complexity: "",
        summary: "",
        syntax: "",
        subs: &[],
    }
}

/// A command without keys.
const fn plain(name: &'static str, arity: i32, flags: Flags, parse: Parse) -> Row {
    row(name, arity, flags, Keys::None, KeyUse::Read, parse)
}

/// A command that only holds subcommands.
const fn container(name: &'static str, subs: &'static [Row]) -> Row {
    Row {
        name,
        arity: -2,
        flags: 0,
        keys: Keys::None,
        key_use: KeyUse::Read,
        parse: None,
        group: "",
        since: "",
        complexity: "depends on the subcommand",
        summary: "",
        syntax: "",
        subs,
    }
}

impl Row {
    const fn doc(
        self,
        group: &'static str,
        since: &'static str,
        complexity: &'static str,
        summary: &'static str,
        syntax: &'static str,
    ) -> Row {
        Row { group, since, complexity, summary, syntax, ..self }
    }

    const fn with(self, subs: &'static [Row]) -> Row {
        Row { subs, ..self }
    }

    /// Whether `args` has an allowed number of arguments.
    pub fn arity_fits(&self, args: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { args >= wanted } else { args == wanted }
    }

    /// Whether all of `flags` are set.
    pub fn is(&self, flags: Flags) -> bool {
        self.flags & flags == flags
    }

    /// Name of the subcommand, or of the command.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, sub)| sub)
    }

    /// Whether the command takes keys, as opposed to shard channels or nothing.
    pub fn has_keys(&self) -> bool {
        self.keys != Keys::None && self.key_use != KeyUse::Channel
    }

    /// Returns the positions of the keys in `args`. There are none if the arguments are malformed, and the parser
    /// then reports the error.
    pub fn key_positions(&self, args: &[Bytes]) -> KeyPositions {
        let none = KeyPositions { target: None, next: 0, end: 0, step: 1 };
        match self.keys {
            Keys::None => none,
            Keys::Range { first, last, step } => {
                let end = if last < 0 {
                    (args.len() as isize + last + 1).max(0) as usize
                } else {
                    last as usize + 1
                };
                KeyPositions { target: None, next: first, end: end.min(args.len()), step }
            }
            Keys::Counted { count, target } => {
                let keys = args.get(count).map_or(0, |arg| leading_number(arg));
                let next = count + 1;
                match next.checked_add(keys) {
                    Some(end) if end <= args.len() => {
                        KeyPositions { target: target.then_some(1), next, end, step: 1 }
                    }
                    _ => none,
                }
            }
            Keys::Sorted => {
                let stored = sort_options(args).filter(|at| is(&args[*at], "STORE")).last();
                let next = stored.map_or(args.len(), |at| at + 1);
                KeyPositions { target: Some(1), next, end: (next + 1).min(args.len()), step: 1 }
            }
            Keys::Policy => {
                let option = policy::options(args).find(|at| is(&args[*at], "DEADLETTER"));
                let next = option.map_or(args.len(), |at| at + 1);
                let target = (args.len() > 2).then_some(2);
                KeyPositions { target, next, end: (next + 1).min(args.len()), step: 1 }
            }
            Keys::CountedPairs => {
                let pairs = args.get(1).and_then(|arg| weir_resp::parse_i64(arg));
                let pairs = pairs.and_then(|pairs| usize::try_from(pairs).ok()).unwrap_or(0);
                // The last value may be missing. The parser reports that later.
                let end = pairs.saturating_mul(2).saturating_add(1);
                let end = if end > args.len() { 0 } else { end };
                KeyPositions { target: None, next: 2, end, step: 2 }
            }
            Keys::Streams => {
                // Options before STREAMS take values that may themselves read "streams".
                let mut at = 1;
                while let Some(arg) = args.get(at) {
                    if arg.eq_ignore_ascii_case(b"STREAMS") {
                        let count = args.len() - at - 1;
                        let keys = if count.is_multiple_of(2) { count / 2 } else { 0 };
                        return KeyPositions { target: None, next: at + 1, end: at + 1 + keys, step: 1 };
                    }
                    at += match arg.len() {
                        5 if arg.eq_ignore_ascii_case(b"COUNT") || arg.eq_ignore_ascii_case(b"BLOCK") => 2,
                        5 if arg.eq_ignore_ascii_case(b"CLAIM") => 2,
                        7 if arg.eq_ignore_ascii_case(b"MAXSIZE") => 2,
                        8 if arg.eq_ignore_ascii_case(b"MAXCOUNT") => 2,
                        5 if arg.eq_ignore_ascii_case(b"GROUP") => 3,
                        5 if arg.eq_ignore_ascii_case(b"NOACK") => 1,
                        _ => return none,
                    };
                }
                none
            }
        }
    }

    /// Access categories: those of Redis, or for a command that Redis lacks those it would derive from flags and
    /// family.
    pub fn categories(&self) -> Vec<&'static str> {
        if let Some(fact) = facts::of(self.name) {
            return fact.categories.clone();
        }
        let mut all = Vec::new();
        let mut add = |yes: bool, name: &'static str| {
            if yes {
                all.push(name);
            }
        };
        add(
            self.group == "generic" && self.keys != Keys::None
                || matches!(self.name, "flushall" | "flushdb" | "dbsize"),
            "@keyspace",
        );
        add(self.is(READONLY), "@read");
        add(self.is(WRITE), "@write");
        add(self.group == "stream", "@stream");
        add(self.group == "string", "@string");
        add(self.is(ADMIN), "@admin");
        add(self.is(FAST), "@fast");
        add(!self.is(FAST), "@slow");
        add(self.is(BLOCKING), "@blocking");
        add(self.is(ADMIN) || self.is(DANGEROUS), "@dangerous");
        add(self.is(PUBSUB), "@pubsub");
        add(self.group == "connection", "@connection");
        add(self.group == "transactions", "@transaction");
        all
    }
}

/// The positions of the options of a SORT. Each is followed by its values.
pub fn sort_options(args: &[Bytes]) -> impl Iterator<Item = usize> {
    let mut next = 2;
    std::iter::from_fn(move || {
        let (at, word) = (next, args.get(next)?);
        next += match () {
            () if is(word, "LIMIT") => 3,
            () if ["BY", "GET", "STORE"].iter().any(|one| is(word, one)) => 2,
            () => 1,
        };
        Some(at)
    })
}

/// Parses the digits at the start of an argument. Keys are located before the parser has checked that the whole
/// argument is a number.
fn leading_number(arg: &[u8]) -> usize {
    let text = arg.trim_ascii_start();
    let digits = text.strip_prefix(b"+").unwrap_or(text).split(|byte| !byte.is_ascii_digit()).next();
    digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok()).unwrap_or(0)
}

/// Positions of keys, in order.
#[derive(Debug, Clone)]
pub struct KeyPositions {
    /// A position that comes before the others.
    target: Option<usize>,
    next: usize,
    end: usize,
    step: usize,
}

impl Iterator for KeyPositions {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if let Some(at) = self.target.take() {
            return Some(at);
        }
        (self.next < self.end).then(|| {
            let at = self.next;
            self.next += self.step;
            at
        })
    }
}

/// All commands, by name.
static SORTED: LazyLock<Vec<&'static Row>> = LazyLock::new(|| {
    let families = [
        streams::ROWS,
        keys::ROWS,
        bits::ROWS,
        hyperloglog::ROWS,
        hashes::ROWS,
        sets::ROWS,
        sorted_sets::ROWS,
        lists::ROWS,
        connections::ROWS,
        observe::ROWS,
        pubsub::ROWS,
        scripts::ROWS,
        server::ROWS,
        acl::ROWS,
        weir::ROWS,
    ];
    let mut rows: Vec<&'static Row> = families.into_iter().flatten().collect();
    rows.sort_by_key(|row| row.name);
    rows
});

/// All commands, sorted by name. Subcommands are in their container's row.
pub fn rows() -> &'static [&'static Row] {
    &SORTED
}

/// The longest name that is looked up.
const NAME_BYTES_MAX: usize = 32;

/// Looks up a command, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static Row> {
    let mut lower = [0u8; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let wanted = prefix(lower);
    let first = PREFIXES.partition_point(|known| *known < wanted);
    let candidates =
        SORTED[first..].iter().zip(&PREFIXES[first..]).take_while(|(_, known)| **known == wanted);
    candidates.map(|(row, _)| *row).find(|row| row.name.as_bytes() == lower)
}

/// The [`prefix`] of each name in [`SORTED`]. Searching integers is several times faster than searching strings.
static PREFIXES: LazyLock<Vec<u64>> =
    LazyLock::new(|| SORTED.iter().map(|row| prefix(row.name.as_bytes())).collect());

/// The first eight bytes of a name, as an integer that sorts as they do.
fn prefix(name: &[u8]) -> u64 {
    name.iter().zip((0..8).rev()).map(|(byte, place)| u64::from(*byte) << (8 * place)).sum()
}

/// Looks up a subcommand, ignoring case.
pub fn find_sub(container: &'static Row, name: &[u8]) -> Option<&'static Row> {
    container.subs.iter().find(|row| row.short_name().as_bytes().eq_ignore_ascii_case(name))
}

/// The row for `container|sub` or a plain name, as `COMMAND INFO` and `COMMAND DOCS` take them.
pub fn find_full(name: &[u8]) -> Option<&'static Row> {
    match name.iter().position(|&b| b == b'|') {
        None => find(name),
        Some(at) => find_sub(find(&name[..at])?, &name[at + 1..]),
    }
}

/// Looks up the command in `args`, and makes the checks that need no parser: the command and subcommand must exist,
/// and the arity must match.
///
/// # Errors
/// [`Refused`] with the text of Redis.
pub fn resolve(args: &[Bytes]) -> Result<&'static Row, Refused> {
    resolve_found(find(&args[0]), args)
}

/// Like [`resolve`], for a caller that has already looked up the first argument with [`find`].
///
/// # Errors
/// As [`resolve`].
pub fn resolve_found(found: Option<&'static Row>, args: &[Bytes]) -> Result<&'static Row, Refused> {
    let Some(mut row) = found else { return Err(unknown_command(args)) };
    if !row.subs.is_empty() && args.len() > 1 {
        match find_sub(row, &args[1]) {
            Some(sub) => row = sub,
            None => {
                let text = format!(
                    "ERR unknown subcommand '{}'. Try {} HELP.",
                    preview(&args[1], 128),
                    row.name.to_ascii_uppercase()
                );
                return Err(Refused::from(text));
            }
        }
    }
    if row.arity_fits(args.len()) { Ok(row) } else { Err(usage::explain(row, args, wrong_arity(row.name))) }
}

fn unknown_command(args: &[Bytes]) -> Refused {
    const PREVIEW_BYTES_MAX: usize = 128;
    let mut text = format!("ERR unknown command '{}'", preview(&args[0], PREVIEW_BYTES_MAX));
    if args.len() > 1 {
        text.push_str(", with args beginning with: ");
    }
    let mut used = 0;
    for arg in &args[1..] {
        if used >= PREVIEW_BYTES_MAX {
            break;
        }
        let shown = preview_of(arg, PREVIEW_BYTES_MAX - used);
        text.push('\'');
        text.push_str(&String::from_utf8_lossy(shown));
        // Each argument is shown with two quotes and a space.
        text.push_str("' ");
        used += shown.len() + 3;
    }
    Refused::from(text)
}

/// At most `max` bytes of `arg` as text.
fn preview(arg: &[u8], max: usize) -> String {
    String::from_utf8_lossy(preview_of(arg, max)).into_owned()
}

/// Returns at most `max` bytes of `arg`. As in Redis, it is cut off at a NUL byte.
fn preview_of(arg: &[u8], max: usize) -> &[u8] {
    let arg = &arg[..arg.len().min(max)];
    &arg[..arg.iter().position(|byte| *byte == 0).unwrap_or(arg.len())]
}

/// Whether Redis or Weir has a command of this name, in lower case.
pub fn is_command(name: &str) -> bool {
    crate::facts::of(name).is_some() || find_full(name.as_bytes()).is_some()
}

/// Looks up, checks and parses `args`, whose first element is the name.
///
/// # Errors
/// [`Refused`]: unknown command, wrong arity or a syntax error, with the text of Redis.
pub fn parse(args: &[Bytes]) -> Result<(&'static Row, Request), Refused> {
    let row = resolve(args)?;
    Ok((row, parse_as(row, args)?))
}

/// Parses `args` for the row that [`resolve`] found.
///
/// # Errors
/// [`Refused`]: a syntax error, with the text of Redis.
pub fn parse_as(row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
    match row.parse {
        Some(parse) => parse(args).map_err(|refused| usage::explain(row, args, refused)),
        None => Err(wrong_arity(row.name)),
    }
}
