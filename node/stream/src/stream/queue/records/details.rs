//! Moves the large values of records into a store of their own, whose blocks can leave memory. See ADR 0061.
//!
//! A *detail* is a note, an error text, or the fields of a held job. Each one in the *detail store* is an entry with a
//! single value, and its record has a [`Link`] to it. The constants and the layout are part of format level 10.

use super::record::{JobRecord, Part, Parts, packed, pairs};
use super::table::{Index, Records};
use crate::base::{Validity, require, same, varint};
use crate::cold::{Found, PieceRef};
use crate::command::Settings;
use crate::stream::EntryStore;
use alloc::vec::Vec;
use core::iter::from_fn;
use twox_hash::XxHash3_64;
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

/// The parts that can have links, by their tag.
const LINKED_PARTS: [Part; 3] = [Part::Fields, Part::Error, Part::Notes];

/// A value of a record, wherever it is.
#[derive(Clone, Copy)]
pub(crate) enum Detail<'a> {
    Inline(&'a [u8]),
    Stored(Link<'a>),
}

/// A record's reference to an entry of the detail store. It is encoded as the tag of its part, the entry's sequence
/// number, the length and the label.
#[derive(Clone, Copy)]
pub(crate) struct Link<'a> {
    pub(super) part: Part,
    sequence: u64,
    bytes: u64,
    /// The name of a note, or the hash of a held job's fields.
    pub(super) label: &'a [u8],
}

impl Detail<'_> {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Detail::Inline(value) => value.len(),
            Detail::Stored(link) => link.bytes as usize,
        }
    }
}

impl<'a> Link<'a> {
    /// The links of a record, which are in the order of their entries.
    pub(super) fn all(mut encoded: &'a [u8]) -> impl Iterator<Item = Link<'a>> {
        from_fn(move || Link::take(&mut encoded))
    }

    /// Returns `None` if the links are malformed.
    pub(super) fn checked(mut encoded: &'a [u8]) -> Option<Vec<Link<'a>>> {
        let mut links = Vec::new();
        while !encoded.is_empty() {
            links.push(Link::take(&mut encoded).filter(|link| u32::try_from(link.bytes).is_ok())?);
        }
        links.is_sorted_by(|a, b| a.sequence < b.sequence).then_some(links)
    }

    fn take(rest: &mut &'a [u8]) -> Option<Link<'a>> {
        let (tag, mut tail) = rest.split_first()?;
        let link = Link {
            part: *LINKED_PARTS.get(usize::from(*tag))?,
            sequence: varint::try_take_u64(&mut tail)?,
            bytes: varint::try_take_u64(&mut tail)?,
            label: varint::try_take_str(&mut tail)?,
        };
        *rest = tail;
        Some(link)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend(LINKED_PARTS.iter().position(|part| *part == self.part).map(|tag| tag as u8));
        varint::put_u64(out, self.sequence);
        varint::put_u64(out, self.bytes);
        varint::put_str(out, self.label);
    }

    fn entry(&self) -> EntryId {
        EntryId::new(0, self.sequence)
    }

    pub(super) fn is_note(&self, name: &[u8]) -> bool {
        self.part == Part::Notes && self.label == name
    }

    /// Whether these are the held job's fields. The stream may have been replaced since the leader read them.
    pub(super) fn names_fields(&self, fields: &[u8]) -> bool {
        self.label == hash(fields)
    }
}

fn hash(fields: &[u8]) -> [u8; 8] {
    XxHash3_64::oneshot(fields).to_le_bytes()
}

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
