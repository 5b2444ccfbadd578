//! Keeps suspects apart, so that a job that crashes the process does not use up the attempts of others.
//!
//! A crash ends the lease of every job that the process holds. A suspect therefore needs a [`Permit`] from the time it is
//! taken until the server has its result.

use crate::Error;
use crate::worker::receipt_ops;
use crate::worker::runner::policy::CHECK_REJECTED_EVERY;
use parking_lot::Mutex;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;
use weir_env::time::Instant;

/// After a suspect has been held for this long, the next may join it, unless either is on its last attempt. The time counts
/// from the take, because a prefetched suspect can wait behind a long job.
const ALONE_FOR: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// The bounds on how long a take without suspects blocks.
const RECHECK_MIN: Duration = Duration::from_millis(5);
const RECHECK_MAX: Duration = Duration::from_secs(1);

type Permits = Arc<Mutex<Vec<Weak<Permit>>>>;

/// The right to hold one suspect. Dropping it makes room for the next.
pub(super) struct Permit {
    is_last: bool,
    taken: Instant,
}

impl Permit {
    fn excludes_others(&self, now: Instant) -> bool {
        self.is_last || now < self.taken + ALONE_FOR
    }
}

/// What the next `XTAKE` asks for.
#[derive(Debug, PartialEq)]
pub(super) enum Limit {
    Unsupported,
    One,
    /// The take may block only for this long, because nothing interrupts it when there is room for a suspect again.
    ZeroFor(Duration),
}

/// One worker's view of the suspects. The default shares them with no other worker.
#[derive(Default)]
pub(super) struct Suspects {
    permits: Permits,
    /// When the server last rejected `SUSPECTS`.
    rejected: Option<Instant>,
}

impl Suspects {
    pub(super) fn of_process() -> Suspects {
        static PERMITS: LazyLock<Permits> = LazyLock::new(Permits::default);
        Suspects { permits: Arc::clone(&PERMITS), ..Suspects::default() }
    }

    pub(super) fn limit(&self, now: Instant) -> Limit {
        if self.rejected.is_some_and(|at| now < at + CHECK_REJECTED_EVERY) {
            return Limit::Unsupported;
        }
        let held = Vec::from_iter(self.permits.lock().iter().filter_map(Weak::upgrade));
        match held.iter().rfind(|permit| permit.excludes_others(now)) {
            // The wait grows with the suspect's age, so short suspects follow each other quickly.
            Some(permit) => {
                Limit::ZeroFor(now.saturating_duration_since(permit.taken).clamp(RECHECK_MIN, RECHECK_MAX))
            }
            None => Limit::One,
        }
    }

    /// Returns `None` if the process has no room for this suspect.
    pub(super) fn admit(&self, is_last: bool, now: Instant) -> Option<Arc<Permit>> {
        let mut permits = self.permits.lock();
        permits.retain(|permit| permit.strong_count() > 0);
        if permits.iter().filter_map(Weak::upgrade).any(|other| is_last || other.excludes_others(now)) {
            return None;
        }
        let permit = Arc::new(Permit { is_last, taken: now });
        permits.push(Arc::downgrade(&permit));
        Some(permit)
    }

    /// The delay for a last attempt that was not admitted. The server delivers the oldest first, so the delay grows until the
    /// worker can pass them all.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let oldest = self.permits.lock().iter().find_map(Weak::upgrade).map_or(now, |permit| permit.taken);
        now.saturating_duration_since(oldest).clamp(ALONE_FOR, DELAY_MAX)
    }

    /// Returns whether a take that was `sent` at this time failed because the server lacks `SUSPECTS`. The next takes then
    /// leave it out.
    pub(super) fn note_rejection(&mut self, sent: Instant, error: &Error) -> bool {
        let is_rejection = self.limit(sent) != Limit::Unsupported && receipt_ops::is_unknown_option(error);
        if is_rejection && self.rejected.replace(Instant::now()).is_none() {
            tracing::warn!(
                target: "weir_client", %error,
                "a job that crashes this process can use up the attempts of others; upgrade the server, and run \
                 `weir upgrade finalize`"
            );
        }
        is_rejection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_last_attempt_does_not_delay_the_next_take() {
        let (suspects, start) = (Suspects::default(), Instant::now());
        let _long = suspects.admit(false, start).unwrap();
        for (age_s, delay_s) in [(5, 5), (20, 20), (3600, 60)] {
            let now = start + Duration::from_secs(age_s);
            assert!(suspects.admit(true, now).is_none());
            assert_eq!((suspects.limit(now), suspects.delay(now).as_secs()), (Limit::One, delay_s));
        }
    }

    #[test]
    fn a_long_suspect_admits_the_next_unless_either_is_on_its_last_attempt() {
        for (first_is_last, second_is_last) in [(false, false), (true, false), (false, true)] {
            let (suspects, start) = (Suspects::default(), Instant::now());
            let first = suspects.admit(first_is_last, start).unwrap();
            assert_eq!(suspects.limit(start), Limit::ZeroFor(RECHECK_MIN));
            assert!(suspects.admit(false, start).is_none());

            let later = start + ALONE_FOR;
            assert_eq!(suspects.limit(later) == Limit::One, !first_is_last);
            assert_eq!(suspects.admit(second_is_last, later).is_none(), first_is_last || second_is_last);
            drop(first);
            assert_eq!(suspects.limit(later), Limit::One);
        }
    }
}
