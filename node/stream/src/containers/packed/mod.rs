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

/// The runs of a large collection that was removed, to be freed incrementally.
pub(crate) enum Runs {
    OfMap(CowMap<Box<[u8]>, Run>),
    OfList(CowMap<i64, Run>),
}

/// The typical layout of runs, for [`Filling::memory_of`]: the maximum size of a run, its typical size, and the
/// overhead of its bound and its share of the map. All are in bytes, as measured by tests/estimates.rs.
struct Filling {
    most: u64,
    run_bytes: u64,
    overhead: u64,
}

impl Filling {
    /// Estimates the memory of `items` items with `bytes` packed bytes. It uses only these two numbers, so replicas
    /// agree even if their runs are split differently.
    fn memory_of(&self, items: u64, bytes: u64) -> u64 {
        // A run's allocation starts with two reference counts.
        let run = |bytes: u64| allocated(size_of::<[usize; 2]>() + bytes as usize);
        if bytes <= self.most {
            return run(bytes);
        }
        let runs = (bytes / self.run_bytes).clamp(1, items.max(1));
        runs * (run(bytes / runs) + self.overhead)
    }
}

/// Merges a run that is below a quarter of `most` with the next or the previous run. The result may be at most three
/// quarters of `most`, so that the next insert does not split it again. An empty run is always removed, unless it is
/// the only one.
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
