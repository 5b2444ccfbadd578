//! The write commands for hashes.

use super::events::EditEvents;
use super::expire::deadline;
use crate::base::{Extended, canonical_int};
use crate::command::{ExpireCondition, ExpireWhen, FieldCondition, HashEdit, KeepUntil, Key};
use crate::machine::{EventClass, Machine, Unit};
use crate::read::{metered_value, value_or_nil};
use crate::reply::{Refusal, Reply, int};
use crate::values::{Collection, END_MS_MAX, Field, Hash};
use alloc::{collections::BTreeMap, string::ToString, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(crate) fn edit_hash(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        edit: &HashEdit,
    ) -> Result<Reply, Refusal> {
        let now_ms = unit.now_ms;
        if matches!(edit, HashEdit::Replace { .. }) && self.keyspace.collection::<Hash>(key)?.is_some() {
            // Removing the key also removes its deadline.
            self.remove_key(unit, key);
        }
        let meter = unit.meter.clone();
        let reply = self.edit(unit, key, |hash: &mut Hash| match edit {
            HashEdit::Set { pairs, says_ok } => {
                let new = pairs.iter().filter(|(field, value)| hash.insert(field, value, None)).count();
                Ok(if *says_ok { Reply::Ok } else { int(new as u64) })
            }
            HashEdit::Replace { pairs } => {
                pairs.iter().for_each(|(field, value)| {
                    hash.insert(field, value, None);
                });
                Ok(Reply::Ok)
            }
            HashEdit::SetNew { field, value } => {
                let new = hash.get(field).is_none() && hash.insert(field, value, None);
                Ok(Reply::Int(new.into()))
            }
            HashEdit::Remove { fields } => {
                Ok(int(fields.iter().filter(|field| hash.remove(field)).count() as u64))
            }
            HashEdit::Increment { field, by } => {
                let old = hash.get(field);
                let number = old.map_or(Some(0), |old| canonical_int(old.value));
                let number = number.ok_or_else(Refusal::field_is_no_integer)?;
                let new = number.checked_add(*by).ok_or_else(Refusal::increment_overflows)?;
                let end_ms = old.and_then(|old| old.end_ms);
                hash.insert(field, new.to_string().as_bytes(), end_ms);
                Ok(Reply::Int(new))
            }
            HashEdit::IncrementFloat { field, by } => {
                let old = hash.get(field);
                let number = old.map_or(Some(Extended::ZERO), |old| Extended::parse(old.value));
                let new = number.ok_or_else(Refusal::field_is_no_float)?.plus(*by);
                if new.is_infinite() {
                    return Err(Refusal::increment_to_infinity());
                }
                let (new, end_ms) = (new.text(), old.and_then(|old| old.end_ms));
                hash.insert(field, new.as_bytes(), end_ms);
                Ok(Reply::Bulk(new.into()))
            }
            HashEdit::GetRemove { fields } => Ok(each(fields, |field| {
                let old = value_or_nil(hash.get(field));
                hash.remove(field);
                old
            })),
            HashEdit::GetExpire { fields, until } => {
                let end_ms = end_of(*until, now_ms);
                // A field that is named again shares the first copy of its value.
                let mut copies = BTreeMap::<Bytes, Reply>::new();
                Ok(each(fields, |field| {
                    let value = match (hash.get(field), copies.get(field)) {
                        (Some(found), Some(copy)) => {
                            meter.add(found.value.len());
                            copy.clone()
                        }
                        // The field is deleted, so no limit may withhold its value.
                        (found, _) if end_ms.is_some_and(|end_ms| end_ms <= now_ms) => value_or_nil(found),
                        (found, _) => {
                            let copy = metered_value(found, &meter);
                            copies.insert(field.clone(), copy.clone());
                            copy
                        }
                    };
                    move_end(hash, field, end_ms, now_ms);
                    value
                }))
            }
            HashEdit::SetExpire { pairs, condition, until } => {
                let mut there = pairs.iter().map(|(field, _)| hash.get(field).is_some());
                let wanted = match condition {
                    FieldCondition::Always => true,
                    FieldCondition::IfAbsent => !there.any(|there| there),
                    FieldCondition::IfPresent => there.all(|there| there),
                };
                if !wanted {
                    return Ok(Reply::Int(0));
                }
                for (field, value) in pairs {
                    let end_ms = match until {
                        Some(until) => end_of(*until, now_ms),
                        None => hash.get(field).and_then(|old| old.end_ms),
                    };
                    hash.insert(field, value, end_ms);
                }
                hash.remove_due(now_ms);
                Ok(Reply::Int(1))
            }
            HashEdit::Expire { fields, when, condition } => {
                let end_ms = end(*when, now_ms);
                Ok(each(fields, |field| Reply::Int(expire(hash, field, end_ms, *condition, now_ms))))
            }
            HashEdit::Persist { fields } => Ok(each(fields, |field| {
                Reply::Int(match hash.get(field) {
                    None => -2,
                    Some(Field { end_ms: None, .. }) => -1,
                    Some(_) => {
                        move_end(hash, field, None, now_ms);
                        1
                    }
                })
            })),
        })?;
        unit.meter = meter;
        reply
    }
}

/// Builds an array with one reply per field.
fn each(fields: &[Bytes], answer: impl FnMut(&Bytes) -> Reply) -> Reply {
    Reply::Array(fields.iter().map(answer).collect())
}

/// Converts `when` to Unix milliseconds, clamped between 1 and the latest deadline that a field can have.
fn end(when: ExpireWhen, now_ms: u64) -> u64 {
    let at = match when {
        ExpireWhen::In(delta_ms) => now_ms.saturating_add_signed(delta_ms),
        ExpireWhen::At(at_ms) => u64::try_from(at_ms).unwrap_or(0),
    };
    at.clamp(1, END_MS_MAX)
}

fn end_of(until: KeepUntil, now_ms: u64) -> Option<u64> {
    match until {
        KeepUntil::Forever => None,
        KeepUntil::Deadline(when) => Some(end(when, now_ms)),
    }
}

/// Changes the deadline of an existing field. The field is deleted at once if that deadline has passed.
fn move_end(hash: &mut Hash, field: &[u8], end_ms: Option<u64>, now_ms: u64) {
    let Some(old) = hash.get(field) else { return };
    if end_ms.is_some_and(|end_ms| end_ms <= now_ms) {
        hash.remove(field);
    } else if old.end_ms != end_ms {
        let value: Vec<u8> = old.value.to_vec();
        hash.insert(field, &value, end_ms);
    }
}

fn expire(hash: &mut Hash, field: &[u8], end_ms: u64, condition: ExpireCondition, now_ms: u64) -> i64 {
    match hash.get(field) {
        None => -2,
        Some(old) if !condition.holds(old.end_ms, end_ms) => 0,
        Some(_) => {
            move_end(hash, field, Some(end_ms), now_ms);
            if end_ms <= now_ms { 2 } else { 1 }
        }
    }
}

impl EditEvents for HashEdit {
    const CLASS: EventClass = EventClass::Hash;

    fn events(&self, _place: usize, now_ms: u64) -> &'static [&'static str] {
        let is_past = |when| deadline(when, now_ms).is_ok_and(|at| at <= now_ms);
        match self {
            HashEdit::Set { .. } | HashEdit::SetNew { .. } | HashEdit::Replace { .. } => &["hset"],
            HashEdit::Remove { .. } | HashEdit::GetRemove { .. } => &["hdel"],
            HashEdit::Increment { .. } => &["hincrby"],
            HashEdit::IncrementFloat { .. } => &["hincrbyfloat"],
            HashEdit::SetExpire { until: Some(KeepUntil::Deadline(when)), .. } => match is_past(*when) {
                true => &["hset", "hdel"],
                false => &["hset", "hexpire"],
            },
            HashEdit::SetExpire { .. } => &["hset"],
            HashEdit::GetExpire { until: KeepUntil::Forever, .. } | HashEdit::Persist { .. } => &["hpersist"],
            HashEdit::GetExpire { until: KeepUntil::Deadline(when), .. } | HashEdit::Expire { when, .. } => {
                if is_past(*when) {
                    &["hdel"]
                } else {
                    &["hexpire"]
                }
            }
        }
    }
}
