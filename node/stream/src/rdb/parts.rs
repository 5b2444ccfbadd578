//! The types that the decoders of all data types share.

use super::DumpError;
use crate::command::fragment::{AppendRecord, ConsumerInfo, Deduplication, PendingEntry, StreamInfo};
use alloc::{borrow::Cow, collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// What a value's meaning depends on besides its own bytes.
#[derive(Debug, Default)]
pub struct Dialect {
    /// Valkey 9 wrote it, and uses the type numbers above 21 for other things than Redis.
    pub valkey: bool,
    /// The field names of the file's hash templates, by ID.
    pub templates: BTreeMap<u64, Vec<Vec<u8>>>,
}

impl Dialect {
    pub(super) fn template(&self, id: u64) -> Result<&[Vec<u8>], DumpError> {
        self.templates.get(&id).map(Vec::as_slice).ok_or(DumpError::Value)
    }
}

/// A piece of a value. A stream's pieces come in the order of the variants.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum Part<'a> {
    /// A whole string.
    String(Bytes),
    /// The next element of a list.
    Element(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set. The score is never NaN.
    Score(&'a [u8], f64),
    /// A field of a hash.
    Field { name: &'a [u8], value: &'a [u8], deadline_ms: Option<u64> },
    /// A stream entry with its alternating names and values. IDs increase.
    Entry(EntryId, &'a [Cow<'a, [u8]>]),
    /// The end of a stream node, which had this many entries.
    NodeEnd { entries: u64 },
    /// The counters of a stream.
    Counters(StreamInfo),
    /// The start of a group, whose consumers are numbered from 0.
    Group { name: Bytes, last_delivered_id: EntryId, entries_read: Option<u64>, consumers: u32 },
    /// A consumer of the current group.
    Consumer(ConsumerInfo),
    /// A pending entry of the current group. It comes after its owner.
    Pending(PendingEntry),
    /// The end of the current group.
    GroupEnd,
    /// The start of a producer's idempotence records.
    Producer(Bytes),
    /// The current producer's next record.
    Record(AppendRecord),
    /// The settings and counters of idempotent appends.
    Deduplication(Deduplication),
}

/// Receives the parts of a value.
pub trait Visitor {
    /// Takes the next part.
    ///
    /// # Errors
    /// Any error stops the decoder.
    fn visit(&mut self, part: Part<'_>) -> Result<(), DumpError>;
}
