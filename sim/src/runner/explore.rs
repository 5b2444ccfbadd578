//! `weir-sim explore`: runs many seeds of one scenario or of all, in parallel, and stops at the first failure.

use std::{
    io::IsTerminal,
    ops::Range,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::ValueEnum;

use crate::{
    faults::planted::Bug,
    runner::{
        marks,
        resume::{Findings, History, ResumeFile},
        subprocess::{self, RunResult},
    },
    scenarios::Scenario,
};

/// The time between two progress lines when the output is not a terminal.
const PROGRESS_EVERY: Duration = Duration::from_secs(15);
const BAR: usize = 30;

/// What to explore.
pub(crate) struct Args {
    /// `None` selects all scenarios.
    pub(crate) scenario: Option<Scenario>,
    pub(crate) seeds: Range<u64>,
    pub(crate) jobs: usize,
    pub(crate) bug: Option<Bug>,
    /// A file that lists the seeds that passed and the marks that they reached, so that a later invocation continues.
    pub(crate) resume: Option<PathBuf>,
    /// Print the table of coverage and fail on an empty cell.
    pub(crate) coverage: bool,
    /// List the marks that no seed reached.
    pub(crate) marks: bool,
}

/// Why a seed range or a scenario name is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ArgumentError {
    #[error("{text:?}: {error}")]
    NotANumber { text: String, error: std::num::ParseIntError },
    #[error("the seed range {0} is empty (the end is exclusive)")]
    EmptyRange(String),
    #[error("unknown scenario {0:?}; see `weir-sim list`")]
    UnknownScenario(String),
}

/// Parses `A..B`, `A..=B`, or `N` for `0..N`.
pub(crate) fn parse_range(text: &str) -> Result<Range<u64>, ArgumentError> {
    let number = |text: &str| {
        text.parse::<u64>().map_err(|error| ArgumentError::NotANumber { text: text.to_owned(), error })
    };
    let range = match text.split_once("..") {
        Some((first, end)) => match end.strip_prefix('=') {
            Some(last) => number(first)?..number(last)?.saturating_add(1),
            None => number(first)?..number(end)?,
        },
        None => 0..number(text)?,
    };
    if range.is_empty() { Err(ArgumentError::EmptyRange(text.to_owned())) } else { Ok(range) }
}

/// A scenario's name, or `all`.
pub(crate) fn parse_scenario(text: &str) -> Result<Option<Scenario>, ArgumentError> {
    if text == "all" {
        return Ok(None);
    }
    Scenario::from_str(text, false).map(Some).map_err(|_| ArgumentError::UnknownScenario(text.to_owned()))
}

pub(crate) fn explore(wanted: Args) -> ExitCode {
    if let Some(Err(error)) = wanted.bug.map(Bug::check_available) {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    if wanted.marks && !cfg!(debug_assertions) {
        eprintln!("release builds have no marks; build or install weir-sim with `--profile ci`");
        return ExitCode::from(2);
    }
    let unusable = |error: &dyn std::fmt::Display| {
        eprintln!("{}: {error}", wanted.resume.clone().unwrap_or_default().display());
        ExitCode::from(2)
    };
    let (mut file, mut history) =
        match wanted.resume.as_deref().map(|path| ResumeFile::open(path, wanted.bug)) {
            None => (None, History::default()),
            Some(Ok((file, history))) => (Some(file), history),
            Some(Err(error)) => return unusable(&error),
        };
    let scenarios: Vec<Scenario> =
        wanted.scenario.map_or_else(|| Scenario::value_variants().to_vec(), |one| vec![one]);
    let skipped = history.count(&scenarios, |seed| wanted.seeds.contains(seed));
    if skipped > 0 {
        println!("skipping {skipped} seeds that have passed before");
    }
    let outdated = history.count_outdated();
    if outdated > 0 {
        println!("ignoring {outdated} seeds that passed with another build or bug");
    }
    let mut findings = std::mem::take(&mut history.findings);
    let runs = wanted.seeds.clone().flat_map(|seed| scenarios.iter().map(move |scenario| (*scenario, seed)));
    let seeds = usize::try_from(wanted.seeds.end - wanted.seeds.start).unwrap_or(usize::MAX);
    let mut progress = Progress::new(seeds.saturating_mul(scenarios.len()) - skipped);
    let (mut failed, mut recorded) = (false, Ok(()));
    let end = subprocess::all(
        runs.filter(|(scenario, seed)| !history.has(*scenario, *seed)),
        wanted.jobs,
        |(scenario, seed)| subprocess::one_seed(*scenario, *seed, wanted.bug),
        |(scenario, seed), told| {
            if told.violations.is_empty() {
                if let Some(file) = &mut file {
                    recorded = file.add(*scenario, *seed, &told, &findings);
                }
                progress.clean(&told);
                findings.coverage.add(&told.coverage);
                findings.marks.extend(told.marks);
                return recorded.is_ok();
            }
            progress.end();
            println!("{} seed {seed} failed", scenario.name());
            print!("{}", told.report);
            println!("replay: {}", subprocess::replay_command(*scenario, *seed, wanted.bug));
            failed = true;
            false
        },
    );
    if let Err(error) = end {
        eprintln!("cannot run a simulation process: {error}");
        return ExitCode::from(2);
    }
    if failed {
        return ExitCode::from(1);
    }
    progress.end();
    if let Err(error) = recorded {
        return unusable(&error);
    }
    let Findings { marks: reached, coverage } = findings;
    println!("{}", progress.summary(wanted.jobs));
    if let Some(events) = coverage.events() {
        println!("{events}");
    }
    if let Some(summary) = marks::summary(&reached) {
        println!("{summary}");
    }
    if wanted.marks {
        print!("\n{}", marks::table(&reached));
    }
    if wanted.coverage {
        println!("\n{}", coverage.table());
        let missing = coverage.missing();
        if !missing.is_empty() {
            println!("not covered (explore more seeds or scenarios): {}", missing.join("; "));
            return ExitCode::from(1);
        }
    }
    ExitCode::SUCCESS
}

struct Progress {
    total: usize,
    done: usize,
    simulated_ms: u64,
    healed_ms: Vec<u64>,
    started: Instant,
    printed: Instant,
    bar: bool,
}

impl Progress {
    fn new(total: usize) -> Self {
        let now = Instant::now();
        Self {
            total,
            done: 0,
            simulated_ms: 0,
            healed_ms: Vec::new(),
            started: now,
            printed: now,
            bar: std::io::stderr().is_terminal(),
        }
    }

    fn clean(&mut self, told: &RunResult) {
        self.done += 1;
        self.simulated_ms += told.simulated_ms;
        self.healed_ms.extend(told.healed_ms);
        if self.bar {
            let full = BAR * self.done / self.total.max(1);
            eprint!("\r[{}{}] {}", "#".repeat(full), "-".repeat(BAR - full), self.line());
        } else if self.printed.elapsed() >= PROGRESS_EVERY {
            self.printed = Instant::now();
            println!("{}", self.line());
        }
    }

    fn line(&self) -> String {
        format!("{} of {} seeds clean, {:.2} seeds/s", self.done, self.total, self.rate())
    }

    fn end(&self) {
        if self.bar && self.done > 0 {
            eprintln!();
        }
    }

    fn rate(&self) -> f64 {
        self.done as f64 / self.started.elapsed().as_secs_f64().max(1e-6)
    }

    fn summary(&self, jobs: usize) -> String {
        let simulated = self.simulated_ms as f64 / 1000.0;
        let wall = self.started.elapsed().as_secs_f64().max(1e-6);
        let mut text = format!("{} seeds clean, {:.2} seeds/s with {jobs} jobs", self.done, self.rate());
        match subprocess::cpu_of_children().filter(|cpu| *cpu > 0.0) {
            Some(cpu) => text.push_str(&format!("; {:.0} simulated seconds per CPU second", simulated / cpu)),
            None => text.push_str(&format!("; {:.0} simulated seconds per second", simulated / wall)),
        }
        let mut healed = self.healed_ms.clone();
        healed.sort_unstable();
        if let (Some(p50), Some(p99)) =
            (healed.get(healed.len() / 2), healed.get((healed.len() * 99).div_ceil(100).saturating_sub(1)))
        {
            text.push_str(&format!("; recovery after faults: median {p50} ms, p99 {p99} ms"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_half_open_and_never_empty() {
        assert_eq!(parse_range("3..5"), Ok(3..5));
        assert_eq!(parse_range("3..=3"), Ok(3..4));
        assert_eq!(parse_range("4"), Ok(0..4));
        assert!(parse_range("5..5").is_err());
        assert!(parse_range("x").is_err());
    }

    #[test]
    fn a_scenario_is_known_by_name_and_all_is_all() {
        assert_eq!(parse_scenario("all"), Ok(None));
        assert_eq!(parse_scenario("power_loss"), Ok(Some(Scenario::PowerLoss)));
        assert!(parse_scenario("none").is_err());
    }
}
