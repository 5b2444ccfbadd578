//! A running script's step count and limit, and the reasons for stopping it.

use crate::job::Invocation;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Instructions that take about a second. Commands and library calls are converted to instructions.
pub const STEPS_PER_SECOND: u64 = 50_000_000;
/// The lowest time limit of a script.
pub const LONG_STEPS: u64 = 5 * STEPS_PER_SECOND;

/// Instructions that take about this many milliseconds.
pub fn steps_in(ms: usize) -> u64 {
    (ms as u64).saturating_mul(STEPS_PER_SECOND / 1000)
}

/// The time limit of a script. None is stopped before `busy-reply-threshold`.
pub fn steps_max(busy_threshold_ms: usize) -> u64 {
    steps_in(busy_threshold_ms).max(LONG_STEPS)
}

/// The progress of a running script, and the conditions that stop it.
#[derive(Debug)]
pub struct Progress {
    /// The script is stopped after this many instructions.
    pub steps_max: u64,
    /// Instructions so far, roughly.
    pub steps: AtomicU64,
    /// Set by SCRIPT KILL to stop the script.
    pub killed: AtomicBool,
    /// The running call, if it is a function instead of a script.
    pub function: Mutex<Option<Arc<Invocation>>>,
}

impl Progress {
    /// Creates the progress of a script that has not started, with a limit of `steps_max` instructions.
    pub fn up_to(steps_max: u64) -> Arc<Progress> {
        let (steps, killed) = (AtomicU64::new(0), AtomicBool::new(false));
        Arc::new(Progress { steps_max, steps, killed, function: Mutex::default() })
    }
}

/// Why a script was stopped. A stopped script has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// It exceeded [`Progress::steps_max`].
    TooLong,
    /// SCRIPT KILL.
    Killed,
    /// It reached a limit on memory, disk space or nesting.
    Memory,
    /// It named no key, and must run again on the shard that owns this slot.
    Elsewhere(u16),
}
