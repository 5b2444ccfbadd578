//! Decides which command meets which fault.
//!
//! The first job that is added to a stream, delivered to a group or acknowledged meets the fault that exposes the most mistakes.
//!
//! Beyond that, each command name has its own sequence of choices, so a seed repeats them however the clients' commands
//! interleave. A sequence opens with every kind of fault within a few commands, so that a short test meets them. After that,
//! all sequences share quiet periods between their faults. A flush starts the next test, and so everything again,
//! unless it is the client's reaction to a fault.

use super::requests::StreamUse;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use weir_env::time::Instant;
use weir_stream::Database;

/// So many first jobs in a row meet a fault, and then one in each [`FIRST_JOB_EVERY`].
const FIRST_JOBS_BURST: u32 = 32;
const FIRST_JOB_EVERY: Duration = Duration::from_millis(200);
/// The most uses of streams that are remembered. Further ones get no fault for their first job.
const USES_MAX: usize = 100_000;
/// The commands from one fault to the next in the opening round. One that only sets a test up mostly meets none.
const FIRST_GAPS: RangeInclusive<usize> = 3..=6;
/// The same in later rounds, counted outside the quiet periods.
const LATER_GAPS: RangeInclusive<usize> = 5..=40;
/// The unit of the quiet periods, which last 1, 2, 1, 4, 1, 2, 1, 8 and so on. So faults stay frequent, and work that starts
/// over after each of them still finishes.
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
            // The longest wait for the replies to the rest of a pipeline.
            Fault::LostReply | Fault::LostAcknowledgement => 300..=300,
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
            Point::Reply(_) => &[Fault::LostReply, Fault::Failover, Fault::FrozenNode, Fault::LateReply],
            Point::Acknowledgement("xsettle") => &[Fault::RepeatedDelivery; 2],
            // Unlike a receipt, the entry's ID stays valid. So a single consumer gets it again only if the request is lost.
            Point::Acknowledgement(_) => &[Fault::LostAcknowledgement, Fault::RepeatedDelivery],
        }
    }
}

pub(super) struct Schedule {
    seed: u64,
    flushes: u64,
    sequences: BTreeMap<Point, Sequence>,
    /// A fault that could not strike yet.
    postponed: Option<(Fault, Duration)>,
    /// The last command whose connection a fault has broken, until a command of that name succeeds.
    interrupted: Option<&'static str>,
    /// The quiet periods since the last flush.
    quiet_periods: u32,
    /// When the first command after the last fault came, which begins a quiet period.
    resumed_at: Option<Instant>,
    /// The uses whose first job has met its fault.
    struck: BTreeSet<StreamUse>,
    /// When the faults of first jobs so far are paid off.
    first_jobs_due: Option<Instant>,
}

struct Sequence {
    rng: StdRng,
    /// The faults that are left in this round, last first.
    round: Vec<Fault>,
    drawn: usize,
    /// The commands until the next fault.
    gap: usize,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Schedule {
        let (sequences, postponed, resumed_at, struck, first_jobs_due) = Default::default();
        Schedule {
            seed,
            flushes: 0,
            sequences,
            postponed,
            interrupted: None,
            quiet_periods: 1,
            resumed_at,
            struck,
            first_jobs_due,
        }
    }

    /// Starts new sequences after a flush of this database, or of all. Work that starts over after a fault keeps the old ones,
    /// or it would meet their first fault for ever.
    pub(super) fn note_flush(&mut self, database: Option<Database>) {
        if self.interrupted.take().is_some() {
            return;
        }
        let mut struck = std::mem::take(&mut self.struck);
        struck.retain(|stream| database.is_some_and(|flushed| flushed != stream.database));
        let (flushes, postponed) = (self.flushes + 1, self.postponed);
        *self = Schedule { flushes, postponed, struck, ..Schedule::new(self.seed) };
    }

    pub(super) fn note_interrupted(&mut self, command: &'static str) {
        self.interrupted = Some(command);
    }

    pub(super) fn note_succeeded(&mut self, command: &'static str) {
        self.interrupted.take_if(|interrupted| *interrupted == command);
    }

    /// Makes the next write meet this fault.
    pub(super) fn postpone(&mut self, fault: Fault, duration: Duration) {
        self.postponed = Some((fault, duration));
    }

    /// Returns the fault of a first job, and its duration. It is repeated until [`Schedule::note_struck`] is called.
    pub(super) fn first_job(
        &mut self,
        point: Point,
        stream: &StreamUse,
        now: Instant,
    ) -> Option<(Fault, Duration)> {
        let due = self.first_jobs_due.map_or(now, |due| due.max(now));
        if self.struck.contains(stream)
            || self.struck.len() >= USES_MAX
            || due >= now + FIRST_JOB_EVERY * FIRST_JOBS_BURST
        {
            return None;
        }
        self.first_jobs_due = Some(due + FIRST_JOB_EVERY);
        let fault = point.faults()[0];
        Some((fault, Duration::from_millis(*fault.durations_ms().end())))
    }

    pub(super) fn note_struck(&mut self, stream: StreamUse) {
        if self.struck.len() < USES_MAX {
            self.struck.insert(stream);
        }
    }

    /// Counts a command. Returns its fault, if any, and that fault's duration.
    pub(super) fn next(&mut self, point: Point, now: Instant) -> Option<(Fault, Duration)> {
        let is_quiet =
            now < *self.resumed_at.get_or_insert(now) + QUIET * (1 << self.quiet_periods.trailing_zeros());
        let sequence = self.sequences.entry(point).or_insert_with(|| {
            let mut rng =
                StdRng::from_seed(Sha256::digest(format!("{} {} {point:?}", self.seed, self.flushes)).into());
            Sequence { gap: rng.random_range(FIRST_GAPS), rng, round: Vec::new(), drawn: 0 }
        });
        let is_opening = sequence.drawn < point.faults().len();
        let Some(chosen) = (is_opening || !is_quiet).then(|| sequence.next(point)).flatten() else {
            return self.postponed.take_if(|_| matches!(point, Point::Reply(_)));
        };
        self.quiet_periods += u32::from(!is_opening);
        self.resumed_at = None;
        Some(chosen)
    }
}

impl Sequence {
    fn next(&mut self, point: Point) -> Option<(Fault, Duration)> {
        self.gap -= 1;
        if self.gap > 0 {
            return None;
        }
        if self.round.is_empty() {
            self.round = point.faults().to_vec();
            self.round[1..].shuffle(&mut self.rng);
            self.round.reverse();
        }
        let fault = self.round.pop()?;
        self.drawn += 1;
        self.gap =
            self.rng.random_range(if self.drawn < point.faults().len() { FIRST_GAPS } else { LATER_GAPS });
        Some((fault, Duration::from_millis(self.rng.random_range(fault.durations_ms()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const XADD: Point = Point::Reply("xadd");

    /// The faults of 3,000 rounds of the commands, which are `pause` apart. Each has its round and its command.
    fn faults(schedule: &mut Schedule, points: &[Point], pause: Duration) -> Vec<(u32, Point, Fault)> {
        let start = Instant::now();
        let commands = (0..3000).flat_map(|round| points.iter().map(move |point| (round, *point)));
        commands
            .filter_map(|(round, point)| Some((round, point, schedule.next(point, start + pause * round)?.0)))
            .collect()
    }

    #[test]
    fn each_short_test_meets_every_fault() {
        let mut schedule = Schedule::new(1);
        for _ in 0..100 {
            let met = faults(&mut schedule, &[XADD], Duration::ZERO);
            assert!(met[0].2 == Fault::LostReply && met.len() == 4 && met[3].0 < 24);
            assert!(XADD.faults().iter().all(|fault| met.iter().any(|(.., other)| other == fault)));
            schedule.note_flush(None);
        }
    }

    #[test]
    fn work_that_starts_over_with_a_flush_finishes() {
        let (mut schedule, now) = (Schedule::new(1), Instant::now());
        let finishes = |_: &u32| {
            schedule.note_flush(None);
            let has_failed = (0..10).any(|_| schedule.next(XADD, now).is_some());
            schedule.note_interrupted("xadd");
            !has_failed
        };
        assert!((0..10).find(finishes).is_some());
    }

    #[test]
    fn the_first_job_of_each_stream_loses_its_reply_up_to_a_rate() {
        let (mut schedule, now) = (Schedule::new(1), Instant::now());
        let mut strikes = |command: String, now| {
            let stream = super::super::requests::tests::operation(&command).unwrap().stream_use().unwrap();
            let fault = schedule.first_job(XADD, &stream, now).map(|(fault, _)| fault);
            fault.inspect(|_| schedule.note_struck(stream)) == Some(Fault::LostReply)
        };
        let commands = [
            "XADD s IDMP p 1 * f v",
            "XADD s IDMP p 2 * f v",
            "MULTI, INCR n, XADD s * f v, EXEC",
            "XADD s * f v",
        ];
        assert_eq!(commands.map(|command| strikes(command.to_owned(), now)), [true, false, true, false]);
        assert_eq!((0..100).filter(|number| strikes(format!("XADD s{number} * f v"), now)).count(), 30);
        assert!(strikes("XADD later * f v".to_owned(), now + FIRST_JOB_EVERY));
    }

    #[test]
    fn long_work_gets_its_time_however_many_commands_it_has() {
        let points = ["set", "hset", "sadd", "zadd"].map(Point::Reply);
        let met = faults(&mut Schedule::new(1), &points, Duration::from_millis(10));
        assert!(met.len() > 25 && met.windows(2).any(|pair| pair[1].0 - pair[0].0 >= 400), "{met:?}");
    }

    #[test]
    fn a_seed_repeats_the_choices_of_a_command_whatever_the_others() {
        let choices = |seed, points: &[Point]| {
            let met = faults(&mut Schedule::new(seed), points, Duration::from_secs(1));
            Vec::from_iter(
                met.into_iter().filter(|(_, point, _)| *point == XADD).map(|(.., fault)| fault).take(20),
            )
        };
        assert_eq!(choices(1, &[XADD]), choices(1, &[Point::Reply("set"), XADD]));
        assert_ne!(choices(1, &[XADD]), choices(2, &[XADD]));
    }
}
