//! The state of one pending entry.

use super::place::Place;
use crate::command::fragment::PendingEntry;
use weir_types::EntryId;

/// The stored owner of released rows.
pub(crate) const NOBODY: u32 = u32::MAX;

/// The delivery count that XNACK FATAL sets, to mark an entry that no consumer can process. It is the largest integer
/// that a reply can hold, and further deliveries do not increase it.
pub(crate) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// Increments a delivery count, unless it is [`DELIVERIES_MAX`].
pub(crate) fn one_more(deliveries: u64) -> u64 {
    if deliveries == DELIVERIES_MAX { deliveries } else { deliveries.saturating_add(1) }
}

/// A delivery to a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// The consumer's number.
    pub(crate) consumer: u32,
    /// The time of the delivery, or of its last claim or renewal, in Unix milliseconds.
    pub(crate) at_ms: u64,
    /// The number of deliveries, including this one.
    pub(crate) deliveries: u64,
}

/// Who has a pending entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    Consumer(Attempt),
    /// The entry is *released*.
    Nobody(Place),
}

/// A [`Holder`] and a delivery count, in their stored form. Redis calls this a NACK.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PendingRow {
    /// A consumer's number, or [`NOBODY`].
    pub(super) owner: u32,
    /// The time of the attempt, or the place if the owner is [`NOBODY`].
    pub(super) time_or_place: u64,
    /// The number of times that the entry has been delivered.
    pub(crate) deliveries: u64,
}

impl PendingRow {
    pub(crate) fn owned(attempt: Attempt) -> PendingRow {
        debug_assert_ne!(attempt.consumer, NOBODY);
        PendingRow { owner: attempt.consumer, time_or_place: attempt.at_ms, deliveries: attempt.deliveries }
    }

    pub(crate) fn released(place: Place, deliveries: u64) -> PendingRow {
        PendingRow { owner: NOBODY, time_or_place: place.0, deliveries }
    }

    pub(crate) fn from_stored(entry: &PendingEntry) -> PendingRow {
        let owner = entry.owner.unwrap_or(NOBODY);
        PendingRow { owner, time_or_place: entry.delivered_ms, deliveries: entry.deliveries }
    }

    pub(crate) fn to_stored(self, id: EntryId) -> PendingEntry {
        PendingEntry {
            id,
            owner: self.owner(),
            delivered_ms: self.time_or_place,
            deliveries: self.deliveries,
        }
    }

    pub(crate) fn holder(self) -> Holder {
        let PendingRow { owner, time_or_place, deliveries } = self;
        if self.is_released() {
            Holder::Nobody(Place(time_or_place))
        } else {
            Holder::Consumer(Attempt { consumer: owner, at_ms: time_or_place, deliveries })
        }
    }

    pub(crate) fn is_released(self) -> bool {
        self.owner == NOBODY
    }

    /// The number of the consumer that owns the entry.
    pub(crate) fn owner(self) -> Option<u32> {
        (!self.is_released()).then_some(self.owner)
    }

    /// [`Attempt::at_ms`], unless the entry is released.
    pub(crate) fn delivered_ms(self) -> Option<u64> {
        (!self.is_released()).then_some(self.time_or_place)
    }

    pub(crate) fn place(self) -> Option<Place> {
        self.is_released().then_some(Place(self.time_or_place))
    }

    /// The idle time that clients see, in milliseconds, or `None` if the entry is released.
    pub(crate) fn idle_ms(self, now_ms: u64) -> Option<u64> {
        self.delivered_ms().map(|at_ms| now_ms.saturating_sub(at_ms))
    }

    /// Whether the entry has been idle for at least `min_idle_ms`. A released entry always counts as idle.
    pub(crate) fn is_idle(self, now_ms: u64, min_idle_ms: u64) -> bool {
        self.idle_ms(now_ms).is_none_or(|idle_ms| idle_ms >= min_idle_ms)
    }
}
