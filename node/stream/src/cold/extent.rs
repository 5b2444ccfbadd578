//! Consecutive cold blocks of one stream.

use super::outline::{DELETED, Summary, hash};
use super::{Access, Outline, Payload};
use crate::base::{allocated, struct_bytes};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::ops::Range;
use weir_types::EntryId;

/// The most blocks in an extent. A lookup scans their outlines.
pub(crate) const BLOCKS_MAX: u32 = 128;
/// An estimate of the memory that the payload's handle uses.
const HANDLE_BYTES: u64 = 96;

/// The index of consecutive blocks of one stream, and a handle to their bytes.
#[derive(Clone)]
pub struct Extent {
    /// The extent's key in the stream: the ID of its original first entry. It does not change when the first
    /// blocks are removed.
    pub(crate) first: EntryId,
    /// The ID of the last entry, deleted or not.
    pub(crate) last: EntryId,
    pub(crate) live: u32,
    pub(crate) blocks: u32,
    bytes: u64,
    /// The part of `bytes` that belongs to live entries.
    pub(crate) live_bytes: u64,
    /// The outlines of the blocks that have a live entry.
    index: Vec<u8>,
    payload: Arc<dyn Payload>,
}

impl Extent {
    /// Returns the total uncompressed length of its blocks. After deletions, this is less than the payload's
    /// length.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The handle to its bytes.
    pub fn payload(&self) -> &Arc<dyn Payload> {
        &self.payload
    }

    /// Reads its payload.
    pub fn read(&self, access: Access) -> Option<Bytes> {
        self.payload.read(access)
    }

    /// The positions of its blocks in the payload.
    #[doc(hidden)]
    pub fn block_ranges(&self) -> Vec<Range<usize>> {
        self.outlines().map(|outline| outline.range()).collect()
    }

    /// The same extent with another copy of its payload.
    #[doc(hidden)]
    #[must_use]
    pub fn with_payload(&self, payload: Arc<dyn Payload>) -> Extent {
        Extent { payload, ..self.clone() }
    }

    /// Reads and verifies the block at `offset` of the payload. After `None`, the whole payload may still be readable.
    pub(crate) fn read_block(&self, offset: usize, access: Access) -> Option<Bytes> {
        let outline = self.outlines().find(|outline| outline.offset == offset)?;
        self.payload.read_block(self, outline.range(), access).filter(|bytes| hash(bytes) == outline.hash)
    }

    /// Creates an empty extent. The caller must then add a block that starts with `first`.
    pub(crate) fn new(first: EntryId, payload: Arc<dyn Payload>) -> Extent {
        Extent { first, last: first, live: 0, blocks: 0, bytes: 0, live_bytes: 0, index: Vec::new(), payload }
    }

    /// Builds an extent from an encoded index. Returns `None` if the index is malformed.
    pub(crate) fn parse(first: EntryId, index: &[u8], payload: Arc<dyn Payload>) -> Option<Extent> {
        let (mut extent, mut rest) = (Extent::new(first, payload), index);
        let mut previous = None;
        while !rest.is_empty() {
            let block = Outline::take(first.ms, &mut rest)?.summary()?;
            if block.first < first || previous.replace(block.last) >= Some(block.first) {
                return None;
            }
            extent.live.checked_add(block.live)?;
            extent.add(&block);
        }
        Some(Extent { last: previous?, index: index.to_vec(), ..extent })
    }

    pub(crate) fn index(&self) -> &[u8] {
        &self.index
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        struct_bytes::<Extent>() + allocated(self.index.len()) + HANDLE_BYTES
    }

    /// Adds a block after the last one.
    pub(crate) fn push(&mut self, outline: &Outline<'_>) {
        outline.put(self.first.ms, &mut self.index);
        let block = outline.totals();
        self.add(&block);
        self.last = block.last;
    }

    fn add(&mut self, block: &Summary) {
        (self.live, self.blocks) = (self.live + block.live, self.blocks + 1);
        self.bytes += block.len as u64;
        self.live_bytes += block.live_len as u64;
    }

    fn subtract(&mut self, block: &Summary) {
        (self.live, self.blocks) = (self.live - block.live, self.blocks - 1);
        self.bytes -= block.len as u64;
        self.live_bytes -= block.live_len as u64;
    }

    pub(crate) fn finished(mut self) -> Arc<Extent> {
        self.index.shrink_to_fit();
        Arc::new(self)
    }

    pub(crate) fn outlines(&self) -> impl Iterator<Item = Outline<'_>> {
        let mut rest = &self.index[..];
        core::iter::from_fn(move || Outline::take(self.first.ms, &mut rest))
    }

    /// Returns the outlines, starting with the one that may hold `id`.
    pub(super) fn outlines_from(&self, id: EntryId) -> impl Iterator<Item = Outline<'_>> + use<'_> {
        let mut rest = &self.index[self.position(id)..];
        core::iter::from_fn(move || Outline::take(self.first.ms, &mut rest))
    }

    /// The offset in the index of the last outline that starts at or before `id`, or 0.
    fn position(&self, id: EntryId) -> usize {
        let (mut rest, mut found) = (&self.index[..], 0);
        loop {
            let at = self.index.len() - rest.len();
            match Outline::take(self.first.ms, &mut rest) {
                Some(outline) if outline.first <= id => found = at,
                _ => return found,
            }
        }
    }

    /// Deletes the entries that `wanted` selects among the live ones of the block that may hold `id`. Returns their number.
    pub(crate) fn delete_in_block(&mut self, id: EntryId, mut wanted: impl FnMut(EntryId) -> bool) -> u32 {
        let before = self.live;
        self.edit_block(id, |outline, marks| {
            for mark in outline.iter().filter(|mark| !mark.deleted && wanted(mark.id)) {
                marks[mark.head_at] |= DELETED;
            }
        });
        before - self.live
    }

    /// Removes the deleted entries after the last live one.
    pub(crate) fn cut_deleted_tail(&mut self) {
        self.edit_block(EntryId::MAX, |outline, marks| {
            let live = outline.iter().filter(|mark| !mark.deleted).last().map(|mark| mark.id);
            let cut = outline.iter().find(|mark| Some(mark.id) > live);
            marks.truncate(cut.map_or(marks.len(), |mark| mark.head_at));
        });
    }

    /// Removes the blocks before the one that starts with `first`.
    pub(crate) fn drop_blocks_before(&mut self, first: EntryId) {
        let dropped = self.outlines().take_while(|outline| outline.first < first);
        for block in Vec::from_iter(dropped.map(|outline| outline.totals())) {
            self.subtract(&block);
        }
        self.index.drain(..self.position(first));
        self.release_spare_memory();
    }

    /// The blocks before and after the one that starts with `first`.
    pub(crate) fn split_around(&self, first: EntryId) -> impl Iterator<Item = Arc<Extent>> + use<> {
        let mut halves = [None, None];
        for outline in self.outlines().filter(|outline| outline.first != first) {
            let half = &mut halves[usize::from(outline.first > first)];
            half.get_or_insert_with(|| Extent::new(outline.first, self.payload.clone())).push(&outline);
        }
        halves.into_iter().flatten().map(Extent::finished)
    }

    /// Returns an extent with the blocks whose first ID passes `wanted`, or `None` if there are none.
    pub(crate) fn filter(&self, wanted: impl Fn(EntryId) -> bool) -> Option<Arc<Extent>> {
        let mut kept = None;
        for outline in self.outlines().filter(|outline| wanted(outline.first)) {
            kept.get_or_insert_with(|| Extent::new(outline.first, self.payload.clone())).push(&outline);
        }
        kept.map(Extent::finished)
    }

    /// Changes the marks of the block that may hold `id`, and removes the block if no live entry remains.
    fn edit_block(&mut self, id: EntryId, edit: impl FnOnce(&Outline<'_>, &mut Vec<u8>)) {
        let start = self.position(id);
        let mut rest = &self.index[start..];
        let Some(old) = Outline::take(self.first.ms, &mut rest) else { return };
        let (end, is_last) = (self.index.len() - rest.len(), rest.is_empty());
        let (mut marks, mut encoded) = (old.marks.to_vec(), Vec::new());
        edit(&old, &mut marks);
        let new = Outline { marks: &marks, ..old };
        self.subtract(&old.totals());
        if let Some(block) = new.summary() {
            self.add(&block);
            new.put(self.first.ms, &mut encoded);
        }
        self.index.splice(start..end, encoded);
        if is_last {
            self.last = self.outlines().last().map_or(self.first, |outline| outline.last());
        }
        self.release_spare_memory();
    }

    fn release_spare_memory(&mut self) {
        if self.index.len() < self.index.capacity() / 2 {
            self.index.shrink_to_fit();
        }
    }
}
