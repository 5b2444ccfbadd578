//! SETBIT, BITFIELD and BITOP.

use super::strings::STRING_MAX;
use crate::command::{BitEdit, BitField, BitOperation, FieldAction, Key, Overflow};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::values::{StringView, Value, bits};
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use core::{iter::repeat_n, slice};

/// A string and the bytes that a command has changed in it so far.
struct Draft<'a> {
    string: StringView<'a>,
    changed: BTreeMap<usize, u8>,
    /// Whether a write did not fail with OVERFLOW FAIL.
    written: bool,
}

impl Draft<'_> {
    fn byte_at(&self, at: usize) -> u8 {
        self.changed.get(&at).copied().unwrap_or_else(|| self.string.byte_at(at))
    }

    fn run(&mut self, field: BitField, action: FieldAction) -> Reply {
        let old = field.read(|at| self.byte_at(at));
        let new = match action {
            FieldAction::Get => return Reply::Int(old),
            FieldAction::Set(value, overflow) if field.signed => field.fit(value.into(), overflow),
            // As in Redis, a negative value is too large for an unsigned field, not too small.
            FieldAction::Set(value, overflow) => field.fit(value.cast_unsigned().into(), overflow),
            FieldAction::Increment(by, overflow) => field.fit(i128::from(old) + i128::from(by), overflow),
        };
        let Some(new) = new else { return Reply::NilBulk };
        self.written = true;
        if new != old {
            let bytes = field.write(new, &|at| self.byte_at(at));
            self.changed.extend(bytes);
        }
        Reply::Int(if matches!(action, FieldAction::Set(..)) { old } else { new })
    }
}

impl Machine {
    pub(crate) fn edit_bits(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &BitEdit,
    ) -> Result<Reply, Refusal> {
        let (key, sources) = keys.split_first().ok_or_else(|| Refusal::wrong_arity("bitop"))?;
        match edit {
            BitEdit::Set { offset, bit } => self.write_fields(unit, key, edit.padded_len(), |draft| {
                draft.run(BitField::bit(*offset), FieldAction::Set((*bit).into(), Overflow::Wrap))
            }),
            BitEdit::Fields(fields) => self.write_fields(unit, key, edit.padded_len(), |draft| {
                Reply::Array(fields.iter().map(|(field, action)| draft.run(*field, *action)).collect())
            }),
            BitEdit::Combine(operation) => self.combine_bits(unit, *operation, key, sources),
        }
    }

    /// Pads the string to `len` bytes and applies `write`. A write that changes nothing keeps the key's version.
    fn write_fields(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        len: u64,
        write: impl FnOnce(&mut Draft<'_>) -> Reply,
    ) -> Result<Reply, Refusal> {
        let string = self.string(key)?.unwrap_or_default();
        if len > STRING_MAX {
            return Err(Refusal::string_too_long());
        }
        let mut draft = Draft { string, changed: BTreeMap::new(), written: false };
        let reply = write(&mut draft);
        let Draft { changed, written, .. } = draft;
        if len as usize > string.len() || !changed.is_empty() {
            self.patch_string(
                key,
                len as usize,
                changed.iter().map(|(at, byte)| (*at, slice::from_ref(byte))),
            );
            if written {
                unit.event(EventClass::String, "setbit", key);
            }
        }
        Ok(reply)
    }

    fn combine_bits(
        &mut self,
        unit: &mut Unit,
        operation: BitOperation,
        destination: &Key,
        sources: &[Key],
    ) -> Result<Reply, Refusal> {
        let (first, others) = sources.split_first().ok_or_else(|| Refusal::wrong_arity("bitop"))?;
        let mut occurrences = BTreeMap::<&Key, usize>::new();
        others.iter().for_each(|key| *occurrences.entry(key).or_default() += 1);
        let mut strings = Vec::new();
        for (key, count) in occurrences {
            // Beyond two occurrences only the parity matters, so the work is bounded by the data.
            strings.push((self.string(key)?.unwrap_or_default().whole(), count.min(2 + count % 2)));
        }
        let others: Vec<&[u8]> =
            strings.iter().flat_map(|(string, count)| repeat_n(&**string, *count)).collect();
        let result = bits::combine(operation, &self.string(first)?.unwrap_or_default().whole(), &others);
        drop(strings);
        let len = result.len() as u64;
        if result.is_empty() {
            self.delete_key(unit, destination);
        } else {
            if let Some(old) = self.keyspace.put(destination, Value::String(Bytes::from(result).into()), None)
            {
                unit.removed(destination, old);
            }
            unit.event(EventClass::String, "set", destination);
        }
        Ok(int(len))
    }
}
