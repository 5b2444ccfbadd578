//! Finds the gaps between a probe's acknowledged writes, and attributes them to faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use weir_metrics::percentile;

use super::{faults::Injection, millis};
use crate::report::load::ledger::Probe;

/// A gap that begins up to this long after a fault has ended still counts for it.
const AFTERMATH: Duration = Duration::from_secs(5);

/// An interval in which a shard acknowledged no write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) ms: f64,
    /// The shard had not recovered when the run ended, so `ms` is a lower bound.
    pub(crate) open: bool,
}

/// The longest gap of each shard during each fault.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Gaps {
    /// Of shards that lost their leader or their majority, with the fault's index.
    pub(crate) affected: Vec<(usize, Gap)>,
    /// Of the other shards, unless a concurrent fault explains the gap.
    pub(crate) others: Vec<(usize, Gap)>,
    /// The same two lists with each gap once, even if it belongs to several faults.
    pub(crate) affected_once: Vec<Gap>,
    pub(crate) others_once: Vec<Gap>,
    /// The longest gap of any shard, with or without a fault.
    pub(crate) longest: Gap,
}

/// A gap of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    length: Duration,
    start: Duration,
    probe: usize,
    open: bool,
}

impl Interval {
    fn gap(self) -> Gap {
        Gap { ms: millis(self.length), open: self.open }
    }
}

/// The probes of a run whose load ended at `load_end`, and which watched them until `end`.
pub(super) struct Observation<'a> {
    pub(super) probes: &'a [Probe],
    pub(super) load_end: Duration,
    pub(super) end: Duration,
}

impl Observation<'_> {
    pub(super) fn gaps(&self, injections: &[Injection]) -> Gaps {
        let (mut affected, mut others) = (Vec::new(), Vec::new());
        for injection in injections {
            let until = injection.until.unwrap_or(self.end);
            // The aftermath ends when another fault begins.
            let later =
                injections.iter().map(|other| other.at).filter(|at| *at >= until && *at > injection.at);
            let window = injection.at..later.fold(until + AFTERMATH, Duration::min);
            let mut by_shard: BTreeMap<u32, Interval> = BTreeMap::new();
            for (probe, shard) in injection.probe_shards.iter().enumerate() {
                if let Some(interval) = self.longest_in(probe, &window) {
                    by_shard
                        .entry(*shard)
                        .and_modify(|known| *known = interval.max(*known))
                        .or_insert(interval);
                }
            }
            for (shard, interval) in by_shard {
                let list = if injection.affected.contains(&shard) { &mut affected } else { &mut others };
                list.push((injection.fault, interval));
            }
        }
        let distinct = |list: &[(usize, Interval)]| list.iter().map(|pair| pair.1).collect::<BTreeSet<_>>();
        let explained = distinct(&affected);
        others.retain(|(_, interval)| !explained.contains(interval));
        let by_fault = |list: &[(usize, Interval)]| list.iter().map(|(fault, i)| (*fault, i.gap())).collect();
        Gaps {
            affected: by_fault(&affected),
            others: by_fault(&others),
            affected_once: explained.into_iter().map(Interval::gap).collect(),
            others_once: distinct(&others).into_iter().map(Interval::gap).collect(),
            longest: self.longest(&(Duration::ZERO..Duration::MAX)),
        }
    }

    /// The longest gap of any probe in `window`.
    pub(super) fn longest(&self, window: &Range<Duration>) -> Gap {
        let intervals = (0..self.probes.len()).filter_map(|probe| self.longest_in(probe, window));
        intervals.max().map(Interval::gap).unwrap_or_default()
    }

    /// The longest gap that overlaps `window`, at its full length.
    fn longest_in(&self, probe: usize, window: &Range<Duration>) -> Option<Interval> {
        let Probe { since, acks, .. } = &self.probes[probe];
        let acks = acks.iter().copied().filter(|at| at > since && *at <= self.end);
        let (mut longest, mut start) = (None::<Interval>, *since);
        let usual = usual_gap(&self.probes[probe]);
        for (end, last) in acks.map(|at| (at, false)).chain([(self.end, true)]) {
            if start >= window.end {
                break;
            }
            let open = last && !self.probes[probe].succeeded_after(self.load_end);
            let interval = Interval { length: end.saturating_sub(start), start, probe, open };
            // There is always a gap in progress when the window ends. If it was ordinary until then, whatever
            // prolongs it has another cause.
            let ordinary = longest.is_some() && window.end - start <= 2 * usual;
            if end > window.start && !(end > window.end && ordinary) {
                longest = longest.max(Some(interval));
            }
            start = end;
        }
        longest
    }
}

/// The 90th percentile of a probe's gaps, which reflects its latency without faults.
fn usual_gap(probe: &Probe) -> Duration {
    let mut lengths: Vec<Duration> = probe.acks.windows(2).map(|pair| pair[1] - pair[0]).collect();
    lengths.sort_unstable();
    percentile(&lengths, 0.9)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A probe that succeeds every 10 ms for 20 s, except in `outages`.
    fn probe(outages: &[(u64, u64)]) -> Probe {
        let serving = |at: &u64| !outages.iter().any(|(from, to)| from < at && at < to);
        let mut probe = Probe::default();
        for at in (0..=20_000).step_by(10).filter(serving) {
            probe.acknowledge(ms(at), ms(at));
        }
        probe
    }

    /// `faults` are start, end and affected shards. Each probe has its own shard.
    fn gaps(probes: &[Probe], faults: &[(u64, Option<u64>, &[u32])]) -> Gaps {
        let injection = |(fault, (at, until, affected)): (usize, &(u64, Option<u64>, &[u32]))| Injection {
            fault,
            at: ms(*at),
            until: until.map(ms),
            affected: affected.iter().copied().collect(),
            probe_shards: (0..probes.len() as u32).collect(),
            ..Injection::default()
        };
        let injections: Vec<_> = faults.iter().enumerate().map(injection).collect();
        Observation { probes, load_end: ms(15_000), end: ms(20_000) }.gaps(&injections)
    }

    fn lengths(gaps: &[(usize, Gap)]) -> Vec<(usize, f64)> {
        gaps.iter().map(|(fault, gap)| (*fault, gap.ms)).collect()
    }

    #[test]
    fn simultaneous_faults_each_get_the_whole_gap_and_the_total_counts_it_once() {
        let fault = (3000, Some(5000), &[0][..]);
        let gaps = gaps(&[probe(&[(3000, 5600)])], &[fault, fault, fault]);
        assert_eq!(lengths(&gaps.affected), [(0, 2600.0), (1, 2600.0), (2, 2600.0)]);
        assert_eq!(gaps.affected_once.len(), 1);
    }

    #[test]
    fn a_gap_keeps_its_length_when_it_reaches_into_another_fault() {
        let gaps = gaps(&[probe(&[(3000, 9000)])], &[(3000, Some(3100), &[0]), (3200, Some(8000), &[0])]);
        assert_eq!(lengths(&gaps.affected), [(0, 6000.0), (1, 6000.0)]);
    }

    #[test]
    fn the_gap_of_a_later_fault_does_not_count_for_an_earlier_one() {
        let probes = [probe(&[(3000, 3400), (6000, 8000)]), probe(&[(6000, 8000)])];
        let gaps = gaps(&probes, &[(3000, Some(5000), &[0]), (6005, Some(7000), &[0, 1])]);
        assert_eq!(lengths(&gaps.affected), [(0, 400.0), (1, 2000.0), (1, 2000.0)]);
        assert_eq!(lengths(&gaps.others), [(0, 10.0)]);
    }

    #[test]
    fn a_concurrent_fault_explains_the_gap_of_an_untouched_shard() {
        let probes = [probe(&[(3000, 3400)]), probe(&[(4000, 4300)])];
        let gaps = gaps(&probes, &[(3000, Some(9000), &[0]), (4000, Some(4100), &[1])]);
        assert_eq!(lengths(&gaps.affected), [(0, 400.0), (1, 300.0)]);
        assert_eq!(lengths(&gaps.others), [(1, 10.0)]);
    }

    #[test]
    fn a_gap_is_open_only_if_the_shard_never_recovers() {
        let longest = |outage| gaps(&[probe(&[outage])], &[(14_000, None, &[0])]).longest;
        assert_eq!(longest((14_000, 16_000)), Gap { ms: 2000.0, open: false });
        assert_eq!(longest((14_000, 99_000)), Gap { ms: 6000.0, open: true });
    }

    #[test]
    fn a_reply_that_was_in_flight_when_the_load_ended_is_no_recovery() {
        let mut probe = probe(&[(15_000, 99_000)]);
        probe.acknowledge(ms(14_990), ms(15_020));
        assert_eq!(gaps(&[probe], &[(15_000, None, &[0])]).longest, Gap { ms: 4980.0, open: true });
    }
}
