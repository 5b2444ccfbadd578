//! `weir backup create`.

use super::catalog::cluster_settings;
use super::destination::{self, count};
use crate::terminal::{note, print, print_json};
use crate::transfer::{Exporter, Target, Throughput, starts_key};
use crate::{endpoint, flags};
use anyhow::{Result, ensure};
use clap::{ArgMatches, Command};
use indicatif::HumanBytes;
use weir_backup::backup::{Catalog, Manifest, Writer};
use weir_backup::{Settings, Store, time};
use weir_env::Env;
use weir_env::time::{Duration, timeout};

/// How long a failed backup may take to delete its objects.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a complete backup waits for the cluster to note its time.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const HELP: &str = "Examples:
  weir backup create /var/backups/weir
  weir backup create s3://bucket/weir --url redis://db1:7001

Copies all databases, users, functions and cluster settings as of one moment, while the cluster keeps serving.
This command writes the files, so a folder is on this machine.
A destination holds any number of backups of one cluster.";

pub(super) fn command() -> Command {
    Command::new("create")
        .about("Write a consistent backup of the running cluster")
        .args([destination::argument("DEST"), flags::json(), flags::yes().hide(true)])
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(super) async fn run(matches: &ArgMatches) -> Result<()> {
    let (env, location) = (Env::system(), destination::location(matches)?);
    let target = Target::connect(matches).await?;
    let store = Store::create(&env, &location).await?.patient(note);
    store.is_claimed_by(target.cluster_id()).await?;
    note(destination::LEFT_OUT);
    let mut started = None;
    let written = target.guard(async {
        let settings = cluster_settings(&target).await?.unwrap_or_default();
        let exporter = Exporter::open(&target).await?;
        let at_ms = exporter.cut().shards.iter().map(|shard| shard.time_ms).max().unwrap_or(0);
        let log_ms = exporter.log_ms().unwrap_or(at_ms);
        let random = env.rng.u64() as u16;
        let writer = Writer::start_with_log_time(&store, target.cluster_id(), at_ms, log_ms, random).await?;
        copy(exporter, started.insert(writer), &settings).await
    });
    let (id, manifest) = match Box::pin(written).await {
        Ok(written) => written,
        Err(error) => {
            if let Some(writer) = started
                && !matches!(timeout(CLEANUP_TIMEOUT, writer.abandon()).await, Ok(Ok(())))
            {
                note("the incomplete backup may have left files, which `weir backup prune` deletes");
            }
            return Err(error);
        }
    };
    let Manifest { at_ms, keys, parts, catalog, .. } = manifest;
    let report = ["WEIR", "EXPORT", "SAVED", &at_ms.to_string()];
    if !matches!(timeout(REPORT_TIMEOUT, target.call(&report)).await, Ok(Ok(_))) {
        note(
            "the backup is complete, but the cluster could not be notified, so its metrics show an older one",
        );
    }
    let (bytes, users, libraries) =
        (parts.iter().map(|part| part.bytes).sum(), catalog.users.len(), catalog.libraries.len());
    if matches.get_flag("json") {
        return print_json(&serde_json::json!({
            "id": id, "destination": location.to_string(), "time": time::format(at_ms),
            "keys": keys, "bytes": bytes, "users": users, "libraries": libraries,
        }));
    }
    let (keys, users, bytes) = (count(keys, "key"), count(users as u64, "user"), HumanBytes(bytes));
    let functions = if libraries > 0 { " and all functions" } else { "" };
    print(&format!(
        "Created backup {id} in {location}\n{keys}, {users}{functions} as of {}, {bytes}",
        time::format(at_ms)
    ))
}

async fn copy(exporter: Exporter, writer: &mut Writer, settings: &Settings) -> Result<(String, Manifest)> {
    let cut = exporter.cut();
    let catalog = Catalog {
        users: cut.users.iter().map(|(name, user)| (name.clone(), user.describe())).collect(),
        libraries: cut.libraries.iter().map(|(name, library)| (name.clone(), library.text.clone())).collect(),
    };
    let mut meter = Throughput::new("backing up", Some(cut.shards.iter().map(|shard| shard.bytes).sum()));
    for shard in &cut.shards {
        let (mut chunks, mut copied) = (exporter.chunks(shard.shard), 0);
        while let Some(fragments) = chunks.next().await? {
            let keys = fragments.iter().filter(|fragment| starts_key(fragment)).count() as u64;
            meter.advance(writer.push(&fragments).await?, keys);
            copied += keys;
        }
        ensure!(
            copied == shard.keys,
            "shard {} has {} keys but sent {copied}: use the same version of weir as the cluster",
            shard.shard,
            shard.keys
        );
    }
    exporter.finish().await;
    Ok((writer.id().to_owned(), writer.finish_with_settings(catalog, settings).await?))
}
