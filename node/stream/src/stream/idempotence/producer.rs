//! The deduplication records of one producer, packed into chunks in the order of their arrival.

use crate::base::hex_tail::{self, Buffer};
use crate::base::varint::{self, put_u64, take_str, take_u64};
use crate::containers::{CowMap, Debris, HashDebris, HashIndex, Start, differences, unshared};
use alloc::vec::Vec;
use bytes::Bytes;
use core::{cell::Cell, ops::Range};
use triomphe::Arc;
use weir_types::EntryId;

/// The maximum size of a chunk with several rows. It bounds what a lookup scans and what a change copies.
const CHUNK_BYTES_MAX: usize = if cfg!(test) { 40 } else { 1024 };
/// A record's number is its chunk's number times this, plus its place in the chunk.
const PLACES: u64 = 256;
/// The index names a chunk by a tag from 1 to this.
const TAGS: u64 = if cfg!(test) { 3 } else { u16::MAX as u64 };
/// The memory of a record besides its packed ID, with its share of the index, as measured by tests/estimates.rs.
const RECORD_BYTES: u64 = 18;

/// The record of one idempotent add: the producer's ID for it, and the ID of the resulting entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) iid: Bytes,
    pub(crate) id: EntryId,
    /// The time of the add, in Unix milliseconds.
    pub(crate) at_ms: u64,
}

/// The records of one producer. Invariants: their numbers rise, their times do not fall, and no chunk is empty.
#[derive(Clone, Default)]
pub(crate) struct Producer {
    chunks: CowMap<u64, Arc<Chunk>>,
    /// The tag of each record's chunk, by the hash of its idempotent ID.
    index: HashIndex<u16>,
    len: usize,
    memory_bytes: u64,
    /// The lowest number that no record has had.
    next_number: u64,
    newest_ms: u64,
}

/// A row is a byte for its place, and a string. That holds three varints, and then the packed idempotent ID. The varints
/// are the time since `base_ms`, the entry ID's distance from that time, and the entry ID's sequence.
#[derive(Clone)]
struct Chunk {
    base_ms: u64,
    rows: Vec<u8>,
}

/// A record in its chunk.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Row<'a> {
    pub(crate) number: u64,
    pub(crate) at_ms: u64,
    pub(crate) id: EntryId,
    packed_iid: &'a [u8],
}

impl Producer {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// An estimate of the records' memory. It does not depend on the chunks, which differ between replicas.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    pub(super) fn oldest(&self) -> Option<Row<'_>> {
        self.chunks.first().and_then(|(key, chunk)| chunk.iter(*key).next())
    }

    /// The time of the newest record, or 0 if there is none.
    pub(super) fn newest_ms(&self) -> u64 {
        self.newest_ms
    }

    /// The records from the number `from` on, oldest first.
    pub(crate) fn rows_from(&self, from: u64) -> impl Iterator<Item = Row<'_>> {
        let chunks = self.chunks.iter_from(Start::At(&(from / PLACES)));
        chunks.flat_map(|(key, chunk)| chunk.iter(*key)).skip_while(move |row| row.number < from)
    }

    pub(super) fn find(&self, iid: &[u8]) -> Option<Row<'_>> {
        self.find_hashed(iid, HashIndex::hash(iid))
    }

    fn find_hashed(&self, iid: &[u8], hash: u32) -> Option<Row<'_>> {
        let found = Cell::new(None);
        self.index.find(hash, |tag| {
            found.set(self.find_tagged(&hex_tail::pack(iid), tag));
            found.get().is_some()
        });
        found.get()
    }

    /// Searches the chunks with this tag. Within IDMP-MAXSIZE, that is normally one.
    fn find_tagged(&self, packed_iid: &[u8], tag: u16) -> Option<Row<'_>> {
        let (first, last) = (*self.chunks.first()?.0, *self.chunks.last()?.0);
        let from = first + (TAGS + u64::from(tag) - u64::from(tag_of(first))) % TAGS;
        (from..=last)
            .step_by(TAGS as usize)
            .find_map(|key| self.chunks.get(&key)?.iter(key).find(|row| row.packed_iid == packed_iid))
    }

    /// Appends a record. Returns false if its idempotent ID is already recorded, or if it is older than the newest one.
    pub(super) fn push(&mut self, iid: &[u8], id: EntryId, at_ms: u64) -> bool {
        let hash = HashIndex::hash(iid);
        if at_ms < self.newest_ms || self.find_hashed(iid, hash).is_some() {
            return false;
        }
        let packed_iid = hex_tail::pack(iid);
        let mut row = Row { number: self.next_number, at_ms, id, packed_iid: &packed_iid };
        if !self.chunks.get_mut(&(row.number / PLACES)).is_some_and(|open| unshared(open).push(row)) {
            row.number = row.number.next_multiple_of(PLACES);
            let mut chunk = Chunk { base_ms: at_ms, rows: Vec::new() };
            chunk.push(row);
            self.chunks.insert(row.number / PLACES, Arc::new(chunk));
        }
        self.index.insert(hash, tag_of(row.number / PLACES));
        self.len += 1;
        self.memory_bytes += row.memory_bytes();
        (self.next_number, self.newest_ms) = (row.number + 1, at_ms);
        true
    }

    /// Removes a record, and returns the length of its idempotent ID.
    pub(super) fn remove(&mut self, number: u64) -> Option<usize> {
        let key = number / PLACES;
        let chunk = unshared(self.chunks.get_mut(&key)?);
        let (span, row) = chunk.spans(key).find(|(_, row)| row.number == number)?;
        let (iid, ends_chunk) = (row.iid(), span.end == chunk.rows.len());
        self.index.remove(HashIndex::hash(&iid), tag_of(key));
        self.len -= 1;
        self.memory_bytes -= row.memory_bytes();
        chunk.rows.drain(span);
        if chunk.rows.is_empty() {
            self.chunks.remove(&key);
        } else if chunk.rows.len() < chunk.rows.capacity() / 4 {
            chunk.rows.shrink_to_fit();
        }
        if ends_chunk {
            let newest = self.chunks.last().and_then(|(key, chunk)| chunk.iter(*key).last());
            self.newest_ms = newest.map_or(0, |row| row.at_ms);
        }
        Some(iid.len())
    }

    /// The records to remove from `old`, and those to append then, to get these records.
    pub(crate) fn changes_since<'a>(&'a self, old: &'a Producer) -> (Vec<Row<'a>>, Vec<Row<'a>>) {
        let added = self.rows_not_in(old);
        // Records can only be appended. A producer that expired and came back numbers them from 0 again.
        if added.first().is_some_and(|row| row.number < old.next_number) {
            return (old.rows_from(0).collect(), self.rows_from(0).collect());
        }
        (old.rows_not_in(self), added)
    }

    pub(crate) fn into_debris(self) -> ProducerDebris {
        ProducerDebris(self.chunks.into_debris(), self.index.into_debris())
    }

    fn rows_not_in<'a>(&'a self, other: &'a Producer) -> Vec<Row<'a>> {
        let rows = |chunk: Option<&'a (u64, Arc<Chunk>)>| {
            chunk.into_iter().flat_map(|(key, chunk)| chunk.iter(*key)).map(|row| (row.number, row))
        };
        self.chunks
            .diff(Some(&other.chunks))
            .filter(|pair| !matches!(pair, (Some((_, other)), Some((_, own))) if Arc::ptr_eq(other, own)))
            .flat_map(|(other, own)| differences(rows(other), rows(own)))
            .filter_map(|(_, row)| row)
            .collect()
    }
}

/// A producer that is being freed.
pub(crate) struct ProducerDebris(Debris<u64, Arc<Chunk>>, HashDebris<u16>);

impl ProducerDebris {
    /// As [`Debris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.0.drop_slice(budget, drop) || self.1.drop_slice(budget, drop)
    }
}

impl Chunk {
    /// Appends a row, and returns whether it fitted. An empty chunk takes any row.
    fn push(&mut self, row: Row<'_>) -> bool {
        let distance = row.id.ms.wrapping_sub(row.at_ms).cast_signed();
        let zigzag = ((distance << 1) ^ (distance >> 63)).cast_unsigned();
        let numbers = [row.at_ms.wrapping_sub(self.base_ms), zigzag, row.id.seq];
        let body = numbers.into_iter().map(varint::len).sum::<usize>() + row.packed_iid.len();
        let len = self.rows.len() + 1 + varint::len(body as u64) + body;
        if len > CHUNK_BYTES_MAX && !self.rows.is_empty() {
            self.rows.shrink_to_fit();
            return false;
        }
        let capacity = len.next_power_of_two().min(CHUNK_BYTES_MAX).max(len);
        self.rows.reserve_exact(capacity - self.rows.len());
        self.rows.push((row.number % PLACES) as u8);
        put_u64(&mut self.rows, body as u64);
        numbers.into_iter().for_each(|number| put_u64(&mut self.rows, number));
        self.rows.extend_from_slice(row.packed_iid);
        true
    }

    /// `key` is the chunk's number.
    fn iter(&self, key: u64) -> impl Iterator<Item = Row<'_>> {
        self.spans(key).map(|(_, row)| row)
    }

    /// Each row with its range of bytes.
    fn spans(&self, key: u64) -> impl Iterator<Item = (Range<usize>, Row<'_>)> {
        let mut rest = &self.rows[..];
        core::iter::from_fn(move || {
            let start = self.rows.len() - rest.len();
            let number = key * PLACES + u64::from(*rest.split_off_first()?);
            let mut body = take_str(&mut rest);
            let at_ms = self.base_ms.wrapping_add(take_u64(&mut body));
            let zigzag = take_u64(&mut body);
            let distance = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
            let id = EntryId::new(at_ms.wrapping_add(distance), take_u64(&mut body));
            Some((start..self.rows.len() - rest.len(), Row { number, at_ms, id, packed_iid: body }))
        })
    }
}

impl Row<'_> {
    pub(crate) fn iid(&self) -> Buffer {
        hex_tail::unpack(self.packed_iid)
    }

    pub(crate) fn to_record(self) -> Record {
        Record { iid: Bytes::copy_from_slice(&self.iid()), id: self.id, at_ms: self.at_ms }
    }

    fn memory_bytes(&self) -> u64 {
        // Chunks add about an eighth to their rows.
        RECORD_BYTES + self.packed_iid.len() as u64 * 9 / 8
    }
}

fn tag_of(key: u64) -> u16 {
    (key % TAGS + 1) as u16
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use proptest::prelude::*;

    #[test]
    fn a_chunk_that_never_fills_runs_out_of_places_safely() {
        let mut producer = Producer::default();
        for n in 0..3 * PLACES {
            assert!(producer.push(&[n as u8], EntryId::new(n, 0), n));
            if producer.len() > 2 {
                let Row { number, at_ms, .. } = producer.oldest().unwrap();
                assert_eq!((at_ms, producer.remove(number)), (n - 2, Some(1)));
                assert_eq!(producer.index.find(HashIndex::hash(&[at_ms as u8]), |_| true), None);
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn it_behaves_like_a_list_of_records(
            steps in prop::collection::vec((0..100, 0..60usize, 0..9u64, prop_oneof![0..900u64, any::<u64>()]), 400),
        ) {
            let (mut producer, mut model) = (Producer::default(), Vec::<Record>::new());
            let (mut old, mut copy) = (producer.clone(), model.clone());
            for (step, (kind, name, ahead_ms, ms)) in (0..).zip(steps) {
                let iid = Bytes::from(format!("{name:0width$x}", width = name * (name % 3)));
                let known = model.iter().position(|record| record.iid == iid);
                prop_assert_eq!(producer.find(&iid).map(Row::to_record), known.map(|at| model[at].clone()));
                let (id, at_ms) = (EntryId::new(ms, ms / 2), step + ahead_ms);
                if kind == 0 {
                    (producer, model) = Default::default();
                } else if let (..70, Some(at)) = (kind, known) {
                    prop_assert_eq!(producer.remove(producer.find(&iid).unwrap().number), Some(iid.len()));
                    model.remove(at);
                } else {
                    let fits = known.is_none() && model.last().is_none_or(|last| last.at_ms <= at_ms);
                    prop_assert_eq!(producer.push(&iid, id, at_ms), fits);
                    model.extend(fits.then_some(Record { iid, id, at_ms }));
                }
                prop_assert_eq!(producer.newest_ms(), model.last().map_or(0, |last| last.at_ms));
                if step % 9 == 0 {
                    let (removed, added) = producer.changes_since(&old);
                    copy.retain(|record| removed.iter().all(|row| row.iid()[..] != record.iid));
                    copy.extend(added.into_iter().map(Row::to_record));
                    prop_assert_eq!(&copy, &model);
                    prop_assert_eq!(&Vec::from_iter(producer.rows_from(0).map(Row::to_record)), &model);
                    old = producer.clone();
                }
            }
        }
    }
}
