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

/// The totals of a well-formed [`Outline`].
#[derive(Debug, Default, PartialEq)]
pub(super) struct Summary {
    /// The IDs of the first and the last entry, deleted or not.
    pub(super) first: EntryId,
    pub(super) last: EntryId,
    pub(super) live: u32,
    /// The length that the block would have in memory.
    pub(super) len: usize,
    /// See [`Block::live_bytes`].
    pub(super) live_len: usize,
}

impl Mark {
    /// What the entry takes from [`Block::live_bytes`] by being deleted.
    fn deleted_len(&self) -> usize {
        match (self.deleted, self.head_at) {
            (false, _) => 0,
            (true, 0) => self.at.saturating_add(self.len),
            (true, _) => self.len,
        }
    }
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
    pub(crate) fn iter(&self) -> Marks<'a> {
        let mark = Mark { id: self.first, at: self.names_len, ..Mark::default() };
        Marks { rest: self.marks, marks_len: self.marks.len(), mark, excess: 0 }
    }

    /// Validates the marks and adds them up. Returns `None` unless the IDs increase, the entries fit in the block, and
    /// one of them is live.
    ///
    /// A start calls this for every cold block, so it does not decode the marks that repeat the previous one.
    pub(super) fn summary(&self) -> Option<Summary> {
        let mut marks = self.iter();
        let first = marks.next()?;
        let (mut live, mut deleted_len) = (usize::from(!first.deleted), first.deleted_len());
        loop {
            live += marks.skip_repeats()?;
            let previous = marks.mark.id;
            let Some(mark) = marks.next() else { break };
            if mark.id <= previous {
                return None;
            }
            live += usize::from(!mark.deleted);
            deleted_len = deleted_len.saturating_add(mark.deleted_len());
        }
        let (last, live) = (marks.mark, u32::try_from(live).ok()?);
        let len = last.at.checked_add(last.len)?;
        let live_len = len.checked_sub(deleted_len)?;
        (live > 0 && len <= self.stored_len).then_some(Summary {
            first: first.id,
            last: last.id,
            live,
            len,
            live_len,
        })
    }

    /// The totals of a well-formed outline. They are zero if no entry is live.
    pub(super) fn totals(&self) -> Summary {
        self.summary().unwrap_or_default()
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

/// Decodes the marks of an [`Outline`].
pub(crate) struct Marks<'a> {
    rest: &'a [u8],
    marks_len: usize,
    /// The previous entry, from which the next one takes the values that its mark omits.
    mark: Mark,
    excess: isize,
}

impl Marks<'_> {
    /// Skips the live entries that have the next sequence number and the same sizes as the previous one. Returns their
    /// number, or `None` if a sequence number overflows. The first entry must have been read.
    fn skip_repeats(&mut self) -> Option<usize> {
        let words = self.rest.as_chunks::<8>().0.iter().take_while(|heads| **heads == [0; 8]).count();
        let count = 8 * words + self.rest[8 * words..].iter().take_while(|head| **head == 0).count();
        self.rest = &self.rest[count..];
        self.mark.id.seq = self.mark.id.seq.checked_add(count as u64)?;
        self.mark.at = self.mark.at.saturating_add(self.mark.len.saturating_mul(count));
        Some(count)
    }
}

impl Iterator for Marks<'_> {
    type Item = Mark;

    #[inline]
    fn next(&mut self) -> Option<Mark> {
        let Marks { rest, marks_len, mark, excess } = self;
        mark.head_at = *marks_len - rest.len();
        let (&head, tail) = rest.split_first()?;
        *rest = tail;
        let EntryId { ms, seq } = mark.id;
        mark.id = match head >> STEP_SHIFT {
            0 => EntryId { ms, seq: seq.wrapping_add(u64::from(mark.head_at > 0)) },
            STEP_EXPLICIT => EntryId { ms: ms.wrapping_add(take_u64(rest)), seq: take_u64(rest) },
            step => EntryId { ms: ms.wrapping_add(step.into()), seq: 0 },
        };
        mark.at = mark.at.saturating_add(mark.len);
        if head & LENGTH != 0 {
            mark.len = take_u64(rest) as usize;
        }
        if head & EXCESS != 0 {
            let zigzag = take_u64(rest);
            *excess = (zigzag >> 1) as isize ^ -((zigzag & 1) as isize);
        }
        if head & FIELDS != 0 {
            mark.fields = take_u64(rest) as usize;
        }
        (mark.strings_len, mark.deleted) = (mark.len.wrapping_add_signed(*excess), head & DELETED != 0);
        Some(*mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_of_each_mark(outline: &Outline<'_>) -> Option<Summary> {
        let first = outline.iter().next()?.id;
        let (last, live, len) = (outline.last(), outline.live(), outline.len());
        let is_sorted = outline.iter().is_sorted_by(|a, b| a.id < b.id);
        let live_len =
            len.checked_sub(outline.iter().map(|mark| mark.deleted_len()).fold(0, usize::saturating_add))?;
        (is_sorted && live > 0 && len <= outline.stored_len).then_some(Summary {
            first,
            last,
            live,
            len,
            live_len,
        })
    }

    #[test]
    fn a_summary_equals_that_of_decoding_every_mark() {
        let parts: [&[u8]; 10] = [
            &[],
            &[0],
            &[0; 8],
            &[0; 21],
            &[DELETED],
            &[LENGTH, 100],
            &[LENGTH | EXCESS | FIELDS, 7, 0, 0],
            &[LENGTH, 255, 255, 255, 255, 255, 255, 255, 255, 127],
            &[3 << STEP_SHIFT],
            &[STEP_EXPLICIT << STEP_SHIFT, 0, 9],
        ];
        let mut valid = 0;
        for digits in 0..10_000 {
            let marks = [1, 10, 100, 1000].map(|unit| parts[digits / unit % 10]).concat();
            for seq in [0, u64::MAX - 8] {
                let first = EntryId { ms: 5, seq };
                let outline =
                    Outline { first, offset: 0, stored_len: 2203, hash: 0, names_len: 3, marks: &marks };
                assert_eq!(outline.summary(), summary_of_each_mark(&outline), "{marks:?} from {first}");
                valid += usize::from(outline.summary().is_some());
            }
        }
        assert!((1000..19_000).contains(&valid), "{valid} outlines are valid");
    }
}
