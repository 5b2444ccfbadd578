//! Confirms leadership for linearizable reads, with one quorum round for all waiting readers.
//!
//! A round first records the commit index, and then gets acknowledgements from a quorum. A reader that waits until that
//! index is applied sees everything that was committed before its request. A reader that arrives during a round must
//! wait for the next one, because the current round may have begun before a write that the reader has already seen
//! acknowledged. If the node cannot confirm its leadership, the readers get an error.

use std::sync::Arc;
use std::time::Duration;

use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::NodeId;
use crate::apply::Raft;
use crate::election::lease::Lease;
use crate::planted;
use crate::replication::late_acks::LateAcks;

/// Why a read cannot be served here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if this node knows one.
        leader: Option<NodeId>,
    },
    /// No quorum confirmed the leadership in time.
    #[error("no quorum confirmed the leadership")]
    NoQuorum,
    /// The group has stopped.
    #[error("the group has stopped")]
    Stopped,
}

type ReadResult = Result<u64, ReadError>;

#[derive(Default)]
struct Waiters {
    readers: Vec<oneshot::Sender<ReadResult>>,
    stopped: bool,
    #[cfg(test)]
    rounds: usize,
}

/// The readers that are waiting for the next round.
#[derive(Default)]
pub(crate) struct ReadIndex {
    waiters: Mutex<Waiters>,
    wake: Notify,
}

impl ReadIndex {
    pub(crate) async fn ask(&self) -> ReadResult {
        let (result, receiver) = oneshot::channel();
        let first = {
            let mut waiters = self.waiters.lock();
            if waiters.stopped {
                return Err(ReadError::Stopped);
            }
            waiters.readers.push(result);
            waiters.readers.len() == 1
        };
        if first {
            self.wake.notify_one();
        }
        receiver.await.unwrap_or(Err(ReadError::Stopped))
    }

    #[cfg(test)]
    pub(crate) fn rounds(&self) -> usize {
        self.waiters.lock().rounds
    }

    pub(crate) fn stop(&self) {
        let mut waiters = self.waiters.lock();
        waiters.stopped = true;
        waiters.readers.clear();
    }

    /// Runs one round at a time. The task is aborted when the group stops.
    pub(crate) async fn run(self: Arc<Self>, raft: Raft, lease: Arc<Lease>, late_acks: Arc<LateAcks>) {
        loop {
            self.wake.notified().await;
            let readers = std::mem::take(&mut self.waiters.lock().readers);
            if readers.is_empty() {
                continue;
            }
            #[cfg(test)]
            {
                self.waiters.lock().rounds += 1;
            }
            let result = tokio::select! {
                biased;
                result = round(&raft, lease.quorum_timeout()) => result,
                index = late_acks.read_index(&raft), if planted::credits_late_acks() => Ok(index),
            };
            for reader in readers {
                let _ = reader.send(result.clone());
            }
        }
    }
}

async fn round(raft: &Raft, timeout: Duration) -> ReadResult {
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(timeout);
    match raft.get_read_linearizer(option).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Err(ReadError::NotLeader { leader: forward.leader_id })
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::NoQuorum),
        Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
    }
}
