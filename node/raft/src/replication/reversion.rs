//! Handles followers whose log no longer has entries that they acknowledged to this leader.
//!
//! A replica that may have lost the tail of its log in a power loss announces that (`election/lost_tail.rs`), and the
//! leader sends it the entries again. The leader does not accept such a loss from any other follower. Either that
//! follower's disk has lost synced writes, or its directory was replaced by an older copy, and entries that were
//! committed through its acknowledgement may now be on too few nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_env::mark;
use weir_env::time::Instant;
use weir_store::{GroupId, LogPosition};

use crate::NodeId;
use crate::protocol::types::{LogId, position};
use crate::transport::rollback_suspects::RollbackSuspects;

/// How long an announcement is valid. A replica that lost its tail repeats it more often than this until it has caught
/// up.
const ANNOUNCED_FOR: Duration = Duration::from_secs(10);
/// How long the leader waits before it logs an error. A follower may reply to its first heartbeat before it has
/// announced its loss.
const SILENT_FOR: Duration = Duration::from_secs(2);

/// A follower no longer has an entry that it acknowledged, and has not announced a power loss that explains it.
#[derive(Debug, thiserror::Error)]
#[error("node {peer} no longer has entry {index}, which it acknowledged")]
pub(crate) struct UnexplainedLoss {
    peer: NodeId,
    index: u64,
}

/// One group's followers, as its replica on this node sees them.
pub(crate) struct Reversions {
    group: GroupId,
    /// Whether the durability mode allows a power loss to erase acknowledged entries.
    possible: bool,
    peers: Mutex<BTreeMap<NodeId, Seen>>,
    /// The highest entry that each follower has acknowledged. It is kept after this node stops leading, as evidence for
    /// detecting a rollback.
    acknowledged: Mutex<BTreeMap<NodeId, LogPosition>>,
    suspects: Arc<RollbackSuspects>,
}

#[derive(Default)]
struct Seen {
    announced: Option<Instant>,
    refused_since: Option<Instant>,
    logged: bool,
}

impl Reversions {
    pub(crate) fn new(group: GroupId, possible: bool, suspects: Arc<RollbackSuspects>) -> Self {
        Self { group, possible, peers: Mutex::default(), acknowledged: Mutex::default(), suspects }
    }

    /// Records a follower's reply to an append. Heartbeat replies do not count, as they do not wait for the WAL.
    pub(crate) fn acknowledged(&self, peer: NodeId, entry: &LogId) {
        let entry = position(entry);
        self.acknowledged
            .lock()
            .entry(peer)
            .and_modify(|highest| *highest = entry.max(*highest))
            .or_insert(entry);
    }

    pub(crate) fn highest_acknowledged(&self, peer: NodeId) -> Option<LogPosition> {
        self.acknowledged.lock().get(&peer).copied()
    }

    /// Records a follower's announcement of whether it may have lost its tail.
    pub(crate) fn announced(&self, peer: NodeId, lost: bool) {
        let announced = lost.then(Instant::now);
        self.peers.lock().insert(peer, Seen { announced, ..Seen::default() });
    }

    /// Decides whether to accept that a follower lacks the entry `confirmed`, which it had acknowledged to this leader.
    /// On an error, the follower's reply must be discarded.
    pub(crate) fn check(&self, peer: NodeId, confirmed: &LogId) -> Result<(), UnexplainedLoss> {
        let mut peers = self.peers.lock();
        let seen = peers.entry(peer).or_default();
        let known = seen.announced.is_some_and(|at| at.elapsed() < ANNOUNCED_FOR);
        if self.possible && known {
            return Ok(());
        }
        self.suspects.add(peer);
        let since = *seen.refused_since.get_or_insert_with(Instant::now);
        if !seen.logged && (!self.possible || since.elapsed() > SILENT_FOR) {
            seen.logged = true;
            mark!("follower lost acknowledged entries");
            tracing::error!(
                group = self.group.0,
                node = peer,
                index = confirmed.index,
                "node {peer} no longer has log entries that it acknowledged: its disk lost them or \
                 its data directory was replaced by an older copy. Replication to it is suspended. \
                 Its vote could lose acknowledged writes: unless it fences itself, stop it, move its data \
                 directory aside and start it with --replace; see docs/failures.md"
            );
        }
        Err(UnexplainedLoss { peer, index: confirmed.index })
    }

    /// Whether the error about this follower has been logged.
    #[cfg(test)]
    pub(crate) fn logged(&self, peer: NodeId) -> bool {
        self.peers.lock().get(&peer).is_some_and(|seen| seen.logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::log_id;

    #[test]
    fn a_follower_may_lose_entries_only_if_it_announced_that_and_the_mode_allows_it() {
        let entry = log_id(LogPosition::new(1, 7));
        let weak = Reversions::new(GroupId(1), true, Arc::default());
        assert!(weak.check(2, &entry).is_err());
        weak.announced(2, true);
        assert!(weak.check(2, &entry).is_ok());
        assert!(weak.check(3, &entry).is_err(), "another follower said nothing");
        weak.announced(2, false);
        assert!(weak.check(2, &entry).is_err());

        let always = Reversions::new(GroupId(1), false, Arc::default());
        always.announced(2, true);
        assert!(always.check(2, &entry).is_err());
    }
}
