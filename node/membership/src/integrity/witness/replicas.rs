//! Checks this node's replicas against the entries that a peer saw them acknowledge.

use super::evidence::Acknowledgement;
use weir_cluster::identity::DataDir;
use weir_cluster::{Error, ShardId};
use weir_env::Env;
use weir_raft::{Group, ReplicaProgress};
use weir_store::{GroupId, SnapshotStore, Wal};

/// Whether a running replica has lost the entry.
pub(super) async fn running_lost(group: &Group, seen: Acknowledgement) -> bool {
    group.wal_group().0 == seen.log
        && group.own_progress().await.is_some_and(|progress| progress.contradicts(seen.entry()))
}

/// Whether a replica that has not started yet has lost the entry.
pub(super) async fn stored_lost(
    env: &Env,
    dir: &DataDir,
    wal: &Wal,
    group: GroupId,
    seen: Acknowledgement,
) -> Result<bool, Error> {
    let log = dir.read(|stored| match (ShardId::of(group), stored.local.version) {
        (Some(shard), Some(_)) => stored.local.replicas.get(&shard.0).map(|replica| replica.log),
        _ => Some(group.0),
    });
    if log != Some(seen.log) {
        return Ok(false);
    }
    let progress = ReplicaProgress::stored(&wal.group(GroupId(seen.log)));
    let Some(progress) = progress.filter(|progress| progress.contradicts(seen.entry())) else {
        return Ok(false);
    };
    // A crash right after a snapshot was installed leaves the log behind the snapshot.
    let snapshots = SnapshotStore::open(env, &dir.path().join("groups").join(group.to_string())).await?;
    let last_index = snapshots.latest().await?.map_or(0, |snapshot| snapshot.at.index);
    Ok(ReplicaProgress { last_index, ..progress }.contradicts(seen.entry()))
}

/// Describes the acknowledgement, in words that complete the message "a peer saw ...".
pub(super) fn describe(group: GroupId, seen: Acknowledgement) -> String {
    let group =
        ShardId::of(group).map_or_else(|| "the meta group".to_owned(), |id| format!("shard {}", id.0));
    format!("it acknowledge entry {} of {group}", seen.entry().index)
}
