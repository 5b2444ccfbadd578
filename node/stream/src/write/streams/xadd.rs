//! XADD: chooses the ID, appends the entry, records it for deduplication, trims the stream and wakes blocked readers.

use super::queue_change::QueueChange;
use crate::command::{AddId, Idempotent, Key, Refs, Rule, Xadd};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::Idempotence;
use crate::values::Value;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xadd(&mut self, unit: &mut Unit, add: &Xadd, refs: Refs) -> Result<Reply, Refusal> {
        if add.id == AddId::Given(EntryId::MIN) {
            return Err(Refusal::xadd_zero_id());
        }
        if add.fields.is_empty() || !add.fields.len().is_multiple_of(2) {
            return Err(Refusal::wrong_arity("xadd"));
        }
        if let AddId::Once(once) = &add.id {
            if add.no_mkstream && self.keyspace.stream(&add.key)?.is_none() {
                return Ok(Reply::NilBulk);
            }
            if let Some(first) = self.find_duplicate(unit, &add.key, once)? {
                return Ok(Reply::Id(first));
            }
        }
        // Try the append first. The stream usually exists, and then its key is looked up only once.
        let added = match self.append(unit, add, refs) {
            Some(added) => added,
            None if self.keyspace.stream(&add.key)?.is_none() && add.no_mkstream => {
                return Ok(Reply::NilBulk);
            }
            None => {
                self.keyspace.put(&add.key, Value::Stream(unit.new_stream()), None);
                self.append(unit, add, refs).unwrap_or_else(|| Err(Refusal::wrong_type()))
            }
        };
        let (id, trimmed) = added?;
        unit.event(EventClass::Stream, "xadd", &add.key);
        if trimmed > 0 {
            unit.event(EventClass::Stream, "xtrim", &add.key);
            self.update_queue(unit, &add.key, QueueChange::NOTHING.with_trim(true));
        }
        unit.entry_added(&add.key, id, add.trim.is_some());
        Ok(Reply::Id(id))
    }

    /// Appends the entry and trims the stream. Returns the new ID and the number of entries trimmed, or `None` if the
    /// key does not hold a stream.
    fn append(&mut self, unit: &mut Unit, add: &Xadd, refs: Refs) -> Option<Result<(EntryId, u64), Refusal>> {
        let (settings, rules, ceiling_ms) = (self.settings, self.rules, self.record_ceiling_ms(unit));
        self.keyspace.try_change_stream(&add.key, |stream| {
            let id = choose_id(&add.id, stream.entries.last_id, unit.now_ms)?;
            stream.append(id, &add.fields, &settings, unit.now_ms);
            if let AddId::Once(once) = &add.id {
                stream.idempotence_mut().remember(once, id, unit.now_ms, ceiling_ms);
            }
            stream.count_appended(rules);
            let trimmed =
                add.trim.as_ref().map_or(0, |trim| stream.trim_as_asked(unit, trim, refs, &settings, rules));
            Ok((id, trimmed + stream.keep_bounds(unit, &settings, rules)))
        })
    }

    /// The latest time that a deduplication record may have, or `None` under the original rules, which set no limit.
    pub(super) fn record_ceiling_ms(&self, unit: &Unit) -> Option<u64> {
        self.rules.has(Rule::ClampDeduplicationTimes).then(|| self.last_stamp_ms.max(unit.now_ms))
    }

    /// If this idempotent XADD repeats an earlier one, counts the duplicate and returns the ID of the original entry.
    /// Otherwise makes room for a new deduplication record, and fails if there is none.
    fn find_duplicate(
        &mut self,
        unit: &Unit,
        key: &Key,
        once: &Idempotent,
    ) -> Result<Option<EntryId>, Refusal> {
        let make_room = |records: &mut Idempotence| {
            records.make_room(once, unit.now_ms).then_some(()).ok_or_else(Refusal::idempotence_is_full)
        };
        let Some(stream) = self.keyspace.stream(key)?.filter(|stream| stream.idempotence.is_some()) else {
            return make_room(&mut Idempotence::default()).map(|()| None);
        };
        let first = stream.idempotence.as_ref().and_then(|known| known.find(once, unit.now_ms));
        let noted = self.keyspace.change_stream(key, |stream| {
            let idempotence = stream.idempotence_mut();
            match first {
                Some(_) => {
                    idempotence.duplicates = idempotence.duplicates.saturating_add(1);
                    Ok(())
                }
                None => make_room(idempotence),
            }
        });
        noted.unwrap_or(Ok(())).map(|()| first)
    }
}

/// Chooses the ID of a new entry. `last` is the highest ID that the stream has assigned, or `0-0` for a new stream.
fn choose_id(wanted: &AddId, last: EntryId, now_ms: u64) -> Result<EntryId, Refusal> {
    // Once the highest possible ID is used, every XADD gets this error, whichever ID it asks for.
    let next = last.next().ok_or_else(Refusal::xadd_exhausted)?;
    let id = match wanted {
        AddId::Auto | AddId::Once(_) => EntryId::new(now_ms, 0).max(next),
        &AddId::AutoSeq(ms) if ms == last.ms => {
            let seq = last.seq.checked_add(1).ok_or_else(Refusal::xadd_id_not_above_last)?;
            EntryId::new(ms, seq)
        }
        &AddId::AutoSeq(ms) => EntryId::new(ms, 0),
        &AddId::Given(id) => id,
    };
    if id > last { Ok(id) } else { Err(Refusal::xadd_id_not_above_last()) }
}
