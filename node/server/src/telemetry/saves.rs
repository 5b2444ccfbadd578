//! The state behind LASTSAVE, and whether a SAVE or BGSAVE is running.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// When this node last stored a snapshot, and whether it is taking one on request.
#[derive(Debug, Default)]
pub struct Saves {
    last_s: AtomicU64,
    pub(crate) running: AtomicBool,
}

impl Saves {
    /// Records that a snapshot was completed at `now_ms`, in Unix milliseconds.
    pub fn note(&self, now_ms: u64) {
        self.last_s.fetch_max(now_ms / 1000, Relaxed);
    }

    /// The time of the last snapshot in Unix seconds, or 0 before the first.
    pub fn last_s(&self) -> u64 {
        self.last_s.load(Relaxed)
    }

    /// Whether a SAVE or BGSAVE is running.
    pub fn running(&self) -> bool {
        self.running.load(Relaxed)
    }
}
