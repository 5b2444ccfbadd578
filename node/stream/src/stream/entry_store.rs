//! The entries of a stream, and the counters from which IDs and lag are computed.
//!
//! Entries are stored in *pieces*. A piece is either a block in memory, or an extent, which indexes consecutive
//! blocks on disk. An entry is *live* until it is deleted or trimmed.

mod validate;

use crate::cold::{BlockRef, Extent, Found, Piece, PieceRef};
use crate::command::Settings;
use crate::containers::{Block, CowMap, OVERHEAD_BYTES, Start};
use alloc::{sync::Arc, vec::Vec};
use core::{cell::Cell, ops::ControlFlow};
use weir_types::EntryId;

/// A smaller open block takes hardly more memory than an extent would in its place.
const OPEN_BYTES_MIN: u64 = 320;

/// The sealed pieces of a stream, by [`PieceRef::first`].
pub(crate) type Blocks = CowMap<EntryId, Piece>;

/// Totals over the extents of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct ColdTotals {
    /// The total size of their blocks.
    pub(crate) bytes: u64,
    pub(crate) blocks: u64,
    pub(crate) extents: u64,
    memory_bytes: u64,
}

/// Entries in ID order: sealed pieces, followed by one open block to which new entries are appended.
///
/// Invariants: every block holds at least one live entry, and every ID in `open` is above those in `sealed`. `len` is
/// the number of live entries, and `first_id` is the ID of the first one, or `0-0` if there is none.
#[derive(Clone, Default)]
pub(crate) struct EntryStore {
    pub(crate) sealed: Blocks,
    pub(crate) open: Option<Arc<Block>>,
    pub(crate) len: u64,
    pub(crate) first_id: EntryId,
    /// The highest ID that the stream has assigned.
    pub(crate) last_id: EntryId,
    /// The highest ID that XDEL has deleted.
    pub(crate) max_deleted_id: EntryId,
    pub(crate) entries_added: u64,
    /// The memory that the blocks would take if all were resident.
    pub(crate) block_bytes: u64,
    pub(crate) cold: ColdTotals,
    /// The [live bytes](Block::live_bytes) of the sealed pieces.
    pub(crate) sealed_live_bytes: u64,
    /// A counter that changes whenever entries are added or removed. It is only compared with its value before a
    /// command, so snapshots do not store it.
    pub(crate) edits: u64,
}

/// What one piece adds to a stream's totals.
struct Weight {
    block_bytes: u64,
    cold: ColdTotals,
}

impl Weight {
    fn of(piece: PieceRef<'_>) -> Weight {
        match piece {
            PieceRef::Block(block) => {
                Weight { block_bytes: block.memory_bytes(), cold: ColdTotals::default() }
            }
            PieceRef::Extent(extent) => {
                let (bytes, blocks) = (extent.bytes(), u64::from(extent.blocks));
                let cold = ColdTotals { bytes, blocks, extents: 1, memory_bytes: extent.memory_bytes() };
                Weight { block_bytes: bytes + blocks * OVERHEAD_BYTES, cold }
            }
        }
    }
}

/// Whether `id` lies in one of `ranges`, which are inclusive and in ascending order.
pub(crate) fn is_within(ranges: &[(EntryId, EntryId)], id: EntryId) -> bool {
    range_of(ranges, id).is_some()
}

fn range_of(ranges: &[(EntryId, EntryId)], id: EntryId) -> Option<(EntryId, EntryId)> {
    ranges.get(ranges.partition_point(|(_, last)| *last < id)).copied().filter(|(first, _)| *first <= id)
}

/// Calls `change` on a block. Returns its old weight, its new number of live entries, and its new weight.
fn change_block(block: &mut Arc<Block>, change: impl FnOnce(&mut Block)) -> (Weight, u32, Weight) {
    let before = Weight::of(PieceRef::Block(block));
    change(Arc::make_mut(block));
    (before, block.live, Weight::of(PieceRef::Block(block)))
}

impl EntryStore {
    /// Appends an entry. `id` must be above [`EntryStore::last_id`], and `fields` must not be empty.
    pub(crate) fn append(&mut self, id: EntryId, fields: &[impl AsRef<[u8]>], settings: &Settings) {
        debug_assert!(id > self.last_id, "{id} follows {}", self.last_id);
        let (entries_max, bytes_max) = (settings.stream_node_max_entries, settings.stream_node_max_bytes);
        let full = self.open.as_ref().filter(|open| open.is_full_for(fields, entries_max, bytes_max));
        let before = full.map_or(0, |open| open.bytes.len());
        if before > 0 {
            self.seal();
        }
        match &mut self.open {
            Some(open) => {
                let block = Arc::make_mut(open);
                let before = block.memory_bytes();
                block.append(id, fields);
                self.block_bytes += block.memory_bytes() - before;
            }
            None => {
                let block = Block::new(id, fields, before);
                self.block_bytes += block.memory_bytes();
                self.open = Some(Arc::new(block));
            }
        }
        if self.len == 0 {
            self.first_id = id;
        }
        self.len += 1;
        self.last_id = id;
        self.edits = self.edits.wrapping_add(1);
        self.entries_added = self.entries_added.saturating_add(1);
    }

    /// Seals the open block, so that the next entry starts a new one.
    pub(crate) fn seal(&mut self) {
        if let Some(mut block) = self.open.take() {
            Arc::make_mut(&mut block).seal();
            self.sealed_live_bytes += block.live_bytes();
            self.sealed.insert(block.first, Piece::Block(block));
        }
    }

    /// Deletes one entry as XDEL does, which raises `max_deleted_id`. Returns whether the entry existed.
    pub(crate) fn delete(&mut self, id: EntryId) -> bool {
        let deleted = self.take_out(id);
        if deleted {
            self.max_deleted_id = self.max_deleted_id.max(id);
        }
        deleted
    }

    /// Deletes one entry as a trim does, without changing `max_deleted_id`. Returns whether the entry existed.
    pub(crate) fn take_out(&mut self, id: EntryId) -> bool {
        let Some(piece) = self.piece_of(id).filter(|piece| piece.entry(id).is_some()) else { return false };
        let key = piece.first();
        if piece.live() == 1 {
            self.remove_piece(key);
        } else {
            self.change_piece(
                key,
                |block| block.delete(id),
                |all| _ = all.delete_in_block(id, |one| one == id),
            );
        }
        self.len -= 1;
        self.edits = self.edits.wrapping_add(1);
        if id == self.first_id {
            self.find_first();
        }
        true
    }

    /// Like [`EntryStore::take_out`] for many IDs in ascending order, but makes only one pass over each block.
    pub(crate) fn take_out_all(&mut self, mut ids: &[EntryId]) {
        let before = self.len;
        while let Some(&first) = ids.first() {
            let block = self.blocks_from(first).next().filter(|block| block.first() <= first);
            let last = block.map_or(first, |block| block.last().max(first));
            let (inside, rest) = ids.split_at(ids.partition_point(|id| *id <= last));
            ids = rest;
            let Some(key) = block.and_then(|_| self.piece_of(first)).map(PieceRef::first) else { continue };
            let removed = Cell::new(0);
            let wanted = |id: EntryId| {
                let goes = inside.binary_search(&id).is_ok();
                removed.set(removed.get() + u64::from(goes));
                goes
            };
            let end = inside[inside.len() - 1];
            self.change_piece(
                key,
                |block| block.delete_up_to(end, wanted),
                |all| _ = all.delete_in_block(first, wanted),
            );
            self.len -= removed.get();
        }
        if self.len < before {
            self.edits = self.edits.wrapping_add(1);
            self.find_first();
        }
    }

    /// Returns a store with only the sealed blocks whose first ID lies in one of `ranges`.
    pub(crate) fn only_blocks(&self, ranges: &[(EntryId, EntryId)]) -> EntryStore {
        let mut kept = EntryStore::default();
        for (first, piece) in self.sealed.iter() {
            let piece = match piece {
                Piece::Extent(extent)
                    if range_of(ranges, *first).is_none_or(|(_, end)| end < extent.last) =>
                {
                    extent.filter(|first| is_within(ranges, first)).map(Piece::Extent)
                }
                whole => is_within(ranges, *first).then(|| whole.clone()),
            };
            if let Some(piece) = piece {
                (kept.len, kept.last_id) = (kept.len + piece.view().live(), piece.view().last());
                kept.insert_piece(piece);
            }
        }
        kept
    }

    /// Adds a sealed piece that overlaps no other. Does not change `len`.
    pub(crate) fn insert_piece(&mut self, piece: Piece) {
        self.tally(piece.view(), u64::wrapping_add);
        self.sealed.insert(piece.view().first(), piece);
    }

    /// Removes a sealed piece or the open block. Does not change `len`.
    pub(crate) fn remove_piece(&mut self, key: EntryId) {
        if let Some(open) = self.open.take_if(|open| open.first == key) {
            self.block_bytes -= open.memory_bytes();
        } else if let Some(piece) = self.sealed.remove(&key) {
            self.tally(piece.view(), u64::wrapping_sub);
        }
    }

    /// Changes the piece or open block at `key`, and removes it if no live entry remains. Does not change `len`.
    /// `resident` returns the live bytes that it has deleted.
    pub(crate) fn change_piece(
        &mut self,
        key: EntryId,
        resident: impl FnOnce(&mut Block) -> u64,
        cold: impl FnOnce(&mut Extent),
    ) {
        let (before, live, after) = match &mut self.open {
            Some(open) if open.first == key => change_block(open, |open| _ = resident(open)),
            _ => match self.sealed.get_mut(&key) {
                Some(Piece::Block(block)) => {
                    change_block(block, |block| self.sealed_live_bytes -= resident(block))
                }
                Some(Piece::Extent(extent)) => {
                    let before = Weight::of(PieceRef::Extent(extent));
                    self.sealed_live_bytes -= extent.live_bytes;
                    cold(Arc::make_mut(extent));
                    self.sealed_live_bytes += extent.live_bytes;
                    (before, extent.live, Weight::of(PieceRef::Extent(extent)))
                }
                None => return,
            },
        };
        self.apply_weight(before, u64::wrapping_sub);
        self.apply_weight(after, u64::wrapping_add);
        if live == 0 {
            self.remove_piece(key);
        }
    }

    /// Adds a sealed piece's size to the totals or subtracts it, depending on `op`.
    pub(crate) fn tally(&mut self, piece: PieceRef<'_>, op: fn(u64, u64) -> u64) {
        self.apply_weight(Weight::of(piece), op);
        self.sealed_live_bytes = op(self.sealed_live_bytes, piece.live_bytes());
    }

    fn apply_weight(&mut self, Weight { block_bytes, cold }: Weight, op: fn(u64, u64) -> u64) {
        self.block_bytes = op(self.block_bytes, block_bytes);
        if cold.extents > 0 {
            self.cold = ColdTotals {
                bytes: op(self.cold.bytes, cold.bytes),
                blocks: op(self.cold.blocks, cold.blocks),
                extents: op(self.cold.extents, cold.extents),
                memory_bytes: op(self.cold.memory_bytes, cold.memory_bytes),
            };
        }
    }

    /// Sets the last id, which must not be below the last live entry.
    ///
    /// If the last block ends with deleted entries above `id`, those are cut off, because the IDs within a block must
    /// increase.
    pub(crate) fn set_last_id(&mut self, id: EntryId) {
        self.last_id = id;
        if let Some(key) = self.last_piece().filter(|piece| piece.last() > id).map(PieceRef::first) {
            let cut = |block: &mut Block| {
                block.cut_deleted_tail();
                0
            };
            self.change_piece(key, cut, Extent::cut_deleted_tail);
        }
    }

    /// Recomputes `first_id` after entries were removed from the front.
    pub(crate) fn find_first(&mut self) {
        let piece = self.sealed.first().map(|(_, piece)| piece.view()).or_else(|| self.open_piece());
        self.first_id = piece.and_then(PieceRef::first_live).unwrap_or(EntryId::MIN);
    }

    fn open_piece(&self) -> Option<PieceRef<'_>> {
        self.open.as_deref().map(PieceRef::Block)
    }

    pub(crate) fn last_piece(&self) -> Option<PieceRef<'_>> {
        self.open_piece().or_else(|| self.sealed.last().map(|(_, piece)| piece.view()))
    }

    /// The last piece that starts at or before `id`.
    pub(crate) fn piece_of(&self, id: EntryId) -> Option<PieceRef<'_>> {
        match &self.open {
            Some(open) if open.first <= id => Some(PieceRef::Block(open)),
            _ => self.sealed.floor(&id).map(|(_, piece)| piece.view()),
        }
    }

    /// All pieces, oldest first.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = PieceRef<'_>> + Send {
        self.sealed.iter().map(|(_, piece)| piece.view()).chain(self.open_piece())
    }

    /// Iterates over the pieces, starting with the one that may contain `id`.
    pub(crate) fn pieces_from(&self, id: EntryId) -> impl Iterator<Item = PieceRef<'_>> + use<'_> {
        let in_open = self.open.as_ref().is_some_and(|open| open.first <= id);
        let from = (!in_open).then(|| self.sealed.floor(&id).map_or(id, |(key, _)| *key));
        let sealed = from.map(|from| self.sealed.iter_from(Start::At(&from))).into_iter().flatten();
        sealed.map(|(_, piece)| piece.view()).chain(self.open_piece())
    }

    /// The open block, and then the pieces that start at or before `id`, newest first.
    fn pieces_back_from(&self, id: EntryId) -> impl Iterator<Item = PieceRef<'_>> + use<'_> {
        let sealed = self.sealed.iter_back_from(Start::At(&id)).map(|(_, piece)| piece.view());
        self.open_piece().into_iter().chain(sealed)
    }

    /// Iterates over the blocks, starting with the one that may contain `id`.
    pub(crate) fn blocks_from(&self, id: EntryId) -> impl Iterator<Item = BlockRef<'_>> + use<'_> {
        self.pieces_from(id).flat_map(move |piece| piece.blocks_from(id))
    }

    /// All blocks, newest first.
    pub(crate) fn blocks_back(&self) -> impl Iterator<Item = BlockRef<'_>> {
        self.pieces_back_from(EntryId::MAX).flat_map(|piece| Vec::from_iter(piece.blocks()).into_iter().rev())
    }

    /// The sealed blocks that start in `first..=last`.
    pub(crate) fn sealed_blocks(&self, first: EntryId, last: EntryId) -> impl Iterator<Item = BlockRef<'_>> {
        let open = self.open.as_ref().map(|open| open.first);
        let blocks = self.blocks_from(first).skip_while(move |block| block.first() < first);
        blocks.take_while(move |block| block.first() <= last && Some(block.first()) != open)
    }

    /// Returns the entry with this ID, unless it is missing or deleted.
    pub(crate) fn entry(&self, id: EntryId) -> Option<Found<'_>> {
        self.piece_of(id)?.entry(id)
    }

    /// Calls `visit` for each live entry among `wanted`, which must be in ascending ID order. This is faster than a search
    /// for each, whether the entries share blocks or are far apart.
    pub(crate) fn visit_scattered<'a, T>(
        &'a self,
        wanted: &[(EntryId, T)],
        mut visit: impl FnMut(Found<'a>, &T),
    ) {
        let (mut runs, mut rest) = (Vec::new(), wanted);
        while let Some((id, _)) = rest.first() {
            let piece = self.piece_of(*id);
            let last = piece.map_or(*id, |piece| piece.last().max(*id));
            let (run, later) = rest.split_at(rest.iter().take_while(|(id, _)| *id <= last).count());
            if let (Some(PieceRef::Block(block)), [(only, _)]) = (piece, run) {
                block.prefetch(*only);
            }
            runs.extend(piece.map(|piece| (piece, run)));
            rest = later;
        }
        for (piece, run) in runs {
            let PieceRef::Block(block) = piece else {
                run.iter()
                    .filter_map(|(id, data)| Some((piece.entry(*id)?, data)))
                    .for_each(|(entry, data)| visit(entry, data));
                continue;
            };
            let mut entries = block.iter();
            let mut next = entries.next();
            for (id, data) in run {
                if next.is_some_and(|entry| entry.id < *id) {
                    next = entries.find(|entry| entry.id >= *id);
                }
                next.filter(|entry| entry.id == *id && !entry.deleted)
                    .into_iter()
                    .for_each(|entry| visit(Found::Resident(entry), data));
            }
        }
    }

    pub(crate) fn has(&self, id: EntryId) -> bool {
        self.entry(id).is_some()
    }

    /// The ID of the last live entry.
    pub(crate) fn last_live(&self) -> Option<EntryId> {
        self.last_piece()?.last_live()
    }

    /// The number of blocks, resident or not.
    pub(crate) fn blocks(&self) -> u64 {
        self.piece_count() - self.cold.extents + self.cold.blocks
    }

    fn piece_count(&self) -> u64 {
        (self.sealed.len() + usize::from(self.open.is_some())) as u64
    }

    /// The total size of all blocks, in memory or on disk. It is the same on every replica.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.block_bytes - self.blocks() * OVERHEAD_BYTES
    }

    /// The size of the sealed blocks with their deleted entries, and without them. Both are the same on every replica.
    pub(crate) fn sealed_sizes(&self) -> (u64, u64) {
        let open = self.open.as_ref().map_or(0, |open| open.bytes.len() as u64);
        (self.stored_bytes() - open, self.sealed_live_bytes)
    }

    fn resident_bytes(&self) -> u64 {
        self.block_bytes - self.cold.bytes - self.cold.blocks * OVERHEAD_BYTES
    }

    /// The memory of the sealed blocks that could be evicted.
    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.resident_bytes() - self.open.as_ref().map_or(0, |open| open.memory_bytes())
    }

    /// The memory that sealing the open block would free, given that an extent takes its place.
    pub(crate) fn open_bytes(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.memory_bytes().saturating_sub(OPEN_BYTES_MIN))
    }

    /// The memory of the resident blocks and of the extents.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.resident_bytes()
            + self.cold.memory_bytes
            + self.piece_count() * size_of::<(EntryId, Piece)>() as u64
    }

    /// Calls `visit` for each live entry in `start..=end`, in ascending order, until it returns `Break`.
    pub(crate) fn walk<'a>(
        &'a self,
        start: EntryId,
        end: EntryId,
        mut visit: impl FnMut(Found<'a>) -> ControlFlow<()>,
    ) {
        if start > end || self.len == 0 {
            return;
        }
        let mut visit =
            |entry: Found<'a>| if entry.id() > end { ControlFlow::Break(()) } else { visit(entry) };
        for piece in self.pieces_from(start).take_while(|piece| piece.first() <= end) {
            let flow = match piece {
                _ if piece.last() < start => continue,
                // The common case has a loop of its own, for speed.
                PieceRef::Block(block) => block
                    .iter_from(start)
                    .filter(|entry| !entry.deleted)
                    .try_for_each(|entry| visit(Found::Resident(entry))),
                PieceRef::Extent(_) => piece.entries_from(start).try_for_each(&mut visit),
            };
            if flow.is_break() {
                return;
            }
        }
    }

    /// Calls `visit` for each live entry in `start..=end`, in descending order, until it returns `Break`.
    pub(crate) fn walk_back<'a>(
        &'a self,
        start: EntryId,
        end: EntryId,
        mut visit: impl FnMut(Found<'a>) -> ControlFlow<()>,
    ) {
        if start > end || self.len == 0 {
            return;
        }
        for piece in self.pieces_back_from(end).take_while(|piece| piece.last() >= start) {
            let blocks: Vec<_> = piece.blocks_from(start).take_while(|block| block.first() <= end).collect();
            for block in blocks.into_iter().rev() {
                let entries: Vec<_> =
                    block.entries().filter(|entry| (start..=end).contains(&entry.id())).collect();
                if entries.into_iter().rev().try_for_each(&mut visit).is_break() {
                    return;
                }
            }
        }
    }

    /// Counts the live entries above `id`. Stops after the piece in which the count reaches `enough`.
    pub(crate) fn count_after(&self, id: EntryId, enough: u64) -> u64 {
        if id >= self.last_id {
            return 0;
        }
        let mut count = 0;
        for piece in self.pieces_from(id) {
            count += piece.count_after(id);
            if count >= enough {
                break;
            }
        }
        count
    }

    /// Whether more than `count` live entries are above `id`. It looks into the piece that holds `id` only if the later
    /// ones do not decide that, because an extent has thousands of entries.
    pub(crate) fn has_more_after(&self, id: EntryId, count: u64) -> bool {
        if id >= self.last_id {
            return false;
        }
        let (mut pieces, mut found) = (self.pieces_from(id), 0);
        let first = pieces.next();
        pieces.chain(first).any(|piece| {
            found += piece.count_after(id);
            found > count
        })
    }

    /// Counts the live entries above `id`, starting with the newest piece. Each piece uses up one of `pieces_left`,
    /// and the result is `None` if they run out.
    pub(crate) fn count_back_to(&self, id: EntryId, pieces_left: &mut usize) -> Option<u64> {
        let mut count = 0;
        for piece in self.pieces_back_from(EntryId::MAX).take_while(|piece| piece.last() > id) {
            *pieces_left = pieces_left.checked_sub(1)?;
            count += piece.count_after(id);
        }
        Some(count)
    }

    /// The ID of the entry at this position from the end, counting from 1.
    pub(crate) fn nth_newest(&self, position: u64) -> Option<EntryId> {
        let mut seen = 0;
        let piece = self.pieces_back_from(EntryId::MAX).find(|piece| {
            seen += piece.live();
            seen >= position
        })?;
        piece.entries_from(EntryId::MIN).nth((seen - position) as usize).map(|entry| entry.id())
    }

    /// Whether XDEL has deleted an entry at or above `start`, judging by the highest deleted ID, which is all that
    /// the stream records. It is false for an empty stream.
    pub(crate) fn has_tombstones_from(&self, start: EntryId) -> bool {
        self.len > 0 && self.max_deleted_id != EntryId::MIN && start <= self.max_deleted_id
    }

    /// Returns how many entries were ever added up to and including `id`, or `None` if the counters cannot determine
    /// that.
    pub(crate) fn entries_added_up_to(&self, id: EntryId) -> Option<u64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        if self.len == 0 && id <= self.last_id {
            return Some(self.entries_added);
        }
        if id != EntryId::MIN && id < self.max_deleted_id {
            return None;
        }
        if id >= self.last_id {
            return (id == self.last_id).then_some(self.entries_added);
        }
        if self.max_deleted_id != EntryId::MIN && self.max_deleted_id >= self.first_id {
            return None;
        }
        let before_first = self.entries_added.saturating_sub(self.len);
        match id.cmp(&self.first_id) {
            core::cmp::Ordering::Less => Some(before_first),
            core::cmp::Ordering::Equal => Some(before_first + 1),
            core::cmp::Ordering::Greater => None,
        }
    }
}
