//! The traits that hashes, lists, sets and sorted sets share. Each is stored as packed runs, and is never empty.

use super::Value;
use crate::containers::{Run, Runs};
use alloc::sync::Arc;
use bytes::Bytes;

/// A value that is made of runs.
pub(crate) trait Collection {
    /// As TYPE returns it.
    fn type_name(&self) -> &'static str;
    /// Stands for the type in snapshots; permanent.
    fn kind(&self) -> u8;
    /// The number of members. An empty collection is never stored.
    fn len(&self) -> u64;
    /// Its memory in bytes, estimated from the members alone so that all replicas agree.
    fn memory_bytes(&self) -> u64;
    /// A counter of changes, used only to detect whether a command changed the value.
    fn edits(&self) -> u64;
    /// The run that follows the bound `after`, with its own bound. For snapshots.
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)>;
    /// Its run, if it has just one. A small item stores that inline.
    fn only_run(&mut self) -> Option<&mut Run>;
    /// Appends the next run of a snapshot. Returns `false` if it cannot follow the previous ones.
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool;
    /// The earliest deadline of a member, in Unix milliseconds.
    fn next_end_ms(&self) -> Option<u64> {
        None
    }
    /// Whether all members have expired by `now_ms`.
    fn is_over(&self, _now_ms: u64) -> bool {
        false
    }
    /// Removes the members that have expired by `now_ms`.
    fn remove_due(&mut self, _now_ms: u64) {}
}

/// A type of collection, found in a [`Value`] and put into one.
pub(crate) trait Typed: Collection + Clone + Default {
    /// Whether readers may block on it until it has members.
    const AWAITED: bool;
    /// See [`Collection::kind`].
    const KIND: u8;

    fn of(value: &Value) -> Option<&Self>;
    fn of_mut(value: &mut Value) -> Option<&mut Arc<Self>>;
    fn into_value(self) -> Value;
    /// Rebuilds a collection from the run that [`Collection::only_run`] returned.
    fn of_run(run: Run) -> Self;
    /// Passes its runs to `heap`, so that they can be freed incrementally.
    fn into_runs(self, heap: &mut dyn FnMut(Runs));
}
