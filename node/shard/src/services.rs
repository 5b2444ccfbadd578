//! The services that a node provides to its replicas.

use crate::memory::ClientMemory;
use crate::metrics::SlotCommands;
use std::sync::{Arc, Weak};
use weir_cluster::topology::Topology;
use weir_config::settings::Settings;
use weir_stream::Event;

/// Node-wide services. They are attached after the replica has replayed its log.
#[derive(Clone)]
pub struct Services {
    /// The node's settings, such as the reply limits and `notify-keyspace-events`.
    pub settings: Settings,
    /// Shows which other replicas are reachable and have disk space.
    pub topology: Topology,
    /// The budget for large replies.
    pub memory: Arc<ClientMemory>,
    /// Receives keyspace events. The reference is weak because a subscriber may hold a handle to the shard.
    pub events: Weak<dyn EventSink>,
    /// Invalidates the caches of clients.
    pub changes: Arc<dyn ChangeSink>,
    /// Counts the commands of clients.
    pub commands: Arc<SlotCommands>,
}

/// Receives keyspace events on the node that proposed the write.
pub trait EventSink: Send + Sync {
    /// Publishes `event`. This is called under the shard's lock, so it must not block.
    fn notify(self: Arc<Self>, event: &Event);
}

/// Is notified of changed keys on every replica, for client-side caching. Its methods are called under the
/// shard's lock.
pub trait ChangeSink: Send + Sync {
    /// Whether any client needs to know which keys the next log entry changes.
    fn is_active(&self) -> bool;
    /// Reports that the entry at `index` has changed `key`. `is_attributable` means that a single client's
    /// command made the change, and that no other command in the entry used the key.
    fn key_changed(&self, index: u64, key: &[u8], is_attributable: bool);
    /// Reports that the entry at `index` may have changed any key of the shard, as FLUSHDB does, but has not
    /// moved a slot.
    fn any_key_changed(&self, _index: u64) {
        self.everything_changed();
    }
    /// Reports that any key may have changed or moved to another shard.
    fn everything_changed(&self);
}
