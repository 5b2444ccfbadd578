//! Decides which command meets which fault.
//!
//! Each command name has its own sequence of choices, so a seed repeats them however the clients' commands interleave. A
//! sequence starts with every kind of fault within a few commands, so that a short test meets them, and then slows down.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use weir_env::time::Instant;

/// The commands that add, deliver and finish jobs.
const JOB_COMMANDS: [&str; 7] = ["xadd", "xsubmit", "xreadgroup", "xtake", "xack", "xackdel", "xsettle"];
/// Which job meets the first fault of such a command.
const FIRST_JOB: RangeInclusive<usize> = 1..=2;
/// Which write meets the first fault of another command. One that only sets a test up mostly meets none.
const FIRST_OTHER: RangeInclusive<usize> = 3..=6;
/// The commands from one fault to the next in the first round. A retry never meets the next fault.
const FIRST_GAPS: RangeInclusive<usize> = 3..=6;
/// The same in later rounds, counted after [`QUIET`].
const LATER_GAPS: RangeInclusive<usize> = 5..=40;
const QUIET: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fault {
    LostReply,
    LateReply,
    Failover,
    FrozenNode,
    RepeatedDelivery,
    LostAcknowledgement,
}

impl Fault {
    pub(super) fn name(self) -> &'static str {
        match self {
            Fault::LostReply => "lost reply",
            Fault::LateReply => "late reply",
            Fault::Failover => "failover",
            Fault::FrozenNode => "frozen node",
            Fault::RepeatedDelivery => "repeated delivery",
            Fault::LostAcknowledgement => "lost acknowledgement",
        }
    }

    fn durations_ms(self) -> RangeInclusive<u64> {
        match self {
            Fault::LateReply => 100..=1200,
            Fault::Failover | Fault::FrozenNode => 700..=1500,
            // The time in which another consumer can take the job.
            Fault::RepeatedDelivery => 200..=200,
            // The time in which the replies to the rest of a pipeline arrive, to be lost too.
            Fault::LostReply | Fault::LostAcknowledgement => 20..=20,
        }
    }
}

/// Where a fault strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Point {
    /// The reply to a write that has taken effect.
    Reply(&'static str),
    /// A request that finishes jobs.
    Acknowledgement(&'static str),
}

impl Point {
    /// The faults of one round. The first one exposes the most mistakes.
    fn faults(self) -> &'static [Fault] {
        match self {
            Point::Reply(_) => {
                &[Fault::LostReply, Fault::Failover, Fault::FrozenNode, Fault::LateReply, Fault::LostReply]
            }
            Point::Acknowledgement("xsettle") => &[Fault::RepeatedDelivery; 2],
            // Unlike a receipt, the entry's ID stays valid. So a single consumer gets it again only if the request is lost.
            Point::Acknowledgement(_) => &[Fault::LostAcknowledgement, Fault::RepeatedDelivery],
        }
    }
}

pub(super) struct Schedule {
    seed: u64,
    sequences: BTreeMap<Point, Sequence>,
    /// A fault that could not strike yet.
    pub(super) postponed: Option<(Fault, Duration)>,
}

struct Sequence {
    rng: StdRng,
    /// The faults that are left in this round, last first.
    round: Vec<Fault>,
    drawn: usize,
    /// The commands until the next fault.
    gap: usize,
    /// When the first command after the last fault came.
    resumed_at: Option<Instant>,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Schedule {
        Schedule { seed, sequences: BTreeMap::new(), postponed: None }
    }

    /// Counts a command that affects this many jobs or keys. Returns its fault, if any, and that fault's duration.
    pub(super) fn next(&mut self, point: Point, effects: usize, now: Instant) -> Option<(Fault, Duration)> {
        let sequence = self.sequences.entry(point).or_insert_with(|| Sequence::new(self.seed, point));
        let (faults, resumed_at) = (point.faults(), *sequence.resumed_at.get_or_insert(now));
        if sequence.drawn >= faults.len() && now < resumed_at + QUIET {
            return None;
        }
        sequence.gap = sequence.gap.saturating_sub(if sequence.drawn == 0 { effects } else { 1 });
        if sequence.gap > 0 {
            return None;
        }
        if sequence.round.is_empty() {
            sequence.round = faults.to_vec();
            sequence.round[1..].shuffle(&mut sequence.rng);
            sequence.round.reverse();
        }
        let fault = sequence.round.pop()?;
        sequence.drawn += 1;
        sequence.gap =
            sequence.rng.random_range(if sequence.drawn < faults.len() { FIRST_GAPS } else { LATER_GAPS });
        sequence.resumed_at = None;
        Some((fault, Duration::from_millis(sequence.rng.random_range(fault.durations_ms()))))
    }
}

impl Sequence {
    fn new(seed: u64, point: Point) -> Sequence {
        let mut rng = StdRng::from_seed(Sha256::digest(format!("{seed} {point:?}")).into());
        let (Point::Reply(name) | Point::Acknowledgement(name)) = point;
        let gap = rng.random_range(if JOB_COMMANDS.contains(&name) { FIRST_JOB } else { FIRST_OTHER });
        Sequence { rng, round: Vec::new(), drawn: 0, gap, resumed_at: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The faults of 1,000 XADDs that are `pause` apart, with their positions.
    fn faults(seed: u64, pause: Duration, has_other_commands: bool) -> Vec<(u32, (Fault, Duration))> {
        let (mut schedule, start) = (Schedule::new(seed), Instant::now());
        let fault = |at| {
            if has_other_commands {
                schedule.next(Point::Reply("set"), 1, start + pause * at);
            }
            Some((at, schedule.next(Point::Reply("xadd"), 1, start + pause * at)?))
        };
        (0..1000).filter_map(fault).collect()
    }

    #[test]
    fn a_short_test_meets_every_fault_and_no_retry_meets_one() {
        for seed in 0..100 {
            let met = faults(seed, Duration::ZERO, false);
            assert!(met[0].0 < 2 && met[0].1.0 == Fault::LostReply);
            assert!(met.len() == 5 && met[4].0 < 26 && met.windows(2).all(|pair| pair[1].0 > pair[0].0 + 1));
            assert!(
                Point::Reply("xadd")
                    .faults()
                    .iter()
                    .all(|fault| met.iter().any(|(_, (other, _))| other == fault))
            );
        }
    }

    #[test]
    fn a_seed_repeats_its_choices_whatever_the_other_commands() {
        let pause = Duration::from_millis(10);
        assert!(faults(1, pause, false).len() > 10);
        assert_eq!(faults(1, pause, false), faults(1, pause, true));
        assert_ne!(faults(1, pause, false), faults(2, pause, false));
    }
}
