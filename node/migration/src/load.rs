//! Turns the steps of `WEIR LOAD` into log entries.

use bytes::Bytes;
use weir_command::request::transfer::Step;
use weir_command::table::WRITE;
use weir_command::{Refused, Request, Standalone};
use weir_stream::transfer::{self, LoadStep};
use weir_stream::{Command, Database, HyperLogLogEdit, Query};

/// Why a step cannot be logged. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("ERR {0}")]
    MalformedFragments(&'static str),
    #[error("ERR DB index is out of range")]
    NoSuchDatabase,
    /// The command parser rejected a command.
    #[error("{}", .0.0)]
    Parse(Refused),
    #[error("ERR '{0}' is not a command that writes keys")]
    NotAWrite(&'static str),
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

/// Decodes a step's payload.
///
/// # Errors
/// The error reply for malformed fragments, or for a command that [`parse_write`] rejects.
pub fn step(step: Step) -> Result<LoadStep, String> {
    Ok(match step {
        Step::Open { pause_expiry } => LoadStep::Open { pause_expiry },
        Step::OpenFor(streams) => LoadStep::OpenFor(streams),
        Step::Follow(following) => LoadStep::Follow(following),
        Step::Stage(bytes) => LoadStep::Stage(transfer::decode(&bytes).map_err(Error::MalformedFragments)?),
        Step::Merge { replace } => LoadStep::Merge { replace },
        Step::Run(commands) => LoadStep::Run(parse_run(commands)?),
    })
}

/// A SELECT is not logged, and has no position in the step's reply.
fn parse_run(commands: Vec<(Option<u64>, Vec<Bytes>)>) -> Result<Vec<(Option<u64>, Command)>, Error> {
    let (mut database, mut parsed) = (Database::ZERO, Vec::with_capacity(commands.len()));
    for (time_ms, args) in commands {
        match &args[..] {
            [name, number] if name.eq_ignore_ascii_case(b"SELECT") => {
                let number = weir_stream::parse_u64(number).ok().and_then(|number| u8::try_from(number).ok());
                database = number.and_then(Database::new).ok_or(Error::NoSuchDatabase)?;
            }
            _ => parsed.push((time_ms, parse_command(database, &args)?)),
        }
    }
    Ok(parsed)
}

/// Parses a command for `WEIR LOAD RUN`. As in a transaction, a blocking command does not wait.
///
/// # Errors
/// The error reply for a command that is unknown, is malformed or does not write keys.
pub fn parse_write(args: &[Bytes]) -> Result<Command, String> {
    parse_write_in(Database::ZERO, args)
}

/// As [`parse_write`], with `database` selected. Apply refuses a command whose keys are not all in its shard.
///
/// # Errors
/// As for [`parse_write`].
pub fn parse_write_in(database: Database, args: &[Bytes]) -> Result<Command, String> {
    Ok(parse_command(database, args)?)
}

fn parse_command(database: Database, args: &[Bytes]) -> Result<Command, Error> {
    let row = weir_command::table::resolve(args).map_err(Error::Parse)?;
    let request = match database != Database::ZERO || matches!(row.name, "move" | "copy") {
        true => {
            Standalone { database, one_shard: true, atomic: false, together: &|_, _| true }.parse(row, args)
        }
        false => weir_command::parse_as(row, args),
    };
    match request.map_err(Error::Parse)? {
        Request::Write(command, _) if row.is(WRITE) => Ok(command.in_database(database)),
        Request::Read(Query::Cardinality { keys }, _) if keys.len() == 1 => {
            Ok(Command::EditHyperLogLog { keys, edit: HyperLogLogEdit::CacheCount }.in_database(database))
        }
        _ => Err(Error::NotAWrite(row.name)),
    }
}
