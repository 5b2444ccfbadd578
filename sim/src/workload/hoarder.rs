//! Clients that send more than they read. They run on a host of their own, which stops reading for a while.
//!
//! A node may refuse their commands or close their connections. But each reply that does arrive must be that of its command,
//! and the other clients must be served meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use rand::{RngExt, rngs::StdRng};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};
use turmoil::net::TcpStream;
use weir_config::ADMIN_PORT_OFFSET;
use weir_resp::{Connection, Value, encode_command};

use super::{Phase, Stage, Worker, command, recorder::REMOVAL_MAX, values, words};
use crate::{
    cluster::PORT,
    invariants::{Evidence, evidence},
    world::{net::dial, pick},
};

/// Above the numbers of the other clients.
const FIRST_CLIENT: u32 = 810;
const VALUE_BYTES: usize = 24 << 10;
/// It is larger than the memory of a node with small buffers.
const LONG_STREAM_ENTRIES: usize = 24;
const CONNECT_MAX: Duration = Duration::from_millis(100);
const REPLY_MAX: Duration = Duration::from_secs(1);
/// The start of the reply to the last command of each pipeline.
const LAST_REPLY: &str = "last ";
/// A node gives up on a client that has not read for 5 s.
const LONG_STALL_MS: u64 = 7000;

/// The kinds of pipelines. The first ones stay within ordinary limits.
const KINDS: u32 = 15;
const MODEST_KINDS: u32 = 8;
const LARGE_READS: u32 = 2;

/// A command, and what it has to return unless it fails.
type Request = (Vec<String>, Expected);

enum Expected {
    Anything,
    Text(String),
    /// A stream's entries, which all have the large value.
    Entries,
}

struct Hoarder {
    me: Worker,
    /// The hash tag of its keys.
    tag: String,
    value: String,
    exceeds_limits: bool,
}

/// Runs on `host` until the faults have ended.
pub(crate) async fn run(stage: Stage, host: String, number: usize) -> turmoil::Result {
    let (me, exceeds_limits) =
        (Worker::new(&stage, FIRST_CLIENT + number as u32), stage.crowd.hoarders_exceed_limits);
    let value = (0..VALUE_BYTES / 8).map(|at| format!("{at:08}")).collect();
    let mut hoarder = Hoarder { me, tag: "{hoard}".to_owned(), value, exceeds_limits };
    while stage.phase.get() < Phase::Work {
        sleep(Duration::from_millis(1)).await;
    }
    if number == 0 {
        hoarder.store().await;
    }
    if number == 1 && stage.crowd.hoarder_trickles {
        hoarder.trickle(&host).await;
    }
    while hoarder.me.again().await {
        if let Err(evidence) = hoarder.hoard(&host).await {
            stage.recorder.violation("pipelines_keep_order", evidence);
        }
    }
    Ok(())
}

impl Hoarder {
    async fn store(&mut self) {
        let (tag, value) = (&self.tag, &self.value);
        let mut lines = vec![
            format!("SET {tag}:string {value}"),
            format!("RPUSH {tag}:list {value}"),
            format!("XGROUP CREATE {tag}:stream g 0 MKSTREAM"),
        ];
        let entries = if self.exceeds_limits { LONG_STREAM_ENTRIES } else { 2 };
        lines.extend((1..=entries).map(|id| format!("XADD {tag}:stream {id} f {value}")));
        for line in lines {
            // A repeated command may be refused, because its first attempt has taken effect.
            if timeout(Duration::from_secs(1), self.me.client.insist(tag, &command(&line))).await.is_err() {
                return self.me.client.disconnect();
            }
        }
    }

    /// Stops reading, sends a pipeline on each of several connections, and after a while checks the replies.
    async fn hoard(&mut self, host: &str) -> Result<(), Evidence> {
        let (grid, address) = (self.me.stage.grid.clone(), turmoil::lookup(host));
        let rng = self.me.client.rng();
        let (window, writer_bytes) = (*pick(rng, &[0, 0, 2000, 65_536]), *pick(rng, &[0, 16_384]));
        let stall_ms = if self.exceeds_limits && rng.random_ratio(1, 4) {
            LONG_STALL_MS
        } else {
            *pick(rng, &[0, 30, 150, 600])
        };
        let count = rng.random_range(1..=if self.exceeds_limits { 10 } else { 2 });
        let (node, is_plain) = (self.choose_node().await, self.me.client.rng().random());
        let to = if is_plain { self.me.plain_address(node) } else { self.me.stage.nodes[node].0.clone() };
        let (name, _) = to.rsplit_once(':').unwrap_or_default();
        // Connections that send nothing also go to the admin port.
        let idle_to = if self.me.client.rng().random() {
            to.clone()
        } else {
            format!("{name}:{}", PORT + ADMIN_PORT_OFFSET)
        };
        let kinds = if self.exceeds_limits { KINDS } else { MODEST_KINDS };
        let kinds: [u32; 2] = std::array::from_fn(|_| self.me.client.rng().random_range(0..kinds));
        let mut pipelines: Vec<Vec<Request>> =
            (0..count).map(|at| self.draw_pipeline(kinds[usize::from(at % 4 == 1)])).collect();
        self.me.stage.trace.line(&self.me.name, format_args!("does not read from {to} for {stall_ms} ms"));

        let began = self.me.stage.recorder.now();
        grid.windows.stop_reading(address, window, writer_bytes);
        let send = async |requests: &Vec<Request>, to: &String| {
            let to = if requests.is_empty() { &idle_to } else { to };
            let mut stream = timeout(CONNECT_MAX, dial(&grid, to)).await.ok()?.ok()?;
            let mut bytes = Vec::new();
            requests.iter().for_each(|(command, _)| encode_command(command, &mut bytes));
            stream.write_all(&bytes).await.ok()?;
            if requests.is_empty() && window == 0 {
                stream.shutdown().await.ok()?;
            }
            Some(Connection::new(stream))
        };
        let mut connections = join_all(pipelines.iter().map(|requests| send(requests, &to))).await;
        if self.exceeds_limits && self.me.client.rng().random_ratio(1, 5) {
            // They leave while their commands run.
            sleep(Duration::from_millis(self.me.client.rng().random_range(0..20))).await;
            connections.clear();
        }
        for _ in 0..stall_ms / 10 {
            if self.me.stage.phase.get() < Phase::Heal {
                sleep(Duration::from_millis(10)).await;
            }
        }
        if self.exceeds_limits && !connections.is_empty() {
            // Another node forwards reads to one whose buffers may be used up.
            let other = self.me.plain_address((node + 1) % self.me.stage.nodes.len());
            let reads = self.draw_pipeline(LARGE_READS);
            connections.push(send(&reads, &other).await);
            pipelines.push(reads);
            sleep(Duration::from_millis(20)).await;
        }
        grid.windows.resume_reading(address);

        let checks = connections
            .into_iter()
            .zip(&pipelines)
            .map(|(connection, requests)| self.check(connection, requests, began));
        join_all(checks).await.into_iter().collect()
    }

    /// Sends long pipelines to the first node, and reads just enough of the replies that the node does not give up.
    async fn trickle(&self, host: &str) {
        let (Stage { grid, nodes, .. }, address) = (&self.me.stage, turmoil::lookup(host));
        let (mut bytes, mut connections) = (Vec::new(), Vec::new());
        (0..64).for_each(|_| encode_command(words(&["PING", &self.value]), &mut bytes));
        grid.windows.stop_reading(address, 100, 0);
        for _ in 0..6 {
            if let Ok(Ok(mut stream)) = timeout(CONNECT_MAX, dial(grid, &nodes[0].0)).await {
                let _ = stream.write_all(&bytes).await;
                connections.push(stream);
            }
        }
        for _ in 0..32 {
            sleep(Duration::from_millis(250)).await;
            grid.windows.resume_reading(address);
            grid.windows.stop_reading(address, 100, 0);
        }
        grid.windows.resume_reading(address);
    }

    /// Often the leader of its keys. Otherwise any machine, even one that is only about to join.
    async fn choose_node(&mut self) -> usize {
        let count = self.me.stage.nodes.len();
        match self.me.client.rng().random_range(0..4u32) {
            0 => count - 1,
            1 => self.me.client.rng().random_range(0..count),
            _ => {
                let _ = timeout(CONNECT_MAX, self.me.client.attempt(&self.tag, &["EXISTS", &self.tag])).await;
                let leader = self.me.client.leader_of(&self.tag);
                self.me.client.disconnect();
                self.me
                    .stage
                    .nodes
                    .iter()
                    .position(|(address, _)| Some(address) == leader.as_ref())
                    .unwrap_or(count - 1)
            }
        }
    }

    fn draw_pipeline(&mut self, kind: u32) -> Vec<Request> {
        let (tag, value, rng) = (&self.tag, &self.value, self.me.client.rng());
        let any = |line: String| (command(&line), Expected::Anything);
        let large = |line: String| (command(&line), Expected::Text(value.clone()));
        let padding = |count| (0..count).map(|_| any(format!("EXISTS {tag}{value}")));
        let size = if self.exceeds_limits { rng.random_range(1..=12) } else { rng.random_range(1..=4) };
        let mut requests = Vec::new();
        match kind {
            0 => {}
            1 => requests.extend(
                (0..size)
                    .map(|_| (words(&["PING", &value[..4000]]), Expected::Text(value[..4000].to_owned()))),
            ),
            LARGE_READS => requests.extend((0..size).map(|_| large(format!("GET {tag}:string")))),
            3 => requests
                .extend((0..size * 3).map(|_| large(format!("LMOVE {tag}:list {tag}:list LEFT RIGHT")))),
            4 => {
                let range = format!("XRANGE {tag}:stream - + COUNT {}", pick(rng, &[1, 3, 3, 8, 100]));
                requests.extend((0..size.min(3)).map(|_| (command(&range), Expected::Entries)));
            }
            5 => requests.extend((0..size.min(4)).flat_map(|_| {
                [
                    any(format!("XGROUP SETID {tag}:stream g 0")),
                    any(format!("XREADGROUP GROUP g c NOACK STREAMS {tag}:stream >")),
                ]
            })),
            6 => requests.extend((0..size * 4).map(|_| draw_scripted(tag, value, rng))),
            7 => {
                requests.push(any(format!("BLPOP {tag}:empty 0.2")));
                requests.extend(padding(size));
            }
            8 | 11 | 12 => {
                requests.extend((0..16).map(|_| large(format!("GET {tag}:string"))));
                requests.extend(padding(size + 4));
            }
            // The node has to keep these replies beyond the connection's limit, because their values are gone.
            13 => requests.extend((0..size * 3).flat_map(|_| {
                [any(format!("COPY {tag}:string {tag}:taken")), large(format!("GETDEL {tag}:taken"))]
            })),
            // These may delete their key too, and they exhaust the node's reserve for such replies.
            14 => requests.extend((0..48).map(|_| large(format!("GETEX {tag}:string PXAT 4102444800000")))),
            9 => {
                requests.push(any("MULTI".to_owned()));
                requests.extend(padding(size));
                requests.push(any("EXEC".to_owned()));
            }
            _ => {
                let filler = value.repeat(*pick(rng, &[1, 3, 9]));
                requests
                    .extend((0..size.min(4)).map(|at| any(format!("SET {tag}:filler{at} {filler} PX 300"))));
                requests.extend((0..size).map(|_| any(format!("COPY {tag}:filler0 {tag}:filler1 REPLACE"))));
                requests.extend((0..4).map(|_| draw_scripted(tag, value, rng)));
            }
        }
        if !requests.is_empty() {
            let token = format!("{LAST_REPLY}{}", self.me.stage.recorder.token());
            requests.push((words(&["PING", &token]), Expected::Text(token)));
        }
        requests
    }

    /// Whether a fault has lasted at any time since `began`. That a removed node has held commands is known only at its exit.
    async fn was_disturbed(&self, began: u64) -> bool {
        let Stage { recorder, phase, .. } = &self.me.stage;
        let (now, end) = (recorder.now(), Instant::now() + REMOVAL_MAX);
        let was_disturbed = || recorder.was_disturbed(began, now) || recorder.was_held(began, now);
        while !was_disturbed() && phase.get() < Phase::Heal && Instant::now() < end {
            sleep(Duration::from_millis(10)).await;
        }
        was_disturbed()
    }

    async fn check(
        &self,
        connection: Option<Connection<TcpStream>>,
        requests: &[Request],
        began: u64,
    ) -> Result<(), Evidence> {
        let Some(mut connection) = connection else { return Ok(()) };
        for (at, (command, expected)) in requests.iter().enumerate() {
            let reply = match timeout(REPLY_MAX, connection.receive()).await {
                Ok(Ok(reply)) => reply,
                Ok(Err(_)) => break,
                // Beyond the limits, a connection waits until others have freed the node's buffers.
                Err(_) if self.exceeds_limits => break,
                Err(_) => {
                    if self.was_disturbed(began).await {
                        break;
                    }
                    return Err(evidence!(
                        "after a stall, command {at} of a pipeline, {}, got no reply",
                        command[0]
                    ));
                }
            };
            let is_large = |fields: &[Value]| (values::text(fields.get(1)?)? == self.value).then_some(());
            let is_right = match expected {
                // The keys may not exist yet.
                _ if reply.is_nil() || matches!(reply, Value::Error(_)) => true,
                Expected::Anything => values::text(&reply).is_none_or(|text| !text.starts_with(LAST_REPLY)),
                Expected::Text(text) => values::text(&reply) == Some(text),
                Expected::Entries => values::entries(&reply, is_large).is_some(),
            };
            if !is_right {
                let reply: String = format!("{reply:?}").chars().take(80).collect();
                return Err(evidence!(
                    "after a stall, command {at} of a pipeline, {}, got {reply}",
                    command[0]
                ));
            }
            self.me.stage.recorder.count_events("replies after a stall", 1);
        }
        Ok(())
    }
}

/// A script, or a write that runs in the same round as the scripts around it.
fn draw_scripted(tag: &str, value: &str, rng: &mut StdRng) -> Request {
    let (line, expected) = match rng.random_range(0..4u32) {
        0 => (
            format!("EVAL return(redis.call('GET',KEYS[1])) 1 {tag}:string"),
            Expected::Text(value.to_owned()),
        ),
        1 => (
            format!("EVAL return(#redis.call('XRANGE',KEYS[1],'-','+','COUNT',2)) 1 {tag}:stream"),
            Expected::Anything,
        ),
        2 => (format!("XSETTLE {tag}:stream g GUARD DONE RECEIPTS 1 1-0:1"), Expected::Anything),
        _ => (format!("EVAL return(redis.call('INCR',KEYS[1])) 1 {tag}:counter"), Expected::Anything),
    };
    (command(&line), expected)
}
