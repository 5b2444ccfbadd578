//! Reads the committed log and keeps it from being purged, for the continuous archive.

use bytes::Bytes;
use openraft::EntryPayload;
use weir_store::LogPosition;

use super::Group;
use crate::protocol::wire;

impl Group {
    /// Asks to keep the entries after `index`, or withdraws the request. It is ignored once the log exceeds the ceiling
    /// for pins or the disk needs the space.
    pub fn retain_log_after(&self, index: Option<u64>) {
        *self.0.compaction.retained.lock() = index;
    }

    /// The log has the entries after this index.
    pub fn purged_index(&self) -> u64 {
        self.0.log.state().purged.map_or(0, |purged| purged.index)
    }

    /// The term of an applied entry. `None` if the log no longer has the entries after it.
    pub async fn term_at(&self, index: u64) -> Option<u64> {
        let entries = self.0.log.read(index..index.checked_add(1)?, 1).await.ok()?;
        let positions =
            entries.first().map(|entry| entry.position).into_iter().chain(self.0.log.state().purged);
        positions.into_iter().find(|position| position.index == index).map(|position| position.term)
    }

    /// The entries after `after`, up to the applied index `last`: at least one, and about `bytes_max` at most. Raft's own
    /// entries have no payload. Returns `None` if the first has been purged or the log has failed.
    ///
    /// If `last` is beyond the applied index, the result can include entries that will never be committed.
    pub async fn read_committed(
        &self,
        after: u64,
        last: u64,
        bytes_max: usize,
    ) -> Option<Vec<(LogPosition, Option<Bytes>)>> {
        let entries = self.0.log.read(after + 1..last + 1, bytes_max).await.ok()?;
        let complete = !entries.is_empty()
            && (after + 1..).zip(&entries).all(|(index, one)| one.position.index == index);
        let decode = |entry: weir_store::LogEntry| {
            let position = entry.position;
            match wire::decode_entry(entry).ok()?.payload {
                EntryPayload::Normal(proposal) => Some((position, Some(proposal.payload))),
                EntryPayload::Blank | EntryPayload::Membership(_) => Some((position, None)),
            }
        };
        complete.then(|| entries.into_iter().map(decode).collect())?
    }
}
