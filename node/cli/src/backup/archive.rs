//! `weir backup start`, `stop` and `status`.

use super::destination;
use crate::progress::Meter;
use crate::read_only::warn_if_behind;
use crate::session::{POLL, Session};
use crate::table::Table;
use crate::terminal::{CheckFailed, note, print, print_json, printable, unless_interrupted};
use crate::{endpoint, flags};
use anyhow::{Context, Result, bail};
use clap::{ArgMatches, Command};
use weir_admin::ArchiveStatus;
use weir_backup::time;
use weir_env::Env;
use weir_env::time::{Duration, Instant, sleep};

/// `start` gives up waiting once uploads have failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(30);
/// How long `stop` waits for the latest writes to be archived.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// A larger difference between the archive's time and this machine's clock is reported.
const OFFSET_MS_MAX: u64 = 10_000;

const START_HELP: &str = "Examples:
  weir backup start s3://bucket/weir
  weir backup start file:///mnt/shared/weir --base-interval 1h

The nodes upload new writes every 2 seconds, so that any moment can be restored with `weir backup restore --at`.
They take S3 settings from their own environment. A folder must be shared by all nodes.
Returns when the first base is complete. Use `weir backup prune` to limit the size of the archive.";

const STOP_HELP: &str = "Examples:
  weir backup stop

Waits up to 10 seconds for the latest writes to be archived. What is stored stays restorable.";

const STATUS_HELP: &str = "Examples:
  weir backup status
  weir backup status --json

Exits with 1 if uploads fail or the archive is more than 10 seconds behind.";

pub(super) fn commands() -> [Command; 3] {
    let interval =
        flags::option("base-interval", "DURATION", "Time between full copies of a shard [default: 6h]");
    let start = Command::new("start")
        .about("Archive continuously, for restores to a point in time")
        .args([destination::argument("URL"), interval.value_parser(flags::duration_with_unit)])
        .args([flags::switch("no-wait", "Do not wait for the first base"), flags::timeout()])
        .after_help(START_HELP);
    let stop = Command::new("stop").about("Stop archiving").after_help(STOP_HELP);
    let status = Command::new("status").about("Show how far each shard is archived").after_help(STATUS_HELP);
    [start, stop, status]
        .map(|command| command.args([flags::json(), flags::yes().hide(true)]).args(endpoint::flags()))
}

async fn ask(session: &mut Session, words: &[&str]) -> Result<Option<ArchiveStatus>> {
    Ok(session.request(&[&["WEIR", "BACKUP"], words].concat()).await?)
}

async fn connect(matches: &ArgMatches) -> Result<Session> {
    let mut session = Session::new(matches)?;
    session.status().await?;
    Ok(session)
}

pub(super) async fn start(matches: &ArgMatches) -> Result<()> {
    let url = destination::location(matches)?.to_string();
    let interval_ms =
        matches.get_one::<Duration>("base-interval").map(|interval| interval.as_millis().to_string());
    let mut words = vec!["START", &url];
    words.extend(interval_ms.iter().flat_map(|ms| ["BASEINTERVAL", ms]));
    let mut session = connect(matches).await?;
    note(destination::LEFT_OUT);
    let mut meter = Meter::new(0);
    meter.say("checking that all nodes can write to the destination");
    let mut status = ask(&mut session, &words).await?;
    if !matches.get_flag("no-wait") {
        let waited = flags::within_timeout(matches, Box::pin(wait_for_bases(&mut session, &mut meter)));
        let waited = unless_interrupted(waited).await.context(
            "interrupted. Archiving continues in the cluster: see `weir backup status`. To cancel it, run `weir backup stop`",
        )?;
        status = Some(waited.context("timed out before the first base was complete; archiving continues")??);
    }
    drop(meter);
    show(matches, status.as_ref())
}

async fn wait_for_bases(session: &mut Session, meter: &mut Meter) -> Result<ArchiveStatus> {
    let mut failing_since = None;
    loop {
        let status = ask(session, &["STATUS"]).await?.context("archiving was stopped")?;
        let done = status.shards.iter().filter(|shard| status.has_base(shard)).count();
        if done == status.shards.len()
            && status.archived_ms() >= status.shards.iter().filter_map(|shard| shard.base_ms).max()
        {
            return Ok(status);
        }
        failing_since = status.first_error().map(|_| failing_since.unwrap_or_else(Instant::now));
        let error = status
            .first_error()
            .map(|error| format!(": {}", printable(error.as_bytes())))
            .unwrap_or_default();
        if failing_since.is_some_and(|since| since.elapsed() > FAILING_MAX) {
            bail!("the first base has failed{error}. The cluster keeps trying until `weir backup stop`");
        }
        meter.say(&format!("{done} of {} shards have a base{error}", status.shards.len()));
        sleep(POLL).await;
    }
}

pub(super) async fn stop(matches: &ArgMatches) -> Result<()> {
    let mut session = connect(matches).await?;
    let Some(mut status) = ask(&mut session, &["STATUS"]).await? else { return show(matches, None) };
    let (requested_ms, deadline) = (Some(status.now_ms), Instant::now() + FLUSH_TIMEOUT);
    let mut meter = Meter::new(0);
    while status.archived_ms() < requested_ms && status.first_error().is_none() && Instant::now() < deadline {
        meter.say("archiving the latest writes");
        sleep(POLL).await;
        let Some(newer) = ask(&mut session, &["STATUS"]).await? else { break };
        status = newer;
    }
    drop(meter);
    ask(&mut session, &["STOP"]).await?;
    if status.archived_ms() < requested_ms {
        note("warning: the latest writes were not archived");
    }
    if matches.get_flag("json") {
        return print_json(
            &serde_json::json!({ "running": false, "url": status.url, "archived_ms": status.archived_ms() }),
        );
    }
    let until =
        status.archived_ms().map(|ms| format!(", which reaches {}", time::format(ms))).unwrap_or_default();
    print(&format!("Stopped archiving to {}{until}", printable(status.url.as_bytes())))
}

pub(super) async fn status(matches: &ArgMatches) -> Result<()> {
    let mut session = Session::new(matches)?;
    warn_if_behind(&session.status().await?);
    let status = ask(&mut session, &["STATUS"]).await?;
    show(matches, status.as_ref())?;
    let wall_ms = Env::system().clock.wall_ms();
    if let Some(status) = status.as_ref().filter(|status| status.now_ms.abs_diff(wall_ms) > OFFSET_MS_MAX) {
        note(&format!(
            "warning: the archive's time is {}, which is {} s {} this machine's clock. `restore --at` goes by the archive's time",
            time::format(status.now_ms),
            status.now_ms.abs_diff(wall_ms) / 1000,
            if status.now_ms > wall_ms { "ahead of" } else { "behind" }
        ));
    }
    match status {
        Some(status) if status.first_error().is_some() => Err(CheckFailed("the archive is failing").into()),
        Some(status) if status.is_behind() => Err(CheckFailed("the archive is behind").into()),
        _ => Ok(()),
    }
}

fn show(matches: &ArgMatches, status: Option<&ArchiveStatus>) -> Result<()> {
    if matches.get_flag("json") {
        let mut document = status.map_or_else(|| serde_json::json!({}), |status| serde_json::json!(status));
        document["running"] = status.is_some().into();
        document["archived_ms"] = status.and_then(ArchiveStatus::archived_ms).into();
        document["lag_ms"] = status.map(ArchiveStatus::lag_ms).into();
        return print_json(&document);
    }
    let Some(status) = status else { return print("The cluster is not archiving.") };
    let mut table = Table::new(&["SHARD", ">INDEX", "ARCHIVED UNTIL", ">LAG", "NEWEST BASE", "STATE"]);
    let time_cell = |ms: Option<u64>| ms.filter(|ms| *ms > 0).map_or_else(|| "-".to_owned(), time::format);
    for shard in &status.shards {
        let state = if status.has_base(shard) { "ok" } else { "uploading a base" };
        table.row([
            shard.shard.to_string(),
            shard.index.map_or_else(|| "-".to_owned(), |index| index.to_string()),
            time_cell(shard.archived_ms),
            format!("{:.1} s", shard.lag_ms as f64 / 1000.0),
            time_cell(shard.base_ms),
            shard.error.clone().unwrap_or_else(|| state.to_owned()),
        ]);
    }
    let interval = humantime::format_duration(Duration::from_millis(status.base_interval_ms));
    let error = status
        .error
        .as_ref()
        .map(|error| format!("\n\nUsers and functions: {}", printable(error.as_bytes())));
    let (url, since) = (printable(status.url.as_bytes()), time::format(status.started_ms));
    print(&format!(
        "Archiving to {url} since {since}, with a base every {interval}\n\n{table}{}",
        error.unwrap_or_default()
    ))
}
