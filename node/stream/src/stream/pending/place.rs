//! The *place* of a released row: a unique number by which the pending list orders such rows.
//!
//! Without a policy, places only count up in the order of release. Under a policy, a place encodes the row's schedule, so
//! that the index of places also serves as the queue of retries and of dead letters:
//!
//! ```text
//! bit 62     exhausted: no attempts are left
//! 61..=20    Unix milliseconds: when the retry is due, or when the row was exhausted
//! 19..=2     the order within that millisecond
//! 1..=0      the cause of the last failure
//! ```
//!
//! The layout is part of format level 6.

const EXHAUSTED_BIT: u64 = 1 << 62;
const TIME_SHIFT: u32 = 20;
const WITHIN_MS: u64 = (1 << TIME_SHIFT) - 1;
const CAUSE_BITS: u64 = 3;
/// The time that stands for [`Schedule::Parked`]. It is later than any real one, so that a parked retry delays no other.
/// The values above it are spare room for rows that overflow their millisecond.
const PARKED_MS: u64 = (EXHAUSTED_BIT >> TIME_SHIFT) - (1 << 20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place(pub(crate) u64);

/// What a released row waits for under a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// The end of its back-off, which may have passed.
    Due { at_ms: u64 },
    /// The turn of its ordering key. Its back-off has ended.
    Parked,
    /// Its dead letter, because it has no attempts left.
    Exhausted { since_ms: u64 },
}

/// Why an attempt failed. The numbers are permanent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Timeout = 0,
    Nack = 1,
    Fatal = 2,
    ConsumerRemoved = 3,
}

impl Cause {
    /// The value of `dead-reason`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Timeout => "ack-timeout",
            Cause::Nack => "nack",
            Cause::Fatal => "fatal",
            Cause::ConsumerRemoved => "consumer-removed",
        }
    }
}

impl Place {
    pub(crate) const FIRST: Place = Place(0);
    pub(crate) const FIRST_PARKED: Place = Place(PARKED_MS << TIME_SHIFT);
    pub(crate) const FIRST_EXHAUSTED: Place = Place(EXHAUSTED_BIT);

    /// The first place after all rows with the same schedule, or in the next millisecond with room. `floor` returns the
    /// highest occupied place that is not above its argument.
    pub(super) fn last_of(schedule: Schedule, cause: Cause, floor: impl Fn(Place) -> Option<Place>) -> Place {
        let start = match schedule {
            Schedule::Due { at_ms } => at_ms.min(PARKED_MS) << TIME_SHIFT,
            Schedule::Parked => Place::FIRST_PARKED.0,
            Schedule::Exhausted { since_ms } => EXHAUSTED_BIT | since_ms.min(PARKED_MS) << TIME_SHIFT,
        };
        Place::last_from(start, cause, floor)
    }

    /// The first place after all parked rows. It leaves the first millisecond to the rows of [`Place::last_of`], which thus
    /// go first. The order starts afresh after 2^37 rows, if there was never a moment without one.
    pub(super) fn last_parked(cause: Cause, floor: impl Fn(Place) -> Option<Place>) -> Place {
        let first = (PARKED_MS + 1) << TIME_SHIFT;
        let end = (PARKED_MS + (1 << 19)) << TIME_SHIFT;
        let last = floor(Place(EXHAUSTED_BIT - 1)).map(|last| last.0 & !WITHIN_MS);
        Place::last_from(last.filter(|last| (first..end).contains(last)).unwrap_or(first), cause, floor)
    }

    /// Orders the parked rows of a lane. Those that go first all have rank 0, so that their IDs decide.
    pub(crate) fn parked_rank(self) -> u64 {
        if self.0 >> TIME_SHIFT == PARKED_MS { 0 } else { self.0 }
    }

    /// The first place after all rows in the millisecond that begins at `start`, or in the next one with room.
    fn last_from(mut start: u64, cause: Cause, floor: impl Fn(Place) -> Option<Place>) -> Place {
        let free = loop {
            let end = start | WITHIN_MS;
            match floor(Place(end)).filter(|last| last.0 >= start) {
                None => break start,
                Some(Place(last)) if last | CAUSE_BITS < end => break (last | CAUSE_BITS) + 1,
                Some(_) => start = end + 1,
            }
        };
        Place(free | cause as u64)
    }

    pub(crate) fn schedule(self) -> Schedule {
        if self.is_exhausted() {
            Schedule::Exhausted { since_ms: (self.0 - EXHAUSTED_BIT) >> TIME_SHIFT }
        } else if self.is_parked() {
            Schedule::Parked
        } else {
            Schedule::Due { at_ms: self.0 >> TIME_SHIFT }
        }
    }

    pub(crate) fn is_exhausted(self) -> bool {
        self >= Place::FIRST_EXHAUSTED
    }

    pub(crate) fn is_parked(self) -> bool {
        (Place::FIRST_PARKED..Place::FIRST_EXHAUSTED).contains(&self)
    }

    /// The time by which retries are ordered, or `None` if the row is exhausted. That of a parked retry never comes.
    pub(crate) fn due_ms(self) -> Option<u64> {
        (!self.is_exhausted()).then_some(self.0 >> TIME_SHIFT)
    }

    pub(crate) fn cause(self) -> Cause {
        [Cause::Timeout, Cause::Nack, Cause::Fatal, Cause::ConsumerRemoved][(self.0 & CAUSE_BITS) as usize]
    }

    /// Whether the last attempt had no result, so that the job may have crashed its worker.
    pub(crate) fn is_suspect(self) -> bool {
        matches!(self.cause(), Cause::Timeout | Cause::ConsumerRemoved)
    }
}
