//! Measures three `weir` processes beside their peers and beside the machine's own limit, in one run on one machine,
//! in rounds that take turns, and prints tables.

mod commands;
mod compare;
mod complexity;
mod delivery;
mod floor;
mod guard;
mod ideal;
mod lifecycle;
mod load;
mod memory;
mod model;
mod page;
mod report;
mod servers;
mod stalls;
mod targets;
mod usage;

use anyhow::{Context, Result};
use clap::Parser;
use load::work::Work;
use servers::Kind;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "Examples:
  weir-bench --quick
  weir-bench --only appends --against redis-always --loads 50x16 -- --shards 1
  weir-bench --before old/weir";

#[derive(Parser)]
#[command(
    about = "Benchmark a local three-node Weir cluster against Redis, Valkey and NATS",
    after_help = EXAMPLES,
    args_conflicts_with_subcommands = true
)]
struct Arguments {
    #[command(subcommand)]
    part: Option<Part>,
    /// Run one short round as a smoke test; the results are not representative.
    #[arg(long)]
    quick: bool,
    /// Write all results to a JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write an HTML report with charts.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Use ten million entries for the restart, complexity and stalls benchmarks (takes minutes and several GB of memory).
    #[arg(long)]
    large: bool,
    /// Stream length for the memory, restart and complexity benchmarks; `--large` uses ten times as many entries.
    #[arg(long)]
    entries: Option<usize>,
    /// Benchmarks to run, comma-separated (default: all).
    #[arg(long, value_delimiter = ',')]
    only: Vec<Chapter>,
    /// Systems to compare with, comma-separated.
    #[arg(long, value_delimiter = ',')]
    against: Vec<Kind>,
    /// Client loads as CONNECTIONSxPIPELINE, comma-separated, such as 1x1,50x1,200x1,50x16.
    #[arg(long, value_delimiter = ',', value_parser = load::Load::parse)]
    loads: Vec<load::Load>,
    /// Run only the append and read workloads whose name contains this text, such as "XACK".
    #[arg(long, value_name = "TEXT", default_value = "")]
    named: String,
    /// Directory for the servers' data, on the disk to be measured.
    #[arg(long, default_value = "target/bench-data")]
    dir: PathBuf,
    /// Path to the weir binary (default: built in the same directory as weir-bench).
    #[arg(long)]
    weir: Option<PathBuf>,
    /// Compare appends and reads with this older weir binary, and fail on a regression of more than 10%.
    #[arg(long, value_name = "PROGRAM")]
    before: Option<PathBuf>,
    /// Path to the redis-server binary.
    #[arg(long, default_value = "redis-server")]
    redis: String,
    /// Duration of each round, in seconds (default: 4, or 1 with `--quick`).
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of rounds per measurement.
    #[arg(long)]
    rounds: Option<usize>,
    /// Extra arguments for `weir start`.
    #[arg(last = true)]
    node_arguments: Vec<String>,
}

#[derive(clap::Subcommand)]
enum Part {
    /// Run one process of the baseline that only appends, syncs and replies.
    #[command(hide = true)]
    Ideal(ideal::Ideal),
}

/// A group of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Chapter {
    /// Disk sync and loopback latency of this machine.
    Floor,
    /// Append throughput and latency under several loads.
    Appends,
    /// Accuracy of a three-parameter cost model of append throughput.
    Model,
    /// Reads, group deliveries and acknowledgements.
    Reads,
    /// Appends, measured with redis-benchmark.
    RedisBenchmark,
    /// Common commands, measured with redis-benchmark with and without pipelining.
    Commands,
    /// Latency from a producer to a blocked consumer.
    Delivery,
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

impl Plan {
    /// The kinds of work that were asked for.
    fn works(&self, wanted: impl Fn(Chapter) -> bool) -> Vec<(Work, load::Load)> {
        let appends =
            self.loads.iter().map(|load| (Work::Append, *load)).filter(|_| wanted(Chapter::Appends));
        let reads = targets::reads().into_iter().filter(|_| wanted(Chapter::Reads));
        appends
            .chain(reads)
            .filter(|(work, load)| format!("{}, {}", work.name(), load.name()).contains(&self.named))
            .collect()
    }
}

/// What to measure, and how long.
#[derive(Debug)]
struct Plan {
    round: Duration,
    rounds: usize,
    kills: usize,
    idle: Duration,
    entries: usize,
    loads: Vec<load::Load>,
    named: String,
    against: Vec<Kind>,
    dir: PathBuf,
    weir: PathBuf,
    before: Option<PathBuf>,
    node_arguments: Vec<String>,
}

// The load generator is one thread, so that it costs both servers the same.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    let done = match arguments.part.take() {
        Some(Part::Ideal(ideal)) => ideal.run().await,
        None => run(&arguments).await,
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("weir-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &Arguments) -> Result<()> {
    let wanted = |chapter| arguments.only.is_empty() || arguments.only.contains(&chapter);
    let quick = arguments.quick;
    std::fs::create_dir_all(&arguments.dir)?;
    let data = tempfile::tempdir_in(arguments.dir.canonicalize()?)?;
    let rounds = match (quick, arguments.before.is_some()) {
        (true, _) => 1,
        (false, true) => guard::ROUNDS,
        (false, false) => 5,
    };
    let plan = Plan {
        round: Duration::from_secs(arguments.seconds.unwrap_or(if quick { 1 } else { 4 })),
        rounds: arguments.rounds.unwrap_or(rounds),
        kills: if quick { 2 } else { 50 },
        idle: Duration::from_secs(if quick { 5 } else { 20 }),
        entries: arguments.entries.unwrap_or(if quick { 100_000 } else { 1_000_000 }),
        loads: if arguments.loads.is_empty() { load::LOADS.to_vec() } else { arguments.loads.clone() },
        named: arguments.named.clone(),
        dir: data.path().to_owned(),
        weir: arguments.weir.clone().map_or_else(weir_harness::process::weir_binary, Ok)?,
        before: arguments.before.clone(),
        against: arguments.against.clone(),
        node_arguments: arguments.node_arguments.clone(),
    };
    let programs = servers::peers::Programs::find(&arguments.redis);
    if plan.before.is_some() {
        return guard::measure(&plan, &programs, wanted).await;
    }
    let mut report = report::Report::new();
    if wanted(Chapter::Floor) {
        floor::measure(&plan, &mut report)?;
    }
    for (work, load) in plan.works(wanted) {
        compare::one(&plan, &programs, &mut report, work, load).await?;
    }
    if wanted(Chapter::Model) {
        model::measure(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::RedisBenchmark) {
        lifecycle::benchmark(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::Commands) {
        commands::measure(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::Delivery) {
        delivery::measure(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::Streams) {
        memory::streams(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::Memory) {
        memory::measure(&plan, &programs, &mut report).await?;
    }
    if wanted(Chapter::Failover) {
        lifecycle::failover(&plan, &mut report).await?;
    }
    if wanted(Chapter::Idle) {
        lifecycle::idle(&plan, &mut report).await?;
    }
    if wanted(Chapter::Restart) {
        lifecycle::restart(&plan, &programs, &mut report, arguments.large).await?;
    }
    if wanted(Chapter::Complexity) {
        complexity::measure(&plan, &programs, &mut report, arguments.large).await?;
    }
    if wanted(Chapter::Stalls) {
        stalls::measure(&plan, &mut report, arguments.large).await?;
    }
    report.floor_of_one_connection();
    print!("{report}");
    if let Some(path) = &arguments.json {
        std::fs::write(path, report.json()).with_context(|| path.display().to_string())?;
    }
    if let Some(path) = &arguments.html {
        std::fs::write(path, page::page(&report)).with_context(|| path.display().to_string())?;
    }
    Ok(())
}
