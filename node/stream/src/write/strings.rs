//! Plain strings beyond SET: APPEND, SETRANGE, INCRBY, GETDEL, GETEX, MSET, MSETNX and MSETEX.

use super::expire::deadline;
use crate::base::canonical_int;
use crate::command::{KeepUntil, Key, SetMany, StringEdit};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::{Item, StringValue, StringView, Value};
use alloc::format;
use bytes::Bytes;
use core::iter::once;

/// Longest string, as in Redis.
pub(crate) const STRING_MAX: u64 = 512 << 20;

impl Machine {
    pub(crate) fn edit_string(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        edit: &StringEdit,
    ) -> Result<Reply, Refusal> {
        if let StringEdit::DeleteIf(condition) = edit {
            let Some(item) = self.keyspace.get(key) else { return Ok(Reply::Int(0)) };
            let value = item.string().ok_or_else(Refusal::condition_of_no_string)?;
            let removed = condition.holds(true, Some(value))? && self.delete_key(unit, key);
            return Ok(int(u64::from(removed)));
        }
        match edit {
            StringEdit::DeleteIf(_) => unreachable!("answered above"),
            StringEdit::Append(tail) => {
                let length = match self.string(key)?.map(StringView::len) {
                    None => {
                        self.replace_string(key, Bytes::copy_from_slice(tail));
                        int(tail.len() as u64)
                    }
                    Some(len) => self.write_at(key, len as u64, tail)?,
                };
                unit.event(EventClass::String, "append", key);
                Ok(length)
            }
            StringEdit::SetRange { offset, value } => {
                let length = self.write_at(key, *offset, value)?;
                if !value.is_empty() {
                    unit.event(EventClass::String, "setrange", key);
                }
                Ok(length)
            }
            StringEdit::Increment(by) => {
                let old = self
                    .string(key)?
                    .map_or(Some(0), |old| canonical_int(&old.whole()))
                    .ok_or_else(Refusal::not_an_integer)?;
                let new = old.checked_add(*by).ok_or_else(Refusal::increment_overflows)?;
                self.replace_string(key, Bytes::from(format!("{new}")));
                unit.event(EventClass::String, "incrby", key);
                Ok(Reply::Int(new))
            }
            StringEdit::IncrementFloat(by) => {
                let old = self.string_bytes(key)?;
                self.increment_float(unit, key, old, *by)
            }
            StringEdit::IncrementWithin(increment) => {
                let old = self.string_bytes(key)?;
                self.increment_within(unit, key, old, increment)
            }
            StringEdit::GetDelete => {
                let old = self.string_bytes(key)?;
                self.delete_key(unit, key);
                Ok(old.map_or(Reply::NilBulk, Reply::Bulk))
            }
            StringEdit::GetExpire(until) => {
                let Some(old) = self.string_bytes(key)? else { return Ok(Reply::NilBulk) };
                self.keep_until(unit, key, *until)?;
                Ok(Reply::Bulk(old))
            }
        }
    }

    /// Sets or removes the deadline of an existing key.
    pub(super) fn keep_until(&mut self, unit: &mut Unit, key: &Key, until: KeepUntil) -> Result<(), Refusal> {
        match until {
            KeepUntil::Forever => {
                self.persist(unit, key)?;
            }
            KeepUntil::Deadline(when) => match deadline(when, unit.now_ms)? {
                at if at <= unit.now_ms => {
                    self.delete_key(unit, key);
                }
                at => {
                    self.keyspace.set_deadline(key, Some(at));
                    unit.event(EventClass::Generic, "expire", key);
                }
            },
        }
        Ok(())
    }

    /// Writes `value` at `offset`, and returns the new length. An empty value changes nothing.
    fn write_at(&mut self, key: &Key, offset: u64, value: &Bytes) -> Result<Reply, Refusal> {
        let len = self.string(key)?.map_or(0, StringView::len);
        if value.is_empty() {
            return Ok(int(len as u64));
        }
        let end = offset.saturating_add(value.len() as u64);
        let end =
            usize::try_from(end).ok().filter(|_| end <= STRING_MAX).ok_or_else(Refusal::string_too_long)?;
        self.patch_string(key, end, once((end - value.len(), &value[..])));
        Ok(int(len.max(end) as u64))
    }

    /// Applies [`StringValue::patch`] to the string at `key`, or to an empty one, and keeps its deadline.
    pub(super) fn patch_string<'a>(
        &mut self,
        key: &Key,
        len: usize,
        changes: impl Iterator<Item = (usize, &'a [u8])> + Clone,
    ) {
        let item = match self.keyspace.get(key) {
            // The keyspace's own reference would count as sharing.
            Some(Item::Large(_)) => self.keyspace.remove(key),
            small => small.cloned(),
        };
        let deadline_ms = item.as_ref().and_then(Item::deadline_ms);
        let string = match item.map(Item::into_value) {
            Some(Value::String(string)) => string,
            _ => StringValue::default(),
        };
        self.keyspace.put(key, Value::String(string.patch(len, changes)), deadline_ms);
    }

    /// Replaces a string, and keeps its deadline.
    pub(super) fn replace_string(&mut self, key: &Key, value: Bytes) {
        let deadline_ms = self.keyspace.get(key).and_then(Item::deadline_ms);
        self.keyspace.put(key, Value::String(value.into()), deadline_ms);
    }

    pub(crate) fn set_many(
        &mut self,
        unit: &mut Unit,
        pairs: &[(Key, Bytes)],
        only_if_absent: bool,
    ) -> Result<Reply, Refusal> {
        if only_if_absent && pairs.iter().any(|(key, _)| self.keyspace.get(key).is_some()) {
            return Ok(Reply::Int(0));
        }
        for (key, value) in pairs {
            if let Some(old) = self.keyspace.put_string(key, value, None) {
                unit.removed(key, old);
            }
            unit.event(EventClass::String, "set", key);
        }
        Ok(if only_if_absent { Reply::Int(1) } else { Reply::Ok })
    }

    pub(crate) fn set_many_if(&mut self, unit: &mut Unit, set: &SetMany) -> Result<Reply, Refusal> {
        for (key, _) in &set.pairs {
            if !set.condition.holds(self.keyspace.get(key).is_some(), None)? {
                return Ok(Reply::Int(0));
            }
        }
        let ends = set.expire.map(|when| deadline(when, unit.now_ms)).transpose()?;
        for (key, value) in &set.pairs {
            let kept = || self.keyspace.get(key).filter(|_| set.keep_ttl)?.deadline_ms();
            let deadline_ms = ends.or_else(kept);
            if ends.is_some() {
                unit.event(EventClass::Generic, "expire", key);
            }
            unit.event(EventClass::String, "set", key);
            if deadline_ms.is_some_and(|deadline| deadline <= unit.now_ms) {
                self.remove_key(unit, key);
                unit.event(EventClass::Expired, "expired", key);
            } else if let Some(old) = self.keyspace.put_string(key, value, deadline_ms) {
                unit.removed(key, old);
            }
        }
        Ok(Reply::Int(1))
    }
}
