//! What Weir wants to reach beside its peers. Only ratios within one run count: machines differ.

use crate::kind::Kind;
use crate::load::{Load, Measured, work::Work};
use crate::report::rounds::Rounds;
use crate::report::verdict::{Bound, Verdict};

/// What is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Figure {
    PerSecond,
    P50,
    P99,
    CpuEach,
    DiskBytesEach,
}

impl Figure {
    fn name(self) -> &'static str {
        match self {
            Figure::PerSecond => "per second",
            Figure::P50 => "p50",
            Figure::P99 => "p99",
            Figure::CpuEach => "CPU each",
            Figure::DiskBytesEach => "disk bytes each",
        }
    }

    fn of(self, measured: &Measured) -> f64 {
        match self {
            Figure::PerSecond => measured.per_second(),
            Figure::P50 => measured.quantile_ms(0.5),
            Figure::P99 => measured.quantile_ms(0.99),
            Figure::CpuEach => measured.cpu_us(),
            Figure::DiskBytesEach => measured.disk_bytes_each(),
        }
    }

    /// More is better of rates, less of costs.
    fn is_rate(self) -> bool {
        self == Figure::PerSecond
    }

    /// Weir's figure over the peer's; `None` if the peer was not measured.
    pub(crate) fn verdict(
        self,
        what: String,
        rounds: &Rounds<Measured>,
        peer: Kind,
        bound: impl Into<Option<f64>>,
    ) -> Option<Verdict> {
        let bound =
            bound.into().map_or(Bound::None, if self.is_rate() { Bound::AtLeast } else { Bound::AtMost });
        let ratios = rounds.over(peer, |measured| self.of(measured))?;
        Some(Verdict::of_ratios(what, peer.name(), self.name(), bound, ratios))
    }
}

/// Weir's figure over that of a peer under the same load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub(crate) work: Work,
    pub(crate) load: Load,
    pub(crate) peer: Kind,
    pub(crate) figure: Figure,
    /// At least for a rate, at most for a cost.
    pub(crate) bound: Option<f64>,
}

const fn clients(connections: usize) -> Load {
    Load { connections, pipeline: 1 }
}

const PIPELINED: Load = Load { connections: 50, pipeline: 16 };

const fn append(load: Load, peer: Kind, figure: Figure, bound: f64) -> Target {
    Target { work: Work::Append, load, peer, figure, bound: Some(bound) }
}

/// This ratio is only reported.
const fn over_ideal(load: Load, figure: Figure) -> Target {
    Target { work: Work::Append, load, peer: Ideal, figure, bound: None }
}

const fn read(work: Work, peer: Kind, bound: f64) -> Target {
    Target { work, load: clients(50), peer, figure: Figure::PerSecond, bound: Some(bound) }
}

use Figure::{CpuEach, DiskBytesEach, P50, PerSecond};
use Kind::{
    Ideal, NatsAlways, NatsBatches, NatsDefault, RedisAlways, RedisMemory, RedisReplica, ValkeyCluster,
    ValkeyReplicas, WeirOneShard,
};

/// The append targets of `--only headline`. Its other targets are in the modules that measure them.
const HEADLINE: [Target; 15] = [
    over_ideal(clients(1), P50),
    append(clients(50), ValkeyReplicas, PerSecond, 1.0),
    over_ideal(clients(50), PerSecond),
    append(clients(50), NatsAlways, PerSecond, 3.0),
    append(clients(50), WeirOneShard, PerSecond, 0.85),
    append(clients(50), RedisAlways, CpuEach, 3.0),
    append(clients(200), ValkeyReplicas, PerSecond, 1.0),
    over_ideal(clients(200), PerSecond),
    append(clients(200), NatsAlways, PerSecond, 3.0),
    append(clients(200), WeirOneShard, PerSecond, 0.85),
    append(PIPELINED, ValkeyReplicas, PerSecond, 1.0),
    over_ideal(PIPELINED, PerSecond),
    append(PIPELINED, NatsAlways, PerSecond, 3.0),
    append(PIPELINED, NatsBatches, PerSecond, 3.0),
    append(PIPELINED, WeirOneShard, PerSecond, 0.85),
];

const OTHERS: [Target; 18] = [
    append(clients(50), RedisAlways, PerSecond, 0.6),
    append(clients(50), RedisReplica, PerSecond, 1.3),
    append(clients(50), NatsDefault, PerSecond, 1.3),
    append(clients(200), Ideal, DiskBytesEach, 1.3),
    append(clients(200), RedisAlways, PerSecond, 0.8),
    append(clients(200), RedisReplica, PerSecond, 1.7),
    append(clients(200), NatsDefault, PerSecond, 1.8),
    append(PIPELINED, RedisAlways, PerSecond, 1.0),
    append(PIPELINED, RedisReplica, PerSecond, 5.0),
    append(PIPELINED, ValkeyCluster, PerSecond, 1.3),
    read(Work::ReadGroup(100), RedisMemory, 1.3),
    read(Work::ReadGroupAck(100), RedisAlways, 2.0),
    read(Work::ReadGroup(1), RedisAlways, 0.6),
    read(Work::Ack, RedisAlways, 0.6),
    read(Work::Range(100), RedisAlways, 1.0),
    read(Work::Range(100), ValkeyCluster, 1.0),
    read(Work::Read(100), RedisAlways, 1.0),
    read(Work::Read(100), ValkeyCluster, 1.0),
];

/// The targets of one kind of work under one load.
pub(crate) fn of(work: Work, load: Load, headline_only: bool) -> impl Iterator<Item = Target> {
    let others = OTHERS.into_iter().filter(move |_| !headline_only);
    HEADLINE.into_iter().chain(others).filter(move |target| target.work == work && target.load == load)
}

/// Who is measured beside Weir: those of the targets, and the reference where there are none.
pub(crate) fn peers(work: Work, load: Load, headline_only: bool) -> Vec<Kind> {
    let mut kinds = Vec::new();
    for target in of(work, load, headline_only) {
        if !target.peer.is_weir() && !kinds.contains(&target.peer) {
            kinds.push(target.peer);
        }
    }
    if !kinds.contains(&Kind::RedisAlways) && work == Work::Append && !headline_only {
        kinds.push(Kind::RedisAlways);
    }
    kinds
}

/// All that is measured beside appends.
pub(crate) fn reads() -> Vec<(Work, Load)> {
    let mut all = Vec::new();
    for target in OTHERS.iter().filter(|target| target.work != Work::Append) {
        if !all.contains(&(target.work, target.load)) {
            all.push((target.work, target.load));
        }
    }
    all
}

impl Target {
    /// `None` if the peer was not measured.
    pub(crate) fn verdict(self, rounds: &Rounds<Measured>) -> Option<Verdict> {
        let what = format!("{}, {}", self.work.name(), self.load.name());
        self.figure.verdict(what, rounds, self.peer, self.bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn rounds(answered: [u64; 3]) -> Vec<Measured> {
        let nothing = || Measured::nothing(Duration::from_secs(1)).unwrap();
        answered.map(|answered| Measured { answered, all: answered, cpu_seconds: 1.0, ..nothing() }).into()
    }

    fn three_systems() -> Rounds<Measured> {
        Rounds(vec![
            (Kind::Weir, rounds([50, 120, 90])),
            (WeirOneShard, rounds([100, 200, 100])),
            (RedisAlways, rounds([100, 200, 100])),
        ])
    }

    #[test]
    fn a_rate_has_to_be_high_and_a_cost_low() {
        let rate = append(clients(50), RedisAlways, PerSecond, 0.6).verdict(&three_systems()).unwrap();
        let first = &rate.outcome;
        assert_eq!((first.median, first.low, first.high, first.met), (0.6, 0.5, 0.9, Some(true)));
        let cost = append(clients(50), RedisAlways, CpuEach, 1.5).verdict(&three_systems()).unwrap();
        assert_eq!(cost.outcome.met, Some(false), "1/120 s per operation over 1/200 s");
        assert_eq!(cost.one_shard.map(|second| (second.median, second.met)), Some((1.0, Some(true))));
    }

    #[test]
    fn the_median_does_not_favor_the_better_round() {
        assert_eq!(crate::report::median(vec![1.0, 0.5]), 0.75);
        assert!(crate::report::median(vec![0.7, 0.9, f64::NAN]).is_nan());
    }

    #[test]
    fn one_shard_is_not_compared_with_itself_or_an_absent_peer() {
        let verdict = append(clients(50), WeirOneShard, PerSecond, 0.85).verdict(&three_systems()).unwrap();
        assert_eq!((verdict.outcome.median, verdict.outcome.met), (0.6, Some(false)));
        assert!(verdict.one_shard.is_none());
        assert!(append(clients(50), Ideal, PerSecond, 0.75).verdict(&three_systems()).is_none());
    }

    #[test]
    fn the_headline_needs_fewer_peers() {
        assert_eq!(peers(Work::Append, PIPELINED, true), [ValkeyReplicas, Ideal, NatsAlways, NatsBatches]);
        assert!(peers(Work::Append, PIPELINED, false).contains(&RedisReplica));
    }
}
