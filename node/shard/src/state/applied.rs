//! How much of the log a replica has applied.

use crate::state::capture::Capture;
use tokio::sync::watch;

/// The applier's position in the log.
///
/// Raft delivers committed entries in runs. The applied index is published once per run, after its replies have been
/// sent. The index in `capture` advances with every entry, so it can be ahead.
pub(crate) struct Applied {
    pub(crate) capture: Capture,
    index: watch::Sender<u64>,
}

impl Applied {
    pub(super) fn new() -> Applied {
        Applied { capture: Capture::default(), index: watch::channel(0).0 }
    }

    /// Returns the index that was published last.
    pub(crate) fn index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Returns a receiver with which a task can wait for an index to be applied.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Announces that all entries up to `index` are applied.
    pub(crate) fn publish(&self, index: u64) {
        self.index.send_replace(index);
    }
}
