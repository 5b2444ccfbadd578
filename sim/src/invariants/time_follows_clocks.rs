//! Entry ids follow a forward step of a majority of the wall clocks within 10 s, and never run ahead of that majority.

use std::time::Duration;

use super::{Evidence, evidence};
use crate::world::clock::EPOCH_MS;

pub(crate) const NAME: &str = "time_follows_clocks";

/// The largest step that nodes follow with default settings.
pub(crate) const STEP_MS_MAX: i64 = 24 * 3_600_000;
const FOLLOW_WITHIN: Duration = Duration::from_secs(10);
/// The default `clock-skew-ms-max`, and as much again for reading a clock over a slow link.
const TOLERANCE_MS: i64 = 1000;

/// The time in the id of an entry that was added between `started` and `ended`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) started: Duration,
    pub(crate) ended: Duration,
    pub(crate) id_ms: u64,
}

/// The skew that a majority of the wall clocks has reached.
#[derive(Default)]
pub(crate) struct MajorityClock {
    skew_ms: i64,
    /// Cluster time never steps back, so it may stay this far ahead.
    skew_ms_max: i64,
    stepped_at: Option<Duration>,
}

impl MajorityClock {
    pub(crate) fn saw(&mut self, now: Duration, mut skews_ms: Vec<i64>) {
        skews_ms.sort_unstable();
        let median = skews_ms[(skews_ms.len() - 1) / 2];
        if median != self.skew_ms {
            *self =
                Self { skew_ms: median, skew_ms_max: self.skew_ms_max.max(median), stepped_at: Some(now) };
        }
    }

    pub(crate) fn check(&self, sample: Sample) -> Result<(), Evidence> {
        let skew_at = |time: Duration| sample.id_ms as i64 - EPOCH_MS as i64 - time.as_millis() as i64;
        let ahead_ms = skew_at(sample.ended) - self.skew_ms_max;
        if ahead_ms > TOLERANCE_MS {
            return Err(evidence!("an id is {ahead_ms} ms ahead of the majority of clocks"));
        }
        let due = self.stepped_at.is_none_or(|at| sample.started >= at + FOLLOW_WITHIN);
        let behind_ms = self.skew_ms - skew_at(sample.started);
        if due && self.skew_ms <= STEP_MS_MAX && behind_ms > TOLERANCE_MS {
            return Err(evidence!("an id is {behind_ms} ms behind the majority of clocks"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_ignore_a_majority_or_follow_a_minority_are_seen() {
        let at = Duration::from_secs;
        let id =
            |s, skew_ms: u64| Sample { started: at(s), ended: at(s), id_ms: EPOCH_MS + s * 1000 + skew_ms };
        let mut clock = MajorityClock::default();
        clock.saw(at(1), vec![60_000, 0, 0]);
        assert!(clock.check(id(20, 0)).is_ok());
        assert!(clock.check(id(20, 60_000)).is_err());
        clock.saw(at(30), vec![60_000, 0, 60_000]);
        assert!(clock.check(id(39, 0)).is_ok());
        assert!(clock.check(id(40, 0)).is_err());
        assert!(clock.check(id(40, 60_000)).is_ok());
    }
}
