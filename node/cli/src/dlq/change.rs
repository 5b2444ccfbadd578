//! `weir dlq replay` and `weir dlq purge`.
//!
//! If a first pass has made a plan, the second one covers the same IDs, and spares later letters.

use super::patience::Patience;
use super::stream::{DeadLetters, Pass};
use crate::link;
use crate::table::Table;
use crate::terminal::{CheckFailed, confirm, key_name, note, print, print_json};
use anyhow::anyhow;
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::json;
use std::time::Duration;
use weir_admin::dlq::{Outcome, Pacing, Replay, Report, Wait};
use weir_admin::repair::Origins;

/// The result of a pass of a replay.
#[derive(Default)]
struct Replayed {
    report: Report,
    origins: Origins,
    /// The number of letters that found no room before the timeout, and why.
    waiting: Option<(u64, Wait)>,
}

pub(super) async fn replay(mut letters: DeadLetters, matches: &ArgMatches) -> anyhow::Result<()> {
    let (dry_run, all_groups) = (matches.get_flag("dry-run"), matches.get_flag("all-groups"));
    let asks = !dry_run && !matches.get_flag("yes");
    let mut replay =
        Replay { key: letters.key.clone(), database: letters.database, all_groups, dry_run: dry_run || asks };
    let timeout = matches.get_one("timeout").copied().unwrap_or(Duration::MAX);
    let mut result = replay_pass(&mut letters, &replay, None, timeout).await?;
    if asks && let planned @ 1.. = result.report.count(Outcome::is_replayed) {
        note(&table(&result.report));
        confirm(&format!("Replay {}?", count(planned)), false)?;
        replay.dry_run = false;
        result = replay_pass(&mut letters, &replay, Some(result.report.count(|_| true)), timeout).await?;
    }
    let Replayed { report, waiting, .. } = result;
    if dry_run && report.count(Outcome::is_replayed) > 0 {
        rehearse_deletion(&mut letters).await?;
    }
    print_report(
        &report,
        waiting.as_ref().map_or(0, |(letters, _)| *letters),
        dry_run,
        matches.get_flag("json"),
    )?;
    if let Some((_, wait)) = waiting {
        note(&format!("Gave up waiting for {wait}: {}.", wait.remedy()));
        return Err(
            CheckFailed("some letters found no room before --timeout: repeat the command later").into()
        );
    }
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
    timeout: Duration,
) -> anyhow::Result<Replayed> {
    let mut pass = letters.start(if replay.dry_run { "planning" } else { "replaying" }).await?;
    pass.total = total;
    let mut result = Replayed::default();
    let ended = replay_all(letters, &mut pass, replay, Patience::new(timeout), &mut result).await;
    pass.hide_progress();
    match ended {
        Err(error) if replay.dry_run => return Err(error),
        Err(error) => return Err(interrupted(&error, "replayed", result.report.count(Outcome::is_replayed))),
        Ok(()) if pass.letters == 0 && result.waiting.is_none() => letters.explain_none(pass).await?,
        Ok(()) if replay.dry_run => {}
        Ok(()) => note_paused_keys(letters, &result.origins).await,
    }
    Ok(result)
}

/// Scans the letters again and again, until none lacks room or `patience` ends.
async fn replay_all(
    letters: &mut DeadLetters,
    pass: &mut Pass,
    replay: &Replay,
    mut patience: Patience,
    Replayed { report, origins, waiting }: &mut Replayed,
) -> anyhow::Result<()> {
    loop {
        let (mut pacing, mut last_skip) = (Pacing::default(), None);
        while let Some(mut page) = pass.read(&mut letters.link).await? {
            origins.add(&page);
            letters.filter.last = page.last().map(|letter| letter.id);
            letters.spare_callbacks(&mut page, report).await?;
            while let Some(wait) = pacing.offer(replay, &mut letters.link, &mut page, report).await? {
                (pass.letters, pass.wait) = (report.count(|_| true), Some(wait.clone()));
                pass.show_progress();
                if !patience.wait_for(&wait.lane, report.count(Outcome::is_replayed)).await {
                    pacing.skipped.insert(wait.lane.clone());
                    last_skip = Some(wait);
                }
            }
            (pass.letters, pass.wait) = (report.count(|_| true), last_skip.clone());
        }
        let Some(wait) = last_skip else { return Ok(()) };
        pass.total = Some(pass.letters + pacing.postponed);
        if !patience.wait_for_scan(pacing.skipped, report.count(Outcome::is_replayed), pass.reading).await {
            *waiting = Some((pacing.postponed, wait));
            return Ok(());
        }
        report.forget_kept();
        letters.rewind(pass).await?;
    }
}

async fn rehearse_deletion(letters: &mut DeadLetters) -> anyhow::Result<()> {
    letters.link.rehearse(link::write("XDEL", &letters.key[..].into(), ["0-0".into()])).await
}

async fn note_paused_keys(letters: &mut DeadLetters, origins: &Origins) {
    origins.paused_keys(&mut letters.link).await.iter().for_each(|warning| note(warning));
}

fn print_report(report: &Report, waiting: u64, dry_run: bool, json: bool) -> anyhow::Result<()> {
    let (replayed, kept) = (report.count(Outcome::is_replayed), report.kept() + waiting);
    if json {
        let (outcomes, groups) = (report.totals(), Vec::from_iter(report.rows()));
        let mut document = json!({ "dry_run": dry_run, "replayed": replayed, "kept": kept, "outcomes": outcomes, "groups": groups });
        if waiting > 0 {
            document["waiting"] = waiting.into();
        }
        return print_json(&document);
    }
    if report.totals().is_empty() && waiting == 0 {
        return print("No dead letters match.");
    }
    let verb = if dry_run { "Would replay" } else { "Replayed" };
    let kept = if kept > 0 { format!("; {} kept", HumanCount(kept)) } else { String::new() };
    let table = if report.totals().is_empty() { String::new() } else { table(report) + "\n" };
    print(&format!("{table}{verb} {}{kept}.", count(replayed)))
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
    let mut spared = Report::default();
    while let Some(mut page) = pass.next(&mut letters.link).await? {
        letters.filter.last = page.last().map(|letter| letter.id);
        letters.spare_callbacks(&mut page, &mut spared).await?;
        origins.add(&page);
    }
    note_paused_keys(&mut letters, &origins).await;
    let (total, key, dry_run) = (pass.letters, key_name(&letters.key), matches.get_flag("dry-run"));
    let mut deleted = if dry_run { total - spared.kept() } else { 0 };
    if total == 0 {
        letters.explain_none(pass).await?;
    } else if dry_run {
        rehearse_deletion(&mut letters).await?;
    } else if spared.kept() < total {
        // More callbacks may finish before the second pass.
        let bound = if spared.kept() > 0 { "up to " } else { "" };
        confirm(
            &format!("Delete {bound}{} from {key}? This cannot be undone.", count(total)),
            matches.get_flag("yes"),
        )?;
        spared.forget_kept();
        let run = async {
            let mut pass = letters.start("deleting").await?;
            pass.total = Some(total);
            while let Some(mut page) = pass.next(&mut letters.link).await? {
                letters.spare_callbacks(&mut page, &mut spared).await?;
                deleted += weir_admin::dlq::purge(&mut letters.link, &letters.key, &page).await?;
            }
            Ok(())
        };
        run.await.map_err(|error| interrupted(&error, "deleted", deleted))?;
    }
    let (kept, verb) = (spared.kept(), if dry_run { "Would delete" } else { "Deleted" });
    match matches.get_flag("json") {
        true if kept > 0 => print_json(&json!({ "dry_run": dry_run, "deleted": deleted, "kept": kept }))?,
        true => print_json(&json!({ "dry_run": dry_run, "deleted": deleted }))?,
        false if total == 0 => print("No dead letters match.")?,
        false => print(&format!("{verb} {} from {key}.", count(deleted)))?,
    }
    if kept > 0 {
        note(&table(&spared));
        return Err(CheckFailed("some letters wait for their callback: repeat later, or pass --force").into());
    }
    Ok(())
}

fn interrupted(error: &anyhow::Error, verb: &str, letters: u64) -> anyhow::Error {
    anyhow!("{error} ({verb} so far: at least {}; the command is safe to repeat)", count(letters))
}

fn count(letters: u64) -> String {
    format!("{} dead letter{}", HumanCount(letters), if letters == 1 { "" } else { "s" })
}
