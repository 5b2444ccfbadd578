//! Keys in a group: a blocked key, memory, fairness, rates and throughput.

mod fairness;
mod memory;
mod paused;
mod rates;
mod stream;
mod throughput;

use std::path::Path;

use anyhow::{Result, ensure};
use clap::{ValueEnum, value_parser};

use crate::benchmarks::queue::nodes::Nodes;
use crate::driver::{Setup, positive, run_parts};
use crate::load::Load;
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

const EXAMPLES: &str = "Examples:
  weir-bench keys --json keys.json
  weir-bench keys --only cost --rounds 31
  weir-bench keys --paused 100000 --waiting 50000 --entries 20000 --rounds 3 --kills 1

The defaults take about five minutes.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Indexing time and throughput behind a paused key's backlog on disk.
    Paused,
    /// Memory per waiting entry, per key with work and per finished key.
    Memory,
    /// The wait of one tenant's job behind another's backlog.
    Fairness,
    /// RATE and KEYRATE while leaders are killed.
    Rates,
    /// Throughput with and without keys.
    Cost,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Keys {
    /// Parts to run, comma-separated (default: all).
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Entries of the paused key.
    #[arg(long, default_value_t = 10_000_000, value_parser = positive())]
    paused: usize,
    /// Waiting entries in the memory and fairness parts.
    #[arg(long, default_value_t = 1_000_000, value_parser = positive())]
    waiting: usize,
    /// Number of keys that the other entries are spread over.
    #[arg(long, default_value_t = 10_000, value_parser = positive())]
    keys: usize,
    /// Backlog at the start of a throughput round, which reads at most half of it.
    #[arg(long, default_value_t = 200_000, value_parser = positive())]
    entries: usize,
    /// Throughput loads as CONNECTIONSxCOUNT, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "50x1,10x100", value_parser = Load::parse)]
    loads: Vec<Load>,
    /// Pairs of rounds per comparison.
    #[arg(long, default_value_t = 11, value_parser = positive())]
    rounds: usize,
    /// Duration of a throughput round, unless it runs out of entries.
    #[arg(long, value_name = "MS", default_value_t = 400, value_parser = value_parser!(u64).range(1..=600_000))]
    round_ms: u64,
    /// Leaders to kill in the rates part.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=20))]
    kills: u32,
    #[command(flatten)]
    setup: Setup,
}

impl Keys {
    /// A part that fails does not stop the others, and fails the run after the results are written.
    pub(crate) async fn run(&self) -> Result<()> {
        let Keys { paused, waiting, keys, .. } = self;
        ensure!(waiting > keys, "--waiting must be above --keys, which is {keys}");
        let title = format!("{paused} entries paused, {waiting} waiting, {keys} keys");
        let mut parts = Part::value_variants().to_vec();
        parts.retain(|part| self.only.is_empty() || self.only.contains(part));
        let measure = async |dir: &Path, figures: &mut Figures, errors: &mut Vec<String>| {
            run_parts(&parts, errors, async |part| self.measure(part, dir, figures).await).await;
        };
        self.setup.run(&title, measure).await
    }

    /// Each part has new servers.
    async fn measure(&self, part: Part, dir: &Path, figures: &mut Figures) -> Result<()> {
        let data = tempfile::tempdir_in(dir)?;
        let mut nodes = Nodes::start(&self.setup, 1, data.path()).await?;
        let monitor = Monitor::start(nodes.pids.clone());
        match part {
            Part::Paused => paused::measure(self, &mut nodes, &monitor, figures).await,
            Part::Memory => memory::measure(self, &mut nodes, &monitor, figures).await,
            Part::Fairness => fairness::measure(self, &nodes, &monitor, figures).await,
            Part::Rates => rates::measure(self, &mut nodes, &monitor, figures).await,
            Part::Cost => throughput::measure(self, &nodes, &monitor, figures).await,
        }
    }

    fn random_key(&self) -> String {
        stream::key_name(rand::random_range(0..self.keys))
    }
}
