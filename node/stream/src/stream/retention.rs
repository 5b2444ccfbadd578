//! What a stream keeps by itself: bounds on its entries, their age and their size, so that nobody has to trim it.

use crate::stream::Stream;
use crate::unit::Unit;
use crate::{EntryId, Refs, Settings, Trim, TrimTo};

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
    fn duration_ms(self) -> u64 {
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
    fn first_block_within_bytes(&self) -> Option<EntryId> {
        let limit = Some(self.retention.bytes).filter(|limit| *limit > 0)?;
        let mut surplus = self.entries.stored_bytes().checked_sub(limit)?;
        let mut goes = |bytes: u64| surplus.checked_sub(bytes).map(|left| surplus = left).is_some();
        let piece = self.entries.pieces().find(|piece| !goes(piece.bytes()))?;
        piece.blocks().find(|block| !goes(block.bytes())).map(|block| block.first())
    }

    /// Removes what the bounds do not allow; answers how many entries went.
    pub(crate) fn keep_bounds(&mut self, unit: &mut Unit, settings: &Settings) -> u64 {
        let maxlen = self.retention.maxlen;
        let mut removed = 0;
        if maxlen > 0 && self.entries.len > maxlen {
            let trim = Trim { to: TrimTo::MaxLen(maxlen), approximate: true, limit: None };
            removed += self.trim(unit, &trim, Refs::Keep, settings);
        }
        if let Some(first) = self.first_block_within_bytes() {
            let trim = Trim { to: TrimTo::MinId(first), approximate: true, limit: Some(0) };
            removed += self.trim(unit, &trim, Refs::Keep, settings);
        }
        if self.next_trim_ms().is_some_and(|at_ms| at_ms <= unit.now_ms) {
            let oldest = EntryId::new(unit.now_ms.saturating_sub(self.retention.duration_ms()), 0);
            let trim = Trim { to: TrimTo::MinId(oldest), approximate: false, limit: None };
            removed += self.trim(unit, &trim, Refs::Keep, settings);
        }
        removed
    }
}
