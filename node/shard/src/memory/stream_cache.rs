//! A node's memory budget for stream entries, and its cache of the payloads that are on disk. See ADR 0039.
//!
//! The budget covers cached payloads, and sealed blocks that have not been written yet. The cache has one
//! pool for payloads that were just written and one for those that were read back, so that a reader of old
//! data cannot displace the newest entries. Of a payload that is read out of order, it keeps only the parts in use.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::{Notify, Semaphore};
use weir_cluster::level::Feature;
use weir_cluster::topology::Topology;
use weir_config::settings::Settings;
use weir_env::thresholds::shrunk;
use weir_stream::{DELIVERY_BYTES_MAX, DeliveryLimits, Stats};

use crate::memory::REPLY_BYTES_MIN;
use crate::memory::backlog::Reserve;
use crate::memory::blocked::BlockedClients;
use crate::memory::budget::{NodeBookkeeping, NodeMemory};
use crate::memory::open_blocks::{Excess, OpenBlocks};
use crate::memory::prefetches::Prefetches;

/// The amount of memory to assume if the system does not report it.
const MACHINE_BYTES_DEFAULT: u64 = 2 << 30;
/// The smallest budget. It ensures that eviction near `maxmemory` still writes extents of a useful size.
const BUDGET_MIN: u64 = 768 << 10;
/// The size of an extent's payload.
const EXTENT_BYTES: u64 = 128 << 10;
/// The total size of the replies that may be read from disk at once, in MiB. Each reply counts as at least
/// [`READ_MIB_MIN`].
pub(crate) const READ_MIB: u32 = 64;
pub(crate) const READ_MIB_MIN: u32 = 4;
/// The most payloads that may be read ahead at once.
const PREFETCHES_MAX: usize = 32;
const STEPS_PER_RESERVE: u64 = 48;

/// The budget and the cache. Clones share them. The default never evicts.
#[derive(Clone, Default)]
pub struct StreamCache(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    node: Option<(Settings, Topology)>,
    machine_bytes: u64,
    fixed_budget: Option<u64>,
    enabled: AtomicBool,
    /// The memory of all replicas that cannot be evicted. `sealed_bytes` is the memory that can.
    pinned_bytes: AtomicU64,
    sealed_bytes: AtomicU64,
    /// The part of `pinned_bytes` that sealing could free.
    open_bytes: AtomicU64,
    /// The replicas that have a part of `open_bytes`.
    open_replicas: AtomicU64,
    /// The part of `sealed_bytes` in replicas that cannot write block files.
    unwritable_bytes: AtomicU64,
    cached_bytes: AtomicU64,
    pools: Mutex<Pools>,
    next_id: AtomicU64,
    /// Notified when the budget is exceeded.
    pub(crate) over_budget: Notify,
    /// Notified when `pinned_bytes` passes a multiple of the reserve divided by [`STEPS_PER_RESERVE`].
    pub(crate) pinned_changed: Notify,
    /// Notified after each attempt to evict blocks, whether it succeeded or not.
    pub(crate) evicted: Notify,
    pub(crate) reply_reserve: Arc<Reserve>,
    pub(crate) blocked_clients: Arc<BlockedClients>,
    pub(crate) bookkeeping: Arc<NodeBookkeeping>,
    pub(crate) reads: Semaphore,
    pub(crate) prefetches: Arc<Semaphore>,
    /// Locked during a scrub, so that only one replica scrubs at a time.
    pub(crate) scrub_turn: tokio::sync::Mutex<()>,
}

impl Default for Shared {
    fn default() -> Self {
        Shared {
            node: None,
            machine_bytes: MACHINE_BYTES_DEFAULT,
            fixed_budget: None,
            enabled: false.into(),
            pinned_bytes: 0.into(),
            sealed_bytes: 0.into(),
            open_bytes: 0.into(),
            open_replicas: 0.into(),
            unwritable_bytes: 0.into(),
            cached_bytes: 0.into(),
            pools: Mutex::default(),
            next_id: 0.into(),
            over_budget: Notify::new(),
            pinned_changed: Notify::new(),
            evicted: Notify::new(),
            reply_reserve: Arc::default(),
            blocked_clients: Arc::default(),
            bookkeeping: Arc::default(),
            reads: Semaphore::new(READ_MIB as usize),
            prefetches: Arc::new(Semaphore::new(PREFETCHES_MAX)),
            scrub_turn: tokio::sync::Mutex::default(),
        }
    }
}

/// Why a payload enters the cache.
#[derive(Clone, Copy)]
pub(crate) enum Pool {
    Written,
    Read,
}

/// A payload's ID, and the offset of a part of it. Without an offset, the key stands for the whole payload.
type Key = (u64, Option<usize>);

struct Cached {
    pool: Pool,
    /// The value of [`Pools::inserted`] before its insertion.
    position: u64,
    bytes: Bytes,
}

/// Both pools evict in the order of insertion.
#[derive(Default)]
struct Pools {
    payloads: BTreeMap<Key, Cached>,
    /// For each pool, the keys by position. `bytes` has each pool's total size.
    order: [BTreeMap<u64, Key>; 2],
    bytes: [u64; 2],
    /// The bytes that were ever inserted into each pool.
    inserted: [u64; 2],
    prefetches: Prefetches,
}

impl Pools {
    fn insert(&mut self, key: Key, pool: Pool, bytes: Bytes) {
        self.remove(key);
        let position = self.inserted[pool as usize];
        self.inserted[pool as usize] += bytes.len().max(1) as u64;
        self.order[pool as usize].insert(position, key);
        self.bytes[pool as usize] += bytes.len() as u64;
        self.payloads.insert(key, Cached { pool, position, bytes });
    }

    fn remove(&mut self, key: Key) -> Option<Bytes> {
        let Cached { pool, position, bytes } = self.payloads.remove(&key)?;
        self.order[pool as usize].remove(&position);
        self.bytes[pool as usize] -= bytes.len() as u64;
        Some(bytes)
    }

    /// Removes a payload and all of its parts.
    fn remove_payload(&mut self, id: u64) -> Vec<Bytes> {
        self.prefetches.remove(id);
        let keys: Vec<Key> = self.payloads.range((id, None)..(id + 1, None)).map(|(key, _)| *key).collect();
        keys.into_iter().filter_map(|key| self.remove(key)).collect()
    }

    /// Returns the last part of a payload that starts at or before `offset`, with its start.
    fn part_at(&self, id: u64, offset: usize) -> Option<(usize, &Cached)> {
        let ((_, start), part) = self.payloads.range((id, Some(0))..=(id, Some(offset))).next_back()?;
        Some(((*start)?, part))
    }

    /// See [`StreamCache::read_ahead_bytes`]. The read-ahead of all readers together stays near `total_bytes`.
    fn read_ahead_bytes(&self, id: u64, offset: usize, total_bytes: u64) -> usize {
        let previous = self.part_at(id, offset).filter(|(start, part)| start + part.bytes.len() == offset);
        let Some((_, previous)) = previous else { return 0 };
        // This reader's fraction of all that was loaded since its previous part is its fraction of the total.
        let (len, loaded) =
            (previous.bytes.len() as u64, self.inserted[Pool::Read as usize] - previous.position);
        let bytes = (len.saturating_mul(total_bytes) / loaded).min(2 * len) as usize;
        let next = self.payloads.range((id, Some(offset))..(id + 1, None)).find_map(|((_, start), _)| *start);
        next.map_or(bytes, |start| bytes.min(start - offset))
    }

    /// Evicts payloads until the cache fits `capacity`, but always keeps one. Payloads that were read back
    /// may displace written ones only up to a quarter of `capacity`.
    fn shrink_to(&mut self, capacity: u64) -> Vec<Bytes> {
        let mut evicted = Vec::new();
        while self.bytes.iter().sum::<u64>() > capacity && self.payloads.len() > 1 {
            let [written, read] = &self.order;
            let spares_read = self.bytes[Pool::Read as usize] <= capacity / 4 || read.len() == 1;
            let victim = if spares_read && !written.is_empty() { written } else { read };
            let Some((_, &key)) = victim.first_key_value() else { break };
            evicted.extend(self.remove(key));
        }
        evicted
    }
}

impl StreamCache {
    /// `machine_bytes` is the memory of the machine or container. Tests replace the computed budget with `fixed_budget`.
    pub fn new(
        settings: Settings,
        topology: Topology,
        machine_bytes: Option<u64>,
        fixed_budget: Option<u64>,
    ) -> Self {
        let machine_bytes = machine_bytes.unwrap_or(MACHINE_BYTES_DEFAULT);
        StreamCache(Arc::new(Shared {
            node: Some((settings, topology)),
            machine_bytes,
            fixed_budget,
            ..Shared::default()
        }))
    }

    /// Whether the cluster's format level allows block files.
    pub fn is_enabled(&self) -> bool {
        let allows = |(_, topology): &(_, Topology)| topology.map().level().has(Feature::ColdStreams);
        if !self.0.enabled.load(Relaxed) && self.0.node.as_ref().is_some_and(allows) {
            self.0.enabled.store(true, Relaxed);
        }
        self.0.enabled.load(Relaxed)
    }

    /// Whether the cluster's format level allows payloads with a frame per block.
    pub(crate) fn allows_split_payloads(&self) -> bool {
        self.0.node.as_ref().is_some_and(|(_, topology)| topology.map().level().has(Feature::Level8))
    }

    pub(crate) fn maxmemory(&self) -> Option<u64> {
        self.0.node.as_ref().map(|(settings, _)| settings.maxmemory.get() as u64).filter(|bytes| *bytes > 0)
    }

    /// How far pinned memory may exceed `maxmemory`.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        let simulated = self.0.node.as_ref().and_then(|(settings, _)| settings.memory_reserve_bytes());
        simulated.unwrap_or_else(|| weir_stream::Budget::reserve_for(self.maxmemory().unwrap_or(0)))
    }

    /// The data of all replicas that cannot be evicted.
    pub(crate) fn pinned_bytes(&self) -> u64 {
        let stuck = if self.is_enabled() { &self.0.unwritable_bytes } else { &self.0.sealed_bytes };
        self.0.pinned_bytes.load(Relaxed) + stuck.load(Relaxed)
    }

    pub(crate) fn node_memory(&self) -> NodeMemory {
        let bookkeeping = &self.0.bookkeeping;
        NodeMemory {
            pinned_bytes: self.pinned_bytes(),
            bookkeeping_bytes: bookkeeping.bytes(),
            rules: bookkeeping.rules(),
        }
    }

    /// How much a shard should seal of its `own_bytes` in open blocks. Without `maxmemory`, the node's limit for them
    /// equals the cache's. `follower_bytes` returns how much less room a follower has, given `maxmemory`.
    pub(crate) fn open_excess(
        &self,
        own_bytes: u64,
        follower_bytes: impl FnOnce(u64) -> u64,
    ) -> Option<Excess> {
        let bytes = self.0.open_bytes.load(Relaxed);
        let node = match self.maxmemory() {
            None => OpenBlocks { bytes, bytes_max: self.budget_bytes() },
            Some(max) if bytes <= OpenBlocks::floor_bytes(max) => return None,
            Some(max) => OpenBlocks::within(max, self.pinned_bytes() + follower_bytes(max), bytes),
        };
        node.excess(own_bytes, self.0.open_replicas.load(Relaxed))
    }

    /// The pinned memory that leaders would free by sealing, if other data needed it. A leader with a higher `maxmemory`
    /// seals nothing for this node.
    pub fn sealable_bytes(&self) -> u64 {
        let can_seal = self.0.node.as_ref().is_some_and(|(_, topology)| {
            let view = topology.view();
            let held = view.map.shards.iter().filter(|shard| shard.replicas.contains(&view.me));
            let mut leaders = held.filter_map(|shard| view.live_leader(shard.id));
            let is_as_small = |node| {
                let mut peers = view.peers_memory();
                node == view.me
                    || peers.any(|(peer, report)| peer == node && Some(report.maxmemory) <= self.maxmemory())
            };
            view.map.level().has(Feature::Level10) && leaders.all(|leader| is_as_small(leader.number))
        });
        let floor_bytes =
            self.maxmemory().filter(|_| can_seal && self.is_enabled()).map(OpenBlocks::floor_bytes);
        floor_bytes.map_or(0, |floor_bytes| self.0.open_bytes.load(Relaxed).saturating_sub(floor_bytes))
    }

    /// The memory for sealed blocks and cached payloads: three quarters of what the other data leaves of `maxmemory`,
    /// or else an eighth of the machine.
    pub fn budget_bytes(&self) -> u64 {
        let left = |maxmemory: u64| maxmemory.saturating_sub(self.0.pinned_bytes.load(Relaxed)) / 4 * 3;
        let computed = || self.maxmemory().map_or(self.0.machine_bytes / 8, left).max(BUDGET_MIN);
        self.0.fixed_budget.unwrap_or_else(computed)
    }

    /// The size of the cached payloads.
    pub fn cached_bytes(&self) -> u64 {
        self.0.cached_bytes.load(Relaxed)
    }

    /// Whether a test has set the budget, and so expects background work to start soon.
    pub(crate) fn is_under_test(&self) -> bool {
        self.0.fixed_budget.is_some()
    }

    /// The memory of all replicas' sealed blocks.
    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.0.sealed_bytes.load(Relaxed)
    }

    /// Eviction starts when the sealed blocks exceed this. At twice as much, apply pauses.
    pub(crate) fn sealed_bytes_max(&self) -> u64 {
        self.budget_bytes() / 3
    }

    pub(crate) fn extent_bytes(&self) -> u64 {
        (self.budget_bytes() / 4).min(EXTENT_BYTES)
    }

    /// A group read without COUNT stops at this size. A stream that fits in memory stays below it.
    pub(crate) fn delivery_bytes_max(&self) -> usize {
        let bytes = self.maxmemory().unwrap_or(self.0.machine_bytes / 4);
        usize::try_from(bytes).unwrap_or(usize::MAX).max(shrunk(REPLY_BYTES_MIN))
    }

    /// The largest reply that is read from disk.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.delivery_bytes_max().saturating_add(self.output_bytes_max())
    }

    fn output_bytes_max(&self) -> usize {
        self.0.node.as_ref().map_or(0, |(settings, _)| settings.client_output_buffer_limit.size())
    }

    /// The limits on group reads, for a `command-part-max` of `entries_max`.
    pub(crate) fn delivery_limits(&self, entries_max: usize) -> DeliveryLimits {
        DeliveryLimits {
            entries_max,
            open_bytes_max: self.delivery_bytes_max() as u64,
            total_bytes_max: self.reply_bytes_max().min(shrunk(DELIVERY_BYTES_MAX)) as u64,
            reply_bytes_max: self.output_bytes_max().max(shrunk(REPLY_BYTES_MIN)) as u64,
        }
    }

    /// The size of the node's [`Reserve`]: the data in memory, and one delivery from disk.
    pub(crate) fn consumed_bytes_max(&self) -> usize {
        let in_memory = self.maxmemory().unwrap_or(self.0.machine_bytes / 2);
        usize::try_from(in_memory).unwrap_or(usize::MAX).saturating_add(shrunk(DELIVERY_BYTES_MAX))
    }

    /// Replaces one replica's share of the totals.
    pub(crate) fn update(&self, before: &Stats, after: &Stats) {
        let pinned = |stats: &Stats| stats.memory_bytes - stats.sealed_bytes;
        let growth = pinned(after).wrapping_sub(pinned(before));
        let total = self.0.pinned_bytes.fetch_add(growth, Relaxed);
        let step = (self.reserve_bytes() / STEPS_PER_RESERVE).max(1);
        if total / step != total.wrapping_add(growth) / step {
            self.0.pinned_changed.notify_one();
        }
        self.0.sealed_bytes.fetch_add(after.sealed_bytes.wrapping_sub(before.sealed_bytes), Relaxed);
        self.0.open_bytes.fetch_add(after.open_bytes.wrapping_sub(before.open_bytes), Relaxed);
        self.0
            .open_replicas
            .fetch_add(after.open_bytes.min(1).wrapping_sub(before.open_bytes.min(1)), Relaxed);
        if self.cached_bytes() > self.capacity() + EXTENT_BYTES || self.needs_eviction() {
            self.0.over_budget.notify_waiters();
        }
    }

    /// Replaces one replica's share of the sealed blocks that cannot be written.
    pub(crate) fn update_unwritable(&self, before_bytes: u64, after_bytes: u64) {
        self.0.unwritable_bytes.fetch_add(after_bytes.wrapping_sub(before_bytes), Relaxed);
    }

    pub(crate) fn needs_eviction(&self) -> bool {
        self.sealed_bytes() > self.sealed_bytes_max() && self.is_enabled()
    }

    fn capacity(&self) -> u64 {
        self.budget_bytes().saturating_sub(self.sealed_bytes())
    }

    /// A new key for the cache.
    pub(crate) fn next_id(&self) -> u64 {
        self.0.next_id.fetch_add(1, Relaxed)
    }

    /// Returns a whole payload for a reader.
    pub(crate) fn get(&self, id: u64) -> Option<Bytes> {
        let mut pools = self.0.pools.lock();
        pools.prefetches.remove(id);
        pools.payloads.get(&(id, None)).map(|whole| whole.bytes.clone())
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.0.pools.lock().payloads.contains_key(&(id, None))
    }

    /// Returns a range of a payload, if the whole payload or a part that includes the range is cached.
    pub(crate) fn get_range(&self, id: u64, range: &Range<usize>) -> Option<Bytes> {
        let pools = self.0.pools.lock();
        let whole = pools.payloads.get(&(id, None)).map(|whole| (0, whole));
        let (start, Cached { bytes, .. }) = whole.or_else(|| pools.part_at(id, range.start))?;
        Some(bytes.slice_ref(bytes.get(range.start - start..range.end - start)?))
    }

    /// How much of a payload to load for a reader that misses the cache at `offset`.
    ///
    /// It is 0 unless a cached part ends there. The amount then doubles with each miss, as long as the cache can keep as
    /// much for all readers. One sequential reader thus soon loads large parts, while thousands load one block each.
    pub(crate) fn read_ahead_bytes(&self, id: u64, offset: usize) -> usize {
        let total_bytes = self.budget_bytes() / 8;
        self.0.pools.lock().read_ahead_bytes(id, offset, total_bytes)
    }

    /// Caches a whole payload.
    pub(crate) fn insert(&self, id: u64, pool: Pool, bytes: Bytes) {
        self.insert_at((id, None), pool, bytes);
    }

    /// Caches the part of a payload that starts at `offset`.
    pub(crate) fn insert_part(&self, id: u64, offset: usize, bytes: Bytes) {
        self.insert_at((id, Some(offset)), Pool::Read, bytes);
    }

    fn insert_at(&self, key: Key, pool: Pool, bytes: Bytes) {
        let capacity = self.capacity();
        self.change(|pools| {
            pools.insert(key, pool, bytes);
            pools.shrink_to(capacity)
        });
    }

    /// Removes a payload and all of its parts.
    pub(crate) fn remove(&self, id: u64) {
        self.change(|pools| pools.remove_payload(id));
    }

    /// Evicts payloads until the cache is within the budget.
    pub(crate) fn shrink(&self) {
        let capacity = self.capacity();
        self.change(|pools| pools.shrink_to(capacity));
    }

    /// Whether a payload of `bytes` should be read ahead: it is not cached, and once loaded is likely to stay until it is needed.
    pub(crate) fn admit_prefetch(&self, id: u64, bytes: u64) -> bool {
        let (budget_bytes, kept_bytes) = (self.budget_bytes(), self.capacity() / 4);
        let mut pools = self.0.pools.lock();
        let position = pools.inserted[Pool::Read as usize];
        bytes <= budget_bytes / 64
            && !pools.payloads.contains_key(&(id, None))
            && pools.prefetches.admit(id, bytes, position, kept_bytes)
    }

    /// Changes the pools under their lock. The evicted payloads that `change` returns are freed after the
    /// lock is released.
    fn change<R>(&self, change: impl FnOnce(&mut Pools) -> R) {
        let mut pools = self.0.pools.lock();
        let evicted = change(&mut pools);
        self.0.cached_bytes.store(pools.bytes.iter().sum(), Relaxed);
        drop(pools);
        drop(evicted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(pools: &mut Pools, ids: std::ops::Range<u64>, pool: Pool) {
        for id in ids {
            pools.insert((id, None), pool, vec![0; 10].into());
            pools.shrink_to(1000);
        }
    }

    #[test]
    fn reading_old_data_leaves_three_quarters_of_the_cache_to_the_newest_writes() {
        let mut pools = Pools::default();
        insert(&mut pools, 0..500, Pool::Written);
        assert!(pools.payloads.keys().map(|(id, _)| *id).eq(400..500));
        insert(&mut pools, 1000..5000, Pool::Read);
        assert!(pools.payloads.keys().map(|(id, _)| *id).eq((425..500).chain(4975..5000)));
    }

    #[test]
    fn reads_use_the_space_that_writes_leave() {
        let mut pools = Pools::default();
        insert(&mut pools, 0..10, Pool::Written);
        insert(&mut pools, 1000..5000, Pool::Read);
        assert_eq!(pools.bytes, [100, 900]);
        insert(&mut pools, 10..500, Pool::Written);
        assert_eq!(pools.bytes, [750, 250]);
    }

    #[test]
    fn read_ahead_doubles_for_one_reader_and_shrinks_with_the_number_of_readers() {
        let mut pools = Pools::default();
        pools.insert((0, Some(50)), Pool::Read, vec![0; 10].into());
        assert_eq!([40, 60, 70].map(|offset| pools.read_ahead_bytes(0, offset, 100)), [0, 20, 0]);
        insert(&mut pools, 1..20, Pool::Read);
        assert_eq!(pools.read_ahead_bytes(0, 60, 100), 5);
        pools.insert((0, Some(62)), Pool::Read, vec![0; 10].into());
        assert_eq!(pools.read_ahead_bytes(0, 60, 100), 2);
        assert_eq!((pools.remove_payload(0).len(), pools.bytes), (2, [0, 190]));
    }
}
