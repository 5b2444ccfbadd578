//! A key or hash field lasts for its TTL on both clusters of a pair, whatever their clocks show. That holds across a
//! switchover, right after a forced promotion, and on a standby that has lost its primary.

use std::{ops::Range, time::Duration};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "locks_last_their_ttl";
/// Cluster time gains or loses this much on real time while it moves towards the wall clocks.
const SLEW: f64 = 0.1;
/// One cluster knows the time of the other only to within a round trip.
const MARGIN_MS: f64 = 200.0;

#[derive(Debug, Clone)]
pub(crate) struct Lock {
    pub(crate) ttl_ms: u64,
    /// From the request that set it to the reply, in simulated time.
    pub(crate) set: Range<Duration>,
}

/// The reply to a read of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seen {
    Held,
    LeftMs(u64),
    Expired,
}

impl Lock {
    /// The time after which no read may return it.
    pub(crate) fn expired_by(&self) -> Duration {
        self.set.end + Duration::from_secs_f64((self.ttl_ms as f64 + MARGIN_MS + 1.0) / (1.0 - SLEW) / 1000.0)
    }
}

/// `read` lasts from the request to the reply.
pub(crate) fn check(lock: &Lock, read: &Range<Duration>, seen: Seen) -> Result<(), Evidence> {
    let ms = |from, to: Duration| to.saturating_sub(from).as_secs_f64() * 1000.0;
    let (age_min, age_max) = (ms(lock.set.end, read.start), ms(lock.set.start, read.end));
    let left_max = lock.ttl_ms as f64 - age_min * (1.0 - SLEW) + MARGIN_MS;
    let left_min = lock.ttl_ms as f64 - age_max * (1.0 + SLEW) - MARGIN_MS;
    let is_possible = match seen {
        Seen::Held => left_max >= 0.0,
        Seen::LeftMs(left) => (left_min..=left_max).contains(&(left as f64)),
        Seen::Expired => left_min <= 0.0,
    };
    if is_possible {
        return Ok(());
    }
    Err(evidence!("{age_min:.0} to {age_max:.0} ms after it was set for {} ms, it is {seen:?}", lock.ttl_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_ends_early_or_late_and_a_clock_that_has_stopped_are_seen() {
        let at = |ms| Duration::from_millis(ms)..Duration::from_millis(ms + 5);
        let lock = Lock { ttl_ms: 1000, set: at(0) };
        for (ms, possible, impossible) in [
            (500, Seen::Held, Seen::Expired),
            (500, Seen::LeftMs(550), Seen::LeftMs(1000)),
            (500, Seen::LeftMs(450), Seen::LeftMs(100)),
            (lock.expired_by().as_millis() as u64, Seen::Expired, Seen::Held),
        ] {
            assert_eq!(check(&lock, &at(ms), possible), Ok(()));
            assert!(check(&lock, &at(ms), impossible).is_err(), "{impossible:?} after {ms} ms");
        }
    }
}
