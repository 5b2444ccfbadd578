//! The operator subcommands of the `weir` binary.
//!
//! A command's result goes to standard output; questions and progress go to standard error.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod backup;
mod change;
mod connection;
pub mod consumers;
mod database;
mod dlq;
mod doctor;
mod endpoint;
mod export;
#[cfg(test)]
mod flag_tests;
mod flags;
pub mod generate;
mod import;
mod init;
mod json_text;
mod link;
mod operations;
mod progress;
mod read_only;
mod recover;
mod rehearsal;
mod repair;
mod resharding;
mod session;
mod size;
mod standby;
mod status;
mod streams;
mod table;
mod tail;
pub mod terminal;
mod times;
mod transfer;
pub mod url;
mod verify;

use clap::{ArgMatches, Command};

pub use doctor::{diagnose, startup_warnings};
pub use endpoint::VARIABLES;

/// The subcommands, which `weir --help` arranges by task.
pub fn commands() -> Vec<Command> {
    let mut commands = vec![
        init::command(),
        status::command(),
        doctor::command(),
        size::command(),
        operations::node(),
        operations::rebalance(),
        operations::slots(),
        operations::upgrade(),
        backup::command(),
        standby::command(),
        import::command(),
        export::command(),
        verify::command(),
        recover::command(),
        streams::command(),
        tail::command(),
        consumers::command(),
        dlq::command(),
    ];
    commands.extend(repair::commands());
    commands.extend([generate::completions_command("weir"), generate::man_command("weir")]);
    commands
}

/// Runs the one of [`commands`] that `matches` selects. `root` is the whole command line, for completions.
///
/// # Errors
/// The command failed, or the cluster failed its check. The process should print the error and exit with 1.
pub fn run(matches: &ArgMatches, root: Command) -> anyhow::Result<()> {
    let Some(mut selected) = matches.subcommand() else { anyhow::bail!("no command: see `weir --help`") };
    while let Some(inner) = selected.1.subcommand() {
        selected = inner;
    }
    let outer = matches.subcommand_name();
    let (name, matches) = selected;
    let result = match name {
        _ if outer == Some("backup") => block_on(backup::run(name, matches)),
        _ if outer == Some("dlq") => block_on(dlq::run(name, matches)),
        _ if outer == Some("standby") => block_on(standby::run(name, matches)),
        _ if outer == Some("group") => block_on(repair::run("group", matches)),
        "completions" => return generate::completions(matches, root),
        "man" => return generate::man(matches, root),
        "consumers" => return consumers::run(matches),
        "init" => block_on(init::run(matches)),
        "import" => block_on(import::run(matches)),
        "export" => block_on(export::run(matches)),
        "verify" => block_on(verify::run(matches)),
        "recover" => block_on(recover::run(matches)),
        "doctor" => block_on(doctor::run(matches)),
        "size" => size::run(matches),
        "status" => block_on(status::run(matches)),
        "streams" => block_on(streams::run(matches)),
        "tail" => block_on(tail::run(matches)),
        "find" | "publish" | "give-back" | "policy" | "retention" | "pause" | "resume" | "keys"
        | "timers" | "job" | "pending" | "ack" => block_on(repair::run(name, matches)),
        _ => block_on(change::run(name, matches)),
    };
    if let Err(error) = &result
        && matches.get_flag("json")
        && !error.is::<terminal::CheckFailed>()
    {
        terminal::print_json(&serde_json::json!({ "error": error.to_string() }))?;
    }
    result
}

fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    result
}
