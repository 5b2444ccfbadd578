//! The workloads. Each is rate-limited and reads back what was acknowledged. Together they write about 200 MB per minute.

use crate::MINUTE;
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use weir_harness::client::ClusterClient;
use weir_harness::process::Cluster;
use weir_harness::testing::key_led_by;
use weir_resp::{ErrorKind, Value};

pub(crate) const NODE_CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/node");

/// A command that does not succeed within this time, retries included, fails the run.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const ENTRY_BYTES: usize = 10_000;
const STREAM_ENTRIES: u64 = 500;
const KEY_BYTES: usize = 1_000;
const KEY_TTL: Duration = Duration::from_secs(10);
const LARGE_VALUE_BYTES: usize = 20_000_000;

/// The name of a workload and the number of writes that it verified.
type Verified = (&'static str, u64);

pub(crate) struct Load {
    tasks: JoinSet<Result<Verified>>,
    stop: watch::Sender<bool>,
    written_bytes: Arc<AtomicU64>,
}

impl Load {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let (stop, stopped) = watch::channel(false);
        let written_bytes = Arc::<AtomicU64>::default();
        let worker = |period| {
            let mut pace = interval(period);
            pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let client = ClusterClient::new(&cluster.addresses(), COMMAND_TIMEOUT);
            Worker { client, pace, stopped: stopped.clone(), written_bytes: written_bytes.clone() }
        };
        let mut tasks = JoinSet::new();
        for node in 0..cluster.len() {
            tasks.spawn(capped_stream(worker(WRITE_INTERVAL), key_led_by(cluster, node).await));
        }
        tasks.spawn(short_lived_keys(worker(WRITE_INTERVAL)));
        tasks.spawn(large_value(worker(MINUTE)));
        tasks.spawn(bullmq(worker(Duration::from_secs(1)), cluster.addresses()));
        Self { tasks, stop, written_bytes }
    }

    /// Acknowledged payload, without BullMQ's. Every node stores all of it.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Relaxed)
    }

    /// Fails if a workload has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        match self.tasks.try_join_next() {
            Some(result) => bail!("{} ended early", result??.0),
            None => Ok(()),
        }
    }

    pub(crate) async fn stop(mut self) -> Result<BTreeMap<&'static str, u64>> {
        self.stop.send_replace(true);
        let mut verified = BTreeMap::new();
        while let Some(result) = self.tasks.join_next().await {
            let (workload, count) = result??;
            *verified.entry(workload).or_default() += count;
        }
        Ok(verified)
    }
}

/// A command that was rejected or timed out.
#[derive(Debug)]
struct Failed {
    kind: ErrorKind,
    message: String,
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

struct Worker {
    client: ClusterClient,
    pace: Interval,
    stopped: watch::Receiver<bool>,
    written_bytes: Arc<AtomicU64>,
}

impl Worker {
    /// Waits for the next turn; false once the run is over.
    async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.stopped.wait_for(|stopped| *stopped) => false,
            _ = self.pace.tick() => true,
        }
    }

    /// Sends an idempotent command whose first argument is its key, retrying through failovers.
    async fn call(&mut self, command: &[&str]) -> Result<Value> {
        let reply = self.client.insist(command[1], command, COMMAND_TIMEOUT).await;
        reply.map_err(|error| {
            let message = format!("{} {}: {error}", command[0], command[1]);
            anyhow!(Failed { kind: ErrorKind::of(&error), message })
        })
    }

    async fn write(&mut self, command: &[&str]) -> Result<()> {
        self.call(command).await?;
        self.written_bytes.fetch_add(command.iter().map(|word| word.len() as u64).sum(), Relaxed);
        Ok(())
    }
}

fn payload(number: u64, bytes: usize) -> String {
    format!("{number:020}").repeat(bytes / 20)
}

fn bulk(text: String) -> Value {
    Value::Bulk(Bytes::from(text))
}

async fn capped_stream(mut worker: Worker, key: String) -> Result<Verified> {
    let (mut last, maxlen) = (0, STREAM_ENTRIES.to_string());
    while worker.next().await {
        last += 1;
        let (id, value) = (format!("{last}-0"), payload(last, ENTRY_BYTES));
        match worker.write(&["XADD", &key, "MAXLEN", &maxlen, &id, "v", &value]).await {
            // An earlier attempt with an unknown outcome was applied.
            Err(error)
                if matches!(error.downcast_ref(), Some(Failed { kind: ErrorKind::IdTooSmall, .. })) => {}
            result => result?,
        }
        // Every entry is read twice before it is trimmed.
        if last % (STREAM_ENTRIES / 2) == 0 {
            verify_stream(&mut worker, &key, last).await?;
        }
    }
    verify_stream(&mut worker, &key, last).await?;
    Ok(("stream entries", last))
}

async fn verify_stream(worker: &mut Worker, key: &str, last: u64) -> Result<()> {
    let first = last.saturating_sub(STREAM_ENTRIES) + 1;
    let entry = |number| {
        let fields = vec![bulk("v".into()), bulk(payload(number, ENTRY_BYTES))];
        Value::Array(vec![bulk(format!("{number}-0")), Value::Array(fields)])
    };
    let found = worker.call(&["XRANGE", key, "-", "+"]).await?;
    let expected = Value::Array((first..=last).map(entry).collect());
    ensure!(
        found == expected,
        "stream {key} does not hold exactly the acknowledged entries {first} to {last}"
    );
    Ok(())
}

async fn short_lived_keys(mut worker: Worker) -> Result<Verified> {
    let (mut number, mut verified, mut unread) = (0, 0, VecDeque::new());
    let ttl = KEY_TTL.as_secs().to_string();
    while worker.next().await {
        number += 1;
        unread.push_back((number, Instant::now()));
        worker.write(&["SET", &format!("short:{number}"), &payload(number, KEY_BYTES), "EX", &ttl]).await?;
        while let Some(&(old, sent)) = unread.front().filter(|(_, sent)| sent.elapsed() > KEY_TTL / 4) {
            unread.pop_front();
            let found = worker.call(&["GET", &format!("short:{old}")]).await?;
            // After a long outage the key may have expired.
            if sent.elapsed() < KEY_TTL * 3 / 4 {
                ensure!(found == bulk(payload(old, KEY_BYTES)), "short:{old} was lost before it expired");
                verified += 1;
            }
        }
    }
    ensure!(worker.call(&["EXISTS", "short:1"]).await? == Value::Int(0), "short:1 never expired");
    Ok(("short-lived keys", verified))
}

async fn large_value(mut worker: Worker) -> Result<Verified> {
    let mut number = 0;
    let mut running = worker.next().await;
    while running {
        number += 1;
        let value = payload(number, LARGE_VALUE_BYTES);
        worker.write(&["SET", "large", &value]).await?;
        running = worker.next().await;
        ensure!(worker.call(&["GET", "large"]).await? == bulk(value), "large value {number} was lost");
    }
    Ok(("20 MB values", number))
}

/// Runs `soak_bullmq.mjs`, which stops when its stdin closes and prints the number of jobs if all were processed.
async fn bullmq(mut worker: Worker, addresses: Vec<String>) -> Result<Verified> {
    let mut child = Command::new("node")
        .arg(format!("{NODE_CLIENTS}/soak_bullmq.mjs"))
        .args(addresses)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start `node`; run `ops/setup soak`")?;
    while child.try_wait()?.is_none() && worker.next().await {}
    let output = tokio::task::spawn_blocking(|| child.wait_with_output()).await??;
    ensure!(output.status.success(), "BullMQ failed with {}; its error is on stderr", output.status);
    Ok(("BullMQ jobs", String::from_utf8(output.stdout)?.trim().parse()?))
}
