//! What a replica needs from its node.

use crate::memory::ClientMemory;
use std::sync::{Arc, Weak};
use weir_cluster::topology::Topology;
use weir_config::settings::Settings;
use weir_stream::Event;

/// Node-wide services. They are attached after the replica has replayed its log.
#[derive(Clone)]
pub struct Services {
    /// Reply limits and the notification setting.
    pub settings: Settings,
    /// Shows which other replicas are reachable and have disk space.
    pub topology: Topology,
    /// The budget for large replies.
    pub memory: Arc<ClientMemory>,
    /// Weak, because a subscriber may hold a handle to the shard.
    pub events: Weak<dyn EventSink>,
    /// Invalidates the caches of clients.
    pub changes: Arc<dyn ChangeSink>,
}

/// Receives keyspace events on the node that proposed the write.
pub trait EventSink: Send + Sync {
    /// Called under the shard's lock, so it must not block.
    fn notify(self: Arc<Self>, event: &Event);
}

/// Learns of changed keys on every replica, for client-side caching. Called under the shard's lock.
pub trait ChangeSink: Send + Sync {
    /// Whether anybody needs the changes of the next log entry.
    fn is_active(&self) -> bool;
    /// The entry at `index` has changed `key`. If `is_attributable`, one client's command did, and no other in the entry
    /// used the key.
    fn key_changed(&self, index: u64, key: &[u8], is_attributable: bool);
    /// The entry at `index` may have changed any key of the shard, as FLUSHDB does. It has moved no slot.
    fn any_key_changed(&self, _index: u64) {
        self.everything_changed();
    }
    /// Any key may have changed, or left the shard.
    fn everything_changed(&self);
}
