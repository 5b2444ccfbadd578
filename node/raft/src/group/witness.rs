//! What rollback detection reads from a group: its followers' acknowledgements and this replica's own progress.

use weir_store::{GroupId, LogPosition};

use super::Group;
use crate::NodeId;
use crate::apply::inspect;
use crate::log::progress::ReplicaProgress;

impl Group {
    /// This replica's group in the WAL. A replica that is deleted and created again gets another.
    pub fn wal_group(&self) -> GroupId {
        self.0.log.id()
    }

    /// The highest entry that `follower` has acknowledged to this replica since it started, in any term.
    pub fn acknowledged_by(&self, follower: NodeId) -> Option<LogPosition> {
        self.0.reversions.highest_acknowledged(follower)
    }

    /// This replica's exact progress; `None` once it has stopped. May wait for the disk.
    pub async fn own_progress(&self) -> Option<ReplicaProgress> {
        // Read first: the flag is cleared only after the log is complete again.
        let tail_lost = *self.tail_lost().borrow();
        let progress = inspect(&self.0.raft, move |state| ReplicaProgress {
            term: state.vote_ref().leader_id.term,
            last_index: state.log_ids.last().map_or(0, |last| last.index),
            tail_lost,
        });
        progress.await.ok()
    }
}
