//! A replica's access to the settings and services of its node.

use crate::memory::followers::FollowerLimit;
use crate::memory::reply_limit;
use crate::services::{EventSink, Services};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use weir_cluster::level::Level;
use weir_raft::NodeId;
use weir_stream::{ReplyLimit, Slot};

/// The node's services and the state of its disk.
///
/// A replica replays its log before the services are attached. Until then, the methods return defaults.
pub(crate) struct NodeContext {
    space_low: watch::Receiver<bool>,
    quorum_reserve_used: AtomicU8,
    services: OnceLock<Services>,
    /// The shard's other replicas that can run out of memory before this one.
    pub(crate) follower_limits: Mutex<Vec<(NodeId, FollowerLimit)>>,
}

impl NodeContext {
    pub(super) fn new(space_low: watch::Receiver<bool>) -> NodeContext {
        NodeContext {
            space_low,
            quorum_reserve_used: AtomicU8::new(0),
            services: OnceLock::new(),
            follower_limits: Mutex::default(),
        }
    }

    /// Stores the node's services. Only the first call has an effect.
    pub(crate) fn attach(&self, services: Services) {
        let _ = self.services.set(services);
    }

    pub(crate) fn services(&self) -> Option<&Services> {
        self.services.get()
    }

    /// Whether writes that add data must be rejected, because this node's disk is full or because every quorum includes
    /// a full disk.
    pub(crate) fn space_low(&self) -> bool {
        *self.space_low.borrow()
    }

    /// Every quorum includes a follower that has used this many parts of its disk reserve.
    pub(crate) fn quorum_reserve_used(&self) -> u8 {
        self.quorum_reserve_used.load(Ordering::Relaxed)
    }

    pub(crate) fn set_quorum_reserve_used(&self, parts: u8) {
        self.quorum_reserve_used.store(parts, Ordering::Relaxed);
    }

    /// Returns the cluster's format level according to this node's copy of the cluster map.
    pub(crate) fn level(&self) -> Level {
        self.services().map_or(Level::FIRST, |services| services.topology.map().level())
    }

    /// Counts commands for the statistics of their slot.
    pub(crate) fn count_commands(&self, slot: Option<Slot>, commands: usize) {
        if let Some((services, slot)) = self.services().zip(slot) {
            services.commands.add(slot, commands as u64);
        }
    }

    /// Returns the size limit for a single reply, which follows from `client-output-buffer-limit`.
    pub(crate) fn reply_limit(&self) -> ReplyLimit {
        self.services().map_or(ReplyLimit::DEFAULT, |services| {
            reply_limit(services.settings.client_output_buffer_limit.size())
        })
    }

    /// Returns the receiver of keyspace events, or `None` if keyspace notifications are disabled.
    pub(crate) fn event_sink(&self) -> Option<Arc<dyn EventSink>> {
        self.services().filter(|services| services.settings.notify_keyspace_events.on())?.events.upgrade()
    }
}
