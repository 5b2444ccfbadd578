//! Streams, groups and consumers in numbers: for metrics, and for whoever looks for what holds the memory.

use crate::command::Key;
use crate::machine::Machine;
use crate::stream::{Consumer, Stream};
use alloc::vec::Vec;
use weir_types::EntryId;

/// Ages by which pending entries are counted, the youngest first.
pub const AGES_MS: [u64; 4] = [60_000, 300_000, 900_000, 3_600_000];

/// Most blocks that one call of [`Machine::stream_stats`] counts entries in.
const BLOCKS_MAX: usize = 16_384;
/// Chunks of a pending list whose rows are counted one by one.
pub(crate) const CHUNKS_OPENED: usize = 256;
/// Pending entries of a shard below which nobody need know how many are gone.
const PENDING_FEW: u64 = 1000;

/// One stream, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamStats {
    /// Entries.
    pub length: u64,
    /// Entries ever added.
    pub entries_added: u64,
    /// First entry, `0-0` without any.
    pub first_id: EntryId,
    /// Last id ever given out.
    pub last_id: EntryId,
    /// Pending entries of all groups.
    pub pending: u64,
    /// Memory in bytes, estimated.
    pub memory_bytes: u64,
    /// The uncompressed size of its entries on disk.
    pub disk_bytes: u64,
    /// Memory of the pending lists, a part of `memory_bytes`.
    pub pending_bytes: u64,
    /// Groups by name, as far as they were asked for.
    pub groups: Vec<GroupStats>,
}

/// One group, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStats {
    /// Name.
    pub name: Key,
    /// Consumers.
    pub consumers: u64,
    /// Pending entries.
    pub pending: u64,
    /// Of them, those delivered so long ago, by [`AGES_MS`]. Where very many are old, neighbours count as the oldest of
    /// them.
    pub pending_older: [u64; AGES_MS.len()],
    /// Consumers by name, as far as they were asked for.
    pub members: Vec<ConsumerStats>,
    /// The cursor.
    pub last_delivered_id: EntryId,
    /// Milliseconds between the cursor and the newest id of the stream.
    pub distance_ms: u64,
    /// Entries still to be read, counted where XINFO does not know; `None` where that would take long.
    pub lag: Option<u64>,
    /// Delivery time (Unix ms) of the entry pending longest.
    pub oldest_delivery_ms: Option<u64>,
}

/// One consumer, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerStats {
    /// Name.
    pub name: Key,
    /// Pending entries.
    pub pending: u64,
    /// When it last asked for something, Unix ms.
    pub seen_ms: u64,
    /// When it last got something, Unix ms.
    pub active_ms: Option<u64>,
}

/// A group whose pending list is mostly about entries that left the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ghosts {
    /// The stream.
    pub key: Key,
    /// The group.
    pub group: Key,
    /// Pending entries.
    pub pending: u64,
    /// Of them, those that are gone; at least.
    pub gone: u64,
}

impl Machine {
    /// Up to `limit` streams behind the key `after`, in order of slot and key; with them up to `limit` groups and
    /// up to `limit` consumers in all. For metrics: costs what it lists, however much is pending, and little more where
    /// much of it is old.
    pub fn stream_stats(&self, now_ms: u64, after: Option<&Key>, limit: usize) -> Vec<(Key, StreamStats)> {
        let mut left = Left { groups: limit, consumers: limit, blocks: BLOCKS_MAX };
        let now_ms = now_ms.max(self.last_stamp_ms);
        let items = self.keyspace.items_after(after.map(|key| &key[..]));
        let streams = items.filter_map(|item| Some((item.key(), item.stream()?)));
        streams
            .take(limit)
            .map(|(key, stream)| (Key::copy_from_slice(key), stats_of(stream, now_ms, &mut left)))
            .collect()
    }

    /// Groups whose pending lists are mostly about entries that are gone, the most of them first. Walks all keys: ask a
    /// clone.
    pub fn ghosts(&self) -> Vec<Ghosts> {
        if self.stats().pending < PENDING_FEW {
            return Vec::new();
        }
        let items = self.keyspace.items_after(None);
        let streams = items.filter_map(|item| Some((item.key(), item.stream()?)));
        let groups =
            streams.flat_map(|(key, stream)| stream.groups.iter().map(move |group| (key, stream, group)));
        let ghosts = groups.map(|(key, stream, (name, group))| {
            let (pending, entries) = (group.pending.len(), &stream.entries);
            let trimmed =
                if entries.len == 0 { pending } else { group.pending.count_below(entries.first_id) };
            // Each entry that is there can be pending once.
            let gone = trimmed.max(pending.saturating_sub(entries.len));
            Ghosts { key: Key::copy_from_slice(key), group: name.clone(), pending, gone }
        });
        let mut ghosts: Vec<_> =
            ghosts.filter(|g| g.pending >= PENDING_FEW && g.gone > g.pending / 2).collect();
        ghosts.sort_by_key(|ghosts| core::cmp::Reverse(ghosts.gone));
        ghosts
    }
}

/// How much more [`Machine::stream_stats`] may list and count.
struct Left {
    groups: usize,
    consumers: usize,
    blocks: usize,
}

pub(crate) fn stream_details(stream: &Stream, now_ms: u64, limit: usize) -> StreamStats {
    stats_of(stream, now_ms, &mut Left { groups: limit, consumers: limit, blocks: BLOCKS_MAX })
}

fn stats_of(stream: &Stream, now_ms: u64, left: &mut Left) -> StreamStats {
    let entries = &stream.entries;
    let times_ms = AGES_MS.map(|age| now_ms.saturating_sub(age));
    let mut groups = Vec::new();
    for (name, group) in stream.groups.iter().take(left.groups) {
        let member = |(name, consumer): (&Key, &Consumer)| ConsumerStats {
            name: name.clone(),
            pending: consumer.pending,
            seen_ms: consumer.seen_ms,
            active_ms: consumer.active_ms,
        };
        let members: Vec<_> = group.consumers.iter().take(left.consumers).map(member).collect();
        left.consumers -= members.len();
        let cursor = group.position(entries);
        groups.push(GroupStats {
            name: name.clone(),
            consumers: group.consumers.len() as u64,
            pending: group.pending.len(),
            pending_older: group.pending.delivered_by(times_ms, CHUNKS_OPENED),
            members,
            last_delivered_id: cursor,
            distance_ms: entries.last_id.ms.saturating_sub(cursor.ms),
            lag: group.counted_lag(entries, &mut left.blocks),
            oldest_delivery_ms: group.pending.oldest_ms(),
        });
    }
    left.groups -= groups.len();
    StreamStats {
        length: entries.len,
        entries_added: entries.entries_added,
        first_id: entries.first_id,
        last_id: entries.last_id,
        pending: stream.pending,
        memory_bytes: stream.memory_bytes(),
        disk_bytes: stream.entries.cold.bytes,
        pending_bytes: stream.pending_bytes(),
        groups,
    }
}
