//! The replicas on one node.

use crate::handle::ShardHandle;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_config::settings::Settings;

/// The replicas of this node. Cheap to read: a new map is made with each change.
/// Clones share their contents.
#[derive(Clone, Default)]
pub struct Shards(Arc<RwLock<Arc<BTreeMap<ShardId, ShardHandle>>>>);

impl Shards {
    /// The replica of this shard, if this node holds one.
    pub fn get(&self, id: ShardId) -> Option<ShardHandle> {
        self.0.read().get(&id).cloned()
    }

    /// All of them, by number.
    pub fn all(&self) -> Vec<ShardHandle> {
        self.0.read().values().cloned().collect()
    }

    /// Those that this node leads and serves at this moment: what node-wide commands cover.
    pub fn led(&self) -> Vec<ShardHandle> {
        self.0.read().values().filter(|shard| shard.serving()).cloned().collect()
    }

    /// Bytes of data in all replicas.
    pub fn data_bytes(&self) -> u64 {
        self.all().iter().map(|s| s.machine(|m| m.stats().memory_bytes)).sum()
    }

    /// Whether the data exceeds `maxmemory`.
    pub fn out_of_memory(&self, settings: &Settings) -> bool {
        let max = settings.maxmemory.get() as u64;
        max > 0 && self.data_bytes() > max
    }

    /// Removes one, without stopping it.
    pub fn remove(&self, id: ShardId) -> Option<ShardHandle> {
        Arc::make_mut(&mut self.0.write()).remove(&id)
    }

    /// Adds one.
    pub fn insert(&self, shard: ShardHandle) {
        let mut slot = self.0.write();
        let mut next = BTreeMap::clone(&slot);
        next.insert(shard.id(), shard);
        *slot = Arc::new(next);
    }
}
