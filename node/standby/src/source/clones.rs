//! Measures and bounds the memory that a feed's clones keep alive while clients overwrite the shard.

use crate::context::{Context, Pinned};
use crate::error::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep};
use weir_shard::ShardHandle;
use weir_stream::transfer::{Slice, SlotSet};
use weir_stream::{Machine, Slot};

/// A standby that keeps up fetches a round within `SENDING_MAX`, and asks for the next within `IDLE_MAX`. The
/// clones' memory is measured only for a slower standby, or during a verification.
const SENDING_MAX: Duration = Duration::from_millis(250);
const IDLE_MAX: Duration = Duration::from_millis(1500);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The pause after a measurement, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// The clones on a node may use what is left of `maxmemory`, but at least `maxmemory` divided by this.
const MAXMEMORY_DIVISOR: u64 = 4;
/// A feed that the memory limit has kept from catching up for this long may use all of `maxmemory` until it
/// has caught up. A first round retains at most one copy of the data, so it can then always finish.
const STARVED_MAX: Duration = Duration::from_secs(30);

/// The clones that one feed holds.
pub(super) struct Clones {
    context: Arc<Context>,
    shard: ShardHandle,
    slots: SlotSet,
    rounds: Mutex<Rounds>,
    /// The slots that a verification is hashing, and the clone of their keys.
    audited: Mutex<Option<(SlotSet, Pinned)>>,
    /// This feed's share of [`Context::retained_bytes`].
    counted_bytes: AtomicU64,
}

struct Rounds {
    /// The state that the standby has, and the one that it is being sent.
    states: Vec<Arc<Pinned>>,
    /// The time from which the feed counts as slow, unless it starts or ends a round before then.
    slow_from: Instant,
}

impl Clones {
    pub(super) fn new(context: Arc<Context>, shard: ShardHandle, slots: SlotSet) -> Clones {
        let rounds = Mutex::new(Rounds { states: Vec::new(), slow_from: Instant::now() });
        Clones { context, shard, slots, rounds, audited: Mutex::default(), counted_bytes: AtomicU64::new(0) }
    }

    /// Adds the state that a new round leads to.
    pub(super) fn begin_round(&self, machine: &Machine) -> Arc<Pinned> {
        let keys = Arc::new(Pinned(self.keys_of(machine), self.shard.clone()));
        let mut rounds = self.rounds.lock();
        rounds.states.push(keys.clone());
        rounds.slow_from = Instant::now() + SENDING_MAX;
        keys
    }

    /// Records that the standby has been sent the newest state, and drops the older clones.
    pub(super) fn end_round(&self) {
        let mut rounds = self.rounds.lock();
        let older = rounds.states.len().saturating_sub(1);
        rounds.states.drain(..older);
        if older > 0 && Instant::now() < rounds.slow_from {
            self.context.starved_since.lock().remove(&self.first_slot());
        }
        rounds.slow_from = Instant::now() + IDLE_MAX;
    }

    pub(super) fn set_audited(&self, audited: Option<(SlotSet, Pinned)>) {
        *self.audited.lock() = audited;
    }

    /// Keeps this feed's share of the node's retained memory up to date. Returns when the total exceeds its
    /// limit, and the feed must therefore end.
    pub(super) async fn watch(&self) -> Error {
        loop {
            let (began, slow_from) = (Instant::now(), self.rounds.lock().slow_from);
            if began < slow_from && self.audited.lock().is_none() {
                self.count(0);
                sleep(SENDING_MAX.min(slow_from - began)).await;
                continue;
            }
            let own_bytes = in_place(|| self.measure());
            let (retained_bytes, limit_bytes) = (self.count(own_bytes), self.limit_bytes());
            if own_bytes > 0 && retained_bytes > limit_bytes {
                let shard = self.shard.id().0;
                tracing::warn!(
                    shard,
                    retained_bytes,
                    limit_bytes,
                    "the standby is too slow for maxmemory; restarting its feed"
                );
                self.context.starved_since.lock().entry(self.first_slot()).or_insert(began);
                return Error::PrimaryMemory;
            }
            sleep(INTERVAL_MIN.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    /// Returns the feed's keys. Slicing a shard takes time for each slot, so a feed that covers the whole shard takes
    /// it as it is.
    fn keys_of(&self, machine: &Machine) -> Slice {
        if self.slots.covers(&machine.owned_slots()) { machine.served() } else { machine.slice(&self.slots) }
    }

    fn first_slot(&self) -> Slot {
        self.slots.ranges().first().map_or(Slot(0), |range| range.first)
    }

    fn measure(&self) -> u64 {
        let live = self.shard.machine(Machine::clone);
        let mut states: Vec<_> = self.rounds.lock().states.iter().map(|keys| keys.0.clone()).collect();
        states.push(self.keys_of(&live));
        let audited = self.audited.lock().as_ref().map(|(slots, keys)| (keys.0.clone(), live.slice(slots)));
        let rounds = states.windows(2).map(|pair| pair[0].bytes_not_in(&pair[1]));
        rounds.chain(audited.map(|(old, new)| old.bytes_not_in(&new))).sum()
    }

    /// Sets this feed's share, and returns the node's count.
    fn count(&self, bytes: u64) -> u64 {
        let change = bytes.wrapping_sub(self.counted_bytes.swap(bytes, Ordering::Relaxed));
        self.context.retained_bytes.fetch_add(change, Ordering::Relaxed).wrapping_add(change)
    }

    fn limit_bytes(&self) -> u64 {
        let starved_since = self.context.starved_since.lock().get(&self.first_slot()).copied();
        match self.context.node.settings.maxmemory.get() as u64 {
            0 => u64::MAX,
            max if starved_since.is_some_and(|since| since.elapsed() > STARVED_MAX) => max,
            max => max.saturating_sub(self.context.node.shards.pinned_bytes()).max(max / MAXMEMORY_DIVISOR),
        }
    }
}

impl Drop for Clones {
    fn drop(&mut self) {
        self.count(0);
    }
}
