//! RETRIES ALTERNATE: new jobs get about half of the deliveries, however many retries are due. See ADR 0059.
//!
//! No state says whose turn it is. The decision follows from a counter that each delivery advances anyway.

use crate::stream::Group;

/// Whether the delivery with this number prefers a new job. It is part of format level 10.
///
/// The multiples of the golden ratio give the same result at most twice in a row. Unlike the counter's parity, they also
/// give half of every second or third delivery to each side, so priorities and other readers cannot lock one side out.
pub(super) fn prefers_new(delivery: u64) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    delivery.wrapping_mul(GOLDEN_RATIO) >> 63 == 0
}

impl Group {
    /// How many of the next `count` deliveries are kept for new jobs, in a group without an index.
    pub(crate) fn share_of_new(&self, count: u64) -> u64 {
        // The sum changes with each delivery: a retry is counted, and a new job moves the cursor or leaves the queue.
        let retries = self.policy_state().map_or(0, |state| state.redelivered);
        let cursor = self.last_delivered_id;
        let delivery = retries.wrapping_add(cursor.ms).wrapping_add(cursor.seq).wrapping_sub(self.queued());
        count / 2 + u64::from(count % 2 == 1 && prefers_new(delivery))
    }
}
