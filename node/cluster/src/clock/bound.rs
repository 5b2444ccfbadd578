//! A lower bound for cluster time that advances by itself.

use super::SLEW_DIVISOR;
use std::time::Duration;

/// Cluster time was at least `time_us` at the monotonic time `at`, and has since run at 90% of real time or faster.
#[derive(Clone, Copy)]
pub(super) struct LowerBound {
    pub(super) time_us: i64,
    pub(super) at: Duration,
}

impl LowerBound {
    /// The earliest that cluster time can be at the monotonic time `now`.
    pub(super) fn time_at(self, now: Duration) -> i64 {
        let elapsed_us = now.saturating_sub(self.at).as_micros() as i64;
        self.time_us + elapsed_us - elapsed_us / SLEW_DIVISOR
    }
}
