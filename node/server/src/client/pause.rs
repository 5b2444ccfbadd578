//! CLIENT PAUSE: the node keeps reading the commands of its clients, but does not start them until the pause ends.

use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Whether the clients of this node are paused, and for how long.
#[derive(Debug, Default)]
pub struct Pause {
    any: AtomicBool,
    /// The monotonic time at which the pause ends, and whether it applies only to writes.
    state: Mutex<(Duration, bool)>,
}

impl Pause {
    /// Pauses clients until the monotonic time `until`. A longer pause that is already in effect is not shortened.
    pub fn begin(&self, until: Duration, writes_only: bool) {
        let mut state = self.state.lock();
        *state = (state.0.max(until), writes_only);
        self.any.store(true, Relaxed);
    }

    /// Ends the pause immediately.
    pub fn end(&self) {
        *self.state.lock() = (Duration::ZERO, false);
        self.any.store(false, Relaxed);
    }

    /// Whether a command has to wait. `now` is called only during a pause, which saves reading the clock for every
    /// command.
    pub fn holds(&self, writes: bool, now: impl FnOnce() -> Duration) -> bool {
        if !self.any.load(Relaxed) {
            return false;
        }
        let mut state = self.state.lock();
        let (until, writes_only) = *state;
        if now() >= until {
            *state = (Duration::ZERO, false);
            self.any.store(false, Relaxed);
            return false;
        }
        writes || !writes_only
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_pause_allows_reads_and_expires() {
        let pause = Pause::default();
        let at = Duration::from_secs;
        assert!(!pause.holds(true, || at(0)));
        pause.begin(at(9), false);
        pause.begin(at(5), true);
        assert!(pause.holds(true, || at(8)) && !pause.holds(false, || at(8)), "never shorter");
        assert!(!pause.holds(true, || at(9)));
        pause.begin(at(5), true);
        pause.end();
        assert!(!pause.holds(true, || at(0)));
    }
}
