//! Measures replies, and limits them while they are built.
//!
//! A short command can name one large value thousands of times. The limit is local to the node that builds the reply:
//! it never influences what a command does to the state.

use super::{Cause, Entries, Refusal, Reply};
use crate::cold::Found;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cell::Cell;
use weir_types::EntryId;

/// Approximate protocol framing of one element.
const FRAMING_BYTES: usize = 6;
/// Minimum memory that one element takes in addition to its payload.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// A read that grows past this is measured before any more of it is built.
pub(crate) const UNMEASURED_BYTES_MAX: usize = 16 << 20;

/// The maximum number of bytes that the group reads of one command deliver. It is half the size of the largest
/// message between nodes.
pub const DELIVERY_BYTES_MAX: usize = 512 << 20;

/// Upper bound on the size of one reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyLimit {
    bytes: usize,
    exempts_largest: bool,
}

impl ReplyLimit {
    /// Used by the functions that take no limit.
    pub const DEFAULT: Self = Self::new(256 << 20);

    /// Allows `bytes` in addition to the largest value or stream entry, so that anything stored can be read back.
    pub const fn new(bytes: usize) -> Self {
        Self { bytes, exempts_largest: true }
    }

    /// Allows `bytes` in total.
    pub const fn strict(bytes: usize) -> Self {
        Self { bytes, exempts_largest: false }
    }

    /// Whether a finished reply is within the limit.
    pub fn allows(self, reply: &Reply) -> bool {
        let total = reply.size().wire_bytes();
        total <= self.bytes || self.allows_bytes(total, reply.largest_value_bytes())
    }

    fn allows_bytes(self, total: usize, largest: usize) -> bool {
        total.saturating_sub(if self.exempts_largest { largest } else { 0 }) <= self.bytes
    }
}

/// Running total of a reply under construction. Once the limit is exceeded, it stays exceeded.
#[derive(Debug, Clone)]
pub struct ReplyMeter {
    limit: ReplyLimit,
    total: Cell<usize>,
    largest: Cell<usize>,
    /// Past this total, values are counted but not copied.
    copy_bytes_max: usize,
}

impl ReplyMeter {
    /// Starts at zero.
    pub fn new(limit: ReplyLimit) -> Self {
        Self { limit, total: Cell::new(0), largest: Cell::new(0), copy_bytes_max: usize::MAX }
    }

    /// For the first pass over a read, which builds a small reply and only measures a large one.
    pub(crate) fn first_pass(limit: ReplyLimit) -> Self {
        Self { copy_bytes_max: UNMEASURED_BYTES_MAX, ..Self::new(limit) }
    }

    /// Whether values are still being copied into the reply, as opposed to only counted.
    pub(crate) fn copies(&self) -> bool {
        self.total.get() <= self.copy_bytes_max
    }

    /// Appends `entry` if it fits, and returns whether it did.
    pub(crate) fn push_entry(&self, list: &mut Entries, entry: &Found<'_>) -> bool {
        let fits = self.add_entry(entry);
        if fits && self.copies() {
            list.push_found(entry);
        }
        fits
    }

    /// Counts one value and returns whether it fits.
    pub fn add(&self, bytes: usize) -> bool {
        self.total.set(self.total.get().saturating_add(bytes));
        self.largest.set(self.largest.get().max(bytes));
        !self.is_exceeded()
    }

    /// Whether a value did not fit. The reply is then incomplete and must be discarded.
    pub fn is_exceeded(&self) -> bool {
        !self.limit.allows_bytes(self.total.get(), self.largest.get())
    }

    pub(crate) fn exceed(&self) {
        self.total.set(usize::MAX);
    }

    pub(crate) fn limit(&self) -> ReplyLimit {
        self.limit
    }

    pub(crate) fn add_entry(&self, entry: &Found<'_>) -> bool {
        self.add(entry.reply_bytes())
    }

    /// Copies `value` if it fits.
    pub(crate) fn copy(&self, value: &[u8]) -> Option<Bytes> {
        self.add(FRAMING_BYTES + value.len())
            .then(|| if self.copies() { Bytes::copy_from_slice(value) } else { Bytes::new() })
    }

    /// Copies `value` into a bulk string if it fits.
    pub(crate) fn bulk(&self, value: &[u8]) -> Option<Reply> {
        self.copy(value).map(Reply::Bulk)
    }

    /// Copies values into bulk strings until one does not fit.
    pub(crate) fn bulks<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> Vec<Reply> {
        values.map_while(|value| self.bulk(value)).collect()
    }
}

fn entry_bytes<'a>(strings: impl Iterator<Item = &'a [u8]>) -> usize {
    size_of::<EntryId>() + strings.map(|string| FRAMING_BYTES + string.len()).sum::<usize>()
}

/// The size of a reply. A shared value counts each time it occurs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplySize {
    /// Bytes of strings and packed stream entries.
    pub payload_bytes: usize,
    /// Elements at any depth, including the reply itself.
    pub elements: usize,
    /// Encoding it runs a computation (LCS).
    pub computes: bool,
}

impl ReplySize {
    /// Estimated length in RESP.
    pub fn wire_bytes(self) -> usize {
        self.payload_bytes + self.elements * FRAMING_BYTES
    }

    /// Estimated memory before it is encoded.
    pub fn memory_bytes(self) -> usize {
        self.payload_bytes + self.elements * ELEMENT_BYTES
    }
}

impl Reply {
    /// The error for a command that wrote nothing and whose reply exceeds the limit.
    pub fn too_large() -> Reply {
        Cause::ReplyTooLarge.into()
    }

    /// The `UNKNOWN` error for a write whose reply exceeds the limit.
    pub fn too_large_after_write() -> Reply {
        Cause::ReplyDropped.into()
    }

    /// Whether this is [`Reply::too_large`] or [`Reply::too_large_after_write`].
    pub fn is_too_large(&self) -> bool {
        matches!(self, Reply::Error(Refusal::Known(Cause::ReplyTooLarge | Cause::ReplyDropped)))
    }

    /// Measures the reply, in time proportional to its number of elements.
    pub fn size(&self) -> ReplySize {
        let mut size = ReplySize::default();
        self.visit(&mut |element| {
            size.elements += 1;
            size.payload_bytes +=
                if let Reply::Bulk(bytes) = element { bytes.len() } else { element.payload_bytes() };
            size.computes |= matches!(element, Reply::Lcs(_));
        });
        size
    }

    fn largest_value_bytes(&self) -> usize {
        let largest_entry = |list: &Entries| {
            let cold = list.deferred.as_ref().map(|deferred| size_of::<EntryId>() + deferred.largest_bytes);
            list.walk(true).filter_map(|entry| entry.fields).map(entry_bytes).max().max(cold)
        };
        let mut largest = None;
        self.visit(&mut |element| {
            largest = largest.max(match element {
                Reply::Entries(list) => largest_entry(list),
                Reply::Streams(streams) => streams.iter().filter_map(|(_, list)| largest_entry(list)).max(),
                other => Some(other.payload_bytes()),
            });
        });
        largest.unwrap_or(0)
    }

    /// Excludes nested replies.
    fn payload_bytes(&self) -> usize {
        match self {
            Reply::Bulk(bytes) | Reply::Line(bytes) | Reply::BigNumber(bytes) | Reply::Verbatim(_, bytes) => {
                bytes.len()
            }
            Reply::Number(text) | Reply::Error(Refusal::Text(text)) => text.len(),
            Reply::Error(Refusal::Known(cause)) => cause.text().len(),
            Reply::Dump(dump) => dump.size_hint(),
            Reply::Lcs(lcs) => lcs.len_max(),
            Reply::Entries(list) => list.packed_len(),
            Reply::Streams(streams) => streams.iter().map(|(key, list)| key.len() + list.packed_len()).sum(),
            _ => 0,
        }
    }

    #[inline(always)]
    fn visit(&self, visitor: &mut impl FnMut(&Reply)) {
        visitor(self);
        if let Reply::Array(_)
        | Reply::Set(_)
        | Reply::Push(_)
        | Reply::Many(_)
        | Reply::Map(_)
        | Reply::Pairs(_) = self
        {
            self.visit_nested(visitor);
        }
    }

    fn visit_nested(&self, visitor: &mut impl FnMut(&Reply)) {
        match self {
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Many(items) => {
                items.iter().for_each(|item| item.visit(visitor));
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                for (left, right) in pairs {
                    left.visit(visitor);
                    right.visit(visitor);
                }
            }
            _ => {}
        }
    }
}
