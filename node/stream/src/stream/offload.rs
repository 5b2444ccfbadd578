//! Replaces the sealed blocks of one stream with extents, or with repacked blocks.

use super::EntryStore;
use crate::cold::{Access, BLOCKS_MAX, BlockRef, Extent, Outline, Piece, Store, pack};
use crate::containers::{Block, Start};
use alloc::{sync::Arc, vec::Vec};
use core::ops::RangeInclusive;
use weir_types::EntryId;

impl EntryStore {
    pub(crate) fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        self.sealed.iter().filter_map(|(_, piece)| piece.extent())
    }

    /// The ranges of consecutive pieces that `select` accepts, with their lengths. Searches from the newest piece back,
    /// and stops after `count` of them.
    pub(crate) fn stretches(
        &self,
        count: usize,
        select: impl Fn(&Piece) -> bool,
    ) -> Vec<(RangeInclusive<EntryId>, u64)> {
        let (mut found, mut left, mut continues) = (Vec::<(RangeInclusive<_>, u64)>::new(), count, false);
        for (key, piece) in self.sealed.iter_back_from(Start::<EntryId>::Edge) {
            if left == 0 {
                break;
            }
            let selected = select(piece);
            match found.last_mut() {
                _ if !selected => {}
                Some((keys, bytes)) if continues => {
                    (*keys, *bytes) = (*key..=*keys.end(), *bytes + piece.view().bytes())
                }
                _ => found.push((*key..=*key, piece.view().bytes())),
            }
            (left, continues) = (left - usize::from(selected), selected);
        }
        found.reverse();
        found
    }

    pub(crate) fn resident_stretches(&self) -> Vec<(RangeInclusive<EntryId>, u64)> {
        self.stretches(self.sealed.len() - self.cold.extents as usize, |piece| piece.extent().is_none())
    }

    /// Returns the first pieces in the range `keys`: at least one, and more up to `bytes_max`. Leaves the rest of the
    /// range in `keys`.
    pub(crate) fn next_run(&self, keys: &mut Option<RangeInclusive<EntryId>>, bytes_max: u64) -> Vec<Piece> {
        let (mut pieces, mut bytes, mut blocks) = (Vec::new(), 0, 0);
        let Some(range) = keys.take() else { return pieces };
        for (key, piece) in
            self.sealed.iter_from(Start::At(range.start())).take_while(|(key, _)| *key <= range.end())
        {
            bytes += piece.view().bytes();
            blocks += piece.extent().map_or(1, |extent| extent.blocks);
            if !pieces.is_empty() && (bytes > bytes_max || blocks > BLOCKS_MAX) {
                *keys = Some(*key..=*range.end());
                break;
            }
            pieces.push(piece.clone());
        }
        pieces
    }

    /// Whether the store still contains exactly these consecutive pieces, unchanged.
    pub(crate) fn has_pieces(&self, pieces: &[Piece]) -> bool {
        let Some(first) = pieces.first().map(|piece| piece.view().first()) else { return false };
        let mut current = self.sealed.iter_from(Start::At(&first));
        pieces.iter().all(|piece| current.next().is_some_and(|(_, now)| now.is_shared_with(piece)))
    }

    pub(crate) fn replace_pieces(&mut self, pieces: &[Piece], extent: Extent) {
        pieces.iter().for_each(|piece| self.remove_piece(piece.view().first()));
        self.insert_piece(Piece::Extent(extent.finished()));
    }

    /// Replaces the sealed blocks that span `first..=last` with `blocks`, which must have the same live entries.
    pub(crate) fn replace_blocks(&mut self, first: EntryId, last: EntryId, blocks: Vec<Block>) {
        let pieces = self.sealed.iter_back_from(Start::At(&last)).map(|(_, piece)| piece);
        for piece in Vec::from_iter(pieces.take_while(|piece| piece.view().last() >= first).cloned()) {
            self.remove_piece(piece.view().first());
            if let Some(extent) = piece.extent() {
                let outside = [extent.filter(|block| block < first), extent.filter(|block| block > last)];
                outside.into_iter().flatten().for_each(|part| self.insert_piece(Piece::Extent(part)));
            }
        }
        blocks.into_iter().for_each(|block| self.insert_piece(Piece::Block(Arc::new(block))));
    }

    /// See [`Machine::offload`](crate::Machine::offload).
    pub(crate) fn offload<E>(&mut self, bytes_max: u64, store: Store<'_, E>) -> Result<(), E> {
        for (keys, _) in self.resident_stretches() {
            let mut keys = Some(keys);
            while let pieces @ [_, ..] = &self.next_run(&mut keys, bytes_max)[..] {
                if let Ok(packed) = pack(pieces, &mut |extent| extent.read(Access::Scan)) {
                    self.replace_pieces(pieces, packed.stored(store(packed.payload.clone())?));
                }
            }
        }
        Ok(())
    }

    /// Makes each cold block refer to the payload of the identical block in `older`, if there is one in a `usable`
    /// extent.
    pub(crate) fn reuse_payloads(&mut self, older: &EntryStore, usable: &dyn Fn(&Extent) -> bool) {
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
