//! Read-only views of replicas, for `weir status`.

use std::time::Duration;

use weir_store::GroupId;

use super::Group;
use crate::election::lost_tail::{PeerProgress, ProgressRequest};
use crate::snapshot::file::SnapshotFile;
use crate::{NodeId, Peers};

/// The log of another node's replica. Peers of every release report this.
#[derive(Debug, Clone, Copy)]
pub struct RemoteLog {
    /// The replica's term.
    pub term: u64,
    /// Whether it believes that it leads.
    pub leads: bool,
    /// Its last index, if that entry is from the current term and so matches the leader's log.
    pub matched: Option<u64>,
}

impl RemoteLog {
    /// Asks `node` about its replica of `group`. `local` is this node's replica, if it has one.
    pub async fn fetch(
        peers: &Peers,
        node: NodeId,
        group: GroupId,
        local: Option<Group>,
        timeout: Duration,
    ) -> Option<RemoteLog> {
        let lost = local.is_some_and(|local| *local.tail_lost().borrow());
        let question = ProgressRequest { from: peers.me(), lost };
        let PeerProgress { vote, last, leads, .. } =
            PeerProgress::fetch(peers, node, group, question, timeout).await?;
        let term = vote.leader_id.term;
        let matched = last.filter(|last| last.leader_id.term == term).map(|last| last.index);
        Some(RemoteLog { term, leads, matched })
    }
}

impl Group {
    /// The bytes received so far, while a snapshot is being received or installed.
    pub fn incoming_snapshot_bytes(&self) -> Option<u64> {
        let receiver = &self.0.receiver;
        (receiver.offered_index() > self.0.applied.get()).then(|| receiver.received_bytes())
    }

    /// The size of the newest snapshot on disk, with its block files.
    pub async fn snapshot_bytes(&self) -> Option<u64> {
        let file = SnapshotFile::latest(&self.0.snapshots).await.ok()??;
        Some(file.bytes() + file.list.iter().map(|(_, len)| len).sum::<u64>())
    }
}
