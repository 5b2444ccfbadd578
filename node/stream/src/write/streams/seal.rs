//! Seals the open blocks of the streams that were written least recently, when memory is short. See ADR 0058.
//!
//! A stream that gets an entry now and then would end up with a block for each. So the leader also reads the small blocks
//! before the open one, and logs them merged.

use super::repack::{dense_blocks, replacement};
use crate::cold::BlockRef;
use crate::command::{Command, Key, Merge, Seal, Settings};
use crate::containers::Block;
use crate::machine::Machine;
use crate::reply::{Reply, int};
use crate::stream::EntryStore;
use crate::values::Item;
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use weir_types::Database;

/// The most streams in one command.
const STREAMS_MAX: usize = 256;
/// A merge reads at most this much of one stream.
const MERGED_BYTES_MAX: u64 = 64 << 10;
/// A block is small if it has less than the limits of a block divided by this number.
const SMALL_DIVISOR: u64 = 4;

/// The streams that are to be sealed, by database and then by the time of their last write.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct IdleStreams(VecDeque<(Database, Key)>);

impl Machine {
    /// The least recently written streams whose open blocks just reach `bytes`. Visits many keys: use a clone.
    #[doc(hidden)]
    pub fn idle_streams(&self, mut bytes: u64) -> IdleStreams {
        let mut open = Vec::new();
        for (database, keys) in self.keyspace.in_use().filter(|_| !self.is_read_only()) {
            for item in keys.items_of_slots(|stats| stats.open_bytes > 0) {
                let open_bytes = item.stream().map_or(0, |stream| stream.entries.open_bytes());
                open.extend((open_bytes > 0).then(|| (item.version(), open_bytes, database, item)));
            }
        }
        open.sort_by_key(|(version, ..)| *version);
        open.retain(|(_, open_bytes, ..)| {
            let is_needed = bytes > 0;
            bytes = bytes.saturating_sub(*open_bytes);
            is_needed
        });
        open.sort_by_key(|(_, _, database, _)| *database);
        let name = |(_, _, database, item): (_, _, _, &Item)| (database, Key::copy_from_slice(item.key()));
        IdleStreams(open.into_iter().map(name).collect())
    }

    /// The command that seals the next of `streams`, and logs about `bytes_max` at most. Reads from disk: use a clone.
    #[doc(hidden)]
    pub fn next_seal(&self, streams: &mut IdleStreams, bytes_max: usize) -> Option<Command> {
        let (database, mut seal, mut bytes) = (streams.0.front()?.0, Seal::default(), 0);
        while seal.keys.len() < STREAMS_MAX
            && bytes < bytes_max
            && streams.0.front().is_some_and(|(next, _)| *next == database)
            && let Some((_, key)) = streams.0.pop_front()
        {
            let item = self.keyspace.database(database).and_then(|keys| keys.get(&key));
            let item = item.filter(|item| !self.has_twin(item));
            let merge = item.and_then(|item| merge_of(item, seal.keys.len() as u32, &self.settings));
            bytes += key.len() + merge.as_ref().map_or(0, Merge::weight);
            seal.merges.extend(merge);
            seal.keys.push(key);
        }
        Some(Command::Seal(Box::new(seal)).in_database(database))
    }

    /// Whether another database has this key with the same version, which happens if one of them came from another shard.
    /// After a SWAPDB, apply could not tell them apart.
    fn has_twin(&self, item: &Item) -> bool {
        self.keyspace.in_use().filter(|(_, keys)| keys.version_of(item.key()) == item.version()).count() > 1
    }

    /// Replies with the number of blocks that it has sealed. Skips the keys whose slot has moved, and the merges of
    /// streams whose entries have changed since the leader read them.
    pub(crate) fn seal(&mut self, Seal { keys, merges }: &Seal) -> Reply {
        let (mut sealed, mut merges) = (0, merges.iter().peekable());
        for (at, key) in (0..).zip(keys) {
            let merge = merges.next_if(|merge| merge.key_at == at);
            let is_owned = self.owned.contains(self.keyspace.selected().slot_of(key));
            let Some(item) = self.keyspace.get(key).filter(|_| is_owned) else { continue };
            let Some(stream) = item.stream().filter(|stream| stream.entries.open.is_some()) else { continue };
            let merge = merge.filter(|merge| merge.version == item.version());
            let awaits_restore = self.awaits_restore(stream);
            self.keyspace.change_stream(key, |stream| {
                let entries = &mut stream.entries;
                let open = merge.and_then(|_| entries.open.clone());
                entries.seal();
                let merged = merge.and_then(|one| replacement(entries, one.first, one.last, &one.dense));
                if let Some((first, last, dense)) = merged
                    && open.is_some_and(|open| ends_with(&dense, &open))
                {
                    entries.replace_blocks(first, last, dense);
                }
            });
            if awaits_restore {
                self.keyspace.mark_as_loaded(key);
            }
            sealed += 1;
        }
        int(sealed)
    }
}

/// Whether the last entries of `dense` are those of `open`. A twin may have arrived after the leader's check.
fn ends_with(dense: &[Block], open: &Block) -> bool {
    let tail = dense.iter().flat_map(Block::iter).skip_while(|entry| Some(entry.id) < open.first_live());
    tail.zip(open.iter()).all(|(merged, own)| merged.strings().eq(own.strings()))
}

/// Returns `None` if a merge would save no block, or a block is unreadable.
fn merge_of(item: &Item, key_at: u32, settings: &Settings) -> Option<Merge> {
    let tail = mergeable_tail(&item.stream()?.entries, settings);
    let [first, .., last] = &tail[..] else { return None };
    let dense = dense_blocks(&tail, settings).filter(|dense| dense.len() < tail.len())?;
    Some(Merge { key_at, version: item.version(), first: first.first(), last: last.last(), dense })
}

/// The last blocks that fit into one together, and the small ones before them that earlier merges have missed.
fn mergeable_tail<'a>(entries: &'a EntryStore, settings: &Settings) -> Vec<BlockRef<'a>> {
    let (entries_max, bytes_max) =
        Block::limits(settings.stream_node_max_entries, settings.stream_node_max_bytes);
    let fits = |count: u64, bytes: u64| count <= u64::from(entries_max) && bytes < bytes_max as u64;
    let (mut tail, mut count, mut bytes) = (Vec::new(), 0, 0);
    for block in entries.blocks_back() {
        let (own_count, own_bytes) = (block.live(), block.live_bytes());
        (count, bytes) = (count + own_count, bytes + own_bytes);
        let is_small = fits(own_count * SMALL_DIVISOR, own_bytes * SMALL_DIVISOR);
        if !(tail.is_empty() || fits(count, bytes) || is_small && bytes <= MERGED_BYTES_MAX) {
            break;
        }
        tail.push(block);
    }
    tail.reverse();
    tail
}
