//! Trims a stream by MAXLEN or MINID, either exactly or approximately.

use super::{Blocks, EntryStore};
use crate::cold::PieceRef;
use crate::command::{Settings, Trim, TrimTo};
use core::cell::Cell;
use weir_types::EntryId;

impl Trim {
    /// The maximum number of entries that this trim may remove.
    pub(crate) fn removals_max(&self, settings: &Settings) -> u64 {
        match self.limit {
            Some(0) => u64::MAX,
            Some(limit) => limit,
            None if !self.approximate => u64::MAX,
            None => match u64::from(settings.stream_node_max_entries) * 100 {
                0 => 10_000,
                limit => limit.min(1_000_000),
            },
        }
    }
}

impl EntryStore {
    /// Removes entries from the front. Returns their number, and the pieces that were removed whole, for the caller
    /// to free.
    ///
    /// Whole blocks are removed first. Only an exact trim continues inside the next block. Unlike XDEL, a trim does
    /// not change `max_deleted_id`.
    pub(crate) fn trim(&mut self, trim: &Trim, settings: &Settings) -> (u64, Blocks) {
        let removals_max = trim.removals_max(settings);
        let mut removed = 0u64;
        // Decides about the next piece or block. Returns `None` if all of it is removed. Otherwise returns whether
        // the trim continues inside it.
        let mut stays = |live: u64, last: EntryId| {
            let left = self.len - removed;
            let whole = match trim.to {
                TrimTo::MaxLen(max) if left <= max => return Some(false),
                TrimTo::MaxLen(max) => left - live >= max,
                TrimTo::MinId(min) => last < min,
            };
            if removed.saturating_add(live) > removals_max {
                return Some(false);
            }
            removed += if whole { live } else { 0 };
            (!whole).then_some(!trim.approximate)
        };
        // The key of the first piece that stays, the first ID of its first block that stays, and the result of `stays`.
        let boundary = self.pieces().find_map(|piece| match (stays(piece.live(), piece.last())?, piece) {
            (inside, PieceRef::Block(block)) => Some((block.first, block.first, inside)),
            (_, PieceRef::Extent(extent)) => piece
                .blocks()
                .find_map(|block| Some((extent.first, block.first(), stays(block.live(), block.last())?))),
        });
        let gone = match removed {
            0 => Blocks::new(),
            _ => self.cut_blocks(boundary.map(|(key, first, _)| (key, first))),
        };
        self.len -= removed;
        if let Some((key, first, true)) = boundary {
            removed += self.trim_inside(key, first, trim.to);
        }
        if removed > 0 {
            self.edits = self.edits.wrapping_add(1);
            self.find_first();
        }
        (removed, gone)
    }

    /// Removes the blocks before `stays`, which is the key of a piece and the first ID of a block in it. Removes all
    /// blocks if `stays` is `None`.
    fn cut_blocks(&mut self, stays: Option<(EntryId, EntryId)>) -> Blocks {
        let Some((key, first)) = stays else {
            (self.open, self.block_bytes, self.cold) = (None, 0, Default::default());
            self.sealed_live_bytes = 0;
            return core::mem::take(&mut self.sealed);
        };
        let gone = self.sealed.split_below(&key);
        gone.iter().for_each(|(_, piece)| self.tally(piece.view(), u64::wrapping_sub));
        if first > key {
            self.change_piece(key, |_| 0, |extent| extent.drop_blocks_before(first));
        }
        gone
    }

    /// Finishes an exact trim inside the block that starts at `first`, in the piece at `key`. Returns the number of
    /// entries removed.
    fn trim_inside(&mut self, key: EntryId, first: EntryId, to: TrimTo) -> u64 {
        let surplus = match to {
            TrimTo::MaxLen(max) => self.len.saturating_sub(max),
            TrimTo::MinId(_) => u64::MAX,
        };
        let removed = Cell::new(0);
        let wanted = |id: EntryId| {
            let goes = removed.get() < surplus && !matches!(to, TrimTo::MinId(min) if id >= min);
            removed.set(removed.get() + u64::from(goes));
            goes
        };
        self.change_piece(
            key,
            |block| block.delete_front(wanted),
            |all| _ = all.delete_in_block(first, wanted),
        );
        self.len -= removed.get();
        removed.get()
    }
}
