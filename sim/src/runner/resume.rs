//! The file of `explore --resume`. It has one record per line, and is only appended to.
//!
//! A `build` line names the program and the planted bug that the following records belong to. Records of any other say
//! nothing about this sweep, so their seeds run again.

use std::{
    collections::BTreeSet,
    fs::{File, TryLockError},
    hash::{DefaultHasher, Hasher},
    io::{self, Read, Write},
    path::Path,
};

use clap::ValueEnum;

use crate::{
    faults::{coverage::Coverage, planted::Bug},
    runner::subprocess::{self, RunResult},
    scenarios::Scenario,
};

/// Why a sweep cannot use a resume file.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResumeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("line {0} was not written by `weir-sim explore`; choose another file for --resume")]
    Malformed(usize),
    #[error("another sweep is using this file; wait for it, or choose another for --resume")]
    InUse,
}

/// What the passing runs of a sweep have shown.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) marks: BTreeSet<String>,
    pub(super) coverage: Coverage,
}

/// The earlier runs in a resume file.
#[derive(Default)]
pub(super) struct History {
    /// The names of the scenarios, and the seeds.
    passed: BTreeSet<(String, u64)>,
    /// Those that passed with another build or bug.
    outdated: BTreeSet<(String, u64)>,
    pub(super) findings: Findings,
}

impl History {
    pub(super) fn has(&self, scenario: Scenario, seed: u64) -> bool {
        !self.passed.is_empty() && self.passed.contains(&(scenario.name(), seed))
    }

    /// The number of runs of `scenarios` that it has with a seed for which `is_wanted` is true.
    pub(super) fn count(&self, scenarios: &[Scenario], is_wanted: impl Fn(&u64) -> bool) -> usize {
        let names = BTreeSet::from_iter(scenarios.iter().map(|scenario| scenario.name()));
        self.passed.iter().filter(|(name, seed)| names.contains(name) && is_wanted(seed)).count()
    }

    /// The number of runs that have passed only with another build or bug.
    pub(super) fn count_outdated(&self) -> usize {
        self.outdated.difference(&self.passed).count()
    }

    fn parse(text: &str, build: &str) -> Result<History, ResumeError> {
        let (mut history, mut is_current) = (History::default(), false);
        for (line, number) in text.lines().zip(1..) {
            let malformed = || ResumeError::Malformed(number);
            match line.split_once(' ').ok_or_else(malformed)? {
                ("build", other) => is_current = other == build,
                ("mark" | "coverage", _) if !is_current => {}
                ("mark", place) => _ = history.findings.marks.insert(place.to_owned()),
                ("coverage", json) => {
                    history.findings.coverage.add(&serde_json::from_str(json).map_err(|_| malformed())?);
                }
                (scenario, seed) => {
                    Scenario::from_str(scenario, false).map_err(|_| malformed())?;
                    let runs = if is_current { &mut history.passed } else { &mut history.outdated };
                    runs.insert((scenario.to_owned(), seed.parse().map_err(|_| malformed())?));
                }
            }
        }
        Ok(history)
    }
}

pub(super) struct ResumeFile(File);

impl ResumeFile {
    /// Opens or creates the file for a sweep of this program with `bug`.
    pub(super) fn open(path: &Path, bug: Option<Bug>) -> Result<(ResumeFile, History), ResumeError> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(subprocess::this_program()?)?);
        let build = format!("{:016x} {}", hasher.finish(), bug.map_or("none", Bug::name));
        let (mut file, mut text) =
            (File::options().read(true).append(true).create(true).open(path)?, String::new());
        // The records of two sweeps would mix under one `build` line.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(ResumeError::InUse);
        }
        file.read_to_string(&mut text)?;
        // An interrupted sweep may have left a partial record after its last whole one.
        let whole = match text.rfind('\n') {
            Some(end) => &text[..=end],
            None if text.is_empty() => "",
            None => return Err(ResumeError::Malformed(1)),
        };
        let history = History::parse(whole, &build)?;
        if whole.len() < text.len() {
            file.set_len(whole.len() as u64)?;
        }
        file.write_all(format!("build {build}\n").as_bytes())?;
        Ok((ResumeFile(file), history))
    }

    /// Records a passing run. `known` has the findings before it.
    pub(super) fn add(
        &mut self,
        scenario: Scenario,
        seed: u64,
        run: &RunResult,
        known: &Findings,
    ) -> io::Result<()> {
        let mut lines =
            Vec::from_iter(run.marks.difference(&known.marks).map(|place| format!("mark {place}\n")));
        lines.push(format!("coverage {}\n", serde_json::to_string(&run.coverage)?));
        lines.push(format!("{} {seed}\n", scenario.name()));
        self.0.write_all(lines.concat().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_records_of_this_build_count() {
        let text = "wal 1\nbuild a none\nmark x\nwal 2\nbuild a fsync\nmark y\nwal 3\nbuild a none\nwal 4\n";
        let history = History::parse(text, "a none").unwrap();
        assert_eq!([1, 2, 3, 4].map(|seed| history.has(Scenario::Wal, seed)), [false, true, false, true]);
        assert_eq!((history.count_outdated(), history.findings.marks), (2, ["x".to_owned()].into()));
        assert!(matches!(History::parse("port 7000\n", "a none"), Err(ResumeError::Malformed(1))));
    }

    #[test]
    fn two_sweeps_cannot_share_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let _first = ResumeFile::open(file.path(), None).unwrap();
        assert!(matches!(ResumeFile::open(file.path(), None), Err(ResumeError::InUse)));
    }
}
