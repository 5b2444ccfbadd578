//! Moves the large values of records into a store of their own, whose blocks can leave memory. See ADR 0061.
//!
//! A *detail* is a note, an error text, or the fields of a held job. Each one in the *detail store* is an entry with a
//! single value, and its record has a [`Link`] to it. The constants and the layout are part of format level 10.

use super::part::{Link, Part, hash};
use super::record::{JobRecord, Parts, packed, pairs};
use super::table::{Index, Records};
use crate::base::{Validity, require, same};
use crate::cold::{Found, PieceRef};
use crate::command::Settings;
use crate::stream::EntryStore;
use alloc::vec::Vec;
use weir_types::EntryId;

/// A shorter value stays in its record.
const MOVABLE_BYTES_MIN: usize = 64;
/// How much of the longer values a stream keeps in its records. A held job among them is released without a read.
const INLINE_BYTES_MAX: u64 = 64 << 10;
/// A command moves no further values once it has reached one of these limits.
const MOVED_RECORDS_MAX: usize = 4096;
const MOVED_BYTES_MAX: u64 = 4 << 20;
/// Blocks are small because they are never repacked, so one value that stays can keep a whole block.
const BLOCK_BYTES_MAX: u32 = 2048;

impl Parts<'_> {
    /// The length of the values that are in the detail store.
    pub(super) fn stored_bytes(&self) -> u64 {
        Link::all(self.get(Part::Links)).map(|link| link.bytes).sum()
    }

    /// The length of the values that could move there.
    pub(super) fn movable_bytes(&self) -> u64 {
        let movable = |value: &[u8]| if value.len() < MOVABLE_BYTES_MIN { 0 } else { value.len() as u64 };
        let notes = self.get(Part::Notes);
        let of_notes =
            if movable(notes) > 0 { pairs(notes).map(|(_, value)| movable(value)).sum() } else { 0 };
        movable(self.get(Part::Fields)) + movable(self.get(Part::Error)) + of_notes
    }
}

impl JobRecord {
    /// Moves the values that are long enough to `store`.
    fn store_details(&mut self, store: &mut EntryStore) {
        let old = self.clone();
        let parts = old.parts();
        let mut links = parts.get(Part::Links).to_vec();
        let mut moves = |part: Part, label: &[u8], value: &[u8]| {
            let is_movable = value.len() >= MOVABLE_BYTES_MIN;
            if is_movable {
                Link { part, sequence: append(store, value), bytes: value.len() as u64, label }
                    .put(&mut links);
            }
            is_movable
        };
        let (fields, error) = (parts.get(Part::Fields), parts.get(Part::Error));
        let fields = if moves(Part::Fields, &hash(fields), fields) { &[] } else { fields };
        let error = if moves(Part::Error, &[], error) { &[] } else { error };
        let notes = pairs(parts.get(Part::Notes)).filter(|(name, value)| !moves(Part::Notes, name, value));
        let notes = packed(&Vec::from_iter(notes.flat_map(|(name, value)| [name, value])));
        let values =
            [(Part::Fields, fields), (Part::Error, error), (Part::Notes, &notes), (Part::Links, &links)];
        self.rewrite(&values, |_| true);
    }
}

/// Adds a value, and returns its sequence number. That follows from the last block, so no counter has to be stored.
fn append(store: &mut EntryStore, value: &[u8]) -> u64 {
    store.last_id = store.last_piece().map_or(EntryId::MIN, PieceRef::last);
    let id = store.last_id.next().unwrap_or(EntryId::MAX);
    store.append(
        id,
        &[&[], value],
        &Settings { stream_node_max_entries: 0, stream_node_max_bytes: BLOCK_BYTES_MAX },
    );
    if value.len() >= BLOCK_BYTES_MAX as usize {
        store.seal();
    }
    id.seq
}

impl Records {
    /// The entry that has the value of `link`. Its value is the second of its strings.
    pub(crate) fn stored(&self, link: &Link<'_>) -> Option<Found<'_>> {
        self.details.entry(link.entry())
    }

    /// The memory that [`Records::offload`] can make evictable.
    pub(crate) fn offloadable_bytes(&self) -> u64 {
        self.sizes.movable + self.details.open_bytes()
    }

    /// Moves values to the detail store until the records are within their allowance again.
    pub(crate) fn limit_inline_details(&mut self) {
        self.store_details(INLINE_BYTES_MAX);
    }

    /// Moves all values to the detail store, and seals its open block. Returns the memory that this has made evictable.
    pub(crate) fn offload(&mut self) -> u64 {
        let before = self.offloadable_bytes();
        self.store_details(0);
        self.details.seal();
        before.saturating_sub(self.offloadable_bytes())
    }

    fn store_details(&mut self, inline_bytes_max: u64) {
        let target_bytes = inline_bytes_max.max(self.sizes.movable.saturating_sub(MOVED_BYTES_MAX));
        for _ in 0..MOVED_RECORDS_MAX {
            if self.sizes.movable <= target_bytes {
                return;
            }
            let Some([.., number]) = self.index(Index::Movable).first() else { return };
            let Some(mut record) = self.get(number).cloned() else { return };
            record.store_details(&mut self.details);
            self.replace_row(number, record);
        }
    }

    /// Deletes the values to which `old` links, unless the record `number` still does.
    pub(super) fn delete_unlinked(&mut self, number: u64, old: &JobRecord) {
        let mut kept = self.get(number).into_iter().flat_map(JobRecord::links).peekable();
        let unlinked = old.links().filter(|link| kept.next_if(|one| one.sequence == link.sequence).is_none());
        let entries = Vec::from_iter(unlinked.map(|link| link.entry()));
        drop(kept);
        entries.into_iter().for_each(|entry| _ = self.details.take_out(entry));
    }

    /// Each entry of the detail store belongs to exactly one link.
    pub(super) fn validate_details(&self) -> Validity {
        self.details.validate()?;
        let mut entries = Vec::new();
        for link in self.rows.iter().flat_map(|(_, record)| record.links()) {
            let size = self.stored(&link).map(|entry| entry.size());
            same("the size of a stored detail", size, Some((1, link.bytes as usize)))?;
            entries.push(link.entry());
        }
        entries.sort_unstable();
        require!(entries.is_sorted_by(|a, b| a < b), "two records link to the same detail");
        same("the number of stored details", self.details.len, entries.len() as u64)
    }
}
