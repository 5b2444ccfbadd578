//! Keeps suspects apart, so that a job that crashes the process does not use up the attempts of others.
//!
//! A crash ends the lease of every job that the process holds. A suspect therefore needs a [`Permit`] from the time it is
//! taken until the server has its result. The server says how many suspects each may run together with.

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

#[derive(Default)]
struct Permits {
    held: Vec<Weak<Permit>>,
    /// Whether a suspect was refused. No others are then requested until it could run.
    has_refused: bool,
}

impl Permits {
    /// The permits that count toward the limits, the oldest first.
    fn counted(&mut self, now: Instant) -> Vec<Arc<Permit>> {
        self.held.retain(|permit| permit.strong_count() > 0);
        let held = self.held.iter().filter_map(Weak::upgrade);
        let counted = Vec::from_iter(held.filter(|permit| permit.excludes_others(now)));
        self.has_refused &= !counted.is_empty();
        counted
    }
}

/// How many more suspects may run beside these.
fn room_beside(counted: &[Arc<Permit>]) -> usize {
    counted.iter().map(|permit| permit.together).min().unwrap_or(1).saturating_sub(counted.len())
}

/// The right to hold one suspect. Dropping it makes room for the next.
pub(super) struct Permit {
    is_last: bool,
    /// The most suspects that may run together, including this one.
    together: usize,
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
    UpTo(usize),
    /// The take may block only for this long, because nothing interrupts it when there is room for a suspect again.
    ZeroFor(Duration),
}

/// One worker's view of the suspects. The default shares them with no other worker.
#[derive(Default)]
pub(super) struct Suspects {
    permits: Arc<Mutex<Permits>>,
    /// When the server last rejected `SUSPECTS`.
    rejected: Option<Instant>,
}

impl Suspects {
    pub(super) fn of_process() -> Suspects {
        static PERMITS: LazyLock<Arc<Mutex<Permits>>> = LazyLock::new(Arc::default);
        Suspects { permits: Arc::clone(&PERMITS), ..Suspects::default() }
    }

    pub(super) fn limit(&self, now: Instant) -> Limit {
        if self.rejected.is_some_and(|at| now < at + CHECK_REJECTED_EVERY) {
            return Limit::Unsupported;
        }
        let mut permits = self.permits.lock();
        let counted = permits.counted(now);
        let room = if permits.has_refused { 0 } else { room_beside(&counted) };
        match counted.last().filter(|_| room == 0) {
            // The wait grows with the suspect's age, so short suspects follow each other quickly.
            Some(permit) => {
                Limit::ZeroFor(now.saturating_duration_since(permit.taken).clamp(RECHECK_MIN, RECHECK_MAX))
            }
            None => Limit::UpTo(room),
        }
    }

    /// Returns `None` if the process has no room for this suspect. `together` is 1, unless it is a joint retry.
    pub(super) fn admit(&self, is_last: bool, together: usize, now: Instant) -> Option<Arc<Permit>> {
        let mut permits = self.permits.lock();
        let counted = permits.counted(now);
        if room_beside(&counted) == 0 || counted.len() >= together || (is_last && !permits.held.is_empty()) {
            permits.has_refused = true;
            return None;
        }
        let permit = Arc::new(Permit { is_last, together, taken: now });
        permits.held.push(Arc::downgrade(&permit));
        Some(permit)
    }

    /// The delay for a last attempt that was not admitted. The server delivers the oldest first, so the delay grows until the
    /// worker can pass them all.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let oldest =
            self.permits.lock().held.iter().find_map(Weak::upgrade).map_or(now, |permit| permit.taken);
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
        let _long = suspects.admit(false, 1, start).unwrap();
        for (age_s, delay_s) in [(5, 5), (20, 20), (3600, 60)] {
            let now = start + Duration::from_secs(age_s);
            assert!(suspects.admit(true, 1, now).is_none());
            assert_eq!((suspects.limit(now), suspects.delay(now).as_secs()), (Limit::UpTo(1), delay_s));
        }
    }

    #[test]
    fn joint_retries_run_within_the_lowest_limit_and_then_give_way_to_a_refused_suspect() {
        let (suspects, now) = (Suspects::default(), Instant::now());
        let first = suspects.admit(false, 100, now).unwrap();
        assert_eq!(suspects.limit(now), Limit::UpTo(99));
        let second = suspects.admit(false, 3, now).unwrap();
        assert_eq!(suspects.limit(now), Limit::UpTo(1));
        assert!(suspects.admit(false, 1, now).is_none());
        assert_eq!(suspects.limit(now), Limit::ZeroFor(RECHECK_MIN));
        drop((first, second));
        assert_eq!(suspects.limit(now), Limit::UpTo(1));
    }

    #[test]
    fn a_long_suspect_admits_the_next_unless_either_is_on_its_last_attempt() {
        for (first_is_last, second_is_last) in [(false, false), (true, false), (false, true)] {
            let (suspects, start) = (Suspects::default(), Instant::now());
            let first = suspects.admit(first_is_last, 1, start).unwrap();
            assert_eq!(suspects.limit(start), Limit::ZeroFor(RECHECK_MIN));
            assert!(suspects.admit(false, 1, start).is_none());

            let later = start + ALONE_FOR;
            assert_eq!(suspects.limit(later) == Limit::UpTo(1), !first_is_last);
            assert_eq!(suspects.admit(second_is_last, 1, later).is_none(), first_is_last || second_is_last);
            drop(first);
            assert_eq!(suspects.limit(later), Limit::UpTo(1));
        }
    }
}
