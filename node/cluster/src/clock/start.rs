//! The time of a cluster that was promoted while its wall clocks were ahead of the old primary's time.
//!
//! The cluster continues from the old primary's time and slews toward the wall clocks. The gap must not be
//! mistaken for a forward step of those clocks, because following it would expire locks and leases early.
//! Times are in microseconds since the Unix epoch.

use super::{SLEW_DIVISOR, micros_of};
use serde::{Deserialize, Serialize};
use weir_stream::transfer::ClockStart;

/// The order of the fields is part of the peer protocol.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct HeldBack {
    time_us: i64,
    wall_us: i64,
}

impl HeldBack {
    /// Returns `None` unless the start's cluster time is behind its wall time.
    pub(super) fn of(start: ClockStart) -> Option<HeldBack> {
        let (time_us, wall_us) = (micros_of(start.time_ms), micros_of(start.wall_ms));
        (time_us < wall_us).then_some(HeldBack { time_us, wall_us })
    }

    /// The cluster time when the wall clocks show `wall_us`, if it has slewed ever since the start.
    pub(super) fn time_at(self, wall_us: i64) -> i64 {
        let elapsed_us = (wall_us - self.wall_us).max(0);
        wall_us.min(self.time_us + elapsed_us + elapsed_us / SLEW_DIVISOR)
    }

    /// Returns the state after the wall clocks and cluster time have both stepped forward by `step_us`.
    pub(super) fn shifted(self, step_us: i64) -> HeldBack {
        HeldBack { time_us: self.time_us + step_us, wall_us: self.wall_us + step_us }
    }

    /// Returns the state after the wall clocks were set back by `correction_us`, or `None` if that closes the
    /// gap.
    pub(super) fn corrected(self, correction_us: i64) -> Option<HeldBack> {
        Some(HeldBack { wall_us: self.wall_us - correction_us, ..self })
            .filter(|held| held.time_us < held.wall_us)
    }

    /// How far the wall clocks may still be ahead at cluster time `time_us`.
    pub(super) fn gap_at(self, time_us: i64) -> i64 {
        let closed_us = (time_us - self.time_us).max(0) / (SLEW_DIVISOR + 1);
        (self.wall_us - self.time_us - closed_us).max(0)
    }
}
