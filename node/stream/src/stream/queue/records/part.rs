//! The parts of a record, and the links to those of their values that are in the detail store. The encoding of a link is part
//! of format level 10.

use crate::base::varint;
use alloc::vec::Vec;
use core::iter::from_fn;
use twox_hash::XxHash3_64;
use weir_types::EntryId;

/// The strings of a record, in the order in which they are stored.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Part {
    Id,
    Group,
    /// The name of UNIQUE or DEBOUNCE, after one byte that says which.
    Name,
    /// The names and values of a held job's entry.
    Fields,
    /// The numbers of the inputs, as varints.
    Inputs,
    Error,
    /// Names and values, ordered by name.
    Notes,
    /// A [`Link`] for each value that has left the other parts. It is omitted if empty, as it is below format level 10.
    Links,
}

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
    pub(super) sequence: u64,
    pub(super) bytes: u64,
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

    pub(super) fn entry(&self) -> EntryId {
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

pub(super) fn hash(fields: &[u8]) -> [u8; 8] {
    XxHash3_64::oneshot(fields).to_le_bytes()
}
