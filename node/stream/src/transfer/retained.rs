//! Estimates the memory that an old clone of a shard's keys keeps from being freed.

use super::diff;
use crate::cold::Piece;
use crate::keyspace::Keyspace;
use crate::machine::transfers::Slice;
use crate::stream::{EntryStore, Stream};
use crate::values::{Collection, Item, Value};
use alloc::collections::BTreeSet;
use core::iter::successors;

impl Slice {
    /// The memory that this slice does not share with `newer`, a later clone of the same keys. It visits the keys that
    /// have changed in between.
    #[doc(hidden)]
    pub fn bytes_not_in(&self, newer: &Slice) -> u64 {
        let pairs = self.0.in_use().flat_map(|(database, keys)| {
            newer.0.database(database).unwrap_or_else(|| Keyspace::empty()).diff(Some(keys))
        });
        pairs.filter_map(|(old, new)| Some(of_item(old?, new))).sum()
    }
}

fn of_item(old: &Item, new: Option<&Item>) -> u64 {
    if new.is_some_and(|new| new.is_shared_with(old)) {
        return 0;
    }
    let whole = old.stats().memory_bytes;
    match (old.large_value(), new.and_then(Item::large_value)) {
        (Some(Value::String(old)), Some(Value::String(new))) => old.bytes_not_in(new) as u64,
        (Some(Value::Stream(old)), Some(Value::Stream(new))) => of_stream(old, new).min(whole),
        (Some(old), Some(new)) => {
            old.collection().zip(new.collection()).map_or(whole, |(old, new)| of_collection(old, new))
        }
        _ => whole,
    }
}

fn of_stream(old: &Stream, new: &Stream) -> u64 {
    let blocks = old.stores().map(|(kind, old)| match new.store(kind) {
        Some(new) => of_store(old, new),
        None => old.memory_bytes(),
    });
    let rest = diff::after_blocks(Some(new), old).map(|change| change.weight() as u64);
    blocks.chain(rest).sum()
}

fn of_store(old: &EntryStore, new: &EntryStore) -> u64 {
    let blocks = new.sealed.diff(Some(&old.sealed)).filter_map(|(old, new)| {
        match old.map(|(_, old)| old).filter(|old| new.is_none_or(|(_, new)| !new.is_shared_with(old)))? {
            Piece::Block(block) => Some(block.memory_bytes()),
            Piece::Extent(extent) => Some(extent.memory_bytes()),
        }
    });
    blocks.sum()
}

/// The share of the collection's memory that corresponds to its replaced runs.
fn of_collection(old: &dyn Collection, new: &dyn Collection) -> u64 {
    fn runs(value: &dyn Collection) -> impl Iterator<Item = (usize, u128)> {
        successors(value.run_after(None), |(bound, _)| value.run_after(Some(bound)))
            .map(|(_, run)| (run.bytes().as_ptr().addr(), run.bytes().len() as u128))
    }
    let shared: BTreeSet<_> = runs(new).collect();
    let (mut replaced, mut all) = (0, 0);
    for run @ (_, bytes) in runs(old) {
        replaced += if shared.contains(&run) { 0 } else { bytes };
        all += bytes;
    }
    (u128::from(old.memory_bytes()) * replaced / all.max(1)) as u64
}
