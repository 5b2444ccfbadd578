//! Detects a follower that no longer has entries that it acknowledged.

use std::sync::Arc;

use openraft::errors::{NetworkError, RPCError};
use openraft::raft::AppendError;
use parking_lot::Mutex;

use crate::NodeId;
use crate::protocol::types::{AppendAnswer, LogId, TypeConfig};
use crate::replication::reversion::Reversions;

/// The last entry that a follower has acknowledged to this leader.
#[derive(Clone)]
pub(crate) struct Confirmed {
    to: NodeId,
    reversions: Arc<Reversions>,
    last: Arc<Mutex<Option<LogId>>>,
}

impl Confirmed {
    pub(crate) fn new(to: NodeId, reversions: Arc<Reversions>) -> Self {
        Self { to, reversions, last: Arc::default() }
    }

    pub(crate) fn reset(&self, matched: Option<LogId>) {
        *self.last.lock() = matched;
    }

    pub(crate) fn acknowledged(&self, matched: &LogId) {
        self.reversions.acknowledged(self.to, matched);
    }

    /// Returns the reply unchanged, unless it shows an unexplained loss of acknowledged entries.
    pub(crate) fn check(&self, answer: AppendAnswer) -> Result<AppendAnswer, RPCError<TypeConfig>> {
        match &answer {
            Ok(matched) => {
                let mut last = self.last.lock();
                *last = (*last).max(*matched);
            }
            Err(AppendError::Conflict { log_id: at, .. }) => {
                let back = self.last.lock().is_some_and(|last| at.index <= last.index);
                if back {
                    self.reversions.check(self.to, at).map_err(NetworkError::from_string)?;
                    *self.last.lock() = None;
                }
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(answer)
    }
}
