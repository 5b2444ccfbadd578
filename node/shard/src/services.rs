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
}

/// Receives keyspace events on the node that proposed the write.
pub trait EventSink: Send + Sync {
    /// Called under the shard's lock, so it must not block.
    fn notify(self: Arc<Self>, event: &Event);
}
