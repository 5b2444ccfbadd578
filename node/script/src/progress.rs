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

/// How far a script is, and when it is ended.
#[derive(Debug)]
pub struct Progress {
    /// After so many instructions it ends.
    pub steps_max: u64,
    /// Instructions so far, roughly.
    pub steps: AtomicU64,
    /// It is to end now.
    pub killed: AtomicBool,
    /// The function that runs, if it is one.
    pub function: Mutex<Option<Arc<Invocation>>>,
}

impl Progress {
    /// Of a script that has not begun.
    pub fn up_to(steps_max: u64) -> Arc<Progress> {
        let (steps, killed) = (AtomicU64::new(0), AtomicBool::new(false));
        Arc::new(Progress { steps_max, steps, killed, function: Mutex::default() })
    }
}

/// Why a script was ended. It has no effect then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// After [`Progress::steps_max`].
    TooLong,
    /// SCRIPT KILL.
    Killed,
    /// It reached a limit on memory, disk space or nesting.
    Memory,
    /// It named no key, and has to run where this slot is.
    Elsewhere(u16),
}
