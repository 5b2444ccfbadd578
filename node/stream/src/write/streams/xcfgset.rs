//! XCFGSET, which sets a stream's deduplication window and retention limits, and XIDMPRECORD.

use super::queue_change::QueueChange;
use crate::command::{Idempotent, Key, Rule};
use crate::keyspace::Garbage;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::Retention;
use weir_types::EntryId;

impl Machine {
    /// Changes the deduplication window. If the settings change, the existing records are discarded.
    pub(crate) fn xcfgset(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        duration_s: Option<u32>,
        maxsize: Option<u32>,
    ) -> Result<Reply, Refusal> {
        self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)?;
        let forgotten = self
            .keyspace
            .change_stream(key, |stream| stream.idempotence_mut().configure(duration_s, maxsize));
        if let Some(producers) = forgotten.flatten() {
            unit.discard(Garbage::of_producers(producers));
        }
        Ok(Reply::Ok)
    }

    /// Sets the retention limits of an existing stream, and trims it to them at once. `None` keeps a limit, and 0
    /// removes it.
    pub(crate) fn retain(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        maxlen: Option<u64>,
        duration_s: Option<u32>,
        bytes: Option<u64>,
    ) -> Reply {
        let settings = self.settings;
        let rules = self.rules;
        self.change_queue(unit, key, |stream, unit| {
            let before = stream.retention;
            stream.retention = Retention {
                maxlen: maxlen.unwrap_or(before.maxlen),
                duration_s: duration_s.unwrap_or(before.duration_s),
                bytes: bytes.unwrap_or(before.bytes),
            };
            let has_trimmed = stream.keep_bounds(unit, &settings, rules) > 0;
            if has_trimmed {
                unit.event(EventClass::Stream, "xtrim", key);
            }
            ((), QueueChange::NOTHING.with_trim(has_trimmed))
        });
        Reply::Ok
    }

    /// Sets RETAIN-UNACKED together with the limits of [`Machine::retain`].
    pub(crate) fn set_retention(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        unacked: Option<bool>,
        (maxlen, duration_s, bytes): (Option<u64>, Option<u32>, Option<u64>),
    ) {
        if unacked == Some(true) && self.rules.has(Rule::RetentionCountsLiveBytes) {
            // The new limits must not count the finished entries.
            self.retain_unacked(unit, key, true);
            self.retain(unit, key, maxlen, duration_s, bytes);
        } else {
            self.retain(unit, key, maxlen, duration_s, bytes);
            unacked.map(|enabled| self.retain_unacked(unit, key, enabled));
        }
    }

    /// Records an existing entry as the result of the idempotent add `add`. Repeating the command has no further
    /// effect.
    pub(crate) fn xidmprecord(
        &mut self,
        unit: &Unit,
        key: &Key,
        add: &Idempotent,
        id: EntryId,
    ) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)?;
        if !stream.entries.has(id) {
            return Err(Refusal::xidmprecord_without_entry());
        }
        let known = stream.idempotence.as_ref().and_then(|known| known.find(add, unit.now_ms));
        match known {
            Some(known) if known == id => return Ok(Reply::Ok),
            Some(_) => return Err(Refusal::xidmprecord_of_another()),
            None => {}
        }
        let ceiling_ms = self.record_ceiling_ms(unit);
        let recorded = self.keyspace.change_stream(key, |stream| {
            let idempotence = stream.idempotence_mut();
            if !idempotence.make_room(add, unit.now_ms) {
                return Err(Refusal::idempotence_is_full());
            }
            idempotence.remember(add, id, unit.now_ms, ceiling_ms);
            Ok(Reply::Ok)
        });
        recorded.unwrap_or(Ok(Reply::Ok))
    }
}
