//! No client gets `TRYAGAIN` or `CLUSTERDOWN` while no fault or operation is active.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "no_transient_errors";

/// Whether a healthy cluster must not send this error. Redirects and back-pressure are allowed.
pub(crate) fn is_transient(error: &str) -> bool {
    matches!(error.split(' ').next(), Some("TRYAGAIN" | "CLUSTERDOWN"))
}

/// Tracks when the cluster counts as healthy.
#[derive(Default)]
pub(crate) struct Health {
    excused_until: Duration,
}

impl Health {
    /// Records a fault or an operation that may cause errors until `until`.
    pub(crate) fn excuse(&mut self, until: Duration) {
        self.excused_until = self.excused_until.max(until);
    }

    /// Checks a transient error that a client has just received.
    pub(crate) fn check(&self, now: Duration, error: &str) -> Result<(), Evidence> {
        if now <= self.excused_until {
            return Ok(());
        }
        Err(evidence!("the cluster has been healthy since {:?}, but {error}", self.excused_until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transient_error_in_a_healthy_cluster_is_seen() {
        let (mut health, error) = (Health::default(), "CLUSTERDOWN The cluster is down");
        assert!(is_transient(error) && !is_transient("MOVED 1 n1:6379"));
        health.excuse(Duration::from_secs(5));
        health.excuse(Duration::from_secs(2));
        assert!(health.check(Duration::from_secs(4), error).is_ok());
        assert!(health.check(Duration::from_secs(6), error).is_err());
    }
}
