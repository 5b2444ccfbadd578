//! `weir backup restore`: reads the source once to check it and make a plan, and again to load it.

use super::catalog::{Changes, MODES};
use super::destination::{self, count};
use super::expiry::{self, Expiry};
use super::source::{ALTERNATIVES, Source};
use crate::terminal::{confirm, note, print, print_json};
use crate::transfer::{Aspect, Check, Comparison, LoadOptions, Loader, Sink, Target, Throughput, starts_key};
use crate::{endpoint, flags, times};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgAction, ArgMatches, Command, value_parser};
use indicatif::HumanCount;
use serde::Serialize;
use weir_backup::{Error, Store, time};
use weir_resp::Value;
use weir_stream::Database;

/// With `--keep-expired`, a repeated restore removes more deadlines than the first did.
const IGNORED_WITH_KEEP: &[Aspect] = &[Aspect::Times, Aspect::Idempotence, Aspect::Deadline];

const HELP: &str = "Examples:
  weir backup restore /var/backups/weir
  weir backup restore s3://bucket/weir --at 2026-03-01T09:30:00Z --dry-run
  weir backup restore s3://bucket/weir --at 2026-03-01T09:30:00Z --keys orders --replace
  weir backup restore /var/backups/weir --database 1

Restores the latest moment in SRC, unless --at or --backup chooses another. The cluster may have any shape. Nothing
changes until the whole source has been checked. Keys that are not in the source stay. If a restore is interrupted,
run it again: keys that are already identical are skipped.

A full restore into another cluster adds missing users and functions. Otherwise they are skipped by default.
If that cluster has no keys, the restore also adds the cluster settings, such as plain-database.
A restore from the archive needs enough memory for the largest shard.";

const SETTINGS_HELP: &str = "Whether to add missing cluster settings, or also replace existing ones \
    [default: add in a full restore into another cluster without keys, otherwise skip]";

pub(super) fn command() -> Command {
    let mode = |name, help| {
        let default = "add in a full restore into another cluster, otherwise skip";
        flags::option(name, "MODE", help).help(format!("{help} [default: {default}]")).value_parser(MODES)
    };
    Command::new("restore")
        .about("Restore a backup or a point in time into the running cluster")
        .args([
            destination::argument("SRC"),
            flags::option(
                "at",
                "TIME",
                "Restore the archive as of this time: RFC 3339, Unix milliseconds or @SECONDS",
            )
            .value_parser(times::unix_ms),
            flags::option("backup", "ID", "Restore this backup").conflicts_with("at"),
            flags::option("keys", "PATTERN", "Restore only keys that match this glob; may be repeated")
                .action(ArgAction::Append),
            flags::option("database", "N", "Restore only the keys of this database")
                .value_parser(value_parser!(u8).range(0..=i64::from(Database::COUNT - 1))),
            flags::switch("replace", "Overwrite existing keys; a stream's last ID is never lowered"),
            flags::switch(
                "keep-expired",
                "Remove deadlines and age limits that would delete restored data at once",
            ),
            mode("users", "Whether to add missing users, or also replace existing ones"),
            mode("functions", "Whether to add missing libraries, or also replace existing ones"),
            flags::option("settings", "MODE", SETTINGS_HELP).value_parser(MODES),
            flags::dry_run(),
            flags::yes(),
            flags::json(),
        ])
        .args(endpoint::flags())
        .after_help(HELP)
}

#[derive(Serialize)]
struct Plan {
    source: String,
    backup: Option<String>,
    time: String,
    keys: u64,
    comparison: Comparison,
    expiring: expiry::Report,
    users: Changes,
    functions: Changes,
    settings: Changes,
}

struct Restore<'a> {
    matches: &'a ArgMatches,
    target: &'a Target,
    store: Store,
    source: Source,
    /// The cluster's time when the plan was made, in Unix milliseconds.
    now_ms: u64,
}

pub(super) async fn run(matches: &ArgMatches) -> Result<()> {
    let store = destination::open(matches).await?;
    let source = Source::open(store.clone(), matches).await.map_err(|error| match error.is::<Error>() {
        true => unchanged(error),
        false => error,
    })?;
    let target = &Target::connect(matches).await?;
    let restore = Restore { matches, target, store, source, now_ms: cluster_time_ms(target).await? };
    target.guard(Box::pin(restore.run())).await
}

/// Words an error that occurred before the first write.
fn unchanged(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<Error>() {
        Some(Error::Bad { .. }) => anyhow!("{error}; nothing was changed. {ALTERNATIVES}"),
        _ => anyhow!("{error}; nothing was changed"),
    }
}

async fn cluster_time_ms(target: &Target) -> Result<u64> {
    let number = |value: &Value| str::from_utf8(value.bytes()?).ok()?.parse::<u64>().ok();
    let time = match target.call(&["TIME"]).await? {
        Value::Array(parts) if parts.len() == 2 => number(&parts[0]).zip(number(&parts[1])),
        _ => None,
    };
    time.map(|(seconds, micros)| seconds * 1000 + micros / 1000).context("unexpected reply to TIME")
}

impl Restore<'_> {
    async fn run(mut self) -> Result<()> {
        let flag = |name| self.matches.get_flag(name);
        let (json, dry_run, replace, keep, yes) =
            (flag("json"), flag("dry-run"), flag("replace"), flag("keep-expired"), flag("yes"));
        if !dry_run {
            self.target.ensure_primary().await?;
        }
        let ignored = if keep { IGNORED_WITH_KEEP } else { Aspect::VOLATILE };
        let (plan, weight) = self.plan(ignored).await.map_err(unchanged)?;
        match dry_run && !json {
            true => print(&plan.describe(replace, keep))?,
            false => note(&plan.describe(replace, keep)),
        }
        if plan.keys == 0 && plan.backup.is_none() && self.matches.get_one::<u64>("at").is_none() {
            note(
                "The archive has no keys at its latest time. To restore deleted keys, pass an earlier time with --at.",
            );
        }
        let existing = plan.comparison.decide(replace).map_err(|_| {
            let keys = count(plan.comparison.different, "existing key");
            anyhow!("nothing was changed: the restore would overwrite {keys}; pass --replace, or select others with --keys")
        })?;
        let options =
            LoadOptions { ignored, streams: plan.comparison.streams.clone(), ..LoadOptions::new(existing) };
        if dry_run {
            return if json {
                print_json(&serde_json::json!({ "done": false, "plan": plan }))
            } else {
                Ok(())
            };
        }
        // Off this thread, so that Ctrl-C is noticed during the question.
        self.store.compute(move || Ok(confirm("Restore?", yes))).await??;

        // Before the keys, because a repeated restore no longer finds the cluster empty.
        plan.settings.set_settings(self.target).await?;
        plan.functions.load_libraries(self.target).await?;
        // The meter also counts the log that is replayed and the keys that are left out.
        let is_exact = plan.backup.is_some() && !self.source.is_partial();
        let load = async {
            let mut loader = Loader::open(self.target, options).await?;
            self.feed(&mut loader, "restoring", is_exact.then_some(weight)).await?;
            loader.finish().await
        };
        let loaded = load.await.map_err(|error| anyhow!("{error}; run the restore again to complete it"))?;
        plan.users.set_users(self.target).await?;
        if json {
            return print_json(
                &serde_json::json!({ "done": true, "restored": loaded.keys, "skipped": loaded.skipped, "plan": plan }),
            );
        }
        // With --replace, identical keys are written too.
        let rewritten = if replace { plan.comparison.identical.min(loaded.keys) } else { 0 };
        let (restored, same) = (loaded.keys - rewritten, loaded.skipped + rewritten);
        let same = if same > 0 { format!("; {} already there", HumanCount(same)) } else { String::new() };
        print(&format!("Restored {} as of {}{same}", count(restored, "key"), plan.time))
    }

    /// Also returns the weight of the keys.
    async fn plan(&mut self, ignored: &[Aspect]) -> Result<(Plan, u64)> {
        let mut check = Check::open(self.target, ignored).await?;
        let (keys, weight, expiring) = self.feed(&mut check, "checking", None).await?;
        let (source, time) = (&self.source, time::format(self.source.at_ms));
        ensure!(
            keys > 0 || !source.is_partial(),
            "no key matches --keys or --database at {time}: check the selection, or choose an earlier time with --at"
        );
        // In its own cluster, a missing user or library was deleted on purpose.
        let is_foreign = source.cluster_id.as_deref() != Some(self.target.cluster_id());
        let default = if is_foreign && !source.is_partial() { "add" } else { "skip" };
        let mode = |flag| self.matches.get_one::<String>(flag).map_or(default, String::as_str);
        let compares = |flag| !source.is_partial() || mode(flag) != "skip";
        let (mut users, mut functions) = (Changes::default(), Changes::default());
        if compares("users") {
            users = Changes::of_users(self.target, &source.catalog, mode("users")).await?;
        }
        if compares("functions") {
            functions = Changes::of_libraries(self.target, &source.catalog, mode("functions")).await?;
        }
        let mut settings = Changes::default();
        if compares("settings") {
            // A new plain-database would hide the keys that the cluster's applications are using.
            let is_safe = source.settings.is_empty()
                || self.matches.contains_id("settings")
                || self.target.key_count().await? == 0;
            let mode = if is_safe { mode("settings") } else { "skip" };
            settings = Changes::of_settings(self.target, &source.settings, mode).await?;
        }
        let (comparison, backup) = (check.finish().await?, source.backup_id().map(str::to_owned));
        Ok((
            Plan {
                source: self.store.location().to_string(),
                backup,
                time,
                keys,
                comparison,
                expiring,
                users,
                functions,
                settings,
            },
            weight,
        ))
    }

    /// Returns the number and weight of the keys, and what expires at once.
    async fn feed(
        &mut self,
        sink: &mut impl Sink,
        verb: &'static str,
        total: Option<u64>,
    ) -> Result<(u64, u64, expiry::Report)> {
        let mut expiry = Expiry::new(self.now_ms, self.matches.get_flag("keep-expired"));
        let (mut keys, mut weight) = (0, 0);
        let read = self.source.read(Throughput::new(verb, total), async |mut fragment, source_ms| {
            weight += fragment.weight() as u64;
            if !expiry.examine(&mut fragment, source_ms) {
                return Ok(());
            }
            keys += u64::from(starts_key(&fragment));
            sink.push(fragment).await
        });
        read.await?;
        Ok((keys, weight, expiry.report))
    }
}

impl Plan {
    fn describe(&self, replace: bool, keep: bool) -> String {
        let origin =
            self.backup.as_ref().map_or_else(|| "the archive".to_owned(), |id| format!("backup {id}"));
        let mut lines = vec![format!(
            "Restore {} as of {} from {origin} in {}",
            count(self.keys, "key"),
            self.time,
            self.source
        )];
        let Comparison { missing, expired, identical, different, differences, .. } = &self.comparison;
        let (new, fate) = (missing + expired, if replace { "to replace" } else { "in conflict" });
        let [new, same, other] = [new, *identical, *different].map(HumanCount);
        lines.push(format!("Keys: {new} new, {same} identical, {other} {fate}"));
        lines.extend(differences.iter().map(|difference| format!("  {fate}: {difference}")));
        let more = different - differences.len() as u64;
        lines.extend((more > 0).then(|| format!("  and {} more", HumanCount(more))));
        lines.extend(self.users.describe("Users", "--users"));
        lines.extend(self.functions.describe("Function libraries", "--functions"));
        lines.extend(self.settings.describe("Settings", "--settings"));
        lines.push(destination::LEFT_OUT.to_owned());
        if self.expiring.keys > 0 {
            lines.push(format!("\n{}", self.expiring.describe(keep)));
        }
        lines.join("\n")
    }
}
