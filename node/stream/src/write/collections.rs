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
