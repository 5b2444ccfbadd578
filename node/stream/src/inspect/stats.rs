//! Statistics of streams, groups and consumers, for metrics and for finding out what uses memory.

use crate::command::Key;
use crate::machine::Machine;
use crate::stream::{Consumer, EntryStore, Stream};
use alloc::vec::Vec;
use weir_types::EntryId;

/// The age thresholds for counting pending entries, in ascending order.
pub const AGES_MS: [u64; 4] = [60_000, 300_000, 900_000, 3_600_000];

/// The maximum number of blocks in which one call of [`Machine::stream_stats`] counts entries.
const BLOCKS_MAX: usize = 16_384;
/// The maximum number of chunks of a pending list whose rows are counted exactly.
pub(crate) const CHUNKS_OPENED: usize = 256;
/// Below this many pending entries, dangling ones are not worth reporting.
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
    /// The groups in name order, up to the requested limit.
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
    /// The number of pending entries that are older than each of [`AGES_MS`]. If very many are old, this is an
    /// estimate, in which the entries of a chunk count as old as its oldest.
    pub pending_older: [u64; AGES_MS.len()],
    /// The consumers in name order, up to the requested limit.
    pub members: Vec<ConsumerStats>,
    /// The cursor.
    pub last_delivered_id: EntryId,
    /// Milliseconds between the cursor and the newest id of the stream. The first entry stands in for a cursor of `0-0`.
    pub distance_ms: u64,
    /// The number of entries that were not delivered yet. They are counted if XINFO would report the lag as unknown.
    /// `None` if counting would take too long.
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
    /// The time of its last attempt to read or claim, in Unix milliseconds.
    pub seen_ms: u64,
    /// The time of its last successful read or claim, in Unix milliseconds.
    pub active_ms: Option<u64>,
}

/// A group whose pending entries are mostly dangling: they are no longer in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ghosts {
    /// The stream.
    pub key: Key,
    /// The group.
    pub group: Key,
    /// Pending entries.
    pub pending: u64,
    /// The number of dangling pending entries.
    pub gone: u64,
}

impl Machine {
    /// Returns up to `limit` streams after the key `after`, ordered by slot and key, with up to `limit` groups and
    /// `limit` consumers in total. The cost depends on what is listed, and only slightly on the number of old pending
    /// entries.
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

    /// Returns the groups whose pending entries are mostly dangling, the one with the most first. It visits all keys,
    /// so call it on a clone.
    pub fn ghosts(&self) -> Vec<Ghosts> {
        if self.stats().pending < PENDING_FEW {
            return Vec::new();
        }
        let ghosts = self.stream_summaries().flat_map(|stream| {
            stream.group_views().map(move |group| Ghosts {
                key: Key::copy_from_slice(stream.key()),
                group: Key::copy_from_slice(group.name()),
                pending: group.pending(),
                gone: group.pending_trimmed(),
            })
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

/// The time by which a group at `position` trails the stream. `0-0` is not a time, but the start of the stream.
pub(super) fn distance_ms(entries: &EntryStore, position: EntryId) -> u64 {
    let from = if position == EntryId::MIN { entries.first_id } else { position };
    if from == EntryId::MIN { 0 } else { entries.last_id.ms.saturating_sub(from.ms) }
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
        let members: Vec<_> = group.consumers().iter().take(left.consumers).map(member).collect();
        left.consumers -= members.len();
        let cursor = group.position(entries);
        groups.push(GroupStats {
            name: name.clone(),
            consumers: group.consumers().len() as u64,
            pending: group.pending().len(),
            pending_older: group.pending().delivered_by(times_ms, CHUNKS_OPENED),
            members,
            last_delivered_id: cursor,
            distance_ms: distance_ms(entries, cursor),
            lag: group.counted_lag(entries, &mut left.blocks),
            oldest_delivery_ms: group.pending().oldest_ms(),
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
        disk_bytes: stream.cold_bytes(),
        pending_bytes: stream.pending_bytes(),
        groups,
    }
}
