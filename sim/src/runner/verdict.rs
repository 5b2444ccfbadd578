//! The result of one run.

use std::{io::IsTerminal, time::Duration};

use weir_checker::check::Violation;

use super::failure::failure;
use crate::{faults::coverage::Coverage, scenarios::Scenario};

/// The outcome of a run.
pub(crate) struct Verdict {
    /// The violations, earliest first. It is empty if the run passed.
    pub(crate) violations: Vec<Violation>,
    /// The timeline.
    pub(crate) lines: Vec<String>,
    /// The short timeline. It is empty for a scenario without a plan.
    pub(crate) overview: String,
    /// Digest of the timeline.
    pub(crate) digest: u64,
    /// Simulated time that passed.
    pub(crate) simulated: Duration,
    /// Real time that it took. Not part of the timeline.
    pub(crate) real: Duration,
    /// One line of statistics.
    pub(crate) summary: String,
    /// Which faults were injected at which points.
    pub(crate) coverage: Coverage,
    /// How long it took, after the faults, until every key was written again.
    pub(crate) healed: Option<Duration>,
}

impl Verdict {
    pub(crate) fn print(&self, scenario: Scenario, seed: u64, replay: &str) {
        if !self.violations.is_empty() {
            print!("{}", failure(self));
        }
        println!(
            "{} seed {seed}: {}; {}; digest {:016x}; {:.1} simulated s",
            scenario.name(),
            if self.violations.is_empty() { "clean" } else { "VIOLATED" },
            self.summary,
            self.digest,
            self.simulated.as_secs_f64(),
        );
        // The real time goes to stderr, so that a seed always prints the same bytes on stdout.
        if std::io::stderr().is_terminal() {
            let (simulated, real) = (self.simulated.as_secs_f64(), self.real.as_secs_f64());
            eprintln!("took {real:.2} s ({:.0} simulated seconds per second)", simulated / real.max(1e-6));
        }
        if !self.violations.is_empty() {
            println!("replay: {replay}");
        }
    }
}
