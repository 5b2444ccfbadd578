//! Decides whether a replica has forgotten an entry that it acknowledged.

use weir_store::{GroupLog, LogPosition};

use crate::protocol::wire;

/// The term and the log length of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The term of its vote.
    pub term: u64,
    /// The last index in its log or snapshot.
    pub last_index: u64,
    /// It knows that a power loss may have shortened its log, and restricts its votes.
    pub tail_lost: bool,
}

impl ReplicaProgress {
    /// The progress in the log of a replica that is not running; its snapshot may reach further. `None` if the vote
    /// cannot be decoded.
    pub fn stored(log: &GroupLog) -> Option<Self> {
        let state = log.state();
        let vote = state.vote.map(wire::decode_vote).transpose().ok()?;
        Some(ReplicaProgress {
            term: vote.map_or(0, |vote| vote.leader_id.term),
            last_index: state.last.or(state.purged).map_or(0, |last| last.index),
            tail_lost: log.tail_may_be_lost(),
        })
    }

    /// Whether this progress is impossible for a replica that acknowledged `entry` earlier.
    ///
    /// A replica syncs the leader's term before it acknowledges, in every durability mode. Only a leader of a later
    /// term can truncate the entry, so from then on a shorter log proves nothing.
    pub fn contradicts(&self, entry: LogPosition) -> bool {
        self.term < entry.term || self.term == entry.term && self.last_index < entry.index && !self.tail_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_and_power_loss_are_not_rollbacks() {
        let rolled_back = |term, last_index, tail_lost| {
            ReplicaProgress { term, last_index, tail_lost }.contradicts(LogPosition::new(3, 10))
        };
        assert!(!rolled_back(3, 10, false));
        assert!(rolled_back(3, 9, false));
        assert!(!rolled_back(4, 9, false), "a later leader may truncate");
        assert!(!rolled_back(3, 9, true), "a power loss may take entries");
        assert!(rolled_back(2, 12, true), "but never a vote");
    }
}
