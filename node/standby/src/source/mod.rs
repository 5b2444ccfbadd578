//! The primary's end of a feed, on the node that leads the shard.
//!
//! A task holds two clones of the shard: the state that the standby has, and the state that is being sent to
//! it. A clone keeps memory and block files from being freed, so the task ends if the standby is silent or
//! slow. Writes never wait for a feed.

mod clones;
mod downgrade;
mod shard;

use crate::context::{Context, Pinned};
use crate::error::Error;
use crate::hashing::{self, Hashing};
use crate::link::SILENCE_MAX;
use crate::protocol::{Added, Audit, Digests, FeedId, Next, Open, Opened, Part, PartDetails, Then, encode};
use bytes::Bytes;
use clones::Clones;
use downgrade::Downgrade;
use parking_lot::Mutex;
use shard::{Description, Proof, SourceShard};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_cluster::ShardId;
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_stream::cold::Unreadable;
use weir_stream::transfer::{self, Fragment, Section, SlotSet};

/// A feed ends after this long without a call.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A feed ends when a round after its first has taken this long. The next one continues from what has arrived.
const ROUND_MAX: Duration = Duration::from_secs(600);
/// The shorter limit on a round while the disk is full, because the clones may be keeping deleted files from being
/// freed.
const ROUND_MAX_DISK_FULL: Duration = Duration::from_secs(5);
const CHUNKS_PER_PART: usize = 4;
/// The greatest weight of a chunk, and so of a log entry on the standby.
pub(crate) const CHUNK_WEIGHT_MAX: usize = 1 << 20;

type Chunks<'a> = &'a mut (dyn Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send);

/// The feeds that this node serves. Their slots are disjoint, which bounds their number.
#[derive(Default)]
pub(crate) struct Sources(Mutex<BTreeMap<u64, (SlotSet, mpsc::Sender<Asked>)>>);

struct Asked {
    next: Next,
    reply: oneshot::Sender<Result<Bytes, Error>>,
}

/// The state of a feed's task.
struct Source {
    shard: SourceShard,
    clones: Arc<Clones>,
    chunk_weight: usize,
    /// Set if the standby is below the newest format level.
    downgrade: Option<Arc<Downgrade>>,
    calls: mpsc::Receiver<Asked>,
    /// The number of parts that were made, and the last of them.
    sent: (u64, Option<Bytes>),
    /// The reply channel of the call that is waiting for the next part.
    waiting: Option<oneshot::Sender<Result<Bytes, Error>>>,
    /// When the current round began. The first round has no time limit, because the next feed might have to
    /// repeat all of it.
    round_began: Instant,
    is_first_round: bool,
    /// The running audit, whose result goes into the next part.
    audit: Option<Hashing>,
}

/// The first round of a feed, which compares the two sides.
struct FirstRound {
    state: Arc<Pinned>,
    description: Description,
    /// The feed's slots, without the sections that are known to be equal.
    unequal: Pinned,
    proof: Proof,
    /// The standby's fingerprints or digests.
    theirs: Digests,
}

impl Sources {
    pub(crate) async fn open(
        &self,
        context: &Arc<Context>,
        id: ShardId,
        open: Open,
    ) -> Result<Opened, Error> {
        let shard = SourceShard::new(context, id, &open).await?;
        let (machine, description) = shard.clone_state().await?;
        let proof = shard.proof(&machine, &open)?;
        let (unequal, equal, memory_bytes, data_bytes) = in_place(|| {
            let mut keys = machine.slice(&shard.slots);
            let (memory_bytes, data_bytes) = (keys.pinned_bytes(), keys.stats().data_bytes());
            let equal = keys.skip_equal(if proof == Proof::Versions { &open.fingerprints } else { &[] });
            (shard.pin(keys), equal, memory_bytes, data_bytes)
        });
        let (number, (sender, calls)) = (context.node.env.rng.u64(), mpsc::channel(1));
        {
            let mut feeds = self.0.lock();
            feeds.retain(|_, (others, sender)| !sender.is_closed() && !others.overlaps(&shard.slots));
            feeds.insert(number, (shard.slots.clone(), sender));
        }
        let clones = Arc::new(Clones::new(context.clone(), shard.shard.clone(), shard.slots.clone()));
        let downgrade = Downgrade::for_standby(&open).map(Arc::new);
        let first = FirstRound {
            state: clones.begin_round(&machine),
            description,
            unequal,
            proof,
            theirs: open.fingerprints,
        };
        let source = Source {
            shard,
            clones,
            chunk_weight: open.chunk_weight.min(CHUNK_WEIGHT_MAX),
            downgrade,
            calls,
            sent: (0, None),
            waiting: None,
            round_began: Instant::now(),
            is_first_round: true,
            audit: None,
        };
        context.node.env.spawn.spawn("standby-source", Box::pin(source.run(first)));
        let feed = FeedId { node: context.node.topology.view().me, number };
        // A forwarding node of an older release may have dropped the terms. Leaving out `data_bytes` then
        // shows the standby that it cannot rely on them.
        Ok(Opened { feed, equal, memory_bytes, data_bytes: Added(open.terms.0.map(|_| data_bytes)) })
    }

    /// Returns an encoded `Option<Part>`.
    pub(crate) async fn next(&self, next: Next) -> Result<Bytes, Error> {
        let sender =
            self.0.lock().get(&next.feed.number).map(|(_, sender)| sender.clone()).ok_or(Error::Ended)?;
        let asked = async {
            let (reply, replied) = oneshot::channel();
            sender.send(Asked { next, reply }).await.map_err(|_| Error::Ended)?;
            replied.await.map_err(|_| Error::Ended)?
        };
        timeout(SILENCE_MAX / 2, asked).await.unwrap_or_else(|_| Ok(encode(&None::<Part>)))
    }

    /// Ends all feeds.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Source {
    async fn run(mut self, first: FirstRound) {
        let clones = self.clones.clone();
        let error = tokio::select! {
            biased;
            Err(error) = Box::pin(self.serve(first)) => error,
            error = clones.watch() => error,
        };
        let Source { waiting, mut calls, .. } = { self };
        drop(clones);
        // The standby must learn of a memory error in order to report it. If no call is waiting, wait for the
        // next one.
        let reply = match waiting.filter(|waiting| !waiting.is_closed()) {
            None if error == Error::PrimaryMemory => {
                timeout(IDLE_MAX, calls.recv()).await.ok().flatten().map(|asked| asked.reply)
            }
            waiting => waiting,
        };
        if let Some(reply) = reply {
            let _ = reply.send(Err(error));
        }
    }

    async fn serve(&mut self, first: FirstRound) -> Result<Infallible, Error> {
        let mut sent = self.first_round(first).await?;
        loop {
            self.clones.end_round();
            let audit = self.next_call().await?.audit.0.flatten();
            (self.round_began, self.is_first_round) = (Instant::now(), false);
            let (machine, description) = self.shard.clone_state().await?;
            let (keys, slots) = (self.clones.begin_round(&machine), self.shard.slots.clone());
            if let Some(Audit { ranges, is_urgent }) = audit {
                let slots = SlotSet::new(ranges).intersection(&slots);
                let audited = machine.slice(&slots);
                self.audit =
                    Some(Hashing::start(&self.shard.context, self.shard.pin(audited.clone()), is_urgent));
                self.clones.set_audited(Some((slots, self.shard.pin(audited))));
            }
            drop(machine);
            self.send(
                &mut keys.0.updates_since(&sent.0, &slots, self.chunk_weight),
                description,
                Then::NextRound,
            )
            .await?;
            sent = keys;
        }
    }

    /// Sends the first round, and returns the state that the standby has afterwards.
    async fn first_round(&mut self, first: FirstRound) -> Result<Arc<Pinned>, Error> {
        let FirstRound { state, description, mut unequal, proof, theirs } = first;
        if proof == Proof::Contents {
            let shared = self.shard.pin(unequal.0.only_sections(theirs.iter().map(|(section, _)| *section)));
            let ours = BTreeSet::from_iter(hashing::digests(&shared.0, true).await?);
            let equal: Vec<_> =
                theirs.iter().filter(|one| ours.contains(one)).map(|(section, _)| *section).collect();
            unequal.0.remove_sections(&equal);
            self.next_call().await?;
            self.reply(Vec::new(), description, Then::NextPage, equal)?;
        }
        loop {
            let page = self.next_call().await?.page.ok_or(Error::MissingPage)?;
            let (keys, weight) = (&unequal.0, self.chunk_weight);
            let mut chunks: Box<dyn Iterator<Item = _> + Send> = match proof {
                Proof::Contents => Box::new(keys.changes_by_contents(&page, weight)),
                _ => Box::new(keys.changes_from(&page, proof == Proof::Versions, weight)),
            };
            self.send(&mut chunks, description, if page.is_last { Then::NextRound } else { Then::NextPage })
                .await?;
            if page.is_last {
                return Ok(state);
            }
        }
    }

    /// Replies to the waiting call, and to further ones until `chunks` is empty.
    async fn send(&mut self, chunks: Chunks<'_>, description: Description, last: Then) -> Result<(), Error> {
        let downgrade = self.downgrade.clone();
        let mut encoded = chunks.map(|chunk| {
            let mut chunk = chunk?;
            if let Some(downgrade) = &downgrade {
                chunk.iter_mut().try_for_each(|fragment| downgrade.rewrite(fragment))?;
            }
            Ok::<_, Error>(Bytes::from(transfer::encode(&chunk)))
        });
        loop {
            let began = Instant::now();
            let then = in_place(|| {
                let chunks: Vec<_> = encoded.by_ref().take(CHUNKS_PER_PART).collect::<Result<_, _>>()?;
                let then = if chunks.len() < CHUNKS_PER_PART { last } else { Then::More };
                self.reply(chunks, description, then, Vec::new()).map(|()| then)
            })?;
            if then != Then::More {
                return Ok(());
            }
            // Pause for as long as the work took, so that a long round uses at most half of a core.
            sleep(began.elapsed()).await;
            self.next_call().await?;
        }
    }

    fn reply(
        &mut self,
        chunks: Vec<Bytes>,
        of: Description,
        then: Then,
        equal: Vec<Section>,
    ) -> Result<(), Error> {
        let digests = self.audit.as_mut().and_then(Hashing::finished).transpose()?;
        if digests.is_some() {
            self.audit = None;
            self.clones.set_audited(None);
        }
        let details = Added(Some(PartDetails { origin: of.origin, equal, digests }));
        let part = encode(&Some(Part { chunks, source: of.arrival, then, details }));
        self.shard.context.metrics.sent_bytes.add(part.len() as u64);
        self.sent = (self.sent.0 + 1, Some(part.clone()));
        self.waiting.take().map(|waiting| waiting.send(Ok(part)));
        Ok(())
    }

    /// Waits for the call for the next part. Repeats the last part on request.
    async fn next_call(&mut self) -> Result<Next, Error> {
        loop {
            let is_disk_full = *self.shard.context.node.space_low.borrow();
            let idle_max = if is_disk_full { ROUND_MAX_DISK_FULL } else { IDLE_MAX };
            let Asked { next, reply } =
                timeout(idle_max, self.calls.recv()).await.ok().flatten().ok_or(Error::Ended)?;
            let elapsed = self.round_began.elapsed();
            if is_disk_full && elapsed > ROUND_MAX_DISK_FULL {
                self.waiting = Some(reply);
                return Err(Error::PrimaryDiskFull);
            } else if !self.is_first_round && elapsed > ROUND_MAX {
                return Err(Error::Ended);
            }
            match &self.sent {
                (count, _) if next.sequence == *count => {
                    self.waiting = Some(reply);
                    return Ok(next);
                }
                (count, Some(last)) if next.sequence == count - 1 => drop(reply.send(Ok(last.clone()))),
                // A late copy of an earlier call.
                _ => {}
            }
        }
    }
}
