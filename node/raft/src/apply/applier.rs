//! Implements openraft's state machine on top of [`StateMachine`](crate::StateMachine).
//!
//! Committed entries are applied in batches, so the state machine is locked once per batch.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::Instant;
use weir_store::{GroupLog, SnapshotStore};

use crate::apply::machine::{Committed, SharedMachine};
use crate::buffers::ApplyReader;
use crate::planted;
use crate::proposal::{Fate, Nonce, Waiting};
use crate::protocol::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, position};
use crate::protocol::wire;
use crate::snapshot::builder::{Builder, replace_current, stored};
use crate::snapshot::codec::Decoder;
use crate::snapshot::file::{Label, Origin, Snapshot, SnapshotData, SnapshotFile, sweep};
use crate::snapshot::policy::Compaction;
use crate::{Peers, Watermark};

/// Apply yields after this many bytes or entries, so that a replica that is catching up does not stall the other
/// shards on its thread.
const BATCH_BYTES_MAX: u64 = 256 << 10;
const BATCH_ENTRIES_MAX: usize = 256;

/// Passes committed entries and installed snapshots to the state machine.
pub(crate) struct Applier {
    peers: Peers,
    env: Env,
    machine: SharedMachine,
    reader: ApplyReader,
    snapshots: SnapshotStore,
    waiting: Arc<Waiting>,
    compaction: Arc<Compaction>,
    applied: Watermark,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    current: Arc<Mutex<Option<SnapshotFile>>>,
}

impl Applier {
    /// Opens the newest stored snapshot. openraft installs that snapshot before it applies any entry.
    pub(crate) async fn open(
        peers: Peers,
        env: Env,
        machine: SharedMachine,
        (log, snapshots): (GroupLog, SnapshotStore),
        waiting: Arc<Waiting>,
        compaction: Arc<Compaction>,
        applied: Watermark,
    ) -> Result<Self, weir_store::Error> {
        let current = SnapshotFile::latest(&snapshots).await?.map(SnapshotFile::retaining_files);
        *compaction.files.lock() = current.iter().map(|file| file.files.clone()).next().unwrap_or_default();
        // Delete the block files that were written after that snapshot. Replaying the log writes their data again.
        if !planted::skips_sweep_at_start() {
            sweep(&env, snapshots.blocks()).await;
        }
        Ok(Self {
            peers,
            env,
            machine,
            reader: ApplyReader::new(log, compaction.buffers.clone()),
            snapshots,
            waiting,
            compaction,
            applied,
            last_applied: None,
            membership: StoredMembership::default(),
            current: Arc::new(Mutex::new(current)),
        })
    }

    async fn decode(&self, file: &SnapshotFile) -> io::Result<Decoder> {
        let mut decoder = Decoder::new(self.machine.lock().begin_restore());
        let mut reader = file.open().await.map_err(io::Error::other)?;
        while let Some(chunk) = reader.next_chunk().await.map_err(io::Error::other)? {
            self.compaction.restored(chunk.len());
            decoder = decoder.push(&self.env, chunk).await?;
        }
        Ok(decoder)
    }

    /// Reports the batch's rejected proposals, applies its entries, and advances the applied index.
    fn apply_batch(&mut self, batch: Batch) -> io::Result<()> {
        let Some(last) = batch.last else { return Ok(()) };
        self.compaction.applying(last.index, batch.bytes);
        {
            let mut machine = self.machine.lock();
            for nonce in batch.rejected {
                machine.settle(nonce, Fate::NotDone);
            }
            let began = Instant::now();
            machine.try_apply(batch.entries).map_err(unreadable)?;
            self.peers.local().applied(began);
            self.compaction.applied(last.index, batch.bytes, machine.state_bytes());
        }
        for responder in batch.responders {
            responder.send(());
        }
        self.last_applied = Some(last);
        self.applied.raise(last.index);
        Ok(())
    }
}

/// Builds the error that stops a replica whose state machine cannot decode an entry. Skipping the entry instead would
/// make the replicas diverge.
fn unreadable((index, why): (u64, String)) -> io::Error {
    io::Error::other(format!(
        "cannot read log entry {index}: {why}. Keep the data directory, and start this node with the newest \
         version of Weir that has run in the cluster; see docs/upgrades.md"
    ))
}

#[derive(Default)]
struct Batch {
    entries: Vec<Committed>,
    responders: Vec<openraft::storage::ApplyResponder<TypeConfig>>,
    rejected: Vec<Nonce>,
    bytes: u64,
    last: Option<LogId>,
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // openraft has collected the entries already, mostly as placeholders.
        let entries: Vec<_> = entries.try_collect().await?;
        let end = entries.last().map_or(0, |(last, _)| last.log_id.index + 1);
        let mut batch = Batch::default();
        for (entry, responder) in entries {
            let entry = self.reader.resolve(entry, end).await?;
            let at = position(&entry.log_id);
            batch.bytes += wire::entry_bytes(&entry);
            let nonce = self.waiting.applied(at, &mut batch.rejected);
            let payload = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(proposal) => Some(proposal.payload),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            batch.entries.push(Committed { position: at, payload, nonce });
            batch.responders.extend(responder);
            batch.last = Some(entry.log_id);
            if batch.bytes >= BATCH_BYTES_MAX || batch.entries.len() >= BATCH_ENTRIES_MAX {
                mark!("applied batch is full");
                self.apply_batch(std::mem::take(&mut batch))?;
                tokio::task::yield_now().await;
                self.compaction.wait_for_memory().await;
            }
        }
        self.apply_batch(batch)?;
        self.reader.release();
        self.compaction.wait_for_memory().await;
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        // There is nothing to snapshot before the first entry has been applied.
        if self.last_applied.is_none() && !force {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            env: self.env.clone(),
            covered: self.compaction.build_started(),
            source: Mutex::new(Some(self.machine.lock().snapshot())),
            label: Label {
                meta: SnapshotMeta {
                    last_log_id: self.last_applied,
                    last_membership: self.membership.clone(),
                },
                origin: Origin { node: self.peers.me(), draw: self.env.rng.u64() },
            },
            snapshots: self.snapshots.clone(),
            current: self.current.clone(),
            compaction: self.compaction.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let Some(last) = meta.last_log_id else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "snapshot has no log position"));
        };
        let (file, decoded) = match data {
            SnapshotData::Stored(file) => (file, None),
            SnapshotData::Received(writing, decoded) => {
                (writing.finish().await.map_err(io::Error::other)?, decoded)
            }
            SnapshotData::NotTaken => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "snapshot was not built"));
            }
        };
        self.compaction.space.snapshot_installed(file.bytes());
        let sink = match decoded {
            Some(decoder) => decoder.into_sink(),
            None => self.decode(&file).await?.into_sink(),
        };
        let at = position(&last);
        {
            let mut machine = self.machine.lock();
            for (nonce, outcome) in self.waiting.covered_by_snapshot(at) {
                machine.settle(nonce, outcome);
            }
            weir_env::in_place(|| machine.finish_restore(sink, at))
                .map_err(|what| io::Error::new(io::ErrorKind::InvalidData, what))?;
            self.compaction.installed(last.index, file.bytes(), machine.state_bytes());
        }
        self.last_applied = Some(last);
        self.membership = meta.last_membership.clone();
        replace_current(&self.current, &self.compaction, file);
        self.applied.raise(last.index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.current.lock().clone();
        Ok(current.map(stored))
    }
}
