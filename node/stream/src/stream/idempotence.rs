//! Deduplication for `XADD ... IDMP`: records each producer's recent adds, so that a retry gets the ID of the
//! original entry.
//!
//! A record is removed once it is older than IDMP-DURATION, when its producer has more than IDMP-MAXSIZE records, or
//! when those settings change. Lookups ignore expired records. Each add frees a few of them, and the leader frees the
//! rest with [`Command::ExpireRecords`](crate::Command::ExpireRecords).

mod producer;

pub(crate) use producer::{Producer, ProducerDebris, Record};

use super::Stream;
use crate::command::{IDMP_DURATION_S_DEFAULT, IDMP_MAXSIZE_DEFAULT, Idempotent};
use crate::containers::CowMap;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// The maximum number of records in one stream, over all producers.
const RECORDS_MAX: u64 = 1_000_000;
/// The maximum cost of the records of one stream.
const COST_MAX: u64 = 64 << 20;
/// The maximum number of expired records that each add frees. It is above one, so that they are freed faster than new
/// ones are added.
const FREED_PER_ADD: usize = 16;
/// The cost of a record and of a producer, without their IDs and names. These decide which adds are refused, so they
/// are part of the log's format, and do not follow the memory that is used.
const RECORD: u64 = 160;
const PRODUCER: u64 = 224;
/// The memory of a producer besides its name and records, as measured by tests/estimates.rs.
const PRODUCER_BYTES: u64 = 456;

/// The deduplication settings, counters and records of one stream.
///
/// Invariants: every producer has at least one record. `by_age` holds each producer once, with the time of its oldest
/// record. `records`, `cost` and `memory_bytes` are totals over all producers.
#[derive(Clone)]
pub(crate) struct Idempotence {
    pub(crate) duration_s: u32,
    pub(crate) maxsize: u32,
    pub(crate) producers: Producers,
    by_age: CowMap<(u64, Bytes), ()>,
    pub(crate) records: u64,
    cost: u64,
    memory_bytes: u64,
    /// The number of records ever created.
    pub(crate) added: u64,
    /// The number of adds that were duplicates of an earlier one.
    pub(crate) duplicates: u64,
}

/// The producers of a stream, by name.
pub(crate) type Producers = CowMap<Bytes, Arc<Producer>>;

impl Default for Idempotence {
    fn default() -> Self {
        Idempotence::new(IDMP_DURATION_S_DEFAULT, IDMP_MAXSIZE_DEFAULT)
    }
}

impl Idempotence {
    /// The default values of IDMP-DURATION and IDMP-MAXSIZE.
    pub(crate) const DEFAULTS: (u32, u32) = (IDMP_DURATION_S_DEFAULT, IDMP_MAXSIZE_DEFAULT);

    pub(crate) fn new(duration_s: u32, maxsize: u32) -> Idempotence {
        Idempotence {
            duration_s,
            maxsize,
            producers: CowMap::new(),
            by_age: CowMap::new(),
            records: 0,
            cost: 0,
            memory_bytes: 0,
            added: 0,
            duplicates: 0,
        }
    }

    /// Whether the settings are the defaults, and no add has ever been recorded.
    pub(crate) fn is_untouched(&self) -> bool {
        let settings = (self.duration_s, self.maxsize);
        settings == (IDMP_DURATION_S_DEFAULT, IDMP_MAXSIZE_DEFAULT)
            && (self.records, self.added, self.duplicates) == (0, 0, 0)
    }

    /// An estimate of the memory that the records use.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Returns the entry ID of an earlier add with the same producer and idempotent ID, unless its record has
    /// expired.
    pub(crate) fn find(&self, add: &Idempotent, now_ms: u64) -> Option<EntryId> {
        let producer = self.producers.get(&add.producer[..])?;
        let record = producer.find(&add.iid)?;
        (!self.is_old(record.at_ms, now_ms)).then_some(record.id)
    }

    fn is_old(&self, at_ms: u64, now_ms: u64) -> bool {
        at_ms.saturating_add(u64::from(self.duration_s) * 1000) <= now_ms
    }

    /// Frees a few expired records, and returns whether there is room for a record of `add`.
    #[must_use]
    pub(crate) fn make_room(&mut self, add: &Idempotent, now_ms: u64) -> bool {
        self.forget_old(now_ms, FREED_PER_ADD);
        let producer = self.producers.get(&add.producer[..]);
        let replaces = producer.is_some_and(|known| known.len() >= self.maxsize as usize);
        let new = cost(add.iid.len()) + if producer.is_none() { cost_of_producer(&add.producer) } else { 0 };
        self.cost + new <= COST_MAX && (self.records < RECORDS_MAX || replaces)
    }

    /// The time at which the oldest record can be freed. It is rounded up to a whole second, so that a busy stream
    /// rarely changes its position in the keyspace's expiry index.
    pub(crate) fn next_expiry_ms(&self) -> Option<u64> {
        let ((at_ms, _), ()) = self.by_age.first()?;
        Some((at_ms.div_ceil(1000) + u64::from(self.duration_s)).saturating_mul(1000))
    }

    /// Frees up to `limit` expired records, oldest first, and returns their number.
    pub(crate) fn forget_old(&mut self, now_ms: u64, limit: usize) -> usize {
        for freed in 0..limit {
            match self.by_age.first() {
                Some(((at_ms, producer), ())) if self.is_old(*at_ms, now_ms) => {
                    let producer = producer.clone();
                    self.forget_oldest(&producer);
                }
                _ => return freed,
            }
        }
        limit
    }

    fn forget_oldest(&mut self, producer: &[u8]) {
        let oldest = self.producers.get(producer).and_then(|known| known.oldest());
        if let Some(number) = oldest.map(|row| row.number) {
            self.forget(producer, number);
        }
    }

    fn forget(&mut self, name: &[u8], number: u64) {
        let Some(producer) = self.producers.get_mut(name).map(Arc::make_mut) else { return };
        let (oldest_before, memory_before) = (oldest_ms(producer), producer.memory_bytes());
        let Some(iid_len) = producer.remove(number) else { return };
        let oldest_now = oldest_ms(producer);
        self.records -= 1;
        self.cost -= cost(iid_len);
        self.memory_bytes -= memory_before - producer.memory_bytes();
        if oldest_now.is_none() {
            self.producers.remove(name);
            self.cost -= cost_of_producer(name);
            self.memory_bytes -= memory_of_producer(name);
        }
        self.move_age(name, oldest_before, oldest_now);
    }

    fn move_age(&mut self, name: &[u8], from: Option<u64>, to: Option<u64>) {
        if from == to {
            return;
        }
        let name = Bytes::copy_from_slice(name);
        if let Some(from) = from {
            self.by_age.remove(&(from, name.clone()));
        }
        if let Some(to) = to {
            self.by_age.insert((to, name), ());
        }
    }

    /// Records that `add` created the entry `id`. If the producer has the maximum number of records, its oldest one
    /// is removed. The caller has checked that [`Idempotence::find`] finds no record of `add`.
    ///
    /// A producer's records must be in time order, but restored ones may be dated in the future. Those are first
    /// moved back to `ceiling_ms`. If it is `None`, as under the original rules, they stay, and the new record is
    /// lost.
    pub(crate) fn remember(&mut self, add: &Idempotent, id: EntryId, now_ms: u64, ceiling_ms: Option<u64>) {
        let at_ms = ceiling_ms.map_or(0, |ceiling_ms| self.clamp(&add.producer, ceiling_ms)).max(now_ms);
        // An expired record with the same idempotent ID may not have been freed yet.
        if self.by_age.first().is_some_and(|((oldest_ms, _), ())| self.is_old(*oldest_ms, now_ms)) {
            self.remove(&add.producer, &add.iid);
        }
        let full = |known: &Arc<Producer>| known.len() >= self.maxsize as usize;
        if self.producers.get(&add.producer[..]).is_some_and(full) {
            self.forget_oldest(&add.producer);
        }
        self.push(&add.producer, &add.iid, id, at_ms);
        self.added = self.added.saturating_add(1);
    }

    /// Lowers the times of a producer's records to at most `ceiling_ms`. Returns the time of its newest record, or 0
    /// if it has none.
    fn clamp(&mut self, name: &[u8], ceiling_ms: u64) -> u64 {
        let Some(producer) = self.producers.get(name) else { return 0 };
        let newest_ms = producer.newest_ms();
        if newest_ms > ceiling_ms {
            let ahead = producer.rows_from(0).filter(|row| row.at_ms > ceiling_ms);
            let ahead = Vec::from_iter(ahead.map(|row| (row.number, row.to_record())));
            ahead.iter().for_each(|(number, _)| self.forget(name, *number));
            ahead.iter().for_each(|(_, record)| _ = self.push(name, &record.iid, record.id, ceiling_ms));
        }
        newest_ms.min(ceiling_ms)
    }

    /// Removes one record, if it exists.
    pub(crate) fn remove(&mut self, producer: &[u8], iid: &[u8]) {
        if let Some(number) = self.producers.get(producer).and_then(|known| Some(known.find(iid)?.number)) {
            self.forget(producer, number);
        }
    }

    /// Appends a record to those of a producer. Returns false if its idempotent ID is already recorded, or if it is
    /// older than the producer's last record.
    pub(crate) fn insert(&mut self, name: &[u8], record: Record) -> bool {
        self.push(name, &record.iid, record.id, record.at_ms)
    }

    fn push(&mut self, name: &[u8], iid: &[u8], id: EntryId, at_ms: u64) -> bool {
        if !self.producers.contains_key(name) {
            self.producers.insert(Bytes::copy_from_slice(name), Arc::default());
            self.cost += cost_of_producer(name);
            self.memory_bytes += memory_of_producer(name);
            self.move_age(name, None, Some(at_ms));
        }
        let Some(producer) = self.producers.get_mut(name).map(Arc::make_mut) else { return false };
        let memory_before = producer.memory_bytes();
        if !producer.push(iid, id, at_ms) {
            return false;
        }
        self.records += 1;
        self.cost += cost(iid.len());
        self.memory_bytes += producer.memory_bytes() - memory_before;
        true
    }

    /// Changes the settings. If they differ from the current ones, removes all records and returns them for the
    /// caller to free.
    pub(crate) fn configure(&mut self, duration_s: Option<u32>, maxsize: Option<u32>) -> Option<Producers> {
        let duration_s = duration_s.unwrap_or(self.duration_s);
        let maxsize = maxsize.unwrap_or(self.maxsize);
        if (duration_s, maxsize) == (self.duration_s, self.maxsize) {
            return None;
        }
        let (added, duplicates) = (self.added, self.duplicates);
        let before = core::mem::replace(
            self,
            Idempotence { added, duplicates, ..Idempotence::new(duration_s, maxsize) },
        );
        Some(before.producers)
    }
}

impl Stream {
    /// Moves the records that are dated in the future back to `now_ms`, so that they expire on time.
    pub(crate) fn clamp_records(&mut self, now_ms: u64) {
        if let Some(known) = self.idempotence.as_mut().map(Arc::make_mut) {
            known.producers.clone().iter().for_each(|(name, _)| _ = known.clamp(name, now_ms));
        }
    }
}

fn oldest_ms(producer: &Producer) -> Option<u64> {
    producer.oldest().map(|row| row.at_ms)
}

fn memory_of_producer(name: &[u8]) -> u64 {
    PRODUCER_BYTES + 2 * name.len() as u64
}

fn cost(iid_len: usize) -> u64 {
    RECORD + iid_len as u64
}

fn cost_of_producer(name: &[u8]) -> u64 {
    PRODUCER + 2 * name.len() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::containers::HashIndex;
    use alloc::{collections::BTreeMap, string::ToString};

    fn colliding_ids() -> [Bytes; 2] {
        let mut seen = BTreeMap::new();
        let mut ids = (0..u32::MAX).map(|n| Bytes::from(n.to_string()));
        ids.find_map(|iid| Some([seen.insert(HashIndex::hash(&iid), iid.clone())?, iid])).unwrap()
    }

    #[test]
    fn ids_with_the_same_hash_are_different_adds() {
        let adds = colliding_ids().map(|iid| Idempotent { producer: "p".into(), iid });
        let (first, second) = (EntryId::new(1, 0), EntryId::new(2, 0));
        let found = |known: &Idempotence| adds.each_ref().map(|add| known.find(add, 0));
        let mut known = Idempotence::default();
        known.remember(&adds[0], first, 0, None);
        assert_eq!(found(&known), [Some(first), None]);
        known.remember(&adds[1], second, 0, None);
        assert_eq!(found(&known), [Some(first), Some(second)]);

        let mut clone = known.clone();
        known.remove(b"p", &adds[0].iid);
        clone.remove(b"p", &adds[1].iid);
        assert_eq!([found(&known), found(&clone)], [[None, Some(second)], [Some(first), None]]);
    }
}
