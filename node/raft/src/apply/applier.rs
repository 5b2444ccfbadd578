//! The replicated thing, and the adapter that feeds it.
//!
//! The consensus library hands over committed entries; the adapter gathers all that are ready into one
//! batch, so the machine is entered once for many entries. Snapshots are taken as a frozen view in no time
//! and encoded beside apply.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use weir_env::Env;
use weir_env::planted::{Bug, planted};
use weir_env::time::Instant;
use weir_store::{LogPosition, SnapshotStore};

use crate::log::compactor::{Compaction, sweep};
use crate::proposal::{Fate, Nonce, Waiting};
use crate::protocol::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, position};
use crate::snapshot::codec::{Decoder, SnapshotSink, SnapshotSource};
use crate::snapshot::file::{Label, Origin, SnapshotData, SnapshotFile, Source};
use crate::snapshot::offload::Offload;
use crate::{Peers, Watermark, protocol::wire};

/// Apply yields after this many bytes or entries, so that a replica that is catching up does not stall the other
/// shards on its thread.
const BATCH_BYTES_MAX: u64 = 256 << 10;
const BATCH_ENTRIES_MAX: usize = 256;

/// A committed log entry on its way into the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its place in the log.
    pub position: LogPosition,
    /// The proposed bytes; `None` for entries of consensus itself, which only move the position.
    pub payload: Option<Bytes>,
    /// Set when this process proposed it and still waits for it.
    pub nonce: Option<Nonce>,
}

/// The replicated thing.
///
/// Every index arrives exactly once and in order, from one task at a time. After a start the machine is
/// empty; what it held comes back as a restored snapshot and the log behind it.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries. Must not block or take long.
    fn apply(&mut self, batch: Vec<Committed>);

    /// As [`StateMachine::apply`], for a machine that may be unable to read an entry. A group calls only this.
    ///
    /// # Errors
    /// The index of the first entry that it cannot read, and why. No later one was applied, and the replica stops.
    fn try_apply(&mut self, batch: Vec<Committed>) -> Result<(), (u64, String)> {
        self.apply(batch);
        Ok(())
    }

    /// A proposal that apply will not tell about.
    fn settle(&mut self, nonce: Nonce, fate: Fate);

    /// A frozen view of the state, in constant time.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;

    /// An upper estimate of a snapshot's size, in constant time; that much disk space is kept free for it. With
    /// `None` the size of the last snapshot is used.
    fn state_bytes(&self) -> Option<u64> {
        None
    }

    /// `Some` if the machine keeps a part of its state in the group's block files. Called once, at the start.
    fn offload(&self) -> Option<Arc<dyn Offload>> {
        None
    }

    /// Selects the payloads that are synced before they count as committed, in every durability mode.
    fn always_synced(&self) -> fn(&[u8]) -> bool {
        |_| false
    }

    /// Begins to receive a state that may replace this one. Entries can still be applied meanwhile, and the sink
    /// can be dropped unfinished.
    fn begin_restore(&mut self) -> Box<dyn SnapshotSink>;

    /// Replaces the state by what `sink` received. `at` is the last entry it holds.
    ///
    /// # Errors
    /// The received bytes do not make a state; the replica stops.
    fn finish_restore(&mut self, sink: Box<dyn SnapshotSink>, at: LogPosition) -> Result<(), String>;
}

/// Settles fates and applies entries under one lock: the machine is never entered twice at once.
pub(crate) type SharedMachine = Arc<Mutex<Box<dyn StateMachine>>>;

/// Feeds the machine from the log.
pub(crate) struct Applier {
    peers: Peers,
    env: Env,
    machine: SharedMachine,
    snapshots: SnapshotStore,
    waiting: Arc<Waiting>,
    compaction: Arc<Compaction>,
    applied: Watermark,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    current: Arc<Mutex<Option<SnapshotFile>>>,
}

impl Applier {
    /// Opens the newest snapshot; the library restores it before anything else.
    pub(crate) async fn open(
        peers: Peers,
        env: Env,
        machine: SharedMachine,
        snapshots: SnapshotStore,
        waiting: Arc<Waiting>,
        compaction: Arc<Compaction>,
        applied: Watermark,
    ) -> Result<Self, weir_store::Error> {
        let current = SnapshotFile::latest(&snapshots).await?.map(SnapshotFile::retaining_files);
        *compaction.files.lock() = current.iter().map(|file| file.files.clone()).next().unwrap_or_default();
        // Files that were written after that snapshot, before the log rebuilds them. No record exists yet, so the planted
        // bug would delete every file and be trivial to find.
        if !planted(Bug::DeleteReferencedFile) {
            sweep(&env, snapshots.blocks()).await;
        }
        Ok(Self {
            peers,
            env,
            machine,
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

    fn enter(&mut self, batch: Batch) -> io::Result<()> {
        let Some(last) = batch.last else { return Ok(()) };
        self.compaction.applying(last.index, batch.bytes);
        {
            let mut machine = self.machine.lock();
            for nonce in batch.not_done {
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

/// Skipping the entry would make the replicas diverge.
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
    not_done: Vec<Nonce>,
    bytes: u64,
    last: Option<LogId>,
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Batch::default();
        loop {
            // While entries are ready they join the batch; where reading has to wait, the batch goes in.
            let next = match entries.next().now_or_never() {
                Some(next) => next,
                None => {
                    self.enter(std::mem::take(&mut batch))?;
                    entries.next().await
                }
            };
            let Some(next) = next else { break };
            let (entry, responder) = next?;
            let at = position(&entry.log_id);
            batch.bytes += wire::entry_bytes(&entry);
            let nonce = self.waiting.applied(at, &mut batch.not_done);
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
                self.enter(std::mem::take(&mut batch))?;
                tokio::task::yield_now().await;
                self.compaction.wait_for_memory().await;
            }
        }
        self.enter(batch)?;
        self.compaction.wait_for_memory().await;
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        // Before the first entry there is nothing to take.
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
            for (nonce, fate) in self.waiting.covered_by_snapshot(at) {
                machine.settle(nonce, fate);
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

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        let current = self.current.lock().clone();
        Ok(current.map(stored))
    }
}

fn stored(file: SnapshotFile) -> openraft::alias::SnapshotOf<TypeConfig, SnapshotData> {
    Snapshot { meta: file.label.meta.clone(), snapshot: SnapshotData::Stored(file) }
}

fn not_taken() -> openraft::alias::SnapshotOf<TypeConfig, SnapshotData> {
    Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::NotTaken }
}

/// A snapshot that finishes after a newer one was installed does not replace it.
fn replace_current(current: &Mutex<Option<SnapshotFile>>, compaction: &Compaction, file: SnapshotFile) {
    let mut current = current.lock();
    if current.as_ref().is_none_or(|old| old.label.meta.last_log_id <= file.label.meta.last_log_id) {
        *compaction.files.lock() = file.files.clone();
        *current = Some(file);
    }
}

/// Encodes one frozen view, beside apply.
pub(crate) struct Builder {
    env: Env,
    /// Bytes of applied log that the view covers.
    covered: u64,
    /// Taken out by the one build; the lock only makes the builder shareable.
    source: Mutex<Source>,
    label: Label,
    snapshots: SnapshotStore,
    current: Arc<Mutex<Option<SnapshotFile>>>,
    compaction: Arc<Compaction>,
}

impl Builder {
    async fn write(&mut self) -> Result<SnapshotFile, weir_store::Error> {
        let (source, space) = (self.source.get_mut(), &self.compaction.space);
        let files = SnapshotFile::seal_files(&self.env, &self.snapshots, source).await?;
        let mut writer = SnapshotFile::take(&self.snapshots, self.label.clone(), files.list(), files).await?;
        writer.encode(&self.env, source, |bytes| space.snapshot_wrote(bytes as u64)).await?;
        self.compaction.space.snapshot_publishing(writer.bytes());
        writer.finish().await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(
        &mut self,
    ) -> Result<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let written = self.write().await;
        if let Ok(file) = &written {
            replace_current(&self.current, &self.compaction, file.clone());
        }
        self.compaction.build_ended(self.covered, written.as_ref().ok().map(SnapshotFile::bytes));
        match written {
            Ok(file) => Ok(stored(file)),
            Err(error) => {
                let view = self.source.get_mut().take();
                self.env.spawn.blocking("snapshot codec", Box::new(move || drop(view)));
                if !error.is_full() {
                    return Err(io::Error::other(error));
                }
                // A disk without room for a snapshot is no reason to stop: an older one stands, or else the whole
                // log. What the library already knows, or a position before all entries, changes nothing there.
                tracing::warn!(%error, "cannot take a snapshot");
                let standing = self.current.lock().clone();
                Ok(standing.map_or_else(not_taken, stored))
            }
        }
    }
}
