//! An ordered set of three-number tuples that takes a few bytes for each, and whose clones share their memory.

mod batch;
mod chunk;
mod codec;

pub(crate) use codec::{pack, unpack};

use super::{CowMap, Debris, Order, Start, differences};
use alloc::vec::Vec;
use chunk::{Chunk, ROWS_MAX};

pub(crate) type Tuple = [u64; 3];

impl Order for Tuple {}

/// A chunk that shrinks to this many tuples, or to a lower power of two, is merged with a neighbor if possible.
const ROWS_FEW: usize = ROWS_MAX / 4;
/// The most tuples in a merged chunk. It leaves room, so that the next insert does not split the chunk again.
const MERGED_MAX: usize = ROWS_MAX * 3 / 4;

/// Chunks by a lower bound of their tuples.
#[derive(Clone, Default)]
pub(crate) struct TupleSet {
    chunks: CowMap<Tuple, Chunk>,
    len: u64,
}

/// A removed [`TupleSet`] that is being freed incrementally.
pub(crate) type TupleDebris = Debris<Tuple, Chunk>;

/// Returns a test for the tuples up to `last`. Unlike the comparison of arrays, it has no unpredictable branch.
#[inline]
fn up_to(last: Tuple) -> impl Fn(&Tuple) -> bool + Copy {
    let high = |tuple: &Tuple| u128::from(tuple[0]) << 64 | u128::from(tuple[1]);
    move |tuple| (high(tuple) < high(&last)) | (high(tuple) == high(&last)) & (tuple[2] <= last[2])
}

impl TupleSet {
    pub(crate) const EMPTY: TupleSet = TupleSet { chunks: CowMap::EMPTY, len: 0 };

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<Tuple> {
        self.chunks.first()?.1.get(0)
    }

    pub(crate) fn last(&self) -> Option<Tuple> {
        let (_, chunk) = self.chunks.last()?;
        chunk.get(chunk.len().checked_sub(1)?)
    }

    /// The tuple at `position`, with one step per chunk.
    pub(crate) fn nth(&self, mut position: usize) -> Option<Tuple> {
        for (_, chunk) in self.chunks.iter() {
            if position < chunk.len() {
                return chunk.get(position);
            }
            position -= chunk.len();
        }
        None
    }

    /// The lowest tuple that is not below `from`.
    pub(crate) fn ceiling(&self, from: Tuple) -> Option<Tuple> {
        let near = self.chunks.last_where(up_to(from)).and_then(|(_, chunk)| chunk.get(chunk.position(from)));
        near.or_else(|| self.chunks.after(&from)?.1.get(0))
    }

    /// The highest tuple that is below `end`.
    pub(crate) fn before(&self, end: Tuple) -> Option<Tuple> {
        let (bound, chunk) = self.chunks.last_where(up_to(end))?;
        match chunk.position(end).checked_sub(1) {
            Some(at) => chunk.get(at),
            None => self.chunks.before(bound).and_then(|(_, chunk)| chunk.get(chunk.len() - 1)),
        }
    }

    /// The lowest third number of the tuples that start with `a` and `b`.
    pub(crate) fn get(&self, a: u64, b: u64) -> Option<u64> {
        self.ceiling([a, b, 0]).filter(|one| one[..2] == [a, b]).map(|one| one[2])
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Tuple> + Send + '_ {
        self.chunks.iter().flat_map(|(_, chunk)| chunk.iter_from(0))
    }

    pub(crate) fn iter_from(&self, from: Tuple) -> impl Iterator<Item = Tuple> + Send + '_ {
        let bound = self.chunks.last_where(up_to(from)).map_or(from, |(bound, _)| *bound);
        self.chunks.iter_from(Start::At(&bound)).flat_map(move |(bound, chunk)| {
            chunk.iter_from(if *bound < from { chunk.position(from) } else { 0 })
        })
    }

    /// Inserts a tuple, and returns whether it is new.
    pub(crate) fn insert(&mut self, tuple: Tuple) -> bool {
        let Some((&bound, chunk)) = self.chunks.last_where_mut(up_to(tuple)) else {
            self.len += 1;
            self.store([0; 3], &[tuple], true);
            return true;
        };
        if chunk.push(tuple) {
            self.len += 1;
            return true;
        }
        let at = chunk.position(tuple);
        if chunk.get(at) == Some(tuple) {
            return false;
        }
        self.len += 1;
        if at == ROWS_MAX {
            // Start a new chunk instead of splitting, so that ascending tuples leave the chunks full.
            let next = chunk.successor(tuple);
            self.chunks.insert(tuple, next);
        } else if !chunk.insert(at, tuple) {
            let mut tuples = chunk.to_vec();
            tuples.insert(at, tuple);
            self.store(bound, &tuples, true);
        }
        true
    }

    /// Removes a tuple, and returns whether it was in the set.
    pub(crate) fn remove(&mut self, tuple: Tuple) -> bool {
        self.remove_near(tuple, |found| found == tuple).is_some()
    }

    /// Like [`TupleSet::remove`], but faster if the tuple is the first.
    #[inline]
    pub(crate) fn remove_front(&mut self, tuple: Tuple) {
        match self.chunks.first_mut().filter(|chunk| chunk.len() > 1 && chunk.get(0) == Some(tuple)) {
            Some(chunk) => {
                chunk.remove(0);
                self.len -= 1;
            }
            None => _ = self.remove(tuple),
        }
    }

    /// Returns the lowest tuple that is not below `from`, and removes it if `wanted` accepts it.
    pub(crate) fn take_ceiling(&mut self, from: Tuple, wanted: impl Fn(Tuple) -> bool) -> Option<Tuple> {
        // If that fails, the tuple may be the first of the next chunk.
        self.remove_near(from, &wanted)
            .or_else(|| self.ceiling(from).inspect(|found| _ = wanted(*found) && self.remove(*found)))
    }

    /// Removes the lowest tuple that starts with `a` and `b`, if `wanted` accepts its third number. Returns that number
    /// in either case.
    pub(crate) fn take(&mut self, a: u64, b: u64, wanted: impl Fn(u64) -> bool) -> Option<u64> {
        let is_match = |[x, y, _]: Tuple| (x, y) == (a, b);
        self.take_ceiling([a, b, 0], |found| is_match(found) && wanted(found[2]))
            .filter(|found| is_match(*found))
            .map(|found| found[2])
    }

    /// Removes `old` and inserts `new`, and returns whether each changed the set. This is cheap if they are close.
    pub(crate) fn replace(&mut self, old: Tuple, new: Tuple) -> (bool, bool) {
        // The chunk that covers the higher tuple covers both, unless it starts between them.
        if let Some((_, chunk)) =
            self.chunks.last_where_mut(up_to(old.max(new))).filter(|(bound, _)| **bound <= old.min(new))
        {
            let (from, to) = (chunk.position(old), chunk.position(new));
            if chunk.get(from) == Some(old) && chunk.get(to) != Some(new) && chunk.replace(from, to, new) {
                return (true, true);
            }
        }
        (self.remove(old), self.insert(new))
    }

    /// Removes the lowest tuple from `from` on in the chunk that covers `from`, if `wanted` accepts it.
    fn remove_near(&mut self, from: Tuple, wanted: impl FnOnce(Tuple) -> bool) -> Option<Tuple> {
        let (&bound, chunk) = self.chunks.last_where_mut(up_to(from))?;
        let at = chunk.position(from);
        let found = chunk.get(at)?;
        wanted(found).then_some(())?;
        chunk.remove(at);
        let left = chunk.len();
        self.shrunk(bound, left + 1, left);
        Some(found)
    }

    /// Updates the set after the chunk at `bound` has gone from `before` to `left` tuples.
    #[inline]
    fn shrunk(&mut self, bound: Tuple, before: usize, left: usize) {
        self.len -= (before - left) as u64;
        if left == 0 {
            self.chunks.remove(&bound);
        } else if left <= ROWS_FEW && left.next_power_of_two() < before && self.chunks.len() > 1 {
            self.compact(bound);
        }
    }

    /// Removes the tuples up to `last`, with one step per chunk.
    pub(crate) fn remove_through(&mut self, last: Tuple) {
        let Some((&bound, chunk)) = self.chunks.last_where(up_to(last)) else { return };
        let (rest, cut) = (Vec::from_iter(chunk.iter_from(0).filter(|tuple| *tuple > last)), chunk.len());
        let before: usize = self.chunks.split_below(&bound).iter().map(|(_, chunk)| chunk.len()).sum();
        self.len -= (before + cut - rest.len()) as u64;
        match rest.is_empty() {
            true => _ = self.chunks.remove(&bound),
            false => self.store(bound, &rest, false),
        }
    }

    /// Inserts or removes a tuple, and returns whether that changed the set.
    pub(crate) fn set(&mut self, tuple: Tuple, present: bool) -> bool {
        if present { self.insert(tuple) } else { self.remove(tuple) }
    }

    /// The set of strictly ascending tuples.
    pub(crate) fn from_sorted(mut tuples: impl Iterator<Item = Tuple>) -> TupleSet {
        let (mut set, mut rows) = (TupleSet::default(), Vec::with_capacity(ROWS_MAX));
        loop {
            rows.clear();
            rows.extend(tuples.by_ref().take(ROWS_MAX));
            if rows.is_empty() {
                return set;
            }
            set.append(&rows);
        }
    }

    /// Returns a copy with the tuples that `keeps` accepts, and with those in `added`, which must not be among them.
    pub(crate) fn revised(&self, mut keeps: impl FnMut(&Tuple) -> bool, mut added: Vec<Tuple>) -> TupleSet {
        added.sort_unstable();
        let (mut set, mut added, mut rows) = (TupleSet::default(), added.into_iter().peekable(), Vec::new());
        for chunk in self.chunks.iter().filter_map(|(_, chunk)| chunk.filtered(&mut keeps)) {
            // Encoding is the expensive part, so only small chunks and those that gain tuples are encoded again.
            let gains = added.peek().is_some_and(|new| Some(*new) < chunk.get(chunk.len() - 1));
            if let Some(first) = chunk.get(0).filter(|_| chunk.len() >= ROWS_FEW && !gains) {
                set.append(&rows);
                rows.clear();
                set.len += chunk.len() as u64;
                set.chunks.insert(first, chunk);
                continue;
            }
            for tuple in chunk.iter_from(0) {
                rows.extend(core::iter::from_fn(|| added.next_if(|new| *new < tuple)));
                rows.push(tuple);
            }
            let full = rows.len() - rows.len() % ROWS_MAX;
            set.append(&rows[..full]);
            rows.drain(..full);
        }
        rows.extend(added);
        set.append(&rows);
        set
    }

    /// Adds ascending tuples that follow all others.
    fn append(&mut self, tuples: &[Tuple]) {
        self.len += tuples.len() as u64;
        tuples.chunks(ROWS_MAX).for_each(|rows| self.store(rows[0], rows, false));
    }

    /// The tuples that are in only one of the sets, and whether that is this one. Shared chunks cost nothing.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a Self>,
    ) -> impl Iterator<Item = (Tuple, bool)> + Send + 'a {
        let side = move |is_new: bool| {
            let pairs = self.chunks.diff(old.map(|old| &old.chunks));
            let changed = pairs
                .filter(|(old, new)| !old.zip(*new).is_some_and(|(old, new)| old.1.is_shared_with(&new.1)));
            let chunks = changed.filter_map(move |(old, new)| if is_new { new } else { old });
            chunks.flat_map(|(_, chunk)| chunk.iter_from(0)).map(|tuple| (tuple, ()))
        };
        differences(side(false), side(true)).map(|(tuple, new)| (tuple, new.is_some()))
    }

    pub(crate) fn into_debris(self) -> TupleDebris {
        self.chunks.into_debris()
    }

    /// Replaces the chunk at `bound` by as many chunks as `tuples` needs. There must be at least one tuple.
    fn store(&mut self, bound: Tuple, tuples: &[Tuple], spare: bool) {
        match Chunk::of(tuples, spare) {
            Some(chunk) => _ = self.chunks.insert(bound, chunk),
            None => {
                let (left, right) = tuples.split_at(tuples.len() / 2);
                self.store(bound, left, spare);
                self.store(right[0], right, spare);
            }
        }
    }

    /// Merges the small chunk at `bound` with a neighbor, if both fit into one.
    fn compact(&mut self, bound: Tuple) {
        // The first chunk of a queue will soon be empty anyway.
        let Some(before) = self.chunks.before(&bound) else { return };
        let own = self.chunks.get_pair(&bound).map(|(bound, chunk)| (bound, chunk));
        let neighbors = [Some(before).zip(own), own.zip(self.chunks.after(&bound))];
        let merged =
            neighbors.into_iter().flatten().find_map(|((left_bound, left), (right_bound, right))| {
                let fits = left.len() + right.len() <= MERGED_MAX;
                let tuples = fits.then(|| Vec::from_iter(left.iter_from(0).chain(right.iter_from(0))))?;
                Some((*left_bound, *right_bound, Chunk::of(&tuples, true)?))
            });
        if let Some((left_bound, right_bound, chunk)) = merged {
            self.chunks.remove(&right_bound);
            self.chunks.insert(left_bound, chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    /// Tuples that are close together, and so fill chunks, and some that are too far apart to share one.
    fn any_tuple() -> impl Strategy<Value = Tuple> {
        let extreme = prop::sample::select(&[0, 1, 2, 300, 1 << 40, u64::MAX][..]);
        prop_oneof![12 => prop::array::uniform3(3..11u64), 1 => prop::array::uniform3(extreme)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn it_agrees_with_a_btree_set(steps in prop::collection::vec((0..100, any_tuple(), any_tuple()), 1500)) {
            let (mut set, mut model) = (TupleSet::default(), BTreeSet::new());
            for (step, (kind, one, other)) in steps.into_iter().enumerate() {
                let (old, old_model) = (set.clone(), model.clone());
                // The set first grows, and then shrinks.
                let inserts = if step < 700 { 90 } else { 20 };
                let near = model.range(one..).next().copied().unwrap_or(one);
                match kind {
                    0 => set = TupleSet::from_sorted(model.iter().copied()),
                    1 => prop_assert_eq!(set.remove(one), model.remove(&one)),
                    2 => {
                        set = set.revised(|tuple| ![near, other].contains(tuple), alloc::vec![other]);
                        model.remove(&near);
                        model.insert(other);
                    }
                    3 if step % 8 == 0 => {
                        set.remove_through(one.min(other));
                        model.retain(|tuple| *tuple > one.min(other));
                    }
                    3..7 => {
                        let new = [near[0], other[1], other[2]];
                        prop_assert_eq!(set.replace(near, new), (model.remove(&near), model.insert(new)));
                    }
                    7..9 => {
                        let found = model.range([one[0], one[1], 0]..=[one[0], one[1], u64::MAX]).next().copied();
                        prop_assert_eq!(set.take(one[0], one[1], |c| c % 2 == 1), found.map(|tuple| tuple[2]));
                        model.retain(|tuple| Some(*tuple) != found || tuple[2] % 2 == 0);
                    }
                    9..11 => {
                        let run = (0..other[0] % 11 * 20).map(|n| [one[0], one[1] % 11 + n / 30, n % 30 * (other[1] % 3 + 1)]);
                        let run = BTreeSet::from_iter(run.chain([other]));
                        set.insert_sorted(&Vec::from_iter(run.iter().copied()));
                        model.extend(run);
                    }
                    11..14 => {
                        let some = model.range(one..).step_by(other[0] as usize % 3 + 1).take(other[1] as usize % 11 * 20);
                        let run = BTreeSet::from_iter(some.copied().chain([one, other]));
                        set.remove_sorted(&Vec::from_iter(run.iter().copied()));
                        model.retain(|tuple| !run.contains(tuple));
                    }
                    14 => {
                        let tuple = model.first().copied().filter(|_| step % 2 == 0).unwrap_or(near);
                        set.remove_front(tuple);
                        model.remove(&tuple);
                    }
                    kind if kind < inserts => prop_assert_eq!(set.insert(one), model.insert(one)),
                    _ => prop_assert_eq!(set.remove(near), model.remove(&near)),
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
