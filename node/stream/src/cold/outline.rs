//! The index of one cold block. Linked snapshots store it verbatim, so the layout is part of format level 5.
//!
//! | part | meaning |
//! |---|---|
//! | varint, varint | ID of the first entry: milliseconds since the extent's, and the sequence number |
//! | varint, varint | offset and length of the block in the payload |
//! | 8 bytes | XXH3 of those bytes, in which no entry is flagged as deleted |
//! | varint | length of the block's field names |
//! | string | one mark per entry |
//!
//! A mark is a head byte, and varints for what differs from the previous entry:
//!
//! | head | meaning |
//! |---|---|
//! | bits 4 to 7 | 0: the next sequence number; 1 to 14: that many milliseconds later; 15: milliseconds and sequence number follow |
//! | bit 1 | the entry's length in the block follows |
//! | bit 2 | the length of its names and values minus that length follows, zigzag-encoded |
//! | bit 3 | its number of fields follows |
//! | bit 0 | it is deleted |

use crate::base::varint::{self, put_str, put_u64, take_u64};
use crate::containers::Block;
use alloc::vec::Vec;
use core::ops::Range;
use twox_hash::XxHash3_64;
use weir_types::EntryId;

pub(super) const DELETED: u8 = 1;
const LENGTH: u8 = 2;
const EXCESS: u8 = 4;
const FIELDS: u8 = 8;
const STEP_SHIFT: u8 = 4;
const STEP_EXPLICIT: u8 = 15;

/// The index of one cold block, which describes its entries without their fields and values.
#[derive(Clone, Copy)]
pub(crate) struct Outline<'a> {
    pub(crate) first: EntryId,
    pub(crate) offset: usize,
    /// The length of the block in the payload. It exceeds [`Outline::len`] if XSETID has cut entries off
    /// since the block was stored.
    pub(crate) stored_len: usize,
    pub(crate) hash: u64,
    pub(crate) names_len: usize,
    pub(crate) marks: &'a [u8],
}

/// One entry of an [`Outline`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    pub(crate) id: EntryId,
    pub(crate) deleted: bool,
    /// Its offset and length in the block.
    pub(crate) at: usize,
    pub(super) len: usize,
    /// Total length of its names and values.
    pub(crate) strings_len: usize,
    pub(crate) fields: usize,
    /// The offset of its head byte in the marks.
    pub(super) head_at: usize,
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

impl<'a> Outline<'a> {
    /// Appends the stored form of `block` to `payload`, and writes its marks to `marks`.
    pub(super) fn of(block: &Block, payload: &mut Vec<u8>, marks: &'a mut Vec<u8>) -> Outline<'a> {
        let offset = payload.len();
        payload.extend_from_slice(&block.bytes);
        marks.clear();
        let mut entries = block.iter().peekable();
        let names_len = entries.peek().map_or(0, |entry| entry.offset());
        let (mut previous, mut known) = (None::<EntryId>, [0u64; 3]);
        while let Some(entry) = entries.next() {
            let len = entries.peek().map_or(block.bytes.len(), |next| next.offset()) - entry.offset();
            let excess = entry.strings_len() as i64 - len as i64;
            let step = match previous {
                None => 0,
                Some(before) if before.ms == entry.id.ms && before.seq + 1 == entry.id.seq => 0,
                Some(before) if entry.id.seq == 0 => {
                    (entry.id.ms - before.ms).min(STEP_EXPLICIT.into()) as u8
                }
                Some(_) => STEP_EXPLICIT,
            };
            let head_at = marks.len();
            marks.push(step << STEP_SHIFT | u8::from(entry.deleted));
            if let (STEP_EXPLICIT, Some(before)) = (step, previous) {
                put_u64(marks, entry.id.ms - before.ms);
                put_u64(marks, entry.id.seq);
            }
            let values = [len as u64, (excess << 1 ^ excess >> 63) as u64, entry.fields() as u64];
            for ((bit, value), known) in [LENGTH, EXCESS, FIELDS].into_iter().zip(values).zip(&mut known) {
                if core::mem::replace(known, value) != value {
                    marks[head_at] |= bit;
                    put_u64(marks, value);
                }
            }
            Block::set_deleted(&mut payload[offset + entry.offset()], false);
            previous = Some(entry.id);
        }
        let stored = &payload[offset..];
        Outline { first: block.first, offset, stored_len: stored.len(), hash: hash(stored), names_len, marks }
    }

    pub(super) fn put(&self, base_ms: u64, out: &mut Vec<u8>) {
        put_u64(out, self.first.ms - base_ms);
        put_u64(out, self.first.seq);
        put_u64(out, self.offset as u64);
        put_u64(out, self.stored_len as u64);
        out.extend_from_slice(&self.hash.to_le_bytes());
        put_u64(out, self.names_len as u64);
        put_str(out, self.marks);
    }

    /// Decodes the next outline and advances `index`. Returns `None` at the end of the index, or if it is
    /// malformed.
    pub(super) fn take(base_ms: u64, index: &mut &'a [u8]) -> Option<Outline<'a>> {
        let mut rest = *index;
        let size = |rest: &mut &[u8]| u32::try_from(varint::try_take_u64(rest)?).ok().map(|n| n as usize);
        let ms = base_ms.checked_add(varint::try_take_u64(&mut rest)?)?;
        let first = EntryId { ms, seq: varint::try_take_u64(&mut rest)? };
        let (offset, stored_len) = (size(&mut rest)?, size(&mut rest)?);
        let (hash, mut rest) = rest.split_first_chunk()?;
        let (names_len, marks) = (size(&mut rest)?, varint::try_take_str(&mut rest)?);
        *index = rest;
        Some(Outline { first, offset, stored_len, hash: u64::from_le_bytes(*hash), names_len, marks })
    }

    /// All entries, including deleted ones.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Mark> + use<'a> {
        let (mut rest, marks_len) = (self.marks, self.marks.len());
        let (mut mark, mut excess) = (Mark { id: self.first, at: self.names_len, ..Mark::default() }, 0);
        core::iter::from_fn(move || {
            mark.head_at = marks_len - rest.len();
            let (&head, tail) = rest.split_first()?;
            rest = tail;
            let EntryId { ms, seq } = mark.id;
            mark.id = match head >> STEP_SHIFT {
                0 => EntryId { ms, seq: seq.wrapping_add(u64::from(mark.head_at > 0)) },
                STEP_EXPLICIT => {
                    EntryId { ms: ms.wrapping_add(take_u64(&mut rest)), seq: take_u64(&mut rest) }
                }
                step => EntryId { ms: ms.wrapping_add(step.into()), seq: 0 },
            };
            mark.at = mark.at.saturating_add(mark.len);
            if head & LENGTH != 0 {
                mark.len = take_u64(&mut rest) as usize;
            }
            if head & EXCESS != 0 {
                let zigzag = take_u64(&mut rest);
                excess = (zigzag >> 1) as isize ^ -((zigzag & 1) as isize);
            }
            if head & FIELDS != 0 {
                mark.fields = take_u64(&mut rest) as usize;
            }
            (mark.strings_len, mark.deleted) = (mark.len.wrapping_add_signed(excess), head & DELETED != 0);
            Some(mark)
        })
    }

    /// The number of entries that are not deleted.
    pub(super) fn live(&self) -> u32 {
        self.iter().filter(|mark| !mark.deleted).count() as u32
    }

    /// The ID of the last entry, deleted or not.
    pub(super) fn last(&self) -> EntryId {
        self.iter().last().map_or(self.first, |mark| mark.id)
    }

    /// The length that the block would have in memory.
    pub(super) fn len(&self) -> usize {
        self.iter().last().map_or(self.names_len, |mark| mark.at.saturating_add(mark.len))
    }

    /// The block's position in the payload.
    pub(super) fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.stored_len
    }

    /// Returns the block's bytes in `payload`, or `None` if they are missing or their hash does not match.
    pub(super) fn stored<'p>(&self, payload: &'p [u8]) -> Option<&'p [u8]> {
        payload.get(self.range()).filter(|bytes| hash(bytes) == self.hash)
    }

    /// The block as it would be in memory.
    pub(super) fn to_block(self, payload: &[u8]) -> Option<Block> {
        let bytes = self.stored(payload)?.get(..self.len())?.to_vec();
        let mut block = Block { first: self.first, last: self.first, count: 0, live: 0, bytes };
        for mark in self.iter() {
            Block::set_deleted(block.bytes.get_mut(mark.at)?, mark.deleted);
            (block.last, block.count) = (mark.id, block.count + 1);
            block.live += u32::from(!mark.deleted);
        }
        Some(block)
    }
}
