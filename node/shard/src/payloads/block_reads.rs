//! Reads single blocks of a payload from disk, for readers that jump between extents.
//!
//! A group that gives turns to thousands of ordering keys needs one entry from each of thousands of extents, in a cycle.
//! If it loaded them whole, the cache would evict each extent before its next turn.

use super::Stored;
use super::frames::{self, Header, PREFIX_BYTES};
use crate::memory::stream_cache::Pool;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use weir_store::OpenRecord;
use weir_stream::cold::{Access, Extent, Payload};

impl Stored {
    /// Reads a block of `extent` from disk, and caches what it has read. The caller verifies the block.
    pub(super) fn load_block(&self, extent: &Extent, block: &Range<usize>) -> Option<Bytes> {
        let record = self.owner.files.open(self.record.get()?)?;
        match frames::header_range(&self.read_part(&record, 0..PREFIX_BYTES)?) {
            Some(header) => self.load_frames(&record, header, block),
            None => self.load_unsplit(extent, block),
        }
    }

    fn load_frames(&self, record: &OpenRecord, header: Range<usize>, block: &Range<usize>) -> Option<Bytes> {
        let (cache, counters) = (&self.owner.cache, &self.owner.counters);
        counters.reads.inc();
        let (first_frame, header) = (header.end, Header::parse(&self.read_part(record, header)?)?);
        // Round to the nearest end of a frame.
        let ahead = cache.read_ahead_bytes(self.id, block.start).saturating_sub(block.len() / 2);
        let end = block.end.max(block.start + ahead);
        let frames = header.frames(&(block.start..end), first_frame);
        // No checksum has covered the header.
        if frames.contents.end > self.len as usize {
            return None;
        }
        let stored = self.read_part(record, frames.stored)?;
        let contents = Bytes::from(header.decompress(&stored, frames.contents.len())?);
        counters.decompressed_bytes.add((header.dictionary_len() + contents.len()) as u64);
        let start = frames.contents.start;
        cache.insert_part(self.id, start, contents.clone());
        Some(contents.slice_ref(contents.get(block.start - start..block.end - start)?))
    }

    fn read_part(&self, record: &OpenRecord, part: Range<usize>) -> Option<Vec<u8>> {
        record.read(part).inspect(|bytes| self.owner.counters.read_bytes.add(bytes.len() as u64))
    }

    /// Loads a payload that is one frame, because it is older than the stream's indexed groups or than format level 8.
    /// A second load shows that the cache cannot keep it between reads, and so writes a split copy.
    fn load_unsplit(&self, extent: &Extent, block: &Range<usize>) -> Option<Bytes> {
        let payload = self.read_from_disk()?;
        let is_repeated = self.was_read_for_block.swap(true, Ordering::Relaxed);
        if is_repeated && let Some(copy) = self.write_split_copy(extent, &payload) {
            let bytes = copy.read_block(extent, block.clone(), Access::Load);
            self.split_copy.get_or_init(|| copy);
            self.owner.has_split_copies.store(true, Ordering::Release);
            return bytes;
        }
        self.owner.cache.insert(self.id, Pool::Read, payload.clone());
        Some(payload.slice_ref(payload.get(block.clone())?))
    }

    /// Returns `None` if a copy would not help, or cannot be written now. The original then stays in use.
    fn write_split_copy(&self, extent: &Extent, payload: &[u8]) -> Option<Arc<Stored>> {
        let (owner, blocks) = (&self.owner, extent.block_ranges());
        let has_room = owner.log.spare_bytes() >= owner.file_bytes();
        if !has_room || !owner.cache.allows_split_payloads() || !frames::would_split(payload.len(), &blocks) {
            return None;
        }
        let copy = owner.store(payload, &blocks).ok()?;
        owner.counters.compacted_bytes.add(payload.len() as u64);
        Some(copy)
    }
}
