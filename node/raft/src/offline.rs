//! Reads the replicas of a stopped node, and writes them out as groups with a single voter.
//!
//! This bypasses consensus. The result is safe only in a new cluster that no former member can reach.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use openraft::{BasicNode, EntryPayload};
use tokio::sync::oneshot;
use weir_store::{BlockAddress, Error, FileSet, GroupId, GroupLog, LogPosition, SnapshotStore, WalReader};

use crate::protocol::types::{Entry, SnapshotMeta, StoredMembership, Vote, log_id, position};
use crate::snapshot::file::{FileList, Label, Origin, SnapshotFile, Writing};
use crate::{Committed, NodeId, protocol::wire};

const READ_BYTES: usize = 1 << 20;

type Membership = openraft::Membership<NodeId, BasicNode>;

/// A verified snapshot and all log entries after it, committed or not.
pub struct Replica {
    store: SnapshotStore,
    snapshot: Option<SnapshotFile>,
    log: Option<(Arc<WalReader>, GroupId)>,
    /// Its last entry. Of two replicas, the one with the greater position has all committed entries of the other.
    pub last: Option<LogPosition>,
    /// The voters of its last membership; of both configurations if that is joint.
    pub voters: BTreeSet<NodeId>,
    /// The size of its snapshot, block files and entries.
    pub bytes: u64,
}

impl Replica {
    /// Reads and verifies a replica without changing it. Without `log`, it consists of the snapshot alone.
    ///
    /// # Errors
    /// A file is unreadable, damaged or missing. A snapshot is not needed if the log was never compacted.
    pub async fn open(store: SnapshotStore, log: Option<(Arc<WalReader>, GroupId)>) -> Result<Self, Error> {
        let state = log.as_ref().map(|(wal, id)| wal.state(*id)).unwrap_or_default();
        let snapshot = match verified_snapshot(&store).await {
            Err(error) if error.is_damage() && state.purged.is_none() && state.last.is_some() => None,
            other => other?,
        };
        let meta = snapshot.as_ref().map(|file| file.label.meta.clone()).unwrap_or_default();
        let covered = meta.last_log_id.as_ref().map(position);
        let mut replica = Replica {
            store,
            bytes: snapshot.as_ref().map_or(0, SnapshotFile::bytes),
            snapshot,
            // A log that ends before the snapshot may conflict with it.
            log: log.filter(|_| state.last > covered),
            last: state.last.max(covered),
            voters: meta.last_membership.voter_ids().collect(),
        };
        replica.bytes += replica.block_bytes();
        let mut next = replica.first_index();
        while let Some(entries) = replica.read(&mut next)? {
            for entry in entries {
                replica.bytes += wire::entry_bytes(&entry);
                if let EntryPayload::Membership(membership) = &entry.payload {
                    replica.voters = membership.voter_ids().collect();
                }
            }
        }
        Ok(replica)
    }

    /// The snapshot's contents and the payloads after it, for a group that is small enough to hold in memory.
    ///
    /// # Errors
    /// A file is unreadable.
    pub async fn contents(&self) -> Result<(Option<Vec<u8>>, Vec<Committed>), Error> {
        let mut state: Option<Vec<u8>> = None;
        if let Some(snapshot) = &self.snapshot {
            let mut reader = snapshot.open().await?;
            while let Some(chunk) = reader.next_chunk().await? {
                state.get_or_insert_default().extend_from_slice(&chunk);
            }
        }
        let (mut next, mut tail) = (self.first_index(), Vec::new());
        while let Some(entries) = self.read(&mut next)? {
            for entry in entries {
                if let EntryPayload::Normal(proposal) = entry.payload {
                    let position = position(&entry.log_id);
                    tail.push(Committed { position, payload: Some(proposal.payload), nonce: None });
                }
            }
        }
        Ok((state, tail))
    }

    /// The part of [`Replica::bytes`] in block files.
    pub fn block_bytes(&self) -> u64 {
        self.file_list().iter().map(|(_, len)| len).sum()
    }

    /// Whether its block files have the right bytes at `address`. [`Replica::open`] does not check those.
    pub fn has_record(&self, address: BlockAddress) -> bool {
        self.store.blocks().is_intact(address)
    }

    fn file_list(&self) -> FileList {
        self.snapshot.as_ref().map(|snapshot| snapshot.list.clone()).unwrap_or_default()
    }

    fn snapshot_position(&self) -> Option<LogPosition> {
        self.snapshot.as_ref()?.label.meta.last_log_id.as_ref().map(position)
    }

    fn first_index(&self) -> u64 {
        self.snapshot_position().map_or(0, |at| at.index + 1)
    }

    /// Reads some entries from `next` on and advances it. `None` at the end of the log.
    fn read(&self, next: &mut u64) -> Result<Option<Vec<Entry>>, Error> {
        let Some((wal, id)) = &self.log else { return Ok(None) };
        if self.last.is_none_or(|last| last.index < *next) {
            return Ok(None);
        }
        let dir = || self.store.dir().to_owned();
        let entries = wal.read(*id, *next..u64::MAX, READ_BYTES)?;
        if entries.first().is_none_or(|first| first.position.index != *next) {
            let index = wal.state(*id).purged.map_or(*next, |purged| purged.index);
            return Err(Error::SnapshotMissing { dir: dir(), index });
        }
        *next += entries.len() as u64;
        let decoded: Result<_, _> = entries.into_iter().map(wire::decode_entry).collect();
        decoded.map(Some).map_err(|error| Error::Corrupt { file: dir(), offset: 0, what: error.to_string() })
    }
}

async fn verified_snapshot(store: &SnapshotStore) -> Result<Option<SnapshotFile>, Error> {
    let snapshot = match SnapshotFile::latest(store).await {
        Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => None,
        other => other?,
    };
    if let Some(at) = snapshot.as_ref().and_then(|file| file.label.meta.last_log_id) {
        store.verify(position(&at)).await?;
    }
    Ok(snapshot)
}

/// Empty storage for a group whose only voter is `me`. What is written is durable once the WAL is closed.
pub struct SoleVoter {
    /// The voter.
    pub me: NodeId,
    /// Its peer address.
    pub address: String,
    /// The group's log.
    pub log: GroupLog,
    /// The group's snapshots.
    pub snapshots: SnapshotStore,
    /// A random number that identifies the new snapshot in transfers.
    pub snapshot_id: u64,
}

impl SoleVoter {
    /// Copies `replica` and commits all of its entries. Every membership in it is replaced, so the new cluster may reuse
    /// node numbers. The calls of `copied` add up to [`Replica::bytes`].
    ///
    /// # Errors
    /// A read or write failed.
    pub async fn copy(self, replica: &Replica, copied: &(dyn Fn(u64) + Sync)) -> Result<(), Error> {
        let Some(last) = replica.last else { return Ok(()) };
        if let (Some(snapshot), Some(at)) = (&replica.snapshot, replica.snapshot_position()) {
            let list = self.copy_blocks(replica, copied)?;
            let (mut reader, mut writer) = (snapshot.open().await?, self.begin_snapshot(at, list).await?);
            while let Some(chunk) = reader.next_chunk().await? {
                writer.push(&chunk).await?;
                copied(chunk.len() as u64);
            }
            writer.finish().await?;
        }
        let mut next = replica.first_index();
        while let Some(mut entries) = replica.read(&mut next)? {
            let bytes = entries.iter().map(wire::entry_bytes).sum();
            for entry in &mut entries {
                if let EntryPayload::Membership(membership) = &mut entry.payload {
                    *membership = self.membership();
                }
            }
            let (done, written) = oneshot::channel();
            let encoded = entries.iter().map(wire::encode_entry).collect();
            self.log.append(encoded, Box::new(|result| drop(done.send(result))));
            written.await.map_err(|_| Error::Closed)??;
            copied(bytes);
        }
        self.commit(last).await
    }

    /// Copies the block files of `replica`, damaged or not, and returns their numbers and lengths. The calls of `copied`
    /// add up to [`Replica::block_bytes`].
    ///
    /// # Errors
    /// A read or write failed.
    pub fn copy_blocks(
        &self,
        replica: &Replica,
        copied: &(dyn Fn(u64) + Sync),
    ) -> Result<Vec<(u64, u64)>, Error> {
        let list = replica.file_list();
        self.snapshots.blocks().copy_from(replica.store.blocks(), &list, copied)?;
        Ok(list)
    }

    /// Creates the group from the chunks of a snapshot at `at`, which may refer to the `files` of
    /// [`SoleVoter::copy_blocks`].
    ///
    /// # Errors
    /// A write failed.
    pub async fn create(
        self,
        at: LogPosition,
        state: impl IntoIterator<Item = Bytes>,
        files: Vec<(u64, u64)>,
    ) -> Result<(), Error> {
        let mut writer = self.begin_snapshot(at, files).await?;
        for chunk in state {
            writer.push(&chunk).await?;
        }
        writer.finish().await?;
        self.commit(at).await
    }

    /// Also starts the log after `at`, so that a learner gets the snapshot.
    async fn begin_snapshot(&self, at: LogPosition, list: FileList) -> Result<Writing, Error> {
        self.log.purge(at).await?;
        let last_log_id = Some(log_id(at));
        let last_membership = StoredMembership::new(last_log_id, self.membership());
        let origin = Origin { node: self.me, draw: self.snapshot_id };
        let label = Label { meta: SnapshotMeta { last_log_id, last_membership }, origin };
        SnapshotFile::take(&self.snapshots, label, list, FileSet::default()).await
    }

    async fn commit(&self, last: LogPosition) -> Result<(), Error> {
        self.log.save_committed(wire::encode_position(&log_id(last)));
        self.log.save_vote(wire::encode_vote(&Vote::new(last.term + 1, self.me))).await
    }

    fn membership(&self) -> Membership {
        let nodes = BTreeMap::from([(self.me, BasicNode::new(&self.address))]);
        Membership::new(vec![BTreeSet::from([self.me])], nodes).expect("the voter is among the nodes")
    }
}
