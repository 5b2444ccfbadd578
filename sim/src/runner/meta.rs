//! Checks determinism: two runs of a seed must give the same timeline, byte for byte, or failures could not be
//! replayed.
//!
//! Each run has its own process, which exposes any dependence on per-process randomness such as hash keys and
//! addresses. If the second run uses another build of the same sources, this also exposes any dependence on the
//! compiler's choices, such as the order of fields and statics, or inlining. Pausing the second run exposes any dependence
//! on real time.

use std::{
    io::{self, Read},
    ops::Range,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Output, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{runner::subprocess, scenarios::Scenario};

/// How long `--pause` stops a run.
const PAUSE: Duration = Duration::from_secs(2);

/// Runs each seed twice. If `other` is set, that program makes the second run instead of this one.
pub(crate) fn meta(scenario: Scenario, seeds: Range<u64>, other: Option<&Path>, pause: bool) -> ExitCode {
    let this = match subprocess::this_program() {
        Ok(this) => this,
        Err(error) => {
            eprintln!("cannot locate the weir-sim executable: {error}");
            return ExitCode::from(2);
        }
    };
    let programs = [this.clone(), other.map_or(this, PathBuf::from)];
    for seed in seeds {
        match twice(scenario, seed, &programs, pause) {
            Ok(lines) => println!("{} seed {seed}: {lines} lines, identical in both runs", scenario.name()),
            Err(Difference::Found(text)) => {
                println!("seed {seed}: {text}");
                return ExitCode::from(1);
            }
            Err(Difference::NotRun(error)) => {
                eprintln!("seed {seed}: {error}");
                return ExitCode::from(2);
            }
        }
    }
    ExitCode::SUCCESS
}

/// Why the timelines of two runs could not be confirmed as equal.
enum Difference {
    Found(String),
    NotRun(RunError),
}

/// Why a run produced no timeline.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("cannot run {}: {error}", .program.display())]
    Spawn { program: PathBuf, error: io::Error },
    #[error("no timeline ({error}); {}: {}", .output.status, String::from_utf8_lossy(&.output.stderr))]
    NoTimeline { error: io::Error, output: Output },
}

fn twice(scenario: Scenario, seed: u64, programs: &[PathBuf; 2], pause: bool) -> Result<usize, Difference> {
    let dir = std::env::temp_dir();
    let run = |which: &str, program: &Path, pause_at: Option<u64>| -> Result<String, RunError> {
        let path = dir.join(format!("weir-sim-{}-{}-{seed}-{which}", std::process::id(), scenario.name()));
        let text = timeline(program, scenario, seed, &path, pause_at);
        let _ = std::fs::remove_file(&path);
        text
    };
    let first = run("a", &programs[0], None).map_err(Difference::NotRun)?;
    let halfway = pause.then_some(first.len() as u64 / 2);
    let second = run("b", &programs[1], halfway).map_err(Difference::NotRun)?;
    match first_difference(&first, &second) {
        None => Ok(first.lines().count()),
        Some(text) => Err(Difference::Found(text)),
    }
}

fn timeline(
    program: &Path,
    scenario: Scenario,
    seed: u64,
    path: &Path,
    pause_at: Option<u64>,
) -> Result<String, RunError> {
    let mut command = subprocess::one_seed_of(program, scenario, seed, None);
    command.arg("--trace-file").arg(path);
    let output = match pause_at {
        Some(bytes) => run_with_pause(command, bytes),
        None => command.output(),
    };
    let output = output.map_err(|error| RunError::Spawn { program: program.to_owned(), error })?;
    std::fs::read_to_string(path).map_err(|error| RunError::NoTimeline { error, output })
}

/// Runs `command`, and stops its process for [`PAUSE`] once it has printed `bytes` of its timeline.
fn run_with_pause(mut command: Command, bytes: u64) -> io::Result<Output> {
    let mut child = command.arg("--trace").stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let stderr = child.stderr.as_mut().expect("stderr is piped");
    io::copy(&mut stderr.take(bytes), &mut io::sink())?;
    kill_process(Pid::from_child(&child), Signal::STOP)?;
    std::thread::sleep(PAUSE);
    kill_process(Pid::from_child(&child), Signal::CONT)?;
    child.wait_with_output()
}

/// The first line in which two timelines differ, with both versions.
fn first_difference(first: &str, second: &str) -> Option<String> {
    if first == second {
        return None;
    }
    let mut at = 0;
    let (mut a, mut b) = (first.lines(), second.lines());
    loop {
        at += 1;
        match (a.next(), b.next()) {
            (Some(a), Some(b)) if a == b => {}
            (None, None) => return Some("timelines differ in line endings only".to_owned()),
            (a, b) => {
                return Some(format!(
                    "timelines differ at line {at}\n  first:  {}\n  second: {}",
                    a.unwrap_or("(end of timeline)"),
                    b.unwrap_or("(end of timeline)")
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_differing_line_is_named() {
        assert_eq!(first_difference("a\nb\n", "a\nb\n"), None);
        assert!(first_difference("a\nb\n", "a\nc\n").is_some_and(|t| t.contains("line 2")));
        assert!(first_difference("a\n", "a\nb\n").is_some_and(|t| t.contains("(end of timeline)")));
    }
}
