//! Closed-loop rounds of reading and acknowledging, and the comparison of two systems in alternating rounds.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;

use crate::load::Load;
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::usage::ThreadTimes;

/// One connection of a round.
pub(crate) trait Consumer {
    /// Acknowledges the previous batch and requests exactly `count` more entries in one write, and then waits for the
    /// confirmation and the entries.
    async fn exchange(&mut self, count: usize) -> Result<()>;
}

/// The limits of a round.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) load: Load,
    pub(crate) duration: Duration,
    pub(crate) streams: usize,
    /// Entries per stream.
    pub(crate) length: usize,
}

pub(crate) struct Round {
    /// Entries that were read and acknowledged, by stream.
    pub(crate) entries: Vec<usize>,
    seconds: f64,
    server_cpu_seconds: f64,
    generator_cpu_seconds: f64,
}

impl Round {
    /// Runs until the time is over or one stream is used up. Consumer `n` reads stream `n % streams`.
    pub(crate) async fn run(consumers: &mut [impl Consumer], limits: Limits, pids: &[u32]) -> Result<Round> {
        let (requested, used_up) = (vec![Cell::new(0); limits.streams], Cell::new(false));
        let own = [std::process::id()];
        let (servers, generator, began) = (ThreadTimes::of(pids)?, ThreadTimes::of(&own)?, Instant::now());
        let loops = consumers.iter_mut().enumerate().map(async |(n, consumer)| {
            let requested = &requested[n % limits.streams];
            while !used_up.get() && began.elapsed() < limits.duration {
                let count = limits.load.pipeline.min(limits.length - requested.get());
                requested.set(requested.get() + count);
                used_up.set(requested.get() == limits.length);
                consumer.exchange(count).await?;
            }
            consumer.exchange(0).await
        });
        try_join_all(loops).await?;
        Ok(Round {
            seconds: began.elapsed().as_secs_f64(),
            server_cpu_seconds: ThreadTimes::of(pids)?.seconds_since(&servers),
            generator_cpu_seconds: ThreadTimes::of(&own)?.seconds_since(&generator),
            entries: requested.into_iter().map(Cell::into_inner).collect(),
        })
    }

    fn total(&self) -> f64 {
        self.entries.iter().sum::<usize>() as f64
    }

    fn per_second(&self) -> f64 {
        self.total() / self.seconds
    }

    fn server_micros_per_entry(&self) -> f64 {
        1e6 * self.server_cpu_seconds / self.total()
    }
}

/// Two systems, and the least ratio of the first one's throughput to the second one's.
pub(crate) struct Comparison {
    pub(crate) part: &'static str,
    pub(crate) names: [&'static str; 2],
    pub(crate) ratio_min: f64,
    pub(crate) pairs: usize,
}

impl Comparison {
    /// Runs pairs of rounds in the order AB, BA, AB, after one pair as a warm-up. `round` gets the system's index.
    pub(crate) async fn run(
        &self,
        load: Load,
        figures: &mut Figures,
        round: impl AsyncFn(usize) -> Result<Round>,
    ) -> Result<()> {
        let Comparison { part, names: [first, second], ratio_min, pairs } = *self;
        let what = format!("{part}, {}x{}", load.connections, load.pipeline);
        let mut rounds = Vec::new();
        for pair in 0..=pairs {
            let mut both = [round(pair % 2).await?, round(1 - pair % 2).await?];
            both.rotate_left(pair % 2);
            if pair > 0 {
                let [a, b] = both.each_ref().map(Round::per_second);
                eprintln!("  {what}, pair {pair} of {pairs}: {first} {a:.0}, {second} {b:.0} entries/s");
                rounds.push(both);
            }
        }
        for (system, name) in self.names.iter().enumerate() {
            let mut add = |figure: &str, unit, value: fn(&Round) -> f64| {
                let samples = rounds.iter().map(|both| value(&both[system])).collect();
                figures.median(format!("{what}: {name}{figure}"), samples, unit, Bound::None);
            };
            add("", "entries/s", Round::per_second);
            add(", servers' CPU per entry", "us", Round::server_micros_per_entry);
            add(", servers' CPU", "cores", |round| round.server_cpu_seconds / round.seconds);
            add(", load generator's CPU", "cores", |round| round.generator_cpu_seconds / round.seconds);
        }
        let ratios = |value: fn(&Round) -> f64| rounds.iter().map(|[a, b]| value(a) / value(b)).collect();
        let cpu = ratios(Round::server_micros_per_entry);
        figures.median(format!("{what}: {first} / {second}, CPU per entry"), cpu, "x", Bound::None);
        let (throughput, bound) = (ratios(Round::per_second), Bound::AtLeast(ratio_min));
        figures.median(format!("{what}: {first} / {second}, throughput"), throughput, "x", bound);
        Ok(())
    }
}
