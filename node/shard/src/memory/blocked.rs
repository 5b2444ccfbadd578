//! Counts the blocked clients of all shards of a node, for `blocked-clients-max`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct BlockedClients(AtomicUsize);

/// A client holds this from when it first blocks until it has its reply. So one that is woken in vain can block again.
#[derive(Debug)]
pub(crate) struct Place(Arc<BlockedClients>);

impl BlockedClients {
    /// Returns a place, unless `limit` are taken.
    pub(crate) fn admit(self: &Arc<Self>, limit: usize) -> Option<Place> {
        self.0.try_update(Relaxed, Relaxed, |count| (count < limit).then_some(count + 1)).ok()?;
        Some(Place(self.clone()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}
