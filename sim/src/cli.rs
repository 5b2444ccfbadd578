//! The command line: arguments, help texts and dispatch.

use std::{path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand, ValueEnum};

use crate::{
    faults::planted::Bug,
    report,
    runner::{
        explore, invariant_table, meta, planted, shrink,
        single::{self, Output},
        subprocess,
    },
    scenarios::Scenario,
};

/// Simulated Weir clusters: run a seed, explore many, cut a failure down, prove that seeds repeat.
#[derive(Parser)]
#[command(name = "weir-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the scenarios.
    List,
    /// Run one seed of a scenario. Exits 1 and prints what was violated if anything was.
    Run {
        /// Scenario, see `list`.
        scenario: Scenario,
        /// Which run.
        #[arg(long)]
        seed: u64,
        /// Nodes instead of what the seed draws.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
        nodes: Option<u16>,
        /// Seconds of work instead of what the seed draws; faults after that are left out.
        #[arg(long)]
        seconds: Option<u64>,
        /// Plant a bug that the checks have to find.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
        #[command(flatten)]
        output: Output,
    },
    /// Run many seeds; stop at the first that fails and print how to replay it.
    Explore {
        /// Scenario, see `list`, or `all`.
        #[arg(value_parser = explore::parse_scenario)]
        scenario: ScenarioOrAll,
        /// Seeds, `A..B` (B excluded) or `N` for `0..N`.
        #[arg(long, default_value = "0..100", value_parser = explore::parse_range)]
        seeds: std::ops::Range<u64>,
        /// Runs at a time; all cores by default.
        #[arg(long)]
        jobs: Option<usize>,
        /// Keep clean seeds in this file and leave out those that it holds.
        #[arg(long)]
        resume: Option<PathBuf>,
        /// Print which faults struck where; fail when one never did although it can.
        #[arg(long)]
        coverage: bool,
        /// Plant a bug: then a failing seed is what is looked for.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
    },
    /// Run a plan from a file, as `shrink` writes it.
    Replay {
        /// The file.
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Cut a failing seed down to the fewest faults, clients and calls that still fail; write that to a file.
    Shrink {
        /// Scenario, see `list`.
        scenario: Scenario,
        /// Which run.
        #[arg(long)]
        seed: u64,
        /// The file; by default SCENARIO-SEED.json here.
        #[arg(long)]
        out: Option<PathBuf>,
        /// The planted bug of that run.
        #[arg(long = "break", value_name = "BUG")]
        bug: Option<Bug>,
    },
    /// Run each seed twice and compare the timelines byte for byte.
    Meta {
        /// Scenario, see `list`.
        #[arg(long, default_value = "smoke")]
        scenario: Scenario,
        /// Seeds, `A..B` (B excluded) or `N` for `0..N`.
        #[arg(long, default_value = "0..3", value_parser = explore::parse_range)]
        seeds: std::ops::Range<u64>,
        /// Another build of this program, of the same sources, for the second run of each seed.
        #[arg(long, value_name = "PROGRAM")]
        other: Option<PathBuf>,
    },
    /// Plant every bug in turn; fail when one is not caught, or only by a check that says something else.
    Planted {
        /// Only this one.
        bug: Option<Bug>,
        /// Most seeds a bug may take.
        #[arg(long, default_value_t = 1000)]
        seeds_max: u64,
        /// Runs at a time; all cores by default.
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// List the invariants: which promise each is about, what it says, which planted bugs it catches.
    Invariants,
    /// Tell what a cluster of yours would do under faults: gaps, redeliveries, WAIT, what its disks allow.
    Report(report::Args),
    /// Print an example cluster specification for `report`.
    Example {
        /// The example to print.
        #[arg(default_value = "three-zones")]
        name: report::example::Example,
    },
    /// Measure how long a sync and a round trip take on this machine, for a report's file.
    Probe(report::probe::Args),
}

/// One scenario or, `None`, all.
type ScenarioOrAll = Option<Scenario>;

/// Parses the arguments and runs the subcommand.
pub(crate) fn run() -> ExitCode {
    let jobs = |jobs: Option<usize>| jobs.unwrap_or_else(subprocess::cores).max(1);
    match Cli::parse().command {
        Command::Run { scenario, seed, nodes, seconds, bug, output } => {
            single::run(scenario, seed, nodes, seconds, bug, &output)
        }
        Command::Replay { file, output } => single::replay(&file, &output),
        Command::Explore { scenario, seeds, jobs: most, resume, coverage, bug } => {
            explore::explore(explore::Args { scenario, seeds, jobs: jobs(most), bug, resume, coverage })
        }
        Command::Shrink { scenario, seed, out, bug } => shrink::shrink(scenario, seed, bug, out),
        Command::Meta { scenario, seeds, other } => meta::meta(scenario, seeds, other.as_deref()),
        Command::Planted { bug, seeds_max, jobs: most } => planted::run(bug, seeds_max, jobs(most)),
        Command::Report(wanted) => report::report(&wanted),
        Command::Probe(wanted) => report::probe::probe(&wanted),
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
