//! DEL, UNLINK and RENAME.

use crate::command::Key;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};

impl Machine {
    pub(crate) fn del(&mut self, unit: &mut Unit, keys: &[Key]) -> Result<Reply, Refusal> {
        Ok(int(keys.iter().filter(|key| self.delete_key(unit, key)).count() as u64))
    }

    pub(crate) fn rename(
        &mut self,
        unit: &mut Unit,
        from: &Key,
        to: &Key,
        only_if_absent: bool,
    ) -> Result<Reply, Refusal> {
        if self.keyspace.get(from).is_none() {
            return Err(Refusal::no_such_key());
        }
        if only_if_absent && self.keyspace.get(to).is_some() {
            return Ok(Reply::Int(0));
        }
        if from != to
            && let Some(item) = self.keyspace.remove(from)
        {
            let (deadline_ms, value) = (item.deadline_ms(), item.into_value());
            // Blocked group readers must learn that their group is gone.
            if value.stream().is_some() {
                unit.wake(from);
            }
            if value.is_awaited() {
                unit.wake(to);
            }
            if let Some(overwritten) = self.keyspace.put(to, value, deadline_ms) {
                unit.removed(to, overwritten);
            }
            unit.event(EventClass::Generic, "rename_from", from);
            unit.event(EventClass::Generic, "rename_to", to);
        }
        Ok(if only_if_absent { Reply::Int(1) } else { Reply::Ok })
    }

    /// Deletes a key and emits the `del` event. Returns whether it existed.
    pub(crate) fn delete_key(&mut self, unit: &mut Unit, key: &Key) -> bool {
        let removed = self.remove_key(unit, key);
        if removed {
            unit.event(EventClass::Generic, "del", key);
        }
        removed
    }

    /// Removes a key without an event. Returns whether it existed.
    pub(crate) fn remove_key(&mut self, unit: &mut Unit, key: &Key) -> bool {
        match self.keyspace.remove(key) {
            Some(item) => {
                unit.removed(key, item);
                true
            }
            None => false,
        }
    }
}
