//! What hashes, sets, sorted sets and lists have in common: they are made of runs, come with their first member and go
//! with their last.

use crate::item::Value;
use crate::machine::Machine;
use crate::packed::{Run, Runs};
use crate::unit::Unit;
use crate::{Key, Refusal};
use alloc::sync::Arc;
use bytes::Bytes;

/// A value that is made of runs.
pub(crate) trait Collection {
    /// As TYPE answers it.
    fn type_name(&self) -> &'static str;
    /// Stands for the type in snapshots; permanent.
    fn kind(&self) -> u8;
    /// Members. A collection without any is no value.
    fn len(&self) -> u64;
    /// Memory in bytes, estimated from the members alone: equal members tell equal numbers.
    fn memory_bytes(&self) -> u64;
    /// Grows with every change. Only told apart from what it was before a command.
    fn edits(&self) -> u64;
    /// The run behind the one of `after`, with its bound: a snapshot holds these.
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)>;
    /// The run that is all of it, if that is so: what a small item is made of.
    fn only_run(&mut self) -> Option<&mut Run>;
    /// Takes the next run of a snapshot; false if it does not fit behind what is there.
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool;
    /// The earliest moment (Unix ms) at which a part of it ends by itself.
    fn next_end_ms(&self) -> Option<u64> {
        None
    }
    /// Whether all of it has ended by `now_ms`.
    fn is_over(&self, _now_ms: u64) -> bool {
        false
    }
    /// Removes what has ended by `now_ms`.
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
    /// All of it from [`Collection::only_run`].
    fn of_run(run: Run) -> Self;
    /// Its runs, for dropping in slices.
    fn into_runs(self, heap: &mut dyn FnMut(Runs));
}

impl Machine {
    /// Changes the collection at `key`. It is made if it is missing, and goes when it is left without members; readers
    /// that wait for members look again when it has more.
    ///
    /// # Errors
    /// WRONGTYPE for a key of another type; nothing is changed then.
    pub(crate) fn edit<T: Typed, R>(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        change: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Refusal> {
        let Some(before) = self.keyspace.len_of::<T>(key)? else {
            let mut value = T::default();
            let answer = change(&mut value);
            if value.len() > 0 {
                self.keyspace.put(key, value.into_value(), None);
                if T::AWAITED {
                    unit.wake(key);
                }
            }
            return Ok(answer);
        };
        let changed = self.keyspace.change_collection(key, |value: &mut T| {
            let answer = change(value);
            (answer, value.len())
        });
        let Some((answer, after)) = changed else { return Err(Refusal::wrong_type()) };
        if after == 0 {
            self.remove_key(unit, key);
        } else if T::AWAITED && after > before {
            unit.wake(key);
        }
        Ok(answer)
    }

    /// Puts a collection in the place of whatever is at `key`, without an end; an empty one removes the key.
    pub(crate) fn store<T: Typed>(&mut self, unit: &mut Unit, key: &Key, value: T) {
        if value.len() == 0 {
            self.remove_key(unit, key);
            return;
        }
        if T::AWAITED {
            unit.wake(key);
        }
        if let Some(old) = self.keyspace.put(key, value.into_value(), None) {
            unit.removed(key, old);
        }
    }
}
