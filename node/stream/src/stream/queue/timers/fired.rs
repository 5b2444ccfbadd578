//! The tokens of fired timers, which are kept only to detect a repeated ADD.
//!
//! Snapshots need them by token, and sweeps by age, but each is stored once. A run holds a range of tokens, oldest first,
//! and a small index orders the runs by their oldest token.

use crate::base::hex_tail::{pack, unpack};
use crate::base::varint::{put_str, put_u64, str_len, take_u64};
use crate::containers::{CowMap, Debris, Run, Start};
use alloc::{sync::Arc, vec::Vec};

/// The maximum size of a run with several rows. It bounds what a lookup scans and what a change copies.
const RUN_BYTES_MAX: usize = if cfg!(test) { 64 } else { 2032 };

pub(super) type Token = Arc<[u8]>;
/// A time in Unix milliseconds, and a sequence within that millisecond.
pub(super) type Time = (u64, u64);
/// A packed token, and its time as varints. A sequence of 0 is left out.
type Row<'a> = (&'a [u8], &'a [u8]);

/// Invariants: no run is empty. Its rows are sorted by time and then token. Its tokens are at least its bound, and
/// below the next run's.
#[derive(Clone, Default)]
pub(super) struct Fired {
    runs: CowMap<Token, Run>,
    /// The first time and the bound of each run.
    by_age: CowMap<(Time, Token), ()>,
    /// The total size of all rows.
    bytes: u64,
}

impl Fired {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// An estimate, as measured by tests/estimates.rs. It does not depend on the runs, which differ between replicas.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes * 5 / 4
    }

    pub(super) fn get(&self, token: &[u8]) -> Option<Time> {
        let (_, row) = find(self.runs.floor(token)?.1, token)?;
        Some(time_of(row))
    }

    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.by_age.first().map(|((at, _), ())| at.0)
    }

    /// The lowest of the oldest tokens, if its time is before `at_ms`.
    pub(super) fn first_before(&self, at_ms: u64) -> Option<Token> {
        let ((_, bound), ()) = self.by_age.first().filter(|((at, _), ())| at.0 < at_ms)?;
        self.runs.get(bound)?.pairs().next().map(token_of)
    }

    /// All tokens after `after`, in order.
    pub(super) fn iter_after<'a>(
        &'a self,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (Token, Time)> + use<'a> {
        let first = after.and_then(|after| self.runs.floor(after));
        let runs = self.runs.iter_from(first.map_or(Start::Edge, |(bound, _)| Start::At(bound)));
        let after = after.map(Token::from);
        runs.flat_map(|(_, run)| by_token(run.pairs()))
            .skip_while(move |(token, _)| Some(token) <= after.as_ref())
    }

    /// The tokens, in order, that `other` does not have with the same time in the same run.
    pub(super) fn unshared<'a>(&'a self, other: Option<&'a Fired>) -> impl Iterator<Item = (Token, Time)> {
        self.runs.diff(other.map(|other| &other.runs)).flat_map(|pair| match pair {
            (None, Some((_, own))) => by_token(own.pairs()),
            (Some((_, other)), Some((_, own))) if !own.is_shared_with(other) => {
                by_token(rows_not_in(own, other))
            }
            _ => Vec::new(),
        })
    }

    /// Adds a token, which must be new.
    pub(super) fn insert(&mut self, token: &[u8], at: Time) {
        let (mut time, mut row) = (Vec::new(), Vec::with_capacity(token.len() + 16));
        put_u64(&mut time, at.0);
        if at.1 > 0 {
            put_u64(&mut time, at.1);
        }
        put_row(&mut row, (&pack(token), &time));
        let (bound, mut run) = self.run_for(token).unwrap_or_default();
        let mut rows = Vec::with_capacity(run.count as usize);
        rows.extend(run.pairs());
        let is_earlier =
            |row: &Row<'_>| time_of(*row).cmp(&at).then_with(|| unpack(row.0)[..].cmp(token)).is_lt();
        let later: usize = rows[rows.partition_point(is_earlier)..].iter().copied().map(len_of).sum();
        let start = run.bytes().len() - later;
        run.splice(start..start, &row);
        run.count += 1;
        self.bytes += row.len() as u64;
        self.store(bound, run);
    }

    /// Removes a token, if it exists.
    pub(super) fn remove(&mut self, token: &[u8]) {
        let Some((bound, mut run)) = self.run_for(token) else { return };
        let Some((start, row)) = find(&run, token) else { return };
        let len = len_of(row);
        run.splice(start..start + len, &[]);
        run.count -= 1;
        self.bytes -= len as u64;
        // A merged run leaves room, so that the next insert does not split it again.
        if run.bytes().len() < RUN_BYTES_MAX / 4
            && let Some((next_bound, next)) = self.runs.after(&bound)
            && run.bytes().len() + next.bytes().len() <= RUN_BYTES_MAX * 3 / 4
        {
            let mut rows = Vec::from_iter(run.pairs().chain(next.pairs()));
            // The sort is stable, so rows of equal times stay in the order of their tokens.
            rows.sort_by_key(|row| time_of(*row));
            run = run_of(&rows);
            self.store(next_bound.clone(), Run::default());
        }
        self.store(bound, run);
    }

    pub(super) fn into_debris(self) -> (Debris<Token, Run>, Debris<(Time, Token), ()>) {
        (self.runs.into_debris(), self.by_age.into_debris())
    }

    fn run_for(&self, token: &[u8]) -> Option<(Token, Run)> {
        self.runs.floor(token).map(|(bound, run)| (bound.clone(), run.clone()))
    }

    /// Replaces the run at `bound`. An empty run is removed, and a long one is split at its median token.
    fn store(&mut self, bound: Token, run: Run) {
        if run.bytes().len() > RUN_BYTES_MAX && run.count > 1 {
            let tokens = by_token(run.pairs());
            let [below, median] = [1, 0].map(|back| &tokens[tokens.len() / 2 - back].0[..]);
            let cut = &median[..=below.iter().zip(median).take_while(|(a, b)| a == b).count()];
            let (low, high): (Vec<_>, Vec<_>) = run.pairs().partition(|row| unpack(row.0)[..] < *cut);
            self.store(bound, run_of(&low));
            return self.store(cut.into(), run_of(&high));
        }
        let first_time = |run: &Run| run.pairs().next().map(time_of);
        let now = first_time(&run);
        let before = self.runs.set(bound.clone(), now.is_some().then_some(run)).as_ref().and_then(first_time);
        if before == now {
            return;
        }
        if let Some(before) = before {
            self.by_age.remove(&(before, bound.clone()));
        }
        if let Some(now) = now {
            self.by_age.insert((now, bound), ());
        }
    }
}

/// A token's row, and the offset at which it starts.
fn find<'a>(run: &'a Run, token: &[u8]) -> Option<(usize, Row<'a>)> {
    let (packed, mut rows) = (pack(token), run.pairs());
    // The tokens of a run mostly start alike, so the last byte is a quick test.
    let row = rows.find(|row| row.0.last() == packed.last() && *row.0 == *packed)?;
    Some((run.bytes().len() - rows.rest.len() - len_of(row), row))
}

fn rows_not_in<'a>(own: &'a Run, other: &'a Run) -> impl Iterator<Item = Row<'a>> {
    // Both have the same order, so each search continues after the last match.
    let mut rest = other.pairs();
    own.pairs().filter(move |row| {
        let mut search = rest.clone();
        let is_common = search.any(|other| other == *row);
        if is_common {
            rest = search;
        }
        !is_common
    })
}

fn by_token<'a>(rows: impl Iterator<Item = Row<'a>>) -> Vec<(Token, Time)> {
    let mut tokens = Vec::from_iter(rows.map(|row| (token_of(row), time_of(row))));
    tokens.sort_unstable();
    tokens
}

fn run_of(rows: &[Row<'_>]) -> Run {
    let mut bytes = Vec::with_capacity(RUN_BYTES_MAX);
    rows.iter().for_each(|row| put_row(&mut bytes, *row));
    Run::new(rows.len() as u32, &bytes)
}

fn put_row(out: &mut Vec<u8>, (token, time): Row<'_>) {
    put_str(out, token);
    put_str(out, time);
}

fn len_of((token, time): Row<'_>) -> usize {
    str_len(token) + str_len(time)
}

fn token_of((token, _): Row<'_>) -> Token {
    unpack(token)[..].into()
}

fn time_of((_, mut time): Row<'_>) -> Time {
    (take_u64(&mut time), take_u64(&mut time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::containers::differences;
    use alloc::{collections::BTreeMap, format};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn it_behaves_like_a_map_that_is_also_ordered_by_age(
            steps in prop::collection::vec((0..100, 0..200usize, (125..131u64, 0..2u64)), 600),
        ) {
            let (mut fired, mut model) = (Fired::default(), BTreeMap::<Token, Time>::new());
            let (mut old, mut old_model) = (fired.clone(), model.clone());
            for (step, (kind, name, at)) in steps.into_iter().enumerate() {
                let oldest = model.iter().map(|(token, at)| (at, token)).min().map(|(_, token)| token.clone());
                prop_assert_eq!(&fired.first_before(u64::MAX), &oldest);
                let token = Token::from(format!("{name:x}").repeat(if name % 40 == 0 { name } else { 1 }).as_bytes());
                let expires = kind < if step % 300 < 150 { 5 } else { 85 };
                let token = oldest.filter(|_| expires).unwrap_or(token);
                prop_assert_eq!(fired.get(&token), model.remove(&token));
                fired.remove(&token);
                if !expires {
                    fired.insert(&token, at);
                    model.insert(token.clone(), at);
                }
                prop_assert_eq!((fired.is_empty(), fired.bytes == 0), (model.is_empty(), model.is_empty()));
                if step % 9 == 0 {
                    let later = model.clone().into_iter().filter(|(other, _)| *other > token);
                    prop_assert!(fired.iter_after(Some(&token)).eq(later));
                    let expected = differences(old_model.into_iter(), model.clone().into_iter());
                    prop_assert!(differences(old.unshared(Some(&fired)), fired.unshared(Some(&old))).eq(expected));
                    (old, old_model) = (fired.clone(), model.clone());
                }
            }
        }
    }
}
