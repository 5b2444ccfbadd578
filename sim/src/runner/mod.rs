//! Executes scenarios and presents the results.
//!
//! [`full_cluster`], [`standby`], [`raft`] and [`wal`] run one seed on the calling thread and return a [`Verdict`].
//! [`single`] wraps that for the command line. [`explore`], [`shrink`], [`meta`] and [`planted`] need many runs
//! and start one child process for each, through [`subprocess`].

#[cfg(test)]
mod client_library;
pub(crate) mod explore;
mod failure;
mod full_cluster;
pub(crate) mod invariant_table;
mod marks;
pub(crate) mod meta;
mod overview;
pub(crate) mod planted;
mod print;
mod raft;
mod resume;
pub(crate) mod shrink;
pub(crate) mod single;
mod standby;
pub(crate) mod subprocess;
mod verdict;
mod wal;

use std::time::{Duration, Instant};

use weir_checker::check::Violation;

use self::verdict::Verdict;
use crate::{
    faults::planted::Bug,
    scenarios::{Scenario, plan::Plan},
};

/// How to run a scenario.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// Print the timeline during the run.
    pub(crate) echo: bool,
}

/// Runs one seed on the calling thread.
pub(crate) fn run(scenario: Scenario, seed: u64, bug: Option<Bug>, options: Options) -> Verdict {
    match scenario.plan(seed) {
        Some(mut plan) => {
            plan.bug = bug;
            run_plan(&plan, options)
        }
        None => timed(|| match scenario {
            Scenario::Standby => standby::run(seed, bug, options),
            Scenario::Wal => wal::run(seed, bug, options),
            _ => raft::run(seed, bug, options, scenario == Scenario::Power),
        }),
    }
}

/// Runs a plan on the calling thread.
pub(crate) fn run_plan(plan: &Plan, options: Options) -> Verdict {
    timed(|| full_cluster::run(plan, options))
}

fn timed(run: impl FnOnce() -> Verdict) -> Verdict {
    let started = Instant::now();
    let mut verdict = run();
    // A run may leak its world, to save the time of dropping it.
    crate::world::process_clock::release();
    verdict.real = started.elapsed();
    verdict
}

/// Turns the messages of a model check into violations.
fn sentences(invariant: &'static str, now: Duration, found: Vec<String>) -> Vec<Violation> {
    let at = crate::world::micros(now);
    found.into_iter().map(|text| Violation { invariant, at, text }).collect()
}
