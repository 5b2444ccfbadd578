//! CONFIG RESETSTAT. INFO subtracts a baseline from the counters, so that the Prometheus metrics never decrease.

use super::metrics::Metrics;
use parking_lot::RwLock;
use std::collections::BTreeMap;

/// Calls, microseconds, failed and rejected calls of a command.
pub type CommandCounts = [u64; 4];

/// The values that the counters had at the last CONFIG RESETSTAT.
#[derive(Debug, Default)]
pub struct Baseline(RwLock<Counts>);

#[derive(Debug, Default)]
struct Counts {
    totals: BTreeMap<&'static str, u64>,
    commands: BTreeMap<&'static str, CommandCounts>,
    errors: BTreeMap<String, u64>,
}

impl Baseline {
    /// How much the counter `name`, whose current value is `now`, has grown since the reset.
    pub fn since(&self, name: &'static str, now: u64) -> u64 {
        now - self.0.read().totals.get(name).copied().unwrap_or(0).min(now)
    }

    /// The counts since the reset of each command that has been called.
    pub fn commands(&self, metrics: &Metrics) -> Vec<(&'static str, CommandCounts)> {
        let base = self.0.read();
        let since = |(name, now): (&'static str, CommandCounts)| {
            let before = base.commands.get(name).copied().unwrap_or_default();
            (name, std::array::from_fn(|i| now[i] - before[i].min(now[i])))
        };
        let used = |(_, counts): &(&'static str, CommandCounts)| counts[0] + counts[3] > 0;
        counts(metrics).into_iter().map(since).filter(used).collect()
    }

    /// The number of error replies since the reset, by error code.
    pub fn errors(&self, metrics: &Metrics) -> BTreeMap<String, u64> {
        let base = self.0.read();
        let mut errors = metrics.errors();
        for (kind, count) in &mut errors {
            *count -= base.errors.get(kind).copied().unwrap_or(0).min(*count);
        }
        errors.retain(|_, count| *count > 0);
        errors
    }

    /// Makes the current values the new baseline. `totals` has the node's other counters, with their names.
    pub fn set(&self, metrics: &Metrics, totals: &[(&'static str, u64)]) {
        *self.0.write() = Counts {
            totals: totals.iter().copied().collect(),
            commands: counts(metrics).into_iter().collect(),
            errors: metrics.errors(),
        };
    }
}

fn counts(metrics: &Metrics) -> Vec<(&'static str, CommandCounts)> {
    let of = |(name, c): (&'static str, std::sync::Arc<super::metrics::CommandMetrics>)| {
        (name, [c.latency.count(), c.latency.sum(), c.failed.get(), c.rejected.get()])
    };
    metrics.commands().into_iter().map(of).collect()
}
