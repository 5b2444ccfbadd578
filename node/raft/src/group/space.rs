//! A group's use of disk and memory: back-pressure on new entries, and snapshots on request.

use std::time::Duration;

use futures_util::{Stream, StreamExt};
use weir_env::thresholds::shrunk;
use weir_env::time::sleep;
use weir_store::SpaceNeed;

use super::Group;
use crate::SnapshotStats;
use crate::buffers::ReceiveWindow;
use crate::protocol::types::AppendRequest;
use crate::protocol::wire;

/// How often a follower with a full disk checks for room.
const FULL_RETRY: Duration = Duration::from_millis(50);
/// A follower with more unapplied log than this keeps none of it in the WAL's cache. Apply reads it back from disk.
const UNAPPLIED_CACHED_BYTES_MAX: u64 = 16 << 20;
/// Only messages of this size prompt that check. A leader sends large ones to a follower that catches up.
const CATCH_UP_MESSAGE_BYTES_MIN: u64 = 256 << 10;

impl Group {
    /// The index that the next proposal will have, or a little more.
    fn next_proposal_index(&self) -> u64 {
        self.0.applied.get() + self.0.waiting.len() as u64 + 1
    }

    /// Reserves disk space for the next proposal, if that needs no waiting.
    pub fn try_reserve(&self, bytes: u64) -> bool {
        self.0.compaction.space.try_admit(self.next_proposal_index(), bytes)
    }

    /// Reserves disk space for the next proposal, waiting while compaction can provide it. Returns `false` if the disk
    /// is full. A proposal that `grows` the state is refused earlier than one that does not. Cancel safe.
    pub async fn reserve(&self, bytes: u64, grows: bool) -> bool {
        self.reserve_for(bytes, SpaceNeed::ordinary(grows)).await
    }

    /// As [`Group::reserve`], for any need.
    #[doc(hidden)]
    pub async fn reserve_for(&self, bytes: u64, need: SpaceNeed) -> bool {
        let admitted = self.0.compaction.space.admit_for(self.next_proposal_index(), bytes, need).await;
        // Any other error has stopped the log, which the proposal will find out.
        !admitted.is_err_and(|error| error.is_full())
    }

    /// The size of the entries that this replica has received but not yet written, or read but not yet applied.
    #[doc(hidden)]
    pub fn buffered_bytes(&self) -> u64 {
        self.0.compaction.buffers.bytes()
    }

    pub(crate) fn receive_window(&self) -> ReceiveWindow {
        ReceiveWindow::new(self.0.compaction.buffers.clone())
    }

    /// Holds back a leader's entries until the disk has room for them, and keeps a long backlog out of memory.
    pub(crate) fn throttle<S>(&self, requests: S) -> impl Stream<Item = AppendRequest> + Send + use<S>
    where
        S: Stream<Item = AppendRequest> + Send,
    {
        let group = self.clone();
        requests.then(move |request| {
            let group = group.clone();
            async move {
                if let Some(index) = request.entries.last().map(|entry| entry.log_id.index) {
                    let bytes = request.entries.iter().map(wire::entry_bytes).sum();
                    if bytes >= CATCH_UP_MESSAGE_BYTES_MIN
                        && group.0.log.index_before(index, shrunk(UNAPPLIED_CACHED_BYTES_MAX))
                            > Some(group.0.applied.get())
                    {
                        group.0.log.release_cached(index);
                    }
                    while group
                        .0
                        .compaction
                        .space
                        .admit(index, bytes, false)
                        .await
                        .is_err_and(|e| e.is_full())
                    {
                        sleep(FULL_RETRY).await;
                    }
                }
                request
            }
        })
    }

    /// Takes a snapshot of everything applied so far and purges the log behind it. Returns `false` if the disk has no
    /// room for it or the group has stopped. The work continues if the future is dropped.
    pub async fn save(&self) -> bool {
        self.0.compaction.request().await.unwrap_or(false)
    }

    /// Statistics of the snapshots built here.
    pub fn snapshot_stats(&self) -> SnapshotStats {
        self.0.compaction.stats()
    }
}
