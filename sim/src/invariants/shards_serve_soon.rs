//! After the faults, once a majority of a shard's replicas are running and can reach each other, the shard has a leader
//! and serves within four times the longest election timeout.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "shards_serve_soon";

/// The number of election timeouts within which a shard must serve. The previous leader's lease lasts for one, the
/// followers then wait for up to one more, and a split vote makes them wait a third time. The fourth covers the votes,
/// the syncs and the resolution of the timers.
pub(crate) const ELECTIONS_MAX: u32 = 4;

/// Tracks when each shard had a majority again, and how long it then took to serve.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// For each shard, the time since which a majority of its replicas has been running.
    since: Vec<Option<Duration>>,
    /// For each shard that serves again, the time from its majority until it served.
    took: Vec<Option<Duration>>,
}

impl Service {
    pub(crate) fn new(shards: u32) -> Self {
        let none = vec![None; shards as usize];
        Self { since: none.clone(), took: none }
    }

    /// Whether every shard has served, so that nothing is left to check.
    pub(crate) fn over(&self) -> bool {
        self.took.iter().all(Option::is_some)
    }

    /// Records whether a majority of `shard`'s replicas is running at `now`, and whether the shard serves. Fails if it
    /// has had a majority for longer than `within` without serving.
    pub(crate) fn saw(
        &mut self,
        shard: u32,
        now: Duration,
        majority: bool,
        serves: bool,
        within: Duration,
    ) -> Result<(), Evidence> {
        let at = shard as usize;
        // A shard that resharding added is not tracked.
        if self.took.get(at).is_none_or(Option::is_some) {
            return Ok(());
        }
        let since = match (majority, self.since[at]) {
            (false, _) => None,
            (true, None) => Some(now),
            (true, since) => since,
        };
        self.since[at] = since;
        let Some(since) = since else { return Ok(()) };
        if serves {
            self.took[at] = Some(now - since);
        } else if now - since > within {
            return Err(evidence!(
                "shard {shard}: not serving although a majority of its replicas has been up for {} ms (limit {} ms)",
                (now - since).as_millis(),
                within.as_millis()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_has_its_majority_and_does_not_serve_is_seen() {
        let ms = Duration::from_millis;
        let mut service = Service::new(1);
        assert!(service.saw(0, ms(0), false, false, ms(800)).is_ok());
        assert!(service.saw(0, ms(5000), true, false, ms(800)).is_ok());
        assert!(service.saw(0, ms(5700), true, false, ms(800)).is_ok());
        assert!(!service.over());
        assert!(service.saw(0, ms(5900), true, false, ms(800)).is_err());
        assert!(service.saw(0, ms(5900), true, true, ms(800)).is_ok());
        assert!(service.over());
    }
}
