//! Cluster time as nodes announce it to each other.

use super::start::HeldBack;
use serde::{Deserialize, Serialize};
use weir_stream::transfer::ClockStart;

/// A smaller offset from the wall clocks is within the error of their readings.
const OFFSET_US_MIN: u64 = 100_000;

/// A node's cluster time. It is only a lower bound for the receiver, however long the message took, so a late
/// announcement cannot make anything expire early.
///
/// The order of the fields is part of the peer protocol.
#[doc(hidden)]
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct AnnouncedTime {
    pub(super) time_ms: u64,
    /// That time minus the wall time toward which the sender slews.
    pub(super) offset_us: i64,
    /// The last promotion. Times from before and after a promotion cannot be compared.
    pub(super) start: ClockStart,
    /// The gap that this promotion left, which the receiver must not mistake for a step.
    pub(super) held_back: Option<HeldBack>,
}

impl AnnouncedTime {
    /// Whether the receiver would get another time from the wall clocks.
    pub(super) fn differs_from_wall(&self) -> bool {
        self.offset_us.unsigned_abs() > OFFSET_US_MIN
    }
}
