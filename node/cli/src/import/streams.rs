//! A second comparison of streams, where their digests are too coarse: it reads the cluster's export.

use super::Request;
use super::file::Files;
use super::report::Report;
use crate::transfer::{Aspect, Comparison, Defer, Exporter, Sink, Target, Throughput};
use anyhow::{Context, Result};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use weir_env::Env;
use weir_stream::delivery::{FlowRecord, JobRow};
use weir_stream::dump::default_deduplication;
use weir_stream::transfer::{Change, Fragment, PendingEntry};
use weir_stream::{Database, EntryId};

/// A record that expires this soon is not compared: the cluster may remove it before its export starts.
const HORIZON_MS: u64 = 2000;

/// How closely the cluster's streams have to match the source's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// As a replica of Redis matches its primary.
    Replica,
    /// In their digests.
    Digest,
    /// Also in the times of retries, the counters of policies, and deduplication.
    Exact,
}

impl Strictness {
    /// Selects the streams that [`compare`] decides.
    pub(super) fn defer(self) -> Defer {
        const UNREPLICATED: [Aspect; 3] = [Aspect::Counters, Aspect::Groups, Aspect::Pending];
        match self {
            Strictness::Replica => {
                |aspects| !aspects.is_empty() && aspects.iter().all(|one| UNREPLICATED.contains(one))
            }
            Strictness::Digest => |_| false,
            Strictness::Exact => <[Aspect]>::is_empty,
        }
    }
}

/// Counts the deferred streams. Returns those that differ only in state that Redis does not replicate.
pub(super) async fn compare(
    request: &Request,
    files: &Files,
    target: &Target,
    comparison: &mut Comparison,
) -> Result<Comparison> {
    let (deferred, mut unreplicated) = (std::mem::take(&mut comparison.deferred), Comparison::default());
    if deferred.is_empty() {
        return Ok(unreplicated);
    }
    let exporter = Exporter::open(target).await?;
    let mut source = Summarizer {
        strictness: request.strictness,
        horizon_ms: Env::system().clock.wall_ms() + HORIZON_MS,
        summaries: deferred.keys().map(|name| (name.clone(), Summary::default())).collect(),
        entries: Vec::new(),
        consumers: BTreeMap::new(),
        window_s: 0,
    };
    let mut cluster = source.clone();
    read_all(exporter, &mut cluster).await?;
    files.feed("comparing streams", &request.databases, &mut Report::new(request, 0), &mut source).await?;
    for (name, in_digests) in deferred {
        let mut aspects = source.summaries[&name].differences(&cluster.summaries[&name]);
        aspects.retain(|aspect| request.strictness == Strictness::Exact || in_digests.contains(aspect));
        if aspects.is_empty() {
            unreplicated.count(name.0, &name.1, in_digests);
        }
        comparison.count(name.0, &name.1, aspects);
    }
    Ok(unreplicated)
}

async fn read_all(exporter: Exporter, sink: &mut impl Sink) -> Result<()> {
    let shards = &exporter.cut().shards;
    let mut meter =
        Throughput::new("reading the cluster", Some(shards.iter().map(|shard| shard.bytes).sum()));
    for shard in shards {
        let mut chunks = exporter.chunks(shard.shard);
        while let Some(fragments) = chunks.next().await? {
            for fragment in fragments {
                meter.advance(fragment.bytes() as u64, 0);
                sink.push(fragment).await?;
            }
        }
    }
    exporter.finish().await;
    Ok(())
}

/// One stream on one side.
#[derive(Clone, Default)]
struct Summary {
    // Sums of hashes, which must be equal.
    counters: Sum,
    groups: Sum,
    pending: Sum,
    times: Sum,
    idempotence: Sum,
    /// A replica lacks the consumers that were created by an unsuccessful read or claim.
    consumers: usize,
    /// A replica does not count it when a consumer reads its own pending entries again.
    deliveries: u128,
    /// Pending entries that have left the stream. A replica keeps them if `XDELEX DELREF` finds no entry to delete.
    dangling: u64,
}

#[derive(Clone, Default, PartialEq)]
struct Sum(u64);

impl Sum {
    fn add(&mut self, element: impl Hash) {
        let mut hasher = DefaultHasher::new();
        element.hash(&mut hasher);
        self.0 = self.0.wrapping_add(hasher.finish());
    }
}

impl Summary {
    fn differences(&self, copy: &Summary) -> Vec<Aspect> {
        let pending = self.pending != copy.pending
            || copy.deliveries > self.deliveries
            || copy.dangling < self.dangling;
        let aspects = [
            (Aspect::Counters, self.counters != copy.counters),
            (Aspect::Groups, self.groups != copy.groups || copy.consumers > self.consumers),
            (Aspect::Pending, pending),
            (Aspect::Times, self.times != copy.times),
            (Aspect::Idempotence, self.idempotence != copy.idempotence),
        ];
        aspects.into_iter().filter_map(|(aspect, differs)| differs.then_some(aspect)).collect()
    }
}

/// Fills in `summaries`, and ignores all other keys.
#[derive(Clone)]
struct Summarizer {
    strictness: Strictness,
    horizon_ms: u64,
    summaries: BTreeMap<(Database, Bytes), Summary>,
    /// Of the current stream, in ascending order.
    entries: Vec<EntryId>,
    /// Of the current group, by number.
    consumers: BTreeMap<u32, Bytes>,
    /// The current stream's IDMP-DURATION.
    window_s: u32,
}

impl Sink for Summarizer {
    async fn push(&mut self, fragment: Fragment) -> Result<()> {
        let name = (fragment.database(), fragment.key);
        let Some(mut summary) = self.summaries.remove(&name) else { return Ok(()) };
        for change in &fragment.changes {
            match self.strictness {
                Strictness::Replica => self.add_replicated(change, &mut summary)?,
                Strictness::Digest | Strictness::Exact => self.add_undigested(change, &mut summary),
            }
        }
        self.summaries.insert(name, summary);
        Ok(())
    }
}

impl Summarizer {
    /// Leaves out `entries-read`, which Redis replicates only in some versions.
    fn add_replicated(&mut self, change: &Change, summary: &mut Summary) -> Result<()> {
        match change {
            Change::Create(..) => self.entries.clear(),
            Change::Block(block) => {
                let entries = block.entries().context("a block of stream entries is malformed")?;
                self.entries.extend(entries.into_iter().map(|(id, _)| id));
            }
            Change::Stream(info) => summary.counters.add((info.entries_added, info.max_deleted_id)),
            Change::Group { name, last_delivered_id, .. } => {
                self.consumers.clear();
                summary.groups.add((name, last_delivered_id));
            }
            Change::Policy { group, .. } => summary.groups.add(group),
            Change::Consumers { consumers, .. } => {
                summary.consumers += consumers.len();
                self.consumers.extend(consumers.iter().map(|one| (one.number, one.name.clone())));
            }
            Change::Pending { group, entries } => {
                for PendingEntry { id, owner, deliveries, .. } in entries {
                    if self.entries.binary_search(id).is_err() {
                        summary.dangling += 1;
                        continue;
                    }
                    summary.pending.add((group, id, owner.and_then(|number| self.consumers.get(&number))));
                    summary.deliveries += u128::from(*deliveries);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the state that the first comparison leaves out, except for the idle times of consumers.
    fn add_undigested(&mut self, change: &Change, summary: &mut Summary) {
        let lasts = |at_ms: u64| at_ms.saturating_add(u64::from(self.window_s) * 1000) > self.horizon_ms;
        match change {
            Change::Create(..) => self.window_s = default_deduplication().duration_s,
            Change::Deduplication(Some(settings)) => {
                self.window_s = settings.duration_s;
                summary.idempotence.add((settings.duration_s, settings.maxsize));
            }
            Change::Remember { producer, records } => {
                for record in records.iter().filter(|record| lasts(record.at_ms)) {
                    summary.idempotence.add((producer, &record.iid, record.id));
                }
            }
            Change::Timers(timers) => {
                for fired in timers.iter().filter(|timer| timer.fields.is_empty() && lasts(timer.at_ms)) {
                    summary.idempotence.add(&fired.token);
                }
            }
            Change::Jobs { group, rows } => {
                for row in rows {
                    if let JobRow::Expiry([until_ms, receipt, _], _) = row
                        && *until_ms > self.horizon_ms
                    {
                        summary.idempotence.add((group, until_ms, receipt));
                    }
                }
            }
            // Without an owner, this number says when the entry is retried, or why it is exhausted.
            Change::Pending { group, entries } => {
                entries.iter().for_each(|entry| summary.times.add((group, entry.id, entry.delivered_ms)));
            }
            Change::Policy { group, state: Some(state) } => {
                summary.counters.add((group, state.redelivered, state.dead_lettered, state.dropped));
            }
            Change::Flow { group, record: FlowRecord::Scheduler(state) } if state.selection.is_active() => {
                summary.counters.add((group, state.filtered));
            }
            _ => {}
        }
    }
}
