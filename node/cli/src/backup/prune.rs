//! `weir backup prune`.

use super::destination::{self, count};
use super::inspect::describe_windows;
use crate::flags;
use crate::flags::InvalidValue;
use crate::progress::Meter;
use crate::table::Table;
use crate::terminal::{confirm, note, print, print_json, rough_duration};
use anyhow::Result;
use clap::{ArgGroup, ArgMatches, Command};
use indicatif::HumanBytes;
use std::time::Duration;
use weir_backup::prune::{Plan, Policy};
use weir_backup::{Store, archive, time};
use weir_env::Env;

const HELP: &str = "Examples:
  weir backup prune /var/backups/weir --keep 7
  weir backup prune s3://bucket/weir --older-than 14d --yes

With both flags, whatever either of them keeps is kept. The newest backup, the latest time of the archive and
files that Weir did not write are never deleted. It is safe to run while the cluster archives.";

pub(super) fn command() -> Command {
    let keep = flags::option("keep", "COUNT", "Keep this many backups, and the archive since as many bases");
    let age =
        flags::option("older-than", "DURATION", "Delete what restores only older times, such as 12h or 14d");
    Command::new("prune")
        .about("Delete old backups and old parts of the archive")
        .args([destination::argument("DEST"), keep.value_parser(parse_count)])
        .args([age.value_parser(flags::duration_with_unit), flags::dry_run(), flags::yes(), flags::json()])
        .group(ArgGroup::new("policy").args(["keep", "older-than"]).required(true).multiple(true))
        .after_help(HELP)
}

fn parse_count(text: &str) -> Result<u32, InvalidValue> {
    match text.parse() {
        Ok(0) => Err(InvalidValue::NoBackupsKept),
        Ok(count) => Ok(count),
        Err(_) => Err(InvalidValue::BackupCount),
    }
}

pub(super) async fn run(matches: &ArgMatches) -> Result<()> {
    let (store, now_ms) = (destination::open(matches).await?, Env::system().clock.wall_ms());
    let since_ms = |age: &Duration| now_ms.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX));
    let policy = Policy {
        count: matches.get_one::<u32>("keep").map(|count| *count as usize),
        since_ms: matches.get_one("older-than").map(since_ms),
    };
    if let Some((since_ms, age)) = policy.since_ms.zip(matches.get_one::<Duration>("older-than")) {
        let (since, age) = (time::format(since_ms), rough_duration(*age));
        note(&format!("Keeping everything that restores {since} ({age} ago) or later."));
    }
    let plan = Plan::new(&store, policy, now_ms).await?;
    let (objects, dry_run) = (plan.objects(), matches.get_flag("dry-run"));
    let bytes = plan.archive_bytes + plan.backups.iter().map(|(_, bytes)| bytes).sum::<u64>();
    if objects > 0 && !dry_run {
        note(&describe(&plan));
        confirm("Delete them?", matches.get_flag("yes"))?;
        let mut meter = Meter::new(0);
        plan.execute(&store, |done| meter.say(&format!("deleted {done} of {objects} objects"))).await?;
    }
    if !dry_run {
        update_index(&store).await;
    }
    if matches.get_flag("json") {
        let backups: Vec<_> = plan.backups.iter().map(|(id, _)| id).collect();
        return print_json(&serde_json::json!({
            "done": !dry_run, "objects": objects, "bytes": bytes, "backups": backups, "windows": plan.windows,
            "since": policy.since_ms.map(time::format),
        }));
    }
    print(&match objects {
        0 => "Nothing to delete.".to_owned(),
        _ if dry_run => describe(&plan),
        _ => format!("Deleted {}, {}", count(objects as u64, "object"), HumanBytes(bytes)),
    })
}

async fn update_index(store: &Store) {
    let mut meter = Meter::new(0);
    let progress =
        |hours| meter.say(&format!("indexing the archive: {} of log", count(hours as u64, "hour")));
    if let Err(error) = Box::pin(archive::update_index(store, progress)).await {
        note(&format!("warning: {error}; listing the archive is slower until its index is updated"));
    }
}

fn describe(plan: &Plan) -> String {
    let mut table = Table::new(&["DELETE", ">SIZE"]);
    plan.backups
        .iter()
        .for_each(|(id, bytes)| table.row([format!("backup {id}"), HumanBytes(*bytes).to_string()]));
    if plan.archive_objects == 0 {
        return table.to_string();
    }
    let objects = count(plan.archive_objects as u64, "object");
    table.row([format!("{objects} of the archive"), HumanBytes(plan.archive_bytes).to_string()]);
    format!("{table}\n\nThe archive afterwards:\n{}", describe_windows(&plan.windows))
}
