//! Notices when a follower takes back entries that it had confirmed.

use std::sync::Arc;

use openraft::errors::{NetworkError, RPCError};
use openraft::raft::StreamAppendError;
use parking_lot::Mutex;

use crate::NodeId;
use crate::protocol::types::{AppendAnswer, LogId, TypeConfig};
use crate::replication::reversion::Reversions;

/// What a follower confirmed to this leader.
#[derive(Clone)]
pub(crate) struct Confirmed {
    to: NodeId,
    reversions: Arc<Reversions>,
    last: Arc<Mutex<Option<LogId>>>,
    /// For a stream of entries: the follower's reversions when the stream was opened.
    reversions_at_open: Option<u64>,
}

impl Confirmed {
    pub(crate) fn new(to: NodeId, reversions: Arc<Reversions>) -> Self {
        Self { to, reversions, last: Arc::default(), reversions_at_open: None }
    }

    /// A handle for a stream of entries that opens now.
    pub(crate) fn for_stream(&self) -> Self {
        Self { reversions_at_open: Some(self.reversions.accepted(self.to)), ..self.clone() }
    }

    pub(crate) fn reset(&self, matched: Option<LogId>) {
        *self.last.lock() = matched;
    }

    pub(crate) fn acknowledged(&self, matched: &LogId) {
        self.reversions.acknowledged(self.to, matched);
    }

    /// Lets an answer through unless it takes back what was confirmed.
    pub(crate) fn check(&self, answer: AppendAnswer) -> Result<AppendAnswer, RPCError<TypeConfig>> {
        match &answer {
            // Heartbeats use another connection, so one can report a lost tail before an older acknowledgement of that
            // tail arrives. openraft 0.10.0-alpha.37 would count it toward a quorum.
            Ok(_)
                if self
                    .reversions_at_open
                    .is_some_and(|count| count != self.reversions.accepted(self.to)) =>
            {
                return Err(
                    NetworkError::from_string("the follower lost its log's tail during this stream").into()
                );
            }
            Ok(matched) => {
                let mut last = self.last.lock();
                *last = (*last).max(*matched);
            }
            Err(StreamAppendError::Conflict(at)) => {
                let back = self.last.lock().is_some_and(|last| at.index <= last.index);
                if back {
                    self.reversions.check(self.to, at).map_err(NetworkError::from_string)?;
                    *self.last.lock() = None;
                }
            }
            Err(StreamAppendError::HigherVote(_)) => {}
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::log_id;
    use weir_store::{GroupId, LogPosition};

    #[test]
    fn an_acknowledgement_from_before_a_reversion_is_dropped() {
        let (reversions, entry) =
            (Arc::new(Reversions::new(GroupId(1), true)), log_id(LogPosition::new(1, 7)));
        let [heartbeats, entries] = [(); 2].map(|()| Confirmed::new(2, reversions.clone()));
        let old_stream = entries.for_stream();
        assert!(old_stream.check(Ok(Some(entry))).is_ok());

        reversions.announced(2, true);
        heartbeats.reset(Some(entry));
        assert!(heartbeats.check(Err(StreamAppendError::Conflict(entry))).is_ok());
        reversions.announced(2, true);
        assert!(old_stream.check(Ok(Some(entry))).is_err());
        assert!(entries.for_stream().check(Ok(Some(entry))).is_ok());
    }
}
