//! A map from the first ID of a range to its last. When there are many ranges, the short ones take a few bytes each.

use super::{CowMap, Start, Tuple, TupleSet};
use weir_types::EntryId;

/// Ranges are packed only once the faster plain map has this many.
const PLAIN_MAX: usize = if cfg!(test) { 8 } else { 1024 };
/// The sizes of the parts of a packed range's last ID.
const SEQ_BITS: u32 = 12;
const MS_BITS: u32 = 24;

type Range = (EntryId, EntryId);

/// Invariant: no first ID is in both tables. Which one has it cannot be observed.
#[derive(Clone, Default)]
pub(crate) struct RangeMap {
    plain: CowMap<EntryId, EntryId>,
    packed: TupleSet,
}

fn pack((first, last): Range) -> Option<Tuple> {
    let ms = last.ms.checked_sub(first.ms)?;
    let seq = if ms == 0 { last.seq.checked_sub(first.seq)? } else { last.seq };
    (ms >> MS_BITS == 0 && seq >> SEQ_BITS == 0).then_some([first.ms, first.seq, ms << SEQ_BITS | seq])
}

fn unpack([first_ms, first_seq, end]: Tuple) -> Range {
    let (ms, seq) = (end >> SEQ_BITS, end % (1 << SEQ_BITS));
    let last = EntryId::new(first_ms + ms, if ms == 0 { first_seq + seq } else { seq });
    (EntryId::new(first_ms, first_seq), last)
}

fn copied((first, last): (&EntryId, &EntryId)) -> Range {
    (*first, *last)
}

/// Merges two ascending sequences, and leaves out repetitions.
fn merged<T: Ord + Copy>(a: impl Iterator<Item = T>, b: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let (mut a, mut b) = (a.peekable(), b.peekable());
    core::iter::from_fn(move || {
        let next = *a.peek().into_iter().chain(b.peek()).min()?;
        while a.next_if_eq(&next).or_else(|| b.next_if_eq(&next)).is_some() {}
        Some(next)
    })
}

impl RangeMap {
    pub(crate) fn len(&self) -> usize {
        self.plain.len() + self.packed.len() as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An estimate that depends only on the number of ranges.
    pub(crate) fn memory_bytes(&self) -> u64 {
        const PLAIN: usize = 40;
        const PACKED: usize = 10;
        (self.len().min(PLAIN_MAX) * PLAIN + self.len().saturating_sub(PLAIN_MAX) * PACKED) as u64
    }

    fn get(&self, first: EntryId) -> Option<EntryId> {
        self.floor(first).filter(|range| range.0 == first).map(|(_, last)| last)
    }

    pub(crate) fn first(&self) -> Option<Range> {
        self.plain.first().map(copied).into_iter().chain(self.packed.first().map(unpack)).min()
    }

    /// The last range that starts at or before `id`.
    pub(crate) fn floor(&self, id: EntryId) -> Option<Range> {
        self.plain.floor(&id).map(copied).max(self.packed.before([id.ms, id.seq, u64::MAX]).map(unpack))
    }

    /// The first range that starts after `id`.
    pub(crate) fn after(&self, id: EntryId) -> Option<Range> {
        let packed = self.packed.ceiling([id.ms, id.seq, u64::MAX]).map(unpack);
        self.plain.after(&id).map(copied).into_iter().chain(packed).min()
    }

    /// The ranges that start at or after `id`.
    pub(crate) fn iter_from(&self, id: EntryId) -> impl Iterator<Item = Range> + '_ {
        let packed = (self.packed.len() > 0).then(|| self.packed.iter_from([id.ms, id.seq, 0]));
        merged(self.plain.iter_from(Start::At(&id)).map(copied), packed.into_iter().flatten().map(unpack))
    }

    /// Returns the last ID of the range that it replaces.
    pub(crate) fn insert(&mut self, first: EntryId, last: EntryId) -> Option<EntryId> {
        let Some(tuple) = pack((first, last)).filter(|_| self.plain.len() >= PLAIN_MAX) else {
            return self.plain.insert(first, last).or_else(|| self.remove_packed(first));
        };
        let old = self.remove(first);
        self.packed.insert(tuple);
        old
    }

    pub(crate) fn remove(&mut self, first: EntryId) -> Option<EntryId> {
        self.plain.remove(&first).or_else(|| self.remove_packed(first))
    }

    fn remove_packed(&mut self, EntryId { ms, seq }: EntryId) -> Option<EntryId> {
        self.packed.take(ms, seq, |_| true).map(|end| unpack([ms, seq, end]).1)
    }

    /// The ranges that differ from those of `old`, in order, with `None` for those that are gone.
    pub(crate) fn edits<'a>(
        &'a self,
        old: Option<&'a RangeMap>,
    ) -> impl Iterator<Item = (EntryId, Option<EntryId>)> + Send + 'a {
        let plain = self.plain.edits(old.map(|old| &old.plain)).map(|(first, _)| first);
        let packed = self.packed.differences(old.map(|old| &old.packed)).map(|(tuple, _)| unpack(tuple).0);
        let edits = merged(plain, packed).map(|first| (first, self.get(first)));
        edits.filter(move |(first, last)| old.and_then(|old| old.get(*first)) != *last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{collections::BTreeMap, vec::Vec};
    use proptest::prelude::*;

    fn any_id() -> impl Strategy<Value = EntryId> {
        let part = || prop_oneof![9 => 0..25u64, 1 => 4090..4100u64, 1 => Just(u64::MAX)];
        (part(), part()).prop_map(|(ms, seq)| EntryId::new(ms, seq))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]
        #[test]
        fn it_equals_a_plain_map(steps in prop::collection::vec((any_id(), any_id(), 0..4), 1500)) {
            let (mut map, mut model) = (RangeMap::default(), BTreeMap::new());
            for (a, b, action) in steps {
                let (before, first, last) = (map.clone(), a.min(b), (action > 0).then_some(a.max(b)));
                let (old, expected) = match last {
                    Some(last) => (map.insert(first, last), model.insert(first, last)),
                    None => (map.remove(first), model.remove(&first)),
                };
                prop_assert_eq!(old, expected);
                let edits = Vec::from_iter(map.edits(Some(&before)));
                prop_assert_eq!(edits, Vec::from_iter((old != last).then_some((first, last))));
                prop_assert_eq!((map.first(), map.len()), (model.first_key_value().map(copied), model.len()));
                prop_assert_eq!(map.floor(b), model.range(..=b).next_back().map(copied));
                prop_assert_eq!(map.after(b), model.range(b..).map(copied).find(|range| range.0 > b));
                prop_assert!(map.iter_from(b).take(9).eq(model.range(b..).take(9).map(copied)));
            }
        }
    }
}
