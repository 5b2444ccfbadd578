//! The Rust worker's side of the scenarios in `tests/clients/queues`, where `app.py` describes the protocol.

mod handlers;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use weir_client::{Client, Error, GroupStart, Policy, Worker};

const GROUP: &str = "workers";

#[derive(Deserialize)]
struct Scenario {
    url: String,
    name: String,
    #[serde(default)]
    worker: WorkerOptions,
}

/// Options of the Python library.
#[derive(Deserialize, Default)]
#[serde(default)]
struct WorkerOptions {
    concurrency: Option<usize>,
    take_ahead: bool,
    runs: bool,
    timeout: Option<String>,
    size: Option<usize>,
    wait: Option<String>,
    attempts: Option<u64>,
    backoff: Option<String>,
    lease: Option<String>,
    rate: Option<String>,
    key_rate: Option<String>,
}

fn duration(text: &str) -> Result<Duration> {
    let units = [("ms", 1), ("s", 1000), ("h", 3_600_000)];
    let parsed =
        units.into_iter().find_map(|(unit, ms)| Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * ms));
    Ok(Duration::from_millis(parsed.with_context(|| format!("unknown duration {text}"))?))
}

fn drains() -> bool {
    std::env::args().any(|word| word == "--drain")
}

fn rate(text: &str) -> Result<(u64, Duration)> {
    let (count, window) = text.split_once('/').context("a rate without a window")?;
    Ok((count.parse()?, duration(window)?))
}

/// Creates the group with the policy that the other libraries would give it. An existing group stays as it is.
async fn create_group(client: &Client, name: &str, options: &WorkerOptions) -> Result<()> {
    match client.xgroup_create(name, GROUP, GroupStart::First).await {
        Err(Error::Server(error)) if error.code() == "BUSYGROUP" => return Ok(()),
        created => created?,
    }
    let mut policy = Policy::default()
        .ack_wait(duration(options.lease.as_deref().unwrap_or("30s"))?)
        .backoff([duration(options.backoff.as_deref().unwrap_or("1s"))?])
        .deliveries_max(options.attempts.unwrap_or(10))
        .dead_letters(format!("{{{name}}}:dead"))
        .key_field("key")
        .priority_field("priority");
    if let Some((count, window)) = options.rate.as_deref().map(rate).transpose()? {
        policy = policy.rate(count, window);
    }
    if let Some((count, window)) = options.key_rate.as_deref().map(rate).transpose()? {
        policy = policy.key_rate(count, window);
    }
    client.xgroup_set_policy(name, GROUP, &policy).await?;
    Ok(client.raw("XCFGSET").key(name).arg("RETAIN-UNACKED").arg("yes").query::<()>().await?)
}

async fn start(client: Client, name: &str, options: &WorkerOptions) -> Result<Worker> {
    let mut worker = client.worker(name, GROUP, format!("rust-{}", std::process::id()));
    worker = worker
        .concurrency(options.concurrency.unwrap_or(1))
        .take_ahead(options.take_ahead)
        .runs(options.runs);
    if let Some(timeout) = &options.timeout {
        worker = worker.handler_timeout(duration(timeout)?);
    }
    // A worker of the other libraries that drains its queue does not wait for full batches either.
    if let Some(wait) = options.wait.as_ref().filter(|_| !drains()) {
        worker = worker.batch_wait(duration(wait)?);
    }
    let Some(size) = options.size else {
        let handler = move |job| {
            let client = client.clone();
            async move { handlers::handle(&client, &job).await }
        };
        return Ok(worker.run_with_results(handler).await?);
    };
    let handler = move |jobs| {
        let client = client.clone();
        async move { handlers::handle_batch(&client, &jobs).await }
    };
    Ok(worker.batch_size(size).run_batches_with_results(handler).await?)
}

async fn wait_until_drained(client: &Client, name: &str) -> Result<()> {
    loop {
        let groups = client.xinfo_groups(name).await?;
        if groups.iter().any(|group| group.name == GROUP && group.pending == 0 && group.lag == Some(0)) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let Scenario { url, name, worker: options } = serde_json::from_str(&std::env::var("SCENARIO")?)?;
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let mut terminated = signal(SignalKind::terminate())?;
    let client = Client::connect_url(&url).await?;
    create_group(&client, &name, &options).await?;
    let worker = start(client.clone(), &name, &options).await?;
    tokio::select! {
        _ = terminated.recv() => {}
        drained = wait_until_drained(&client, &name), if drains() => drained?,
    }
    let (work, returned) = (worker.stop().await?, handlers::POSTPONED.load(Ordering::Relaxed));
    let failed = work.failures.saturating_sub(returned);
    println!("{}", json!({"done": work.acknowledged, "failed": failed, "returned": returned}));
    Ok(())
}
