//! Compares the contents of a feed's slots with the primary's, while the feed continues.
//!
//! Right after a round is published, both clusters have the same state of the feed's slots. The standby
//! therefore names a batch of slots before a round, and each side hashes those slots in a clone of that
//! round's state. Working in batches keeps the clones short-lived.

use super::log::Log;
use crate::catalog;
use crate::context::{Context, FeedKey, Pinned, Verification};
use crate::error::Error;
use crate::hashing::Hashing;
use crate::protocol::{Audit, Digests};
use std::collections::{BTreeMap, BTreeSet};
use weir_env::in_place;
use weir_shard::ShardHandle;
use weir_stream::transfer::{Check, HistoryStep, SlotSet};
use weir_stream::{Machine, Slot, SlotRange, Stats};

/// A batch is extended slot by slot until it has this many bytes to hash.
const BATCH_BYTES: u64 = 64 << 20;
/// For a stream block on disk, only the index is hashed. The index is about this many times smaller than the
/// block.
const COLD_DIVISOR: u64 = 32;

pub(super) struct Verifier<'a> {
    context: &'a Context,
    shard: &'a ShardHandle,
    key: &'a FeedKey,
    slots: SlotSet,
    batch: Option<Batch>,
}

struct Batch {
    /// The start time of the verification that the batch belongs to.
    since_ms: u64,
    is_urgent: bool,
    slots: SlotSet,
    /// Set once the batch's round has been published.
    hashing: Option<(Hashing, Stats)>,
    ours: Option<Digests>,
    theirs: Option<Digests>,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(context: &'a Context, shard: &'a ShardHandle, key: &'a FeedKey) -> Verifier<'a> {
        Verifier { context, shard, key, slots: SlotSet::new(key.1.clone()), batch: None }
    }

    /// Whether an operator waits for a verification.
    pub(super) fn is_urgent(&self) -> bool {
        self.context
            .update_feed(self.key, |state| state.verification.is_running && state.verification.is_urgent)
            == Some(true)
    }

    /// Starts the next batch, if one is due, and returns the slots that the primary must hash in the next
    /// round. Call it before each round.
    pub(super) fn next_audit(&mut self) -> Option<Audit> {
        if self.batch.is_some() {
            return None;
        }
        let (now_ms, is_due) = (self.context.now_ms(), self.is_due());
        let (since_ms, is_urgent, left) = self.context.update_feed(self.key, |state| {
            let job = &mut state.verification;
            if is_due && !job.is_running {
                *job = Verification::starting_at(now_ms);
            }
            job.is_running.then(|| (job.since_ms, job.is_urgent, self.slots.without(&job.verified)))
        })??;
        let slots = in_place(|| first_batch(&self.shard.machine(Machine::clone), &left));
        let audit = Audit { ranges: slots.ranges().to_vec(), is_urgent };
        self.batch = Some(Batch { since_ms, is_urgent, slots, hashing: None, ours: None, theirs: None });
        Some(audit)
    }

    pub(super) fn receive(&mut self, digests: Option<Digests>) {
        if let Some((batch, digests)) = self.batch.as_mut().zip(digests) {
            batch.theirs = Some(digests);
        }
    }

    /// Compares the digests of the current batch once both sides have them. Call it after each published
    /// round. If a completed verification has found a difference, it ends the feed, so that the next feed
    /// repairs the data.
    pub(super) async fn after_round(&mut self, log: &Log<'_>) -> Result<(), Error> {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        let (hashing, stats) = batch.hashing.get_or_insert_with(|| {
            let keys = self.shard.machine(Machine::clone).slice(&batch.slots);
            let stats = keys.stats();
            (Hashing::start(self.context, Pinned(keys, self.shard.clone()), batch.is_urgent), stats)
        });
        if batch.ours.is_none() {
            batch.ours = hashing.finished().transpose()?;
        }
        // Comparing here is safe: the round that was just logged proves that no other leader had changed the
        // hashed state.
        let Some((ours, theirs)) = batch.ours.as_ref().zip(batch.theirs.as_ref()) else { return Ok(()) };
        let (ours, theirs) = (BTreeSet::from_iter(ours), BTreeSet::from_iter(theirs));
        let sections = BTreeSet::from_iter(ours.symmetric_difference(&theirs).map(|(section, _)| *section));
        let differences = sections.iter().map(ToString::to_string).collect();
        let (since_ms, slots, stats) = (batch.since_ms, batch.slots.clone(), *stats);
        self.batch = None;
        self.complete_batch(log, since_ms, &slots, stats, differences).await
    }

    async fn complete_batch(
        &self,
        log: &Log<'_>,
        since_ms: u64,
        slots: &SlotSet,
        stats: Stats,
        mut differences: Vec<String>,
    ) -> Result<(), Error> {
        let before = self.context.update_feed(self.key, |state| state.verification.clone());
        let Some(mut job) = before.filter(|job| job.since_ms == since_ms) else { return Ok(()) };
        job.verified = job.verified.with(slots);
        (job.keys, job.bytes) = (job.keys + stats.keys, job.bytes + stats.data_bytes());
        job.is_running = !job.verified.covers(&self.slots);
        let differs = !(job.differences.is_empty() && differences.is_empty());
        if !job.is_running {
            if self.slots.contains(Slot(0)) && catalog::verify(self.context).await? {
                differences.push("users and functions".to_owned());
            }
            let check = Check { at_ms: self.context.now_ms(), differs };
            log.record(HistoryStep::Checked { feed: log.number, check }).await?;
        }
        let (count, ends_feed) = (differences.len() as u64, differs && !job.is_running);
        if let Some(first) = differences.first() {
            tracing::error!(
                shard = self.key.0.0,
                count,
                first,
                "the standby differs from its primary; repairing it"
            );
            self.context.metrics.differences.add(count);
        }
        job.differences.extend(differences);
        self.context.update_feed(self.key, |state| {
            state.differences += count;
            if state.verification.since_ms == since_ms {
                state.verification = Verification { is_urgent: state.verification.is_urgent, ..job };
            }
        });
        if ends_feed { Err(Error::Ended) } else { Ok(()) }
    }

    /// Whether some of the slots have not been verified within the interval.
    fn is_due(&self) -> bool {
        let interval_ms = self.context.verify_interval.as_millis() as u64;
        let (now_ms, checks) =
            (self.context.now_ms(), self.shard.machine(|machine| machine.checks().to_vec()));
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < interval_ms;
        let recent = checks.iter().filter(|(_, check)| is_recent(check.at_ms)).map(|(range, _)| *range);
        interval_ms > 0
            && !is_recent(self.context.pairing().since_ms)
            && !SlotSet::new(recent.collect()).covers(&self.slots)
    }
}

/// The first slots of `left`, up to about [`BATCH_BYTES`].
fn first_batch(machine: &Machine, left: &SlotSet) -> SlotSet {
    let (evictable, mut sum) = (BTreeMap::from_iter(machine.evictable_bytes_by_slot()), 0);
    let last = machine.bytes_by_slot().filter(|(slot, _)| left.contains(*slot)).find(|(slot, bytes)| {
        let evictable = evictable.get(slot).copied().unwrap_or(0);
        sum += bytes - evictable + evictable / COLD_DIVISOR;
        sum >= BATCH_BYTES
    });
    last.map_or_else(
        || left.clone(),
        |(last, _)| left.intersection(&SlotSet::new(vec![SlotRange { first: Slot(0), last }])),
    )
}
