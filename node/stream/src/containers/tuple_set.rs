//! An ordered set of three-number tuples that takes a few bytes for each.
//!
//! A chunk holds consecutive tuples, each as varints relative to the one before: differences up to the first number
//! that differs, then the remaining numbers in full.

use super::{CowMap, Debris, Order, Start, differences};
use crate::base::varint::{put_u64, take_u64};
use alloc::{sync::Arc, vec::Vec};

pub(crate) type Tuple = [u64; 3];

impl Order for Tuple {}

/// A longer chunk is split, and one of less than a third of this is merged with its predecessor.
const CHUNK_BYTES_MAX: usize = 160;

/// Chunks by a lower bound of their tuples, to which the first one is relative. None is empty.
#[derive(Clone, Default)]
pub(crate) struct TupleSet {
    chunks: CowMap<Tuple, Arc<[u8]>>,
    len: u64,
}

/// Decodes tuples. It accepts any bytes.
#[derive(Clone)]
pub(crate) struct Unpacked<'a> {
    last: Tuple,
    rest: &'a [u8],
}

impl Iterator for Unpacked<'_> {
    type Item = Tuple;

    #[inline]
    fn next(&mut self) -> Option<Tuple> {
        self.rest.first()?;
        let [a, b, c] = self.last;
        self.last = match [take_u64(&mut self.rest), take_u64(&mut self.rest), take_u64(&mut self.rest)] {
            [0, 0, z] => [a, b, c.wrapping_add(z)],
            [0, y, z] => [a, b.wrapping_add(y), z],
            [x, y, z] => [a.wrapping_add(x), y, z],
        };
        Some(self.last)
    }
}

pub(crate) fn unpack(base: Tuple, rest: &[u8]) -> Unpacked<'_> {
    Unpacked { last: base, rest }
}

/// Appends ascending tuples, none of which is below `base`.
pub(crate) fn pack(out: &mut Vec<u8>, mut base: Tuple, tuples: &[Tuple]) {
    for &[a, b, c] in tuples {
        let numbers = match base {
            [x, ..] if x != a => [a - x, b, c],
            [_, y, _] if y != b => [0, b - y, c],
            [.., z] => [0, 0, c - z],
        };
        numbers.into_iter().for_each(|number| put_u64(out, number));
        base = [a, b, c];
    }
}

impl TupleSet {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn first(&self) -> Option<Tuple> {
        self.chunks.first().and_then(|(base, chunk)| unpack(*base, chunk).next())
    }

    /// The lowest tuple that is not below `from`.
    pub(crate) fn ceiling(&self, from: Tuple) -> Option<Tuple> {
        let near =
            self.chunks.floor(&from).and_then(|(base, chunk)| unpack(*base, chunk).find(|one| *one >= from));
        near.or_else(|| {
            let (base, chunk) = self.chunks.iter_from(Start::Beyond(&from)).next()?;
            unpack(*base, chunk).next()
        })
    }

    /// The lowest third number of the tuples that start with `a` and `b`.
    pub(crate) fn get(&self, a: u64, b: u64) -> Option<u64> {
        self.ceiling([a, b, 0]).filter(|one| one[..2] == [a, b]).map(|one| one[2])
    }

    pub(crate) fn iter_from(&self, from: Tuple) -> impl Iterator<Item = Tuple> + Send + '_ {
        let base = self.chunks.floor(&from).map_or(from, |(base, _)| *base);
        let tuples = self.chunks.iter_from(Start::At(&base)).flat_map(|(base, chunk)| unpack(*base, chunk));
        tuples.skip_while(move |one| *one < from)
    }

    pub(crate) fn insert(&mut self, tuple: Tuple) -> bool {
        self.set(tuple, true)
    }

    pub(crate) fn remove(&mut self, tuple: Tuple) -> bool {
        self.set(tuple, false)
    }

    /// Inserts or removes a tuple, and returns whether that changed the set.
    pub(crate) fn set(&mut self, tuple: Tuple, present: bool) -> bool {
        let (base, chunk) =
            self.chunks.floor(&tuple).map_or(([0; 3], &[][..]), |(base, chunk)| (*base, chunk));
        let (mut head, mut tail) = (unpack(base, chunk), unpack(base, chunk));
        let mut next = tail.next();
        while next.is_some_and(|next| next < tuple) {
            head = tail.clone();
            next = tail.next();
        }
        if (next == Some(tuple)) == present {
            return false;
        }
        let mut bytes = Vec::with_capacity(2 * CHUNK_BYTES_MAX);
        bytes.extend_from_slice(&chunk[..chunk.len() - head.rest.len()]);
        if present {
            pack(&mut bytes, head.last, &[tuple]);
            pack(&mut bytes, tuple, next.as_slice());
        } else {
            pack(&mut bytes, head.last, tail.next().as_slice());
        }
        bytes.extend_from_slice(tail.rest);
        self.len = if present { self.len + 1 } else { self.len - 1 };
        self.store(base, bytes, !present);
        true
    }

    /// Removes `first..=last`, with one step per chunk.
    pub(crate) fn remove_range(&mut self, first: Tuple, last: Tuple) {
        while let Some(next) = self.ceiling(first).filter(|next| *next <= last)
            && let Some((&base, chunk)) = self.chunks.floor(&next)
        {
            let mut tuples: Vec<_> = unpack(base, chunk).collect();
            self.len -= tuples.len() as u64;
            tuples.retain(|one| !(first..=last).contains(one));
            self.len += tuples.len() as u64;
            self.store_tuples(base, &tuples, true);
        }
    }

    /// The set of strictly ascending tuples.
    pub(crate) fn from_sorted(tuples: &mut dyn Iterator<Item = Tuple>) -> TupleSet {
        let mut set = TupleSet::default();
        while let chunk @ [base, ..] = &Vec::from_iter(tuples.take(CHUNK_BYTES_MAX / 4))[..] {
            set.len += chunk.len() as u64;
            set.store_tuples(*base, chunk, false);
        }
        set
    }

    /// The tuples that are in only one of the sets, and whether that is this one. Shared chunks cost nothing.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a Self>,
    ) -> impl Iterator<Item = (Tuple, bool)> + Send + 'a {
        let side = move |is_new: bool| {
            let pairs = self.chunks.diff(old.map(|old| &old.chunks)).filter(|(old, new)| old != new);
            let chunks = pairs.filter_map(move |(old, new)| if is_new { new } else { old });
            chunks.flat_map(|(base, chunk)| unpack(*base, chunk)).map(|tuple| (tuple, ()))
        };
        differences(side(false), side(true)).map(|(tuple, new)| (tuple, new.is_some()))
    }

    pub(crate) fn into_debris(self) -> Debris<Tuple, Arc<[u8]>> {
        self.chunks.into_debris()
    }

    fn store_tuples(&mut self, base: Tuple, tuples: &[Tuple], may_merge: bool) {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES_MAX);
        pack(&mut bytes, base, tuples);
        self.store(base, bytes, may_merge);
    }

    fn store(&mut self, base: Tuple, bytes: Vec<u8>, may_merge: bool) {
        if bytes.is_empty() {
            self.chunks.remove(&base);
        } else if bytes.len() > CHUNK_BYTES_MAX {
            let tuples: Vec<_> = unpack(base, &bytes).collect();
            let (left, right) = tuples.split_at(tuples.len() * 2 / 3);
            self.store_tuples(base, left, false);
            self.store_tuples(right[0], right, false);
        } else if may_merge
            && bytes.len() < CHUNK_BYTES_MAX / 3
            && let Some((before, mut tuples)) = self.chunk_before(base, CHUNK_BYTES_MAX * 7 / 8 - bytes.len())
        {
            tuples.extend(unpack(base, &bytes));
            self.chunks.remove(&base);
            self.store_tuples(before, &tuples, false);
        } else {
            self.chunks.insert(base, bytes.into());
        }
    }

    fn chunk_before(&self, base: Tuple, bytes_max: usize) -> Option<(Tuple, Vec<Tuple>)> {
        self.chunks.first().filter(|(first, _)| **first < base)?;
        let (before, chunk) = self.chunks.iter_back_from(Start::Beyond(&base)).next()?;
        (chunk.len() <= bytes_max).then(|| (*before, unpack(*before, chunk).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    fn any_tuple() -> impl Strategy<Value = Tuple> {
        prop::array::uniform3(prop::sample::select(&[0, 1, 2, 300, 1 << 40, u64::MAX][..]))
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_btree_set(steps in prop::collection::vec((0..100, any_tuple(), any_tuple()), 0..400)) {
            let (mut set, mut model) = (TupleSet::default(), BTreeSet::new());
            for (kind, one, other) in steps {
                let (old, old_model) = (set.clone(), model.clone());
                match kind {
                    0 => set = TupleSet::from_sorted(&mut model.iter().copied()),
                    1 => {
                        set.remove_range(one, other);
                        model.retain(|tuple| !(one..=other).contains(tuple));
                    }
                    2..60 => prop_assert_eq!(set.insert(one), model.insert(one)),
                    _ => prop_assert_eq!(set.remove(one), model.remove(&one)),
                }
                prop_assert_eq!((set.len(), set.first()), (model.len() as u64, model.first().copied()));
                prop_assert_eq!(set.ceiling(other), model.range(other..).next().copied());
                prop_assert!(set.iter_from(other).eq(model.range(other..).copied()));
                let changed = model.symmetric_difference(&old_model).map(|tuple| (*tuple, model.contains(tuple)));
                prop_assert!(set.differences(Some(&old)).eq(changed));
            }
        }
    }
}
