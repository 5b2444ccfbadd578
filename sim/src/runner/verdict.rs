//! The result of one run.

use std::time::Duration;

use weir_checker::check::Violation;

use crate::faults::coverage::Coverage;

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
