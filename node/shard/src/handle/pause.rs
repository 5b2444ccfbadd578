//! Pauses a leader's writes, so that several shards can be cloned at one common instant.

use crate::handle::ShardHandle;
use crate::request::{Answer, ReadMode};
use crate::state::Core;
use tokio::sync::OwnedMutexGuard;
use weir_env::time::{Duration, timeout};
use weir_stream::{Machine, Query};

/// How often a pause checks the proposals in flight. Polling is needed because a rejected proposal does not
/// advance the applied index.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// A guard that stops the replica from proposing batches. Writes wait in the queue, and reads are still
/// served.
pub struct WritePause {
    shard: ShardHandle,
    term: u64,
    version: u64,
    _guard: OwnedMutexGuard<()>,
}

impl ShardHandle {
    /// Stops proposing, waits for the batches in flight, and clones the state. `None` if this replica does not lead.
    ///
    /// The caller must bound the wait and the life of the pause. Dropping either resumes the writes.
    pub async fn pause_writes(&self) -> Option<(WritePause, Machine)> {
        let core = &self.0.core;
        let guard = core.proposals.pause_lock().lock_owned().await;
        let mut applied = core.applied.watch();
        while self.serving() && core.proposals.in_flight().len() > 0 {
            let _ = timeout!(DRAIN_POLL, applied.changed()).await;
        }
        let term = core.status.term();
        let (version, machine) = with_version(core, Machine::clone);
        self.serving().then(|| (WritePause { shard: self.clone(), term, version, _guard: guard }, machine))
    }

    /// Clones a state that includes every write acknowledged so far. `None` if this replica does not lead.
    pub async fn clone_as_leader(&self) -> Option<Machine> {
        self.confirm_leadership().await.then(|| self.machine(Machine::clone))
    }

    async fn confirm_leadership(&self) -> bool {
        matches!(self.read(Query::KeyCount, ReadMode::Leader, None, None).await, Answer::Reply { .. })
    }
}

impl WritePause {
    /// Resumes the writes. Returns whether the clone was the shard's latest state up to this call.
    pub async fn end(self) -> bool {
        let core = &self.shard.0.core;
        self.shard.confirm_leadership().await
            && core.status.term() == self.term
            && with_version(core, |_| ()).0 == self.version
    }
}

/// The markers of checksums bypass a pause, but they do not change the version.
fn with_version<T>(core: &Core, look: impl FnOnce(&Machine) -> T) -> (u64, T) {
    let state = core.lock();
    (core.applied.capture.version(), look(&state.machine))
}
