//! Creates, changes and deletes the key of a hash, list, set or sorted set.

use crate::command::Key;
use crate::machine::{Machine, Unit};
use crate::reply::Refusal;
use crate::values::Typed;

impl Machine {
    /// Changes the collection at `key`. Creates it if it is missing, deletes it if it becomes empty, and wakes blocked
    /// clients if it grows.
    ///
    /// # Errors
    /// WRONGTYPE for a key of another type; nothing is changed then.
    pub(crate) fn edit<T: Typed, R>(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        change: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Refusal> {
        // Try the change first. The collection usually exists, and then its key is looked up only once.
        let mut change = Some(change);
        let mut run = |value: &mut T| {
            let (before, change) = (value.len(), change.take().expect("only one value is changed"));
            (change(value), before, value.len())
        };
        let Some((answer, before, after)) = self.keyspace.change_collection(key, &mut run) else {
            if self.keyspace.get(key).is_some() {
                return Err(Refusal::wrong_type());
            }
            let mut value = T::default();
            let (answer, _, len) = run(&mut value);
            if len > 0 {
                self.store(unit, key, value);
            }
            return Ok(answer);
        };
        if after == 0 {
            self.remove_key(unit, key);
        } else if T::AWAITED && after > before {
            unit.wake(key);
        }
        Ok(answer)
    }

    /// Replaces `key` with a collection that has no deadline. An empty one deletes the key.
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
