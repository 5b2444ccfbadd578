//! Clones a replica's state at a known log index, so that replicas can be compared.
//!
//! Under load, replicas are rarely at the same index, so each clones its state when it applies a *marker*
//! entry. The marker is an empty batch. It changes no state, and it costs nothing unless a comparison is
//! waiting for it.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use weir_stream::{Batch, Machine, Stamp};

pub(crate) const MARKER: Batch = Batch { stamp: Stamp { now_ms: 0 }, commands: Vec::new() };

/// The most clones that wait for a subscriber. More than one is needed because the markers of abandoned
/// comparisons may precede the awaited one.
const CLONES_MAX: usize = 4;

/// The state after the log entry at `index`.
pub(crate) struct Captured {
    pub(crate) index: u64,
    pub(crate) machine: Machine,
}

/// Tracks the log index of the state, and sends clones to a subscriber. Callers must hold the state lock when
/// the state changes or is cloned, so that the index matches the state.
#[derive(Default)]
pub(crate) struct Capture {
    index: AtomicU64,
    markers: AtomicU64,
    subscriber: Mutex<Option<mpsc::Sender<Captured>>>,
}

impl Capture {
    /// Records that the state includes the entry at `index`, or will before the state lock is released.
    pub(crate) fn advance(&self, index: u64) {
        self.index.store(index, Ordering::Relaxed);
    }

    /// Returns the index of the last entry that the state includes.
    pub(crate) fn index(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }

    /// Returns a number that grows with every entry except markers.
    pub(crate) fn version(&self) -> u64 {
        self.index() - self.markers.load(Ordering::Relaxed)
    }

    /// Sends the subscriber a clone of the state. Call it after applying a marker.
    pub(crate) fn mark(&self, machine: &Machine) {
        self.markers.fetch_add(1, Ordering::Relaxed);
        if let Some(subscriber) = &*self.subscriber.lock()
            && let Ok(permit) = subscriber.try_reserve()
        {
            permit.send(self.clone_state(machine));
        }
    }

    /// Returns a clone of the current state, and a receiver for the clones at later markers. This ends the
    /// previous subscription.
    pub(crate) fn subscribe(&self, machine: &Machine) -> (Captured, mpsc::Receiver<Captured>) {
        let (sender, receiver) = mpsc::channel(CLONES_MAX);
        *self.subscriber.lock() = Some(sender);
        (self.clone_state(machine), receiver)
    }

    pub(crate) fn clone_state(&self, machine: &Machine) -> Captured {
        Captured { index: self.index.load(Ordering::Relaxed), machine: machine.clone() }
    }
}
