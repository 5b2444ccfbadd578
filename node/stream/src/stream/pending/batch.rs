//! Adds and removes the rows of one delivery together. The indexes are then updated once per chunk, not once per row.

use super::{CHUNK_MAX, Chunk, NarrowRow, PendingList, PendingRow, Rows};
use crate::containers::unshared;
use alloc::vec::Vec;
use core::mem;
use weir_types::EntryId;

impl PendingList {
    /// Adds the row `owned` for the first few of `ids`, which must be strictly ascending, and returns for how many.
    /// If that is none, the first ID needs [`PendingList::set`].
    pub(crate) fn insert_run(&mut self, ids: &[EntryId], owned: PendingRow) -> usize {
        let [first, _, ..] = ids else { return 0 };
        let end = self.chunks.after(first).map(|(key, _)| *key);
        let Some((&key, chunk)) = self.chunks.floor_mut(first) else { return 0 };
        let chunk = unshared(chunk);
        let Rows::Narrow { base, base_ms, rows } = &mut chunk.rows else { return 0 };
        let (before, mut at) = (rows.len(), 0);
        for id in ids.iter().take(CHUNK_MAX - before).take_while(|id| end.is_none_or(|end| **id < end)) {
            let Some(row) = NarrowRow::new(*base, *base_ms, *id, owned) else { break };
            at += count_below(&rows[at..], row.key());
            if rows.get(at).is_some_and(|next| next.key() == row.key()) {
                break;
            }
            rows.insert(at, row);
            at += 1;
        }
        let (added, oldest) = (rows.len() - before, chunk.oldest_ms);
        if added > 0 {
            (0..added).for_each(|_| chunk.row_added(owned));
            let oldest_now = chunk.oldest_ms;
            self.len += added as u64;
            self.move_age(key, oldest, oldest_now);
            self.count_owner(owned.owner, key, added as i32);
        }
        added
    }

    /// Removes the rows of the first few of `ids`, for as long as they ascend within one chunk and have one owner.
    /// Returns their number and that owner, or `None` if the first ID has no row.
    pub(crate) fn remove_run(&mut self, ids: &[EntryId]) -> Option<(usize, Option<u32>)> {
        let first = *ids.first()?;
        let (&key, chunk) = self.chunks.floor_mut(&first)?;
        let start = chunk.rows.position(first).ok()?;
        let ((_, head), chunk) = (chunk.rows.get(start), unshared(chunk));
        let (Rows::Narrow { base, base_ms, rows }, false) = (&mut chunk.rows, head.is_released()) else {
            return self.remove(first).map(|head| (1, head.owner()));
        };
        let (mut kept, mut at, oldest) = (start, start, chunk.oldest_ms);
        for wanted in ids.iter().map_while(|id| NarrowRow::id_key(*base, *id)) {
            let found = at + count_below(&rows[at..], wanted);
            let Some(row) = rows.get(found).filter(|row| row.key() == wanted && row.owner == head.owner)
            else {
                break;
            };
            chunk.oldest -= u32::from(row.widen(*base, *base_ms).1.time_or_place == oldest);
            if at < found {
                rows.copy_within(at..found, kept);
            }
            (kept, at) = (kept + found - at, found + 1);
        }
        rows.drain(kept..at);
        let (removed, left) = (at - kept, rows.len());
        if chunk.oldest == 0 {
            *chunk = Chunk::new(mem::replace(&mut chunk.rows, Rows::Wide(Vec::new())));
        }
        let oldest_now = chunk.oldest_ms;
        self.len -= removed as u64;
        self.count_owner(head.owner, key, -(removed as i32));
        self.shrunk(key, left, (oldest, oldest_now));
        Some((removed, head.owner()))
    }
}

/// The number of `rows` below `key`. In a run of consecutive IDs, there are none.
#[inline]
fn count_below(rows: &[NarrowRow], key: i64) -> usize {
    match rows.first() {
        Some(first) if first.key() < key => rows.partition_point(|row| row.key() < key),
        _ => 0,
    }
}
