//! Timers and group policies: how late due entries arrive, and what waiting entries and a policy cost.

mod idle;
mod jetstream;
mod lateness;
mod redelivery;
mod throughput;
mod timers;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{ValueEnum, value_parser};

use crate::driver::{Setup, positive, run_parts};
use crate::load::Load;
use crate::report::figures::Figures;
use crate::servers::peers::repository;

const EXAMPLES: &str = "Examples:
  weir-bench retries --json retries.json
  weir-bench retries --only timers,retries --streams 1
  weir-bench retries --only cost --rounds 101
  weir-bench retries --waiting 5000 --rate 500 --seconds 2 --entries 6000 --rounds 3 --round-ms 100

The defaults take about six minutes. Sizes and rates are totals over all streams.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Lateness and memory of timers.
    Timers,
    /// Lateness and memory of entries in back-off.
    Retries,
    /// CPU use with timers and retries that are not due.
    Idle,
    /// XREADGROUP + XACK throughput with and without a policy.
    Cost,
    /// The same throughput, compared with JetStream.
    Jetstream,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Retries {
    /// Parts to run, comma-separated (default: all).
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Timers, and entries in back-off, that wait throughout a measurement.
    #[arg(long, default_value_t = 1_000_000, value_parser = positive())]
    waiting: usize,
    /// Further timers or retries that become due per second.
    #[arg(long, default_value_t = 5000, value_parser = positive())]
    rate: usize,
    /// Duration of each measurement of lateness and of idle CPU.
    #[arg(long, default_value_t = 20, value_parser = RangedU64ValueParser::<usize>::new().range(1..=600))]
    seconds: usize,
    /// Back-off of the measured retries. Below --seconds, XNACKs and redeliveries overlap (default: 1 s more).
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..=600_000))]
    backoff_ms: Option<u64>,
    /// Number of streams. The default puts one on each shard.
    #[arg(long, default_value_t = 3, value_parser = positive())]
    streams: usize,
    /// Throughput loads as CONNECTIONSxCOUNT, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "150x1,30x100", value_parser = Load::parse)]
    loads: Vec<Load>,
    /// Entries that a throughput round can read. JetStream gets a quarter of them.
    #[arg(long, default_value_t = 1_200_000, value_parser = positive())]
    entries: usize,
    /// Pairs of throughput rounds per load (default: 61 for cost, 11 for jetstream).
    #[arg(long, value_parser = positive())]
    rounds: Option<usize>,
    /// Duration of a throughput round, unless it runs out of entries (default: 400 for cost, 1000 for jetstream).
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(1..=600_000))]
    round_ms: Option<u64>,
    #[command(flatten)]
    setup: Setup,
}

impl Retries {
    /// A part that fails does not stop the others, and fails the run after the results are written.
    pub(crate) async fn run(&self) -> Result<()> {
        self.validate()?;
        let Retries { waiting, rate, seconds, streams, .. } = self;
        let title = format!("{waiting} waiting, {rate} due per second for {seconds} s, {streams} streams");
        let measure = async |dir: &Path, figures: &mut Figures, errors: &mut Vec<String>| {
            run_parts(&self.parts(), errors, async |part| self.measure(part, dir, figures).await).await;
        };
        self.setup.run(&title, measure).await
    }

    fn validate(&self) -> Result<()> {
        let has_nats = nats_server().exists() || !self.parts().contains(&Part::Jetstream);
        ensure!(
            has_nats,
            "nats-server is not installed; run ops/setup bench, or select other parts with --only"
        );
        ensure!(
            self.loads.iter().all(|load| load.connections >= self.streams),
            "each of the {} streams needs a connection; raise --loads or lower --streams",
            self.streams
        );
        Ok(())
    }

    /// Each part has new servers.
    async fn measure(&self, part: Part, dir: &Path, figures: &mut Figures) -> Result<()> {
        let data = tempfile::tempdir_in(dir)?;
        match part {
            Part::Timers => timers::measure(self, data.path(), figures).await,
            Part::Retries => redelivery::measure(self, data.path(), figures).await,
            Part::Idle => idle::measure(self, data.path(), figures).await,
            Part::Cost => throughput::measure_cost(self, data.path(), figures).await,
            Part::Jetstream => jetstream::measure(self, data.path(), figures).await,
        }
    }

    fn parts(&self) -> Vec<Part> {
        let wanted = |part: &Part| self.only.is_empty() || self.only.contains(part);
        Part::value_variants().iter().copied().filter(wanted).collect()
    }

    fn per_stream(&self, total: usize) -> usize {
        total.div_ceil(self.streams)
    }

    /// The number of entries per stream whose lateness is measured.
    fn due_per_stream(&self) -> usize {
        self.per_stream(self.rate * self.seconds)
    }

    /// The time from the first due entry to the `index`-th of a stream. The streams take turns.
    fn offset(&self, stream: usize, index: usize) -> Duration {
        Duration::from_secs_f64((index * self.streams + stream) as f64 / self.rate as f64)
    }
}

fn nats_server() -> PathBuf {
    repository().join(".venv/bin/nats-server")
}
