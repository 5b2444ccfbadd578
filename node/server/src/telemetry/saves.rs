//! When a snapshot was last on disk here, for LASTSAVE, and snapshots that were asked for.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// See the module.
#[derive(Debug, Default)]
pub struct Saves {
    last_s: AtomicU64,
    pub(crate) running: AtomicBool,
}

impl Saves {
    /// One was finished now (Unix ms).
    pub fn note(&self, now_ms: u64) {
        self.last_s.fetch_max(now_ms / 1000, Relaxed);
    }

    /// Unix seconds of the last; 0 before the first.
    pub fn last_s(&self) -> u64 {
        self.last_s.load(Relaxed)
    }

    /// Whether one that was asked for is being made.
    pub fn running(&self) -> bool {
        self.running.load(Relaxed)
    }
}
