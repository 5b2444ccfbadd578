//! A schedule in which a deposed leader gets only old replies, and must not take them as proof that it still leads.
//!
//! 1. Everything that goes to the leader is held, while what it sends arrives. It gets one write, and is paused.
//! 2. The others elect a new leader, which changes a string and a stream.
//! 3. The old leader gets a read of one of them, and resumes. Then the followers' replies to the write arrive, one by one.
//!
//! The first reply commits the write, so the leader sends an empty request with the new commit index. The second reply
//! ends at the same log entry as that request. A leader that credits it to the request believes that a quorum has
//! followed it since the read arrived.

use crate::linearizability::log::{Client, Log};
use anyhow::{Context, Result};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_harness::client::Fate;
use weir_harness::connection::{Connection, show, words};
use weir_harness::gate::{Direction, Gates};
use weir_harness::process::Cluster;

/// How long the replies of a slow link are held, step by step. Each step is within the heartbeat timeout that the
/// steps before it have extended.
const SLOW_LINK_MS: [u64; 5] = [150, 150, 150, 300, 300];
/// Further steps, after which the leader outlasts even an election that takes seconds.
const SLOWER_LINK_MS: [u64; 4] = [700, 700, 1_500, 1_500];
/// The time that the old leader gets to show its state, before it hears of the new term.
const PROBE_TIME: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(30);

/// A command that needs a quorum round. A trial has one, because its replies can confirm only one round.
#[derive(Debug, Clone, Copy)]
pub enum Read {
    /// GET.
    Get,
    /// XLEN.
    Length,
    /// XREAD.
    Entries,
    /// A blocking XREADGROUP that finds nothing. One without BLOCK goes through the log while a write is in flight.
    EmptyPoll,
}

impl Read {
    /// All of them.
    pub const ALL: [Read; 4] = [Read::Get, Read::Length, Read::Entries, Read::EmptyPoll];

    /// The command, and its reply on the state before the new leader's writes.
    fn with_stale_reply(self, string: &str, stream: &str) -> (String, &'static str) {
        match self {
            Read::Get => (format!("GET {string}"), "old"),
            Read::Length => (format!("XLEN {stream}"), "0"),
            Read::Entries => (format!("XREAD COUNT 1 STREAMS {stream} 0-0"), "nil"),
            Read::EmptyPoll => (format!("XREADGROUP GROUP g c COUNT 1 BLOCK 1 STREAMS {stream} >"), "nil"),
        }
    }
}

/// The parameters of a trial.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// The command that the deposed leader gets.
    pub read: Read,
    /// From the write to the pause.
    pub pause_after: Duration,
    /// Between two late replies.
    pub gap: Duration,
    /// Allows for a busy machine, and takes five seconds longer.
    pub is_patient: bool,
}

/// What a trial showed.
#[derive(Debug)]
pub struct Trial {
    /// The old leader still accepted reads when it resumed.
    pub was_serving: bool,
    /// It then acknowledged its write, and counted the late replies of two followers.
    pub is_replicated: bool,
    /// The read and its reply, if it missed an acknowledged write.
    pub stale: Option<String>,
}

impl Trial {
    /// Whether the schedule ran as planned. A transfer to the preferred leader or a stall of the machine can prevent that.
    pub fn is_conclusive(&self) -> bool {
        self.was_serving && self.is_replicated
    }
}

/// A command on a connection of its own, whose reply is read later.
struct Request {
    connection: Connection,
    client: u32,
    command: String,
    start: u64,
}

impl Schedule {
    /// Runs one trial on new keys with the hash tag `tag`, and records its calls. No other client may use their shard.
    ///
    /// # Errors
    /// A node has exited, or the cluster elects no leader.
    pub async fn run(self, cluster: &mut Cluster, gates: &Gates, log: &Log, tag: &str) -> Result<Trial> {
        let keys = ["string", "stream", "other"].map(|name| format!("{{{tag}}}{name}"));
        let [string, stream, other] = &keys;
        let mut client = Client::new(log, 0, &cluster.addresses(), PATIENCE);
        client.insist(stream, &format!("XGROUP CREATE {stream} g 0 MKSTREAM")).await?;
        client.insist(stream, &format!("XREADGROUP GROUP g c COUNT 1 STREAMS {stream} >")).await?;
        client.insist(string, &format!("SET {string} old")).await?;
        let address = client.leader_of(string).context("the first write was refused")?.to_owned();
        let leader = cluster.node_at(&address).context("the leader is no node of this cluster")?;
        let followers: Vec<usize> = (0..cluster.len()).filter(|&node| node != leader).collect();

        let mut observer = Connection::open(&address, PATIENCE).await?;
        let mut write = Request::prepare(&address, 1, format!("SET {other} v")).await?;
        let (command, stale_reply) = self.read.with_stale_reply(string, stream);
        let mut read = Request::prepare(&address, 2, command).await?;
        let is_reply = move |direction: Direction| direction.to == leader && direction.is_reply;
        let fast = followers[0];
        slow_down(gates, self.is_patient, move |direction| is_reply(direction) && direction.from != fast)
            .await;

        gates.hold(move |direction| direction.to == leader);
        write.send(log).await?;
        sleep(self.pause_after * if self.is_patient { 5 } else { 1 }).await;
        cluster.pause(leader)?;

        let seeds: Vec<String> = followers.iter().map(|&node| cluster.address(node)).collect();
        write_at_any(&mut client, &seeds, &format!("SET {string} new")).await?;
        write_at_any(&mut client, &seeds, &format!("XADD {stream} * v new")).await?;

        // The paused node has sent no request since, so these are all replies from its own term.
        let late_replies = gates.backlog(is_reply);
        read.send(log).await?;
        cluster.resume(leader)?;
        let was_serving = show(&observer.call(&["INFO", "weir"], PATIENCE).await?).contains("serving=1");
        late_replies.release_by_chunk(self.gap).await;
        let is_replicated = write.is_replicated_twice(log).await;
        gates.open();

        let is_stale =
            matches!(read.receive(log, PATIENCE).await, Fate::Done(reply) if show(&reply) == stale_reply);
        let stale = is_stale.then(|| format!("{} => {stale_reply}", read.command));
        client.clean_up(&keys).await?;
        Ok(Trial { was_serving, is_replicated, stale })
    }
}

/// Makes the leader measure a slow link, so that it waits longer for a quorum than its followers wait for it. Otherwise
/// it stops serving right after the pause, and only a read that wins the race with that timer gets a quorum round.
async fn slow_down(
    gates: &Gates,
    is_patient: bool,
    select: impl Fn(Direction) -> bool + Copy + Send + 'static,
) {
    gates.hold(select);
    for ms in SLOW_LINK_MS.into_iter().chain(SLOWER_LINK_MS.into_iter().filter(|_| is_patient)) {
        sleep(Duration::from_millis(ms)).await;
        gates.backlog(select).release();
    }
    gates.open();
}

/// Tries the nodes in turn until one acknowledges the write. A redirect could lead to the paused node.
async fn write_at_any(client: &mut Client, addresses: &[String], command: &str) -> Result<()> {
    let write = async {
        for address in addresses.iter().cycle() {
            if matches!(client.attempt_at(address, command).await, Fate::Done(_)) {
                break;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, write).await.with_context(|| format!("no new leader acknowledges {command}"))
}

impl Request {
    async fn prepare(address: &str, client: u32, command: String) -> Result<Request> {
        Ok(Request { connection: Connection::open(address, PATIENCE).await?, client, command, start: 0 })
    }

    async fn send(&mut self, log: &Log) -> Result<()> {
        self.start = log.now();
        Ok(self.connection.send(&words(&self.command)).await?)
    }

    async fn receive(&mut self, log: &Log, limit: Duration) -> Fate {
        let reply = timeout(limit, self.connection.receive()).await;
        let fate = Fate::of(reply.unwrap_or_else(|elapsed| Err(elapsed.into())));
        log.record(self.client, self.start, &self.command, &fate);
        fate
    }

    /// Whether the node acknowledges this write, and has counted two followers for it.
    async fn is_replicated_twice(&mut self, log: &Log) -> bool {
        let is_acknowledged = matches!(self.receive(log, PROBE_TIME).await, Fate::Done(_));
        is_acknowledged
            && self
                .connection
                .call(&["WAIT", "2", "0"], PROBE_TIME)
                .await
                .is_ok_and(|count| show(&count) == "2")
    }
}
