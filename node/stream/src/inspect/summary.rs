//! A walk over all streams and their groups, for listings and totals.

use super::StreamStats;
use super::stats::stream_details;
use crate::command::Key;
use crate::machine::Machine;
use crate::stream::Stream;
use weir_types::EntryId;

/// The most blocks whose entries are counted for one group, when deletions hide its lag.
const LAG_BLOCKS_MAX: usize = 64;

/// A borrowed stream. Its methods are O(1) unless they say otherwise.
#[derive(Clone, Copy)]
pub struct StreamSummary<'a> {
    key: &'a [u8],
    pub(crate) stream: &'a Stream,
}

/// The backlog of one consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupSummary<'a> {
    /// Its name.
    pub name: &'a Key,
    /// The number of consumers.
    pub consumers: u64,
    /// Entries that were delivered but not acknowledged.
    pub pending: u64,
    /// Entries that were not delivered yet.
    pub lag: u64,
    /// False if `lag` is only an upper bound, because counting around deleted entries would take too long.
    pub lag_exact: bool,
    /// The group's position.
    pub last_delivered_id: EntryId,
    /// The oldest delivery that is still pending, in Unix milliseconds. A renewal by XSETTLE is not a delivery.
    pub oldest_delivery_ms: Option<u64>,
}

impl StreamSummary<'_> {
    /// The number of its timers that have not fired.
    pub fn timers(&self) -> u64 {
        self.stream.timers().map_or(0, |timers| timers.waiting())
    }
}

impl Machine {
    /// The streams of the selected database, by slot and key. This visits every key of the slots that
    /// hold a stream, so call it on a clone.
    pub fn stream_summaries(&self) -> impl Iterator<Item = StreamSummary<'_>> {
        let items = self.keyspace.items_near_streams();
        items.filter_map(|item| Some(StreamSummary { key: item.key(), stream: item.stream()? }))
    }

    /// The stream at `key` in the selected database.
    pub fn stream_summary(&self, key: &[u8]) -> Option<StreamSummary<'_>> {
        let item = self.keyspace.get(key)?;
        Some(StreamSummary { key: item.key(), stream: item.stream()? })
    }
}

impl<'a> StreamSummary<'a> {
    /// Its key.
    pub fn key(&self) -> &'a [u8] {
        self.key
    }

    /// The number of entries.
    pub fn length(&self) -> u64 {
        self.stream.entries.len
    }

    /// The number of entries that were ever added.
    pub fn entries_added(&self) -> u64 {
        self.stream.entries.entries_added
    }

    /// The highest ID that it has assigned.
    pub fn last_id(&self) -> EntryId {
        self.stream.entries.last_id
    }

    /// Its estimated memory, including pending lists.
    pub fn memory_bytes(&self) -> u64 {
        self.stream.memory_bytes()
    }

    /// The uncompressed size of its entries on disk.
    pub fn disk_bytes(&self) -> u64 {
        self.stream.cold_bytes()
    }

    /// Its groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = GroupSummary<'a>> + use<'a> {
        let entries = &self.stream.entries;
        self.stream.groups.iter().map(move |(name, group)| {
            let mut blocks = LAG_BLOCKS_MAX;
            let lag = group.counted_lag(entries, &mut blocks);
            GroupSummary {
                name,
                consumers: group.consumers().len() as u64,
                pending: group.pending().len(),
                lag: lag.unwrap_or(entries.len),
                lag_exact: lag.is_some(),
                last_delivered_id: group.position(entries),
                oldest_delivery_ms: group.oldest_attempt_ms(),
            }
        })
    }

    /// The number of entries with a lower ID than `id`. Visits the blocks from `id` on.
    pub fn entries_before(&self, id: EntryId) -> u64 {
        let (entries, mut blocks) = (&self.stream.entries, usize::MAX);
        let from_id = id.prev().and_then(|before| entries.count_back_to(before, &mut blocks));
        from_id.map_or(0, |count| entries.len - count)
    }

    /// The lowest ID among the newest `count` entries, or `None` if there are fewer. Visits their blocks.
    pub fn nth_newest(&self, count: u64) -> Option<EntryId> {
        self.stream.entries.nth_newest(count)
    }

    /// The number of a group's pending entries with a lower ID than `id`.
    pub fn pending_before(&self, group: &Key, id: EntryId) -> u64 {
        self.stream.groups.get(group).map_or(0, |group| group.pending().count_below(id))
    }

    /// Its statistics, with up to `limit` groups and `limit` consumers. The cost follows what is listed.
    pub fn details(&self, now_ms: u64, limit: usize) -> StreamStats {
        stream_details(self.stream, now_ms, limit)
    }
}
