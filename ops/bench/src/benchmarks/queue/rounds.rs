//! Closed-loop rounds of reading and acknowledging, and the comparison of systems in alternating rounds.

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

    pub(crate) fn per_second(&self) -> f64 {
        self.total() / self.seconds
    }

    fn server_micros_per_entry(&self) -> f64 {
        1e6 * self.server_cpu_seconds / self.total()
    }
}

/// Runs `count` rounds of each system in the order ABC, CBA, ABC, after one as a warm-up. `round` gets the system's
/// index. Returns the rounds by system.
pub(crate) async fn alternate<T>(
    systems: usize,
    count: usize,
    round: impl AsyncFn(usize) -> Result<T>,
) -> Result<Vec<Vec<T>>> {
    let mut rounds: Vec<Vec<T>> = (0..systems).map(|_| Vec::new()).collect();
    for number in 0..=count {
        for step in 0..systems {
            let system = if number % 2 == 0 { step } else { systems - 1 - step };
            let result = round(system).await?;
            if number > 0 {
                rounds[system].push(result);
            }
        }
    }
    Ok(rounds)
}

/// Systems that are compared with the last one, and the targets for those ratios.
pub(crate) struct Comparison<'a> {
    pub(crate) part: &'a str,
    pub(crate) names: &'a [&'a str],
    pub(crate) throughput: Bound,
    /// For the servers' CPU time per entry.
    pub(crate) cpu: Bound,
    pub(crate) rounds: usize,
}

impl Comparison<'_> {
    /// Runs the rounds with [`alternate`].
    pub(crate) async fn run(
        &self,
        load: Load,
        figures: &mut Figures,
        round: impl AsyncFn(usize) -> Result<Round>,
    ) -> Result<()> {
        let Comparison { part, names, throughput, cpu, rounds } = *self;
        let what = format!("{part}, {}x{}", load.connections, load.pipeline);
        let logged = async |system: usize| {
            let round = round(system).await?;
            eprintln!("  {what}: {} {:.0} entries/s", names[system], round.per_second());
            Ok(round)
        };
        let systems = alternate(names.len(), rounds, logged).await?;
        for (name, rounds) in names.iter().zip(&systems) {
            let mut add = |figure: &str, unit, value: fn(&Round) -> f64| {
                let samples = rounds.iter().map(value).collect();
                figures.median(format!("{what}: {name}{figure}"), samples, unit, Bound::None);
            };
            add("", "entries/s", Round::per_second);
            add(", servers' CPU per entry", "us", Round::server_micros_per_entry);
            add(", servers' CPU", "cores", |round| round.server_cpu_seconds / round.seconds);
            add(", load generator's CPU", "cores", |round| round.generator_cpu_seconds / round.seconds);
        }
        let last = names.len() - 1;
        for (name, rounds) in names[..last].iter().zip(&systems) {
            let mut add = |figure: &str, bound, value: fn(&Round) -> f64| {
                let ratios = rounds.iter().zip(&systems[last]).map(|(a, b)| value(a) / value(b)).collect();
                figures.median(format!("{what}: {name} / {}, {figure}", names[last]), ratios, "x", bound);
            };
            add("CPU per entry", cpu, Round::server_micros_per_entry);
            add("throughput", throughput, Round::per_second);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rounds_alternate_and_leave_out_the_warm_up() {
        let step = Cell::new(0);
        let rounds = alternate(3, 2, async |_| Ok(step.replace(step.get() + 1))).await.unwrap();
        assert_eq!(rounds, [[5, 6], [4, 7], [3, 8]]);
    }
}
