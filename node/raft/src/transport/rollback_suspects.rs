//! Passes the peers that have lost acknowledged entries from the node's leaders to its rollback detection.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::NodeId;

#[derive(Default)]
pub(crate) struct RollbackSuspects {
    /// Each peer is here at most once.
    waiting: Mutex<VecDeque<NodeId>>,
    added: Notify,
}

impl RollbackSuspects {
    pub(crate) fn add(&self, peer: NodeId) {
        let mut waiting = self.waiting.lock();
        if !waiting.contains(&peer) {
            waiting.push_back(peer);
            self.added.notify_one();
        }
    }

    pub(crate) async fn next(&self) -> NodeId {
        loop {
            if let Some(peer) = self.waiting.lock().pop_front() {
                return peer;
            }
            self.added.notified().await;
        }
    }
}
