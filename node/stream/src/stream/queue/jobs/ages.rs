//! When attempts started. A renewal resets the delivery time of a pending row, but the fence keeps the time of the take.

use super::leases::FENCES_PER_MS;
use crate::command::JobReceipt;
use crate::stream::Group;
use weir_types::EntryId;

/// The most leases that are searched for the oldest attempt, from the lowest ID.
const LEASES_MAX: usize = 10_000;

impl JobReceipt {
    /// The time of its take in Unix milliseconds. The fences of a large take run slightly ahead of the clock.
    pub(crate) fn taken_ms(&self) -> u64 {
        self.fence / FENCES_PER_MS
    }
}

impl Group {
    /// When the running attempt of an entry started. Without a receipt, that is its last delivery or claim.
    pub(crate) fn attempt_start_ms(&self, id: EntryId) -> Option<u64> {
        let delivered_ms = self.pending().get(id)?.delivered_ms()?;
        Some(self.receipt_of(id).map_or(delivered_ms, |receipt| receipt.taken_ms().min(delivered_ms)))
    }

    /// When the oldest running attempt started.
    pub(crate) fn oldest_attempt_ms(&self) -> Option<u64> {
        let mut oldest_ms = self.pending().oldest_ms()?;
        for (id, lease) in self.jobs.iter().flat_map(|jobs| jobs.leases.iter()).take(LEASES_MAX) {
            if lease.fence / FENCES_PER_MS < oldest_ms {
                oldest_ms = self.attempt_start_ms(*id).unwrap_or(oldest_ms);
            }
        }
        Some(oldest_ms)
    }
}
