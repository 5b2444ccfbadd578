//! Counts the commands of clients by slot.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use weir_stream::{SLOT_COUNT, Slot};

/// The commands that a node's replicas have received since it started. A numbered database counts at its home slot.
pub struct SlotCommands(Box<[AtomicU64]>);

impl Default for SlotCommands {
    fn default() -> Self {
        SlotCommands((0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect())
    }
}

impl SlotCommands {
    pub(crate) fn add(&self, slot: Slot, commands: u64) {
        self.0[usize::from(slot.0)].fetch_add(commands, Relaxed);
    }

    /// The count of each slot.
    pub fn all(&self) -> Vec<u64> {
        self.0.iter().map(|count| count.load(Relaxed)).collect()
    }
}
