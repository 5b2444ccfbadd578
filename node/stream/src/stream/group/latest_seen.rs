//! The two latest times at which a group's consumers were seen, so that a read need not visit every old consumer.

/// Derived from the consumers, and not stored. A time is 0 if there are too few of them.
#[derive(Clone, Copy, Default)]
pub(super) struct LatestSeen {
    /// The number of the consumer that was seen last.
    first: u32,
    first_ms: u64,
    /// The latest time of any other.
    second_ms: u64,
    /// Set after one of the two was removed or moved back. The times then mean nothing until they are rebuilt.
    pub(super) is_stale: bool,
}

impl LatestSeen {
    /// Rebuilds the times from each consumer's number and seen time.
    pub(super) fn of(consumers: impl Iterator<Item = (u32, u64)>) -> LatestSeen {
        let mut latest = LatestSeen::default();
        for (number, seen_ms) in consumers {
            latest.raise(number, seen_ms);
        }
        latest
    }

    /// Records that a consumer was added, or that its time has moved forward.
    #[inline]
    pub(super) fn raise(&mut self, number: u32, seen_ms: u64) {
        if number == self.first {
            self.first_ms = seen_ms;
        } else if seen_ms >= self.first_ms {
            *self = LatestSeen { first: number, first_ms: seen_ms, second_ms: self.first_ms, ..*self };
        } else {
            self.second_ms = self.second_ms.max(seen_ms);
        }
    }

    /// Records that a consumer no longer has the time `seen_ms`, other than by moving forward.
    pub(super) fn forget(&mut self, seen_ms: u64) {
        self.is_stale |= seen_ms >= self.second_ms;
    }

    /// The latest time of any consumer but this one.
    pub(super) fn apart_from(self, number: u32) -> u64 {
        if number == self.first { self.second_ms } else { self.first_ms }
    }
}
