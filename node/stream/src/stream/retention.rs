//! The limits on length, age and size to which a stream is trimmed automatically.

use super::Stream;
use weir_types::EntryId;

/// Bounds of one stream; 0 = none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Retention {
    /// Entries. More of them stay until a whole block can go.
    pub(crate) maxlen: u64,
    /// Seconds, by the time in the ids.
    pub(crate) duration_s: u32,
    /// The length of the blocks, uncompressed. More stays until a whole block can go. Needs format level 5.
    pub(crate) bytes: u64,
}

impl Retention {
    pub(crate) fn duration_ms(self) -> u64 {
        u64::from(self.duration_s) * 1000
    }
}

impl Stream {
    /// When entries are old enough to go, Unix milliseconds. Only once the first has passed its time by a sixteenth: then
    /// many go at once, and a stream costs 16 log entries in that time, not one for each entry.
    pub(crate) fn next_trim_ms(&self) -> Option<u64> {
        let duration_ms = self.retention.duration_ms();
        let late_ms = duration_ms + duration_ms / 16;
        (duration_ms > 0 && self.entries.len > 0).then(|| self.entries.first_id.ms.saturating_add(late_ms))
    }

    /// The first ID of the oldest block that the limit on bytes keeps, if the stream is above that limit.
    pub(crate) fn first_block_within_bytes(&self) -> Option<EntryId> {
        let limit = Some(self.retention.bytes).filter(|limit| *limit > 0)?;
        let mut surplus = self.entries.stored_bytes().checked_sub(limit)?;
        let mut goes = |bytes: u64| surplus.checked_sub(bytes).map(|left| surplus = left).is_some();
        let piece = self.entries.pieces().find(|piece| !goes(piece.bytes()))?;
        piece.blocks().find(|block| !goes(block.bytes())).map(|block| block.first())
    }
}
