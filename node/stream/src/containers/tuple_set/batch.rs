//! Inserts and removes many ascending tuples, with one search and one change for each chunk that they touch.

use super::chunk::{Positions, ROWS_MAX};
use super::{Tuple, TupleSet, up_to};

impl TupleSet {
    /// Inserts strictly ascending tuples.
    pub(crate) fn insert_sorted(&mut self, mut tuples: &[Tuple]) {
        while let [first, _, ..] = *tuples {
            let end = self.chunks.after(&first).map(|(bound, _)| *bound);
            let some = &tuples[..tuples.len().min(ROWS_MAX)];
            let run =
                &some[..end.map_or(some.len(), |end| some.partition_point(|tuple| !up_to(*tuple)(&end)))];
            let merged = self.chunks.last_where_mut(up_to(first)).map_or(0, |(_, chunk)| chunk.merge(run));
            self.len += merged as u64;
            if merged == 0 {
                // This splits the chunk, or encodes it again.
                self.insert(first);
            }
            tuples = &tuples[merged.max(1)..];
        }
        tuples.iter().for_each(|last| _ = self.insert(*last));
    }

    /// Removes ascending tuples.
    pub(crate) fn remove_sorted(&mut self, tuples: &[Tuple]) {
        self.take_sorted(tuples, |tuple| *tuple, |tuple, found| *tuple == found);
    }

    /// For each of `probes`, finds the lowest tuple that is not below its `start`, and removes that if `takes` accepts
    /// it. The starts must ascend.
    #[inline]
    pub(crate) fn take_sorted<T>(
        &mut self,
        mut probes: &[T],
        start: impl Fn(&T) -> Tuple,
        mut takes: impl FnMut(&T, Tuple) -> bool,
    ) {
        let mut from = probes.first().map(&start);
        while let Some(near) = from {
            let unhandled = probes.len();
            if let Some((&bound, chunk)) = self.chunks.last_where_mut(up_to(near)) {
                let (mut taken, mut at, before) = (Positions::default(), 0, chunk.len());
                while let Some((probe, later)) = probes.split_first() {
                    at = chunk.position_from(at, start(probe));
                    let Some(found) = chunk.get(at) else { break };
                    if takes(probe, found) {
                        taken |= 1 << at;
                        at += 1;
                    }
                    probes = later;
                }
                chunk.remove_all(taken);
                let left = chunk.len();
                self.shrunk(bound, before, left);
            }
            from = match probes.len() < unhandled {
                true => probes.first().map(&start),
                // The tuple is the first of the next chunk.
                false => self.chunks.after(&near).map(|(bound, _)| *bound),
            };
        }
    }
}
