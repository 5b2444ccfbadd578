//! The clocks of a simulated node: the world's time, plus offsets that a fault may change at any moment.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use weir_env::Clock;

use crate::world::trace::Trace;

/// Wall time at the start of every simulation, in Unix milliseconds (2026-01-01).
pub(crate) const EPOCH_MS: u64 = 1_767_225_600_000;

/// One node's clocks.
pub(crate) struct SimClock {
    /// Added to wall time, in milliseconds; shared with the world.
    pub(crate) skew_ms: Arc<AtomicI64>,
    /// Added to monotonic time, in milliseconds; shared with the world.
    pub(crate) lead_ms: Arc<AtomicU64>,
    /// Knows the world's time when no host is running.
    pub(crate) trace: Trace,
}

impl SimClock {
    fn true_time(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or_else(|| self.trace.now())
    }
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let now_ms = u64::try_from(self.true_time().as_millis()).unwrap_or(u64::MAX);
        (EPOCH_MS + now_ms).saturating_add_signed(self.skew_ms.load(Ordering::Relaxed))
    }

    fn mono(&self) -> Duration {
        self.true_time() + Duration::from_millis(self.lead_ms.load(Ordering::Relaxed))
    }
}
