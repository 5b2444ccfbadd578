//! Finds the same block in another replica's state, or in an older state of this one.
//!
//! Replicas group blocks into extents differently, so a block is identified by its first ID and the hash of its bytes.

use super::extent::BLOCKS_MAX;
use super::outline::{self, Outline};
use super::{BlockRef, Extent, Piece, Scanner};
use crate::EntryId;
use crate::machine::Machine;
use crate::stream::EntryStore;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies the stored bytes of a block on any replica, under any key. The order of fields is part of format level 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockName {
    first: EntryId,
    hash: u64,
}

impl Extent {
    /// The names of its blocks, in ascending order.
    pub fn block_names(&self) -> Vec<BlockName> {
        self.outlines().map(|outline| BlockName { first: outline.first, hash: outline.hash }).collect()
    }

    /// Rebuilds the payload from the blocks of [`Extent::block_names`]. Reading a block that is missing or wrong fails.
    pub fn assemble(&self, blocks: &[Option<Bytes>]) -> Bytes {
        let len = self.outlines().map(|outline| outline.offset + outline.stored_len).max();
        let mut payload = vec![0; len.unwrap_or(0)];
        for (outline, block) in self.outlines().zip(blocks) {
            let fits =
                |block: &&Bytes| block.len() == outline.stored_len && outline::hash(block) == outline.hash;
            if let Some(block) = block.as_ref().filter(fits) {
                payload[outline.offset..][..block.len()].copy_from_slice(block);
            }
        }
        payload.into()
    }
}

impl Machine {
    /// The stored bytes of those blocks that this state has and can read. `names` must be in ascending order. Visits all
    /// streams and may read from disk: use a clone.
    pub fn find_blocks(&self, names: &[BlockName]) -> Vec<Option<Bytes>> {
        let (mut found, mut scanner) = (vec![None; names.len()], Scanner::default());
        let (Some(lowest), Some(highest)) = (names.first(), names.last()) else { return found };
        for (_, entries) in self.streams(|stats| stats.entries > 0) {
            for block in entries.blocks_from(lowest.first).take_while(|block| block.first() <= highest.first)
            {
                if let Ok(at) = names.binary_search_by_key(&block.first(), |name| name.first)
                    && found[at].is_none()
                {
                    found[at] = stored_bytes(block, names[at].hash, &mut scanner);
                }
            }
        }
        found
    }

    /// Points the cold blocks that `older` has too at its payloads, as far as those are `usable`. A replica that
    /// receives a snapshot then needs only the payloads that it lacks.
    pub fn reuse_payloads(&mut self, older: &Machine, usable: impl Fn(&Extent) -> bool) {
        let places: Vec<_> = self.streams(|stats| stats.cold_bytes > 0).map(|(place, _)| place()).collect();
        for place in places {
            let items =
                older.sections().filter_map(|section| section.database(place.database)?.get(&place.key));
            for old in items.filter_map(|item| item.stream()).filter(|old| old.entries.cold.blocks > 0) {
                self.rearrange(&place, |entries| entries.reuse_payloads(&old.entries, &usable));
            }
        }
    }
}

fn stored_bytes(block: BlockRef<'_>, hash: u64, scanner: &mut Scanner) -> Option<Bytes> {
    match block {
        BlockRef::Resident(block) => {
            let mut bytes = Vec::new();
            (Outline::of(block, &mut bytes, &mut Vec::new()).hash == hash).then(|| bytes.into())
        }
        BlockRef::Cold(extent, outline) if outline.hash == hash => {
            outline.stored(&scanner.read(extent)?).map(Bytes::copy_from_slice)
        }
        BlockRef::Cold(..) => None,
    }
}

impl EntryStore {
    fn reuse_payloads(&mut self, older: &EntryStore, usable: &dyn Fn(&Extent) -> bool) {
        let pieces = self.sealed.clone();
        let mut building: Option<Extent> = None;
        for (key, piece) in pieces.iter() {
            let Some(extent) = piece.extent() else {
                building
                    .take()
                    .into_iter()
                    .for_each(|done| self.insert_piece(Piece::Extent(done.finished())));
                continue;
            };
            self.remove_piece(*key);
            for outline in extent.outlines() {
                let (source, offset) = match older.blocks_from(outline.first).next() {
                    Some(BlockRef::Cold(source, old))
                        if (old.first, old.hash, old.stored_len)
                            == (outline.first, outline.hash, outline.stored_len)
                            && usable(source) =>
                    {
                        (source.payload(), old.offset)
                    }
                    _ => (extent.payload(), outline.offset),
                };
                let ends =
                    |built: &mut Extent| !Arc::ptr_eq(built.payload(), source) || built.blocks >= BLOCKS_MAX;
                if let Some(done) = building.take_if(ends) {
                    self.insert_piece(Piece::Extent(done.finished()));
                }
                building
                    .get_or_insert_with(|| Extent::new(outline.first, source.clone()))
                    .push(&Outline { offset, ..outline });
            }
        }
        building.into_iter().for_each(|done| self.insert_piece(Piece::Extent(done.finished())));
    }
}
