//! Clones a replica's state at a known log index, so that replicas can be compared.
//!
//! Busy replicas meet at a marker in the log. The marker is an empty batch, so it changes no state, and it costs
//! nothing unless a comparison is waiting for it.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use weir_stream::{Batch, Machine, Stamp};

pub(crate) const MARKER: Batch = Batch { stamp: Stamp { now_ms: 0 }, commands: Vec::new() };

/// Markers of abandoned comparisons may precede the awaited one. Clones beyond this many are not made.
const CLONES_MAX: usize = 4;

/// The state after the log entry at `index`.
pub(crate) struct Captured {
    pub(crate) index: u64,
    pub(crate) machine: Machine,
}

/// Callers hold the state's lock whenever the state changes or is cloned, so that index and state agree.
#[derive(Default)]
pub(crate) struct Capture {
    index: AtomicU64,
    subscriber: Mutex<Option<mpsc::Sender<Captured>>>,
}

impl Capture {
    /// The state includes the entry at `index`, or will before its lock is released.
    pub(crate) fn advance(&self, index: u64) {
        self.index.store(index, Ordering::Relaxed);
    }

    /// The last entry in the state.
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }

    /// The last entry was a marker.
    pub(crate) fn mark(&self, machine: &Machine) {
        if let Some(subscriber) = &*self.subscriber.lock()
            && let Ok(permit) = subscriber.try_reserve()
        {
            permit.send(self.clone_state(machine));
        }
    }

    /// Returns the current state and those at later markers. Ends the previous subscription.
    pub(crate) fn subscribe(&self, machine: &Machine) -> (Captured, mpsc::Receiver<Captured>) {
        let (sender, receiver) = mpsc::channel(CLONES_MAX);
        *self.subscriber.lock() = Some(sender);
        (self.clone_state(machine), receiver)
    }

    pub(crate) fn clone_state(&self, machine: &Machine) -> Captured {
        Captured { index: self.index.load(Ordering::Relaxed), machine: machine.clone() }
    }
}
