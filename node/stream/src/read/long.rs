//! Estimates which queries take long. The server runs those separately, on a clone, so that they delay no other
//! client.

use super::cursor_position;
use crate::command::{
    BitQuery, DeliveryQuery, HashQuery, Key, ListQuery, PendingRange, Query, ReadId, RecordQuery, SetQuery,
    SortedSetQuery, Span, is_point_read,
};
use crate::machine::Machine;
use crate::stream::{EntryStore, Stream};
use crate::values::{Item, List, hyperloglog};
use weir_types::{EntryId, key_slot};

/// Visiting this many elements takes about a millisecond.
const MANY: u64 = 4096;
/// Copying this many bytes takes about as long as visiting one entry, field or member.
pub(crate) const STEP_BYTES: u64 = 1024;

impl Machine {
    /// Whether the query may take milliseconds. The estimate is cheap, and errs towards true for a query that finds
    /// little in a large value.
    pub fn is_long(&self, query: &Query) -> bool {
        self.steps(query) > MANY
    }

    /// An approximate upper bound on the entries, fields, members or keys that the query visits.
    pub(crate) fn steps(&self, query: &Query) -> u64 {
        match query {
            Query::Draw { query, .. } => self.steps(query),
            Query::Xrange { key, start, end, count, .. } => {
                self.stream_steps(key, |stream| stream.entries.steps(*start, *end, *count))
            }
            Query::Xread { keys, count } | Query::XreadWithin { keys, count, .. } => {
                keys.iter().map(|(key, from)| self.read_steps(key, *from, *count)).sum()
            }
            Query::Xpending { range, key, .. } => {
                self.stream_steps(key, |stream| pending_steps(stream, range.as_ref()))
            }
            Query::XinfoStream { key, full: Some(count) } => self.stream_steps(key, |stream| {
                let all = stream.entries.len + 2 * stream.pending;
                let lists = 1 + stream.groups.len() as u64 + stream.consumers;
                if *count == 0 { all } else { all.min(lists.saturating_mul(*count)) }
            }),
            Query::XinfoGroups { key } => self.stream_steps(key, |stream| stream.groups.len() as u64),
            Query::XinfoConsumers { key, .. } => self.stream_steps(key, |stream| stream.consumers),
            Query::Delivery(
                DeliveryQuery::Timers { key, count, .. }
                | DeliveryQuery::Series { key, count, .. }
                | DeliveryQuery::SeriesByToken { key, count, .. },
            ) => self.stream_steps(key, |stream| {
                let Some(timers) = stream.timers().filter(|timers| timers.waiting() > 0) else { return 0 };
                timers.waiting().min(*count) * (1 + timers.memory_bytes() / timers.waiting() / STEP_BYTES)
            }),
            Query::Delivery(DeliveryQuery::Policy { key, .. } | DeliveryQuery::Skipped { key }) => {
                self.stream_steps(key, Stream::skipped_steps)
            }
            Query::Delivery(
                DeliveryQuery::TimerCount { .. }
                | DeliveryQuery::Flow { .. }
                | DeliveryQuery::OneKey { .. }
                | DeliveryQuery::Entry { .. },
            ) => 1,
            Query::Delivery(
                DeliveryQuery::Keys { key, group, .. } | DeliveryQuery::BlockedKeys { key, group, .. },
            ) => self.stream_steps(key, |stream| {
                stream
                    .groups
                    .get(group)
                    .and_then(|group| group.flow())
                    .map_or(1, |flow| 8 * flow.stats().keys)
            }),
            Query::Delivery(DeliveryQuery::Records { key, query }) => {
                self.stream_steps(key, |stream| record_steps(stream, query))
            }
            Query::Scan { cursor, count } => self.scan_steps(*cursor, *count),
            Query::GetKeysInSlot { count, .. } => *count,
            Query::Hash { query: HashQuery::Draw { count, .. }, .. }
            | Query::Sets { query: SetQuery::Draw { count }, .. }
            | Query::SortedSets { query: SortedSetQuery::Draw { count, .. }, .. } => {
                count.map_or(1, i64::unsigned_abs)
            }
            Query::List { key, query: ListQuery::Range { start, end } } => {
                let Ok(Some(list)) = self.keyspace.collection::<List>(key) else { return 0 };
                let range = list.range(*start, *end);
                range.end.saturating_sub(range.start).min(self.value_steps(key))
            }
            Query::SortedSets { keys, query: SortedSetQuery::Range { range, .. } } => {
                let asked = match (&range.span, range.limit) {
                    (Span::Ranks(first @ 0.., last @ 0..), _) => last.abs_diff(*first),
                    (_, Some(limit)) => range.skip.saturating_add(limit),
                    _ => u64::MAX,
                };
                asked.min(keys.iter().map(|key| self.value_steps(key)).sum())
            }
            Query::Hash {
                query: HashQuery::GetMany { fields: names } | HashQuery::Ends { fields: names, .. },
                ..
            }
            | Query::Sets { query: SetQuery::HasEach { members: names }, .. }
            | Query::SortedSets { query: SortedSetQuery::Scores { members: names }, .. } => {
                names.len() as u64
            }
            Query::Sort { key, sort } => self.value_steps(key).saturating_mul(1 + sort.get.len() as u64),
            Query::Bits { query: BitQuery::Fields(fields), .. } => fields.len() as u64,
            Query::Cardinality { keys } => keys.len() as u64 * hyperloglog::STEPS,
            Query::InDatabase { database, query } => self.in_database(*database).steps(query),
            Query::Keys { .. } => self.keyspace.stats().keys,
            Query::ScanPage(page) => self.scan_steps(cursor_position(page.cursor), page.count),
            // It may scan all keys of a slot, which are many if they share a hash tag.
            Query::RandomKey => self.keyspace.stats().keys,
            Query::WithSlots(query) => self.steps(query),
            Query::GetRange { key, start, end } if (*start < 0) == (*end < 0) => {
                self.string_steps(key).min(1 + end.abs_diff(*start) / STEP_BYTES)
            }
            Query::Get { .. } | Query::GetMany { .. } | Query::GetRange { .. } => {
                query.keys().map(|key| self.string_steps(key)).sum()
            }
            query if is_point_read(query) => query.keys().count() as u64,
            query => query.keys().map(|key| self.value_steps(key)).sum(),
        }
    }

    fn stream_steps(&self, key: &Key, steps: impl FnOnce(&Stream) -> u64) -> u64 {
        self.keyspace.stream(key).ok().flatten().map_or(0, steps)
    }

    fn read_steps(&self, key: &Key, from: ReadId, count: Option<u64>) -> u64 {
        let count = count.filter(|count| *count > 0);
        match from {
            ReadId::After(id) => {
                self.stream_steps(key, |stream| stream.entries.steps(id, EntryId::MAX, count))
            }
            ReadId::Last | ReadId::LastEntry => 1,
        }
    }

    /// The steps needed to put the string at `key` into a reply, which copies it only if it is patched.
    pub(crate) fn string_steps(&self, key: &Key) -> u64 {
        // Most slots are too small for a long copy, which saves looking up the key.
        if self
            .keyspace
            .stats_of_slot(key_slot(key))
            .is_none_or(|slot| slot.memory_bytes <= MANY * STEP_BYTES)
        {
            return 1;
        }
        match self.string(key) {
            Ok(Some(string)) if string.is_patched() => string.len() as u64 / STEP_BYTES,
            _ => 1,
        }
    }

    /// The steps needed to visit the whole value at `key`.
    pub(crate) fn value_steps(&self, key: &Key) -> u64 {
        let (items, bytes) = self.keyspace.get(key).map_or((0, 0), Item::extent);
        items + bytes / STEP_BYTES
    }
}

fn record_steps(stream: &Stream, query: &RecordQuery) -> u64 {
    /// The work of finding one record and building its map.
    const JOB_STEPS: u64 = 16;
    /// The work of copying the largest notes, or of listing many inputs.
    const DETAIL_STEPS: u64 = 1024;
    match query {
        RecordQuery::Summary => 1,
        RecordQuery::List { count, .. } => *count,
        RecordQuery::Jobs { ids, notes, inputs, fields }
        | RecordQuery::Named { names: ids, notes, inputs, fields, .. } => {
            let records = stream.records().filter(|_| *notes || *inputs || *fields);
            let bytes = records.map_or(0, |records| records.memory_bytes() + records.details.cold.bytes);
            let details = (bytes / STEP_BYTES).min(DETAIL_STEPS);
            ids.len() as u64 * (JOB_STEPS + details)
        }
    }
}

fn pending_steps(stream: &Stream, range: Option<&PendingRange>) -> u64 {
    match range {
        None => stream.consumers,
        // Filtering one consumer's entries by idle time may scan all of them.
        Some(range) if range.consumer.is_some() && range.min_idle_ms > 0 => stream.pending,
        Some(range) => range.count.min(stream.pending),
    }
}

impl EntryStore {
    /// The steps needed to read `start..=end`, or its first `count` entries. Counting stops as early as possible.
    fn steps(&self, start: EntryId, end: EntryId, count: Option<u64>) -> u64 {
        let bytes_each = self.block_bytes / self.len.max(1);
        let weighed = |entries: u64| entries.saturating_add(entries.saturating_mul(bytes_each) / STEP_BYTES);
        let most = weighed(count.unwrap_or(u64::MAX).min(self.len));
        if most <= MANY {
            return most;
        }
        let mut entries = 0;
        for piece in self.pieces_from(start).take_while(|piece| piece.first() <= end) {
            entries += piece.live();
            if weighed(entries) > MANY {
                break;
            }
        }
        most.min(weighed(entries))
    }
}
