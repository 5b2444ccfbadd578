//! The command line: arguments, help texts and dispatch.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand, ValueEnum};
use weir_types::units::parse_duration_in;

use crate::{
    faults::planted::Bug,
    report,
    runner::{
        explore, invariant_table, meta,
        planted::{self, Search},
        shrink,
        single::{self, Output},
        subprocess,
    },
    scale,
    scenarios::Scenario,
};

const EXAMPLES: &str = "Examples:
  weir-sim run smoke --seed 1
  weir-sim explore failover --seeds 0..20
  weir-sim report
  weir-sim example > cluster.toml
  weir-sim report cluster.toml --html report.html

Exit status:
  0  all checks passed
  1  a check failed
  2  invalid arguments, invalid input or an I/O error";

/// Deterministic simulator for Weir clusters.
///
/// Runs the real server on a simulated network, disk and clock, injects faults and checks invariants.
/// With the same version of Weir, a scenario and a seed always produce the same run.
#[derive(Parser)]
#[command(name = "weir-sim", version, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the scenarios.
    #[command(after_help = "Example:\n  weir-sim list")]
    List,
    /// Run one seed of a scenario, and print a short timeline and any violated invariants.
    #[command(after_help = "Examples:
  weir-sim run failover --seed 7 --trace
  weir-sim run power_loss --seed 1 --break fsync")]
    Run {
        /// The scenario to run.
        scenario: Scenario,
        /// Seed that determines the workload, faults and timing.
        #[arg(long)]
        seed: u64,
        /// Override the number of nodes (1 to 9).
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
        nodes: Option<u16>,
        /// Override the workload duration in simulated seconds; later faults are dropped.
        #[arg(long, value_parser = |text: &str| parse_duration_in(text, Duration::from_secs(1)))]
        seconds: Option<u64>,
        /// Plant a bug that the invariants should detect.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
        #[command(flatten)]
        output: Output,
    },
    /// Run many seeds, stop at the first failure and print its replay command.
    #[command(after_help = "Examples:
  weir-sim explore partition --seeds 0..50
  weir-sim explore swarm --seeds 10000 --resume passed.txt --marks
  weir-sim explore all --seeds 1000 --resume passed.txt --coverage")]
    Explore {
        /// A scenario from `weir-sim list`, or `all`.
        #[arg(value_parser = explore::parse_scenario)]
        scenario: ScenarioOrAll,
        /// Seed range: `A..B` (excluding B), or `N` for `0..N`.
        #[arg(long, default_value = "0..100", value_parser = explore::parse_range)]
        seeds: std::ops::Range<u64>,
        /// Number of parallel runs (default: one per core).
        #[arg(long)]
        jobs: Option<usize>,
        /// Record passing seeds in this file and skip those already in it.
        #[arg(long)]
        resume: Option<PathBuf>,
        /// Print fault coverage, and fail if a reachable combination of fault and crash point was missed.
        #[arg(long)]
        coverage: bool,
        /// List the server's timeouts, bounds and rare branches that no seed reached (needs `--profile ci`).
        #[arg(long)]
        marks: bool,
        /// Plant a bug and search for a seed that detects it.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
    },
    /// Run a plan file written by `shrink`.
    #[command(after_help = "Example:\n  weir-sim replay smoke-1.json --trace")]
    Replay {
        /// The plan, in JSON.
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Reduce a failing seed to a small plan file that still fails.
    ///
    /// Removes faults, clients and requests while the same invariant is violated.
    /// Exits with 1 after writing the plan, and with 0 if the seed passes.
    #[command(after_help = "Example:\n  weir-sim shrink smoke --seed 1 --break fsync")]
    Shrink {
        /// The scenario to run.
        scenario: Scenario,
        /// Seed that determines the workload, faults and timing.
        #[arg(long)]
        seed: u64,
        /// Output file (default: SCENARIO-SEED.json).
        #[arg(long)]
        out: Option<PathBuf>,
        /// The bug that was planted in the failing run.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
    },
    /// Check determinism: run each seed twice and compare the timelines.
    #[command(after_help = "Example:\n  weir-sim meta --scenario mixed --seeds 0..5")]
    Meta {
        /// The scenario to run.
        #[arg(long, default_value = "smoke")]
        scenario: Scenario,
        /// Seed range: `A..B` (excluding B), or `N` for `0..N`.
        #[arg(long, default_value = "0..3", value_parser = explore::parse_range)]
        seeds: std::ops::Range<u64>,
        /// Use another build of the same sources for the second run.
        #[arg(long, value_name = "PROGRAM")]
        other: Option<PathBuf>,
        /// Stop the second run's process for two seconds when it is halfway through.
        #[arg(long)]
        pause: bool,
    },
    /// Plant each bug in turn and verify that an expected invariant detects it.
    ///
    /// Bugs in the server need a build with debug assertions: build or install with `--profile ci`.
    #[command(after_help = "Examples:
  weir-sim planted
  weir-sim planted fsync --seeds-max 20
  weir-sim planted --swarm 120")]
    Planted {
        /// Test only this bug.
        bug: Option<Bug>,
        /// Maximum number of seeds to try per bug.
        #[arg(long, default_value_t = 200)]
        seeds_max: u64,
        /// Search with the swarm alone, for this many CPU seconds per bug. It must find 90% of those that one cluster can show.
        #[arg(long, value_name = "SECONDS", conflicts_with = "seeds_max")]
        swarm: Option<u32>,
        /// Number of seeds that must detect each bug. Raise it to see how reliably a bug is found.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        detections: u64,
        /// Number of parallel runs (default: one per core).
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// List the invariants and the planted bugs that they detect.
    #[command(after_help = "Example:\n  weir-sim invariants")]
    Invariants,
    /// Predict failover time, lost writes, latency and throughput for your own cluster.
    #[command(after_help = "Examples:
  weir-sim report
  weir-sim example > cluster.toml
  weir-sim report cluster.toml --html report.html
  weir-sim example variants > variants.toml
  weir-sim report variants.toml --json results.json")]
    Report(report::Args),
    /// Print an example cluster specification for `report`.
    #[command(after_help = "Example:\n  weir-sim example > cluster.toml")]
    Example {
        /// The example to print.
        #[arg(default_value = "three-zones")]
        name: report::example::Example,
    },
    /// Measure this machine's fdatasync latency and round-trip time, as input for `report`.
    #[command(after_help = "Examples:
  weir-sim probe --dir /var/lib/weir --toml
  weir-sim probe --peer n2.example.com:7000")]
    Probe(report::probe::Args),
    /// Measure how idle traffic, map changes and failover grow with the size of a cluster.
    #[command(after_help = "Examples:
  weir-sim scale
  weir-sim scale --sizes 6/6,6/96 --json")]
    Scale(scale::Args),
}

/// One scenario or, `None`, all.
type ScenarioOrAll = Option<Scenario>;

/// Parses the arguments and runs the subcommand.
pub(crate) fn run() -> ExitCode {
    let jobs = |jobs: Option<usize>| jobs.unwrap_or_else(subprocess::cores).max(1);
    match weir_cli::generate::parse::<Cli>().command {
        Command::Run { scenario, seed, nodes, seconds, bug, output } => {
            single::run(scenario, seed, nodes, seconds, bug, &output)
        }
        Command::Replay { file, output } => single::replay(&file, &output),
        Command::Explore { scenario, seeds, jobs: most, resume, coverage, marks, bug } => {
            explore::explore(explore::Args {
                scenario,
                seeds,
                jobs: jobs(most),
                bug,
                resume,
                coverage,
                marks,
            })
        }
        Command::Shrink { scenario, seed, out, bug } => shrink::shrink(scenario, seed, bug, out),
        Command::Meta { scenario, seeds, other, pause } => {
            meta::meta(scenario, seeds, other.as_deref(), pause)
        }
        Command::Planted { bug, seeds_max, swarm, detections, jobs: most } => {
            let search =
                swarm.map_or(Search::Preset { seeds_max }, |cpu_seconds| Search::Swarm { cpu_seconds });
            planted::run(bug, search, detections, jobs(most))
        }
        Command::Report(wanted) => report::report(&wanted),
        Command::Probe(wanted) => report::probe::probe(&wanted),
        Command::Scale(args) => scale::scale(&args),
        Command::Example { name } => {
            print!("{}", name.text());
            ExitCode::SUCCESS
        }
        Command::Invariants => {
            print!("{}", invariant_table::table());
            ExitCode::SUCCESS
        }
        Command::List => {
            for scenario in Scenario::value_variants() {
                println!("{:<20} {}", scenario.name(), scenario.about());
            }
            ExitCode::SUCCESS
        }
    }
}
