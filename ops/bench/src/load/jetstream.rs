//! A minimal JetStream client for streams with pull consumers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::nats;
use crate::load::entries::{Entry, Generator};
use crate::load::wire::{PATIENCE, Wire};
use crate::system::monitor::Monitor;

pub(crate) struct Stream {
    /// The client port of server j0. The others follow it.
    pub(crate) first_port: u16,
    pub(crate) name: String,
}

impl Stream {
    /// Creates a file stream with three replicas and publishes `length` messages.
    pub(crate) async fn fill(&self, entry: Entry, length: u64, monitor: &Monitor) -> Result<()> {
        let name = &self.name;
        let settings = json!({ "name": name, "subjects": [name], "storage": "file", "num_replicas": 3 });
        let leader = retry(async || nats::create_stream(self.first_port, name, &settings).await).await?;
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

    /// Creates a durable pull consumer with explicit acknowledgements and the settings in `policy`, replicated like
    /// its stream. Returns the address of its leader.
    pub(crate) async fn create_consumer(&self, name: &str, policy: &Value) -> Result<String> {
        let mut config = policy.clone();
        for (setting, value) in
            [("durable_name", name), ("deliver_policy", "all"), ("ack_policy", "explicit")]
        {
            config[setting] = value.into();
        }
        let body = json!({ "stream_name": self.name, "config": config }).to_string();
        retry(async || {
            let info = self.consumer_api("DURABLE.CREATE", name, &body).await?;
            let leader = info["cluster"]["leader"].as_str().with_context(|| info.to_string())?;
            Ok(self.address(leader.trim_start_matches('j').parse()?))
        })
        .await
    }

    pub(crate) async fn consumer_api(&self, verb: &str, consumer: &str, body: &str) -> Result<Value> {
        nats::request(self.first_port, &format!("$JS.API.CONSUMER.{verb}.{}.{consumer}", self.name), body)
            .await
    }

    fn address(&self, server: u16) -> String {
        format!("127.0.0.1:{}", self.first_port + server)
    }
}

pub(crate) async fn retry<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < PATIENCE => sleep(Duration::from_millis(20)).await,
            done => return done,
        }
    }
}

pub(crate) async fn connect(address: &str, inbox: &str) -> Result<Wire> {
    let mut wire = Wire::open(address).await?;
    let greeting = format!("CONNECT {{\"verbose\":false,\"pedantic\":false}}\r\nSUB _R.{inbox} 1\r\n");
    wire.send(greeting.as_bytes()).await?;
    Ok(wire)
}

/// The control line and the body of the next message. Answers pings.
pub(crate) async fn receive(wire: &mut Wire) -> Result<(BytesMut, BytesMut)> {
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

/// The reply-to of `MSG subject sid reply-to bytes`. An empty message to that subject acknowledges.
pub(crate) fn reply_subject(line: &[u8]) -> Result<&[u8]> {
    line.split(|byte| *byte == b' ').nth(3).context("no reply subject")
}
