//! Reads of strings, of keys of any type, and of slots.

use crate::command::{CommonPart, Key};
use crate::machine::Machine;
use crate::rdb::Dump;
use crate::reply::{Lcs, Refusal, Reply, ReplyMeter, int};
use crate::values::{Item, StringValue, Value};
use alloc::{format, string::String};
use bytes::Bytes;
use core::ops::Range;
use weir_types::Slot;

impl Machine {
    pub(crate) fn get(&self, key: &Key, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        match self.keyspace.get(key).map(Item::value) {
            None => Ok(Reply::NilBulk),
            Some(Value::String(StringValue::Whole(bytes))) => Ok(Reply::Bulk(bytes)),
            Some(Value::String(value)) => Ok(metered(&value, 0..value.len(), meter)),
            Some(_) => Err(Refusal::wrong_type()),
        }
    }

    pub(crate) fn get_many(&self, keys: &[Key], meter: &ReplyMeter) -> Reply {
        let value = |key: &Key| match self.keyspace.get(key).map(Item::value) {
            Some(Value::String(StringValue::Whole(bytes))) => {
                meter.add(bytes.len()).then_some(Reply::Bulk(bytes))
            }
            Some(Value::String(value)) => Some(metered(&value, 0..value.len(), meter)),
            _ => Some(Reply::NilBulk),
        };
        Reply::Array(keys.iter().map_while(value).collect())
    }

    /// Both ends are included; what lies outside of the string is left out.
    pub(crate) fn get_range(
        &self,
        key: &Key,
        start: i64,
        end: i64,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let Some(item) = self.keyspace.get(key) else { return Ok(Reply::Bulk(Bytes::new())) };
        let Value::String(value) = item.value() else { return Err(Refusal::wrong_type()) };
        let len = value.len() as i64;
        let from_front = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
        // An end that lies before the string is cut to its first byte, unless start and end are both counted from the
        // end and out of order.
        if start < 0 && end < 0 && start > end {
            return Ok(Reply::Bulk(Bytes::new()));
        }
        let (start, end) = (from_front(start), from_front(end).min(len - 1));
        if len == 0 || start > end {
            return Ok(Reply::Bulk(Bytes::new()));
        }
        Ok(metered(&value, start as usize..end as usize + 1, meter))
    }

    pub(crate) fn exists(&self, keys: &[Key]) -> Reply {
        int(keys.iter().filter(|key| self.keyspace.get(key).is_some()).count() as u64)
    }

    pub(crate) fn type_of(&self, key: &Key) -> Reply {
        Reply::Simple(self.keyspace.get(key).map_or("none", Item::type_name))
    }

    pub(crate) fn ttl(&self, now_ms: u64, key: &Key, seconds: bool, absolute: bool) -> Reply {
        let Some(item) = self.keyspace.get(key) else { return Reply::Int(-2) };
        let Some(deadline) = item.deadline_ms() else { return Reply::Int(-1) };
        let ms = if absolute { deadline } else { deadline.saturating_sub(now_ms) };
        int(if seconds { ms.saturating_add(500) / 1000 } else { ms })
    }

    pub(crate) fn dump(&self, key: &Key) -> Reply {
        self.keyspace.get(key).map_or(Reply::NilBulk, |item| Reply::Dump(Dump(item.value())))
    }

    pub(crate) fn count_keys_in_slot(&self, slot: Slot) -> Reply {
        int(self.keyspace.slot(slot).map_or(0, |keys| keys.len() as u64))
    }

    pub(crate) fn get_keys_in_slot(&self, slot: Slot, count: u64) -> Reply {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let keys = self.keyspace.slot(slot).into_iter().flat_map(|keys| keys.iter());
        let key = |item: &Item| Reply::Bulk(Bytes::copy_from_slice(item.key()));
        Reply::Array(keys.take(count).map(|(item, ())| key(item)).collect())
    }

    pub(crate) fn lcs(&self, first: &Key, second: &Key, want: CommonPart) -> Result<Reply, Refusal> {
        let string = |key: &Key| match self.keyspace.get(key).map(Item::value) {
            None => Ok(StringValue::default()),
            Some(Value::String(value)) => Ok(value),
            Some(_) => Err(Refusal::no_strings()),
        };
        Ok(Reply::Lcs(Lcs { first: string(first)?, second: string(second)?, want }))
    }
}

/// A part of a string. Reading a patched string copies it, so the meter is asked first.
fn metered(value: &StringValue, range: Range<usize>, meter: &ReplyMeter) -> Reply {
    let is_wanted = !value.view().is_patched() || meter.add(range.len()) && meter.copies();
    if is_wanted { Reply::Bulk(value.slice(range)) } else { Reply::NilBulk }
}

/// XXH3 of a string, as DIGEST returns it.
pub(crate) fn digest(value: &[u8]) -> String {
    format!("{:016x}", twox_hash::XxHash3_64::oneshot(value))
}
