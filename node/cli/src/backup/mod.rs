//! `weir backup`: backups, the continuous archive, and restores.

mod archive;
mod catalog;
mod create;
mod destination;
mod expiry;
mod inspect;
mod prune;
mod restore;
mod source;

use anyhow::Result;
use clap::{ArgMatches, Command};

const HELP: &str = "Examples:
  weir backup create /var/backups/weir
  weir backup start s3://bucket/weir
  weir backup restore s3://bucket/weir --at 2026-03-01T09:30:00Z --keys orders

A destination is a folder, file:///PATH or s3://BUCKET/PREFIX. S3 settings come from the environment:
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, for other providers, AWS_ENDPOINT_URL.";

pub(crate) fn command() -> Command {
    Command::new("backup")
        .about("Back up, archive continuously, and restore")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(create::command())
        .subcommands(archive::commands())
        .subcommands(inspect::commands())
        .subcommands([restore::command(), prune::command()])
        .after_help(HELP)
}

pub(crate) async fn run(name: &str, matches: &ArgMatches) -> Result<()> {
    match name {
        "create" => Box::pin(create::run(matches)).await,
        "start" => archive::start(matches).await,
        "stop" => archive::stop(matches).await,
        "status" => archive::status(matches).await,
        "list" => inspect::list(matches).await,
        "verify" => inspect::verify(matches).await,
        "restore" => Box::pin(restore::run(matches)).await,
        "prune" => prune::run(matches).await,
        _ => anyhow::bail!("unknown command: see `weir backup --help`"),
    }
}
