//! Node-wide accounting of the memory in client buffers, so that limits hold for many connections as well as for one.
//!
//! `backlog` counts the unsent replies of one connection, and `blocked` the blocked clients of all shards. `budget` adds up
//! the bookkeeping of all groups, `followers` fits it to the memory of other nodes, and `stream_cache` holds the budget for
//! stream entries, whose read-ahead `prefetches` limits.

pub mod backlog;
pub(crate) mod blocked;
pub(crate) mod budget;
pub(crate) mod followers;
pub(crate) mod open_blocks;
mod prefetches;
pub(crate) mod stream_cache;

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::{Mutex, MutexGuard};
use weir_config::settings::Settings;
use weir_env::thresholds::shrunk;
use weir_stream::ReplyLimit;

/// Replies up to this size are always allowed.
pub const REPLY_BYTES_MIN: usize = 16 << 20;

/// The error reply to a large read while the budget is used up.
pub const BUFFERS_FULL: &str =
    "OOM client buffers exceed maxmemory: retry later, or request less data per command";

/// The budget that all connections of a node share.
#[derive(Debug, Default)]
pub struct ClientMemory {
    /// The unsent output and queued input of all connections that have outgrown their ordinary buffers.
    bytes: AtomicUsize,
    large_reply: Mutex<()>,
}

impl ClientMemory {
    /// Changes one connection's share from `charged` to `bytes`.
    pub fn update(&self, charged: &mut usize, bytes: usize) {
        if bytes != *charged {
            self.bytes.fetch_add(bytes.wrapping_sub(*charged), Relaxed);
            *charged = bytes;
        }
    }

    /// Bytes that all connections have charged.
    pub fn used(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Bytes left of the budget that all connections share.
    pub fn available(&self, settings: &Settings) -> usize {
        let output = settings.client_output_buffer_limit.size();
        let both = output.saturating_add(settings.client_query_buffer_limit.size());
        let budget = match settings.maxmemory.size() {
            0 => both,
            maxmemory => maxmemory.max(output),
        };
        budget.saturating_sub(self.bytes.load(Relaxed))
    }

    /// Runs `work` with `bytes` charged to the budget.
    pub fn holding<R>(&self, bytes: usize, work: impl FnOnce() -> R) -> R {
        let mut charged = 0;
        self.update(&mut charged, bytes);
        let result = work();
        self.update(&mut charged, 0);
        result
    }

    /// Whether reads above [`REPLY_BYTES_MIN`] get [`BUFFERS_FULL`].
    pub fn refuses_large_reads(&self, settings: &Settings) -> bool {
        settings.maxmemory.on() && self.available(settings) == 0
    }

    /// Waits until no other read is building a reply above [`REPLY_BYTES_MIN`].
    pub async fn large_reply_turn(&self) -> MutexGuard<'_, ()> {
        self.large_reply.lock().await
    }
}

/// Charges `bytes` to the node's budget until their last reference is dropped.
pub fn charged(memory: &Arc<ClientMemory>, bytes: Bytes) -> Bytes {
    struct Charged(Arc<ClientMemory>, Bytes);
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.1
        }
    }
    impl Drop for Charged {
        fn drop(&mut self) {
            self.0.bytes.fetch_sub(self.1.len(), Relaxed);
        }
    }
    if bytes.len() <= shrunk(REPLY_BYTES_MIN) {
        return bytes;
    }
    memory.bytes.fetch_add(bytes.len(), Relaxed);
    Bytes::from_owner(Charged(memory.clone(), bytes))
}

/// The limit on one reply that a `client-output-buffer-limit` of `output_bytes_max` implies.
pub fn reply_limit(output_bytes_max: usize) -> ReplyLimit {
    ReplyLimit::new(output_bytes_max.max(shrunk(REPLY_BYTES_MIN)))
}

/// Larger replies are built on a clone of the state, off the runtime thread.
pub(crate) const INLINE_REPLY: ReplyLimit = ReplyLimit::strict(4 << 20);
