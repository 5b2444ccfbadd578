//! `weir-sim report`: estimates how a user's cluster behaves under faults.
//!
//! [`spec`] reads the cluster specification, [`measure`] runs it once per seed under a [`load`], [`statistics`]
//! merges the runs, and [`text`] and [`html`] render the result. [`probe`] measures real hardware as input.

mod diagnostics;
pub(crate) mod example;
mod html;
mod load;
mod measure;
pub(crate) mod probe;
mod spec;
mod statistics;
mod text;

use std::{
    io::{IsTerminal, Write},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use self::{measure::Measured, spec::Checked, statistics::Figures};
use crate::runner::subprocess;

/// Arguments of `weir-sim report`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Cluster specification in TOML; `weir-sim example` prints one to start from.
    file: PathBuf,
    /// Also write a self-contained HTML report with charts.
    #[arg(long, value_name = "OUT")]
    html: Option<PathBuf>,
    /// Also write the results as JSON.
    #[arg(long, value_name = "OUT")]
    json: Option<PathBuf>,
    /// Override the number of runs.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: Option<u64>,
    /// Seed of the first run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of parallel runs (default: one per core).
    #[arg(long)]
    jobs: Option<usize>,
    /// Run one seed and print its measurements as JSON.
    #[arg(long, hide = true)]
    one: bool,
}

/// Runs the specification and writes the report.
pub(crate) fn report(wanted: &Args) -> ExitCode {
    let spec = match read(&wanted.file) {
        Ok(spec) => spec,
        Err(text) => {
            eprintln!("{}: {text}", wanted.file.display());
            return ExitCode::from(2);
        }
    };
    if wanted.one {
        let measured = measure::run(&spec, wanted.seed);
        println!("{}", serde_json::to_string(&measured).unwrap_or_default());
        return ExitCode::SUCCESS;
    }
    let runs = wanted.runs.unwrap_or(spec.runs);
    let measured = match all(wanted, runs) {
        Ok(measured) => measured,
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::from(2);
        }
    };
    let figures = Figures::of(&spec, &measured);
    print!("{}", text::tables(&spec, &figures));
    let mut written = Ok(());
    if let Some(out) = &wanted.html {
        let page = html::page(&spec, &figures);
        written = written.and_then(|()| save(out, &page));
    }
    if let Some(out) = &wanted.json {
        let text = serde_json::to_string_pretty(&figures).unwrap_or_default();
        written = written.and_then(|()| save(out, &text));
    }
    if let Err(text) = written {
        eprintln!("{text}");
        return ExitCode::from(2);
    }
    if figures.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

fn read(file: &Path) -> Result<Checked, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    spec::read(&text).map_err(|unusable| unusable.to_string())
}

fn save(out: &Path, text: &str) -> Result<(), String> {
    std::fs::write(out, text).map_err(|error| format!("{}: {error}", out.display()))
}

/// Every run in a process of its own.
fn all(wanted: &Args, runs: u64) -> Result<Vec<Measured>, String> {
    let jobs = wanted.jobs.unwrap_or_else(subprocess::cores).max(1);
    let command = |seed: &u64| {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("report").arg(&wanted.file).args(["--one", "--seed", &seed.to_string()]);
        Ok(command)
    };
    let mut measured = Vec::new();
    let mut failure = None;
    let bar = std::io::stderr().is_terminal();
    let seeds = wanted.seed..wanted.seed.saturating_add(runs);
    let end = subprocess::each(seeds, jobs, command, |seed, ended| {
        match serde_json::from_slice::<Measured>(&ended.stdout) {
            Ok(one) => measured.push((*seed, one)),
            Err(_) => failure = Some(format!("seed {seed}: {}", ended.last_words())),
        }
        if bar {
            eprint!("\r{} of {runs} runs", measured.len());
            let _ = std::io::stderr().flush();
        }
        failure.is_none()
    });
    if bar {
        eprintln!();
    }
    end.map_err(|error| format!("cannot start a simulation process: {error}"))?;
    if let Some(failure) = failure {
        return Err(failure);
    }
    measured.sort_by_key(|(seed, _)| *seed);
    Ok(measured.into_iter().map(|(_, one)| one).collect())
}
