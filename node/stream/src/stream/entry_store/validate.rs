//! Recounts the totals of a stream's entries.

use super::{ColdTotals, EntryStore, Weight};
use crate::base::{Validity, require, same};
use crate::cold::PieceRef;

impl EntryStore {
    pub(crate) fn validate(&self) -> Validity {
        let mut previous = None;
        let mut block_bytes = 0;
        let mut cold = ColdTotals::default();
        for piece in self.pieces() {
            let first = piece.first();
            require!(previous < Some(first), "the piece at {first} overlaps the one before it");
            require!(piece.live() > 0, "the piece at {first} has no live entry");
            if let PieceRef::Block(block) = piece {
                require!(block.is_sound(), "the block at {first} is malformed");
            }
            previous = Some(piece.last());
            let weight = Weight::of(piece);
            block_bytes += weight.block_bytes;
            cold.bytes += weight.cold.bytes;
            cold.blocks += weight.cold.blocks;
            cold.extents += weight.cold.extents;
            cold.memory_bytes += weight.cold.memory_bytes;
        }
        same("the size of the blocks", self.block_bytes, block_bytes)?;
        same("the total of the extents", self.cold, cold)?;
        same("the length", self.len, self.pieces().map(PieceRef::live).sum())?;
        let live_bytes = self.sealed.iter().map(|(_, piece)| piece.view().live_bytes()).sum();
        same("the live size of the sealed blocks", self.sealed_live_bytes, live_bytes)?;
        let first_id = self.pieces().next().and_then(PieceRef::first_live);
        same("the first ID", self.first_id, first_id.unwrap_or_default())?;
        let newest = self.pieces().last().and_then(PieceRef::last_live);
        require!(newest <= Some(self.last_id), "the entry {newest:?} is above the last ID");
        Ok(())
    }
}
