//! Provides the clones of the state with which the checksums of replicas are compared.

use crate::handle::ShardHandle;
use crate::state::Core;
use crate::state::capture::{Captured, MARKER};
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_raft::{Nonce, ProposeError};
use weir_stream::Snapshot;

/// A clone of a replica's state, which can be advanced to the state at a later marker entry. It keeps deleted
/// data in memory until it is dropped.
pub struct Checkpoint {
    current: Captured,
    markers: mpsc::Receiver<Captured>,
    core: Arc<Core>,
}

impl Checkpoint {
    /// The last log entry in the clone.
    pub fn index(&self) -> u64 {
        self.current.index
    }

    /// The timestamp of the last command in the clone.
    pub fn last_stamp_ms(&self) -> u64 {
        self.current.machine.last_stamp_ms()
    }

    /// See [`Machine::last_log_ms`](weir_stream::Machine::last_log_ms).
    #[doc(hidden)]
    pub fn last_log_ms(&self) -> u64 {
        self.current.machine.last_log_ms()
    }

    /// Waits until the next marker is applied, and replaces the clone with the state at that marker. Returns
    /// `false` if a newer checkpoint of the replica exists.
    pub async fn advance(&mut self) -> bool {
        let Some(next) = self.markers.recv().await else { return false };
        self.release();
        self.current = next;
        true
    }

    /// The canonical encoding of the clone.
    pub fn snapshot(&self) -> Snapshot {
        self.current.machine.snapshot()
    }

    /// Frees the clone on a background thread, because it may be the last owner of a lot of data.
    fn release(&mut self) {
        // If the replica has stopped, the clone is freed here.
        let _ = self.core.garbage.send(std::mem::take(&mut self.current.machine).discard());
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        self.release();
        while let Ok(unused) = self.markers.try_recv() {
            self.current = unused;
            self.release();
        }
    }
}

impl ShardHandle {
    /// Clones the applied state, in constant time. `None` once the replica has stopped and dropped its state.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let core = &self.0.core;
        let (current, markers) = core.applied.capture.subscribe(&core.lock().machine);
        (!core.status.is_stopped()).then(|| Checkpoint { current, markers, core: core.clone() })
    }

    /// As [`ShardHandle::checkpoint`], but the clone never advances and does not disturb other checkpoints.
    pub fn clone_state(&self) -> Option<Checkpoint> {
        let core = &self.0.core;
        let current = core.applied.capture.clone_state(&core.lock().machine);
        (!core.status.is_stopped()).then(|| Checkpoint {
            current,
            markers: mpsc::channel(1).1,
            core: core.clone(),
        })
    }

    /// Proposes a marker for [`Checkpoint::advance`]. `nonce` must be random.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn propose_marker(&self, nonce: Nonce) -> Result<(), ProposeError> {
        self.group().propose(nonce, MARKER.encode().into()).await
    }
}
