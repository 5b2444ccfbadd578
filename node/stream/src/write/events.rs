//! Keyspace notifications for collections, with the names and in the order of Redis.
//!
//! [`Machine::with_events`] emits them for each key whose version changed. Other commands emit their own events.

use crate::command::Key;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use alloc::vec::Vec;

/// The keyspace notifications of a write to collections.
pub(crate) trait EditEvents {
    const CLASS: EventClass;

    /// The events for the command's key at index `place`, if that key changed.
    fn events(&self, place: usize, now_ms: u64) -> &'static [&'static str];

    /// Whether it replaces its destination, so that an empty result emits only `del`.
    fn replaces(&self) -> bool {
        false
    }

    /// Whether elements of the first key go to the last one. They arrive before they leave, also where both are the same.
    fn moves(&self) -> bool {
        false
    }

    /// The exception to [`EditEvents::moves`]: within one key, elements leave before they arrive.
    fn rotates(&self) -> bool {
        false
    }

    /// Whether it is reported for an existing key even if nothing changed.
    fn is_always_reported(&self) -> bool {
        false
    }
}

impl Machine {
    /// Applies a write to collections, and emits its events if they are enabled.
    pub(crate) fn with_events<E: EditEvents>(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &E,
        apply: impl FnOnce(&mut Machine, &mut Unit) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        if !unit.want_events {
            return apply(self, unit);
        }
        let versions: Vec<u64> = keys.iter().map(|key| self.keyspace.version_of(key)).collect();
        let answer = apply(self, unit);
        let backwards = edit.moves() && !(edit.rotates() && keys.first() == keys.last());
        for at in 0..keys.len() {
            let place = if backwards { keys.len() - 1 - at } else { at };
            let (key, now) = (&keys[place], self.keyspace.version_of(&keys[place]));
            let is_repeat = !edit.moves() && keys[..place].contains(key);
            let reported = now != versions[place] || now != 0 && answer.is_ok() && edit.is_always_reported();
            if !reported || is_repeat {
                continue;
            }
            if now != 0 || !edit.replaces() {
                edit.events(place, unit.now_ms).iter().for_each(|name| unit.event(E::CLASS, name, key));
            }
            if now == 0 {
                unit.event(EventClass::Generic, "del", key);
            }
        }
        answer
    }
}
