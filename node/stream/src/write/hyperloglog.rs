//! PFADD and PFMERGE.

use crate::command::{HyperLogLogEdit, Key};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::values::Item;
use crate::values::hyperloglog::HyperLogLog;

impl Machine {
    pub(crate) fn edit_hyperloglog(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &HyperLogLogEdit,
    ) -> Result<Reply, Refusal> {
        let key = keys.first().ok_or_else(|| Refusal::wrong_arity("pfmerge"))?;
        let stored = self.hyperloglog(key)?;
        let is_new = stored.is_none();
        let mut value = stored.unwrap_or_else(HyperLogLog::empty);
        let (reply, count) = match edit {
            HyperLogLogEdit::Add(elements) => {
                if !elements.iter().fold(is_new, |changed, element| value.add(element) | changed) {
                    return Ok(Reply::Int(0));
                }
                (Reply::Int(1), None)
            }
            HyperLogLogEdit::Merge => {
                value.merge(&self.union_of(keys)?);
                (Reply::Ok, None)
            }
            HyperLogLogEdit::CacheCount if is_new => return Ok(Reply::Ok),
            HyperLogLogEdit::CacheCount => (Reply::Ok, Some(self.cardinality(&keys[..1])?)),
        };
        value.set_cached_count(count);
        let deadline_ms = self.keyspace.get(key).and_then(Item::deadline_ms);
        self.keyspace.put_string(key, value.bytes(), deadline_ms);
        if count.is_none() {
            unit.event(EventClass::String, "pfadd", key);
        }
        Ok(reply)
    }
}
