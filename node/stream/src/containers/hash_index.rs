//! A persistent index from hashes to numbers. Several numbers may have the same hash.
//!
//! Each range of hashes has its own small table with linear probing, so a change copies or rebuilds only that table.

use super::{CowMap, Debris, unshared};
use alloc::{boxed::Box, vec, vec::Vec};
use siphasher::sip::SipHasher13;
use triomphe::Arc;

/// A table with more rows is split instead of enlarged.
const ROWS_MAX: usize = if cfg!(test) { 16 } else { 256 };

/// The type of an index's numbers.
pub(crate) trait Number: Copy + Default + PartialEq {}

impl Number for u16 {}
impl Number for u64 {}

/// A hash and a number, without padding. The number 0 marks a free slot.
#[derive(Clone, Copy, Default, PartialEq)]
#[repr(Rust, packed(2))]
struct Row<N: Number> {
    hash: u32,
    number: N,
}

impl<N: Number> Row<N> {
    fn is_used(&self) -> bool {
        N::default() != { self.number }
    }
}

/// At least one slot is always free.
#[derive(Clone)]
pub(crate) struct Table<N: Number> {
    len: usize,
    slots: Box<[Row<N>]>,
}

impl<N: Number> Table<N> {
    fn of(rows: &[Row<N>]) -> Self {
        let mut table = Table { len: 0, slots: vec![Row::default(); rows.len() * 7 / 4 + 8].into() };
        rows.iter().for_each(|row| table.insert(*row));
        table
    }

    fn rows(&self) -> impl Iterator<Item = Row<N>> {
        self.slots.iter().copied().filter(Row::is_used)
    }

    /// The slot at which the search for `hash` starts. A table's hashes share their high bits, so it uses the low ones.
    fn home(&self, hash: u32) -> usize {
        ((u64::from(hash.swap_bytes()) * self.slots.len() as u64) >> 32) as usize
    }

    fn next(&self, at: usize) -> usize {
        if at + 1 == self.slots.len() { 0 } else { at + 1 }
    }

    /// The first slot from the home of `hash` on that is free, or whose row `is_wanted` accepts.
    #[inline]
    fn probe(&self, hash: u32, is_wanted: impl Fn(Row<N>) -> bool) -> usize {
        let mut at = self.home(hash);
        while self.slots[at].is_used() && !is_wanted(self.slots[at]) {
            at = self.next(at);
        }
        at
    }

    fn insert(&mut self, row: Row<N>) {
        let at = self.probe(row.hash, |_| false);
        self.slots[at] = row;
        self.len += 1;
    }

    fn remove(&mut self, row: Row<N>) {
        let mut gap = self.probe(row.hash, |other| other == row);
        if !self.slots[gap].is_used() {
            return;
        }
        // Move back the later rows that a search could not reach across the gap.
        let mut at = self.next(gap);
        while self.slots[at].is_used() {
            if at.wrapping_sub(self.home(self.slots[at].hash)) >= at.wrapping_sub(gap) {
                (self.slots[gap], gap) = (self.slots[at], at);
            }
            at = self.next(at);
        }
        self.slots[gap] = Row::default();
        self.len -= 1;
    }
}

/// Tables by a lower bound of their hashes.
#[derive(Clone, Default)]
pub(crate) struct HashIndex<N: Number = u64>(CowMap<u32, Arc<Table<N>>>);

/// A removed [`HashIndex`] that is being freed incrementally.
pub(crate) type HashDebris<N = u64> = Debris<u32, Arc<Table<N>>>;

impl HashIndex {
    /// The hash by which `bytes` are found. Flow control stores it, so it must never change.
    pub(crate) fn hash(bytes: &[u8]) -> u32 {
        SipHasher13::new().hash(bytes) as u32
    }
}

impl<N: Number> HashIndex<N> {
    /// Returns a number with `hash` that `is_wanted` accepts.
    #[inline]
    pub(crate) fn find(&self, hash: u32, is_wanted: impl Fn(N) -> bool) -> Option<N> {
        let (_, table) = self.0.floor(&hash)?;
        let row = table.slots[table.probe(hash, |row| row.hash == hash && is_wanted(row.number))];
        row.is_used().then_some(row.number)
    }

    /// Adds a number, which must not be 0.
    pub(crate) fn insert(&mut self, hash: u32, number: N) {
        let row = Row { hash, number };
        let Some((&bound, table)) = self.0.floor_mut(&hash) else { return self.store(0, &[row]) };
        if table.len < table.slots.len() * 3 / 4 {
            return unshared(table).insert(row);
        }
        let mut rows = Vec::with_capacity(table.len + 1);
        rows.extend(table.rows().chain([row]));
        if rows.len() > ROWS_MAX {
            rows.sort_unstable_by_key(|row| row.hash);
            let median = rows[rows.len() / 2].hash;
            if let low @ 1.. = rows.partition_point(|row| row.hash < median) {
                self.store(median, &rows[low..]);
                rows.truncate(low);
            }
        }
        self.store(bound, &rows);
    }

    pub(crate) fn remove(&mut self, hash: u32, number: N) {
        let Some((&bound, table)) = self.0.floor_mut(&hash) else { return };
        unshared(table).remove(Row { hash, number });
        if table.len == 0 {
            self.0.remove(&bound);
        } else if table.len < table.slots.len() / 8 {
            *table = Arc::new(Table::of(&Vec::from_iter(table.rows())));
        }
    }

    /// Returns a copy with the numbers that `keeps` accepts.
    pub(crate) fn filtered(&self, keeps: impl Fn(N) -> bool) -> Self {
        let mut rows = Vec::new();
        HashIndex(CowMap::from_sorted(self.0.iter().filter_map(|(bound, table)| {
            // Copying every slot is faster than an unpredictable branch for each.
            rows.resize(table.slots.len(), Row::default());
            let mut len = 0;
            for row in &table.slots {
                rows[len] = *row;
                len += usize::from(row.is_used() & keeps(row.number));
            }
            (len > 0).then(|| (*bound, Arc::new(Table::of(&rows[..len]))))
        })))
    }

    pub(crate) fn into_debris(self) -> HashDebris<N> {
        self.0.into_debris()
    }

    fn store(&mut self, bound: u32, rows: &[Row<N>]) {
        self.0.insert(bound, Arc::new(Table::of(rows)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn it_finds_exactly_its_numbers_even_if_hashes_collide(
            hashes in prop::collection::vec(prop_oneof![4 => any::<u32>(), 1 => Just(255), 1 => Just(u32::MAX)], 150),
            steps in prop::collection::vec((0..100, 1..150u64), 900),
        ) {
            let (mut index, mut model) = (HashIndex::<u64>::default(), BTreeSet::new());
            let found = |index: &HashIndex| {
                BTreeSet::from_iter((1..150).filter_map(|n| index.find(hashes[n as usize], |other| other == n)))
            };
            for (step, (kind, number)) in steps.into_iter().enumerate() {
                let (old, old_model, hash) = (index.clone(), model.clone(), hashes[number as usize]);
                if kind == 0 {
                    index = index.filtered(|other| other % number != 1);
                    model.retain(|other| other % number != 1);
                } else if kind > if step < 400 { 90 } else { 5 } {
                    index.remove(hash, number);
                    model.remove(&number);
                } else if model.insert(number) {
                    index.insert(hash, number);
                }
                prop_assert_eq!((found(&old), &found(&index)), (old_model, &model));
            }
        }
    }
}
