//! Compares three `weir` processes with other servers and with the limits of the machine, in alternating rounds.

#![forbid(unsafe_code)]

mod benchmarks;
mod compare;
mod driver;
mod kind;
mod load;
mod plan;
mod report;
mod servers;
mod system;
mod targets;

use anyhow::{Result, ensure};
use benchmarks::{
    backlog, bullmq, commands, complexity, cost, delivery, floor, guard, keys, lifecycle, memory, model,
    one_slot, receipts, retries, rss, slow_link, stalls, sweep,
};
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use driver::{Setup, run_parts, write};
use kind::Kind;
use plan::{Chapter, Plan};
use report::{Report, chart, page};
use servers::fleet::Fleet;
use servers::peers::Programs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "Examples:
  weir-bench --quick
  weir-bench --only headline --seconds 1 --chart latency.svg --json headline.json
  weir-bench --only cost --rounds 3
  weir-bench --only appends --against redis-always --loads 50x16 -- --shards 1
  weir-bench --only delivery,capacity --baseline old/weir
  weir-bench --before old/weir
  weir-bench backlog --entry json-100
  weir-bench retries --only timers,retries
  weir-bench keys --only fairness,rates
  weir-bench receipts --only guard";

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
    #[command(flatten)]
    setup: Setup,
    /// Write an HTML report with charts.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write an SVG chart of the sweep: p50 and p99 against offered load.
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// Use ten million entries for the restart, complexity and stalls benchmarks (takes minutes and several GB of memory).
    #[arg(long)]
    large: bool,
    /// Stream length for the rss, memory, restart and complexity benchmarks; `--large` uses ten times as many entries.
    #[arg(long)]
    entries: Option<usize>,
    /// Benchmarks to run, comma-separated (default: all).
    #[arg(long, value_delimiter = ',')]
    only: Vec<Chapter>,
    /// Systems to compare with, comma-separated (default: all that a benchmark uses, including weir-one-shard).
    #[arg(long, value_delimiter = ',')]
    against: Vec<Kind>,
    /// Client loads of the appends, cost and commands benchmarks, as CONNECTIONSxPIPELINE, comma-separated, such as 1x1,50x1,200x1,50x16.
    #[arg(long, value_delimiter = ',', value_parser = load::Load::parse)]
    loads: Vec<load::Load>,
    /// Offered loads of the sweep in appends per second, comma-separated. A system stops at the first that saturates it.
    #[arg(long, value_delimiter = ',', default_values_t = sweep::RATES, value_parser = clap::value_parser!(u32).range(10..))]
    rates: Vec<u32>,
    /// Run only the append and read workloads whose name contains this text, such as "XACK".
    #[arg(long, value_name = "TEXT", default_value = "")]
    named: String,
    /// Compare appends, reads and jobs with this older weir binary, and fail on a regression of more than 10%.
    #[arg(long, value_name = "PROGRAM")]
    before: Option<PathBuf>,
    /// Also measure this older weir binary in the appends, reads, delivery, capacity and bullmq benchmarks.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "before")]
    baseline: Option<PathBuf>,
    /// Path to the redis-server binary (default: the version that ops/conda-install pins, else the system's).
    #[arg(long)]
    redis: Option<PathBuf>,
    /// Duration of each round, in seconds (default: 4, or 1 with `--quick`).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Number of rounds per measurement (default: 5, or 1 with `--quick`, or 11 with `--before`).
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: Option<usize>,
}

#[derive(clap::Subcommand)]
enum Part {
    /// Measure a backlog larger than memory: RSS, disk writes, restarts, node replacement and cold replay.
    Backlog(Box<backlog::Backlog>),
    /// Measure timers and group policies: lateness, idle CPU, the cost of a policy, and JetStream with the same policy.
    Retries(Box<retries::Retries>),
    /// Measure keys in a group: memory, fairness, priorities, filters, rates through failovers, stalls and throughput.
    Keys(Box<keys::Keys>),
    /// Measure the CPU cost of guarded transactions, and of XTAKE and XSETTLE.
    Receipts(Box<receipts::Receipts>),
    /// Run one process of the baseline that only appends, syncs and replies.
    #[command(hide = true)]
    Ideal(servers::ideal::Ideal),
}

// The load generator is one thread, so that it costs all servers the same. Open loops add one that sends on schedule.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    let done = match arguments.part.take() {
        Some(Part::Backlog(backlog)) => backlog.run().await,
        Some(Part::Retries(retries)) => retries.run().await,
        Some(Part::Keys(keys)) => keys.run().await,
        Some(Part::Receipts(receipts)) => receipts.run().await,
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
    let quick = arguments.quick;
    let data = arguments.setup.data_dir()?;
    let rounds = match (quick, arguments.before.is_some()) {
        (true, _) => 1,
        (false, true) => guard::ROUNDS,
        (false, false) => 5,
    };
    let loads_or = |default: &[load::Load]| {
        if arguments.loads.is_empty() { default.to_vec() } else { arguments.loads.clone() }
    };
    let plan = Plan {
        only: arguments.only.clone(),
        round: Duration::from_secs(arguments.seconds.unwrap_or(if quick { 1 } else { 4 })),
        rounds: arguments.rounds.unwrap_or(rounds),
        kills: if quick { 2 } else { 50 },
        idle: Duration::from_secs(if quick { 5 } else { 20 }),
        entries: arguments.entries.unwrap_or(if quick { 100_000 } else { 1_000_000 }),
        large: arguments.large,
        loads: loads_or(&load::LOADS),
        cost_loads: loads_or(&cost::LOADS),
        rates: arguments.rates.clone(),
        named: arguments.named.clone(),
        dir: data.path().to_owned(),
        weir: arguments.setup.weir()?,
        before: arguments.before.clone().or_else(|| arguments.baseline.clone()),
        against: arguments.against.clone(),
        node_arguments: arguments.setup.node_arguments.clone(),
    };
    ensure!(
        [Chapter::Appends, Chapter::Reads].iter().any(|chapter| !plan.works(*chapter).is_empty())
            || plan.named.is_empty(),
        "no selected workload has {:?} in its name; try --named XADD, XREADGROUP, XACK, XRANGE or XREAD",
        plan.named
    );
    let programs = Programs::find(arguments.redis.as_deref());
    let mut fleet = Fleet::new(&plan, &programs);
    if arguments.before.is_some() {
        return guard::measure(&plan, &mut fleet).await;
    }
    let charted = arguments.chart.is_none() || plan.wants(Chapter::Sweep);
    ensure!(charted, "--chart draws the sweep; add `sweep` or `headline` to --only");
    let mut report = Report::new();
    report.versions = programs.versions(&plan.weir);
    let chapters = Chapter::value_variants().iter().filter(|chapter| **chapter != Chapter::Headline);
    let chapters: Vec<Chapter> = chapters.copied().filter(|chapter| plan.wants(*chapter)).collect();
    let mut failures = Vec::new();
    run_parts(&chapters, &mut failures, async |chapter| {
        if !chapter.shares_servers() {
            fleet.stop();
        }
        Box::pin(measure(chapter, &plan, &programs, &mut fleet, &mut report))
            .await
            .inspect_err(|_| fleet.stop())
    })
    .await;
    report.failures = failures;
    report.floor_of_one_connection();
    print!("{report}");
    write(arguments.setup.json.as_deref(), || Ok(report.json()))?;
    write(arguments.html.as_deref(), || Ok(page::page(&report)))?;
    write(arguments.chart.as_deref().filter(|_| !report.sweep.is_empty()), || chart::svg(&report.sweep))?;
    ensure!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    Ok(())
}

async fn measure(
    chapter: Chapter,
    plan: &Plan,
    programs: &Programs,
    fleet: &mut Fleet<'_>,
    report: &mut Report,
) -> Result<()> {
    match chapter {
        Chapter::Headline => unreachable!("it only selects other chapters"),
        Chapter::Floor => floor::measure(plan, report),
        Chapter::Appends | Chapter::Reads => compare::measure(chapter, plan, fleet, report).await,
        Chapter::Sweep => sweep::measure(plan, fleet, report).await,
        Chapter::Delivery => delivery::measure(plan, fleet, report).await,
        Chapter::Capacity => delivery::capacity(plan, fleet, report).await,
        Chapter::Scripts => one_slot::scripts(plan, fleet, report).await,
        Chapter::PlainPort => one_slot::plain_port(plan, fleet, report).await,
        Chapter::Pipelines => one_slot::pipelines(plan, fleet, report).await,
        Chapter::Bullmq => bullmq::measure(plan, fleet, report).await,
        Chapter::SlowLink => slow_link::measure(plan, fleet, report).await,
        Chapter::Rss => rss::measure(plan, fleet, report).await,
        Chapter::Cost => cost::measure(plan, fleet, report).await,
        Chapter::Model => model::measure(plan, programs, report).await,
        Chapter::RedisBenchmark => lifecycle::benchmark(plan, programs, report).await,
        Chapter::Commands => commands::measure(plan, programs, report).await,
        Chapter::Streams => memory::streams(plan, programs, report).await,
        Chapter::Memory => memory::measure(plan, programs, report).await,
        Chapter::Failover => lifecycle::failover(plan, report).await,
        Chapter::Idle => lifecycle::idle(plan, report).await,
        Chapter::Restart => lifecycle::restart(plan, programs, report, plan.large).await,
        Chapter::Complexity => complexity::measure(plan, programs, report, plan.large).await,
        Chapter::Stalls => stalls::measure(plan, report, plan.large).await,
    }
}
