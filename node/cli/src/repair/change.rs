//! Shows a planned repair, asks if it has a warning, and carries it out.

use super::target::Target;
use crate::terminal::{confirm, note, print, print_json, printable};
use anyhow::{Error, Result};
use clap::ArgMatches;
use serde_json::{Value, json};
use weir_admin::dlq::Connection;
use weir_admin::repair::Repair;

pub(super) async fn run(target: &mut Target, repair: &Repair, matches: &ArgMatches) -> Result<()> {
    let state = match repair.lookup(&target.stream) {
        Some(lookup) => Some(target.link.call(lookup).await?),
        None => None,
    };
    let mut change = repair.plan(&target.stream, state.as_ref()).map_err(Error::msg)?;
    let Some(command) = change.command.take().filter(|_| !matches.get_flag("dry-run")) else {
        return report(false, &change.summary, &change.warnings, None, matches);
    };
    review(&change.summary, &change.warnings, matches)?;
    let reply = target.link.call(command).await?;
    let id = reply.bytes().filter(|_| matches!(repair, Repair::Publish { .. }));
    let id = id.map(|id| ("id", printable(id).into()));
    report(true, &change.result(&reply).map_err(Error::msg)?, &change.warnings, id, matches)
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
