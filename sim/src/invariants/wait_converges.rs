//! After the faults, WAIT reaches the true number of replicas, also on a connection that has lived through failovers.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "wait_converges";

/// Time for restarted nodes to catch up and for leadership to return to them.
const CONVERGING_MAX: Duration = Duration::from_secs(10);

pub(crate) fn check(node: &str, count: u64, others: u64, elapsed: Duration) -> Result<(), Evidence> {
    if count >= others || elapsed < CONVERGING_MAX {
        return Ok(());
    }
    Err(evidence!(
        "WAIT on {node} still returns {count} of {others} after {} s without faults",
        elapsed.as_secs()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_stays_too_low_is_seen() {
        assert!(check("n1", 0, 2, Duration::from_secs(1)).is_ok());
        assert!(check("n1", 1, 2, CONVERGING_MAX).is_err());
        assert!(check("n1", 2, 2, CONVERGING_MAX).is_ok());
    }
}
