//! Bounds the memory of the entries that a replica has received but not written, or read but not applied.
//!
//! openraft bounds both only by their number, and one entry can have megabytes. It queues 64 messages from the leader,
//! and reads up to 1,024 entries ahead of apply. So a follower stops reading from its leader at a limit in bytes, and
//! openraft gets [`placeholder`]s for apply, which an [`ApplyReader`] replaces when their turn has come.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::EntryPayload;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_store::{GroupLog, LogEntry, LogPosition};

use crate::protocol::types::{AppendRequest, Entry, log_id, position};
use crate::protocol::wire;

/// The most bytes that one read of the log returns, for one message to a follower or one step of apply. A larger entry
/// is read on its own.
pub(crate) const READ_BYTES: usize = 1 << 20;

/// The most bytes of a leader's entries that wait for their reply. A larger message is accepted on its own.
const RECEIVED_BYTES_MAX: u64 = 8 << 20;

/// The size of a group's buffered entries. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Buffers(Arc<AtomicU64>);

/// Counts in [`Buffers`] until it is dropped.
pub(crate) struct Charge {
    buffers: Buffers,
    bytes: u64,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Buffers {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn charge(&self, bytes: u64, permit: Option<OwnedSemaphorePermit>) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Charge { buffers: self.clone(), bytes, _permit: permit }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.buffers.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Limits one stream of entries from a leader. Each stream has its own, so that a stalled one cannot stop its successor.
#[derive(Clone)]
pub(crate) struct ReceiveWindow {
    buffers: Buffers,
    room: Arc<Semaphore>,
}

impl ReceiveWindow {
    pub(crate) fn new(buffers: Buffers) -> Self {
        Self { buffers, room: Arc::new(Semaphore::new(RECEIVED_BYTES_MAX as usize)) }
    }

    /// Waits until `request` fits. Drop the result when the request has its reply.
    pub(crate) async fn admit(self, request: &AppendRequest) -> Charge {
        let bytes = request.entries.iter().map(wire::entry_bytes).sum();
        let permit = self.room.acquire_many_owned(RECEIVED_BYTES_MAX.min(bytes) as u32).await;
        self.buffers.charge(bytes, permit.ok())
    }
}

/// Stands in for the entry at `at`. It looks like a blank entry, so it must never be replicated.
pub(crate) fn placeholder(at: LogPosition) -> Entry {
    Entry { log_id: log_id(at), payload: EntryPayload::Blank }
}

pub(crate) fn missing(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} is missing"))
}

/// Reads committed entries for apply, [`READ_BYTES`] at a time.
pub(crate) struct ApplyReader {
    log: GroupLog,
    buffers: Buffers,
    ready: std::vec::IntoIter<LogEntry>,
    charge: Option<Charge>,
}

impl ApplyReader {
    pub(crate) fn new(log: GroupLog, buffers: Buffers) -> Self {
        Self { log, buffers, ready: Default::default(), charge: None }
    }

    /// Returns `entry` or, if that may be a [`placeholder`], the entry in the log. It reads ahead only below the index
    /// `end`, because later entries may not be committed.
    pub(crate) async fn resolve(&mut self, entry: Entry, end: u64) -> io::Result<Entry> {
        let at = position(&entry.log_id);
        let mut stored = self.ready.next();
        if stored.is_none() {
            if !matches!(entry.payload, EntryPayload::Blank) {
                return Ok(entry);
            }
            let entries = self.log.read(at.index..end, READ_BYTES).await.map_err(io::Error::other)?;
            let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
            (self.ready, self.charge) = (entries.into_iter(), Some(self.buffers.charge(bytes, None)));
            stored = self.ready.next();
        }
        let stored = stored.filter(|stored| stored.position == at).ok_or_else(|| missing(at.index))?;
        Ok(wire::decode_entry(stored)?)
    }

    /// Frees the buffer, once its entries are applied.
    pub(crate) fn release(&mut self) {
        (self.ready, self.charge) = (Default::default(), None);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::protocol::types::Vote;

    fn request(mib: usize) -> AppendRequest {
        let payload = EntryPayload::Normal(wire::proposal(vec![0; mib << 20].into(), None));
        let entries = vec![Entry { log_id: log_id(LogPosition::new(1, 0)), payload }];
        AppendRequest { vote: Vote::new(1, 1), prev_log_id: None, entries, leader_commit: None }
    }

    #[test]
    fn messages_beyond_the_window_wait_and_a_larger_one_passes_alone() {
        let window = ReceiveWindow::new(Buffers::default());
        let admit = |mib| window.clone().admit(&request(mib)).now_or_never();
        let charges = [3, 3, 3].map(admit);
        assert_eq!(charges.each_ref().map(Option::is_some), [true, true, false]);
        assert_eq!(window.buffers.bytes() >> 20, 6);
        drop(charges);
        assert!(admit(9).is_some());
    }
}
