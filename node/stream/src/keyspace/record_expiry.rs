//! Finds the streams whose deduplication records have expired.
//!
//! The index is derived from the streams and is not stored. It is separate from the deadlines of keys, because those
//! decide what older log entries do.

use super::{Indexed, Keyspace, SlotData};
use crate::cow_map::CowMap;
use bytes::Bytes;

/// The first entry of each slot's [`SlotData::records`], as (expiry, slot).
#[derive(Clone, Default)]
pub(super) struct RecordIndex(CowMap<(u64, u16), ()>);

impl RecordIndex {
    pub(super) const EMPTY: RecordIndex = RecordIndex(CowMap::EMPTY);

    /// Moves a key whose oldest record's expiry has changed.
    pub(super) fn update(
        &mut self,
        data: &mut SlotData,
        (slot, key): (u16, &[u8]),
        before_ms: Option<u64>,
        after_ms: Option<u64>,
    ) {
        if before_ms == after_ms {
            return;
        }
        self.remove_slot(slot, data);
        let key = Bytes::copy_from_slice(key);
        if let Some(at_ms) = before_ms {
            data.records.remove(&(at_ms, key.clone()));
        }
        if let Some(at_ms) = after_ms {
            data.records.insert((at_ms, key), ());
        }
        self.add_slot(slot, data);
    }

    pub(super) fn add_slot(&mut self, slot: u16, data: &SlotData) {
        if let Some(((at_ms, _), ())) = data.records.first() {
            self.0.insert((*at_ms, slot), ());
        }
    }

    pub(super) fn remove_slot(&mut self, slot: u16, data: &SlotData) {
        if let Some(((at_ms, _), ())) = data.records.first() {
            self.0.remove(&(*at_ms, slot));
        }
    }
}

impl Keyspace {
    /// When the next deduplication record can be freed, in any slot.
    pub(crate) fn next_record_expiry_ms(&self) -> Option<u64> {
        self.records.0.first().map(|((at_ms, _), ())| *at_ms)
    }

    /// Frees up to `limit` expired records of the first stream in the index. Returns `None` if no stream has any.
    ///
    /// The key's version stays, so WATCH is unaffected. The stream's version rises, because a script that found one of
    /// these records would not find it when its writes are applied: it has to run again.
    pub(crate) fn expire_records(&mut self, now_ms: u64, limit: usize) -> Option<usize> {
        let (&(_, slot), ()) = self.records.0.first().filter(|((at_ms, _), ())| *at_ms <= now_ms)?;
        let data = self.slots.get_mut(&slot)?;
        let key = data.records.first().map(|((_, key), ())| key.clone())?;
        let (item, ()) = data.keys.get_pair_mut(&key[..])?;
        let before = Indexed::of(item);
        self.version += 1;
        let version = self.version;
        let (_, freed) = item.change_stream(version, |stream| {
            stream.version = version;
            stream.idempotence_mut().forget_old(now_ms, limit)
        })?;
        let after = Indexed::of(item);
        data.reindex((slot, &key), &before, &after, &mut self.deadlines, &mut self.records);
        before.replace_in(&mut self.stats, &mut self.fingerprint, &after);
        Some(freed)
    }
}
