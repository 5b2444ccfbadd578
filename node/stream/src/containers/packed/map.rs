//! An ordered map from strings to strings, packed.

use super::run::Pairs;
use super::{Filling, Run, Runs, merge};
use crate::base::varint;
use crate::containers::cow_map::IterBack;
use crate::containers::{CowMap, Iter, Start, differences};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::ops::Range;

/// A run that grows beyond this is split, unless it holds only one pair. With the two reference counts of its
/// allocation, that is 2 KiB, which bounds what a lookup scans and what a change copies.
const RUN_BYTES: usize = if cfg!(test) { 64 } else { 2032 };

/// Pairs of strings, sorted by their unique keys.
///
/// Invariants: keys increase within a run and from run to run. A run's bound is at most its first key, and above the
/// last key of the previous run. The first bound is empty. There is a map of runs exactly when there are at least
/// two.
#[derive(Clone, Default)]
pub(crate) struct PackedMap {
    form: Form,
    len: u64,
    bytes: u64,
    /// A counter of changes. It is only compared with its value before a command, so snapshots do not store it.
    pub(crate) edits: u64,
}

#[derive(Clone)]
enum Form {
    One(Run),
    Many(CowMap<Box<[u8]>, Run>),
}

impl Default for Form {
    fn default() -> Form {
        Form::One(Run::default())
    }
}

/// The byte range of a key's pair in a run. For a missing key, it is an empty range at the position for an insert.
struct Place {
    pair: Range<usize>,
    value: Range<usize>,
    found: bool,
}

/// Skips pairs at the start of `pairs` whose keys are below `key`. It compares only the first eight bytes, as one
/// number, and handles only lengths of one byte, so it may stop early.
fn skip_lower<'a>(mut pairs: &'a [u8], key: &[u8]) -> &'a [u8] {
    let wanted = u64::from_be_bytes(core::array::from_fn(|at| key.get(at).copied().unwrap_or(0)));
    while let [key_len @ ..0x80, rest @ ..] = pairs
        && let Some(start) = rest.first_chunk()
        && let Some([value_len @ ..0x80, rest @ ..]) = rest.get(usize::from(*key_len)..)
        && let Some(rest) = rest.get(usize::from(*value_len)..)
    {
        let beyond_key = u64::MAX.unbounded_shr(8 * u32::from(*key_len));
        if u64::from_be_bytes(*start) & !beyond_key >= wanted {
            break;
        }
        pairs = rest;
    }
    pairs
}

fn place(run: &Run, key: &[u8]) -> Place {
    let mut pairs = Pairs { rest: skip_lower(run.bytes(), key) };
    loop {
        let start = run.bytes().len() - pairs.rest.len();
        let nothing = Place { pair: start..start, value: start..start, found: false };
        match pairs.next() {
            Some((here, _)) if here < key => {}
            Some((here, value)) if here == key => {
                let end = run.bytes().len() - pairs.rest.len();
                return Place { pair: start..end, value: end - value.len()..end, found: true };
            }
            _ => return nothing,
        }
    }
}

/// The shortest bound for a run that starts with `first` and follows a run that ends with `last`.
fn bound_between(last: &[u8], first: &[u8]) -> Box<[u8]> {
    let common = last.iter().zip(first).take_while(|(last, first)| last == first).count();
    first[..(common + 1).min(first.len())].into()
}

impl PackedMap {
    /// The number of pairs.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The packed size of all pairs.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// An estimate of the map's memory.
    pub(crate) fn memory_bytes(&self) -> u64 {
        // Inserts at random positions split full runs in half, so a typical run is about two thirds full.
        Filling { most: RUN_BYTES as u64, run_bytes: 1390, overhead: 90 }.memory_of(self.len, self.bytes)
    }

    fn find(&self, key: &[u8]) -> Option<(&Run, Place)> {
        let run = match &self.form {
            Form::One(run) => run,
            Form::Many(runs) => runs.floor(key)?.1,
        };
        let place = place(run, key);
        place.found.then_some((run, place))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).map(|(run, place)| &run.bytes()[place.value])
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Inserts or replaces a pair, and returns whether the key is new.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.put(key, value, true)
    }

    /// Inserts a pair unless its key exists, and returns whether it did.
    pub(crate) fn insert_new(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.put(key, value, false)
    }

    fn put(&mut self, key: &[u8], value: &[u8], replaces: bool) -> bool {
        let mut pair = Vec::with_capacity(varint::str_len(key) + varint::str_len(value));
        varint::put_str(&mut pair, key);
        varint::put_str(&mut pair, value);
        let run = match &mut self.form {
            Form::One(run) => run,
            Form::Many(runs) => {
                let Some((_, run)) = runs.floor_mut(key) else { return false };
                run
            }
        };
        let at = place(run, key);
        if at.found && !replaces {
            return false;
        }
        self.edits += 1;
        let at_end = at.pair.end == run.bytes().len();
        self.bytes = self.bytes + pair.len() as u64 - at.pair.len() as u64;
        run.splice(at.pair.clone(), &pair);
        if !at.found {
            run.count += 1;
            self.len += 1;
        }
        if run.bytes().len() > RUN_BYTES && run.count > 1 {
            // A map that only grows at its end should keep its runs full.
            let cut =
                if at_end && !at.found { run.bytes().len() - pair.len() } else { run.bytes().len() / 2 };
            let right = run.cut_off(cut, 2);
            let bound = bound_between(run.last_key(), right.first_key());
            self.add_run(bound, right);
        }
        !at.found
    }

    fn add_run(&mut self, bound: Box<[u8]>, run: Run) {
        if let Form::One(first) = &mut self.form {
            let mut runs = CowMap::new();
            runs.insert(Box::default(), core::mem::take(first));
            self.form = Form::Many(runs);
        }
        if let Form::Many(runs) = &mut self.form {
            runs.insert(bound, run);
        }
    }

    /// Removes a pair, and returns whether it existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        self.remove_if(key, |_| true)
    }

    /// Removes a pair if `goes` accepts its value, and returns whether it did.
    pub(crate) fn remove_if(&mut self, key: &[u8], goes: fn(&[u8]) -> bool) -> bool {
        // A miss must not copy the run.
        let found = self.find(key).filter(|(run, at)| goes(&run.bytes()[at.value.clone()]));
        let Some((_, at)) = found else { return false };
        let (bound, run) = match &mut self.form {
            Form::One(run) => (None, run),
            Form::Many(runs) => {
                let Some((bound, run)) = runs.floor_mut(key) else { return false };
                (Some(bound), run)
            }
        };
        self.edits += 1;
        self.len -= 1;
        self.bytes -= at.pair.len() as u64;
        run.splice(at.pair, &[]);
        run.count -= 1;
        if run.bytes().len() < RUN_BYTES / 4
            && let Some(bound) = bound.cloned()
            && let Form::Many(runs) = &mut self.form
        {
            merge(runs, &bound, RUN_BYTES);
            if runs.len() == 1 {
                let run = runs.first().map(|(_, run)| run.clone()).unwrap_or_default();
                self.form = Form::One(run);
            }
        }
        true
    }

    pub(crate) fn iter(&self) -> PackedIter<'_> {
        self.iter_from(Start::Edge)
    }

    /// Iterates in ascending order, starting at `from`.
    pub(crate) fn iter_from(&self, from: Start<'_, [u8]>) -> PackedIter<'_> {
        let mut iter = match &self.form {
            Form::One(run) => PackedIter { runs: None, here: run.pairs() },
            Form::Many(runs) => {
                let bound = match from {
                    Start::Edge => None,
                    Start::At(key) | Start::Beyond(key) => runs.floor(key).map(|(bound, _)| bound),
                };
                let runs = runs.iter_from(bound.map_or(Start::Edge, Start::At));
                PackedIter { runs: Some(runs), here: Pairs::default() }
            }
        };
        if let Start::At(key) | Start::Beyond(key) = from {
            let beyond = matches!(from, Start::Beyond(_));
            loop {
                let before = iter.clone_here();
                match iter.next() {
                    Some((here, _)) if here < key || (beyond && here == key) => {}
                    Some(_) => {
                        iter.here = before;
                        break;
                    }
                    None => break,
                }
            }
        }
        iter
    }

    /// Iterates in descending order, starting at `from`.
    pub(crate) fn iter_back_from(&self, from: Start<'_, [u8]>) -> PackedIterBack<'_> {
        let (run, runs) = match &self.form {
            Form::One(run) => (Some(run), None),
            Form::Many(runs) => {
                let mut runs = runs.iter_back_from(match from {
                    Start::Edge => Start::Edge,
                    Start::At(key) | Start::Beyond(key) => Start::At(key),
                });
                (runs.next().map(|(_, run)| run), Some(runs))
            }
        };
        let rest = run.map_or(&[][..], |run| match from {
            Start::Edge => run.bytes(),
            Start::At(key) => &run.bytes()[..place(run, key).pair.end],
            Start::Beyond(key) => &run.bytes()[..place(run, key).pair.start],
        });
        PackedIterBack { runs, here: Pairs { rest }.collect() }
    }

    /// Iterates over the pairs, starting at `index`. Finding it takes one step per run between it and the nearer end.
    pub(crate) fn iter_from_index(&self, index: u64) -> PackedIter<'_> {
        if index > self.len / 2 && index < self.len {
            let first = self.iter_back_from_index(self.len - 1 - index).next();
            return self.iter_from(first.map_or(Start::Edge, |(key, _)| Start::At(key)));
        }
        let mut left = index;
        let Form::Many(runs) = &self.form else {
            let mut iter = self.iter();
            (0..index.min(self.len)).for_each(|_| {
                iter.next();
            });
            return iter;
        };
        let mut runs = runs.iter();
        let here = loop {
            match runs.next() {
                Some((_, run)) if u64::from(run.count) <= left => left -= u64::from(run.count),
                Some((_, run)) => break run.pairs(),
                None => break Pairs::default(),
            }
        };
        let mut iter = PackedIter { runs: Some(runs), here };
        (0..left).for_each(|_| {
            iter.next();
        });
        iter
    }

    /// The pairs from the `index`th before the end on, downwards. Costs as much as [`PackedMap::iter_from_index`].
    pub(crate) fn iter_back_from_index(&self, index: u64) -> PackedIterBack<'_> {
        if index > self.len / 2 && index < self.len {
            let first = self.iter_from_index(self.len - 1 - index).next();
            return self.iter_back_from(first.map_or(Start::Edge, |(key, _)| Start::At(key)));
        }
        let mut left = index;
        let mut runs = match &self.form {
            Form::One(run) => {
                let count = u64::from(run.count).saturating_sub(index);
                return PackedIterBack { runs: None, here: run.pairs().take(count as usize).collect() };
            }
            Form::Many(runs) => runs.iter_back_from(Start::<[u8]>::Edge),
        };
        let here = loop {
            match runs.next() {
                Some((_, run)) if u64::from(run.count) <= left => left -= u64::from(run.count),
                Some((_, run)) => break run.pairs().take(run.count as usize - left as usize).collect(),
                None => break Vec::new(),
            }
        };
        PackedIterBack { runs: Some(runs), here }
    }

    /// Returns the pairs at the given indexes, which must not decrease. Takes one step per run up to the last of
    /// them.
    pub(crate) fn at<'a>(
        &'a self,
        places: impl IntoIterator<Item = u64, IntoIter: 'a>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + 'a {
        let (one, many) = match &self.form {
            Form::One(run) => (Some(run), None),
            Form::Many(runs) => (None, Some(runs.iter().map(|(_, run)| run))),
        };
        let mut runs = one.into_iter().chain(many.into_iter().flatten());
        // The index of the next pair, and the index after the end of its run.
        let (mut next, mut end) = (0, 0);
        let (mut here, mut pair) = (Pairs::default(), None);
        places.into_iter().map_while(move |place| {
            while place >= end {
                let run = runs.next()?;
                (here, next, end) = (run.pairs(), end, end + u64::from(run.count));
            }
            while next <= place {
                pair = here.next();
                next += 1;
            }
            pair
        })
    }

    /// The number of keys below `key`. Takes one step per run between it and the nearer end.
    pub(crate) fn rank(&self, key: &[u8]) -> u64 {
        let within = |run: &Run| run.pairs().take_while(|(here, _)| *here < key).count() as u64;
        let runs = match &self.form {
            Form::One(run) => return within(run),
            Form::Many(runs) => runs,
        };
        let Some((bound, run)) = runs.floor(key) else { return 0 };
        // Walk from both ends in lockstep, until one side reaches the key's run.
        let (mut up, mut down) = (runs.iter(), runs.iter_back_from(Start::<[u8]>::Edge));
        let (mut below, mut above) = (0, 0);
        loop {
            match up.next() {
                Some((here, run)) if here < bound => below += u64::from(run.count),
                _ => return below + within(run),
            }
            match down.next() {
                Some((here, run)) if here > bound => above += u64::from(run.count),
                _ => return self.len - above - u64::from(run.count) + within(run),
            }
        }
    }

    /// Keeps only the pairs that `is_wanted` accepts, in one pass. This is cheaper than removing many pairs one by
    /// one.
    pub(crate) fn retain(&mut self, mut is_wanted: impl FnMut(&[u8], &[u8]) -> bool) {
        let mut kept = PackedMap { edits: self.edits + 1, ..PackedMap::default() };
        let (mut bytes, mut count) = (Vec::with_capacity(RUN_BYTES), 0);
        let mut last: Option<&[u8]> = None;
        let mut bound = Box::default();
        let mut wanted = self.iter().filter(|(key, value)| is_wanted(key, value)).peekable();
        while let Some((key, value)) = wanted.next() {
            if count == 0
                && let Some(last) = last
            {
                bound = bound_between(last, key);
            }
            varint::put_str(&mut bytes, key);
            varint::put_str(&mut bytes, value);
            count += 1;
            last = Some(key);
            let next = wanted.peek().map(|(key, value)| varint::str_len(key) + varint::str_len(value));
            if next.is_none_or(|next| bytes.len() + next > RUN_BYTES * 3 / 4) {
                kept.append(core::mem::take(&mut bound), Run::new(count, &bytes));
                bytes.clear();
                count = 0;
            }
        }
        *self = kept;
    }

    /// Appends a run. The first run always gets an empty bound, regardless of `bound`.
    fn append(&mut self, bound: Box<[u8]>, run: Run) {
        self.len += u64::from(run.count);
        self.bytes += run.bytes().len() as u64;
        match &mut self.form {
            Form::One(one) if one.count == 0 => *one = run,
            _ => self.add_run(bound, run),
        }
    }

    /// Creates a map that consists of one run.
    pub(crate) fn of_run(run: Run) -> Self {
        Self { len: run.count.into(), bytes: run.bytes().len() as u64, form: Form::One(run), edits: 0 }
    }

    /// Returns the map's run, if it has only one.
    pub(crate) fn only_run(&mut self) -> Option<&mut Run> {
        match &mut self.form {
            Form::One(run) => Some(run),
            Form::Many(_) => None,
        }
    }

    /// The keys whose values differ from those in `old`, each with its new value, if any.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a PackedMap>,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Send {
        let before = old.into_iter().flat_map(|old| old.unshared_pairs(Some(self)));
        differences(before, self.unshared_pairs(old))
    }

    /// The pairs of the runs that `other` does not have.
    fn unshared_pairs<'a>(
        &'a self,
        other: Option<&'a PackedMap>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let many = |map: &'a PackedMap| if let Form::Many(runs) = &map.form { Some(runs) } else { None };
        let one = if let Form::One(run) = &self.form { Some(run) } else { None };
        let runs = many(self).into_iter().flat_map(move |runs| runs.diff(other.and_then(many)));
        let unshared = runs.filter_map(|(other, own)| {
            own.map(|(_, run)| run).filter(|run| other.is_none_or(|(_, other)| !other.is_shared_with(run)))
        });
        one.into_iter().chain(unshared).flat_map(Run::pairs)
    }

    /// Returns the run after the one with the bound `after`, and its own bound.
    pub(crate) fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        match (&self.form, after) {
            (Form::One(run), None) => (run.count > 0).then(|| (Bytes::new(), run.clone())),
            (Form::One(_), Some(_)) => None,
            (Form::Many(runs), after) => {
                let start = after.map_or(Start::<[u8]>::Edge, Start::Beyond);
                runs.iter_from(start).next().map(|(bound, run)| (Bytes::copy_from_slice(bound), run.clone()))
            }
        }
    }

    /// Appends the next run of a snapshot. Returns false if it is invalid or out of order.
    pub(crate) fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        let last = self.iter_back_from(Start::Edge).next().map(|(key, _)| Bytes::copy_from_slice(key));
        let first = run.pairs().next().map(|(key, _)| key);
        let rises = run.pairs().zip(run.pairs().skip(1)).all(|((left, _), (right, _))| left < right);
        let fits = match &last {
            None => bound.is_empty(),
            Some(last) => *last < bound && first.is_some_and(|first| *first >= bound[..]),
        };
        if !run.is_sound(2) || !rises || !fits {
            return false;
        }
        self.append(bound[..].into(), run);
        true
    }

    /// Returns the runs, so that they can be freed incrementally.
    pub(crate) fn into_runs(self) -> Option<Runs> {
        match self.form {
            Form::One(_) => None,
            Form::Many(runs) => Some(Runs::OfMap(runs)),
        }
    }
}

/// See [`PackedMap::iter_from`].
pub(crate) struct PackedIter<'a> {
    runs: Option<Iter<'a, Box<[u8]>, Run>>,
    here: Pairs<'a>,
}

impl<'a> PackedIter<'a> {
    /// What is left of the run that the next pair comes from.
    fn clone_here(&mut self) -> Pairs<'a> {
        self.fill();
        self.here.clone()
    }

    fn fill(&mut self) {
        while self.here.rest.is_empty() {
            let Some((_, run)) = self.runs.as_mut().and_then(Iterator::next) else { return };
            self.here = run.pairs();
        }
    }
}

impl<'a> Iterator for PackedIter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.fill();
        self.here.next()
    }
}

/// See [`PackedMap::iter_back_from`].
pub(crate) struct PackedIterBack<'a> {
    runs: Option<IterBack<'a, Box<[u8]>, Run>>,
    here: Vec<(&'a [u8], &'a [u8])>,
}

impl PackedIterBack<'_> {
    fn fill(&mut self) {
        while self.here.is_empty() {
            let Some((_, run)) = self.runs.as_mut().and_then(Iterator::next) else { return };
            self.here = run.pairs().collect();
        }
    }
}

impl<'a> Iterator for PackedIterBack<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.fill();
        self.here.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn check(map: &PackedMap, model: &Model) {
        let pairs = || model.iter().map(|(key, value)| (&key[..], &value[..]));
        assert_eq!(map.len(), model.len() as u64);
        assert!(map.iter().eq(pairs()));
        assert!(map.iter_back_from(Start::Edge).eq(pairs().rev()));
        let bytes: usize = pairs().map(|(key, value)| varint::str_len(key) + varint::str_len(value)).sum();
        assert_eq!(map.bytes, bytes as u64);
        if let Form::Many(runs) = &map.form {
            assert!(runs.len() > 1);
            assert!(runs.first().is_some_and(|(bound, _)| bound.is_empty()));
            for (bound, run) in runs.iter() {
                assert!(run.is_sound(2) && run.pairs().all(|(key, _)| *key >= bound[..]));
            }
        }
    }

    proptest! {
        #[test]
        fn a_packed_map_behaves_like_an_ordered_map(
            steps in prop::collection::vec((0..400u16, prop::collection::vec(any::<u8>(), 0..20), 0..3u8), 0..600),
            probes in prop::collection::vec(0..400u16, 10),
        ) {
            let (mut map, mut model) = (PackedMap::default(), Model::new());
            let mut kept = Vec::new();
            let name = |number: u16| alloc::format!("k{number}").into_bytes();
            for (number, value, kind) in steps {
                let key = name(number);
                if kind == 0 {
                    prop_assert_eq!(map.remove(&key), model.remove(&key).is_some());
                } else {
                    prop_assert_eq!(map.insert(&key, &value), model.insert(key, value).is_none());
                }
                if number == 7 {
                    kept.push((map.clone(), model.clone()));
                }
            }
            kept.push((map.clone(), model.clone()));
            for (map, model) in &kept {
                check(map, model);
            }
            for probe in probes.into_iter().map(name) {
                prop_assert_eq!(map.get(&probe), model.get(&probe).map(|value| &value[..]));
                let at = model.range(..probe.clone()).count();
                prop_assert_eq!(map.rank(&probe), at as u64);
                let keys = |pairs: Vec<(&[u8], &[u8])>| pairs.into_iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>();
                let from = keys(map.iter_from(Start::At(&probe)).collect());
                prop_assert_eq!(&from, &model.range(probe.clone()..).map(|(key, _)| key.clone()).collect::<Vec<_>>());
                prop_assert_eq!(keys(map.iter_from_index(at as u64).collect()), from);
                let before = model.iter().rev().skip(at).map(|(key, _)| key.clone()).collect::<Vec<_>>();
                prop_assert_eq!(keys(map.iter_back_from_index(at as u64).collect()), before);
                let beyond = keys(map.iter_from(Start::Beyond(&probe)).collect());
                let expected = model.range(probe.clone()..).filter(|(key, _)| **key != probe);
                prop_assert_eq!(beyond, expected.map(|(key, _)| key.clone()).collect::<Vec<_>>());
                let back = keys(map.iter_back_from(Start::At(&probe)).collect());
                prop_assert_eq!(back, model.range(..=probe.clone()).rev().map(|(key, _)| key.clone()).collect::<Vec<_>>());
                let below = keys(map.iter_back_from(Start::Beyond(&probe)).collect());
                prop_assert_eq!(below, model.range(..probe).rev().map(|(key, _)| key.clone()).collect::<Vec<_>>());
            }
            let places = (0..model.len() as u64 + 2).step_by(3).flat_map(|place| [place, place]);
            let there = model.iter().step_by(3).flat_map(|pair| [pair, pair]);
            prop_assert!(map.at(places).eq(there.map(|(key, value)| (&key[..], &value[..]))));
            // Copying the runs as a snapshot does gives the same map, with the same run boundaries.
            let (mut copy, mut after) = (PackedMap::default(), None);
            while let Some((bound, run)) = map.run_after(after.as_deref()) {
                prop_assert!(copy.push_run(bound.clone(), run.clone()));
                after = Some(bound);
            }
            check(&copy, &model);
            map.retain(|key, value| key.last() < Some(&b'5') && value.len() > 3);
            model.retain(|key, value| key.last() < Some(&b'5') && value.len() > 3);
            check(&map, &model);
            for number in 0..400 {
                prop_assert_eq!(map.insert(&name(number), b"new"), model.insert(name(number), b"new".to_vec()).is_none());
            }
            check(&map, &model);
        }
    }
}
