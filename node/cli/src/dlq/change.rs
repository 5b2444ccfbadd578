//! `weir dlq replay` and `weir dlq purge`.
//!
//! If a first pass has made a plan, the second one covers the same IDs, and spares later letters.

use super::stream::DeadLetters;
use crate::link;
use crate::table::Table;
use crate::terminal::{CheckFailed, confirm, key_name, note, print, print_json};
use anyhow::anyhow;
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::json;
use weir_admin::dlq::{Outcome, Replay, Report};
use weir_admin::repair::Origins;

pub(super) async fn replay(mut letters: DeadLetters, matches: &ArgMatches) -> anyhow::Result<()> {
    let (dry_run, all_groups) = (matches.get_flag("dry-run"), matches.get_flag("all-groups"));
    let asks = !dry_run && !matches.get_flag("yes");
    let mut replay =
        Replay { key: letters.key.clone(), database: letters.database, all_groups, dry_run: dry_run || asks };
    let mut report = replay_pass(&mut letters, &replay, None).await?;
    if asks && let planned @ 1.. = report.count(Outcome::is_replayed) {
        note(&table(&report));
        confirm(&format!("Replay {}?", count(planned)), false)?;
        replay.dry_run = false;
        report = replay_pass(&mut letters, &replay, Some(report.count(|_| true))).await?;
    }
    if dry_run && report.count(Outcome::is_replayed) > 0 {
        rehearse_deletion(&mut letters).await?;
    }
    print_report(&report, dry_run, matches.get_flag("json"))?;
    match report.kept() {
        0 => Ok(()),
        _ if report.count(Outcome::needs_all_groups) > 0 => Err(CheckFailed(
            "some letters cannot go to their group alone: pass --all-groups if all groups may receive them",
        )
        .into()),
        _ => Err(CheckFailed("some letters cannot be replayed, and stay in the dead-letter stream").into()),
    }
}

/// Also narrows the filter to the letters that it has seen.
async fn replay_pass(
    letters: &mut DeadLetters,
    replay: &Replay,
    total: Option<u64>,
) -> anyhow::Result<Report> {
    let mut pass = letters.start(if replay.dry_run { "planning" } else { "replaying" }).await?;
    pass.total = total;
    let (mut report, mut origins) = (Report::default(), Origins::default());
    let run = async {
        while let Some(page) = pass.next(&mut letters.link).await? {
            replay.run(&mut letters.link, &page, &mut report).await?;
            origins.add(&page);
            letters.filter.last = page.last().map(|letter| letter.id);
        }
        Ok(())
    };
    match run.await {
        Err(error) if replay.dry_run => return Err(error),
        Err(error) => return Err(interrupted(&error, "replayed", report.count(Outcome::is_replayed))),
        Ok(()) if pass.letters == 0 => letters.explain_none(pass).await?,
        Ok(()) if replay.dry_run => {}
        Ok(()) => note_paused_keys(letters, &origins).await,
    }
    Ok(report)
}

async fn rehearse_deletion(letters: &mut DeadLetters) -> anyhow::Result<()> {
    letters.link.rehearse(link::write("XDEL", &letters.key[..].into(), ["0-0".into()])).await
}

async fn note_paused_keys(letters: &mut DeadLetters, origins: &Origins) {
    origins.paused_keys(&mut letters.link).await.iter().for_each(|warning| note(warning));
}

fn print_report(report: &Report, dry_run: bool, json: bool) -> anyhow::Result<()> {
    let (replayed, kept) = (report.count(Outcome::is_replayed), report.kept());
    if json {
        let (outcomes, groups) = (report.totals(), Vec::from_iter(report.rows()));
        return print_json(
            &json!({ "dry_run": dry_run, "replayed": replayed, "kept": kept, "outcomes": outcomes, "groups": groups }),
        );
    }
    if report.totals().is_empty() {
        return print("No dead letters match.");
    }
    let verb = if dry_run { "Would replay" } else { "Replayed" };
    let kept = if kept > 0 { format!("; {} kept", HumanCount(kept)) } else { String::new() };
    print(&format!("{}\n{verb} {}{kept}.", table(report), count(replayed)))
}

fn table(report: &Report) -> String {
    let mut table = Table::new(&["STREAM", "GROUP", ">LETTERS", "OUTCOME"]);
    for row in report.rows() {
        let (letters, outcome) = (HumanCount(row.letters).to_string(), row.outcome.description().to_owned());
        table.row([row.stream.to_string(), row.group.to_string(), letters, outcome]);
    }
    match report.unlisted() {
        0 => table.to_string(),
        more => format!("{table}\nand {} more; narrow the list with --stream or --group", HumanCount(more)),
    }
}

pub(super) async fn purge(mut letters: DeadLetters, matches: &ArgMatches) -> anyhow::Result<()> {
    let (mut pass, mut origins) = (letters.start("counting").await?, Origins::default());
    while let Some(page) = pass.next(&mut letters.link).await? {
        origins.add(&page);
        letters.filter.last = page.last().map(|letter| letter.id);
    }
    note_paused_keys(&mut letters, &origins).await;
    let (total, key, dry_run) = (pass.letters, key_name(&letters.key), matches.get_flag("dry-run"));
    let mut deleted = if dry_run { total } else { 0 };
    if total == 0 {
        letters.explain_none(pass).await?;
    } else if dry_run {
        rehearse_deletion(&mut letters).await?;
    } else {
        confirm(
            &format!("Delete {} from {key}? This cannot be undone.", count(total)),
            matches.get_flag("yes"),
        )?;
        let run = async {
            let mut pass = letters.start("deleting").await?;
            pass.total = Some(total);
            while let Some(page) = pass.next(&mut letters.link).await? {
                deleted += weir_admin::dlq::purge(&mut letters.link, &letters.key, &page).await?;
            }
            Ok(())
        };
        run.await.map_err(|error| interrupted(&error, "deleted", deleted))?;
    }
    match matches.get_flag("json") {
        true => print_json(&json!({ "dry_run": dry_run, "deleted": deleted })),
        false if total == 0 => print("No dead letters match."),
        false => print(&format!(
            "{} {} from {key}.",
            if dry_run { "Would delete" } else { "Deleted" },
            count(deleted)
        )),
    }
}

fn interrupted(error: &anyhow::Error, verb: &str, letters: u64) -> anyhow::Error {
    anyhow!("{error} ({verb} so far: at least {}; the command is safe to repeat)", count(letters))
}

fn count(letters: u64) -> String {
    format!("{} dead letter{}", HumanCount(letters), if letters == 1 { "" } else { "s" })
}
