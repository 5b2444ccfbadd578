//! The storage of hashes, lists, sets and sorted sets: strings packed into runs of a few kilobytes.
//!
//! A run is one allocation for dozens of strings, so a member costs little more than its bytes. Runs are kept in a
//! [`CowMap`], so a clone is O(1) and a change copies one run. A value with a single run has no map.

mod list;
mod map;
mod run;

pub(crate) use list::PackedList;
pub(crate) use map::PackedMap;
pub(crate) use run::Run;

use super::{CowMap, Order, Start};
use crate::base::allocated;
use alloc::boxed::Box;
use core::mem::size_of;

/// What a collection is made of when it is large, to be dropped in slices.
pub(crate) enum Runs {
    OfMap(CowMap<Box<[u8]>, Run>),
    OfList(CowMap<i64, Run>),
}

/// How runs usually lie, for [`Filling::memory_of`]: the most that is in one, what is usually in one, and what it takes
/// beside that, for its bound and its share of the map. In bytes, as tests/estimates.rs counts them.
struct Filling {
    most: u64,
    run_bytes: u64,
    overhead: u64,
}

impl Filling {
    /// Memory of so many items with so many packed bytes, estimated from these numbers alone: replicas whose runs lie in
    /// different ways tell the same.
    fn memory_of(&self, items: u64, bytes: u64) -> u64 {
        // A run begins with two counters.
        let run = |bytes: u64| allocated(size_of::<[usize; 2]>() + bytes as usize);
        if bytes <= self.most {
            return run(bytes);
        }
        let runs = (bytes / self.run_bytes).clamp(1, items.max(1));
        runs * (run(bytes / runs) + self.overhead)
    }
}

/// Merges a run of less than a quarter of `most` with the one behind it, or the one before it, if that makes none of more
/// than three quarters: the next insert must not cut it again. An empty one goes in any case, unless it is alone.
fn merge<K: Order>(runs: &mut CowMap<K, Run>, bound: &K, most: usize) {
    let len = |runs: &CowMap<K, Run>, bound: &K| runs.get(bound).map_or(0, |run| run.bytes().len());
    if len(runs, bound) >= most / 4 {
        return;
    }
    let behind = runs.iter_from(Start::Beyond(bound)).next().map(|(bound, _)| bound.clone());
    let before = runs.iter_back_from(Start::Beyond(bound)).next().map(|(bound, _)| bound.clone());
    let pairs = [behind.map(|behind| (bound.clone(), behind)), before.map(|before| (before, bound.clone()))];
    for (left, right) in pairs.into_iter().flatten() {
        let (left_len, right_len) = (len(runs, &left), len(runs, &right));
        if left_len + right_len > most * 3 / 4 && left_len > 0 && right_len > 0 {
            continue;
        }
        if let (Some(gone), Some(run)) = (runs.remove(&right), runs.get_mut(&left)) {
            let end = run.bytes().len();
            run.splice(end..end, gone.bytes());
            run.count += gone.count;
        }
        break;
    }
}
