//! `WEIR LOAD` and `WEIR EXPORT`.

use super::weir::call;
use super::{NOT_AN_INTEGER, Parsed, SYNTAX, int, is};
use crate::request::transfer::{ExportCall, LoadCall, Step};
use crate::request::weir::WeirCall;
use bytes::Bytes;
use weir_stream::Database;
use weir_stream::transfer::{Following, StreamNames};

/// The most keys of one DIGEST or VERSIONS.
const KEYS_MAX: usize = 16 << 10;
/// The longest ID or name of a followed source.
const LABEL_BYTES_MAX: usize = 512;

pub(crate) fn load(args: &[Bytes]) -> Parsed {
    let (verb, shard) = (args[2].to_ascii_lowercase(), number(&args[3])?);
    let parsed = match (&verb[..], &args[4..]) {
        (b"slots", []) => LoadCall::Slots,
        (b"count", []) => LoadCall::Count,
        (b"digest", [horizon_ms, names @ ..]) => {
            LoadCall::Digest { horizon_ms: number(horizon_ms)?, keys: keys(names)? }
        }
        (b"digestdb", [database, horizon_ms, names @ ..]) => LoadCall::DigestIn {
            database: database_number(database)?,
            horizon_ms: number(horizon_ms)?,
            keys: keys(names)?,
        },
        (b"versions", [database, names @ ..]) => {
            LoadCall::Versions { database: database_number(database)?, keys: keys(names)? }
        }
        (b"end", [id]) => LoadCall::End { id: number(id)? },
        (_, [id, sequence, rest @ ..]) => {
            LoadCall::Step { id: number(id)?, sequence: number(sequence)?, step: step(&verb, rest)? }
        }
        _ => return Err(SYNTAX.into()),
    };
    call(WeirCall::Load(shard, parsed))
}

pub(crate) fn export(args: &[Bytes]) -> Parsed {
    call(WeirCall::Export(match (&args[2].to_ascii_lowercase()[..], &args[3..]) {
        (b"open", []) => ExportCall::Open,
        (b"open", [option]) if is(option, "UNREPLICATED") => ExportCall::OpenUnreplicated,
        (b"read", [id, shard, node, chunk]) => ExportCall::Read {
            id: number(id)?,
            shard: number(shard)?,
            node: number(node)?,
            chunk: number(chunk)?,
        },
        (b"touch", [id]) => ExportCall::Touch { id: number(id)? },
        (b"end", [id]) => ExportCall::End { id: number(id)? },
        (b"saved", [time_ms]) => ExportCall::Saved { time_ms: number(time_ms)? },
        _ => return Err(SYNTAX.into()),
    }))
}

fn step(verb: &[u8], args: &[Bytes]) -> Parsed<Step> {
    Ok(match (verb, args) {
        (b"open", []) => Step::Open { pause_expiry: false },
        (b"open", [option]) if is(option, "PAUSEEXPIRY") => Step::Open { pause_expiry: true },
        (b"open", [option, hashes]) if is(option, "STREAMS") => match StreamNames::new(hashes) {
            Some(streams) => Step::OpenFor(streams),
            None => return Err(SYNTAX.into()),
        },
        (b"follow", [source, name, databases @ ..]) if databases.len() <= Database::COUNT.into() => {
            Step::Follow(Following {
                source: label(source)?,
                name: label(name)?,
                databases: databases.iter().map(|arg| database_number(arg)).collect::<Parsed<_>>()?,
            })
        }
        (b"stage", [fragments]) => Step::Stage(fragments.clone()),
        (b"merge", []) => Step::Merge { replace: false },
        (b"merge", [option]) if is(option, "REPLACE") => Step::Merge { replace: true },
        (b"run", _) => Step::Run(commands(args)?),
        _ => return Err(SYNTAX.into()),
    })
}

/// Each command is its time or `*`, the number of its arguments, and the arguments.
fn commands(mut args: &[Bytes]) -> Parsed<Vec<(Option<u64>, Vec<Bytes>)>> {
    let mut commands = Vec::new();
    while let [time, count, rest @ ..] = args {
        let time_ms = if time == "*" { None } else { Some(number(time)?) };
        let (command, rest) = rest.split_at_checked(number(count)?).ok_or(SYNTAX)?;
        if command.is_empty() {
            return Err(SYNTAX.into());
        }
        commands.push((time_ms, command.to_vec()));
        args = rest;
    }
    if args.is_empty() { Ok(commands) } else { Err(SYNTAX.into()) }
}

fn label(arg: &[u8]) -> Parsed<String> {
    match str::from_utf8(arg) {
        Ok(text) if text.len() <= LABEL_BYTES_MAX => Ok(text.to_owned()),
        _ => {
            Err(format!("ERR the ID and name of a source are UTF-8 of at most {LABEL_BYTES_MAX} bytes")
                .into())
        }
    }
}

fn database_number(arg: &[u8]) -> Parsed<Database> {
    Ok(Database::new(number(arg)?).ok_or("ERR DB index is out of range")?)
}

fn keys(args: &[Bytes]) -> Parsed<Vec<Bytes>> {
    match args.len() {
        1..=KEYS_MAX => Ok(args.to_vec()),
        _ => Err(format!("ERR give 1 to {KEYS_MAX} keys").into()),
    }
}

fn number<T: TryFrom<i64>>(arg: &[u8]) -> Parsed<T> {
    Ok(T::try_from(int(arg)?).map_err(|_| NOT_AN_INTEGER)?)
}
