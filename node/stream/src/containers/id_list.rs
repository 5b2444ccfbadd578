//! An ordered set of entry IDs that takes about a byte for each, and far less if they are evenly spaced.
//!
//! A *chunk* has its first ID as its key, and one step for each further ID. The layout is part of format level 9. A step
//! starts with a byte whose upper six bits are a number `n`; 63 means that `n` follows as a varint.
//!
//! | lower bits | meaning |
//! |---|---|
//! | 0 | the sequence number grows by `n` |
//! | 1 | `n` milliseconds later, with sequence number 0 |
//! | 2 | `n` milliseconds later, with the sequence number that follows as a varint |
//! | 3 | the previous step, `n` more times |

use super::{CowMap, Start};
use crate::base::varint::{put_u64, try_take_u64};
use alloc::vec::Vec;
use bytes::Bytes;
use core::iter::successors;
use weir_types::EntryId;

/// The most IDs in a chunk. A lookup decodes one chunk.
const IDS_MAX: usize = 512;
/// An estimate of a chunk's memory without its steps.
const CHUNK_BYTES: u64 = 96;

const SAME_MS: u8 = 0;
const LATER: u8 = 1;
const LATER_WITH_SEQUENCE: u8 = 2;
const REPEAT: u8 = 3;
const NUMBER_FOLLOWS: u64 = 63;

/// The boundaries of its chunks depend on its history, so copies must carry the chunks as they are.
#[derive(Clone, Default)]
pub(crate) struct IdList {
    chunks: CowMap<EntryId, Bytes>,
    len: u64,
    bytes: u64,
}

impl IdList {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn chunks(&self) -> &CowMap<EntryId, Bytes> {
        &self.chunks
    }

    pub(crate) fn first(&self) -> Option<EntryId> {
        self.chunks.first().map(|(first, _)| *first)
    }

    /// The lowest ID that is not below `from`.
    #[inline]
    pub(crate) fn ceiling(&self, from: EntryId) -> Option<EntryId> {
        if self.len == 0 { None } else { self.iter_from(from).next() }
    }

    pub(crate) fn iter_from(&self, from: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        let start = self.chunks.floor(&from).map_or(from, |(first, _)| *first);
        let chunks = self.chunks.iter_from(Start::At(&start));
        chunks.flat_map(|(first, steps)| Self::decode(*first, steps)).skip_while(move |id| *id < from)
    }

    /// Adds or removes `ids`, which must ascend.
    pub(crate) fn set_all(&mut self, mut ids: &[EntryId], present: bool) {
        while let Some(lowest) = ids.first() {
            let start = self.chunks.floor(lowest).map_or(*lowest, |(first, _)| *first);
            let next = self.chunks.after(&start).map(|(first, _)| *first);
            let (some, rest) = ids.split_at(ids.partition_point(|id| next.is_none_or(|next| *id < next)));
            let mut all = self.take_chunk(start);
            if present {
                all.extend(some);
                all.sort();
                all.dedup();
            } else {
                all.retain(|id| some.binary_search(id).is_err());
            }
            if let Some(next) = next.filter(|_| (1..IDS_MAX / 4).contains(&all.len())) {
                all.extend(self.take_chunk(next));
            }
            // Appends leave full chunks behind. Elsewhere, equal parts avoid tiny chunks.
            let equal = all.len().div_ceil(all.len().div_ceil(IDS_MAX).max(1)).max(1);
            all.chunks(if next.is_none() { IDS_MAX } else { equal }).for_each(|ids| self.store(ids));
            ids = rest;
        }
    }

    /// Removes the IDs up to `last`.
    pub(crate) fn remove_through(&mut self, last: EntryId) {
        while let Some(first) = self.first().filter(|first| *first <= last) {
            let ids = self.take_chunk(first);
            self.store(&ids[ids.partition_point(|id| *id <= last)..]);
        }
    }

    /// Adds or removes a chunk of another list. Returns `None` if it is malformed, or does not fit this list.
    pub(crate) fn restore_chunk(&mut self, first: EntryId, steps: &[u8], present: bool) -> Option<()> {
        let ids = Vec::from_iter(Self::decode(first, steps));
        if !present {
            return (self.take_chunk(first) == ids).then_some(());
        }
        let before = self.chunks.floor(ids.last()?);
        let is_free = before.and_then(|(first, steps)| Self::decode(*first, steps).last()) < Some(first);
        (is_free && encode(&ids) == steps).then(|| self.store(&ids))
    }

    /// The IDs of a chunk. They ascend strictly, whatever the bytes are.
    pub(crate) fn decode(first: EntryId, mut steps: &[u8]) -> impl Iterator<Item = EntryId> + '_ {
        let (mut step, mut repeats) = ((0, 0), 0);
        let ids = successors(Some(first), move |id| {
            if repeats == 0 {
                (step, repeats) = match take_head(&mut steps)? {
                    (SAME_MS, more) => ((0, more), 1),
                    (LATER, ms) => ((ms, 0), 1),
                    (LATER_WITH_SEQUENCE, ms) => ((ms, try_take_u64(&mut steps)?), 1),
                    (_, times) => (step, times),
                };
            }
            repeats = repeats.checked_sub(1)?;
            match step {
                (0, 0) => None,
                (0, more) => Some(EntryId::new(id.ms, id.seq.checked_add(more)?)),
                (ms, seq) => Some(EntryId::new(id.ms.checked_add(ms)?, seq)),
            }
        });
        ids.take(IDS_MAX)
    }

    fn take_chunk(&mut self, first: EntryId) -> Vec<EntryId> {
        let Some(steps) = self.chunks.remove(&first) else { return Vec::new() };
        let ids = Vec::from_iter(Self::decode(first, &steps));
        self.len -= ids.len() as u64;
        self.bytes -= CHUNK_BYTES + steps.len() as u64;
        ids
    }

    fn store(&mut self, ids: &[EntryId]) {
        let Some(first) = ids.first() else { return };
        let steps = Bytes::copy_from_slice(&encode(ids));
        self.len += ids.len() as u64;
        self.bytes += CHUNK_BYTES + steps.len() as u64;
        self.chunks.insert(*first, steps);
    }
}

fn encode(ids: &[EntryId]) -> Vec<u8> {
    let steps = Vec::from_iter(ids.windows(2).map(|pair| match pair[1].ms - pair[0].ms {
        0 => (0, pair[1].seq - pair[0].seq),
        ms => (ms, pair[1].seq),
    }));
    let mut out = Vec::new();
    for run in steps.chunk_by(|a, b| a == b) {
        match run[0] {
            (0, more) => put_head(&mut out, SAME_MS, more),
            (ms, 0) => put_head(&mut out, LATER, ms),
            (ms, seq) => {
                put_head(&mut out, LATER_WITH_SEQUENCE, ms);
                put_u64(&mut out, seq);
            }
        }
        if run.len() > 1 {
            put_head(&mut out, REPEAT, run.len() as u64 - 1);
        }
    }
    out
}

fn put_head(out: &mut Vec<u8>, kind: u8, number: u64) {
    out.push((number.min(NUMBER_FOLLOWS) as u8) << 2 | kind);
    if number >= NUMBER_FOLLOWS {
        put_u64(out, number);
    }
}

fn take_head(steps: &mut &[u8]) -> Option<(u8, u64)> {
    let (head, rest) = steps.split_first()?;
    *steps = rest;
    let number = u64::from(head >> 2);
    Some((head & 3, if number == NUMBER_FOLLOWS { try_take_u64(steps)? } else { number }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn it_agrees_with_a_btree_set(steps in prop::collection::vec((0..10, 0..3000u64, 1..80u64, 1..900u64), 60)) {
            let (mut list, mut model) = (IdList::default(), BTreeSet::new());
            let id = |n: u64| EntryId::new(n / 70 * (n / 70), if n % 70 == 69 { u64::MAX } else { n % 70 });
            for (kind, start, gap, count) in steps {
                let gap = if kind % 2 == 0 { 1 } else { gap };
                let ids = Vec::from_iter((0..count).map(|n| id(start + n * gap)));
                match kind {
                    0 => {
                        list.remove_through(ids[0]);
                        model.retain(|id| *id > ids[0]);
                    }
                    1..5 => {
                        list.set_all(&ids, false);
                        model.retain(|id| ids.binary_search(id).is_err());
                    }
                    _ => {
                        list.set_all(&ids, true);
                        model.extend(&ids);
                    }
                }
                let mut copy = IdList::default();
                for (first, steps) in list.chunks().iter() {
                    prop_assert!(copy.restore_chunk(*first, steps, true).is_some());
                    prop_assert!(copy.restore_chunk(*first, steps, true).is_none());
                }
                prop_assert_eq!((list.len(), list.memory_bytes()), (model.len() as u64, copy.memory_bytes()));
                prop_assert!(copy.iter_from(id(count)).eq(model.range(id(count)..).copied()));
            }
        }
    }
}
