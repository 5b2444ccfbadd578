//! `weir backup list` and `verify`, which need no cluster.

use super::destination::{self, Contents, count};
use crate::flags;
use crate::progress::Meter;
use crate::table::Table;
use crate::terminal::{CheckFailed, print, print_json, printable};
use crate::transfer::{Throughput, starts_key};
use anyhow::Result;
use clap::{ArgMatches, Command};
use indicatif::{HumanBytes, HumanCount};
use serde::Serialize;
use weir_backup::archive::{self, Gap, Inventory, Overview, Window};
use weir_backup::backup::{Backup, Manifest};
use weir_backup::{Error, Fault, Store, time};

/// Faults of an archive that are shown.
const FAULTS_MAX: usize = 20;

const LIST_HELP: &str = "Examples:
  weir backup list /var/backups/weir
  weir backup list s3://bucket/weir --json";

const VERIFY_HELP: &str = "Examples:
  weir backup verify s3://bucket/weir
  weir backup verify /var/backups/weir --backup 20260301T093000000Z-5c1e

Reads every object and checks its checksum. Exits with 1 if anything is truncated, damaged, missing or incomplete.
It also replays the archive to check that no shard is missing, which needs enough memory for the largest shard.
Times during which the cluster did not archive are listed as gaps, and do not fail the check.";

pub(super) fn commands() -> [Command; 2] {
    let list = Command::new("list").about("List the backups and the restorable times").after_help(LIST_HELP);
    let verify = Command::new("verify")
        .about("Read and check all backups and the archive")
        .arg(flags::option("backup", "ID", "Check only this backup"))
        .after_help(VERIFY_HELP);
    [list, verify]
        .map(|command| command.args([destination::argument("SRC"), flags::json(), flags::yes().hide(true)]))
}

#[derive(Serialize)]
struct Report {
    backups: Vec<BackupRow>,
    archive: Option<ArchiveReport>,
}

#[derive(Serialize)]
struct BackupRow {
    id: String,
    time: Option<String>,
    cluster_id: Option<String>,
    keys: Option<u64>,
    bytes: u64,
    state: &'static str,
    fault: Option<String>,
}

#[derive(Serialize)]
struct ArchiveReport {
    objects: usize,
    bytes: u64,
    windows: Vec<Window>,
    gaps: Vec<Gap>,
    fault_count: usize,
    faults: Vec<String>,
}

pub(super) async fn list(matches: &ArgMatches) -> Result<()> {
    let store = destination::open(matches).await?;
    let contents = Contents::<Overview>::list(&store).await?;
    let mut backups = Vec::new();
    for backup in &contents.backups {
        backups.push(BackupRow::new(backup, backup.manifest(&store).await, "complete")?);
    }
    let archive = contents.archive.map(|archive| ArchiveReport::new(&archive, &archive.holes_after(0)));
    let report = Report { backups, archive };
    match matches.get_flag("json") {
        true => print_json(&report),
        false if report.backups.is_empty() && report.archive.is_none() => {
            print(&format!("{} has no backup and no archive.", store.location()))
        }
        false => print(&report.describe()),
    }
}

pub(super) async fn verify(matches: &ArgMatches) -> Result<()> {
    let store = destination::open(matches).await?;
    let contents = Contents::<Inventory>::select(&store, matches).await?;
    store.owner().await?;
    let mut report = Report { backups: Vec::new(), archive: None };
    for backup in &contents.backups {
        report.backups.push(BackupRow::new(backup, read_all(&store, backup).await, "intact")?);
    }
    if let Some(inventory) = contents.archive {
        let (mut meter, total) = (Meter::new(0), inventory.objects.len());
        let progress = |done| meter.say(&format!("verifying the archive: {done} of {total} objects"));
        let faults = archive::verify(&store, &inventory, progress).await?;
        report.archive = Some(ArchiveReport::new(&inventory.into(), &faults));
    }
    let verified = report.backups.iter().all(|backup| backup.fault.is_none())
        && report.archive.as_ref().is_none_or(|archive| archive.fault_count == 0);
    if matches.get_flag("json") {
        print_json(
            &serde_json::json!({ "verified": verified, "backups": report.backups, "archive": report.archive }),
        )?;
    } else {
        print(&format!(
            "{}{}",
            report.describe(),
            if verified { "\n\nAll objects are intact." } else { "" }
        ))?;
    }
    if verified { Ok(()) } else { Err(CheckFailed("the verification failed").into()) }
}

async fn read_all(store: &Store, backup: &Backup) -> Result<Manifest, Error> {
    let manifest = backup.manifest(store).await?;
    let mut meter = Throughput::new("verifying", None);
    let read = backup.read(store, &manifest, async |fragments| {
        fragments
            .iter()
            .for_each(|fragment| meter.advance(fragment.weight() as u64, starts_key(fragment).into()));
        Ok::<_, Error>(())
    });
    read.await?;
    Ok(manifest)
}

impl BackupRow {
    /// Fails if the store could not be read, which says nothing about the backup.
    fn new(
        backup: &Backup,
        checked: Result<Manifest, Error>,
        good: &'static str,
    ) -> Result<BackupRow, Error> {
        let state = match &checked {
            Ok(_) => good,
            Err(Error::Bad { fault: Fault::Truncated, .. }) => "truncated",
            Err(Error::Bad { fault: Fault::Damaged(_), .. }) => "damaged",
            Err(Error::Bad { fault: Fault::Newer(_), .. }) => "unreadable",
            Err(Error::Bad { .. }) => "incomplete",
            Err(error) => return Err(error.clone()),
        };
        let manifest = checked.as_ref().ok();
        Ok(BackupRow {
            id: backup.id.clone(),
            time: manifest.map(|manifest| time::format(manifest.at_ms)),
            cluster_id: manifest.map(|manifest| manifest.cluster_id.clone()),
            keys: manifest.map(|manifest| manifest.keys),
            bytes: backup.bytes(),
            state,
            fault: checked.err().map(|fault| fault.to_string()),
        })
    }
}

impl ArchiveReport {
    fn new(archive: &Overview, faults: &[Error]) -> ArchiveReport {
        let (objects, bytes) = archive.size();
        ArchiveReport {
            objects,
            bytes,
            windows: archive.windows(),
            gaps: archive.gaps(),
            fault_count: faults.len(),
            faults: faults.iter().take(FAULTS_MAX).map(Error::to_string).collect(),
        }
    }

    fn describe(&self) -> String {
        let mut lines =
            vec![format!("Archive: {}, {}", count(self.objects as u64, "object"), HumanBytes(self.bytes))];
        lines.push(describe_windows(&self.windows));
        lines.extend(self.gaps.iter().map(|gap| {
            let shards: Vec<_> = gap.shards.iter().map(u32::to_string).collect();
            let (after, before) = (time::format(gap.after_ms), time::format(gap.before_ms));
            format!("There is a gap between {after} and {before} in shard {}.", shards.join(", "))
        }));
        lines.join("\n")
    }
}

pub(super) fn describe_windows(windows: &[Window]) -> String {
    let mut table = Table::new(&["RESTORABLE FROM", "UNTIL"]);
    windows
        .iter()
        .for_each(|window| table.row([time::format(window.from_ms), time::format(window.until_ms)]));
    if windows.is_empty() { "No time can be restored.".to_owned() } else { table.to_string() }
}

impl Report {
    fn describe(&self) -> String {
        let mut table = Table::new(&["BACKUP", "TIME", ">KEYS", ">SIZE", "STATE"]);
        let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        for row in &self.backups {
            let keys = row.keys.map(|keys| HumanCount(keys).to_string());
            table.row([
                row.id.clone(),
                cell(row.time.clone()),
                cell(keys),
                HumanBytes(row.bytes).to_string(),
                row.state.to_owned(),
            ]);
        }
        let mut sections: Vec<String> =
            (!self.backups.is_empty()).then(|| table.to_string()).into_iter().collect();
        let mut faults: Vec<String> = self.backups.iter().filter_map(|row| row.fault.clone()).collect();
        if let Some(archive) = &self.archive {
            sections.push(archive.describe());
            faults.extend(archive.faults.iter().cloned());
            faults.extend(
                (archive.fault_count > FAULTS_MAX)
                    .then(|| format!("and {} more", archive.fault_count - FAULTS_MAX)),
            );
        }
        if !faults.is_empty() {
            sections.push(faults.iter().fold("FAULTS".to_owned(), |text, fault| {
                format!("{text}\n- {}", printable(fault.as_bytes()))
            }));
        }
        sections.join("\n\n")
    }
}
