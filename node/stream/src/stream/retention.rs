//! The limits on length, age and size to which a stream is trimmed automatically.

use super::Stream;
use crate::cold::{BlockRef, PieceRef};
use crate::command::{Rule, Rules};
use weir_types::EntryId;

/// The retention limits of one stream. 0 means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Retention {
    /// The maximum number of entries. The stream exceeds it until a whole block can be removed.
    pub(crate) maxlen: u64,
    /// The maximum age of an entry in seconds, measured by the time in its ID.
    pub(crate) duration_s: u32,
    /// The maximum uncompressed size of the blocks, or under RETAIN-UNACKED of their live entries. The stream exceeds
    /// it until a whole block can be removed. Needs format level 5.
    pub(crate) bytes: u64,
}

impl Retention {
    pub(crate) fn duration_ms(self) -> u64 {
        u64::from(self.duration_s) * 1000
    }
}

impl Stream {
    /// The time of the next trim by age, in Unix milliseconds.
    ///
    /// The trim waits until the first entry has exceeded the limit by a sixteenth. It then removes many entries at
    /// once, so a stream needs 16 log entries per retention period instead of one per entry.
    pub(crate) fn next_trim_ms(&self) -> Option<u64> {
        let duration_ms = self.retention.duration_ms();
        let late_ms = duration_ms + duration_ms / 16;
        (duration_ms > 0 && self.entries.len > 0).then(|| self.entries.first_id.ms.saturating_add(late_ms))
    }

    /// Whether the limits on length and size must wait. Finished entries that the next sweeps will drop must not displace
    /// waiting ones.
    pub(crate) fn awaits_sweep(&self, rules: Rules) -> bool {
        rules.has(Rule::RetentionCountsLiveBytes) && self.unacked().is_some_and(|scan| scan.behind)
    }

    /// The first ID of the oldest block that the limit on bytes keeps, if the stream is above that limit.
    pub(crate) fn first_block_within_bytes(&self, rules: Rules) -> Option<EntryId> {
        let limit = Some(self.retention.bytes).filter(|limit| *limit > 0 && !self.awaits_sweep(rules))?;
        let mut surplus = self.entries.stored_bytes().checked_sub(limit)?;
        let counts_live = self.unacked().is_some() && rules.has(Rule::RetentionCountsLiveBytes);
        if counts_live {
            let (all, live) = self.entries.sealed_sizes();
            surplus = surplus.checked_sub(all - live)?;
            if let Some(open) = &self.entries.open {
                surplus = surplus.checked_sub(open.bytes.len() as u64 - open.live_bytes())?;
            }
        }
        let of_piece = if counts_live { PieceRef::live_bytes } else { PieceRef::bytes };
        let of_block = if counts_live { BlockRef::live_bytes } else { BlockRef::bytes };
        let mut goes = |bytes: u64| surplus.checked_sub(bytes).map(|left| surplus = left).is_some();
        let piece = self.entries.pieces().find(|piece| !goes(of_piece(*piece)))?;
        piece.blocks().find(|block| !goes(of_block(block))).map(|block| block.first())
    }
}
