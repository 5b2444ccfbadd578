//! A thread that samples the servers' resident memory and prints progress.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::system::usage::resident_bytes;

const SAMPLE_EVERY: Duration = Duration::from_millis(20);
const PRINT_EVERY: Duration = Duration::from_secs(5);

#[derive(Default)]
struct State {
    pids: Vec<u32>,
    peak_bytes: f64,
    activity: String,
    entries: u64,
}

/// The thread ends when this is dropped.
pub(crate) struct Monitor(Arc<Mutex<State>>);

impl Monitor {
    pub(crate) fn start(pids: Vec<u32>) -> Monitor {
        let state = Arc::new(Mutex::new(State { pids, ..State::default() }));
        let weak = Arc::downgrade(&state);
        std::thread::spawn(move || {
            let (began, mut printed, mut entries) = (Instant::now(), Instant::now(), 0);
            while let Some(monitor) = weak.upgrade().map(Monitor) {
                let megabytes: Vec<u64> = monitor.sample().iter().map(|bytes| (bytes / 1e6) as u64).collect();
                if printed.elapsed() >= PRINT_EVERY {
                    let state = monitor.state();
                    let rate = (state.entries - entries) as f64 / printed.elapsed().as_secs_f64();
                    let (at, activity) = (began.elapsed().as_secs(), &state.activity);
                    eprintln!("[{at:>3} s] {activity}: {rate:.0} entries/s, RSS {megabytes:?} MB");
                    (printed, entries) = (Instant::now(), state.entries);
                }
                std::thread::sleep(SAMPLE_EVERY);
            }
        });
        Monitor(state)
    }

    pub(crate) fn watch(&self, pids: Vec<u32>) {
        self.state().pids = pids;
    }

    /// Names the activity in progress lines, and resets the peak.
    pub(crate) fn begin(&self, activity: String) {
        eprintln!("{activity}");
        let mut state = self.state();
        (state.activity, state.peak_bytes) = (activity, 0.0);
    }

    pub(crate) fn count(&self, entries: u64) {
        self.state().entries += entries;
    }

    /// The largest RSS of any one process since [`Monitor::begin`].
    pub(crate) fn peak_megabytes(&self) -> f64 {
        self.sample();
        self.state().peak_bytes / 1e6
    }

    fn sample(&self) -> Vec<f64> {
        let pids = self.state().pids.clone();
        // A node that has just been killed has no status file.
        let bytes: Vec<f64> = pids.into_iter().map(|pid| resident_bytes(pid).unwrap_or(0.0)).collect();
        let mut state = self.state();
        state.peak_bytes = bytes.iter().copied().fold(state.peak_bytes, f64::max);
        bytes
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }
}
