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
    /// The end of the longest recovery that the faults so far may need.
    recovers_by: Duration,
    /// The last time at which a fault was active, or a node knew no serving leader of a shard during a recovery.
    unsettled_at: Duration,
    /// The latest period in which a node knew of a damaged block file.
    damage: Option<Damage>,
}

/// A block file is damaged from its fault until its repair, which begins only once a read has found it.
struct Damage {
    found_at: Duration,
    seen_at: Duration,
    is_repaired: bool,
}

impl Health {
    /// Records a fault or an operation that may cause errors until `until`.
    pub(crate) fn excuse(&mut self, until: Duration) {
        self.excused_until = self.excused_until.max(until);
    }

    /// Records a fault or an operation that was active `at` a time. It excuses errors until the cluster has settled, which must
    /// be by `limit`.
    pub(crate) fn excuse_until_settled(&mut self, at: Duration, limit: Duration) {
        self.recovers_by = self.recovers_by.max(limit);
        self.note_unsettled(at);
    }

    pub(crate) fn is_recovering(&self, now: Duration) -> bool {
        now <= self.recovers_by
    }

    pub(crate) fn note_unsettled(&mut self, at: Duration) {
        self.unsettled_at = self.unsettled_at.max(at);
    }

    /// Records whether any node knows of a damaged block file.
    pub(crate) fn note_damage(&mut self, now: Duration, is_damaged: bool) {
        match &mut self.damage {
            Some(damage) if !is_damaged => damage.is_repaired = true,
            Some(damage) if !damage.is_repaired => damage.seen_at = now,
            _ if is_damaged => self.damage = Some(Damage { found_at: now, seen_at: now, is_repaired: false }),
            _ => {}
        }
    }

    /// Whether a script may have failed to read a file, whose repair is allowed `repair_max`.
    pub(crate) fn awaits_repair(&self, now: Duration, grace: Duration, repair_max: Duration) -> bool {
        self.damage.as_ref().is_some_and(|damage| {
            now <= damage.seen_at + grace && now <= self.recovers_by.max(damage.found_at + repair_max)
        })
    }

    /// Checks a transient error that a client has just received. It may have been on its way for `grace`.
    pub(crate) fn check(&self, now: Duration, grace: Duration, error: &str) -> Result<(), Evidence> {
        let healthy_since = self.excused_until.max(self.recovers_by.min(self.unsettled_at + grace));
        if now <= healthy_since {
            return Ok(());
        }
        Err(evidence!("the cluster has been healthy since {healthy_since:?}, but {error}"))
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
        assert!(health.check(Duration::from_secs(4), Duration::ZERO, error).is_ok());
        assert!(health.check(Duration::from_secs(6), Duration::ZERO, error).is_err());
    }

    #[test]
    fn a_damaged_file_is_excused_only_until_its_repair_is_done_or_overdue() {
        let (mut health, at) = (Health::default(), Duration::from_secs);
        let awaits = |health: &Health, now| health.awaits_repair(at(now), at(1), at(9));
        assert!(!awaits(&health, 0));
        health.note_damage(at(10), true);
        health.note_damage(at(11), false);
        assert!(awaits(&health, 11) && !awaits(&health, 12));
        health.note_damage(at(20), true);
        health.note_damage(at(30), true);
        assert!(awaits(&health, 29) && !awaits(&health, 30));
    }

    #[test]
    fn a_fault_excuses_errors_only_until_the_cluster_has_settled() {
        let (mut health, at) = (Health::default(), Duration::from_secs);
        health.excuse_until_settled(at(10), at(19));
        assert!(
            health.check(at(11), at(1), "TRYAGAIN").is_ok()
                && health.check(at(12), at(1), "TRYAGAIN").is_err()
        );
        health.note_unsettled(at(19));
        assert!(
            health.check(at(19), at(1), "TRYAGAIN").is_ok()
                && health.check(at(20), at(1), "TRYAGAIN").is_err()
        );
    }
}
