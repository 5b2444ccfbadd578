//! A restarted replica catches up under steady writes, with at most one snapshot from each leader.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "followers_catch_up";

/// How far a healthy follower may trail its leader on a LAN.
const LAG_MAX: Duration = Duration::from_millis(300);

/// The progress of one replica since its restart.
pub(crate) struct CatchUp {
    started: Duration,
    within: Duration,
    lag_max: Duration,
    /// The leader's applied index over the last `lag_max`, oldest first.
    targets: VecDeque<(Duration, u64)>,
    terms: BTreeSet<u64>,
    restores_at_start: Option<u64>,
    done: bool,
}

impl CatchUp {
    pub(crate) fn new(started: Duration, within: Duration, write_time: Duration) -> Self {
        let lag_max = LAG_MAX + write_time;
        Self {
            started,
            within,
            lag_max,
            targets: VecDeque::new(),
            terms: BTreeSet::new(),
            restores_at_start: None,
            done: false,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.done
    }

    pub(crate) fn saw_leader(&mut self, now: Duration, term: u64, applied: u64) {
        self.terms.insert(term);
        self.targets.push_back((now, applied));
        self.targets.retain(|(at, _)| *at + self.lag_max >= now);
    }

    /// Snapshots received from a leader, given the replica's counter, which includes the one it loaded at its start.
    pub(crate) fn installs(&mut self, restores: u64) -> u64 {
        restores.saturating_sub(*self.restores_at_start.get_or_insert(restores))
    }

    /// Checks the replica's applied index and the number of snapshots it installed since the restart.
    pub(crate) fn check(&mut self, now: Duration, applied: u64, installs: u64) -> Result<(), Evidence> {
        let leaders = self.terms.len().max(1) as u64;
        if installs > leaders {
            return Err(evidence!(
                "installed {installs} snapshots since its restart, {leaders} should suffice"
            ));
        }
        self.done |= self.targets.front().is_some_and(|(_, target)| applied >= *target);
        if !self.done && now > self.started + self.within {
            return Err(evidence!("has not caught up {:?} after its restart", self.within));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snapshot_loaded_at_the_start_does_not_count() {
        let mut replica = CatchUp::new(Duration::ZERO, Duration::ZERO, Duration::ZERO);
        assert_eq!([1, 1, 2].map(|restores| replica.installs(restores)), [0, 0, 1]);
    }

    #[test]
    fn a_replica_that_stays_behind_and_a_second_snapshot_are_seen() {
        let at = Duration::from_secs;
        let mut replica = CatchUp::new(at(0), at(15), Duration::ZERO);
        replica.saw_leader(at(1), 1, 100);
        assert!(replica.check(at(1), 50, 1).is_ok());
        replica.saw_leader(at(16), 1, 1600);
        assert!(replica.check(at(16), 1000, 1).is_err());
        assert!(replica.check(at(16), 1600, 1).is_ok() && replica.is_done());
        assert!(replica.check(at(17), 1700, 2).is_err());
        replica.saw_leader(at(17), 2, 1700);
        assert!(replica.check(at(17), 1700, 2).is_ok());
    }
}
