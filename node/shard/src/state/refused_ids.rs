//! The writes that this replica has refused because their stream holds its share of job IDs, deduplication IDs and timers.

use crate::metrics::ShardMetrics;
use parking_lot::Mutex;
use weir_env::time::{Duration, Instant};

/// How long the status reports a refusal.
const REPORTED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct RefusedIds {
    last_at: Mutex<Option<Instant>>,
}

impl RefusedIds {
    pub(crate) fn note(&self, writes: u64, metrics: &ShardMetrics) {
        if writes > 0 {
            metrics.ids_refused.add(writes);
            *self.last_at.lock() = Some(Instant::now());
        }
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.last_at.lock().is_some_and(|at| at.elapsed() < REPORTED_FOR)
    }
}
