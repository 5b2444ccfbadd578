//! The follower's side of a snapshot transfer; `snapshot_sender.rs` describes the protocol.
//!
//! Each piece is decoded while it is written to disk, so that the installation only has to swap the state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use openraft::storage::Snapshot;
use tokio::sync::{Mutex, watch};
use tonic::Status;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::{Instant, timeout};
use weir_store::{Error, FileSet, SnapshotStore};

use crate::NodeId;
use crate::apply::Raft;
use crate::apply::machine::SharedMachine;
use crate::protocol::wire;
use crate::replication::linked_receiver::Linked;
use crate::replication::snapshot_sender::{
    Answer, Header, NO_TRANSFER, PROBE_OFFSET, STALL_TIMEOUT, Step, decode,
};
use crate::snapshot::codec::Decoder;
use crate::snapshot::file::{Label, Origin, SnapshotData, SnapshotFile, Writing};
use crate::snapshot::policy::Compaction;

/// A replica that has caught up removes a partial snapshot after this long without a message about it.
const ABANDONED: Duration = Duration::from_secs(10);

/// An unfinished snapshot.
enum Incoming {
    /// The decoder is `None` if the transfer resumed from a file or a piece did not decode. The installation then
    /// decodes the file, and reports any error.
    Whole(Writing, Option<Decoder>),
    Linked(Linked),
}

impl Incoming {
    fn origin(&self) -> Origin {
        match self {
            Incoming::Whole(writing, _) => writing.label.origin,
            Incoming::Linked(linked) => linked.label.origin,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Incoming::Whole(writing, _) => writing.bytes(),
            Incoming::Linked(linked) => linked.bytes,
        }
    }
}

fn aborted(error: impl ToString) -> Status {
    Status::aborted(error.to_string())
}

/// The receiving side of one group. Holds at most one unfinished snapshot.
pub(crate) struct Receiver {
    env: Env,
    me: NodeId,
    machine: SharedMachine,
    snapshots: SnapshotStore,
    compaction: Arc<Compaction>,
    incoming: Mutex<Option<Incoming>>,
    /// The offset of the next piece; `u64::MAX` without a transfer.
    next: watch::Sender<u64>,
    offered_index: AtomicU64,
    /// `None` when no partial snapshot can be on disk.
    last_message: parking_lot::Mutex<Option<Instant>>,
}

impl Receiver {
    pub(crate) fn new(
        env: Env,
        me: NodeId,
        machine: SharedMachine,
        snapshots: SnapshotStore,
        compaction: Arc<Compaction>,
    ) -> Self {
        Self {
            env,
            me,
            machine,
            snapshots,
            compaction,
            incoming: Mutex::new(None),
            next: watch::Sender::new(u64::MAX),
            offered_index: AtomicU64::new(0),
            // The previous process may have left one.
            last_message: Some(Instant::now()).into(),
        }
    }

    /// The index of the last snapshot that a leader began to send.
    pub(crate) fn offered_index(&self) -> u64 {
        self.offered_index.load(Ordering::Relaxed)
    }

    /// The bytes received of the last snapshot.
    pub(crate) fn received_bytes(&self) -> u64 {
        Some(*self.next.borrow()).filter(|next| *next != u64::MAX).unwrap_or(0)
    }

    /// Frees the space of a transfer that was never finished.
    pub(crate) async fn discard_abandoned(&self) {
        let Ok(mut slot) = self.incoming.try_lock() else { return };
        if self.last_message.lock().take_if(|at| at.elapsed() >= ABANDONED).is_none() {
            return;
        }
        *slot = None;
        match self.snapshots.discard_received().await {
            Ok(()) => self.compaction.space.snapshot_receiving(0),
            // A job of the transfer is still pending.
            Err(Error::Busy { .. }) => *self.last_message.lock() = Some(Instant::now()),
            Err(error) => tracing::warn!(%error, "cannot remove a partly received snapshot"),
        }
    }

    pub(crate) async fn receive(&self, raft: &Raft, message: Bytes) -> Result<Bytes, Status> {
        let (header, data) = decode(message).map_err(|error| Status::invalid_argument(error.to_string()))?;
        *self.last_message.lock() = Some(Instant::now());
        if let Step::Piece { offset, .. } = header.step {
            if offset == PROBE_OFFSET {
                let restored = self.compaction.restored_bytes.load(Ordering::Relaxed);
                return Ok(wire::to_bytes(&Answer::Next(restored)));
            }
            // Concurrent pieces may arrive out of order, so wait for the earlier ones. If that times out, the sender
            // repeats this piece.
            let _ = timeout!(STALL_TIMEOUT / 2, self.next.subscribe().wait_for(|next| *next >= offset)).await;
        }
        let answer = self.step(raft, header, data).await;
        if answer.is_err() {
            self.next.send_replace(u64::MAX);
        }
        Ok(wire::to_bytes(&answer?))
    }

    async fn step(&self, raft: &Raft, header: Header, data: Bytes) -> Result<Answer, Status> {
        // The transfer is taken out of the slot, so that a failed or cancelled call leaves no half-updated state there.
        // The next `Begin` step finds the data on disk again.
        let mut slot = self.incoming.lock().await;
        let incoming = slot.take_if(|incoming| incoming.origin() == header.origin);
        let mut page = None;
        let incoming = match (header.step, incoming) {
            (Step::Begin(_) | Step::BeginLinked(_), Some(incoming)) => incoming,
            (Step::Begin(label), None) => {
                self.begin(&mut slot, &label);
                let writing = SnapshotFile::receive(&self.snapshots, label, FileSet::default()).await;
                let writing = writing.map_err(|error| self.failed(&error))?;
                let decoder =
                    (writing.bytes() == 0).then(|| Decoder::new(self.machine.lock().begin_restore()));
                Incoming::Whole(writing, decoder)
            }
            (Step::BeginLinked(label), None) => {
                self.begin(&mut slot, &label);
                let offload = self.compaction.offload.as_deref();
                let offload = offload.ok_or_else(|| aborted("this group has no linked snapshots"))?;
                self.snapshots.discard_received().await.map_err(aborted)?;
                Incoming::Linked(Linked::new(label, offload))
            }
            (Step::Piece { offset, crc32c }, Some(incoming)) => {
                if crc32c::crc32c(&data) != crc32c {
                    return Err(Status::aborted("received a corrupt snapshot chunk"));
                }
                if offset == incoming.bytes() { self.push(incoming, data).await? } else { incoming }
            }
            (Step::Wanted { from }, Some(Incoming::Linked(linked))) => {
                let (linked, wanted) = linked.wanted(&self.env, from).await.map_err(aborted)?;
                page = Some(wanted);
                Incoming::Linked(linked)
            }
            (Step::Install { bytes }, Some(incoming)) => {
                if incoming.bytes() != bytes {
                    return Err(Status::aborted("snapshot transfer is incomplete"));
                }
                let (writing, decoder) = self.seal(incoming).await?;
                drop(slot);
                let snapshot = Snapshot {
                    meta: writing.label.meta.clone(),
                    snapshot: SnapshotData::Received(writing, decoder),
                };
                let installed = raft.install_full_snapshot(header.vote, snapshot).await;
                return installed
                    .map(Answer::Installed)
                    .map_err(|error| Status::unavailable(error.to_string()));
            }
            (Step::Wanted { .. }, _) | (_, None) => return Err(Status::aborted(NO_TRANSFER)),
        };
        let next = incoming.bytes();
        // Received records count as block files.
        self.compaction.space.snapshot_receiving(if matches!(incoming, Incoming::Whole(..)) {
            next
        } else {
            0
        });
        *slot = Some(incoming);
        self.next.send_replace(next);
        Ok(page.map_or(Answer::Next(next), Answer::Wanted))
    }

    fn begin(&self, slot: &mut Option<Incoming>, label: &Label) {
        *slot = None;
        self.offered_index.store(label.meta.last_log_id.map_or(0, |id| id.index), Ordering::Relaxed);
    }

    async fn push(&self, incoming: Incoming, data: Bytes) -> Result<Incoming, Status> {
        self.compaction.space.make_room(data.len() as u64).await;
        match incoming {
            Incoming::Whole(mut writing, decoder) => {
                let decode = async { decoder?.push(&self.env, data.clone()).await.ok() };
                let (written, decoder) = join(writing.push(&data), decode).await;
                written.map_err(|error| self.failed(&error))?;
                Ok(Incoming::Whole(writing, decoder))
            }
            Incoming::Linked(linked) => {
                linked.push(&self.env, &self.snapshots, data).await.map(Incoming::Linked).map_err(|error| {
                    mark!("snapshot cannot be received");
                    tracing::warn!(%error, "cannot receive a snapshot");
                    aborted(error)
                })
            }
        }
    }

    /// Syncs the whole snapshot before it is installed, because running out of space during the installation would stop
    /// the replica.
    async fn seal(&self, incoming: Incoming) -> Result<(Writing, Option<Decoder>), Status> {
        match incoming {
            Incoming::Whole(mut writing, decoder) => {
                writing.seal().await.map_err(|error| self.failed(&error))?;
                Ok((writing, decoder))
            }
            Incoming::Linked(linked) => {
                let origin = Origin { node: self.me, draw: self.env.rng.u64() };
                let finish = Box::pin(linked.finish(&self.env, &self.snapshots, origin, &self.compaction));
                finish.await.map(|(writing, decoder)| (writing, Some(decoder))).map_err(aborted)
            }
        }
    }

    fn failed(&self, error: &Error) -> Status {
        if error.is_full() {
            // The store has removed the file.
            self.compaction.space.snapshot_receiving(0);
        }
        Status::aborted(error.to_string())
    }
}
