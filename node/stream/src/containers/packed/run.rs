//! A run is a sequence of strings in one buffer, each preceded by its length.

use crate::base::{fill, joined, varint};
use alloc::{sync::Arc, vec::Vec};
use core::ops::Range;

/// Strings in one allocation. The owner decides whether an item is one string or a pair.
#[derive(Clone, Default)]
pub(crate) struct Run {
    /// The number of items.
    pub(crate) count: u32,
    /// The length of a prefix that the run preserves but does not interpret. It lets a small value share one
    /// allocation with its key (see `item.rs`).
    head: u32,
    /// The prefix and the strings, or `None` if both are empty. It has no spare capacity, because most runs never
    /// change again.
    all: Option<Arc<[u8]>>,
}

impl Run {
    pub(crate) fn new(count: u32, bytes: &[u8]) -> Run {
        Run { count, head: 0, all: Some(bytes.into()) }
    }

    /// Creates a run from the strings that follow the first `head` bytes of `all`.
    pub(crate) fn behind(head: usize, count: u32, all: Arc<[u8]>) -> Run {
        Run { count, head: head as u32, all: Some(all) }
    }

    /// Returns one allocation with `head`, followed by the run's strings.
    pub(crate) fn into_one(mut self, head: [&[u8]; 3]) -> Arc<[u8]> {
        // Most changes leave the head as long as it was.
        if self.head as usize == head.iter().map(|part| part.len()).sum::<usize>()
            && let Some(mut all) = self.all.take()
        {
            if let Some(bytes) = Arc::get_mut(&mut all) {
                fill(bytes, &head);
                return all;
            }
            self.all = Some(all);
        }
        joined(&[head[0], head[1], head[2], self.bytes()])
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.all.as_deref().map_or(&[], |all| &all[self.head as usize..])
    }

    /// Whether one is an unchanged clone of the other.
    pub(crate) fn is_shared_with(&self, other: &Run) -> bool {
        core::ptr::eq(self.bytes(), other.bytes())
    }

    /// Replaces a range of bytes with `new`.
    pub(crate) fn splice(&mut self, at: Range<usize>, new: &[u8]) {
        let head = self.head as usize;
        let at = at.start + head..at.end + head;
        if at.len() == new.len()
            && let Some(all) = self.all.as_mut().and_then(Arc::get_mut)
        {
            all[at].copy_from_slice(new);
            return;
        }
        let all = self.all.as_deref().unwrap_or_default();
        self.all = Some(joined(&[&all[..at.start], new, &all[at.end..]]));
    }

    /// Splits the run at the first item that starts at or after the offset `at`, and returns the second part. Both
    /// parts keep at least one item. An item consists of `strings` strings.
    pub(super) fn cut_off(&mut self, at: usize, strings: usize) -> Run {
        let bytes = self.bytes();
        let mut walk = self.strings();
        let mut left = 0;
        let mut start = 0;
        while left == 0 || (start < at && left + 1 < self.count) {
            walk.nth(strings - 1);
            left += 1;
            start = bytes.len() - walk.rest.len();
        }
        let right = Run::new(self.count - left, &bytes[start..]);
        *self = Run::new(left, &bytes[..start]);
        right
    }

    /// The same pairs with other values.
    pub(crate) fn with_values<V: AsRef<[u8]>>(&self, value: impl Fn(&[u8]) -> V) -> Run {
        let mut bytes = Vec::with_capacity(self.bytes().len() * 2);
        for (key, old) in self.pairs() {
            varint::put_str(&mut bytes, key);
            varint::put_str(&mut bytes, value(old).as_ref());
        }
        Run::new(self.count, &bytes)
    }

    /// The first key in a run of pairs.
    pub(super) fn first_key(&self) -> &[u8] {
        self.pairs().next().map_or(&[], |(key, _)| key)
    }

    /// The last key in a run of pairs.
    pub(super) fn last_key(&self) -> &[u8] {
        self.pairs().last().map_or(&[], |(key, _)| key)
    }

    /// Walks the pairs.
    pub(crate) fn pairs(&self) -> Pairs<'_> {
        Pairs { rest: self.bytes() }
    }

    /// Walks the strings.
    pub(crate) fn strings(&self) -> Strings<'_> {
        Strings { rest: self.bytes() }
    }

    /// Whether the bytes hold exactly `count` items of `strings` strings each. This validates runs from a snapshot.
    pub(crate) fn is_sound(&self, strings: u64) -> bool {
        let mut rest = self.bytes();
        let all = u64::from(self.count) * strings;
        self.count > 0 && (0..all).all(|_| varint::try_take_str(&mut rest).is_some()) && rest.is_empty()
    }
}

/// See [`Run::pairs`].
#[derive(Clone, Default)]
pub(crate) struct Pairs<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        Some((varint::take_str(&mut self.rest), varint::take_str(&mut self.rest)))
    }
}

/// See [`Run::strings`].
#[derive(Clone, Default)]
pub(crate) struct Strings<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Iterator for Strings<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<Self::Item> {
        (!self.rest.is_empty()).then(|| varint::take_str(&mut self.rest))
    }
}
