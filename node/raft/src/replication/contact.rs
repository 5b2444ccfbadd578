//! Tracks when this replica last heard from its leader, which bounds the staleness of follower reads.
//!
//! The arrival of a message says nothing about its age: it may have waited in the network, or in a socket while this
//! process was paused. But a leader sends a heartbeat only after it has the reply to the previous one, so a heartbeat is
//! newer than that reply, which this replica dates by its own clock. Entries are pipelined, and prove no time.

use parking_lot::Mutex;
use weir_env::time::{Duration, Instant};

use crate::protocol::types::{LogId, Vote};

/// How long a replica counts as having readers after the last one.
const READERS_FOR: Duration = Duration::from_secs(60);

/// What this replica knows of its leader's progress.
#[derive(Debug, Clone, Copy)]
pub struct LeaderContact {
    /// A leader sent an accepted heartbeat at this time or later. On an idle shard it is one or two heartbeats ago.
    pub at: Instant,
    /// The highest commit index that a leader has announced. State applied up to here is no older than `at`.
    pub commit: u64,
}

/// The commit index and send time that a request implies, before its sender is accepted as the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    /// The request was sent after this time, if that is known.
    sent_after: Option<Instant>,
    /// `None` while the sender has committed nothing of its own term: before that it may not know all that is
    /// committed.
    commit: Option<u64>,
}

impl Claim {
    pub(crate) fn new(vote: &Vote, commit: Option<&LogId>, sent_after: Option<Instant>) -> Self {
        let own = commit.filter(|id| id.leader_id.term == vote.leader_id.term);
        Self { sent_after, commit: own.map(|id| id.index) }
    }
}

/// Records the claims that this replica has accepted.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    /// The highest values of all accepted claims.
    newest: Mutex<Option<Claim>>,
    readers_until: Mutex<Option<Instant>>,
}

impl Contact {
    /// The request was accepted: this replica knows no later leader than its sender.
    pub(crate) fn accepted(&self, claim: Claim) {
        if claim.commit.is_none() {
            return;
        }
        let mut newest = self.newest.lock();
        // Heartbeats overtake entries that wait for a sync.
        let before = newest.unwrap_or(claim);
        *newest = Some(Claim {
            sent_after: before.sent_after.max(claim.sent_after),
            commit: before.commit.max(claim.commit),
        });
    }

    /// Returns whether there were readers already.
    pub(crate) fn expect_readers(&self) -> bool {
        let now = Instant::now();
        self.readers_until.lock().replace(now + READERS_FOR) > Some(now)
    }

    pub(crate) fn has_readers(&self) -> bool {
        *self.readers_until.lock() > Some(Instant::now())
    }

    pub(crate) fn last(&self) -> Option<LeaderContact> {
        let newest = (*self.newest.lock())?;
        Some(LeaderContact { at: newest.sent_after?, commit: newest.commit? })
    }
}

#[cfg(test)]
mod tests {
    use weir_store::LogPosition;

    use super::*;
    use crate::protocol::types::log_id;

    #[test]
    fn only_a_dated_claim_with_a_commit_of_its_own_term_is_a_contact() {
        let (contact, of_term_2, start) = (Contact::default(), Vote::new_committed(2, 1), Instant::now());
        let accept = |commit: Option<(u64, u64)>, sent_after| {
            let commit = commit.map(|(term, index)| log_id(LogPosition::new(term, index)));
            contact.accepted(Claim::new(&of_term_2, commit.as_ref(), sent_after));
            contact.last().map(|last| (last.at, last.commit))
        };
        let later = start + Duration::from_secs(1);
        assert_eq!(accept(Some((1, 7)), Some(later)), None);
        assert_eq!(accept(None, Some(later)), None);
        assert_eq!(accept(Some((2, 9)), None), None, "entries prove no time");
        assert_eq!(accept(Some((2, 8)), Some(start)), Some((start, 9)));
        assert_eq!(accept(Some((2, 12)), None), Some((start, 12)));
        assert_eq!(accept(Some((2, 10)), Some(later)), Some((later, 12)));
    }
}
