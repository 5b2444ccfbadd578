//! The stream entries of a reply, packed into one buffer.

use super::buffer::ReplyBuffer;
use super::deferred::Deferred;
use crate::cold::Found;
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use core::ops::Range;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// Stored instead of an entry's number of strings if the entry is no longer in the stream.
const GONE: u32 = u32::MAX;

/// Stored instead of an entry's number of strings until they have been read from disk.
pub(crate) const DEFERRED: u32 = u32::MAX - 1;

/// A packed list of entries: one allocation for all of them, so that a read of many is cheap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Entries {
    count: usize,
    pub(crate) bytes: ReplyBuffer,
    /// For each entry, its idle time in milliseconds and its earlier delivery count. Empty unless the reply includes
    /// them.
    deliveries: Vec<(Option<u64>, u64)>,
    /// The entries that [`Reply::fill`](crate::Reply::fill) has yet to complete.
    #[serde(skip)]
    pub(crate) deferred: Option<Box<Deferred>>,
}

impl Entries {
    /// An empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether the list has no entries.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of the packed form, once it is filled.
    pub fn packed_len(&self) -> usize {
        self.bytes.len() + self.deferred.as_ref().map_or(0, |deferred| deferred.bytes)
    }

    /// The buffer that contains all strings of [`Entries::iter`], after [`Reply::share`](crate::Reply::share).
    pub fn shared(&self) -> Option<&Bytes> {
        match &self.bytes {
            ReplyBuffer::Shared(bytes) => Some(bytes),
            ReplyBuffer::Owned(_) => None,
        }
    }

    /// Adds an entry. `strings` yields its field names and values, alternating.
    pub fn push<'s>(&mut self, id: EntryId, strings: impl Iterator<Item = &'s [u8]>) {
        self.head(id);
        put_strings(self.bytes.make_mut(), strings);
    }

    /// Adds an entry of a stream, or a reference to it if it is cold.
    pub(crate) fn push_found(&mut self, entry: &Found<'_>) {
        match entry {
            Found::Resident(entry) => self.push(entry.id, entry.strings()),
            Found::Cold(extent, block, mark) => self.push_cold(extent, *block, mark),
        }
    }

    /// As [`Entries::push_delivered`], for an entry of a stream.
    pub(crate) fn push_found_delivered(&mut self, entry: &Found<'_>, idle_ms: u64, deliveries: u64) {
        self.push_found(entry);
        self.deliveries.push((Some(idle_ms), deliveries));
    }

    /// Adds an entry with its idle time and earlier delivery count. Either all entries of a list have these, or none.
    pub fn push_delivered<'s>(
        &mut self,
        id: EntryId,
        strings: impl Iterator<Item = &'s [u8]>,
        idle_ms: Option<u64>,
        deliveries: u64,
    ) {
        self.push(id, strings);
        self.deliveries.push((idle_ms, deliveries));
    }

    /// Reserves room for up to `more` further entries, once the first two show their size.
    pub(crate) fn expect(&mut self, more: u64) {
        const ROOM_MAX: usize = 16 << 10;
        if self.count == 2 {
            let more = usize::try_from(more).unwrap_or(usize::MAX);
            let bytes = self.bytes.make_mut();
            bytes.reserve((bytes.len() / 2).saturating_mul(more).min(ROOM_MAX));
        }
    }

    /// Adds an entry that is no longer in the stream. It is encoded as `[id, nil array]`.
    pub fn push_gone(&mut self, id: EntryId) {
        self.head(id);
        self.bytes.make_mut().extend_from_slice(&GONE.to_le_bytes());
    }

    /// Appends all of `more`.
    pub fn append(&mut self, more: Entries) {
        self.count += more.count;
        if let Some(deferred) = more.deferred {
            self.deferred.get_or_insert_default().append(*deferred, self.bytes.len());
        }
        self.bytes.make_mut().extend_from_slice(&more.bytes);
        self.deliveries.extend(more.deliveries);
    }

    /// Sorts the entries by ID. A list that is already sorted is only walked.
    #[doc(hidden)]
    pub fn sort_by_id(&mut self) {
        if self.spans().is_sorted_by_key(|(id, _)| id) {
            return;
        }
        let spans: Vec<(EntryId, Range<usize>)> = self.spans().collect();
        let mut order: Vec<usize> = (0..spans.len()).collect();
        order.sort_by_key(|&n| spans[n].0);
        let (mut bytes, mut new_starts) = (Vec::with_capacity(self.bytes.len()), vec![0; spans.len()]);
        for &n in &order {
            new_starts[n] = bytes.len();
            bytes.extend_from_slice(&self.bytes[spans[n].1.clone()]);
        }
        self.bytes = ReplyBuffer::Owned(bytes);
        if !self.deliveries.is_empty() {
            self.deliveries = order.iter().filter_map(|&n| self.deliveries.get(n).copied()).collect();
        }
        if let Some(deferred) = &mut self.deferred {
            deferred.reorder(|at| {
                let n = spans.partition_point(|(_, span)| span.end <= at);
                new_starts[n] + at - spans[n].1.start
            });
        }
    }

    /// Each entry's ID and its position in the buffer.
    fn spans(&self) -> impl Iterator<Item = (EntryId, Range<usize>)> {
        let (mut rest, len) = (&self.bytes[..], self.bytes.len());
        core::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let start = len - rest.len();
            let id = EntryId::new(take_u64(&mut rest), take_u64(&mut rest));
            let n = take_u32(&mut rest);
            if n < DEFERRED {
                skip_strings(&mut rest, n);
            }
            Some((id, start..len - rest.len()))
        })
    }

    /// The id of the last entry. Walks the list.
    pub fn last_id(&self) -> Option<EntryId> {
        self.walk(true).last().map(|entry| entry.id)
    }

    pub(crate) fn head(&mut self, id: EntryId) {
        self.count += 1;
        self.bytes.make_mut().extend_from_slice(&id.ms.to_le_bytes());
        self.bytes.make_mut().extend_from_slice(&id.seq.to_le_bytes());
    }

    /// Iterates over the entries.
    ///
    /// # Panics
    /// Panics at a cold entry that [`Reply::fill`](crate::Reply::fill) has not completed, because it would otherwise
    /// be mistaken for a deleted entry.
    pub fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.walk(false)
    }

    /// With `unfilled`, a cold entry appears without fields.
    pub(crate) fn walk(&self, unfilled: bool) -> impl Iterator<Item = EntryRef<'_>> {
        let mut rest = &self.bytes[..];
        let mut deliveries = self.deliveries.iter().copied();
        core::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let id = EntryId::new(take_u64(&mut rest), take_u64(&mut rest));
            let n = take_u32(&mut rest);
            if n >= DEFERRED {
                assert!(n == GONE || unfilled, "entry {id} was not read from disk");
                return Some(EntryRef { id, fields: None, delivery: None });
            }
            let fields = FieldIter { left: n as usize, bytes: rest };
            skip_strings(&mut rest, n);
            Some(EntryRef { id, fields: Some(fields), delivery: deliveries.next() })
        })
    }
}

/// Appends the number of strings, and each string after its length.
pub(crate) fn put_strings<'s>(bytes: &mut Vec<u8>, strings: impl Iterator<Item = &'s [u8]>) {
    let at = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    let mut n = 0u32;
    for s in strings {
        bytes.extend_from_slice(&(s.len() as u32).to_le_bytes());
        bytes.extend_from_slice(s);
        n += 1;
    }
    bytes[at..at + 4].copy_from_slice(&n.to_le_bytes());
}

/// One entry of [`Entries`].
pub struct EntryRef<'a> {
    /// Its id.
    pub id: EntryId,
    /// The field names and values, alternating. `None` if the entry is no longer in the stream.
    pub fields: Option<FieldIter<'a>>,
    /// For a read with CLAIM: the idle time in milliseconds (`None` for a released entry), and the earlier delivery
    /// count. They are encoded after the fields.
    pub delivery: Option<(Option<u64>, u64)>,
}

/// An iterator over the field names and values of an entry. Its length is known in advance.
#[derive(Clone)]
pub struct FieldIter<'a> {
    left: usize,
    bytes: &'a [u8],
}

impl<'a> Iterator for FieldIter<'a> {
    type Item = &'a [u8];
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.left == 0 {
            return None;
        }
        self.left -= 1;
        let len = take_u32(&mut self.bytes) as usize;
        let (s, rest) = self.bytes.split_at(len);
        self.bytes = rest;
        Some(s)
    }
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for FieldIter<'_> {}

fn skip_strings(rest: &mut &[u8], count: u32) {
    for _ in 0..count {
        let len = take_u32(rest) as usize;
        *rest = &rest[len..];
    }
}

fn take_u64(rest: &mut &[u8]) -> u64 {
    let (head, tail) = rest.split_at(8);
    *rest = tail;
    u64::from_le_bytes(head.try_into().unwrap_or([0; 8]))
}

fn take_u32(rest: &mut &[u8]) -> u32 {
    let (head, tail) = rest.split_at(4);
    *rest = tail;
    u32::from_le_bytes(head.try_into().unwrap_or([0; 4]))
}
