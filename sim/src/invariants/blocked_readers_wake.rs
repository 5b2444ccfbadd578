//! After the faults, a blocked XREADGROUP is served when a retry is due, a timer fires or MAXPENDING has room again.

use std::time::Duration;

use super::{
    Evidence, evidence,
    queue::{Policy, State},
};

pub(crate) const NAME: &str = "blocked_readers_wake";

/// Covers the longest back-off, a read whose reply was lost in the last fault, and a leader change.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(3);
/// The timeout of reads after the faults. It is far longer than a stall, so that no new read hides a missed wake-up.
pub(crate) const BLOCK_MS: u64 = 8000;
/// A node may forward a read on a connection that the last fault broke. Noticing that takes 2 to 6 s, and UNKNOWN follows
/// `write-timeout-ms` later, so the client's own timeout may come first.
const FORWARDED_READ_LOST_MAX: Duration = Duration::from_millis(BLOCK_MS + 1500);

/// Follows successive states of a queue whose consumers only make blocking reads.
pub(crate) struct Watch {
    /// Since when a job has been available, and how many deliveries there had been by then.
    available: Option<(Duration, usize)>,
    /// For readers on the plain port, the number of deliveries at the start. One more shows that a reader gets through.
    forwarded_from: Option<usize>,
}

impl Watch {
    pub(crate) fn new(forwarded: bool, deliveries: usize) -> Self {
        Watch { available: None, forwarded_from: forwarded.then_some(deliveries) }
    }

    /// Call before `check` if a read has returned nil since the last one. That read was not lost, so it has no allowance.
    pub(crate) fn check_timed_out_read(&self, now: Duration) -> Result<(), Evidence> {
        match self.available {
            Some((since, _)) if now - since > STALL_MAX => {
                Err(evidence!("a read timed out with jobs available"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn check(
        &mut self,
        now: Duration,
        policy: &Policy,
        state: &State,
        deliveries: usize,
    ) -> Result<(), Evidence> {
        let room = policy.pending_max == 0 || (state.work.pending.len() as u64) < policy.pending_max;
        let available = state.retries_waiting > 0 || room && state.has_undelivered();
        self.check_stall(now, available, deliveries)
            .map_err(|text| evidence!("{text} ({} retries)", state.retries_waiting))
    }

    /// Fails if jobs have been `available` for too long without another delivery.
    pub(crate) fn check_stall(
        &mut self,
        now: Duration,
        available: bool,
        deliveries: usize,
    ) -> Result<(), Evidence> {
        self.available.take_if(|(_, before)| !available || *before != deliveries);
        let may_be_lost = self.forwarded_from == Some(deliveries) && now < FORWARDED_READ_LOST_MAX;
        if available && now - self.available.get_or_insert((now, deliveries)).0 > STALL_MAX && !may_be_lost {
            return Err(evidence!("readers stayed blocked for {STALL_MAX:?} with jobs available"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};

    /// Two observations of `state`, four seconds and `deliveries` apart.
    fn passes(pending_max: u64, state: &State, deliveries: usize) -> bool {
        let (policy, mut watch) = (Policy { pending_max, ..Policy::default() }, Watch::new(false, 0));
        watch.check(Duration::ZERO, &policy, state, 0).unwrap();
        watch.check(Duration::from_secs(4), &policy, state, deliveries).is_ok()
    }

    #[test]
    fn a_job_that_no_blocked_reader_receives_is_seen() {
        let retry = State { retries_waiting: 1, ..State::default() };
        assert!(passes(0, &retry, 1) && !passes(0, &retry, 0));
        let backlog =
            State { entries: history(&[1, 2], &[]).entries, work: group(1, &[1]), ..State::default() };
        assert!(passes(1, &backlog, 0) && !passes(2, &backlog, 0));
    }

    #[test]
    fn forwarded_reads_get_longer_only_until_the_first_delivery() {
        let (policy, retry) = (Policy::default(), State { retries_waiting: 1, ..State::default() });
        let passes = |seconds, deliveries| {
            let mut watch = Watch::new(true, 0);
            watch.check(Duration::ZERO, &policy, &retry, deliveries).unwrap();
            watch.check(Duration::from_secs(seconds), &policy, &retry, deliveries).is_ok()
        };
        assert!(passes(9, 0) && !passes(10, 0) && !passes(4, 1));
    }

    #[test]
    fn a_forwarded_read_that_returns_nil_gets_no_allowance() {
        let mut watch = Watch::new(true, 0);
        let retry = State { retries_waiting: 1, ..State::default() };
        watch.check(Duration::ZERO, &Policy::default(), &retry, 0).unwrap();
        assert!(watch.check_timed_out_read(Duration::from_secs(2)).is_ok());
        assert!(watch.check_timed_out_read(Duration::from_secs(8)).is_err());
    }
}
