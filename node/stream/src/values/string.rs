//! Strings. A small change to a large one does not copy it, even while a script, a snapshot or a reply shares it.
//!
//! A string is usually one buffer, which a write changes in place. While that buffer is shared, writes go to copies of
//! single pages. They are merged into the buffer by the first write after the sharing has ended, or into a copy of it
//! once they are too many. The form differs between replicas, so no reply or statistic may depend on it.

use crate::containers::CowMap;
use alloc::{borrow::Cow, sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};

const PAGE_BYTES: usize = 512;
/// A shorter string is cheap to copy, so it gets neither pages nor spare capacity.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// The buffer is at least this many times as large as its changed pages.
const BUFFER_RATIO_MIN: usize = 8;
/// The most spare capacity of a growing string. It keeps ascending offsets from reallocating on every write.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// The changed pages, by number. They are zero past the end of the string.
type Pages = CowMap<u32, Arc<[u8; PAGE_BYTES]>>;

#[derive(Clone)]
pub(crate) enum StringValue {
    Whole(Bytes),
    Patched(Arc<Patched>),
}

/// A buffer, padded with zeros to `len` bytes and then overwritten by `pages`.
#[derive(Clone)]
pub(crate) struct Patched {
    buffer: Bytes,
    len: usize,
    pages: Pages,
}

/// Read access to a string in any form.
#[derive(Clone, Copy, Default)]
pub(crate) struct StringView<'a> {
    buffer: &'a [u8],
    len: usize,
    pages: Option<&'a Pages>,
}

impl StringValue {
    pub(crate) fn view(&self) -> StringView<'_> {
        match self {
            StringValue::Whole(buffer) => StringView::of(buffer),
            StringValue::Patched(patched) => {
                StringView { buffer: &patched.buffer[..], len: patched.len, pages: Some(&patched.pages) }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.view().len
    }

    fn buffer(&self) -> &Bytes {
        match self {
            StringValue::Whole(buffer) => buffer,
            StringValue::Patched(patched) => &patched.buffer,
        }
    }

    /// Like [`StringView::range`], but returns bytes that the caller can keep.
    pub(crate) fn slice(&self, range: Range<usize>) -> Bytes {
        match self.view().range(range.clone()) {
            Cow::Borrowed(_) => self.buffer().slice(range),
            Cow::Owned(bytes) => Bytes::from(bytes),
        }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        self.slice(0..self.len())
    }

    /// Whether one is an unchanged clone of the other.
    pub(crate) fn is_shared_with(&self, other: &StringValue) -> bool {
        match (self, other) {
            (StringValue::Whole(one), StringValue::Whole(other)) => core::ptr::eq(&**one, &**other),
            (StringValue::Patched(one), StringValue::Patched(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// An upper bound on the bytes that it does not share with `newer`.
    pub(crate) fn bytes_not_in(&self, newer: &StringValue) -> usize {
        let view = self.view();
        match core::ptr::eq(view.buffer, newer.view().buffer) {
            true if self.is_shared_with(newer) => 0,
            true => view.page_bytes(),
            false => view.page_bytes() + view.buffer.len(),
        }
    }

    /// Pads the string with zeros to at least `len` bytes, and writes each of `changes` at its offset within those.
    pub(crate) fn patch<'a>(
        self,
        len: usize,
        changes: impl Iterator<Item = (usize, &'a [u8])> + Clone,
    ) -> StringValue {
        let len = len.max(self.len());
        let is_shared = !self.buffer().is_unique()
            || matches!(&self, StringValue::Patched(patched) if Arc::strong_count(patched) > 1);
        let added: usize = changes.clone().map(|(_, bytes)| bytes.len() + 2 * PAGE_BYTES).sum();
        if is_shared && self.view().page_bytes() + added < self.view().page_bytes_max() {
            let mut patched = Patched { len, ..self.into_patched() };
            changes.for_each(|(at, bytes)| patched.write(at, bytes));
            return StringValue::Patched(Arc::new(patched));
        }
        let mut string = self.into_vec(len);
        changes.for_each(|(at, bytes)| string[at..at + bytes.len()].copy_from_slice(bytes));
        StringValue::Whole(Bytes::from(string))
    }

    /// Returns the contents, cut or padded to `len` bytes. It reuses the buffer unless that is shared.
    pub(crate) fn into_vec(self, len: usize) -> Vec<u8> {
        let Patched { buffer, pages, .. } = self.into_patched();
        let mut string = if buffer.is_empty() { vec![0; len] } else { Vec::from(buffer) };
        if len > string.capacity() {
            let spare = if len < LARGE_BYTES_MIN { 0 } else { (len / 8).min(SPARE_BYTES_MAX) };
            string.reserve_exact(len - string.len() + spare);
        }
        string.resize(len, 0);
        for (number, page) in pages.iter() {
            copy_overlap(&mut string, 0, &page[..], *number as usize * PAGE_BYTES);
        }
        string
    }

    fn into_patched(self) -> Patched {
        match self {
            StringValue::Whole(buffer) => Patched { len: buffer.len(), buffer, pages: Pages::new() },
            StringValue::Patched(patched) => Arc::unwrap_or_clone(patched),
        }
    }
}

impl PartialEq for StringValue {
    fn eq(&self, other: &StringValue) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl fmt::Debug for StringValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_bytes(), f)
    }
}

impl Default for StringValue {
    fn default() -> StringValue {
        StringValue::Whole(Bytes::new())
    }
}

impl From<Bytes> for StringValue {
    fn from(buffer: Bytes) -> StringValue {
        StringValue::Whole(buffer)
    }
}

impl Patched {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        for (number, start) in pages_of(at..at + bytes.len()) {
            let mut page = [0u8; PAGE_BYTES];
            match self.pages.get(&number) {
                Some(old) => page = **old,
                None => copy_overlap(&mut page, start, &self.buffer, 0),
            }
            copy_overlap(&mut page, start, bytes, at);
            self.pages.insert(number, Arc::new(page));
        }
    }
}

impl<'a> StringView<'a> {
    pub(crate) fn of(buffer: &'a [u8]) -> StringView<'a> {
        StringView { buffer, len: buffer.len(), pages: None }
    }

    pub(crate) fn len(self) -> usize {
        self.len
    }

    /// Whether reading all of it makes a copy.
    pub(crate) fn is_patched(self) -> bool {
        self.pages.is_some()
    }

    /// The byte at `at`, or zero past the end.
    pub(crate) fn byte_at(self, at: usize) -> u8 {
        match self.pages.and_then(|pages| pages.get(&((at / PAGE_BYTES) as u32))) {
            Some(page) => page[at % PAGE_BYTES],
            None => self.buffer.get(at).copied().unwrap_or(0),
        }
    }

    /// The bytes in `range`, which must lie within the string. They are copied only if the buffer does not have them.
    pub(crate) fn range(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let Some(pages) = self.pages else { return Cow::Borrowed(&self.buffer[range]) };
        let mut bytes: Cow<'a, [u8]> = match self.buffer.get(range.clone()) {
            Some(stored) => Cow::Borrowed(stored),
            None => {
                let mut padded = vec![0u8; range.len()];
                copy_overlap(&mut padded, range.start, self.buffer, 0);
                Cow::Owned(padded)
            }
        };
        for (number, start) in pages_of(range.clone()) {
            if let Some(page) = pages.get(&number) {
                copy_overlap(bytes.to_mut().as_mut_slice(), range.start, &page[..], start);
            }
        }
        bytes
    }

    pub(crate) fn whole(self) -> Cow<'a, [u8]> {
        self.range(0..self.len)
    }

    pub(crate) fn chunks(self, size: usize) -> impl Iterator<Item = Cow<'a, [u8]>> + Send + 'a {
        (0..self.len).step_by(size).map(move |at| self.range(at..self.len.min(at + size)))
    }

    /// Whether `count` changes of `bytes` in all are far from copying a shared buffer. The margin leaves time for a
    /// write to the unshared buffer, which merges the pages without a copy.
    pub(crate) fn has_room_for(self, count: usize, bytes: usize) -> bool {
        self.page_bytes() + bytes + count * 2 * PAGE_BYTES < self.page_bytes_max() / 2
    }

    fn page_bytes(self) -> usize {
        self.pages.map_or(0, Pages::len) * PAGE_BYTES
    }

    fn page_bytes_max(self) -> usize {
        if self.buffer.len() < LARGE_BYTES_MIN { 0 } else { self.buffer.len() / BUFFER_RATIO_MIN }
    }
}

/// The number and the offset of each page that holds a part of `range`.
fn pages_of(range: Range<usize>) -> impl Iterator<Item = (u32, usize)> {
    (range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES))
        .map(|number| (number as u32, number * PAGE_BYTES))
}

/// Copies the bytes that two parts of a string have in common, given the offset of each part.
fn copy_overlap(to: &mut [u8], to_at: usize, from: &[u8], from_at: usize) {
    let (start, end) = (to_at.max(from_at), (to_at + to.len()).min(from_at + from.len()));
    if start < end {
        to[start - to_at..end - to_at].copy_from_slice(&from[start - from_at..end - from_at]);
    }
}
