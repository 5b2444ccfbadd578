//! Writes keys into every shard through its log. Each step has a sequence number, so a retry is applied once.

use super::check::{Existing, Matcher};
use super::lanes::{Job, Lanes, Sink, starts_key, withdraws_key};
use super::link::{Link, Prefer, REQUEST_TIMEOUT, Request};
use super::target::{Layout, Target, typed};
use crate::connection::Failure;
use crate::terminal::{note, printable};
use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use serde::Serialize;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_admin::ImportStatus;
use weir_cluster::level::Feature;
use weir_env::time::{Instant, timeout};
use weir_migration::digest::Aspect;
use weir_resp::Value;
use weir_stream::Database;
use weir_stream::transfer::{self, Following, Fragment, LOAD_IDLE_MS_MAX, StreamNames};

const KEEP_ALIVE: Duration = Duration::from_millis(LOAD_IDLE_MS_MAX / 6);
/// The most keys that one request looks up.
const LOOKUP_KEYS_MAX: usize = 4096;
const RUN_AGAIN: &str = "some keys may have been written, and it is safe to run the command again";
/// The remedy when a following import ends before its cut-over.
pub(crate) const START_OVER: &str = "the cluster lacks the source's latest writes, so do not switch to it: to start \
    over, check that the source still has its data, then delete the imported keys and run the command again";

pub(crate) struct LoadOptions {
    pub(crate) existing: Existing,
    /// Pauses expiry in its databases or, below format level 7, in all.
    pub(crate) following: Option<Following>,
    /// What [`Existing::Keep`] does not compare.
    pub(crate) ignored: &'static [Aspect],
    /// The streams that will be written. Without them, all dead letters wait for the end of the load.
    pub(crate) streams: Option<StreamNames>,
}

impl LoadOptions {
    pub(crate) fn new(existing: Existing) -> LoadOptions {
        LoadOptions { existing, following: None, ignored: Aspect::VOLATILE, streams: None }
    }
}

#[derive(Debug, Default, Clone, Copy, Serialize)]
pub(crate) struct Loaded {
    pub(crate) keys: u64,
    /// Keys that the cluster already had, with the same contents.
    pub(crate) skipped: u64,
    /// The size of the encoded fragments.
    pub(crate) bytes: u64,
}

/// A key and its database.
pub(crate) type Name = (Database, Bytes);

/// A Redis command for [`Loader::run`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) database: Database,
    /// The time at which it runs, in Unix milliseconds.
    pub(crate) time_ms: u64,
    pub(crate) args: Vec<Bytes>,
}

/// An open load on every shard. Use it inside [`Target::guard`], which ends the loads after a failure.
pub(crate) struct Loader {
    target: Target,
    id: u64,
    lanes: Lanes<Message>,
    /// Set if expiry is paused by database.
    following: Option<Following>,
}

enum Message {
    Totals(oneshot::Sender<Loaded>),
    Run(Vec<Write>, oneshot::Sender<Vec<(Write, String)>>),
    Follow(Following, oneshot::Sender<()>),
    Existing(Vec<Name>, oneshot::Sender<Vec<Name>>),
}

impl Loader {
    pub(crate) async fn open(target: &Target, options: LoadOptions) -> Result<Loader> {
        let id = weir_env::Env::system().rng.u64() >> 1;
        let follows = options.following.is_some();
        let following = options.following.clone().filter(|_| target.level().has(Feature::Corrections));
        let streams = options.streams.as_ref().filter(|_| !follows && target.level().has(Feature::Level9));
        let mut opening = target.shards().iter().map(async |&shard| {
            target.end_later(&end_command(shard, id));
            let mut worker = Worker {
                link: target.link(Prefer::LeaderOf(shard)),
                shard,
                id,
                sequence: 0,
                matcher: (options.existing == Existing::Keep)
                    .then(|| Matcher::new(shard, false, options.ignored)),
                replace: options.existing == Existing::Replace,
                has_staged: false,
                loaded: Loaded::default(),
            };
            let slots = match (&following, streams) {
                (Some(following), _) => worker.follow(following).await?,
                (None, Some(streams)) => worker.step("OPEN", [&b"STREAMS"[..], streams.as_bytes()]).await?,
                (None, None) => worker.step("OPEN", follows.then_some(&b"PAUSEEXPIRY"[..])).await?,
            };
            anyhow::Ok((worker, slots))
        });
        // The first shard decides between two following imports. Otherwise each could be refused by a different shard.
        let mut opened = try_join_all(opening.next()).await?;
        opened.extend(try_join_all(opening).await?);
        let (workers, slots) = opened.into_iter().unzip();
        if follows {
            announce_pause(following.as_ref());
        }
        target.explain_interruption(if follows { START_OVER } else { RUN_AGAIN });
        Ok(Loader {
            target: target.clone(),
            id,
            lanes: Lanes::new(Layout::of(slots, target.level())?, workers, Worker::run),
            following,
        })
    }

    /// Makes all pushed keys visible, and returns the totals so far. The load stays open.
    pub(crate) async fn flush(&mut self) -> Result<Loaded> {
        let parts = self.lanes.ask(|_, reply| Message::Totals(reply)).await?;
        let sum = |of: fn(&Loaded) -> u64| parts.iter().map(of).sum();
        Ok(Loaded { keys: sum(|p| p.keys), skipped: sum(|p| p.skipped), bytes: sum(|p| p.bytes) })
    }

    /// Makes all pushed keys visible, and ends the load.
    pub(crate) async fn finish(mut self) -> Result<Loaded> {
        let loaded = self.flush().await?;
        if !self.end().await {
            note(&format!(
                "all data was written, but a shard did not confirm the end, so it may put off expiry and slot \
                 migrations for {} s",
                LOAD_IDLE_MS_MAX / 1000
            ));
        }
        Ok(loaded)
    }

    /// Ends the load, and discards the keys that are not visible yet. Returns whether every shard confirmed it.
    pub(crate) async fn end(&mut self) -> bool {
        self.lanes.stop();
        let commands: Vec<_> =
            self.target.shards().iter().map(|shard| end_command(*shard, self.id)).collect();
        !join_all(commands.iter().map(|command| self.target.end(command))).await.contains(&false)
    }

    /// Extends the pause of a following load to `database`.
    pub(crate) async fn pause_expiry(&mut self, database: Database) -> Result<()> {
        if let Some(following) = &mut self.following
            && !following.databases.contains(&database)
        {
            following.databases.push(database);
            following.databases.sort();
            self.lanes.ask(|_, reply| Message::Follow(following.clone(), reply)).await?;
            announce_pause(Some(following));
        }
        Ok(())
    }

    /// Those of `keys` that the cluster has. `None` below format level 7, which has no cheap way to ask.
    pub(crate) async fn existing(
        &mut self,
        keys: impl IntoIterator<Item = &Name>,
    ) -> Result<Option<Vec<Name>>> {
        if !self.target.level().has(Feature::Corrections) {
            return Ok(None);
        }
        let mut lists = vec![Vec::new(); self.lanes()];
        keys.into_iter().for_each(|name| lists[self.lane_of(name.0, &name.1)].push(name.clone()));
        let found =
            self.lanes.ask(|lane, reply| Message::Existing(std::mem::take(&mut lists[lane]), reply)).await?;
        Ok(Some(found.concat()))
    }

    /// The number of lists that [`Loader::run`] takes.
    pub(crate) fn lanes(&self) -> usize {
        self.lanes.len()
    }

    /// The list of [`Loader::run`] in which commands on `key` belong.
    pub(crate) fn lane_of(&self, database: Database, key: &[u8]) -> usize {
        self.lanes.layout.lane_of(database, key)
    }

    /// Applies each list exactly once, as one log entry of its shard. Returns the commands that failed, with their errors.
    pub(crate) async fn run(&mut self, mut writes: Vec<Vec<Write>>) -> Result<Vec<(Write, String)>> {
        Ok(self
            .lanes
            .ask(|lane, reply| Message::Run(std::mem::take(&mut writes[lane]), reply))
            .await?
            .concat())
    }

    /// Waits until the load fails in the background.
    pub(crate) async fn failure(&mut self) -> anyhow::Error {
        self.lanes.failure().await
    }
}

impl Sink for Loader {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        self.lanes.push(fragment).await
    }
}

fn announce_pause(following: Option<&Following>) {
    let import = ImportStatus {
        source: following.map(|one| one.name.clone()),
        expiry_paused_in: following.iter().flat_map(|one| &one.databases).map(|one| one.number()).collect(),
    };
    let cause = if following.is_some() { "" } else { ", because the cluster is below format level 7" };
    note(&format!("expiry is paused in {} until the cut-over{cause}", import.databases()));
}

fn end_command(shard: u32, id: u64) -> String {
    format!("WEIR LOAD END {shard} {id}")
}

/// The load of one shard.
struct Worker {
    link: Link,
    shard: u32,
    id: u64,
    sequence: u64,
    /// Set for [`Existing::Keep`].
    matcher: Option<Matcher>,
    replace: bool,
    has_staged: bool,
    loaded: Loaded,
}

impl Worker {
    async fn run(mut self, mut jobs: mpsc::Receiver<Job<Message>>) -> Result<()> {
        let mut keep_alive_at = Instant::now() + KEEP_ALIVE;
        loop {
            let sequence = self.sequence;
            let wait = keep_alive_at.saturating_duration_since(Instant::now());
            // The clock is checked first, because a run of skipped keys or empty lists sends no step.
            match if wait.is_zero() { None } else { timeout(wait, jobs.recv()).await.ok() } {
                None => drop(self.step("STAGE", [&transfer::encode(&[])[..]]).await?),
                Some(None) => return Ok(()),
                Some(Some(Job::Batch { fragments, complete })) => self.load(fragments, complete).await?,
                Some(Some(Job::Other(Message::Totals(reply)))) => drop(reply.send(self.loaded)),
                Some(Some(Job::Other(Message::Follow(following, reply)))) => {
                    self.follow(&following).await?;
                    let _ = reply.send(());
                }
                Some(Some(Job::Other(Message::Existing(keys, reply)))) => {
                    drop(reply.send(self.existing(keys).await?))
                }
                Some(Some(Job::Other(Message::Run(writes, reply)))) => {
                    drop(reply.send(self.apply(writes).await?))
                }
            }
            if self.sequence != sequence {
                keep_alive_at = Instant::now() + KEEP_ALIVE;
            }
        }
    }

    async fn load(&mut self, mut fragments: Vec<Fragment>, complete: bool) -> Result<()> {
        if let Some(matcher) = &mut self.matcher {
            fragments = matcher.missing(&mut self.link, fragments, complete).await?;
            if let Some(difference) = matcher.comparison.differences.first() {
                bail!("{difference} was changed in the cluster after the check: {CONFLICT_REMEDY}");
            }
            self.loaded.skipped = matcher.comparison.identical;
        }
        if !fragments.is_empty() {
            let count = |is: fn(&Fragment) -> bool| fragments.iter().filter(|one| is(one)).count() as u64;
            self.loaded.keys = (self.loaded.keys + count(starts_key)).saturating_sub(count(withdraws_key));
            let bytes = transfer::encode(&fragments);
            drop(fragments);
            self.step("STAGE", [&bytes[..]]).await?;
            self.loaded.bytes += bytes.len() as u64;
            self.has_staged = true;
        }
        if complete && std::mem::take(&mut self.has_staged) {
            self.step("MERGE", self.replace.then_some(&b"REPLACE"[..])).await?;
        }
        Ok(())
    }

    async fn follow(&mut self, following: &Following) -> Result<Value> {
        let numbers: Vec<_> = following.databases.iter().map(Database::to_string).collect();
        let mut args = vec![following.source.as_bytes(), following.name.as_bytes()];
        args.extend(numbers.iter().map(String::as_bytes));
        self.step("FOLLOW", args).await
    }

    async fn existing(&mut self, mut keys: Vec<Name>) -> Result<Vec<Name>> {
        keys.sort_by_key(|(database, _)| *database);
        let parts: Vec<_> =
            keys.chunk_by(|a, b| a.0 == b.0).flat_map(|keys| keys.chunks(LOOKUP_KEYS_MAX)).collect();
        let mut found = Vec::new();
        for keys in parts {
            let words = format!("WEIR LOAD VERSIONS {} {}", self.shard, keys[0].0);
            let request = Request::new(&words, keys.iter().map(|(_, key)| &key[..]));
            let versions: Vec<u64> = typed(self.link.call(&request, REQUEST_TIMEOUT).await?)?;
            found.extend(
                keys.iter().zip(versions).filter(|(_, version)| *version > 0).map(|(name, _)| name.clone()),
            );
        }
        Ok(found)
    }

    async fn apply(&mut self, writes: Vec<Write>) -> Result<Vec<(Write, String)>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let mut selected = Database::ZERO;
        let head = |write: &Write| {
            let mut head = Vec::new();
            if std::mem::replace(&mut selected, write.database) != write.database {
                head.extend(["0", "2", "SELECT", &selected.to_string()].map(str::to_owned));
            }
            head.extend([write.time_ms.to_string(), write.args.len().to_string()]);
            head
        };
        let heads: Vec<_> = writes.iter().map(head).collect();
        let mut args: Vec<&[u8]> = Vec::new();
        for (head, write) in heads.iter().zip(&writes) {
            args.extend(head.iter().map(String::as_bytes));
            args.extend(write.args.iter().map(|arg| &arg[..]));
        }
        let errors: Vec<Value> = typed(self.step("RUN", args).await?)?;
        let failed = |pair: &[Value; 2]| {
            let write = writes.get(typed::<u64>(pair[0].clone())? as usize);
            let text: Bytes = typed(pair[1].clone())?;
            Ok((write.ok_or_else(|| anyhow!("invalid position in a reply"))?.clone(), printable(&text)))
        };
        errors.as_chunks::<2>().0.iter().map(failed).collect()
    }

    async fn step<'a>(&mut self, verb: &str, args: impl IntoIterator<Item = &'a [u8]>) -> Result<Value> {
        let words = format!("WEIR LOAD {verb} {} {} {}", self.shard, self.id, self.sequence);
        let request = Request::new(&words, args.into_iter().map(|arg| -> &[u8] { arg }));
        let reply =
            self.link.call(&request, REQUEST_TIMEOUT).await.map_err(|failure| self.explain(&failure))?;
        self.sequence += 1;
        Ok(reply)
    }

    fn explain(&self, failure: &Failure) -> anyhow::Error {
        let text = printable(failure.to_string().as_bytes());
        let remedy = match text.split(' ').next() {
            Some("BUSYKEY") => {
                format!(" A key was created in the cluster after the check: {CONFLICT_REMEDY}")
            }
            Some("OOM") => {
                " Free memory or disk space, or raise maxmemory, then run the command again".to_owned()
            }
            _ => String::new(),
        };
        anyhow!("shard {}: {text}{remedy}", self.shard)
    }
}

const CONFLICT_REMEDY: &str = "stop its writer, then run the command again with --replace";
