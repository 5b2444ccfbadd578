//! Records commands and replies without interpreting them, in the format of `tests/porcupine/history.go`.

use anyhow::{Context, Result, bail};
use serde::Serialize;
use serde_json::Value as Json;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::client::{ClusterClient, Fate, is_passing};
use weir_harness::connection::{show, words};
use weir_resp::Value;

/// How long [`Client::insist`] repeats a command.
const INSIST_MAX: Duration = Duration::from_secs(60);

/// The calls of all clients. Clones share them.
#[derive(Debug, Clone)]
pub struct Log {
    began: Instant,
    calls: Arc<Mutex<Vec<Call>>>,
}

#[derive(Debug, Serialize)]
struct Call {
    client: u32,
    start: u64,
    end: u64,
    command: Vec<String>,
    #[serde(flatten)]
    outcome: Outcome,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Reply(Json),
    Error(String),
    Lost(String),
}

impl Default for Log {
    fn default() -> Self {
        Log { began: Instant::now(), calls: Arc::default() }
    }
}

impl Log {
    /// Microseconds since the log was created.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a call that has just ended, unless nothing was sent. `start` is from before it was sent.
    pub fn record(&self, client: u32, start: u64, command: &str, fate: &Fate) {
        let outcome = match fate {
            Fate::Done(reply) => Outcome::Reply(to_json(reply)),
            Fate::Refused(error) => Outcome::Error(error.clone()),
            Fate::Unknown(cause) => Outcome::Lost(cause.clone()),
            Fate::Unreachable => return,
        };
        let call = Call { client, start, end: self.now(), command: words(command), outcome };
        self.calls.lock().expect("no panic under this lock").push(call);
    }

    /// Writes one JSON line per call.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> Result<()> {
        let mut file =
            BufWriter::new(std::fs::File::create(path).with_context(|| path.display().to_string())?);
        for call in self.calls.lock().expect("no panic under this lock").iter() {
            serde_json::to_writer(&mut file, call)?;
            file.write_all(b"\n")?;
        }
        Ok(file.flush()?)
    }
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Int(number) => Json::from(*number),
        Value::Array(items) => items.iter().map(to_json).collect(),
        nil if nil.is_nil() => Json::Null,
        text => Json::from(show(text)),
    }
}

/// A cluster client that records each attempt. A command is a line without spaces in its arguments.
#[derive(Debug)]
pub struct Client {
    log: Log,
    number: u32,
    cluster: ClusterClient,
}

impl Client {
    /// A client that gives each call at most `limit`.
    pub fn new(log: &Log, number: u32, seeds: &[String], limit: Duration) -> Client {
        Client { log: log.clone(), number, cluster: ClusterClient::new(seeds, limit) }
    }

    /// One attempt, at the node believed to lead `key`.
    pub async fn attempt(&mut self, key: &str, command: &str) -> Fate {
        let start = self.log.now();
        let fate = self.cluster.attempt(key, &words(command)).await;
        self.log.record(self.number, start, command, &fate);
        fate
    }

    /// One attempt at the given node.
    pub async fn attempt_at(&mut self, address: &str, command: &str) -> Fate {
        let start = self.log.now();
        let fate = self.cluster.attempt_at(address, &words(command)).await;
        self.log.record(self.number, start, command, &fate);
        fate
    }

    /// Repeats a command until a leader has run it.
    ///
    /// # Errors
    /// None has within a minute.
    pub async fn insist(&mut self, key: &str, command: &str) -> Result<()> {
        let deadline = Instant::now() + INSIST_MAX;
        loop {
            match self.attempt(key, command).await {
                Fate::Done(_) => return Ok(()),
                Fate::Refused(error) if !is_passing(&error) => return Ok(()),
                fate if Instant::now() >= deadline => bail!("{command}: {fate:?} after {INSIST_MAX:?}"),
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// The address of the node that last ran a command on `key`.
    pub fn leader_of(&self, key: &str) -> Option<&str> {
        self.cluster.leader_of(key)
    }

    /// Deletes keys of one slot that are no longer used. This is not recorded.
    ///
    /// # Errors
    /// The cluster does not do so within a minute.
    pub async fn clean_up(&mut self, keys: &[String]) -> Result<()> {
        let Some(first) = keys.first() else { return Ok(()) };
        let command = words(&format!("DEL {}", keys.join(" ")));
        self.cluster.insist(first, &command, INSIST_MAX).await.map(drop).map_err(anyhow::Error::msg)
    }
}
