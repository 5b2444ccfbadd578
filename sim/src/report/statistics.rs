//! Merges the runs of one variant. The field names are those of the JSON report.

use std::collections::BTreeMap;

use serde::Serialize;
use weir_metrics::percentile;

use super::{
    run::{CURVE_STEP, EventResult, Gap, Measured, Throughput, Writes},
    spec::Spec,
};

/// A distribution of times.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Spread {
    pub(crate) name: String,
    pub(crate) count: usize,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) longest_ms: f64,
    /// Gaps that had not ended when their run did. They count with their length until then.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) unrecovered: usize,
    /// In ascending order.
    #[serde(skip)]
    pub(crate) all: Vec<f64>,
    /// The shortest unrecovered gap. Figures from this value up are lower bounds.
    #[serde(skip)]
    pub(crate) open_from_ms: Option<f64>,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl Spread {
    fn of(name: &str, times: impl IntoIterator<Item = f64>) -> Self {
        let mut all: Vec<f64> = times.into_iter().collect();
        all.sort_by(f64::total_cmp);
        Self {
            name: name.to_owned(),
            count: all.len(),
            p50_ms: percentile(&all, 0.5),
            p99_ms: percentile(&all, 0.99),
            longest_ms: all.last().copied().unwrap_or_default(),
            all,
            ..Self::default()
        }
    }

    fn of_latencies<'a>(name: &str, times: impl Iterator<Item = &'a f32>) -> Self {
        Self::of(name, times.map(|ms| f64::from(*ms)))
    }

    fn of_gaps<'a>(name: &str, gaps: impl Iterator<Item = &'a Gap> + Clone) -> Self {
        let open = gaps.clone().filter(|gap| gap.open).map(|gap| gap.ms);
        Self {
            unrecovered: open.clone().count(),
            open_from_ms: open.reduce(f64::min),
            ..Self::of(name, gaps.map(|gap| gap.ms))
        }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct FaultFigures {
    /// The gaps of the shards that lost their leader or their majority.
    #[serde(flatten)]
    pub(crate) affected: Spread,
    pub(crate) other_shards: Spread,
    /// Runs in which a `leader-of` fault found no leader.
    pub(crate) skipped: usize,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct EventFigures {
    pub(crate) name: String,
    /// Of the runs in which it finished.
    pub(crate) duration: Spread,
    pub(crate) unfinished: usize,
    /// What it still waited for in the first of the other runs.
    pub(crate) blocker: Option<String>,
    /// The longest gap of any shard while it ran, per run.
    pub(crate) gap: Spread,
    /// The latencies of the appends that overlapped it.
    pub(crate) appends: Spread,
    pub(crate) unacknowledged: u64,
}

impl EventFigures {
    fn of(name: &str, runs: &[&EventResult]) -> Self {
        let finished = runs.iter().filter(|run| run.blocker.is_none());
        Self {
            name: name.to_owned(),
            unfinished: runs.len() - finished.clone().count(),
            duration: Spread::of("duration", finished.map(|run| run.ms)),
            blocker: runs.iter().find_map(|run| run.blocker.clone()),
            gap: Spread::of_gaps("longest gap", runs.iter().map(|run| &run.gap)),
            appends: Spread::of_latencies("appends", runs.iter().flat_map(|run| &run.appends)),
            unacknowledged: runs.iter().map(|run| run.unacknowledged).sum(),
        }
    }
}

/// Counts are sums over all runs.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Figures {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) variant: Option<String>,
    pub(crate) runs: usize,
    pub(crate) gaps: Vec<FaultFigures>,
    /// The gaps of affected shards under all faults.
    pub(crate) all_gaps: Spread,
    pub(crate) other_shards: Spread,
    /// The longest gap of any shard, per run.
    pub(crate) longest_gaps: Spread,
    /// The latencies of acknowledged appends.
    pub(crate) appends: Spread,
    /// Also those of the other appends, until the client gave up.
    pub(crate) all_appends: Spread,
    pub(crate) writes: Writes,
    pub(crate) runs_with_loss: usize,
    /// Runs in which the standby was promoted by force.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) promotions: usize,
    /// Rejected appends by error code.
    pub(crate) rejections: BTreeMap<String, u64>,
    /// The released names of three fields of `writes`.
    pub(crate) unknown: u64,
    pub(crate) failed: u64,
    pub(crate) redelivered: u64,
    /// Appends that consumers processed, and stored ones that they did not.
    pub(crate) entries: u64,
    pub(crate) unhandled: u64,
    pub(crate) events: Vec<EventFigures>,
    /// By timeout in milliseconds: how often WAIT returned 0, 1, 2 and so on.
    pub(crate) waits: BTreeMap<u64, Vec<u64>>,
    /// Medians over the runs, by number of concurrent writers.
    #[serde(rename = "bound")]
    pub(crate) throughput: BTreeMap<usize, Throughput>,
    pub(crate) sync_mean_ms: f64,
    pub(crate) syncs_per_second: f64,
    pub(crate) disk_busy: f64,
    pub(crate) violations: Vec<String>,
    /// Acknowledged appends per second over time: the lowest, the median and the highest of all runs.
    #[serde(skip)]
    pub(crate) curve: Vec<(f64, f64, f64)>,
}

impl Figures {
    pub(crate) fn of(spec: &Spec, runs: &[Measured]) -> Self {
        let mut sums = Self::default();
        for run in runs {
            sums.writes += run.writes;
            sums.runs_with_loss += usize::from(run.writes.lost > 0);
            sums.promotions += usize::from(run.promoted);
            sums.entries += run.handled;
            sums.unhandled += run.unhandled;
            sums.syncs_per_second += run.syncs / runs.len() as f64;
            sums.violations.extend(run.violations.iter().cloned());
            for (code, count) in &run.rejections {
                *sums.rejections.entry(code.clone()).or_default() += count;
            }
            for (timeout, counts) in &run.waits {
                let total = sums.waits.entry(*timeout).or_insert_with(|| vec![0; counts.len()]);
                total.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
            }
        }
        let fault = |index: usize| {
            let gaps = |name: &str, list: fn(&Measured) -> &Vec<(usize, Gap)>| {
                let own = runs.iter().flat_map(list).filter(|(fault, _)| *fault == index);
                Spread::of_gaps(name, own.map(|(_, gap)| gap))
            };
            FaultFigures {
                affected: gaps(&spec.faults[index].name, |run| &run.gaps.affected),
                other_shards: gaps("other shards", |run| &run.gaps.others),
                skipped: runs.iter().filter(|run| run.skipped_faults.contains(&index)).count(),
            }
        };
        let event = |index: usize| {
            let results: Vec<_> = runs.iter().filter_map(|run| run.events.get(index)).collect();
            EventFigures::of(&spec.events[index].name, &results)
        };
        let acknowledged = runs.iter().flat_map(|run| &run.acknowledged);
        let unacknowledged = runs.iter().flat_map(|run| &run.unacknowledged);
        Self {
            variant: spec.variant.clone(),
            runs: runs.len(),
            gaps: (0..spec.faults.len()).map(fault).collect(),
            all_gaps: Spread::of_gaps("all faults", runs.iter().flat_map(|run| &run.gaps.affected_once)),
            other_shards: Spread::of_gaps(
                "shards led elsewhere",
                runs.iter().flat_map(|run| &run.gaps.others_once),
            ),
            longest_gaps: Spread::of_gaps(
                "worst shard of each run",
                runs.iter().map(|run| &run.gaps.longest),
            ),
            appends: Spread::of_latencies("appends", acknowledged.clone()),
            all_appends: Spread::of_latencies("all appends", acknowledged.chain(unacknowledged)),
            unknown: sums.writes.unknown,
            failed: sums.writes.rejected,
            redelivered: sums.writes.redelivered,
            events: (0..spec.events.len()).map(event).collect(),
            throughput: spec
                .writers_at_once
                .iter()
                .map(|writers| (*writers, throughput(runs, *writers)))
                .collect(),
            sync_mean_ms: spec.sync.mean_ms(),
            disk_busy: sums.syncs_per_second * spec.sync.mean_ms() / 1000.0,
            curve: curve(runs),
            ..sums
        }
    }
}

fn throughput(runs: &[Measured], writers: usize) -> Throughput {
    let median = |field: fn(&Throughput) -> f64| {
        Spread::of("", runs.iter().filter_map(|run| run.throughput.get(&writers)).map(field)).p50_ms
    };
    Throughput {
        per_second: median(|result| result.per_second),
        p50: median(|result| result.p50),
        p99: median(|result| result.p99),
        per_sync: median(|result| result.per_sync),
    }
}

fn curve(runs: &[Measured]) -> Vec<(f64, f64, f64)> {
    let steps = runs.iter().map(|run| run.curve.len()).max().unwrap_or(0);
    let point = |step: usize| {
        let mut counts: Vec<u32> = runs.iter().filter_map(|run| run.curve.get(step)).copied().collect();
        counts.sort_unstable();
        let rate = |part| f64::from(percentile(&counts, part)) * 1000.0 / CURVE_STEP.as_millis() as f64;
        (rate(0.0), rate(0.5), rate(1.0))
    };
    (0..steps).map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{example::Example, spec};

    #[test]
    fn runs_are_merged() {
        let spec = &spec::read(Example::ThreeZones.text()).unwrap()[0];
        let run = |ms: f64, lost: u64| {
            let mut run = Measured {
                writes: Writes { acknowledged: 100, lost, redelivered: 2, ..Writes::default() },
                waits: BTreeMap::from([(5, vec![1, 2, 3])]),
                curve: vec![ms as u32],
                ..Measured::default()
            };
            run.gaps.affected.push((0, Gap { ms, open: lost > 0 }));
            run
        };
        let figures = Figures::of(spec, &[run(300.0, 0), run(500.0, 3)]);
        let first = &figures.gaps[0].affected;
        assert_eq!((first.p50_ms, first.p99_ms, first.unrecovered), (300.0, 500.0, 1));
        assert_eq!(figures.gaps[1].affected.count, 0);
        assert_eq!((figures.writes.acknowledged, figures.writes.lost, figures.runs_with_loss), (200, 3, 1));
        assert_eq!(figures.redelivered, 4);
        assert_eq!(figures.waits[&5], [2, 4, 6]);
        assert_eq!(figures.curve, [(3000.0, 3000.0, 5000.0)]);
    }
}
