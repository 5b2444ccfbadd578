//! Clients whose history Porcupine can check quickly: one string and one stream per shard, and few calls at a time.
//!
//! Some clients follow redirects. The others stay with one node, and so would see the stale replies of a deposed leader.

use super::log::{Client, Log};
use anyhow::{Context, Result};
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use weir_harness::client::Fate;
use weir_harness::connection::show;

/// A write with an unknown outcome may take effect at any later time, so the checker's work is exponential in their
/// number. After this many, the clients move on to a new key.
const UNKNOWN_WRITES_MAX: usize = 3;
const ROAMING_CLIENTS_PER_SHARD: usize = 2;
const PINNED_CLIENTS_PER_NODE: usize = 2;
/// Short, so that a paused node finds recent reads waiting when it resumes.
const PINNED_LIMIT: Duration = Duration::from_millis(400);
const ROAMING_LIMIT: Duration = Duration::from_millis(1_000);

/// The running clients.
#[derive(Debug)]
pub struct Workload {
    keys: Vec<Arc<Key>>,
    final_reader: Client,
    is_stopped: Arc<AtomicBool>,
    clients: JoinSet<()>,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    String,
    Stream,
}

/// A series of keys in one slot, of which the last is in use.
#[derive(Debug)]
struct Key {
    tag: String,
    kind: Kind,
    current: Mutex<Generation>,
}

#[derive(Debug, Default)]
struct Generation {
    number: usize,
    unknown_writes: usize,
    /// The IDs that XADD has returned.
    ids: Vec<String>,
}

impl Workload {
    /// Starts the clients. `tags` has a hash tag for each shard, which no earlier workload has used.
    pub fn start(log: &Log, seeds: &[String], tags: &[String], rng: &mut StdRng) -> Workload {
        let key = |tag: &String, kind| Arc::new(Key { tag: tag.clone(), kind, current: Mutex::default() });
        let keys: Vec<_> =
            tags.iter().flat_map(|tag| [key(tag, Kind::String), key(tag, Kind::Stream)]).collect();
        let roaming = keys.chunks(2).flat_map(|shard| [(shard, None); ROAMING_CLIENTS_PER_SHARD]);
        let pinned = seeds.iter().flat_map(|node| [(keys.as_slice(), Some(node)); PINNED_CLIENTS_PER_NODE]);
        let (is_stopped, mut clients) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for (number, (keys, node)) in (1..).zip(roaming.chain(pinned)) {
            let limit = if node.is_some() { PINNED_LIMIT } else { ROAMING_LIMIT };
            let caller = Caller {
                client: Client::new(log, number, seeds, limit),
                name: format!("c{number}"),
                node: node.cloned(),
                keys: keys.to_vec(),
                rng: StdRng::seed_from_u64(rng.random()),
            };
            clients.spawn(caller.run(is_stopped.clone()));
        }
        Workload {
            keys,
            final_reader: Client::new(log, 0, seeds, Duration::from_secs(6)),
            is_stopped,
            clients,
        }
    }

    /// Stops the clients, records a last read of every key, and deletes the keys.
    ///
    /// # Errors
    /// A client panicked, or the cluster does not reply.
    pub async fn finish(mut self) -> Result<()> {
        self.is_stopped.store(true, Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.context("a client panicked")?;
        }
        for key in &self.keys {
            let last = key.lock().number;
            let names: Vec<String> = (0..=last).map(|number| key.name(number)).collect();
            for name in &names {
                let reads = match key.kind {
                    Kind::String => vec![format!("GET {name}")],
                    Kind::Stream => vec![format!("XRANGE {name} - +"), format!("XPENDING {name} g - + 1000")],
                };
                for read in reads {
                    self.final_reader.insist(name, &read).await?;
                }
            }
            self.final_reader.clean_up(&names).await?;
        }
        Ok(())
    }
}

impl Key {
    fn name(&self, generation: usize) -> String {
        format!("{{{}}}{:?}:{generation}", self.tag, self.kind)
    }

    /// The current generation, and one of its newest IDs.
    fn choose(&self, rng: &mut StdRng) -> (usize, String) {
        let current = self.lock();
        let newest = &current.ids[current.ids.len().saturating_sub(4)..];
        (current.number, newest.choose(rng).map_or("0-0", String::as_str).to_owned())
    }

    fn note_write(&self, generation: usize, command: &str, fate: &Fate) {
        let mut current = self.lock();
        if current.number != generation {
            return;
        }
        match fate {
            Fate::Done(id) if command.starts_with("XADD") => current.ids.push(show(id)),
            Fate::Unknown(_) => current.unknown_writes += 1,
            _ => {}
        }
        if current.unknown_writes == UNKNOWN_WRITES_MAX {
            *current = Generation { number: generation + 1, ..Generation::default() };
        }
    }

    fn lock(&self) -> MutexGuard<'_, Generation> {
        self.current.lock().expect("no panic under this lock")
    }
}

/// A client that makes one random call at a time.
struct Caller {
    client: Client,
    name: String,
    /// The address of the node that it stays with.
    node: Option<String>,
    keys: Vec<Arc<Key>>,
    rng: StdRng,
}

impl Caller {
    async fn run(mut self, is_stopped: Arc<AtomicBool>) {
        let mut calls = 0;
        while !is_stopped.load(Relaxed) {
            calls += 1;
            self.call(&format!("{}.{calls};", self.name)).await;
            sleep(Duration::from_millis(self.rng.random_range(0..50))).await;
        }
    }

    /// `value` is unique, so that a read shows which write it follows.
    async fn call(&mut self, value: &str) {
        let key = self.keys.choose(&mut self.rng).expect("at least one shard").clone();
        let (generation, id) = key.choose(&mut self.rng);
        let name = key.name(generation);
        let is_write = self.rng.random_bool(if self.node.is_some() { 0.2 } else { 0.7 });
        let command = match (key.kind, is_write) {
            (Kind::String, false) => format!("GET {name}"),
            (Kind::String, true) => self.string_write(&name, value),
            (Kind::Stream, false) => self.stream_read(&name, &id),
            (Kind::Stream, true) => self.stream_write(&name, &id, value),
        };
        let fate = match &self.node {
            Some(node) => self.client.attempt_at(node, &command).await,
            None => self.client.attempt(&name, &command).await,
        };
        if is_write {
            key.note_write(generation, &command, &fate);
        }
    }

    fn string_write(&mut self, key: &str, value: &str) -> String {
        match self.rng.random_range(0..8) {
            0 | 1 => format!("SET {key} {value}"),
            2 | 3 => format!("SET {key} {value} GET"),
            4 => format!("SET {key} {value} NX"),
            5 => format!("GETDEL {key}"),
            _ => format!("APPEND {key} {value}"),
        }
    }

    fn stream_read(&mut self, key: &str, id: &str) -> String {
        match self.rng.random_range(0..5) {
            0 => format!("XLEN {key}"),
            1 => format!("XREVRANGE {key} + - COUNT 3"),
            2 => format!("XREAD COUNT 10 STREAMS {key} {id}"),
            3 => format!("XREAD COUNT 10 BLOCK 30 STREAMS {key} {id}"),
            _ => format!("XPENDING {key} g - + 1000"),
        }
    }

    fn stream_write(&mut self, key: &str, id: &str, value: &str) -> String {
        let consumer = &self.name;
        match self.rng.random_range(0..12) {
            0 => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
            1 | 2 => format!("XREADGROUP GROUP g {consumer} COUNT 3 STREAMS {key} >"),
            3 | 4 => format!("XREADGROUP GROUP g {consumer} COUNT 3 BLOCK 30 STREAMS {key} >"),
            5 | 6 => format!("XACK {key} g {id}"),
            7 => format!("XCLAIM {key} g {consumer} 0 {id}"),
            _ => format!("XADD {key} * v {value}"),
        }
    }
}
