//! The replicas on one node.

use crate::handle::ShardHandle;
use crate::memory::followers;
use crate::memory::stream_cache::StreamCache;
use crate::payloads;
use bytes::Bytes;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::topology::{MemoryReport, View};
use weir_config::settings::Settings;
use weir_stream::Machine;

/// The replicas on this node. Clones share the same set. Reads are cheap, because the map is copied on write.
#[derive(Clone, Default)]
pub struct Shards(Arc<RwLock<Arc<BTreeMap<ShardId, ShardHandle>>>>, StreamCache);

impl Shards {
    /// Creates an empty set, whose replicas will share `cache`.
    pub fn with_cache(cache: StreamCache) -> Self {
        Shards(Arc::default(), cache)
    }

    /// Returns the memory budget and cache for the replicas' stream entries.
    pub fn cache(&self) -> &StreamCache {
        &self.1
    }

    /// The replica of this shard, if this node holds one.
    pub fn get(&self, id: ShardId) -> Option<ShardHandle> {
        self.0.read().get(&id).cloned()
    }

    /// Returns all replicas, ordered by shard ID.
    pub fn all(&self) -> Vec<ShardHandle> {
        self.0.read().values().cloned().collect()
    }

    /// Returns the replicas that are currently serving as leaders. Node-wide commands act on these.
    pub fn led(&self) -> Vec<ShardHandle> {
        self.0.read().values().filter(|shard| shard.serving()).cloned().collect()
    }

    /// The memory of the data in all replicas, including the cache of stream entries.
    pub fn data_bytes(&self) -> u64 {
        self.all().iter().map(|s| s.machine(|m| m.stats().memory_bytes)).sum::<u64>() + self.1.cached_bytes()
    }

    /// The part of [`Shards::pinned_bytes`] that sealing would free when needed. A standby seals nothing.
    pub fn sealable_bytes(&self) -> u64 {
        let is_standby = self.all().iter().any(|shard| shard.machine(Machine::is_read_only));
        if is_standby { 0 } else { self.1.sealable_bytes() }
    }

    /// The part of [`Shards::data_bytes`] that cannot be evicted.
    pub fn pinned_bytes(&self) -> u64 {
        let pinned_bytes = |shard: &ShardHandle| {
            let stats = shard.machine(Machine::stats);
            stats.memory_bytes - if shard.0.core.payloads.can_evict() { stats.sealed_bytes } else { 0 }
        };
        self.all().iter().map(pinned_bytes).sum()
    }

    /// The part of [`Shards::pinned_bytes`] that counts toward `maxmemory`. The reserve covers the rest.
    ///
    /// With `maxmemory`, it comes from the node's totals, and takes no replica's lock.
    #[doc(hidden)]
    pub fn charged_bytes(&self) -> u64 {
        let Some(maxmemory) = self.1.maxmemory() else { return self.pinned_bytes() };
        self.1.node_memory().charged_bytes(maxmemory, self.1.reserve_bytes())
    }

    /// The memory of the records of ended jobs that no unfinished job needs.
    #[doc(hidden)]
    pub fn ended_record_bytes(&self) -> u64 {
        self.all().iter().map(|shard| shard.machine(|machine| machine.bookkeeping().ended_bytes)).sum()
    }

    /// Describes this node's memory to its peers.
    #[doc(hidden)]
    pub fn memory_report(&self) -> MemoryReport {
        let report = |shard: &ShardHandle| {
            let core = &shard.0.core;
            (shard.id(), core.bookkeeping.report(core.payloads.pinned_bytes()))
        };
        MemoryReport {
            maxmemory: self.1.maxmemory().unwrap_or(0),
            reserve_bytes: self.1.reserve_bytes(),
            replicas: self.all().iter().map(report).collect(),
            sealable_bytes: self.1.sealable_bytes(),
        }
    }

    /// Fits each replica's budget to the other nodes that hold its shard. `own` is this node's current report.
    ///
    /// An unreachable node bounds the bookkeeping with its last report, because it will have to catch up.
    #[doc(hidden)]
    pub fn fit_to_followers(&self, own: &MemoryReport, view: &View) {
        let limits = followers::limits(own, view);
        for shard in self.all() {
            let holders = limits.iter().filter(|(node, _)| view.map.holds(*node, shard.id().group()));
            *shard.0.core.node.follower_limits.lock() = holders.copied().collect();
            let open_bytes = shard.0.core.payloads.stats.lock().open_bytes;
            shard.0.core.request_sealing(open_bytes);
        }
    }

    /// Waits until this node's pinned memory has changed by about a 48th of the reserve. Only one task may wait.
    #[doc(hidden)]
    pub async fn memory_changed(&self) {
        self.1.0.pinned_changed.notified().await;
    }

    /// The uncompressed size of the stream entries that are on disk.
    pub fn cold_bytes(&self) -> u64 {
        self.all().iter().map(|s| s.machine(|m| m.stats().cold_bytes)).sum()
    }

    /// Whether the data that counts toward `maxmemory` exceeds it. This takes no replica's lock.
    pub fn out_of_memory(&self, settings: &Settings) -> bool {
        let max = settings.maxmemory.get() as u64;
        max > 0 && self.1.pinned_bytes() > max && self.charged_bytes() > max
    }

    /// The number of guarded commits that these replicas have refused.
    #[doc(hidden)]
    pub fn commits_refused(&self) -> u64 {
        self.all().iter().map(|shard| shard.0.core.metrics.commits_refused.get()).sum()
    }

    /// Whether these replicas have recently refused a fan-out, because job records fill their share of the memory.
    #[doc(hidden)]
    pub fn has_waiting_fan_outs(&self) -> bool {
        self.all().iter().any(|shard| shard.0.core.refused_fan_outs.wait_for_records())
    }

    /// Whether these replicas have recently refused a write, because its stream holds its share of IDs.
    #[doc(hidden)]
    pub fn refuses_ids(&self) -> bool {
        self.all().iter().any(|shard| shard.0.core.refused_ids.is_recent())
    }

    /// Serves [`Rpc::Blocks`](weir_cluster::rpc::Rpc::Blocks) to a verified member.
    ///
    /// # Errors
    /// The request is malformed, or this node has no replica of the shard.
    pub async fn serve_blocks(&self, request: &[u8]) -> Result<Bytes, String> {
        let replica =
            |id| self.get(id).map(|shard| (shard.machine(Machine::clone), shard.0.core.payloads.clone()));
        payloads::serve(request, replica).await.map_err(|error| error.to_string())
    }

    /// Removes a replica from the set without stopping it.
    pub fn remove(&self, id: ShardId) -> Option<ShardHandle> {
        Arc::make_mut(&mut self.0.write()).remove(&id)
    }

    /// Adds a replica to the set.
    pub fn insert(&self, shard: ShardHandle) {
        let mut slot = self.0.write();
        let mut next = BTreeMap::clone(&slot);
        next.insert(shard.id(), shard);
        *slot = Arc::new(next);
    }
}
