//! RESTORE.

use super::expire::deadline;
use crate::command::{ExpireWhen, Key, Rule};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::values::Value;
use alloc::sync::Arc;

impl Machine {
    pub(crate) fn restore_value(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        value: &[u8],
        ends: Option<ExpireWhen>,
        replace: bool,
    ) -> Result<Reply, Refusal> {
        if !replace && self.keyspace.get(key).is_some() {
            return Err(Refusal::busy_key());
        }
        let mut value = the_value(value);
        // A deadline that overflows becomes the latest possible time, so the key never expires.
        let deadline_ms = ends.map(|when| deadline(when, unit.now_ms).unwrap_or(i64::MAX as u64));
        let is_over = value.collection().is_some_and(|value| value.is_over(unit.now_ms));
        if is_over || deadline_ms.is_some_and(|deadline| deadline <= unit.now_ms) {
            self.delete_key(unit, key);
            return Ok(Reply::Ok);
        }
        if value.is_awaited() {
            unit.wake(key);
        }
        if let Some(value) = value.collection_mut() {
            value.remove_due(unit.now_ms);
        }
        if let Value::Stream(stream) = &mut value
            && self.rules.has(Rule::ClampDeduplicationTimes)
        {
            Arc::make_mut(stream).clamp_records(unit.now_ms);
        }
        if let Some(overwritten) = self.keyspace.put(key, value, deadline_ms) {
            unit.removed(key, overwritten);
        }
        unit.event(EventClass::Generic, "restore", key);
        Ok(Reply::Ok)
    }
}

/// Decodes the only value in a snapshot that [`crate::load_dump`] made.
fn the_value(snapshot: &[u8]) -> Value {
    let mut restore = Machine::restore();
    let machine = restore.push(snapshot).and_then(|()| restore.finish());
    let machine = match machine {
        Ok(machine) => machine,
        // Skipping the command would make this replica diverge from those that can read the value.
        Err(error) => panic!("a restored value in the log cannot be read by this version of weir: {error}"),
    };
    let mut items = machine.keyspace.items_after(None);
    match items.next() {
        Some(item) => item.value(),
        None => panic!("a restored value in the log is empty"),
    }
}
