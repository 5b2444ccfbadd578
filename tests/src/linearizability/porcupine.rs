//! Runs the Go program in `tests/porcupine` on a log.

use super::log::Log;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::path::Path;
use std::process::Command;
use weir_checker::check::Violation;

/// The name of the invariant in a [`Violation`].
pub const LINEARIZABLE: &str = "linearizable";
/// The name that a key gets instead if Porcupine's time limit expired.
pub const DECIDED: &str = "porcupine_decides";

/// The result of a check.
#[derive(Debug)]
pub struct Checked {
    /// The operations in the history, without refused calls and lost reads.
    pub operations: usize,
    /// One for each key that is not known to be linearizable.
    pub violations: Vec<Violation>,
}

/// A line of the program's output.
#[derive(Deserialize)]
struct KeyResult {
    key: String,
    operations: usize,
    verdict: Verdict,
    #[serde(default)]
    culprit: String,
    #[serde(default)]
    start: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Linearizable,
    NotLinearizable,
    Undecided,
}

/// Checks the log with `program`. Leaves `calls.jsonl` in `dir`, and an HTML page for each key that is not linearizable.
///
/// # Errors
/// The program cannot be started, or rejects its input.
pub fn check(program: &Path, log: &Log, dir: &Path) -> Result<Checked> {
    let history = dir.join("calls.jsonl");
    log.write(&history)?;
    let output = Command::new(program).arg("-html").args([dir, &history]).output();
    let output =
        output.with_context(|| format!("cannot start {}; ops/porcupine builds it", program.display()))?;
    let mut checked = Checked { operations: 0, violations: Vec::new() };
    for result in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<KeyResult>() {
        let KeyResult { key, operations, verdict, culprit, start } = result.context("Porcupine's output")?;
        checked.operations += operations;
        let (invariant, text) = match verdict {
            Verdict::Linearizable => continue,
            Verdict::NotLinearizable => {
                (LINEARIZABLE, format!("Porcupine finds no valid order with {culprit}"))
            }
            Verdict::Undecided => {
                (DECIDED, format!("Porcupine ran out of time on the {operations} operations of {key}"))
            }
        };
        checked.violations.push(Violation { invariant, at: start, text });
    }
    let expected_code = i32::from(!checked.violations.is_empty());
    ensure!(
        output.status.code() == Some(expected_code) && checked.operations > 0,
        "{} ended with {}: {}",
        program.display(),
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(checked)
}
