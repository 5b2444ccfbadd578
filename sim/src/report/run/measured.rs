//! The results of one run, which its process passes to the parent as JSON. Times are milliseconds.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    audit::Writes,
    events::{Progress, Stage},
    gaps::{Gap, Gaps, Observation},
    millis,
};
use crate::report::load::ledger::{Append, Outcome};

/// The resolution of [`Measured::curve`].
pub(crate) const CURVE_STEP: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) gaps: Gaps,
    /// The indexes of `leader-of` faults that found no leader.
    pub(crate) skipped_faults: Vec<usize>,
    /// The latencies of acknowledged appends.
    pub(crate) acknowledged: Vec<f32>,
    /// For the other appends, the time until the client gave up or the run ended.
    pub(crate) unacknowledged: Vec<f32>,
    pub(crate) writes: Writes,
    /// The standby was promoted by force.
    pub(crate) promoted: bool,
    pub(crate) rejections: BTreeMap<String, u64>,
    /// Appends that a consumer processed.
    pub(crate) handled: u64,
    /// Stored appends that no consumer had processed when the run ended.
    pub(crate) unhandled: u64,
    pub(crate) events: Vec<EventResult>,
    /// By timeout: how often WAIT returned 0, 1, 2 and so on.
    pub(crate) waits: BTreeMap<u64, Vec<u64>>,
    /// By number of concurrent writers.
    pub(crate) throughput: BTreeMap<usize, Throughput>,
    /// Syncs per second of the busiest disk under the load.
    pub(crate) syncs: f64,
    /// Acknowledged appends per [`CURVE_STEP`].
    pub(crate) curve: Vec<u32>,
    pub(crate) violations: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Throughput {
    pub(crate) per_second: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// Writes per sync of the busiest disk.
    pub(crate) per_sync: f64,
}

/// How an event went, and what clients saw while it ran.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EventResult {
    pub(crate) ms: f64,
    /// What it still waited for, if it did not finish.
    pub(crate) blocker: Option<String>,
    pub(crate) gap: Gap,
    /// The latencies of all appends that overlapped it.
    pub(crate) appends: Vec<f32>,
    /// How many of those were not acknowledged.
    pub(crate) unacknowledged: u64,
}

impl EventResult {
    pub(super) fn new(progress: &Progress, appends: &[Append], observation: &Observation<'_>) -> Self {
        let (end, finished) = match progress.stage {
            Stage::Ended { at, finished } => (at, finished),
            _ => (observation.end, false),
        };
        let during = appends.iter().filter(|append| append.due <= end && append.ended >= progress.began);
        Self {
            ms: millis(end - progress.began),
            blocker: (!finished).then(|| progress.blocker.clone()),
            gap: observation.longest(&(progress.began..end)),
            appends: during.clone().map(latency).collect(),
            unacknowledged: during.filter(|append| append.outcome != Outcome::Acknowledged).count() as u64,
        }
    }
}

impl Measured {
    /// Records the latencies of `appends`, and their rate during `load`.
    pub(super) fn record_appends(&mut self, appends: &[Append], load: &Range<Duration>) {
        let step =
            |at: Duration| (at.saturating_sub(load.start).as_millis() / CURVE_STEP.as_millis()) as usize;
        self.curve = vec![0; step(load.end)];
        for append in appends {
            if append.outcome != Outcome::Acknowledged {
                self.unacknowledged.push(latency(append));
                continue;
            }
            self.acknowledged.push(latency(append));
            if let Some(count) = self.curve.get_mut(step(append.ended)) {
                *count += 1;
            }
        }
    }
}

fn latency(append: &Append) -> f32 {
    millis(append.ended.saturating_sub(append.due)) as f32
}
