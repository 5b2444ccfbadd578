//! Runs every variant with the same seeds, each run in its own process, and shows the progress.

use std::{collections::BTreeMap, io::IsTerminal, process::Command};

use super::{run::Measured, spec::Spec};
use crate::runner::subprocess::{self, BatchError};

/// Passes the specification to a run. The file may be a pipe, or may be edited meanwhile.
pub(super) const SPEC_VARIABLE: &str = "SIM_REPORT_SPEC";
/// Progress lines when standard error is not a terminal.
const PROGRESS_LINES_MAX: usize = 10;

pub(super) struct Batch<'a> {
    pub(super) text: &'a str,
    /// With their indexes in `text`.
    pub(super) variants: &'a [(usize, &'a Spec)],
    pub(super) first_seed: u64,
    /// Per variant.
    pub(super) runs: u64,
    pub(super) jobs: usize,
    pub(super) break_fsync: bool,
}

impl Batch<'_> {
    /// Returns the runs of each variant, in order of their seeds.
    pub(super) fn run(&self) -> Result<Vec<Vec<Measured>>, BatchError> {
        let seeds = (0..self.runs).map(|run| self.first_seed.wrapping_add(run));
        let work = seeds.flat_map(|seed| (0..self.variants.len()).map(move |variant| (variant, seed)));
        let command = |&(variant, seed): &(usize, u64)| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([
                "report",
                "--one",
                &self.variants[variant].0.to_string(),
                "--seed",
                &seed.to_string(),
            ]);
            command.args(self.break_fsync.then_some("--break-fsync")).env(SPEC_VARIABLE, self.text);
            Ok(command)
        };
        let mut results = vec![BTreeMap::new(); self.variants.len()];
        let (mut done, mut failure) = (0, None);
        self.show_progress(done);
        let ended = subprocess::each(work, self.jobs, command, |&(variant, seed), process| {
            let name = self.variants[variant].1.variant.as_ref();
            let label =
                format!("{}seed {seed}", name.map(|name| format!("variant {name:?}, ")).unwrap_or_default());
            match serde_json::from_slice::<Measured>(&process.stdout) {
                Ok(mut measured) => {
                    measured.violations.iter_mut().for_each(|text| *text = format!("{label}: {text}"));
                    results[variant].insert(seed, measured);
                    done += 1;
                    self.show_progress(done);
                }
                Err(_) => {
                    failure = Some(BatchError::NoResult { run: label, last_words: process.last_words() })
                }
            }
            failure.is_none()
        });
        if std::io::stderr().is_terminal() {
            eprintln!();
        }
        ended.map_err(BatchError::Spawn)?;
        match failure {
            Some(failure) => Err(failure),
            None => Ok(results.into_iter().map(|runs| runs.into_values().collect()).collect()),
        }
    }

    fn show_progress(&self, done: usize) {
        let total = self.variants.len() * self.runs as usize;
        if std::io::stderr().is_terminal() {
            eprint!("\r{done} of {total} runs");
        } else if done == total || done.is_multiple_of(total.div_ceil(PROGRESS_LINES_MAX)) {
            eprintln!("{done} of {total} runs");
        }
    }
}
