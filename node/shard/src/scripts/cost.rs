//! Sizes rounds so that costly scripts run while earlier ones are being committed. See ADR 0007.
//!
//! Work is measured in the steps of a script's budget, because the simulator's clock does not advance during a script.

/// Scripts with this much work take about as long as a commit on a fast disk and network.
const COSTLY_STEPS: u64 = 16_000;
/// The work of a round that leaves ready scripts to the next one. It bounds the share of time that the extra log entry takes.
const SPLIT_STEPS: u64 = 32_000;
/// The estimate is the mean of about this many requests.
const WINDOW: u64 = 64;

/// Estimates the work of the next requests from that of recent ones.
#[derive(Default)]
pub(crate) struct ScriptCost {
    steps_each: u64,
}

impl ScriptCost {
    pub(crate) fn record(&mut self, requests: usize, steps: u64) {
        self.steps_each = (self.steps_each * WINDOW + steps) / (WINDOW + requests as u64);
    }

    /// Whether `ready` requests are worth a log entry of their own.
    pub(crate) fn is_costly(&self, ready: usize) -> bool {
        ready as u64 * self.steps_each >= COSTLY_STEPS
    }

    /// How many of `ready` requests to run first, so that their clients get replies while the others run.
    pub(crate) fn first_part(&self, ready: usize) -> usize {
        let part = (SPLIT_STEPS.div_ceil(self.steps_each.max(1)) as usize).max(ready / 2);
        if self.is_costly(ready.saturating_sub(part)) { part } else { ready }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_scripts_of(steps: u64) -> ScriptCost {
        let mut cost = ScriptCost::default();
        (0..50).for_each(|_| cost.record(100, 100 * steps));
        cost
    }

    #[test]
    fn only_costly_scripts_are_split_and_both_parts_are_costly() {
        let (cheap, costly) = (after_scripts_of(100), after_scripts_of(3000));
        assert_eq!([cheap.is_costly(128), costly.is_costly(2), costly.is_costly(8)], [false, false, true]);
        assert_eq!(cheap.first_part(128), 128);
        assert_eq!([1, 12, 20, 100].map(|ready| costly.first_part(ready)), [1, 12, 11, 50]);
        assert_eq!([1, 2].map(|ready| after_scripts_of(90_000).first_part(ready)), [1, 1]);
    }
}
