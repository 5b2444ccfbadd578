//! The benchmarks, and which of them a run includes.

use std::path::PathBuf;
use std::time::Duration;

use crate::kind::Kind;
use crate::load::{Load, work::Work};
use crate::targets;

/// A group of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Chapter {
    /// The published table and chart: appends, sweep, delivery, scripts, plain-port, pipelines, bullmq, slow-link and rss.
    Headline,
    /// Disk sync and loopback latency of this machine.
    Floor,
    /// Append throughput and latency under several loads.
    Appends,
    /// Append latency against offered load, in an open loop (see `--chart`).
    Sweep,
    /// Delivery latency and CPU time of a job (XADD, blocked XREADGROUP, XACK), in an open loop.
    Delivery,
    /// The highest rate of such jobs with a p99 under 50 ms.
    Capacity,
    /// A script with three writes to one slot.
    Scripts,
    /// That script, and appends to one key, through the plain port of a follower.
    PlainPort,
    /// Pipelines that alternate XADD with EVAL or XLEN.
    Pipelines,
    /// BullMQ jobs per second, end to end.
    Bullmq,
    /// Append latency with a round trip of 80 ms between the nodes.
    SlowLink,
    /// Growth of each node's resident memory right after many appends.
    Rss,
    /// CPU time, syncs, system calls, context switches and disk bytes per log entry.
    Cost,
    /// Accuracy of a three-parameter cost model of append throughput, on one shard.
    Model,
    /// Reads, group deliveries and acknowledgements.
    Reads,
    /// Appends, measured with redis-benchmark.
    RedisBenchmark,
    /// Common commands, measured with redis-benchmark with and without pipelining, on one shard.
    Commands,
    /// Memory per stream entry and per pending entry.
    Streams,
    /// Memory per element of each data type.
    Memory,
    /// Write downtime when a leader is killed or shut down.
    Failover,
    /// CPU usage of three idle nodes.
    Idle,
    /// Restart time.
    Restart,
    /// Latency of each stream command on small and large streams.
    Complexity,
    /// Time for which expensive commands block other clients.
    Stalls,
}

impl Chapter {
    fn is_headline(self) -> bool {
        use Chapter::{Appends, Bullmq, Delivery, Pipelines, PlainPort, Rss, Scripts, SlowLink, Sweep};
        matches!(self, Appends | Sweep | Delivery | Scripts | PlainPort | Pipelines | Bullmq | SlowLink | Rss)
    }

    /// Whether it can reuse the servers of the previous benchmark.
    pub(crate) fn shares_servers(self) -> bool {
        use Chapter::{
            Appends, Bullmq, Capacity, Cost, Delivery, Pipelines, PlainPort, Reads, Scripts, Sweep,
        };
        matches!(
            self,
            Appends | Sweep | Delivery | Scripts | PlainPort | Pipelines | Bullmq | Cost | Reads | Capacity
        )
    }
}

/// What to measure, and how long.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) only: Vec<Chapter>,
    pub(crate) round: Duration,
    pub(crate) rounds: usize,
    pub(crate) kills: usize,
    pub(crate) idle: Duration,
    pub(crate) entries: usize,
    pub(crate) large: bool,
    pub(crate) loads: Vec<Load>,
    /// The loads of [`Chapter::Cost`].
    pub(crate) cost_loads: Vec<Load>,
    pub(crate) rates: Vec<u32>,
    pub(crate) named: String,
    pub(crate) against: Vec<Kind>,
    pub(crate) dir: PathBuf,
    pub(crate) weir: PathBuf,
    pub(crate) before: Option<PathBuf>,
    pub(crate) node_arguments: Vec<String>,
}

impl Plan {
    pub(crate) fn wants(&self, chapter: Chapter) -> bool {
        self.only.is_empty() || self.only.contains(&chapter) || self.headline_only(chapter)
    }

    /// Whether the chapter runs only as a part of the headline, and so leaves out its other targets.
    pub(crate) fn headline_only(&self, chapter: Chapter) -> bool {
        chapter.is_headline() && self.only.contains(&Chapter::Headline) && !self.only.contains(&chapter)
    }

    /// The selected workloads of [`Chapter::Appends`] or [`Chapter::Reads`].
    pub(crate) fn works(&self, chapter: Chapter) -> Vec<(Work, Load)> {
        let mut works = match chapter {
            _ if !self.wants(chapter) => Vec::new(),
            Chapter::Reads => targets::reads(),
            _ => self.loads.iter().map(|load| (Work::Append, *load)).collect(),
        };
        works.retain(|(work, load)| format!("{}, {}", work.name(), load.name()).contains(&self.named));
        works
    }
}
