//! Questions about a replica's health, such as an operator asks before sending traffic to a node or stopping it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use weir_env::BoxFuture;
use weir_env::time::{sleep, timeout};

use super::Group;
use crate::election::lost_tail::{PeerProgress, ProgressRequest};
use crate::{FailedLeader, NodeId, Storage};

/// How long another voter may take to show that it has the committed entries.
const PATIENCE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

impl Group {
    /// Whether this replica leads, or applies entries soon after its leader commits them.
    pub fn is_caught_up(&self) -> bool {
        self.0.caught_up.load(Ordering::Relaxed)
    }

    /// Returns the leader that this replica has replaced in an election, once.
    #[doc(hidden)]
    pub fn take_failed_leader(&self) -> Option<FailedLeader> {
        self.0.elector.take_failed_leader()
    }

    /// Names a leader that this replica helps to replace if it does not hand over soon. It takes a majority to do so.
    #[doc(hidden)]
    pub fn distrust(&self, leader: Option<NodeId>) {
        self.lease().distrust(leader);
    }

    /// How the loss of files affects this group.
    #[doc(hidden)]
    pub fn storage(&self) -> Storage {
        self.lease().storage()
    }

    /// Whether the replica on `node` has its files, as far as this node knows.
    #[doc(hidden)]
    pub fn has_files(&self, node: NodeId) -> bool {
        self.0.peers.local().vitals.has_files(node)
    }

    /// Whether this replica has the entry at `index` on disk, in files that still exist.
    #[doc(hidden)]
    pub fn has_synced(&self, index: u64) -> bool {
        self.durable_index() >= index && self.0.peers.has_files()
    }

    /// Marks the replica's block files as damaged if they are no longer there. Blocks on the disk.
    #[doc(hidden)]
    pub fn report_missing_block_files(&self) {
        self.0.snapshots.blocks().report_missing();
    }

    /// Returns the replica's directory if that or its snapshot is no longer there. Blocks on the disk.
    #[doc(hidden)]
    pub fn missing_snapshot(&self) -> Option<PathBuf> {
        let snapshots = &self.0.snapshots;
        let has_one = self.0.status.borrow().snapshot > 0;
        // A listing can miss both files while one snapshot replaces another.
        let is_missing = snapshots.is_known_to_be_lost(has_one) && snapshots.is_known_to_be_lost(has_one);
        is_missing.then(|| snapshots.dir().to_owned())
    }

    /// Whether the voters other than `node` include a majority that is reachable and has stored every entry that was
    /// committed before the call. A joint configuration needs both majorities. Asks them, and takes up to two seconds.
    pub async fn has_quorum_without(&self, node: NodeId) -> bool {
        self.check_quorum_without(node).await
    }

    #[inline(never)]
    fn check_quorum_without(&self, node: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(roster) = self.roster().await else { return false };
            let voters: BTreeSet<NodeId> = roster.configs.iter().flatten().copied().collect();
            if !voters.contains(&node) {
                return !voters.is_empty();
            }
            let (status, me) = (self.0.status.borrow().clone(), self.0.elector.me);
            let commit = status
                .committed
                .max(self.0.applied.get())
                .max(self.leader_contact().map_or(0, |contact| contact.commit));
            let question = ProgressRequest { from: me, lost: *self.tail_lost().borrow() };
            let check = |voter| async move {
                if !self.has_files(voter) {
                    return None;
                }
                if voter == me {
                    return (status.last_index.max(self.0.applied.get()).max(self.durable_index()) >= commit)
                        .then_some(me);
                }
                timeout!(PATIENCE, self.reaches(voter, question, commit)).await.ok()?.map(|()| voter)
            };
            let mut checks: FuturesUnordered<_> =
                voters.into_iter().filter(|voter| *voter != node).map(check).collect();
            let mut confirmed = BTreeSet::new();
            while roster.configs.iter().any(|set| set.intersection(&confirmed).count() * 2 <= set.len()) {
                let Some(voter) = checks.next().await else { return false };
                confirmed.extend(voter);
            }
            true
        })
    }

    /// Waits until the log of `node` reaches `index` with an entry of its current leader. `None` if it does not reply.
    async fn reaches(&self, node: NodeId, question: ProgressRequest, index: u64) -> Option<()> {
        loop {
            let PeerProgress { vote, last, .. } =
                PeerProgress::fetch(&self.0.peers, node, self.0.id, question, PATIENCE).await?;
            if last.is_some_and(|last| last.index >= index && last.leader_id.term == vote.leader_id.term) {
                return Some(());
            }
            sleep(POLL).await;
        }
    }
}
