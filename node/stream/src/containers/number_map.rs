//! A persistent map whose keys are mostly consecutive numbers.
//!
//! Values are stored in pages of consecutive numbers. Only the small directory of pages is searched, so a lookup touches
//! no other value than its own. With large values, that takes far fewer cache misses than a [`CowMap`].

use super::{CowMap, Debris, Pair, Start, unshared};
use alloc::{collections::VecDeque, vec::Vec};
use triomphe::Arc;

const PAGE_NUMBERS: u64 = u32::BITS as u64;

/// The values of up to [`PAGE_NUMBERS`] consecutive numbers. A page in a map is never empty.
#[derive(Clone)]
struct Page<V> {
    /// One bit for each number that has a value.
    present: u32,
    values: Arc<VecDeque<V>>,
}

impl<V> Page<V> {
    /// The position of the value of `number`, or the position at which it would be inserted.
    fn position(&self, number: u64) -> Result<usize, usize> {
        let at = (self.present & (bit(number) - 1)).count_ones() as usize;
        if self.present & bit(number) != 0 { Ok(at) } else { Err(at) }
    }

    fn get(&self, number: u64) -> Option<&V> {
        self.values.get(self.position(number).ok()?)
    }

    fn iter(&self, page: u64) -> impl Iterator<Item = (u64, &V)> {
        numbers(page, self.present).zip(self.values.iter())
    }
}

fn bit(number: u64) -> u32 {
    1 << (number % PAGE_NUMBERS)
}

/// The numbers of `page` whose bits are set, in ascending order.
fn numbers(page: u64, mut bits: u32) -> impl Iterator<Item = u64> {
    core::iter::from_fn(move || {
        let lowest = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(page * PAGE_NUMBERS + u64::from(lowest))
    })
}

/// Ordered map from numbers to values, with O(1) clone.
#[derive(Clone)]
pub(crate) struct NumberMap<V> {
    pages: CowMap<u64, Page<V>>,
    len: usize,
}

/// What [`NumberMap::revised`] does with one value.
pub(crate) enum Revision<V> {
    Keep,
    Replace(V),
    Remove,
}

impl<V> Default for NumberMap<V> {
    fn default() -> Self {
        NumberMap { pages: CowMap::EMPTY, len: 0 }
    }
}

impl<V: Clone> NumberMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, number: u64) -> Option<&V> {
        self.pages.get(&(number / PAGE_NUMBERS))?.get(number)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut V> {
        let page = self.pages.get_mut(&(number / PAGE_NUMBERS))?;
        let at = page.position(number).ok()?;
        unshared(&mut page.values).get_mut(at)
    }

    /// The highest number that has a value.
    pub(crate) fn last(&self) -> Option<u64> {
        self.pages.last().map(|(at, page)| at * PAGE_NUMBERS + u64::from(page.present.ilog2()))
    }

    /// Adds or replaces a value.
    pub(crate) fn insert(&mut self, number: u64, value: V) {
        let Some(page) = self.pages.get_mut(&(number / PAGE_NUMBERS)) else {
            // If the previous page is dense, this one will probably fill up too. Sparse pages must not waste memory.
            let previous = self.pages.before(&(number / PAGE_NUMBERS));
            let is_dense = previous.is_some_and(|(_, page)| page.values.len() as u64 > PAGE_NUMBERS * 3 / 4);
            let mut values = VecDeque::with_capacity(if is_dense { PAGE_NUMBERS as usize } else { 1 });
            values.push_back(value);
            let page = Page { present: bit(number), values: Arc::new(values) };
            self.pages.insert(number / PAGE_NUMBERS, page);
            self.len += 1;
            return;
        };
        let (position, values) = (page.position(number), unshared(&mut page.values));
        match position {
            Ok(at) => values[at] = value,
            Err(at) => {
                values.insert(at, value);
                page.present |= bit(number);
                self.len += 1;
            }
        }
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<V> {
        let page = self.pages.get_mut(&(number / PAGE_NUMBERS))?;
        let (at, values) = (page.position(number).ok()?, unshared(&mut page.values));
        let value = values.remove(at)?;
        page.present &= !bit(number);
        self.len -= 1;
        if values.is_empty() {
            self.pages.remove(&(number / PAGE_NUMBERS));
        } else if values.len() <= values.capacity() / 4 {
            values.shrink_to_fit();
        }
        Some(value)
    }

    /// Iterates in ascending order, starting at the number `from`.
    pub(crate) fn iter_from(&self, from: u64) -> impl Iterator<Item = (u64, &V)> {
        let pages = self.pages.iter_from(Start::At(&(from / PAGE_NUMBERS)));
        pages.flat_map(|(at, page)| page.iter(*at)).skip_while(move |(number, _)| *number < from)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &V)> {
        self.iter_from(0)
    }

    /// Returns a copy in which `revise` has decided about each value, in ascending order. The copy shares the pages in
    /// which all values are kept.
    pub(crate) fn revised(&self, mut revise: impl FnMut(u64, &V) -> Revision<V>) -> NumberMap<V> {
        let (mut len, mut replaced) = (0, Vec::new());
        let pages = CowMap::from_sorted(self.pages.iter().filter_map(|(at, page)| {
            let mut present = page.present;
            for (number, value) in page.iter(*at) {
                match revise(number, value) {
                    Revision::Keep => {}
                    Revision::Replace(value) => replaced.push((number, value)),
                    Revision::Remove => present &= !bit(number),
                }
            }
            let kept = present.count_ones() as usize;
            len += kept;
            if kept == 0 || present == page.present && replaced.is_empty() {
                return (kept > 0).then(|| (*at, page.clone()));
            }
            let (mut replaced, mut values) = (replaced.drain(..).peekable(), Vec::with_capacity(kept));
            for (number, value) in page.iter(*at).filter(|(number, _)| present & bit(*number) != 0) {
                let new = replaced.next_if(|(other, _)| *other == number);
                values.push(new.map_or_else(|| value.clone(), |(_, new)| new));
            }
            Some((*at, Page { present, values: Arc::new(values.into()) }))
        }));
        NumberMap { pages, len }
    }

    /// The values of both maps in order, without the pages that they share. Values may still be equal.
    pub(crate) fn diff<'a>(&'a self, old: Option<&'a Self>) -> impl Iterator<Item = (u64, Pair<&'a V>)> {
        self.pages.diff(old.map(|old| &old.pages)).flat_map(|(old, new)| {
            let at = old.or(new).map_or(0, |(at, _)| *at);
            let [old, new] = [old, new].map(|pair| pair.map(|(_, page)| page));
            let is_shared = old.zip(new).is_some_and(|(old, new)| Arc::ptr_eq(&old.values, &new.values));
            let present = [old, new].into_iter().flatten().fold(0, |bits, page| bits | page.present);
            numbers(at, if is_shared { 0 } else { present }).map(move |number| {
                (number, (old.and_then(|page| page.get(number)), new.and_then(|page| page.get(number))))
            })
        })
    }

    pub(crate) fn into_debris(self) -> NumberDebris<V> {
        NumberDebris(self.pages.into_debris())
    }
}

/// A removed [`NumberMap`] that is being freed incrementally.
pub(crate) struct NumberDebris<V>(Debris<u64, Page<V>>);

impl<V> NumberDebris<V> {
    /// As [`Debris::drop_slice`]. The budget counts values.
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        let mut pages = budget.div_ceil(PAGE_NUMBERS as usize);
        let remains = self.0.drop_slice(&mut pages, drop);
        *budget = (*budget).min(pages.saturating_mul(PAGE_NUMBERS as usize));
        remains
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    #[test]
    fn sparse_numbers_reserve_no_room_for_their_neighbors() {
        let mut map = NumberMap::default();
        (0..1000).for_each(|at| map.insert(at * PAGE_NUMBERS, at));
        assert_eq!(map.pages.iter().map(|(_, page)| page.values.capacity()).sum::<usize>(), 1000);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_agrees_with_a_btree_map(steps in prop::collection::vec((0..100, 0..300u64, 0..9u64), 0..400)) {
            let (mut map, mut model) = (NumberMap::default(), BTreeMap::new());
            for (kind, number, value) in steps {
                let (old, old_model) = (map.clone(), model.clone());
                match kind {
                    0..3 => {
                        map = map.revised(|other, _| match other {
                            _ if other < number / 2 => Revision::Remove,
                            _ if other < number => Revision::Replace(value),
                            _ => Revision::Keep,
                        });
                        model.retain(|other, _| *other >= number / 2);
                        model.range_mut(..number).for_each(|(_, old)| *old = value);
                    }
                    3..60 => _ = (map.insert(number, value), model.insert(number, value)),
                    60..70 => prop_assert_eq!(map.get_mut(number).map(|old| *old += 1), model.get_mut(&number).map(|old| *old += 1)),
                    _ => prop_assert_eq!(map.remove(number), model.remove(&number)),
                }
                prop_assert_eq!((map.len(), map.last()), (model.len(), model.keys().last().copied()));
                prop_assert!(map.iter_from(number).eq(model.range(number..).map(|(number, value)| (*number, value))));
                let both = (0..300).map(|number| (number, (old_model.get(&number), model.get(&number))));
                let differs = |(_, (old, new)): &(u64, Pair<&u64>)| old != new;
                prop_assert!(map.diff(Some(&old)).filter(differs).eq(both.filter(differs)));
            }
        }
    }
}
