//! Simulated clients, one kind per file.
//!
//! All clients share one host and have their own connections. The [`recorder`] stores each request in the history
//! format of `weir-checker`, so the same checks apply to simulations and to tests of real processes.

mod bad_day;
mod bulk;
mod bystanders;
mod cacher;
mod chores;
pub(crate) mod client;
pub(crate) mod collections;
mod configurer;
mod consumer;
mod cross_checker;
mod crowd;
mod deduplicator;
mod driller;
mod enqueuer;
mod expirer;
mod false_waker;
mod fan_outs;
pub(crate) mod filler;
mod flusher;
pub(crate) mod hoarder;
mod idle_workers;
mod keyed;
pub(crate) mod late_requests;
mod leaseholder;
pub(crate) mod library;
mod lister;
mod overwriter;
pub(crate) mod pair;
mod pipeliner;
mod poller;
mod prober;
mod producer;
mod queue;
mod quitter;
mod read_back;
mod reader;
mod receipts;
pub(crate) mod recorder;
mod records;
mod repeater;
mod replies;
mod restorer;
mod scratcher;
pub(crate) mod status;
mod surface;
mod taker;
mod tenant;
mod timed;
mod trickler;
mod trimmer;
mod values;
mod waiter;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use rand::RngExt;
use tokio::{sync::watch, task::spawn_local, time::sleep};
use weir_checker::{
    history::{Op, Outcome, What},
    reply::{Fate, is_passing, read_outcome, time_limit},
};
use weir_resp::{ErrorKind, Value};

pub(crate) use self::{
    bad_day::{BadDay, Shortage},
    crowd::{Crowd, Mix},
    fan_outs::FanOuts,
    trimmer::BLOCK_ENTRIES_MAX,
};
use crate::{
    cluster::{PLAIN_PORT, liveness::Reports},
    invariants::{Breach, Evidence, drills, receipts::STEPS},
    workload::{client::Client, recorder::Recorder},
    world::{
        conditions::Conditions,
        disk::SimDisk,
        net::{Grid, Power},
        sickness::Episode,
        trace::{Digest, Trace},
    },
};

/// Consumer groups of every stream. Readers of the last one never acknowledge.
pub(crate) const GROUPS: [&str; 3] = ["g0", "g1", "g2"];
/// The group that is read with NOACK alone.
const NOACK_GROUP: u8 = 2;

/// The number of the client that starts after the faults, above those of the others.
const LATE_CLIENT: u32 = 800;
/// The numbered database for queues. Tenants use 1 and 2.
pub(crate) const QUEUE_DATABASE: u8 = 3;

/// The phase of a run. The runner advances it, except that the clients set `Ready`, `Healed` and `Finished`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The cluster bootstraps, and one client creates the streams.
    Forming,
    /// Every stream has its groups and was written once.
    Ready,
    /// The clients work while faults are injected.
    Work,
    /// The faults have ended, and the clients finish their current calls.
    Heal,
    /// Every key has been written once more, and the data is being read back.
    Healed,
    /// Everything was read back and acknowledged.
    Finished,
}

/// What all clients of a run share.
#[derive(Clone)]
pub(crate) struct Stage {
    pub(crate) phase: Rc<Cell<Phase>>,
    pub(crate) recorder: Recorder,
    pub(crate) trace: Trace,
    pub(crate) grid: Grid,
    /// `host:port` of every node, and its disk.
    pub(crate) nodes: Vec<(String, SimDisk)>,
    /// If there are two clusters, the nodes of the one that takes writes.
    pub(crate) primary_name: Option<watch::Receiver<Vec<String>>>,
    pub(crate) keys: Vec<String>,
    /// Keys that are repeatedly deleted and created again.
    pub(crate) scratch: Vec<String>,
    /// Hash tags of pairs of a stream and a counter.
    pub(crate) surface: Vec<String>,
    /// Keys with a TTL, one for each client that sets one.
    pub(crate) timed: Vec<String>,
    /// Hash tags of lists, sorted sets and hashes.
    pub(crate) collections: Vec<String>,
    /// Keys that one client at a time may hold.
    pub(crate) leases: Vec<String>,
    /// The outcomes of CONFIG SET.
    pub(crate) setting_changes: Rc<RefCell<crate::invariants::settings_converge::Changes>>,
    pub(crate) crowd: Crowd,
    pub(crate) shards: u32,
    /// The most replicas that a shard can have.
    pub(crate) replicas: usize,
    /// Whether every replica is running and reachable once the faults have ended.
    pub(crate) all_replicas_return: bool,
    pub(crate) has_short_timeouts: bool,
    /// Whether the plan changes `client-output-buffer-limit`, so that large replies may be refused.
    pub(crate) limits_replies: bool,
    pub(crate) conditions: Option<Conditions>,
    /// How long the conditions may delay a write. Added to the timeouts of clients.
    pub(crate) write_time: Duration,
    /// Limits the timeouts of clients, so that a lost reply does not idle one for most of a short run.
    pub(crate) patience_max: Duration,
    pub(crate) reports: Rc<RefCell<Reports>>,
    pub(crate) calls_max: Option<u64>,
    /// Enables the bug that is planted in the clients: they retry appends without deduplication.
    pub(crate) repeat_plainly: bool,
    /// Incremented whenever a fault breaks the connections of all clients.
    pub(crate) cuts: Rc<Cell<u64>>,
    pub(crate) seed: u64,
}

impl Stage {
    /// Runs all clients, from the creation of the keys to the final read.
    pub(crate) async fn run(self) -> turmoil::Result {
        let mut first = self.prepare().await;
        self.phase.set(Phase::Ready);
        while self.phase.get() < Phase::Work {
            sleep(Duration::from_millis(1)).await;
        }
        let workers = self.start();
        while self.phase.get() < Phase::Heal {
            sleep(Duration::from_millis(1)).await;
        }
        // Its connections have been idle since before the faults, and may lead to machines that are gone.
        first.client.disconnect();
        for key in 0..self.keys.len() {
            first.add_until_done(key).await;
        }
        self.trace.line("c0", "every key was written after the faults");
        self.phase.set(Phase::Healed);
        if self.crowd.drills > 0 {
            driller::run_after_faults(Worker::new(&self, LATE_CLIENT)).await;
        }
        // A client may still be waiting for a reply that was lost.
        for worker in workers {
            worker.await?;
        }
        first.read_journals().await;
        first.finish().await;
        self.phase.set(Phase::Finished);
        Ok(())
    }

    /// Creates the keys that the clients expect. Returns the client that did it.
    async fn prepare(&self) -> Worker {
        let mut first = Worker::new(self, 0);
        first.client.patience = Duration::from_millis(600) + self.write_time;
        first.make_streams().await;
        first.make_surface().await;
        first.pad_journals().await;
        self.trace.line("c0", "every key has its groups and was written");
        first
    }

    fn start(&self) -> Vec<tokio::task::JoinHandle<()>> {
        let crowd = self.crowd;
        let mut workers = Vec::new();
        let mut next = 0;
        let mut worker = || {
            next += 1;
            Worker::new(self, next)
        };
        for _ in 0..crowd.producers {
            workers.push(spawn_local(producer::run(worker())));
        }
        for _ in 0..crowd.repeaters {
            workers.push(spawn_local(repeater::run(worker())));
        }
        for number in 0..crowd.consumers {
            workers.push(spawn_local(consumer::run(worker(), (number % 2) as u8)));
        }
        for _ in 0..crowd.takers {
            workers.push(spawn_local(taker::run(worker())));
        }
        for _ in 0..crowd.quitters {
            workers.push(spawn_local(quitter::run(worker())));
        }
        for number in 0..crowd.readers {
            workers.push(spawn_local(reader::run(worker(), number % 2 == 1)));
        }
        for _ in 0..crowd.waiters {
            workers.push(spawn_local(waiter::run(worker())));
        }
        for _ in 0..crowd.scratchers {
            workers.push(spawn_local(scratcher::run(worker())));
        }
        for _ in 0..crowd.surface {
            workers.push(spawn_local(surface::run(worker(), crowd.mix)));
        }
        for own in 0..crowd.timed {
            workers.push(spawn_local(timed::run(worker(), own)));
        }
        for _ in 0..crowd.collections {
            workers.push(spawn_local(collections::run(worker())));
        }
        for _ in 0..crowd.leaseholders {
            workers.push(spawn_local(leaseholder::run(worker())));
        }
        if crowd.deduplicators > 0 {
            workers.push(spawn_local(deduplicator::run(worker())));
        }
        for database in [1, 2].into_iter().cycle().take(crowd.tenants) {
            workers.push(spawn_local(tenant::run(worker(), database)));
        }
        if crowd.restorers > 0 {
            workers.push(spawn_local(restorer::run(worker())));
        }
        if crowd.configurers > 0 {
            workers.push(spawn_local(configurer::run(worker())));
        }
        for number in 0..crowd.pipeliners {
            workers.push(spawn_local(pipeliner::run(worker(), number)));
        }
        for _ in 0..crowd.false_wakers {
            workers.push(spawn_local(false_waker::run(worker())));
        }
        for number in 0..crowd.trimmers {
            workers.push(spawn_local(trimmer::run(worker(), number % 2 == 1)));
        }
        for number in 0..crowd.queues {
            workers.push(spawn_local(queue::run(std::array::from_fn(|_| worker()), number)));
        }
        for kind in drills::KINDS.into_iter().filter(|_| crowd.drills > 0) {
            workers.push(spawn_local(driller::run(worker(), kind)));
        }
        for node in (0..self.nodes.len()).filter(|_| crowd.idle_workers) {
            workers.push(spawn_local(idle_workers::run(worker(), node)));
        }
        for node in (0..self.nodes.len()).filter(|_| crowd.bystanders) {
            workers.push(spawn_local(bystanders::write_through(worker(), node)));
            workers.push(spawn_local(bystanders::confirm_and_list(worker(), node)));
        }
        for key in (0..self.keys.len()).filter(|_| crowd.bystanders) {
            workers.push(spawn_local(bystanders::write_to_leader(worker(), key)));
        }
        for node in (0..self.nodes.len()).filter(|_| crowd.late_requests) {
            workers.push(spawn_local(late_requests::abandon_in_frozen_node(worker(), node)));
            workers.push(spawn_local(idle_workers::outlast_faults(worker(), node)));
        }
        for number in 0..crowd.expirers {
            workers.push(spawn_local(expirer::run(worker(), number)));
        }
        for _ in 0..crowd.pollers {
            workers.push(spawn_local(poller::run(worker())));
        }
        for _ in 0..crowd.enqueuers {
            workers.push(spawn_local(enqueuer::run(worker(), worker())));
        }
        for _ in 0..crowd.cachers {
            workers.push(spawn_local(cacher::run(worker())));
        }
        if crowd.keyed_workers > 0 {
            let consumers = (0..crowd.keyed_workers).map(|_| worker()).collect();
            workers.push(spawn_local(keyed::run(worker(), consumers)));
        }
        if crowd.guarded_workers > 0 {
            let consumers = (0..crowd.guarded_workers * STEPS).map(|_| worker()).collect();
            workers.push(spawn_local(receipts::run(worker(), consumers)));
        }
        if let Some(day) = crowd.bad_day {
            workers.push(spawn_local(bad_day::run(std::array::from_fn(|_| worker()), day)));
        }
        if let Some(spec) = crowd.fan_outs {
            workers.push(spawn_local(fan_outs::run(std::array::from_fn(|_| worker()), spec)));
        }
        for number in 0..crowd.cross_checkers {
            let key = number * self.keys.len() / crowd.cross_checkers;
            workers.push(spawn_local(cross_checker::run(worker(), key)));
        }
        if crowd.record_workers > 0 {
            let consumers = (0..crowd.record_workers).map(|_| worker()).collect();
            workers.push(spawn_local(records::run(worker(), worker(), consumers)));
        }
        if crowd.lists_keys {
            workers.extend([lister::run(worker()), lister::run(worker())].map(spawn_local));
        }
        for tag in self.keys.iter().filter(|_| crowd.fills_shards) {
            workers.push(spawn_local(filler::run(worker(), tag.clone())));
        }
        for tag in self.keys.iter().filter(|_| crowd.small_streams > 0) {
            workers.push(spawn_local(trickler::run(worker(), tag.clone())));
        }
        if crowd.flushes {
            workers.push(spawn_local(flusher::run(worker())));
        }
        if crowd.does_chores {
            workers.extend((0..chores::CLIENTS).map(|_| spawn_local(chores::run(worker()))));
            workers.push(spawn_local(chores::run_on_followers(worker())));
            workers.push(spawn_local(chores::read_expiring_keys(worker())));
        }
        if crowd.does_chores && !crowd.flushes {
            workers.push(spawn_local(late_requests::revoke_reads(worker())));
        }
        if crowd.writes_bulk {
            workers.push(spawn_local(bulk::run(worker())));
        }
        if self.conditions.is_some() {
            for key in 0..self.keys.len() {
                workers.push(spawn_local(prober::run(worker(), key)));
            }
        }
        if let Some(load) = self.conditions.and_then(|conditions| conditions.load) {
            let hot = self.keys.iter().filter(|key| u64::from(shard_of(key, self.shards)) < load.hot_shards);
            for tag in hot.cycle().take(load.writers as usize) {
                workers.push(spawn_local(overwriter::run(worker(), load, tag.clone())));
            }
        }
        workers
    }
}

/// A client, with its name and the shared state of the run.
struct Worker {
    stage: Stage,
    client: Client,
    number: u32,
    name: String,
    cuts_seen: u64,
}

impl Worker {
    fn new(stage: &Stage, number: u32) -> Self {
        let seed = stage.seed.wrapping_add(0x9e37_79b9_7f4a_7c15u64.wrapping_mul(u64::from(number) + 1));
        let nodes = stage.nodes.iter().map(|(address, _)| address.clone()).collect();
        let mut client = Client::new(nodes, stage.grid.clone(), seed);
        client.patience = client.patience.min(stage.patience_max) + stage.write_time;
        client.recorder = Some(stage.recorder.clone());
        client.competes_for_connections = stage.crowd.hoarders_exceed_limits;
        if stage.crowd.plain {
            client.set_plain();
        }
        if let Some(primary_name) = &stage.primary_name {
            client.follow_primary(primary_name.clone());
        }
        Self { stage: stage.clone(), client, number, name: format!("c{number}"), cuts_seen: stage.cuts.get() }
    }

    /// Replaces the client with one that starts from the cluster ports of the nodes that `is_used` accepts.
    fn use_cluster_ports(&mut self, is_used: impl Fn(usize) -> bool, patience: Duration) {
        let nodes = self.stage.nodes.iter().enumerate().filter(|(index, _)| is_used(*index));
        let addresses = nodes.map(|(_, (address, _))| address.clone()).collect();
        self.client =
            Client::new(addresses, self.stage.grid.clone(), self.stage.seed ^ u64::from(self.number));
        self.client.patience = patience;
    }

    /// The same for their plain ports.
    fn use_plain_ports(&mut self, is_used: impl Fn(usize) -> bool, patience: Duration) {
        self.use_cluster_ports(is_used, patience);
        self.client.set_plain();
    }

    /// The address of a node's plain port.
    fn plain_address(&self, node: usize) -> String {
        let address = &self.stage.nodes[node].0;
        format!("{}:{PLAIN_PORT}", address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host))
    }

    /// The sickness that is in effect.
    fn episode(&self) -> Option<Episode> {
        self.stage.reports.borrow().sick
    }

    /// Its number as a consumer.
    fn consumer(&self) -> u16 {
        u16::try_from(self.number).unwrap_or(u16::MAX)
    }

    /// Pauses briefly, and returns `false` once the workload is over. In a shrunk run, clients only wait after the
    /// plan's limit of calls.
    async fn again(&mut self) -> bool {
        let pause = self.client.rng().random_range(0..=self.stage.crowd.pause_ms_max);
        sleep(Duration::from_millis(pause)).await;
        while self.stage.phase.get() < Phase::Heal
            && self.stage.calls_max.is_some_and(|most| self.stage.recorder.calls() >= most)
        {
            sleep(Duration::from_millis(5)).await;
        }
        let cuts = self.stage.cuts.get();
        if std::mem::replace(&mut self.cuts_seen, cuts) != cuts || self.client.rng().random_ratio(1, 60) {
            self.client.disconnect();
        }
        self.stage.phase.get() < Phase::Heal
    }

    fn pick_key(&mut self) -> usize {
        self.client.rng().random_range(0..self.stage.keys.len())
    }

    /// The stream that producers leave alone, so that readers stay blocked there.
    fn quiet_key(&self) -> Option<usize> {
        let Stage { crowd, keys, shards, .. } = &self.stage;
        (crowd.false_wakers + crowd.quitters > 0 && keys.len() > *shards as usize).then(|| keys.len() - 1)
    }

    fn pick_key_to_append(&mut self) -> usize {
        let end = self.quiet_key().unwrap_or(self.stage.keys.len());
        self.client.rng().random_range(0..end)
    }

    /// Makes one attempt at a command that only an outage may fail. Its arguments must contain no spaces.
    async fn try_command(&mut self, route: &str, line: &str) -> Option<Value> {
        let fate = self.client.attempt(route, &command(line)).await;
        self.stage.recorder.count_call();
        if let Fate::Done(reply) = fate {
            self.stage.trace.line(&self.name, format_args!("{line} > done"));
            return Some(reply);
        }
        self.stage.trace.line(&self.name, format_args!("{line} > {fate:?}"));
        if let Fate::Refused(error) = fate
            && !self.stage.recorder.is_expected(&error)
        {
            self.stage.recorder.violation("errors_are_expected", format!("{line}: {error}"));
        }
        None
    }

    /// Makes a call and records it in the history. Returns `None` if nothing was sent.
    async fn call(&mut self, key: usize, what: What, command: &[String]) -> Option<Outcome> {
        let started = self.stage.recorder.now();
        let name = self.stage.keys[key].clone();
        let fate = self.client.attempt(&name, command).await;
        self.write_down(key, started, what, command, fate)
    }

    fn write_down(
        &self,
        key: usize,
        started: u64,
        what: What,
        command: &[String],
        fate: Fate,
    ) -> Option<Outcome> {
        let outcome = self.outcome(&what, fate)?;
        self.write(key, started, what, command, outcome.clone());
        Some(outcome)
    }

    /// Converts the result of an attempt into the history's outcome. Returns `None` if nothing was sent.
    fn outcome(&self, what: &What, fate: Fate) -> Option<Outcome> {
        match fate {
            Fate::Unreachable => None,
            Fate::Refused(error) => {
                if self.client.is_plain() && ErrorKind::of(&error).is_moved() {
                    let text = format!("{} was redirected on the plain port: {error}", self.name);
                    self.stage.recorder.violation("errors_are_expected", text);
                }
                if ErrorKind::of(&error) == ErrorKind::OutOfMemory {
                    self.stage.reports.borrow_mut().refusal = Some(error.clone());
                }
                Some(Outcome::Refused(error))
            }
            Fate::Unknown(error) => Some(Outcome::Unknown(error)),
            Fate::Done(reply) => {
                self.look_for_damage(&reply);
                // A malformed reply is recorded as an error with an unknown code, which the checker reports.
                let outcome = read_outcome(what, &reply);
                Some(outcome.unwrap_or_else(|error| Outcome::Refused(format!("BADREPLY {error}"))))
            }
        }
    }

    fn write(&self, key: usize, started: u64, what: What, command: &[String], outcome: Outcome) {
        let ended = self.stage.recorder.now();
        self.stage.trace.line(&self.name, format_args!("{} > {}", shortened(command), show(&outcome)));
        if self.stage.conditions.is_some() && !matches!(outcome, Outcome::Refused(_)) {
            self.stage.reports.borrow_mut().stream_bytes += appended_bytes(&what);
        }
        // A machine that the operator has switched off cannot reply in time.
        let is_off = |why: &str| {
            why.split_once(':').is_some_and(|(host, _)| self.stage.grid.power(host) == Power::Off)
        };
        let limit =
            if matches!(&outcome, Outcome::Unknown(why) if is_off(why)) { 0 } else { time_limit(command) };
        let key = u16::try_from(key).unwrap_or(u16::MAX);
        self.stage.recorder.write(Op { client: self.number, key, started, ended, limit, what, outcome });
    }

    /// Reports an entry whose filler does not match its token, because the filler is derived from the token.
    fn look_for_damage(&self, reply: &Value) {
        let Value::Array(items) = reply else { return };
        let texts: Vec<&[u8]> = items.iter().filter_map(Value::bytes).map(AsRef::as_ref).collect();
        if let [b"t", token, rest @ ..] = texts.as_slice() {
            let token = std::str::from_utf8(token).ok().and_then(|token| token.parse().ok());
            let sound = token.is_some_and(|token: u64| {
                let fields = fields_of(token);
                rest.len() == 4
                    && rest.iter().zip(&fields[2..]).all(|(found, sent)| *found == sent.as_bytes())
            });
            if !sound {
                self.stage
                    .recorder
                    .violation("nothing_invented", format!("a damaged entry was read: {reply:?}"));
            }
            return;
        }
        for item in items {
            self.look_for_damage(item);
        }
    }

    async fn add(&mut self, key: usize) -> Option<(u64, Outcome)> {
        let token = self.stage.recorder.token();
        let command = add_command(&self.stage.keys[key], token);
        Some((token, self.call(key, What::Add { token }, &command).await?))
    }

    async fn add_until_done(&mut self, key: usize) {
        while !matches!(self.add(key).await, Some((_, Outcome::Added(_)))) {
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn make_streams(&mut self) {
        for key in 0..self.stage.keys.len() {
            let name = self.stage.keys[key].clone();
            self.create_groups(&name).await;
            self.add_until_done(key).await;
        }
    }

    async fn create_groups(&mut self, stream: &str) {
        for group in GROUPS {
            let command = words(&["XGROUP", "CREATE", stream, group, "0", "MKSTREAM"]);
            // An earlier attempt with an unknown outcome may have created the group.
            if let Err(error) = self.client.insist(stream, &command).await
                && error.kind() != ErrorKind::GroupExists
            {
                self.stage.recorder.violation("errors_are_expected", format!("XGROUP CREATE: {error}"));
            }
        }
    }
}

/// Attributes the result of a check to its invariant.
fn named(invariant: &'static str, result: Result<(), Evidence>) -> Result<(), Breach> {
    result.map_err(|evidence| evidence.against(invariant))
}

/// Backs off after a call, for longer if the outcome suggests an outage.
async fn pause_after(outcome: Option<&Outcome>) {
    let ms = match outcome {
        Some(Outcome::Refused(error)) if ErrorKind::of(error).is_moved() => 1,
        Some(Outcome::Refused(error)) if !is_passing(error) => 5,
        Some(Outcome::Refused(_) | Outcome::Unknown(_)) | None => 15,
        Some(_) => return,
    };
    sleep(Duration::from_millis(ms)).await;
}

pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// Splits a command whose arguments contain no spaces.
fn command(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// A script that runs `commands` in the slot of `key` and returns the last reply.
fn in_script(key: &str, commands: &[Vec<String>]) -> Vec<String> {
    const SCRIPT: &str = "local at, reply = 1 while ARGV[at] do local last = at + ARGV[at] \
        reply = redis.call(unpack(ARGV, at + 1, last)) at = last + 1 end return reply";
    let mut call = words(&["EVAL", SCRIPT, "1", key]);
    for command in commands {
        call.push(command.len().to_string());
        call.extend_from_slice(command);
    }
    call
}

/// The fields of the entry that carries `token`.
fn fields_of(token: u64) -> [String; 6] {
    let filler = filler_of(token);
    ["t".to_owned(), token.to_string(), "mark".to_owned(), mark_of(token), "filler".to_owned(), filler]
}

/// Size of the fields that a call appends.
fn appended_bytes(what: &What) -> u64 {
    let tokens = match what {
        What::Add { token } => std::slice::from_ref(token),
        What::AddAll { tokens } => tokens,
        _ => return 0,
    };
    tokens.iter().flat_map(|token| fields_of(*token)).map(|field| field.len() as u64).sum()
}

/// A byte string that occurs in a log or snapshot only inside the entry with `token`.
fn mark_of(token: u64) -> String {
    format!("~{token}~")
}

fn add_command(key: &str, token: u64) -> Vec<String> {
    let mut command = words(&["XADD", key, "*"]);
    command.extend(fields_of(token));
    command
}

/// The filler of an entry, derived from its token. It is usually short, but sometimes longer than a block of entries.
fn filler_of(token: u64) -> String {
    let mut digest = Digest::default();
    digest.add(&token.to_le_bytes());
    let length = if digest.0.is_multiple_of(16) { 500 + digest.0 % 5500 } else { digest.0 % 120 } as usize;
    let unit = format!("{token}.");
    let mut filler = unit.repeat(length.div_ceil(unit.len()));
    filler.truncate(length);
    filler
}

/// Formats a command for the trace, without its filler.
fn shortened(command: &[String]) -> String {
    let shown = match command.first().map(String::as_str) {
        Some("XADD") => command.get(..5).unwrap_or(command),
        _ => command,
    };
    shown.join(" ")
}

/// Formats an outcome on one line.
fn show(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Added(id) => id.to_string(),
        Outcome::AddedAll(ids) => ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
        Outcome::Entries(entries) => match entries.as_slice() {
            [] => "nothing".to_owned(),
            [(id, _)] => id.to_string(),
            [(first, _), .., (last, _)] => format!("{} entries, {first} to {last}", entries.len()),
        },
        Outcome::Count(count) => count.to_string(),
        Outcome::Refused(error) => format!("-{error}"),
        Outcome::Unknown(why) => format!("unknown: {why}"),
        Outcome::Cut => "gone".to_owned(),
    }
}

/// The shard of `key` in a new cluster: the inverse of `split_slots`, which rounds each first slot down.
pub(crate) fn shard_of(key: &str, shards: u32) -> u32 {
    let slot = u32::from(weir_stream::key_slot(key.as_bytes()).0);
    ((slot + 1) * shards - 1) / u32::from(weir_stream::SLOT_COUNT)
}

/// Keys that cover each of `shards` equal parts of the slots, `per_shard` in each.
pub(crate) fn keys_of_every_shard(prefix: &str, shards: u32, per_shard: usize) -> Vec<String> {
    let mut wanted: Vec<usize> = vec![per_shard; shards as usize];
    let mut keys = BTreeSet::new();
    for number in 0.. {
        let key = format!("{prefix}{number}");
        let part = shard_of(&key, shards) as usize;
        if wanted[part] > 0 {
            wanted[part] -= 1;
            keys.insert(key);
        }
        if wanted.iter().all(|left| *left == 0) {
            break;
        }
    }
    keys.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_at_the_edge_of_a_shard_are_placed_as_by_the_server() {
        for shards in [1, 3, 54, 90, 256] {
            let ranges = weir_cluster::map::split_slots(shards);
            for key in (0..5000).map(|number| format!("s{number}")) {
                let slot = weir_stream::key_slot(key.as_bytes());
                assert!(ranges[shard_of(&key, shards) as usize].contains(slot), "{key} of {shards}");
            }
        }
    }

    #[test]
    fn keys_cover_every_shard() {
        let keys = keys_of_every_shard("s", 3, 2);
        assert_eq!(keys.len(), 6);
        let mut parts: Vec<u32> =
            keys.iter().map(|key| u32::from(weir_stream::key_slot(key.as_bytes()).0) * 3 / 16384).collect();
        parts.sort_unstable();
        assert_eq!(parts, [0, 0, 1, 1, 2, 2]);
    }
}
