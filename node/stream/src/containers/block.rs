//! A block packs consecutive stream entries into one buffer. It plays the role of a listpack node in Redis.
//!
//! # Layout
//!
//! The buffer holds `names, entry, entry, ...`. `names` is the field names of the first entry: a count, followed by
//! the strings. Each entry consists of these parts:
//!
//! | part | meaning |
//! |---|---|
//! | flags, 1 byte | bit 0: deleted; bit 1: the field names are the block's |
//! | varint | milliseconds since the entry before it (the first: since `first`) |
//! | varint | the sequence number, as a difference from the previous entry's if the millisecond is the same |
//! | varint | length of the body in bytes |
//! | body | the values if the entry uses the block's names; otherwise a count of fields, then alternating names and values |
//!
//! A string is a varint length, followed by its bytes. A varint is LEB128: seven bits per byte, lowest first.
//! Snapshots store the buffer unchanged, so this layout is part of the snapshot format.

use crate::base::varint::{self, put_str, put_u64};
use alloc::vec::Vec;
use weir_types::EntryId;

const DELETED: u8 = 1;
const BLOCK_NAMES: u8 = 2;

/// Limits that apply even if the settings say "no limit", so that copying one block never takes long.
const ENTRIES_MAX: u32 = 4096;
const BYTES_MAX: usize = 64 * 1024;
/// A new block's capacity is rounded up to a multiple of this, which matches the allocator's size classes. Sealing
/// then usually has little or nothing to free or copy.
const ROOM_STEP: usize = 128;
/// The memory of a block apart from its buffer.
pub(crate) const OVERHEAD_BYTES: u64 = 112;

/// Consecutive entries in ID order. While the block is part of a stream, at least one of them is not deleted.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Block {
    /// The ID of the first entry, even if it is deleted. This is the block's key in its stream.
    pub(crate) first: EntryId,
    /// Id of the last entry, deleted or not.
    pub(crate) last: EntryId,
    /// Entries, deleted ones included.
    pub(crate) count: u32,
    /// Entries that are not deleted.
    pub(crate) live: u32,
    /// See the layout above.
    pub(crate) bytes: Vec<u8>,
}

/// A view of one entry in a block.
#[derive(Clone, Copy)]
pub(crate) struct EntryView<'a> {
    pub(crate) id: EntryId,
    pub(crate) deleted: bool,
    /// The offset of the entry's flags byte in the block's buffer.
    flags_at: usize,
    /// Names of the block, for entries that share them.
    shared_names: Option<&'a [u8]>,
    fields: usize,
    body: &'a [u8],
}

/// The position of a live entry, and its share of [`Block::live_bytes`].
struct Span {
    id: EntryId,
    flags_at: usize,
    bytes: u64,
}

impl Block {
    /// Creates a block with one entry. It reserves `before` bytes, the size of the previous block, because this one
    /// will probably grow as large.
    pub(crate) fn new(id: EntryId, fields: &[impl AsRef<[u8]>], before: usize) -> Block {
        let bytes_len = fields.iter().map(|s| s.as_ref().len() + 2).sum::<usize>() + 8;
        let room = bytes_len.max(before.next_multiple_of(ROOM_STEP));
        let mut block = Block { first: id, last: id, count: 0, live: 0, bytes: Vec::with_capacity(room) };
        put_u64(&mut block.bytes, (fields.len() / 2) as u64);
        for name in fields.iter().step_by(2) {
            put_str(&mut block.bytes, name.as_ref());
        }
        block.append(id, fields);
        block
    }

    /// The most entries and bytes of a block under these settings, in which 0 means no limit.
    pub(crate) fn limits(entries_max: u32, bytes_max: u32) -> (u32, usize) {
        let entries_max = if entries_max == 0 { ENTRIES_MAX } else { entries_max.min(ENTRIES_MAX) };
        (entries_max, if bytes_max == 0 { BYTES_MAX } else { (bytes_max as usize).min(BYTES_MAX) })
    }

    /// Whether the block is too full for an entry with these fields. A limit of 0 means no limit.
    pub(crate) fn is_full_for(&self, fields: &[impl AsRef<[u8]>], entries_max: u32, bytes_max: u32) -> bool {
        let (entries_max, bytes_max) = Block::limits(entries_max, bytes_max);
        let adds: usize = fields.iter().map(|s| s.as_ref().len()).sum();
        self.count >= entries_max || self.bytes.len().saturating_add(adds) >= bytes_max
    }

    /// Appends an entry. `id` must be above the last ID in the block.
    pub(crate) fn append(&mut self, id: EntryId, fields: &[impl AsRef<[u8]>]) {
        debug_assert!(self.count == 0 || id > self.last, "{id} follows {}", self.last);
        let shared = self.count == 0 || self.has_names(fields);
        self.bytes.push(if shared { BLOCK_NAMES } else { 0 });
        let ms = id.ms - self.last.ms;
        put_u64(&mut self.bytes, ms);
        put_u64(&mut self.bytes, if ms == 0 { id.seq - self.last.seq } else { id.seq });
        let strings = fields.iter().skip(usize::from(shared)).step_by(1 + usize::from(shared));
        let count_len = if shared { 0 } else { varint::len((fields.len() / 2) as u64) };
        let body_len = count_len + strings.clone().map(|s| varint::str_len(s.as_ref())).sum::<usize>();
        put_u64(&mut self.bytes, body_len as u64);
        if !shared {
            put_u64(&mut self.bytes, (fields.len() / 2) as u64);
        }
        strings.for_each(|s| put_str(&mut self.bytes, s.as_ref()));
        self.last = id;
        self.count += 1;
        self.live += 1;
    }

    fn has_names(&self, fields: &[impl AsRef<[u8]>]) -> bool {
        let mut rest = &self.bytes[..];
        varint::take_u64(&mut rest) == (fields.len() / 2) as u64
            && fields.iter().step_by(2).all(|name| varint::take_str(&mut rest) == name.as_ref())
    }

    /// Walks all entries, deleted ones included.
    pub(crate) fn iter(&self) -> BlockIter<'_> {
        BlockIter::new(&self.bytes, self.first)
    }

    /// Like [`Block::iter`], from the first entry at or above `start`.
    pub(crate) fn iter_from(&self, start: EntryId) -> BlockIter<'_> {
        let mut entries = self.iter();
        entries.skip_below(start);
        entries
    }

    /// The names and values of the entry at offset `at` of the block that `bytes` starts with. `None` if there are
    /// only zeros, which stand for a block that could not be recovered.
    pub(crate) fn strings_at(bytes: &[u8], at: usize) -> Option<impl Iterator<Item = &[u8]>> {
        let rest = bytes.get(at..).filter(|rest| !rest.starts_with(&[0; 4]))?;
        Some(BlockIter { rest, ..BlockIter::new(bytes, EntryId::MIN) }.next()?.strings())
    }

    /// Changes an entry's flags byte.
    pub(crate) fn set_deleted(flags: &mut u8, deleted: bool) {
        *flags = *flags & !DELETED | if deleted { DELETED } else { 0 };
    }

    /// Field names of the first entry.
    pub(crate) fn names(&self) -> Vec<&[u8]> {
        let mut rest = &self.bytes[..];
        let names = varint::take_u64(&mut rest);
        (0..names).map(|_| varint::take_str(&mut rest)).collect()
    }

    /// The entry with this id, deleted or not.
    pub(crate) fn find(&self, id: EntryId) -> Option<EntryView<'_>> {
        if id < self.first || id > self.last {
            return None;
        }
        self.iter_from(id).next().filter(|entry| entry.id == id)
    }

    /// Loads the buffer into the CPU's cache, up to about where the entry `id` is.
    ///
    /// A search reads one entry to find the next, so in a block that is not cached it would wait for one cache miss after
    /// another. These loads are independent, and overlap.
    pub(crate) fn prefetch(&self, id: EntryId) {
        const CACHE_LINE: usize = 64;
        let (first, last) = (self.first, self.last);
        let (before, all) = match first.ms == last.ms {
            true => (id.seq.saturating_sub(first.seq), last.seq - first.seq),
            false => (id.ms.saturating_sub(first.ms), last.ms - first.ms),
        };
        let share = (before.saturating_add(1) as f64 / all.saturating_add(1) as f64).min(1.0);
        let end = (self.bytes.len() as f64 * share) as usize;
        core::hint::black_box(
            self.bytes.iter().take(end).step_by(CACHE_LINE).fold(0, |any, byte| any | byte),
        );
    }

    /// Marks an entry as deleted. Like the next two methods, returns by how much [`Block::live_bytes`] has fallen.
    pub(crate) fn delete(&mut self, id: EntryId) -> u64 {
        let span = self.live_spans().find(|span| span.id >= id).filter(|span| span.id == id);
        self.mark_deleted(span.as_slice())
    }

    /// Marks entries as deleted from the front for as long as `wanted` returns true.
    pub(crate) fn delete_front(&mut self, mut wanted: impl FnMut(EntryId) -> bool) -> u64 {
        self.mark_deleted(&Vec::from_iter(self.live_spans().take_while(|span| wanted(span.id))))
    }

    /// Marks the entries up to `last` that `wanted` selects as deleted.
    pub(crate) fn delete_up_to(&mut self, last: EntryId, mut wanted: impl FnMut(EntryId) -> bool) -> u64 {
        let spans = self.live_spans().take_while(|span| span.id <= last);
        self.mark_deleted(&Vec::from_iter(spans.filter(|span| wanted(span.id))))
    }

    fn mark_deleted(&mut self, spans: &[Span]) -> u64 {
        spans.iter().for_each(|span| self.bytes[span.flags_at] |= DELETED);
        self.live -= spans.len() as u32;
        spans.iter().map(|span| span.bytes).sum()
    }

    fn live_spans(&self) -> impl Iterator<Item = Span> {
        let (mut entries, mut end) = (self.iter(), 0);
        core::iter::from_fn(move || {
            loop {
                let EntryView { id, deleted, flags_at, .. } = entries.next()?;
                let start = core::mem::replace(&mut end, entries.whole_len - entries.rest.len());
                if !deleted {
                    return Some(Span { id, flags_at, bytes: (end - start) as u64 });
                }
            }
        })
    }

    /// The length of the buffer without the deleted entries. The block's field names count as part of its first entry.
    pub(crate) fn live_bytes(&self) -> u64 {
        match self.live {
            0 => 0,
            live if live == self.count => self.bytes.len() as u64,
            _ => self.live_spans().map(|span| span.bytes).sum(),
        }
    }

    /// A sealed block of the live entries that `wanted` selects, or `None` if there are none.
    pub(crate) fn with_only(self, wanted: impl Fn(EntryId) -> bool) -> Option<Block> {
        let stays = |entry: &EntryView<'_>| !entry.deleted && wanted(entry.id);
        if self.iter().all(|entry| stays(&entry)) {
            return Some(self);
        }
        let mut entries = self.iter().filter(stays).map(|entry| (entry.id, Vec::from_iter(entry.strings())));
        let mut block = entries.next().map(|(id, fields)| Block::new(id, &fields, 0))?;
        entries.for_each(|(id, fields)| block.append(id, &fields));
        block.seal();
        Some(block)
    }

    /// Id of the first entry that is not deleted.
    pub(crate) fn first_live(&self) -> Option<EntryId> {
        self.iter().find(|entry| !entry.deleted).map(|entry| entry.id)
    }

    /// Id of the last entry that is not deleted.
    pub(crate) fn last_live(&self) -> Option<EntryId> {
        if self.count > 0 && self.live == self.count {
            return Some(self.last);
        }
        self.iter().filter(|entry| !entry.deleted).last().map(|entry| entry.id)
    }

    /// Removes the deleted entries after the last live one.
    pub(crate) fn cut_deleted_tail(&mut self) {
        let Some((at, end)) = self.iter().enumerate().filter(|(_, entry)| !entry.deleted).last() else {
            return;
        };
        let (last, count) = (end.id, at as u32 + 1);
        let cut = self.iter().nth(at + 1).map(|entry| entry.flags_at);
        if let Some(cut) = cut {
            self.bytes.truncate(cut);
            (self.last, self.count) = (last, count);
        }
    }

    /// Whether the buffer is well formed, and matches the block's counts and IDs. This validates blocks from a
    /// snapshot.
    pub(crate) fn is_sound(&self) -> bool {
        self.check().is_some()
    }

    /// Validates the buffer in one pass. Returns `None` at the first inconsistency.
    fn check(&self) -> Option<()> {
        let mut rest = &self.bytes[..];
        let names = varint::try_take_u64(&mut rest)?;
        skip_strings(&mut rest, names)?;
        let (mut count, mut live, mut before) = (0u32, 0u32, self.first);
        while let Some((&flags, tail)) = rest.split_first() {
            rest = tail;
            let (ms, seq) = (varint::try_take_u64(&mut rest)?, varint::try_take_u64(&mut rest)?);
            let id = EntryId {
                ms: before.ms.checked_add(ms)?,
                seq: if ms == 0 { before.seq.checked_add(seq)? } else { seq },
            };
            let in_order = if count == 0 { id == self.first } else { id > before };
            let mut body = varint::try_take_str(&mut rest)?;
            let strings = match flags & BLOCK_NAMES {
                0 => varint::try_take_u64(&mut body)?.checked_mul(2)?,
                _ => names,
            };
            skip_strings(&mut body, strings)?;
            if !in_order || !body.is_empty() {
                return None;
            }
            before = id;
            count = count.checked_add(1)?;
            live += u32::from(flags & DELETED == 0);
        }
        (live > 0 && before == self.last && (count, live) == (self.count, self.live)).then_some(())
    }

    /// An estimate of the block's memory: its buffer plus a fixed overhead.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.bytes.len() as u64 + OVERHEAD_BYTES
    }

    /// Frees the buffer's spare capacity, once no more entries will be appended.
    pub(crate) fn seal(&mut self) {
        self.bytes.shrink_to_fit();
    }
}

/// Skips `count` strings, or returns `None` if there are fewer. Each takes at least one byte, so a corrupt count
/// cannot cause a long loop.
fn skip_strings(rest: &mut &[u8], count: u64) -> Option<()> {
    (0..count).try_for_each(|_| varint::try_take_str(rest).map(drop))
}

/// See [`Block::iter`].
pub(crate) struct BlockIter<'a> {
    whole_len: usize,
    rest: &'a [u8],
    shared_names: &'a [u8],
    names: usize,
    before: EntryId,
}

impl<'a> BlockIter<'a> {
    fn new(bytes: &'a [u8], first: EntryId) -> Self {
        let mut rest = bytes;
        let names = varint::take_u64(&mut rest);
        let shared_names = rest;
        (0..names).for_each(|_| {
            varint::take_str(&mut rest);
        });
        BlockIter {
            whole_len: bytes.len(),
            rest,
            shared_names: &shared_names[..shared_names.len() - rest.len()],
            names: names as usize,
            before: first,
        }
    }

    /// Passes over the entries below `start`. Reads only their headers, which usually have one byte for each part.
    fn skip_below(&mut self, start: EntryId) {
        let (mut rest, mut before) = (self.rest, self.before);
        while before < start {
            // In a burst, most entries have the millisecond of the one before them.
            let seq_end = if before.ms < start.ms { u64::MAX } else { start.seq };
            while let Some((&[_, 0, seq, len], body)) = rest.split_first_chunk()
                && (seq | len) < 0x80
                && let Some(next) = body.get(usize::from(len)..)
                && before.seq + u64::from(seq) < seq_end
            {
                (rest, before.seq) = (next, before.seq + u64::from(seq));
            }
            let (ms, seq, next) = match rest {
                [_, ms, seq, len, body @ ..]
                    if (ms | seq | len) < 0x80 && usize::from(*len) <= body.len() =>
                {
                    (u64::from(*ms), u64::from(*seq), &body[usize::from(*len)..])
                }
                [_, header @ ..] => {
                    let mut next = header;
                    let (ms, seq) = (varint::take_u64(&mut next), varint::take_u64(&mut next));
                    varint::take_str(&mut next);
                    (ms, seq, next)
                }
                [] => break,
            };
            let id = id_after(before, ms, seq);
            if id >= start {
                break;
            }
            (rest, before) = (next, id);
        }
        (self.rest, self.before) = (rest, before);
    }
}

/// The ID of an entry with these numbers in its header.
fn id_after(before: EntryId, ms: u64, seq: u64) -> EntryId {
    EntryId { ms: before.ms + ms, seq: if ms == 0 { before.seq + seq } else { seq } }
}

impl<'a> Iterator for BlockIter<'a> {
    type Item = EntryView<'a>;

    #[inline]
    fn next(&mut self) -> Option<EntryView<'a>> {
        let flags_at = self.whole_len - self.rest.len();
        let (&flags, rest) = self.rest.split_first()?;
        self.rest = rest;
        let ms = varint::take_u64(&mut self.rest);
        let seq = varint::take_u64(&mut self.rest);
        let id = id_after(self.before, ms, seq);
        self.before = id;
        let mut body = varint::take_str(&mut self.rest);
        let shared = flags & BLOCK_NAMES != 0;
        let fields = if shared { self.names } else { varint::take_u64(&mut body) as usize };
        Some(EntryView {
            id,
            deleted: flags & DELETED != 0,
            flags_at,
            shared_names: shared.then_some(self.shared_names),
            fields,
            body,
        })
    }
}

impl<'a> EntryView<'a> {
    /// Approximate size in a reply, without decoding the strings.
    pub(crate) fn reply_bytes(&self) -> usize {
        let strings = self.shared_names.map_or(0, <[u8]>::len) + self.body.len();
        size_of::<EntryId>() + strings + 2 * self.fields * size_of::<u32>()
    }

    /// Its offset in the block.
    pub(crate) fn offset(&self) -> usize {
        self.flags_at
    }

    /// The total length of its names and values.
    pub(crate) fn strings_len(&self) -> usize {
        self.strings().map(<[u8]>::len).sum()
    }

    /// Whether its field names are those of the block.
    pub(crate) fn has_names_of_block(&self) -> bool {
        self.shared_names.is_some()
    }

    /// Number of fields.
    pub(crate) fn fields(&self) -> usize {
        self.fields
    }

    /// Iterates over the field names and values, alternating.
    pub(crate) fn strings(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (mut names, mut body, mut left) = (self.shared_names, self.body, self.fields * 2);
        core::iter::from_fn(move || {
            if left == 0 {
                return None;
            }
            left -= 1;
            Some(match &mut names {
                Some(names) if left % 2 == 1 => varint::take_str(names),
                _ => varint::take_str(&mut body),
            })
        })
    }
}
