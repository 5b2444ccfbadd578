//! Prints the result of one run.

use std::io::IsTerminal;

use super::{Verdict, failure::failure};
use crate::scenarios::Scenario;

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
