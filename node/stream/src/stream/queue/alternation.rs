//! RETRIES ALTERNATE: new jobs get about half of the deliveries, however many retries are due. See ADR 0059.
//!
//! No state says whose turn it is. The decision follows from counters that deliveries advance anyway. The constants are
//! part of format level 10.

use crate::stream::Group;

/// The fractional part of the golden ratio, in units of 2^-64. Its multiples spread evenly over that range, and so does
/// every second or third of them. Priorities and other readers therefore cannot lock one kind of job out.
pub(super) const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
const PERCENT: u64 = u64::MAX / 100;

/// What one delivery should be, if it can.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Preference {
    /// A new job. At most two deliveries in a row prefer anything else.
    NewJob,
    /// The usual entry of a lane that has a new job. Such a lane is served too often to ever have the oldest turn, so its
    /// retries depend on these deliveries.
    LaneWithNewJob,
    Usual,
}

impl Preference {
    /// The preference of the delivery with this number.
    pub(super) fn of(delivery: u64) -> Preference {
        match delivery.wrapping_mul(GOLDEN_RATIO) / PERCENT {
            ..45 => Preference::NewJob,
            45..55 => Preference::LaneWithNewJob,
            _ => Preference::Usual,
        }
    }
}

impl Group {
    /// How many of the next `count` deliveries are kept for new jobs, in a group without an index.
    pub(crate) fn share_of_new(&self, count: u64) -> u64 {
        // Only retries are counted. A new job moves the cursor or leaves the queue, and the hash of that is a fresh start.
        let retries = self.policy_state().map_or(0, |state| state.redelivered);
        let cursor = self.last_delivered_id;
        let position =
            cursor.ms.wrapping_add(cursor.seq).wrapping_sub(self.queued()).wrapping_mul(GOLDEN_RATIO);
        let start = position ^ position >> 32;
        count / 2
            + u64::from(count % 2 == 1 && Preference::of(start.wrapping_add(retries)) == Preference::NewJob)
    }
}
