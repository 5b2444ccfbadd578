//! The Rust worker's side of the scenarios in `tests/clients/queues`, where `app.py` describes the protocol.

use anyhow::{Context, Result, bail};
use rustix::process::{Signal, getpid, kill_process};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use weir_client::{Client, Delivery, JobStatus, NewJob};

#[derive(Deserialize)]
struct Scenario {
    url: String,
    name: String,
    #[serde(default)]
    worker: WorkerOptions,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct WorkerOptions {
    concurrency: Option<usize>,
    take_ahead: bool,
    runs: bool,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Instructions {
    /// Each has a command, a key and further arguments.
    writes: Vec<Vec<String>>,
    sleep: f64,
    until_file: Option<PathBuf>,
    /// A signal for the worker's own process.
    kill: Option<i32>,
    failures: u64,
    progress: Option<Value>,
    result: Value,
    /// The data of jobs to submit. The job `fan-in` runs after them, and returns their results.
    children: Vec<Value>,
}

async fn handle(client: Client, job: Delivery) -> Result<Value> {
    let mut data: Value = serde_json::from_str(job.entry.get_str("data").context("a job without data")?)?;
    if let Some(amendment) = data["amendment"].as_str().and_then(|path| std::fs::read(path).ok()) {
        for (name, value) in serde_json::from_slice::<serde_json::Map<_, _>>(&amendment)? {
            data[name] = value;
        }
    }
    println!("{}", json!({"event": "start", "data": data, "attempt": job.deliveries}));
    let instructions = Instructions::deserialize(&data)?;
    if let Some(signal) = instructions.kill {
        kill_process(getpid(), Signal::from_named_raw(signal).context("unknown signal")?)?;
    }
    while instructions.until_file.as_ref().is_some_and(|path| !path.exists()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for words in &instructions.writes {
        let name = ["INCR", "RPUSH"].into_iter().find(|name| *name == words[0]).context("unknown write")?;
        let mut command = client.raw(name).key(words[1].as_str());
        for word in &words[2..] {
            command = command.arg(word.as_str());
        }
        job.attach(command.query::<()>())?;
    }
    if let Some(progress) = &instructions.progress {
        job.progress(progress)?;
    }
    if !instructions.children.is_empty() {
        let queue = client.queue(&job.stream);
        let children = instructions.children.iter().map(|data| job.submit(&queue, NewJob::new(data)));
        let fan_in =
            NewJob::new(&json!({})).id("fan-in").name("collect").key("k").priority(1).allow_failures();
        job.submit(&queue, fan_in.after(children.collect::<Result<Vec<_>, _>>()?))?;
    }
    if job.deliveries == 1 {
        tokio::time::sleep(Duration::from_secs_f64(instructions.sleep)).await;
    }
    if job.deliveries <= instructions.failures {
        bail!("failure {}", job.deliveries);
    }
    let results = job.inputs()?.iter().map(JobStatus::result::<Value>).collect::<Result<Vec<_>, _>>()?;
    Ok(if results.is_empty() { instructions.result } else { results.into() })
}

#[tokio::main]
async fn main() -> Result<()> {
    let scenario: Scenario = serde_json::from_str(&std::env::var("SCENARIO")?)?;
    let client = Client::connect_url(&scenario.url).await?;
    let consumer = format!("rust-{}", std::process::id());
    let worker = client.worker(scenario.name.as_str(), "workers", consumer.as_str());
    let WorkerOptions { concurrency, take_ahead, runs } = scenario.worker;
    let worker = worker.concurrency(concurrency.unwrap_or(16)).take_ahead(take_ahead).runs(runs);
    let _worker = worker.run_with_results(move |job| handle(client.clone(), job)).await?;
    std::future::pending().await
}
