//! Measures and bounds the memory that a feed's clones keep alive while clients overwrite the shard.

use crate::context::{Context, Pinned};
use crate::error::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep};
use weir_shard::ShardHandle;
use weir_stream::Machine;
use weir_stream::transfer::SlotSet;

/// Younger clones are not measured, so a standby that keeps up costs nothing here.
const AGE_MIN: Duration = Duration::from_millis(400);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The pause after a measurement, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// The clones of a node may use what is left of `maxmemory`, and at least this share of it.
const MAXMEMORY_DIVISOR: u64 = 4;

/// The clones that one feed holds.
pub(super) struct Clones {
    context: Arc<Context>,
    shard: ShardHandle,
    /// The state that the standby has, and the one that it is being sent, each with the time when it was taken.
    rounds: Mutex<Vec<(Arc<Pinned>, Instant)>>,
    /// Slots of an earlier state that are being hashed.
    audited: Mutex<Option<(SlotSet, Pinned)>>,
    /// This feed's share of [`Context::retained_bytes`].
    counted_bytes: AtomicU64,
}

impl Clones {
    pub(super) fn new(context: Arc<Context>, shard: ShardHandle) -> Clones {
        Clones {
            context,
            shard,
            rounds: Mutex::default(),
            audited: Mutex::default(),
            counted_bytes: AtomicU64::new(0),
        }
    }

    /// Adds the state that a new round leads to.
    pub(super) fn add(&self, machine: &Machine) -> Arc<Pinned> {
        let keys = Arc::new(Pinned(machine.served(), self.shard.clone()));
        self.rounds.lock().push((keys.clone(), Instant::now()));
        keys
    }

    /// The standby has been sent the newest state.
    pub(super) fn release_older(&self) {
        let mut rounds = self.rounds.lock();
        let older = rounds.len().saturating_sub(1);
        rounds.drain(..older);
    }

    pub(super) fn set_audited(&self, audited: Option<(SlotSet, Pinned)>) {
        *self.audited.lock() = audited;
    }

    /// Keeps the node's count up to date. Returns once this feed has to end, because the count exceeds its bound.
    pub(super) async fn watch(&self) -> Error {
        loop {
            let age = self.rounds.lock().first().map_or(Duration::ZERO, |(_, taken)| taken.elapsed());
            if age < AGE_MIN && self.audited.lock().is_none() {
                self.count(0);
                sleep(AGE_MIN - age).await;
                continue;
            }
            let began = Instant::now();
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
                return Error::Ended;
            }
            sleep(INTERVAL_MIN.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    fn measure(&self) -> u64 {
        let live = self.shard.machine(Machine::clone);
        let mut states: Vec<_> = self.rounds.lock().iter().map(|(keys, _)| keys.0.clone()).collect();
        states.push(live.served());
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
        match self.context.node.settings.maxmemory.get() as u64 {
            0 => u64::MAX,
            max => max.saturating_sub(self.context.node.shards.pinned_bytes()).max(max / MAXMEMORY_DIVISOR),
        }
    }
}

impl Drop for Clones {
    fn drop(&mut self) {
        self.count(0);
    }
}
