//! Ordinary clients. Each is a task with its own connections, and records every call in the history.

mod consumer;
mod producer;
mod reader;
mod stubborn;
mod waiter;

use anyhow::{Context, Result, anyhow};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use weir_checker::history::{History, Id, LastState, Op, Outcome, Recorder, Token, What, read_entries};
#[doc(hidden)]
pub use weir_checker::{
    history::LAST_CONSUMER,
    reply::{pending_row, read_outcome, time_limit},
};
use weir_harness::client::{ClusterClient, Fate, is_passing, slot_map};
use weir_harness::slots::slot_of;
use weir_resp::{ErrorKind, Value};

/// Consumer groups of every stream.
pub const GROUPS: [&str; 2] = ["g0", "g1"];

/// How many clients of each kind.
#[derive(Debug, Clone, Copy)]
pub struct Crowd {
    /// The number of streams per shard.
    pub keys_per_shard: usize,
    /// XADD in a loop.
    pub producers: usize,
    /// XREADGROUP and XACK in a loop, spread over the groups.
    pub consumers: usize,
    /// XRANGE, XREVRANGE, XREAD BLOCK and follower reads in a loop.
    pub readers: usize,
    /// XADD and WAIT in a loop.
    pub waiters: usize,
    /// Clients that send all of the above to one fixed node, whatever it replies. There is one per node, or none.
    pub stubborn: usize,
    /// The most XADDs per second of all producers together.
    pub rate: u32,
}

/// What all clients of a run share.
#[derive(Debug)]
pub struct Stage {
    /// Names of the streams.
    pub keys: Vec<String>,
    /// For each stream the shard (by number of the slot range's leader at the start).
    pub shards: Vec<usize>,
    /// Number of shards.
    pub shard_count: usize,
    /// Addresses of the nodes.
    pub seeds: Vec<String>,
    /// Records the calls.
    pub recorder: Recorder,
    tokens: AtomicU64,
    seed: u64,
}

impl Stage {
    /// Chooses streams so that every shard has some, and creates them with their groups.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn set(seeds: Vec<String>, crowd: &Crowd, seed: u64) -> Result<Arc<Stage>> {
        let rows = slot_map(&seeds).await.map_err(|e| anyhow!("no slot map: {e}"))?;
        Stage::set_over(seeds, &rows, &format!("work:{seed}"), crowd, seed).await
    }

    /// As [`Stage::set`], with a slot map that may be old (shards keep their slots) and names that begin with `prefix`.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn set_over(
        seeds: Vec<String>,
        rows: &[(u16, u16, String)],
        prefix: &str,
        crowd: &Crowd,
        seed: u64,
    ) -> Result<Arc<Stage>> {
        let mut leaders: Vec<&String> = rows.iter().map(|(_, _, leader)| leader).collect();
        leaders.sort();
        leaders.dedup();
        let mut keys = Vec::new();
        let mut shards = Vec::new();
        let mut missing = vec![crowd.keys_per_shard; leaders.len()];
        for n in 0..100_000 {
            let key = format!("{prefix}:{n}");
            let slot = slot_of(key.as_bytes());
            let row = rows.iter().find(|(first, last, _)| (*first..=*last).contains(&slot));
            let (_, _, leader) = row.with_context(|| format!("nobody leads slot {slot}"))?;
            let shard = leaders.binary_search(&leader).expect("a leader of the list");
            if missing[shard] > 0 {
                missing[shard] -= 1;
                keys.push(key);
                shards.push(shard);
            }
            if missing.iter().all(|&n| n == 0) {
                break;
            }
        }
        let shard_count = leaders.len();
        let recorder = Recorder::default();
        let stage = Stage { keys, shards, shard_count, seeds, recorder, tokens: AtomicU64::new(1), seed };
        let mut client = ClusterClient::new(&stage.seeds, Duration::from_secs(6));
        for key in &stage.keys {
            for group in GROUPS {
                let command = ["XGROUP", "CREATE", key, group, "0", "MKSTREAM"];
                client.insist(key, &command, Duration::from_secs(20)).await.map_err(|e| anyhow!(e))?;
            }
        }
        Ok(Arc::new(stage))
    }

    fn token(&self) -> Token {
        self.tokens.fetch_add(1, Ordering::Relaxed)
    }

    fn rng(&self, client: u32) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(u64::from(client)))
    }

    /// Makes a call and records it in the history. Returns `None` if nothing was sent.
    async fn call(
        &self,
        client: &mut ClusterClient,
        number: u32,
        key: usize,
        what: What,
        command: &[String],
    ) -> Option<Outcome> {
        let started = self.recorder.now();
        let fate = client.attempt(&self.keys[key], command).await;
        self.write_down(number, key, started, time_limit(command), what, fate)
    }

    fn write_down(
        &self,
        number: u32,
        key: usize,
        started: u64,
        limit: u64,
        what: What,
        fate: Fate,
    ) -> Option<Outcome> {
        let outcome = match fate {
            Fate::Unreachable => {
                self.recorder.record_unreachable();
                return None;
            }
            Fate::Refused(error) => Outcome::Refused(error),
            Fate::Unknown(error) => Outcome::Unknown(error),
            // A malformed reply is recorded as an error with an unknown code, which the checker reports.
            Fate::Done(reply) => read_outcome(&what, &reply)
                .unwrap_or_else(|error| Outcome::Refused(format!("BADREPLY {error}"))),
        };
        self.recorder.record(Op {
            client: number,
            key: u16::try_from(key).expect("few keys"),
            started,
            ended: self.recorder.now(),
            limit,
            what,
            outcome: outcome.clone(),
        });
        Some(outcome)
    }
}

fn line(words: &[&str]) -> Vec<String> {
    words.iter().map(|&w| w.to_owned()).collect()
}

fn add_line(key: &str, token: Token, padding: usize) -> Vec<String> {
    line(&["XADD", key, "*", "t", &token.to_string(), "pad", &"x".repeat(padding)])
}

/// Backs off after a call that did not succeed.
async fn pause_after(outcome: Option<&Outcome>) {
    let ms = match outcome {
        Some(Outcome::Refused(error)) if ErrorKind::of(error).is_moved() => 2,
        Some(Outcome::Refused(_) | Outcome::Unknown(_)) | None => 20,
        Some(_) => return,
    };
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// The running clients of a run.
#[derive(Debug)]
pub struct Clients {
    stop: watch::Sender<bool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Clients {
    /// Starts the clients.
    pub fn start(stage: &Arc<Stage>, crowd: &Crowd) -> Clients {
        let (stop, stopped) = watch::channel(false);
        let mut tasks = Vec::new();
        let mut number = 0;
        let mut next = || {
            number += 1;
            number
        };
        let pace =
            Duration::from_secs(1) * u32::try_from(crowd.producers.max(1)).expect("few") / crowd.rate.max(1);
        for _ in 0..crowd.producers {
            tasks.push(tokio::spawn(producer::run(stage.clone(), next(), pace, stopped.clone())));
        }
        for n in 0..crowd.consumers {
            let group = u8::try_from(n % GROUPS.len()).expect("few groups");
            tasks.push(tokio::spawn(consumer::run(stage.clone(), next(), group, stopped.clone())));
        }
        for n in 0..crowd.readers {
            tasks.push(tokio::spawn(reader::run(stage.clone(), next(), n % 2 == 1, stopped.clone())));
        }
        for _ in 0..crowd.waiters {
            tasks.push(tokio::spawn(waiter::run(stage.clone(), next(), stopped.clone())));
        }
        for address in stage.seeds.iter().take(crowd.stubborn) {
            tasks.push(tokio::spawn(stubborn::run(stage.clone(), next(), address.clone(), stopped.clone())));
        }
        Clients { stop, tasks }
    }

    /// Lets each finish its call and waits for all.
    ///
    /// # Errors
    /// A client panicked.
    pub async fn stop(self) -> Result<()> {
        self.stop.send_replace(true);
        for task in self.tasks {
            task.await.context("a client panicked")?;
        }
        Ok(())
    }
}

/// Reads everything back once the faults are over: each stream whole; what a group had not delivered is delivered to
/// one more consumer (written down like every delivery); then each group's pending list.
///
/// # Errors
/// Something is not answered within a minute.
pub async fn read_back(stage: &Stage) -> Result<Vec<LastState>> {
    let within = Duration::from_secs(60);
    let mut client = ClusterClient::new(&stage.seeds, Duration::from_secs(6));
    let mut last = Vec::new();
    for (number, key) in stage.keys.iter().enumerate() {
        let mut state = LastState::default();
        let mut from = Id::ZERO;
        loop {
            let command = line(&["XRANGE", key, &from.to_string(), "+", "COUNT", "1000"]);
            let page = client.insist(key, &command, within).await.map_err(|e| anyhow!(e))?;
            let page = read_entries(&page).map_err(|e| anyhow!(e))?;
            let Some(&(highest, _)) = page.last() else { break };
            from = highest.next();
            state.entries.extend(page);
        }
        for (group, name) in GROUPS.iter().enumerate() {
            drain(stage, &mut client, number, group).await?;
            let (owners, counts) = pending_of(&mut client, key, name).await?;
            state.pending.push(owners);
            state.deliveries.push(counts);
        }
        last.push(state);
    }
    Ok(last)
}

/// Waits until every stream takes writes.
///
/// # Errors
/// One does not `within` that time.
pub async fn every_stream_answers(stage: &Stage, within: Duration) -> Result<()> {
    let mut client = ClusterClient::new(&stage.seeds, Duration::from_secs(6));
    for key in &stage.keys {
        // This command goes through the log like any write, but changes nothing.
        let command = ["XACK", key, "g0", "0-1"];
        if let Err(error) = client.insist(key, &command, within).await {
            return Err(anyhow!("the cluster does not heal: {error}"));
        }
    }
    Ok(())
}

async fn drain(stage: &Stage, client: &mut ClusterClient, key: usize, group: usize) -> Result<()> {
    let consumer = format!("c{LAST_CONSUMER}");
    let command = line(&[
        "XREADGROUP",
        "GROUP",
        GROUPS[group],
        &consumer,
        "COUNT",
        "500",
        "STREAMS",
        &stage.keys[key],
        ">",
    ]);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    loop {
        let what = What::Deliver { group: u8::try_from(group)?, consumer: LAST_CONSUMER };
        match stage.call(client, 0, key, what, &command).await {
            Some(Outcome::Entries(entries)) if entries.is_empty() => return Ok(()),
            Some(Outcome::Entries(_)) => {}
            // For example, the group no longer exists. The checker reports the error.
            Some(Outcome::Refused(error)) if !is_passing(&error) => return Ok(()),
            other if tokio::time::Instant::now() > deadline => {
                return Err(anyhow!("{} {}: {other:?}", stage.keys[key], GROUPS[group]));
            }
            other => pause_after(other.as_ref()).await,
        }
    }
}

/// Owner and number of deliveries of every pending entry.
type Owned = (BTreeMap<Id, u16>, BTreeMap<Id, u64>);

async fn pending_of(client: &mut ClusterClient, key: &str, group: &str) -> Result<Owned> {
    let (mut pending, mut counts) = Owned::default();
    let mut from = Id::ZERO;
    loop {
        let command = line(&["XPENDING", key, group, &from.to_string(), "+", "1000"]);
        let reply = match client.insist(key, &command, Duration::from_secs(60)).await {
            Err(error) if ErrorKind::of(&error) == ErrorKind::NoGroup => return Ok((pending, counts)),
            other => other.map_err(|e| anyhow!(e))?,
        };
        let Value::Array(rows) = &reply else { return Err(anyhow!("XPENDING {key}: {reply:?}")) };
        if rows.is_empty() {
            return Ok((pending, counts));
        }
        for row in rows {
            let (id, owner, count) = pending_row(row).with_context(|| format!("XPENDING {key}: {row:?}"))?;
            pending.insert(id, owner);
            counts.insert(id, count);
            from = id.next();
        }
    }
}

/// Assembles the history of a run for the checker.
pub fn history(
    stage: &Stage,
    ops: Vec<Op>,
    outages: Vec<weir_checker::history::Outage>,
    last: Vec<LastState>,
) -> History {
    History {
        keys: stage.keys.clone(),
        groups: GROUPS.iter().map(|g| (*g).to_owned()).collect(),
        nodes: stage.seeds.len(),
        ops,
        outages,
        disturbances: Vec::new(),
        pauses: Vec::new(),
        expected_errors: Vec::new(),
        // Clients and nodes share a machine with whatever else runs there.
        late_max: 2_000_000,
        wait_late_max: 2_000_000,
        last,
    }
}

fn pick(rng: &mut StdRng, stage: &Stage) -> usize {
    rng.random_range(0..stage.keys.len())
}
