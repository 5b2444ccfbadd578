//! A packed list of strings. Access at either end is cheap. Access by position takes one step per run between that
//! position and the nearer end.

use super::run::Strings;
use super::{Filling, Run, Runs, merge};
use crate::base::varint;
use crate::containers::cow_map::IterBack;
use crate::containers::{CowMap, Iter, Start};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A run that grows beyond this is split, unless it holds only one string. With the two reference counts of its
/// allocation, that is 4 KiB. Runs can be this large because lists seldom change except at their ends.
const RUN_BYTES: usize = if cfg!(test) { 64 } else { 4080 };
/// The gap between the numbers of neighboring runs, which leaves room for the new run of a split. It is small in this
/// crate's tests, so that the numbers run out.
const STEP: i64 = if cfg!(test) { 4 } else { 1 << 32 };
/// The maximum absolute value of a run's number.
const NUMBER_MAX: i64 = if cfg!(test) { 4000 } else { i64::MAX };

/// Strings in the order of their runs' numbers.
///
/// Invariants: no run is empty, except the single run of an empty list. There is a map of runs exactly when there are
/// at least two.
#[derive(Clone, Default)]
pub(crate) struct PackedList {
    form: Form,
    len: u64,
    bytes: u64,
    /// A counter of changes. It is only compared with its value before a command, so snapshots do not store it.
    pub(crate) edits: u64,
}

#[derive(Clone)]
enum Form {
    /// A single run. It has no number, and a lookup of any number finds it.
    One(Run),
    Many(CowMap<i64, Run>),
}

impl Default for Form {
    fn default() -> Form {
        Form::One(Run::default())
    }
}

/// Encodes a run's number for a snapshot, as bytes that sort in the same order.
fn bound_of(number: i64) -> Bytes {
    Bytes::copy_from_slice(&(number as u64 ^ 1 << 63).to_be_bytes())
}

fn number_of(bound: &[u8]) -> i64 {
    bound.first_chunk().map_or(0, |bytes| (u64::from_be_bytes(*bytes) ^ 1 << 63) as i64)
}

/// Returns an unused number between two runs, or beyond the first or last one. Returns `None` if there is no room.
fn between(left: Option<i64>, right: Option<i64>) -> Option<i64> {
    let number = match (left, right) {
        (None, None) => 0,
        (Some(left), None) => left.checked_add(STEP)?,
        (None, Some(right)) => right.checked_sub(STEP)?,
        (Some(left), Some(right)) => {
            let half = (right.wrapping_sub(left) as u64 / 2) as i64;
            left.checked_add(half).filter(|_| half > 0)?
        }
    };
    (-NUMBER_MAX..=NUMBER_MAX).contains(&number).then_some(number)
}

fn numbered(runs: impl Iterator<Item = (i64, Run)>) -> CowMap<i64, Run> {
    let mut map = CowMap::new();
    runs.for_each(|(number, run)| {
        map.insert(number, run);
    });
    map
}

fn packed(string: &[u8]) -> Vec<u8> {
    let mut packed = Vec::with_capacity(varint::str_len(string));
    varint::put_str(&mut packed, string);
    packed
}

/// The byte range of `count` strings in a run, after the first `skip`.
fn place(run: &Run, skip: u64, count: u64) -> Range<usize> {
    let mut strings = run.strings();
    let mut walk = |count: u64| {
        strings.by_ref().take(count as usize).for_each(drop);
        run.bytes().len() - strings.rest.len()
    };
    walk(skip)..walk(count)
}

impl PackedList {
    /// The number of strings.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// An estimate of the list's memory.
    pub(crate) fn memory_bytes(&self) -> u64 {
        // A list that grows at its ends has full runs, each with as many whole strings as fit.
        let each = (self.bytes / self.len.max(1)).clamp(1, RUN_BYTES as u64);
        let run_bytes = RUN_BYTES as u64 / each * each;
        Filling { most: RUN_BYTES as u64, run_bytes, overhead: 50 }.memory_of(self.len, self.bytes)
    }

    pub(crate) fn push_back(&mut self, string: &[u8]) {
        self.push(string, false);
    }

    pub(crate) fn push_front(&mut self, string: &[u8]) {
        self.push(string, true);
    }

    fn push(&mut self, string: &[u8], in_front: bool) {
        let packed = packed(string);
        let edge = self.edge(in_front);
        if let Some(run) = self.run(edge)
            && (run.count == 0 || run.bytes().len() + packed.len() <= RUN_BYTES)
        {
            let at = if in_front { 0 } else { run.bytes().len() };
            return self.replace(edge, at..at, 0, &packed);
        }
        self.edits += 1;
        self.len += 1;
        self.bytes += packed.len() as u64;
        self.add_run((!in_front).then_some(edge), Run::new(1, &packed));
    }

    pub(crate) fn pop_front(&mut self) -> Option<Bytes> {
        self.pop(true)
    }

    pub(crate) fn pop_back(&mut self) -> Option<Bytes> {
        self.pop(false)
    }

    fn pop(&mut self, in_front: bool) -> Option<Bytes> {
        let edge = self.edge(in_front);
        let run = self.run(edge)?;
        let at = place(run, if in_front { 0 } else { u64::from(run.count).saturating_sub(1) }, 1);
        let string = Strings { rest: &run.bytes()[at.clone()] }.next().map(Bytes::copy_from_slice)?;
        self.replace(edge, at, 1, &[]);
        Some(string)
    }

    /// Removes `count` strings from one end.
    pub(crate) fn shorten(&mut self, count: u64, in_front: bool) {
        let mut left = count.min(self.len);
        while left > 0 {
            let edge = self.edge(in_front);
            let Some(run) = self.run(edge) else { return };
            let there = u64::from(run.count);
            let gone = left.min(there);
            let at = place(run, if in_front { 0 } else { there - gone }, gone);
            self.replace(edge, at, gone as u32, &[]);
            left -= gone;
        }
    }

    /// Replaces the string at `index`. Returns false if there is none.
    pub(crate) fn set(&mut self, index: u64, string: &[u8]) -> bool {
        let Some((number, at)) = self.find(index) else { return false };
        self.replace(number, at, 1, &packed(string));
        self.tidy(number);
        true
    }

    /// Puts a string before the `index`th, or at the end.
    pub(crate) fn insert(&mut self, index: u64, string: &[u8]) {
        match self.find(index) {
            // An insert at either end is likely to be followed by more, so treat it as a push.
            Some(_) if index == 0 => self.push_front(string),
            None => self.push_back(string),
            Some((number, at)) => {
                self.replace(number, at.start..at.start, 0, &packed(string));
                self.tidy(number);
            }
        }
    }

    /// Removes up to `most` strings that equal `string`, starting at the front or the back, and returns their number.
    pub(crate) fn remove(&mut self, string: &[u8], most: u64, from_back: bool) -> u64 {
        // This is how a job leaves a short list of active jobs.
        if let (Form::One(run), 1) = (&self.form, most) {
            let mut equal = (0..).zip(run.strings()).filter(|(_, here)| *here == string);
            let Some((index, _)) = (if from_back { equal.last() } else { equal.next() }) else { return 0 };
            self.replace(0, place(run, index, 1), 1, &[]);
            self.tidy(0);
            return 1;
        }
        let mut left = most;
        let mut found: Vec<(i64, u64, u64)> = Vec::new();
        let mut look = |number: i64, run: &Run| {
            let equal = run.strings().filter(|here| *here == string).count() as u64;
            let gone = equal.min(left);
            if gone > 0 {
                found.push((number, if from_back { equal - gone } else { 0 }, gone));
            }
            left -= gone;
            left == 0
        };
        match &self.form {
            Form::One(run) => look(0, run),
            Form::Many(runs) if from_back => {
                runs.iter_back_from::<i64>(Start::Edge).any(|(number, run)| look(*number, run))
            }
            Form::Many(runs) => runs.iter().any(|(number, run)| look(*number, run)),
        };
        for (number, skip, gone) in &found {
            let Some(run) = self.run(*number) else { continue };
            let mut nth = 0..;
            let stays =
                |here: &&[u8]| *here != string || !(*skip..skip + gone).contains(&nth.next().unwrap_or(0));
            let mut kept = Vec::with_capacity(run.bytes().len() - varint::str_len(string) * *gone as usize);
            run.strings().filter(stays).for_each(|here| varint::put_str(&mut kept, here));
            let (all, count) = (0..run.bytes().len(), run.count);
            self.replace(*number, all, count, &kept);
        }
        found.iter().for_each(|(number, ..)| self.tidy(*number));
        most - left
    }

    /// Replaces the byte range `at` of a run, which held `gone` strings, with `new`. Removes the run if it becomes
    /// empty.
    fn replace(&mut self, number: i64, at: Range<usize>, gone: u32, new: &[u8]) {
        let there = Strings { rest: new }.count() as u32;
        let Some(run) = self.run_mut(number) else { return };
        let gone_bytes = at.len() as u64;
        run.splice(at, new);
        run.count = run.count + there - gone;
        let is_empty = run.count == 0;
        self.edits += 1;
        self.len = self.len + u64::from(there) - u64::from(gone);
        self.bytes = self.bytes + new.len() as u64 - gone_bytes;
        if is_empty && let Form::Many(runs) = &mut self.form {
            runs.remove(&number);
            self.settle();
        }
    }

    /// Splits a run that has become large, or merges one that has become small.
    fn tidy(&mut self, number: i64) {
        let Some(run) = self.run_mut(number) else { return };
        if run.bytes().len() > RUN_BYTES && run.count > 1 {
            let right = run.cut_off(run.bytes().len() / 2, 1);
            self.add_run(Some(number), right);
        } else if let Form::Many(runs) = &mut self.form {
            merge(runs, &number, RUN_BYTES);
            self.settle();
        }
    }

    fn run(&self, number: i64) -> Option<&Run> {
        match &self.form {
            Form::One(run) => Some(run),
            Form::Many(runs) => runs.get(&number),
        }
    }

    fn run_mut(&mut self, number: i64) -> Option<&mut Run> {
        match &mut self.form {
            Form::One(run) => Some(run),
            Form::Many(runs) => runs.get_mut(&number),
        }
    }

    /// The number of the first run, or of the last.
    fn edge(&self, first: bool) -> i64 {
        match &self.form {
            Form::One(_) => 0,
            Form::Many(runs) => {
                let edge = if first { runs.first() } else { runs.last() };
                edge.map_or(0, |(number, _)| *number)
            }
        }
    }

    /// Inserts a run after the run numbered `after`, or at the front.
    fn add_run(&mut self, after: Option<i64>, run: Run) {
        let runs = match &mut self.form {
            Form::One(one) => {
                let (one, number) = (core::mem::take(one), if after.is_some() { STEP } else { -STEP });
                self.form = Form::Many(numbered([(0, one), (number, run)].into_iter()));
                return;
            }
            Form::Many(runs) => runs,
        };
        let behind = runs.iter_from(after.as_ref().map_or(Start::Edge, Start::Beyond)).next();
        if let Some(number) = between(after, behind.map(|(number, _)| *number)) {
            runs.insert(number, run);
            return;
        }
        // No number is free at this position, so renumber all runs.
        let before = after.map_or(0, |after| runs.iter().take_while(|(number, _)| **number <= after).count());
        let mut all: Vec<Run> = runs.iter().map(|(_, run)| run.clone()).collect();
        all.insert(before, run);
        *runs = numbered((0..).step_by(STEP as usize).zip(all));
    }

    /// Drops the map of runs if only one run is left.
    pub(crate) fn settle(&mut self) {
        if let Form::Many(runs) = &self.form
            && runs.len() == 1
        {
            self.form = Form::One(runs.first().map(|(_, run)| run.clone()).unwrap_or_default());
        }
    }

    /// The run of the `index`th string, and its bytes there.
    fn find(&self, index: u64) -> Option<(i64, Range<usize>)> {
        let (number, run, before) = self.find_run(index)?;
        Some((number, place(run, index - before, 1)))
    }

    /// The run of the `index`th string, and how many strings are before that run.
    fn find_run(&self, index: u64) -> Option<(i64, &Run, u64)> {
        if index >= self.len {
            return None;
        }
        let runs = match &self.form {
            Form::One(run) => return Some((0, run, 0)),
            Form::Many(runs) => runs,
        };
        if index < self.len / 2 {
            let mut before = 0;
            for (number, run) in runs.iter() {
                if index < before + u64::from(run.count) {
                    return Some((*number, run, before));
                }
                before += u64::from(run.count);
            }
        } else {
            let mut before = self.len;
            for (number, run) in runs.iter_back_from::<i64>(Start::Edge) {
                before -= u64::from(run.count);
                if index >= before {
                    return Some((*number, run, before));
                }
            }
        }
        None
    }

    /// The strings from the `index`th on.
    pub(crate) fn iter_from(&self, index: u64) -> ListIter<'_> {
        let Some((number, run, before)) = self.find_run(index) else { return ListIter::default() };
        let runs = match &self.form {
            Form::One(_) => None,
            Form::Many(runs) => Some(runs.iter_from(Start::Beyond(&number))),
        };
        let mut here = run.strings();
        here.by_ref().take((index - before) as usize).for_each(drop);
        ListIter { runs, here }
    }

    /// The strings from the last one downwards.
    pub(crate) fn iter_back(&self) -> ListIterBack<'_> {
        match &self.form {
            Form::One(run) => ListIterBack { runs: None, here: run.strings().collect() },
            Form::Many(runs) => {
                ListIterBack { runs: Some(runs.iter_back_from::<i64>(Start::Edge)), here: Vec::new() }
            }
        }
    }

    /// Creates a list that consists of one run.
    pub(crate) fn of_run(run: Run) -> Self {
        Self { len: run.count.into(), bytes: run.bytes().len() as u64, form: Form::One(run), edits: 0 }
    }

    /// Returns the list's run, if it has only one.
    pub(crate) fn only_run(&mut self) -> Option<&mut Run> {
        match &mut self.form {
            Form::One(run) => Some(run),
            Form::Many(_) => None,
        }
    }

    /// Returns the run after the one with the bound `after`, and its own bound.
    pub(crate) fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        match (&self.form, after) {
            (Form::One(run), None) => (run.count > 0).then(|| (Bytes::new(), run.clone())),
            (Form::One(_), Some(_)) => None,
            (Form::Many(runs), after) => {
                let after = after.map(number_of);
                let start = after.as_ref().map_or(Start::Edge, Start::Beyond);
                runs.iter_from(start).next().map(|(number, run)| (bound_of(*number), run.clone()))
            }
        }
    }

    /// Appends the next run of a snapshot. Returns false if it is invalid or out of order.
    pub(crate) fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        let fits = match &self.form {
            Form::One(one) => one.count == 0 && (bound.is_empty() || bound.len() == 8),
            Form::Many(runs) => {
                bound.len() == 8 && runs.last().is_some_and(|(last, _)| *last < number_of(&bound))
            }
        };
        if !run.is_sound(1) || !fits {
            return false;
        }
        self.len += u64::from(run.count);
        self.bytes += run.bytes().len() as u64;
        match &mut self.form {
            Form::One(one) if bound.is_empty() => *one = run,
            Form::One(_) => self.form = Form::Many(numbered([(number_of(&bound), run)].into_iter())),
            Form::Many(runs) => {
                runs.insert(number_of(&bound), run);
            }
        }
        true
    }

    /// The runs by number, if there are several.
    pub(crate) fn runs(&self) -> Option<&CowMap<i64, Run>> {
        if let Form::Many(runs) = &self.form { Some(runs) } else { None }
    }

    /// Adds or replaces a run. Returns `false` if it is malformed, or the list has a run without a number.
    ///
    /// This and [`PackedList::remove_run`] keep the number of a single run, until [`PackedList::settle`].
    pub(crate) fn put_run(&mut self, number: i64, run: Run) -> bool {
        if !run.is_sound(1) || !(-NUMBER_MAX..=NUMBER_MAX).contains(&number) {
            return false;
        }
        self.remove_run(number);
        if self.len == 0 {
            self.form = Form::Many(CowMap::new());
        }
        let Form::Many(runs) = &mut self.form else { return false };
        self.len += u64::from(run.count);
        self.bytes += run.bytes().len() as u64;
        runs.insert(number, run);
        true
    }

    pub(crate) fn remove_run(&mut self, number: i64) {
        let Form::Many(runs) = &mut self.form else { return };
        let Some(run) = runs.remove(&number) else { return };
        self.len -= u64::from(run.count);
        self.bytes -= run.bytes().len() as u64;
        if runs.is_empty() {
            self.form = Form::default();
        }
    }

    /// Returns the runs, so that they can be freed incrementally.
    pub(crate) fn into_runs(self) -> Option<Runs> {
        match self.form {
            Form::One(_) => None,
            Form::Many(runs) => Some(Runs::OfList(runs)),
        }
    }
}

/// See [`PackedList::iter_from`].
#[derive(Default)]
pub(crate) struct ListIter<'a> {
    runs: Option<Iter<'a, i64, Run>>,
    here: Strings<'a>,
}

impl<'a> Iterator for ListIter<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<Self::Item> {
        while self.here.rest.is_empty() {
            self.here = self.runs.as_mut()?.next()?.1.strings();
        }
        self.here.next()
    }
}

/// See [`PackedList::iter_back`].
pub(crate) struct ListIterBack<'a> {
    runs: Option<IterBack<'a, i64, Run>>,
    here: Vec<&'a [u8]>,
}

impl<'a> Iterator for ListIterBack<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<Self::Item> {
        while self.here.is_empty() {
            self.here = self.runs.as_mut()?.next()?.1.strings().collect();
        }
        self.here.pop()
    }
}

#[cfg(test)]
mod tests;
