//! Compares a source's keys with the cluster's, by digest.

use super::lanes::{Job, Lanes, Sink, starts_key, withdraws_key};
use super::link::{LONG_TIMEOUT, Link, Prefer, Request};
use super::target::{Target, typed};
use crate::terminal::key_name_in;
use anyhow::{Result, bail};
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use tokio::sync::{mpsc, oneshot};
use weir_env::Env;
use weir_migration::digest::{Aspect, Digest, Hasher, Lifetime};
use weir_stream::Database;
use weir_stream::transfer::{Change, Fragment, Initial, StreamNames};

const EXAMPLES_MAX: usize = 20;
/// What expires this soon is not compared: the cluster may remove it during the request.
const HORIZON_MS: u64 = 2000;

/// Compares each pushed key with the cluster's key of the same name, and changes nothing.
pub(crate) struct Check {
    lanes: Lanes<oneshot::Sender<Comparison>>,
    /// The hashes of the streams' names, until there are too many for [`StreamNames`].
    streams: Vec<[u8; 4]>,
}

/// Counts of the source's keys.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Comparison {
    pub(crate) missing: u64,
    /// Not in the cluster, but expired or about to.
    pub(crate) expired: u64,
    pub(crate) identical: u64,
    pub(crate) different: u64,
    /// The different streams whose last ID is higher in the cluster.
    #[serde(skip)]
    higher_last_ids: u64,
    pub(crate) missing_examples: Vec<String>,
    pub(crate) differences: Vec<Difference>,
    /// The streams that are left for the caller to [count](Comparison::count), with the aspects in which they differ.
    #[serde(skip)]
    pub(crate) deferred: BTreeMap<(Database, Bytes), Vec<Aspect>>,
    /// All streams of the source, unless there are too many.
    #[serde(skip)]
    pub(crate) streams: Option<StreamNames>,
}

/// Decides from the differences of a stream whether it goes to [`Comparison::deferred`].
pub(crate) type Defer = fn(&[Aspect]) -> bool;

#[derive(Debug, Serialize)]
pub(crate) struct Difference {
    pub(crate) key: String,
    pub(crate) aspects: Vec<Aspect>,
}

/// What a load does with a key that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Refuse,
    /// Skips it if it is identical, and otherwise fails.
    Keep,
    Replace,
}

impl Check {
    pub(crate) async fn open(target: &Target, ignored: &[Aspect]) -> Result<Check> {
        Check::deferring(target, ignored, |_| false).await
    }

    pub(crate) async fn deferring(target: &Target, ignored: &[Aspect], defer: Defer) -> Result<Check> {
        let (layout, mut workers) = (target.layout().await?, Vec::new());
        for &shard in target.shards() {
            let matcher =
                Matcher { defer, ..Matcher::new(shard, target.keys_in(shard).await? == 0, ignored) };
            workers.push((matcher, target.link(Prefer::LeaderOf(shard))));
        }
        Ok(Check { lanes: Lanes::new(layout, workers, compare), streams: Vec::new() })
    }

    pub(crate) async fn finish(mut self) -> Result<Comparison> {
        self.streams.sort_unstable();
        let mut total =
            Comparison { streams: StreamNames::new(self.streams.as_flattened()), ..Comparison::default() };
        for part in self.lanes.ask(|_, reply| reply).await? {
            total.missing += part.missing;
            total.expired += part.expired;
            total.identical += part.identical;
            total.different += part.different;
            total.higher_last_ids += part.higher_last_ids;
            total.missing_examples.extend(part.missing_examples);
            total.differences.extend(part.differences);
            total.deferred.extend(part.deferred);
        }
        total.missing_examples.sort();
        total.missing_examples.truncate(EXAMPLES_MAX);
        total.differences.sort_by(|a, b| a.key.cmp(&b.key));
        total.differences.truncate(EXAMPLES_MAX);
        Ok(total)
    }
}

impl Sink for Check {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        if matches!(fragment.changes.first(), Some(Change::Create(_, Initial::Stream)))
            && self.streams.len() <= StreamNames::LEN_MAX
        {
            self.streams.push(StreamNames::hash(fragment.database(), &fragment.key));
        }
        self.lanes.push(fragment).await
    }
}

async fn compare(
    (mut matcher, mut link): (Matcher, Link),
    mut jobs: mpsc::Receiver<Job<oneshot::Sender<Comparison>>>,
) -> Result<()> {
    while let Some(job) = jobs.recv().await {
        match job {
            Job::Batch { fragments, complete } => {
                drop(matcher.missing(&mut link, fragments, complete).await?)
            }
            Job::Other(reply) => drop(reply.send(std::mem::take(&mut matcher.comparison))),
        }
    }
    Ok(())
}

impl Comparison {
    /// Counts a key that both sides have, and that differs in `aspects`.
    pub(crate) fn count(&mut self, database: Database, key: &[u8], aspects: Vec<Aspect>) {
        if aspects.is_empty() {
            self.identical += 1;
            return;
        }
        self.different += 1;
        if self.differences.len() < EXAMPLES_MAX {
            self.differences.push(Difference { key: key_name_in(database, key), aspects });
        }
    }

    /// The rule that import and restore share: only `replace` overwrites a key, and identical keys are no conflict.
    pub(crate) fn decide(&self, replace: bool) -> Result<Existing> {
        if replace {
            return Ok(Existing::Replace);
        }
        if self.different > 0 {
            let examples: Vec<_> = self.differences.iter().map(Difference::to_string).collect();
            let more = if self.different > examples.len() as u64 { ", ..." } else { "" };
            let keys = if self.different == 1 { "key exists" } else { "keys exist" };
            bail!(
                "nothing was changed: {} {keys} in the cluster with other contents: {}{more}; pass --replace to overwrite{}",
                self.different,
                examples.join(", "),
                self.last_id_advice().map(|advice| format!("; {advice}")).unwrap_or_default()
            );
        }
        Ok(if self.identical > 0 { Existing::Keep } else { Existing::Refuse })
    }

    /// Explains the differences that `--replace` does not remove, if there are any.
    pub(crate) fn last_id_advice(&self) -> Option<String> {
        let count = self.higher_last_ids;
        let streams = if count == 1 { "stream has" } else { "streams have" };
        (count > 0).then(|| {
            format!(
                "{count} {streams} a higher last ID in the cluster, which --replace keeps: to reset it, delete the \
                 key before the import"
            )
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let aspects: Vec<_> = self.aspects.iter().map(Aspect::to_string).collect();
        write!(f, "{} ({})", self.key, aspects.join(", "))
    }
}

/// Compares the keys of one shard.
pub(super) struct Matcher {
    shard: u32,
    shard_is_empty: bool,
    ignored: Vec<Aspect>,
    defer: Defer,
    env: Env,
    current: Option<(Database, Bytes, Found)>,
    /// Whether `current` is a stream that outlives the comparison.
    may_defer: bool,
    pub(super) comparison: Comparison,
}

enum Found {
    No(Lifetime),
    Yes(Box<(Digest, Hasher)>),
}

impl Matcher {
    pub(super) fn new(shard: u32, shard_is_empty: bool, ignored: &[Aspect]) -> Matcher {
        let (ignored, comparison) = (ignored.to_vec(), Comparison::default());
        Matcher {
            shard,
            shard_is_empty,
            ignored,
            defer: |_| false,
            env: Env::system(),
            current: None,
            may_defer: false,
            comparison,
        }
    }

    /// Compares a batch, and returns the fragments of the keys that the shard lacks.
    pub(super) async fn missing(
        &mut self,
        link: &mut Link,
        fragments: Vec<Fragment>,
        complete: bool,
    ) -> Result<Vec<Fragment>> {
        let horizon_ms = self.env.clock.wall_ms() + HORIZON_MS;
        let mut digests = self.digests(link, &fragments, horizon_ms).await?.into_iter();
        let mut missing = Vec::new();
        for fragment in fragments {
            if starts_key(&fragment) {
                self.finish_key();
                let found = match digests.next().flatten() {
                    Some(digest) => Found::Yes(Box::new((digest, Hasher::new(horizon_ms)))),
                    None => Found::No(Lifetime::new(horizon_ms)),
                };
                self.may_defer = matches!(fragment.changes[0], Change::Create(header, Initial::Stream)
                    if header.deadline_ms.is_none_or(|deadline_ms| deadline_ms > horizon_ms));
                self.current = Some((fragment.database(), fragment.key.clone(), found));
            }
            let withdrawn = withdraws_key(&fragment);
            match &mut self.current {
                Some((.., Found::No(lifetime))) => {
                    fragment.changes.iter().for_each(|change| lifetime.add(change));
                    missing.push(fragment);
                }
                Some((database, key, Found::Yes(both))) if !withdrawn => {
                    if let Err(why) = fragment.changes.iter().try_for_each(|change| both.1.add(change)) {
                        bail!("the source's key {} is damaged: {why}", key_name_in(*database, key));
                    }
                }
                _ => {}
            }
            self.current.take_if(|_| withdrawn);
        }
        if complete {
            self.finish_key();
        }
        Ok(missing)
    }

    async fn digests(
        &self,
        link: &mut Link,
        batch: &[Fragment],
        horizon_ms: u64,
    ) -> Result<Vec<Option<Digest>>> {
        let keys: Vec<&[u8]> = batch.iter().filter(|one| starts_key(one)).map(|one| &one.key[..]).collect();
        if self.shard_is_empty || keys.is_empty() {
            return Ok(Vec::new());
        }
        let words = match batch[0].database() {
            Database::ZERO => format!("WEIR LOAD DIGEST {} {horizon_ms}", self.shard),
            database => format!("WEIR LOAD DIGESTDB {} {database} {horizon_ms}", self.shard),
        };
        let request = Request::new(&words, keys);
        let reply: Bytes = typed(link.call(&request, LONG_TIMEOUT).await?)?;
        weir_migration::export::decode(&reply).map_err(anyhow::Error::msg)
    }

    fn finish_key(&mut self) {
        let counts = &mut self.comparison;
        match self.current.take() {
            None => {}
            Some((.., Found::No(lifetime))) if lifetime.is_over() => counts.expired += 1,
            Some((database, key, Found::No(_))) => {
                counts.missing += 1;
                if counts.missing_examples.len() < EXAMPLES_MAX {
                    counts.missing_examples.push(key_name_in(database, &key));
                }
            }
            Some((database, key, Found::Yes(both))) => {
                let (theirs, ours) = *both;
                let ours = ours.finish();
                let mut aspects = ours.differences(&theirs);
                aspects.retain(|aspect| !self.ignored.contains(aspect));
                counts.higher_last_ids += u64::from(!aspects.is_empty() && theirs.has_higher_last_id(&ours));
                match self.may_defer && (self.defer)(&aspects) {
                    true => drop(counts.deferred.insert((database, key), aspects)),
                    false => counts.count(database, &key, aspects),
                }
            }
        }
    }
}
