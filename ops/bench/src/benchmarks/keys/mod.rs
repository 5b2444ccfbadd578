//! Keys in a group: a blocked key, memory, fairness, priorities, filters, rates, stalls and throughput.

mod cold;
mod fairness;
mod filter;
mod limit;
mod memory;
mod paused;
mod priority;
mod rates;
mod scaling;
mod stalls;
mod stream;
mod throughput;
mod waits;
mod work;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{ValueEnum, value_parser};

use crate::benchmarks::queue::nodes::Nodes;
use crate::benchmarks::queue::rounds::Limits;
use crate::driver::{Setup, positive, run_parts};
use crate::load::Load;
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

const EXAMPLES: &str = "Examples:
  weir-bench keys --json keys.json
  weir-bench keys --only cost --loads 10x100 --rounds 31
  weir-bench keys --only stalls,scaling --weir old/weir
  weir-bench keys --paused 100000 --waiting 50000 --entries 20000 --distinct-keys 20000 --rounds 3 --kills 1

With the defaults, most parts take less than a minute, and paused takes a few. Measurements that need priorities or
filters are skipped on a server without them.";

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
    /// Throughput and CPU time with and without keys and priorities.
    Cost,
    /// The wait of an urgent job behind bulk jobs on disk.
    Priority,
    /// A group whose filter matches 1%, behind producers at full speed.
    Filter,
    /// The delay of other clients while a command changes a large index.
    Stalls,
    /// The cost of a job with many groups that have a rate, and with a reader that is blocked with CLAIM.
    Scaling,
    /// The bytes read per job from a backlog of many tenants on disk.
    Cold,
    /// The memory of many indexes under maxmemory.
    Limit,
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
    /// Waiting entries in the memory, fairness and priority parts.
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
    /// Rounds of each variant in a comparison.
    #[arg(long, default_value_t = 5, value_parser = positive())]
    rounds: usize,
    /// Duration of a throughput round, unless it runs out of entries.
    #[arg(long, value_name = "MS", default_value_t = 400, value_parser = value_parser!(u64).range(1..=600_000))]
    round_ms: u64,
    /// Leaders to kill in the rates part.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=20))]
    kills: u32,
    /// Sizes of the index in the stalls part, comma-separated. Each entry has its own key.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "150000,1000000", value_parser = at_least(2000))]
    distinct_keys: Vec<usize>,
    /// Groups with a rate in the scaling part, which are compared with a tenth as many.
    #[arg(long, default_value_t = 2000, value_parser = at_least(10))]
    groups: usize,
    /// Throttled keys in the scaling part.
    #[arg(long, default_value_t = 4000, value_parser = positive())]
    throttled: usize,
    /// Tenants in the cold part, with 150 entries of 1 KB each.
    #[arg(long, default_value_t = 600, value_parser = positive())]
    tenants: usize,
    /// Groups with KEYFIELD in the limit part.
    #[arg(long, default_value_t = 100, value_parser = positive())]
    indexed_groups: usize,
    #[command(flatten)]
    setup: Setup,
}

fn at_least(min: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(min..=100_000_000)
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
        let mut nodes = match part {
            Part::Stalls => Nodes::single(&self.setup, stalls::NODE, data.path()).await?,
            Part::Scaling => Nodes::single(&self.setup, scaling::NODE, data.path()).await?,
            Part::Cold => Nodes::single(&self.setup, cold::NODE, data.path()).await?,
            Part::Limit => Nodes::single(&self.setup, limit::NODE, data.path()).await?,
            _ => Nodes::start(&self.setup, 1, data.path()).await?,
        };
        let monitor = Monitor::start(nodes.pids.clone());
        match part {
            Part::Paused => paused::measure(self, &mut nodes, &monitor, figures).await,
            Part::Memory => memory::measure(self, &mut nodes, &monitor, figures).await,
            Part::Fairness => fairness::measure(self, &nodes, &monitor, figures).await,
            Part::Rates => rates::measure(self, &mut nodes, &monitor, figures).await,
            Part::Cost => throughput::measure(self, &nodes, &monitor, figures).await,
            Part::Priority => priority::measure(self, &mut nodes, &monitor, figures).await,
            Part::Filter => filter::measure(self, &nodes, &monitor, figures).await,
            Part::Stalls => stalls::measure(self, &nodes, &monitor, figures).await,
            Part::Scaling => scaling::measure(self, &nodes, &monitor, figures).await,
            Part::Cold => cold::measure(self, &mut nodes, &monitor, figures).await,
            Part::Limit => limit::measure(self, &nodes, &monitor, figures).await,
        }
    }

    /// The limits of a throughput round.
    fn limits(&self, load: Load) -> Limits {
        Limits {
            load,
            duration: Duration::from_millis(self.round_ms),
            streams: 1,
            length: self.entries.div_ceil(2),
        }
    }

    fn random_key(&self) -> String {
        stream::key_name(rand::random_range(0..self.keys))
    }
}
