//! The interface of the replicated state machine.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use weir_store::LogPosition;

use crate::proposal::{Fate, Nonce};
use crate::snapshot::codec::{SnapshotSink, SnapshotSource};
use crate::snapshot::offload::Offload;

/// The state that a group replicates.
///
/// Every index arrives exactly once and in order, from one task at a time. The machine starts empty, and is rebuilt
/// from the newest snapshot and the log after it.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries. Must not block or take long.
    fn apply(&mut self, batch: Vec<Committed>);

    /// As [`StateMachine::apply`], for a machine that may be unable to read an entry. A group calls only this.
    ///
    /// # Errors
    /// The index of the first entry that it cannot read, and why. No later one was applied, and the replica stops.
    fn try_apply(&mut self, batch: Vec<Committed>) -> Result<(), (u64, String)> {
        self.apply(batch);
        Ok(())
    }

    /// Reports the outcome of a proposal that will not be delivered to `apply`.
    fn settle(&mut self, nonce: Nonce, fate: Fate);

    /// Returns an immutable view of the current state, in constant time.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;

    /// An upper estimate of a snapshot's size, in constant time; that much disk space is kept free for it. With
    /// `None` the size of the last snapshot is used.
    fn state_bytes(&self) -> Option<u64> {
        None
    }

    /// `Some` if the machine keeps a part of its state in the group's block files. Called once, at the start.
    fn offload(&self) -> Option<Arc<dyn Offload>> {
        None
    }

    /// Selects the payloads that are synced before they count as committed, in every durability mode.
    fn always_synced(&self) -> fn(&[u8]) -> bool {
        |_| false
    }

    /// Begins to receive a state that may replace this one. Entries can still be applied meanwhile, and the sink
    /// can be dropped unfinished.
    fn begin_restore(&mut self) -> Box<dyn SnapshotSink>;

    /// Replaces the state with the snapshot that `sink` received. `at` is the last entry that the snapshot covers.
    ///
    /// # Errors
    /// The received bytes are not a valid state. The replica stops.
    fn finish_restore(&mut self, sink: Box<dyn SnapshotSink>, at: LogPosition) -> Result<(), String>;
}

/// A committed log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The entry's term and index.
    pub position: LogPosition,
    /// The proposed bytes. `None` for Raft's own entries, which only advance the applied position.
    pub payload: Option<Bytes>,
    /// The proposal's nonce, if this process proposed the entry and is waiting for its outcome.
    pub nonce: Option<Nonce>,
}

/// One lock serializes settling proposals and applying entries.
pub(crate) type SharedMachine = Arc<Mutex<Box<dyn StateMachine>>>;
