//! Shows a planned repair, asks if it has a warning, and carries it out.

use super::target::Target;
use crate::rehearsal::check_arguments;
use crate::terminal::{confirm, note, print, print_json, printable};
use anyhow::{Error, Result};
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::{Value, json};
use weir_admin::dlq::{Command, Connection};
use weir_admin::repair::Repair;

pub(super) async fn run(target: &mut Target, repair: &Repair, matches: &ArgMatches) -> Result<()> {
    let state = match repair.lookup(&target.stream) {
        Some(lookup) => Some(target.link.call(lookup).await?),
        None => None,
    };
    let mut change = repair.plan(&target.stream, state.as_ref()).map_err(Error::msg)?;
    let Some(command) = change.command.take() else {
        return report(false, &change.summary, &change.warnings, None, matches);
    };
    if matches.get_flag("dry-run") {
        rehearse(target, repair, command).await?;
        return report(false, &change.summary, &change.warnings, None, matches);
    }
    // Nobody should have to confirm a policy that is bound to fail.
    if matches!(repair, Repair::Policy { .. }) {
        check(target, repair, &command).await?;
    }
    review(&change.summary, &change.warnings, matches)?;
    let reply = target.link.call(command).await?;
    let id = reply.bytes().filter(|_| matches!(repair, Repair::Publish { .. }));
    let id = id.map(|id| ("id", printable(id).into()));
    report(true, &change.result(&reply).map_err(Error::msg)?, &change.warnings, id, matches)
}

/// Fails if the cluster would reject `command`, which carries out `repair`. Changes nothing.
pub(super) async fn rehearse(target: &mut Target, repair: &Repair, command: Command) -> Result<()> {
    check(target, repair, &command).await?;
    target.link.rehearse(command).await
}

async fn check(target: &mut Target, repair: &Repair, command: &Command) -> Result<()> {
    check_arguments(command)?;
    let database = target.link.database;
    match repair.obstacle(&mut target.link, &target.stream, database).await? {
        Some(obstacle) => Err(obstacle.into()),
        None => Ok(()),
    }
}

/// A count with its noun.
pub(super) fn entries(count: u64) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { "entry" } else { "entries" })
}

/// Returns if there is nothing to warn of, or the operator agrees.
pub(super) fn review(summary: &str, warnings: &[String], matches: &ArgMatches) -> Result<()> {
    if warnings.is_empty() {
        return Ok(());
    }
    note(&describe(summary, warnings));
    confirm("Proceed?", matches.get_flag("yes"))
}

/// Prints the result or the plan. `extra` is a further field for `--json`.
pub(super) fn report(
    done: bool,
    summary: &str,
    warnings: &[String],
    extra: Option<(&str, Value)>,
    matches: &ArgMatches,
) -> Result<()> {
    let dry_run = matches.get_flag("dry-run");
    if matches.get_flag("json") {
        let mut document =
            json!({ "done": done, "dry_run": dry_run, "summary": summary, "warnings": warnings });
        if let Some((name, value)) = extra {
            document[name] = value;
        }
        return print_json(&document);
    }
    if dry_run {
        print(&(describe(summary, warnings) + "\nDry run: nothing was changed."))
    } else {
        print(summary)
    }
}

fn describe(summary: &str, warnings: &[String]) -> String {
    warnings.iter().fold(summary.to_owned(), |text, warning| text + "\nWarning: " + warning)
}
