//! Handlers that do what each job's data says, and print events as JSON lines.

use crate::duration;
use anyhow::{Context, Result, bail};
use rustix::process::{Signal, getpid, kill_process};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use weir_client::{Batch, Client, Delivery, JobStatus, NewJob};

/// How many attempts have postponed their jobs. The worker counts them among its failures.
pub(crate) static POSTPONED: AtomicU64 = AtomicU64::new(0);

#[derive(Deserialize, Default)]
#[serde(default)]
struct Instructions {
    /// Each has a command, a key and further arguments.
    writes: Vec<Vec<Value>>,
    sleep: f64,
    /// Like `sleep`, but it blocks the thread.
    block: f64,
    #[serde(alias = "wait_for_file")]
    until_file: Option<PathBuf>,
    needs_file: Option<PathBuf>,
    fails_until: Option<PathBuf>,
    /// A signal for the worker's own process.
    kill: Option<i32>,
    failures: u64,
    fatal: Option<String>,
    /// The delay of the first attempt, or of every one after `busy` seconds.
    retry_after: Option<String>,
    postpone: Option<String>,
    busy: f64,
    progress: Vec<Value>,
    result: Value,
    /// The data of jobs to submit. The job `fan-in` runs after them, and returns their results.
    children: Vec<Value>,
    fails_batch: bool,
    omits_outcome: bool,
    /// How a batch ends once this job is cancelled or lost.
    at_signal: Option<String>,
}

fn data_of(job: &Delivery) -> Result<Value> {
    let mut data: Value = serde_json::from_str(job.entry.get_str("data").context("a job without data")?)?;
    if let Some(amendment) = data["amendment"].as_str().and_then(|path| std::fs::read(path).ok()) {
        for (name, value) in serde_json::from_slice::<serde_json::Map<_, _>>(&amendment)? {
            data[name] = value;
        }
    }
    Ok(data)
}

pub(crate) async fn handle(client: &Client, job: &Delivery) -> Result<Value> {
    let data = data_of(job)?;
    println!("{}", json!({"event": "start", "data": data, "attempt": job.deliveries}));
    let instructions = Instructions::deserialize(&data)?;
    if let Some(signal) = instructions.kill {
        kill_process(getpid(), Signal::from_named_raw(signal).context("unknown signal")?)?;
    }
    while instructions.until_file.as_ref().is_some_and(|path| !path.exists()) {
        sleep(Duration::from_millis(10)).await;
    }
    attach(client, job, &instructions)?;
    std::thread::sleep(Duration::from_secs_f64(instructions.block));
    if job.deliveries == 1 && job.previous_error().is_none() && instructions.sleep > 0.0 {
        tokio::select! {
            () = sleep(Duration::from_secs_f64(instructions.sleep)) => {}
            () = job.lease_lost() => println!("{}", json!({"event": "cancelled"})),
        }
    }
    conclude(job, instructions).await
}

fn attach(client: &Client, job: &Delivery, instructions: &Instructions) -> Result<()> {
    let text = |word: &Value| word.as_str().map_or_else(|| word.to_string(), str::to_owned);
    for words in &instructions.writes {
        let name = ["INCR", "RPUSH", "SETRANGE"].into_iter().find(|name| words[0] == *name);
        let mut command = client.raw(name.context("unknown write")?).key(text(&words[1]));
        for word in &words[2..] {
            command = command.arg(text(word));
        }
        job.attach(command.query::<()>())?;
    }
    for progress in &instructions.progress {
        job.progress(progress)?;
    }
    if !instructions.children.is_empty() {
        let queue = client.queue(&job.stream);
        let children = instructions.children.iter().map(|data| job.submit(&queue, NewJob::new(data)));
        let fan_in =
            NewJob::new(&json!({})).id("fan-in").name("collect").key("k").priority(1).allow_failures();
        job.submit(&queue, fan_in.after(children.collect::<Result<Vec<_>, _>>()?))?;
    }
    Ok(())
}

async fn conclude(job: &Delivery, instructions: Instructions) -> Result<Value> {
    if job.deliveries <= instructions.failures {
        bail!("failure {}", job.deliveries);
    }
    if instructions.fails_until.is_some_and(|path| !path.exists()) {
        bail!("outage");
    }
    let lacks_file = instructions.needs_file.is_some_and(|path| !path.exists());
    if let Some(reason) = instructions.fatal.or_else(|| lacks_file.then(|| "no file".into())) {
        job.give_up();
        bail!("Fatal: {reason}");
    }
    let once = instructions.retry_after.filter(|_| job.previous_error().is_none());
    if let Some(delay) = once.or(instructions.postpone) {
        sleep(Duration::from_secs_f64(instructions.busy)).await;
        job.postpone(duration(&delay)?);
        POSTPONED.fetch_add(1, Ordering::Relaxed);
        bail!("RetryAfter: {delay}");
    }
    let results = job.inputs()?.iter().map(JobStatus::result::<Value>).collect::<Result<Vec<_>, _>>()?;
    Ok(if results.is_empty() { instructions.result } else { results.into() })
}

pub(crate) async fn handle_batch(client: &Client, jobs: &Batch) -> Result<Vec<Result<Value>>> {
    let data = jobs.iter().map(data_of).collect::<Result<Vec<_>>>()?;
    println!("{}", json!({"event": "batch", "numbers": Vec::from_iter(data.iter().map(|data| &data["n"]))}));
    let instructions = data.iter().map(Instructions::deserialize).collect::<Result<Vec<_>, _>>()?;
    for (job, own) in jobs.iter().zip(&instructions).filter(|(job, _)| job.deliveries == 1) {
        let Some(ending) = own.at_signal.as_deref() else { continue };
        job.lease_lost().await;
        let count = match ending {
            "raise" => bail!("stopped"),
            "outcomes" => jobs.len(),
            "too few" => 1,
            _ => 0,
        };
        return Ok(Vec::from_iter((0..count).map(|_| Ok(Value::Null))));
    }
    let mut outcomes = Vec::new();
    for (job, own) in jobs.iter().zip(&instructions) {
        match handle(client, job).await {
            Err(error) if own.fails_batch => return Err(error),
            outcome => outcomes.push(outcome),
        }
    }
    if instructions.iter().any(|own| own.omits_outcome) {
        outcomes.pop();
    }
    Ok(outcomes)
}
