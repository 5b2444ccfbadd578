//! The same reading and acknowledging from JetStream, with three file replicas and `sync_interval: always`.
//!
//! A consumer has its own Raft group, whose log follows the server's sync setting. Its leader sends a message after
//! the delivery is committed, and confirms an acknowledgement after that is committed (nats-server 2.15,
//! `replicateDeliveries`, `processReplicatedAck` and `createRaftGroup`).

use std::cell::Cell;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use weir_harness::process::Process;

use super::{Retries, nats_server, throughput};
use crate::benchmarks::queue::client::ENTRY;
use crate::benchmarks::queue::nodes::{MAX_DELIVER, Policy};
use crate::benchmarks::queue::rounds::{Comparison, Consumer, Limits, Round};
use crate::load::jetstream::{Stream, connect, receive, reply_subject, retry};
use crate::load::wire::Wire;
use crate::report::{figures::Figures, verdict::Bound};
use crate::servers::nats;
use crate::system::{monitor::Monitor, usage::wait_for_idle_disk};

pub(super) async fn measure(options: &Retries, dir: &Path, figures: &mut Figures) -> Result<()> {
    let peer = Servers::start(options, &dir.join("nats")).await?;
    let (nodes, length) = throughput::start(options, &dir.join("weir")).await?;
    let rounds = options.rounds.unwrap_or(11);
    let comparison = Comparison {
        part: "jetstream",
        names: &["Weir", "JetStream"],
        throughput: Bound::AtLeast(2.0),
        cpu: Bound::None,
        rounds,
    };
    let duration = Duration::from_millis(options.round_ms.unwrap_or(1000));
    for &load in &options.loads {
        let limits = Limits { load, duration, streams: options.streams, length };
        let round = async |system| {
            wait_for_idle_disk(dir).await?;
            match system {
                0 => throughput::round(&nodes, limits, true).await,
                _ => peer.round(Limits { length: peer.length, ..limits }).await,
            }
        };
        comparison.run(load, figures, round).await?;
    }
    Ok(())
}

struct Servers {
    processes: Vec<Process>,
    streams: Vec<Stream>,
    length: usize,
    rounds: Cell<usize>,
}

impl Servers {
    async fn start(options: &Retries, dir: &Path) -> Result<Servers> {
        std::fs::create_dir_all(dir)?;
        let (processes, first_port, _) = nats::start_with_port(nats_server(), dir, true).await?;
        let streams = (0..options.streams).map(|n| Stream { first_port, name: format!("r{n}") }).collect();
        let length = options.per_stream(options.entries).div_ceil(4);
        let servers = Servers { processes, streams, length, rounds: Cell::new(0) };
        let monitor = Monitor::start(servers.pids());
        monitor.begin(format!("JetStream: publishing {} messages", length * options.streams));
        try_join_all(servers.streams.iter().map(|stream| stream.fill(ENTRY, length as u64, &monitor)))
            .await?;
        Ok(servers)
    }

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Reads the streams from their start with new consumers.
    async fn round(&self, limits: Limits) -> Result<Round> {
        let name = format!("c{}", self.rounds.replace(self.rounds.get() + 1));
        let config = consumer_config(&throughput::policy(limits.load), limits.load.connections);
        let leaders = try_join_all(self.streams.iter().map(|stream| create(stream, &name, &config))).await?;
        let readers = (0..limits.load.connections).map(async |n| {
            let (stream, inbox) = (n % limits.streams, format!("{name}n{n}"));
            let wire = connect(&leaders[stream], &inbox).await?;
            let next = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{name}", self.streams[stream].name);
            anyhow::Ok(Reader { wire, inbox: format!("_R.{inbox}"), next, output: Vec::new() })
        });
        let round = Round::run(&mut try_join_all(readers).await?, limits, &self.pids()).await?;
        for (stream, entries) in self.streams.iter().zip(&round.entries) {
            let info = stream.consumer_api("INFO", &name, "").await?;
            let (delivered, acknowledged) =
                (&info["delivered"]["consumer_seq"], &info["ack_floor"]["stream_seq"]);
            ensure!(
                delivered == entries && acknowledged == entries,
                "JetStream did not deliver and acknowledge exactly {entries} messages: {info}"
            );
            let deleted = stream.consumer_api("DELETE", &name, "").await?;
            ensure!(deleted["success"] == true, "cannot delete a JetStream consumer: {deleted}");
        }
        Ok(round)
    }
}

/// JetStream's `backoff` lists the time from each delivery to the next, and its first step replaces `ack_wait`.
fn consumer_config(policy: &Policy, connections: usize) -> Value {
    let backoff = policy.backoff.map(|step| (policy.ack_wait + step).as_nanos() as u64);
    json!({
        "ack_wait": backoff[0], "backoff": backoff, "max_deliver": MAX_DELIVER,
        "max_ack_pending": policy.max_pending, "max_waiting": 2 * connections, "num_replicas": 3,
    })
}

/// Creates a consumer and waits for its two followers. Returns the address of its leader.
async fn create(stream: &Stream, name: &str, config: &Value) -> Result<String> {
    let leader = stream.create_consumer(name, config).await?;
    retry(async || {
        let info = stream.consumer_api("INFO", name, "").await?;
        let followers = &info["cluster"]["replicas"];
        let current = (0..2).all(|follower| followers[follower]["current"] == true);
        ensure!(current, "a JetStream consumer lacks replicas: {info}");
        Ok(())
    })
    .await?;
    Ok(leader)
}

struct Reader {
    wire: Wire,
    inbox: String,
    /// The subject of pull requests.
    next: String,
    /// The acknowledgements of the previous batch.
    output: Vec<u8>,
}

impl Consumer for Reader {
    /// Only the last acknowledgement of a batch asks for a confirmation. They are committed in order, so that it covers
    /// the whole batch, as the reply of XACK does.
    async fn exchange(&mut self, count: usize) -> Result<()> {
        let Reader { wire, inbox, next, output } = self;
        let (mut unconfirmed, mut left) = (!output.is_empty(), count);
        if count > 0 {
            let pull = format!("{{\"batch\":{count}}}");
            write!(output, "PUB {next} {inbox} {}\r\n{pull}\r\n", pull.len())?;
        }
        wire.send(output).await?;
        output.clear();
        while unconfirmed || left > 0 {
            let (line, body) = receive(wire).await?;
            if unconfirmed && body.is_empty() {
                unconfirmed = false;
                continue;
            }
            ensure!(left > 0 && body.len() == ENTRY.bytes(), "unexpected message {line:?}");
            left -= 1;
            output.extend_from_slice(b"PUB ");
            output.extend_from_slice(reply_subject(&line)?);
            if left == 0 {
                write!(output, " {inbox}")?;
            }
            output.extend_from_slice(b" 0\r\n\r\n");
        }
        Ok(())
    }
}
