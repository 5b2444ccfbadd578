//! The same cold replay from JetStream file streams with three replicas.
//!
//! The settings favour JetStream: it syncs at its default interval, pending acknowledgements are unlimited, clients
//! connect to the leaders, and a consumer waits for its acknowledgements only once, at the end.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::sleep;
use weir_harness::process::Process;

use super::entries::{Entry, Generator};
use super::figures::Figures;
use super::monitor::Monitor;
use super::wire::{PATIENCE, Wire};
use super::{Backlog, STREAMS, replay};
use crate::servers::nats;
use crate::servers::target::Target;

/// Returns the entries per second of the replay.
pub(super) async fn measure(
    options: &Backlog,
    length: u64,
    program: PathBuf,
    dir: &Path,
    figures: &mut Figures,
) -> Result<f64> {
    std::fs::create_dir_all(dir)?;
    let (processes, first_port, leaders) = nats::start_with_port(program, dir, false).await?;
    let monitor = Monitor::start(processes.iter().map(Process::pid).collect());
    monitor.begin(format!("JetStream: writing {}", options.label(length)));
    let streams: Vec<_> = (0..STREAMS).map(|n| Stream { first_port, name: format!("b{n}") }).collect();
    try_join_all(streams.iter().map(|stream| stream.fill(options.entry, length, &monitor))).await?;
    let addresses = try_join_all(streams.iter().map(Stream::create_consumer)).await?;
    monitor.begin("JetStream: replaying with a cold page cache".into());
    let consumers = streams
        .iter()
        .zip(&addresses)
        .map(|(stream, address)| stream.consume(address, options, length, &monitor));
    let all = async { try_join_all(consumers).await.map(drop) };
    let per_second =
        replay::measure(options, "JetStream", &Target::Nats(leaders), dir, length, all, figures).await?;
    figures.add("JetStream: peak RSS of a node, consuming", monitor.peak_megabytes(), "MB");
    Ok(per_second)
}

struct Stream {
    /// The client port of server j0. The others follow it.
    first_port: u16,
    name: String,
}

impl Stream {
    async fn fill(&self, entry: Entry, length: u64, monitor: &Monitor) -> Result<()> {
        let name = &self.name;
        let settings = json!({ "name": name, "subjects": [name], "storage": "file", "num_replicas": 3 });
        let leader = retry(async || nats::made(self.first_port, name, &settings).await).await?;
        let mut wire = connect(&self.address(leader), name).await?;
        let head = format!("PUB {name} _R.{name} {}\r\n", entry.bytes());
        let (mut generator, mut bytes, mut left) = (Generator::new(entry), Vec::new(), length);
        while left > 0 {
            let count = left.min(entry.pipeline());
            bytes.clear();
            for _ in 0..count {
                bytes.extend_from_slice(head.as_bytes());
                generator.write(&mut bytes);
                bytes.extend_from_slice(b"\r\n");
            }
            wire.send(&bytes).await?;
            for _ in 0..count {
                let (_, body) = receive(&mut wire).await?;
                let body = String::from_utf8_lossy(&body);
                ensure!(!body.contains("\"error\""), "JetStream refused a message: {body}");
            }
            left -= count;
            monitor.count(count);
        }
        Ok(())
    }

    /// Creates a durable pull consumer, replicated like its stream. Returns the address of its leader.
    async fn create_consumer(&self) -> Result<String> {
        let config = json!({
            "durable_name": "c", "deliver_policy": "all", "ack_policy": "explicit", "max_ack_pending": -1,
            "ack_wait": 600_000_000_000u64,
        });
        let body = json!({ "stream_name": self.name, "config": config }).to_string();
        retry(async || {
            let info = self.consumer_api("DURABLE.CREATE", &body).await?;
            let leader = info["cluster"]["leader"].as_str().with_context(|| info.to_string())?;
            Ok(self.address(leader.trim_start_matches('j').parse()?))
        })
        .await
    }

    /// The acknowledgements of each batch travel with the request for the next.
    async fn consume(&self, address: &str, options: &Backlog, length: u64, monitor: &Monitor) -> Result<()> {
        let name = &self.name;
        let mut wire = connect(address, name).await?;
        let (mut bytes, mut left) = (Vec::new(), length);
        while left > 0 {
            let count = left.min(options.batch);
            let pull = json!({ "batch": count }).to_string();
            write!(bytes, "PUB $JS.API.CONSUMER.MSG.NEXT.{name}.c _R.{name} {}\r\n{pull}\r\n", pull.len())?;
            wire.send(&bytes).await?;
            bytes.clear();
            for _ in 0..count {
                let (line, body) = receive(&mut wire).await?;
                ensure!(body.len() == options.entry.bytes(), "unexpected message {line:?}");
                // MSG subject sid reply-to bytes. An empty message to reply-to acknowledges.
                let reply_to = line[..].split(|byte| *byte == b' ').nth(3).context("no reply subject")?;
                for part in [b"PUB ", reply_to, b" 0\r\n\r\n"] {
                    bytes.extend_from_slice(part);
                }
            }
            left -= count;
            monitor.count(count);
        }
        wire.send(&bytes).await?;
        retry(async || {
            let info = self.consumer_api("INFO", "").await?;
            ensure!(info["ack_floor"]["stream_seq"] == length, "messages remain unacknowledged: {info}");
            Ok(())
        })
        .await
    }

    async fn consumer_api(&self, verb: &str, body: &str) -> Result<Value> {
        nats::request(self.first_port, &format!("$JS.API.CONSUMER.{verb}.{}.c", self.name), body).await
    }

    fn address(&self, server: u16) -> String {
        format!("127.0.0.1:{}", self.first_port + server)
    }
}

async fn retry<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < PATIENCE => sleep(Duration::from_millis(20)).await,
            done => return done,
        }
    }
}

async fn connect(address: &str, inbox: &str) -> Result<Wire> {
    let mut wire = Wire::open(address).await?;
    let greeting = format!("CONNECT {{\"verbose\":false,\"pedantic\":false}}\r\nSUB _R.{inbox} 1\r\n");
    wire.send(greeting.as_bytes()).await?;
    Ok(wire)
}

/// The control line and the body of the next message. Answers pings.
async fn receive(wire: &mut Wire) -> Result<(BytesMut, BytesMut)> {
    let line = loop {
        let Some(end) = wire.input.iter().position(|byte| *byte == b'\n') else {
            wire.fill().await?;
            continue;
        };
        let line = wire.input.split_to(end + 1);
        match line.get(..4) {
            Some(b"MSG ") => break line,
            Some(b"PING") => wire.send(b"PONG\r\n").await?,
            Some(b"INFO") => {}
            _ => bail!("NATS said {line:?}"),
        }
    };
    let length: usize = std::str::from_utf8(&line)?.trim_end().rsplit(' ').next().context("MSG")?.parse()?;
    while wire.input.len() < length + 2 {
        wire.fill().await?;
    }
    let mut body = wire.input.split_to(length + 2);
    body.truncate(length);
    Ok((line, body))
}
