//! Tracks how much one read may still return under MAXCOUNT and MAXSIZE, over all its streams.

use crate::cold::Found;
use crate::command::ReadLimits;

/// The approximate overhead in a reply of each entry and of each string, in bytes.
const ENTRY: u64 = 32;
const STRING: u64 = 6;

/// The remaining limits of a read. They are used up in the same way whether or not a reply is built, so that all
/// replicas deliver the same entries.
pub(crate) struct Budget {
    entries: u64,
    /// The remaining bytes. It starts at 1 or more, so the first entry is returned whatever its size.
    bytes: Option<u64>,
}

impl Budget {
    pub(crate) fn new(limits: ReadLimits) -> Budget {
        Budget { entries: limits.max_count.unwrap_or(u64::MAX), bytes: limits.max_size }
    }

    /// Whether the read may return no more entries.
    pub(crate) fn is_spent(&self) -> bool {
        self.entries == 0 || self.bytes == Some(0)
    }

    pub(crate) fn counts_bytes(&self) -> bool {
        self.bytes.is_some()
    }

    /// Counts one returned entry. `None` stands for a deleted entry, of which only the ID is returned.
    pub(crate) fn spend(&mut self, entry: Option<&Found<'_>>) {
        self.spend_count();
        self.spend_bytes(entry);
    }

    /// The first half of [`Budget::spend`], which does not need the entry.
    pub(crate) fn spend_count(&mut self) {
        self.entries = self.entries.saturating_sub(1);
    }

    /// The second half of [`Budget::spend`].
    pub(crate) fn spend_bytes(&mut self, entry: Option<&Found<'_>>) {
        if let Some(bytes) = &mut self.bytes {
            let (fields, len) = entry.map_or((0, 0), Found::size);
            let strings = len as u64 + 2 * fields as u64 * STRING;
            *bytes = bytes.saturating_sub(ENTRY + strings);
        }
    }

    /// Whether bytes certainly remain after `entries` entries, if the pieces that hold them have `piece_bytes` in total.
    pub(crate) fn outlasts(&self, entries: u64, piece_bytes: u64) -> bool {
        // Each field takes at least one byte of its piece.
        let most = piece_bytes.saturating_mul(1 + 2 * STRING).saturating_add(entries * ENTRY);
        self.bytes.is_none_or(|bytes| bytes > most)
    }
}
