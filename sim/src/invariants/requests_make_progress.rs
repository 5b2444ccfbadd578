//! Under lasting conditions, a write or read that a client keeps retrying succeeds within a bound.

use std::time::Duration;

use super::{Evidence, evidence};
use crate::world::conditions::Conditions;

pub(crate) const NAME: &str = "requests_make_progress";

/// Checks a request that was first sent at `since` and has not succeeded by `now`.
pub(crate) fn check(
    request: &str,
    since: Duration,
    now: Duration,
    last_fault: Option<Duration>,
    conditions: &Conditions,
) -> Result<(), Evidence> {
    let (waited, stall_max, failover_max) =
        (now.saturating_sub(since), conditions.stall_max(), conditions.failover_max());
    if waited <= stall_max {
        return Ok(());
    }
    match last_fault.map(|at| at + failover_max) {
        Some(deadline) if now <= deadline => Ok(()),
        Some(deadline) if since <= deadline => Err(evidence!(
            "{request} has not succeeded for {waited:?}, more than {failover_max:?} after the last fault"
        )),
        _ => Err(evidence!("{request} has not succeeded within {stall_max:?}, without a fault")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_and_a_late_failover_are_seen() {
        let at = Duration::from_secs;
        let lan = Conditions::default();
        let slow = Conditions { sync_ms: 500, ..lan };
        assert!(check("XADD", at(10), at(12), None, &lan).is_ok());
        assert!(check("XADD", at(10), at(13), None, &lan).is_err());
        assert!(check("XADD", at(10), at(13), None, &slow).is_ok());
        assert!(check("XADD", at(10), at(25), Some(at(10)), &slow).is_ok());
        assert!(check("XADD", at(10), at(26), Some(at(10)), &slow).is_err());
        assert!(check("XADD", at(30), at(33), Some(at(10)), &lan).is_err());
    }
}
