//! Turns the steps of `WEIR LOAD` into log entries.

use bytes::Bytes;
use weir_command::Request;
use weir_command::request::transfer::Step;
use weir_command::table::WRITE;
use weir_stream::Command;
use weir_stream::transfer::{self, LoadStep};

/// Decodes a step's payload.
///
/// # Errors
/// The error reply for malformed fragments, or for a command that [`parse_write`] rejects.
pub fn step(step: Step) -> Result<LoadStep, String> {
    Ok(match step {
        Step::Open { pause_expiry } => LoadStep::Open { pause_expiry },
        Step::Stage(bytes) => LoadStep::Stage(transfer::decode(&bytes).map_err(|why| format!("ERR {why}"))?),
        Step::Merge { replace } => LoadStep::Merge { replace },
        Step::Run(commands) => {
            let parse = |(time_ms, args): (Option<u64>, Vec<Bytes>)| Ok((time_ms, parse_write(&args)?));
            LoadStep::Run(commands.into_iter().map(parse).collect::<Result<_, String>>()?)
        }
    })
}

/// Parses a command for `WEIR LOAD RUN`. As in a transaction, a blocking command does not wait.
///
/// # Errors
/// The error reply for a command that is unknown, is malformed or does not write keys.
pub fn parse_write(args: &[Bytes]) -> Result<Command, String> {
    match weir_command::parse(args).map_err(|refused| refused.0.into_owned())? {
        (row, Request::Write(command, _)) if row.is(WRITE) => Ok(command),
        (row, _) => Err(format!("ERR '{}' is not a command that writes keys", row.name)),
    }
}
