//! The primary's end of a feed, on the node that leads the shard.
//!
//! A task holds two clones of the shard: the state that the standby has, and the one that it is being sent. A clone pins
//! memory and block files, so the task ends if the standby is silent or slow. Nothing here holds up a write.

use crate::context::{Context, Pinned, memory_bytes};
use crate::link::SILENCE_MAX;
use crate::protocol::{FeedId, Next, Open, Opened, Part, Then, encode};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_cluster::ShardId;
use weir_cluster::map::pairing::Role;
use weir_config::Durability;
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_shard::ShardHandle;
use weir_stream::cold::Unreadable;
use weir_stream::transfer::{self, Arrival, Fragment, InventoryPage, Mode, SlotSet};

/// A feed ends after this long without a call.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A feed ends when a round after its first has taken this long. The next one continues from what has arrived.
const ROUND_MAX: Duration = Duration::from_secs(600);
/// The same on a full disk, where the clones may be what keeps deleted files.
const ROUND_MAX_DISK_FULL: Duration = Duration::from_secs(5);
const CHUNKS_PER_PART: usize = 4;
/// The greatest weight of a chunk, and so of a log entry on the standby.
pub(crate) const CHUNK_WEIGHT_MAX: usize = 1 << 20;

pub(crate) const ENDED: &str = "ERR the primary has ended the feed";

/// The feeds that this node serves. Their slots are disjoint, which bounds their number.
#[derive(Default)]
pub(crate) struct Sources(Mutex<BTreeMap<u64, (SlotSet, mpsc::Sender<Asked>)>>);

struct Asked {
    next: Next,
    reply: oneshot::Sender<Result<Bytes, String>>,
}

/// The state of a feed's task.
struct Source {
    context: Arc<Context>,
    shard: ShardHandle,
    slots: SlotSet,
    /// The pair and its term.
    position: (u64, u64),
    calls: mpsc::Receiver<Asked>,
    /// The number of parts that were made, and the last of them.
    sent: (u64, Option<Bytes>),
    /// The call for the next part.
    waiting: Option<oneshot::Sender<Result<Bytes, String>>>,
    round_began: Instant,
    /// The first round has no time limit, because the next feed might have to repeat all of it.
    is_first_round: bool,
}

impl Sources {
    pub(crate) async fn open(
        &self,
        context: &Arc<Context>,
        shard: ShardId,
        open: Open,
    ) -> Result<Opened, String> {
        let shard = context.node.shards.get(shard).ok_or_else(|| no_leader(shard))?;
        let (slots, (sender, calls)) = (SlotSet::new(open.ranges.clone()), mpsc::channel(1));
        let source = Source {
            context: context.clone(),
            shard,
            slots: slots.clone(),
            position: (open.pair, open.term),
            calls,
            sent: (0, None),
            waiting: None,
            round_began: Instant::now(),
            is_first_round: true,
        };
        let (machine, arrival) = source.clone_state().await?;
        // Without a sync before each reply, a power cut can take back versions that are then used again.
        let is_durable = context.node.topology.map().settings.durability == Durability::Always;
        let trusts_versions = open.trusts_versions && is_durable;
        let (unequal, equal, memory_bytes) = in_place(|| {
            let mut keys = machine.slice(&slots);
            let bytes = memory_bytes(&keys);
            let equal = keys.skip_equal(if trusts_versions { &open.fingerprints } else { &[] });
            (source.pin(keys), equal, bytes)
        });
        let (sent, number) = (source.pin(machine.served()), context.node.env.rng.u64());
        {
            let mut feeds = self.0.lock();
            feeds.retain(|_, (others, sender)| !sender.is_closed() && !others.overlaps(&slots));
            feeds.insert(number, (slots, sender));
        }
        let weight = open.chunk_weight.min(CHUNK_WEIGHT_MAX);
        let task = source.run(unequal, trusts_versions, (sent, arrival), weight);
        context.node.env.spawn.spawn("standby-source", Box::pin(task));
        Ok(Opened { feed: FeedId { node: context.node.topology.view().me, number }, equal, memory_bytes })
    }

    /// Returns an encoded `Option<Part>`.
    pub(crate) async fn next(&self, next: Next) -> Result<Bytes, String> {
        let sender = self.0.lock().get(&next.feed.number).map(|(_, sender)| sender.clone()).ok_or(ENDED)?;
        let asked = async {
            let (reply, replied) = oneshot::channel();
            sender.send(Asked { next, reply }).await.map_err(|_| ENDED)?;
            replied.await.map_err(|_| ENDED)?
        };
        timeout(SILENCE_MAX / 2, asked).await.unwrap_or_else(|_| Ok(encode(&None::<Part>)))
    }

    /// Ends all feeds.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Source {
    async fn run(mut self, unequal: Pinned, trusts_versions: bool, first: (Pinned, Arrival), weight: usize) {
        let (mut sent, arrival) = first;
        let served = async {
            loop {
                let page = self.next_call().await?.ok_or("ERR a page of the inventory is missing")?;
                let then = if page.is_last { Then::NextRound } else { Then::NextPage };
                self.send(&mut unequal.0.changes_from(&page, trusts_versions, weight), arrival, then).await?;
                if page.is_last {
                    break;
                }
            }
            drop(unequal);
            loop {
                self.next_call().await?;
                (self.round_began, self.is_first_round) = (Instant::now(), false);
                let (machine, arrival) = self.clone_state().await?;
                let (keys, slots) = (self.pin(machine.served()), self.slots.clone());
                drop(machine);
                self.send(&mut keys.0.updates_since(&sent.0, &slots, weight), arrival, Then::NextRound)
                    .await?;
                sent = keys;
            }
        };
        let Err::<std::convert::Infallible, String>(error) = served.await;
        if let Some(waiting) = self.waiting.take() {
            let _ = waiting.send(Err(error));
        }
    }

    /// Replies to the waiting call, and to further ones until `chunks` is empty.
    async fn send(
        &mut self,
        chunks: &mut (dyn Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send),
        source: Arrival,
        last: Then,
    ) -> Result<(), String> {
        let mut encoded = chunks.map(|chunk| chunk.map(|chunk| Bytes::from(transfer::encode(&chunk))));
        loop {
            let began = Instant::now();
            let (part, then) = in_place(|| {
                let chunks: Vec<_> = encoded.by_ref().take(CHUNKS_PER_PART).collect::<Result<_, _>>()?;
                let then = if chunks.len() < CHUNKS_PER_PART { last } else { Then::More };
                Ok((encode(&Some(Part { chunks, source, then })), then))
            })
            .map_err(|error: Unreadable| format!("ERR the primary {error}"))?;
            self.context.metrics.sent_bytes.add(part.len() as u64);
            self.sent = (self.sent.0 + 1, Some(part.clone()));
            self.waiting.take().map(|waiting| waiting.send(Ok(part)));
            if then != Then::More {
                return Ok(());
            }
            // A long round leaves at least half of its core to the clients.
            sleep(began.elapsed()).await;
            self.next_call().await?;
        }
    }

    /// Waits for the call for the next part, and returns its page. Repeats the last part on request.
    async fn next_call(&mut self) -> Result<Option<InventoryPage>, String> {
        loop {
            let is_disk_full = *self.context.node.space_low.borrow();
            let idle_max = if is_disk_full { ROUND_MAX_DISK_FULL } else { IDLE_MAX };
            let Asked { next, reply } =
                timeout(idle_max, self.calls.recv()).await.ok().flatten().ok_or(ENDED)?;
            let elapsed = self.round_began.elapsed();
            if is_disk_full && elapsed > ROUND_MAX_DISK_FULL {
                self.waiting = Some(reply);
                return Err("ERR a node of the primary has a full disk: enlarge its volume".to_owned());
            } else if !self.is_first_round && elapsed > ROUND_MAX {
                return Err(ENDED.to_owned());
            }
            match &self.sent {
                (count, _) if next.sequence == *count => {
                    self.waiting = Some(reply);
                    return Ok(next.page);
                }
                (count, Some(last)) if next.sequence == count - 1 => drop(reply.send(Ok(last.clone()))),
                // A late copy of an earlier call.
                _ => {}
            }
        }
    }

    /// The shard's state, with every write that was acknowledged before the call.
    async fn clone_state(&self) -> Result<(weir_stream::Machine, Arrival), String> {
        let at = &self.context.pairing().position;
        if (at.pair, at.term) != self.position || !matches!(at.role, Role::Primary | Role::Yielding) {
            return Err(
                "ERR the other cluster is not this one's primary: see `weir standby status` there".to_owned()
            );
        }
        let moment_ms = self.context.now_ms();
        let machine = self.shard.clone_as_leader().await.ok_or_else(|| no_leader(self.shard.id()))?;
        let mode = machine.role().mode;
        if mode == Mode::Following || !machine.owned_slots().covers(&self.slots) {
            return Err(ENDED.to_owned());
        }
        let (stamp_ms, version) = (machine.last_stamp_ms(), machine.last_version());
        Ok((machine, Arrival { as_of_ms: 0, moment_ms, stamp_ms, version, mode }))
    }

    fn pin(&self, keys: transfer::Slice) -> Pinned {
        Pinned(keys, self.shard.clone())
    }
}

/// Not transient, because the feed has to be opened again.
pub(crate) fn no_leader(shard: ShardId) -> String {
    format!("ERR shard {} of the primary has no leader: see `weir status` there", shard.0)
}
