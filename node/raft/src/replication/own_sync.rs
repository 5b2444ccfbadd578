//! Reports the leader's own sync to openraft together with a follower's acknowledgement.
//!
//! The leader's sync usually ends first, and commits nothing by itself. Reporting it at once would wake the runtime's
//! thread only to go back to sleep.

use openraft::storage::IOFlushed;
use parking_lot::Mutex;

use crate::protocol::types::TypeConfig;

#[derive(Default)]
pub(crate) struct OwnSync(Mutex<State>);

#[derive(Default)]
struct State {
    /// The highest index that any follower has acknowledged.
    acknowledged: u64,
    /// openraft keeps only a watermark, so a later sync replaces an earlier one.
    unreported: Option<IOFlushed<TypeConfig>>,
}

impl OwnSync {
    /// The entries from index `first` on are on disk, and cannot be committed without a follower.
    pub(crate) fn ended(&self, first: u64, callback: IOFlushed<TypeConfig>) {
        let mut state = self.0.lock();
        state.unreported = Some(callback);
        if state.acknowledged >= first {
            state.report();
        }
    }

    pub(crate) fn acknowledged(&self, index: u64) {
        let mut state = self.0.lock();
        state.acknowledged = state.acknowledged.max(index);
        state.report();
    }

    /// Stops waiting for an acknowledgement.
    pub(crate) fn report(&self) {
        self.0.lock().report();
    }
}

impl State {
    fn report(&mut self) {
        if let Some(callback) = self.unreported.take() {
            callback.io_completed(Ok(()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::type_config::TypeConfigExt;

    use super::*;

    #[test]
    fn a_sync_is_reported_once_it_can_commit_an_entry() {
        let own = OwnSync::default();
        let sync = |first| {
            let (sender, reported) = TypeConfig::oneshot();
            own.ended(first, IOFlushed::signal(sender));
            reported
        };
        let mut early = sync(5);
        assert!((&mut early).now_or_never().is_none());
        own.acknowledged(6);
        assert!(matches!(early.now_or_never(), Some(Ok(Ok(())))));
        assert!(matches!(sync(6).now_or_never(), Some(Ok(Ok(())))), "the follower was faster");
        let unanswered = sync(7);
        own.report();
        assert!(matches!(unanswered.now_or_never(), Some(Ok(Ok(())))));
    }
}
