//! Hashes of the contents of keys, by which a primary and its standby compare their data.
//!
//! A digest covers what a transfer carries. It does not depend on the shard layout, on how a collection is packed, or on
//! whether a stream block is in memory. It is the wrapping sum of many *parts*, so the work can pause at any of them.
//! Both clusters of a pair must compute the same digests, so a change here is a change of their protocol.

use super::diff;
use crate::cold::{PieceRef, Scanner, Unreadable};
use crate::machine::standby::Section;
use crate::machine::transfers::Slice;
use crate::stream::{EntryStore, Stream};
use crate::values::{Item, Value};
use alloc::collections::BTreeMap;
use alloc::{boxed::Box, vec::Vec};
use core::iter::once;
use twox_hash::XxHash3_64;

/// A string has one part for each piece of this length.
const STRING_PART_BYTES: usize = 16 << 10;

type Parts<'a> = Box<dyn Iterator<Item = Result<u64, Unreadable>> + Send + 'a>;

impl Slice {
    /// The digest of each section that has keys. It takes time in proportion to the data in memory.
    ///
    /// # Errors
    /// A cold block had to be read, and was unreadable.
    pub fn digests(&self) -> Result<Vec<(Section, u64)>, Unreadable> {
        let mut sums = BTreeMap::<Section, u64>::new();
        for (section, part) in self.digest_parts() {
            let sum = sums.entry(section).or_default();
            *sum = sum.wrapping_add(part?);
        }
        Ok(sums.into_iter().collect())
    }

    /// The parts of [`Slice::digests`], in order of section.
    #[doc(hidden)]
    pub fn digest_parts(&self) -> impl Iterator<Item = (Section, Result<u64, Unreadable>)> + Send + '_ {
        self.items_after(None).flat_map(|(database, item)| {
            let section = Section::of(database, item.key());
            parts(item).map(move |part| (section, part))
        })
    }
}

/// The digest of one key. `None` if a block is unreadable.
pub(super) fn of_item(item: &Item) -> Option<u64> {
    sum(parts(item)).ok()
}

fn sum(mut parts: Parts<'_>) -> Result<u64, Unreadable> {
    parts.try_fold(0, |sum: u64, part| Ok(sum.wrapping_add(part?)))
}

fn parts(item: &Item) -> Parts<'_> {
    let deadline = item.deadline_ms().map_or(0, |ms| ms + 1).to_le_bytes();
    let head = hash(0, &[item.key(), item.type_name().as_bytes(), &deadline, &item.version().to_le_bytes()]);
    let contents = match (item.string(), item.large_value()) {
        (Some(string), _) => in_order(head, string.chunks(STRING_PART_BYTES)),
        (None, Some(value)) => value_parts(head, value),
        (None, None) => Box::new(once(sum(value_parts(head, &item.value())))),
    };
    Box::new(once(Ok(head)).chain(contents))
}

fn value_parts(seed: u64, value: &Value) -> Parts<'_> {
    match value {
        Value::String(string) => in_order(seed, string.view().chunks(STRING_PART_BYTES)),
        Value::List(list) => in_order(seed, list.elements.iter_from(0)),
        Value::Set(set) => {
            Box::new(set.members.differences(None).map(move |(member, _)| Ok(hash(seed, &[member]))))
        }
        Value::SortedSet(set) => {
            Box::new(set.differences(None).into_iter().flatten().map(move |(member, score)| {
                Ok(hash(seed, &[member, &score.map_or(0, f64::to_bits).to_le_bytes()]))
            }))
        }
        Value::Hash(fields) => Box::new(fields.differences(None).filter_map(move |(name, field)| {
            field.map(|field| Ok(hash(seed, &[name, field.value, &field.end_ms.unwrap_or(0).to_le_bytes()])))
        })),
        Value::Stream(stream) => stream_parts(seed, stream),
    }
}

/// Returns the digest parts of a stream. A cold block contributes the hash in its index, so this does not
/// detect damage on disk. The scrubber does that.
fn stream_parts(seed: u64, stream: &Stream) -> Parts<'_> {
    let (mut scanner, mut bytes) = (Scanner::default(), Vec::new());
    let details_seed = hash(seed, &[b"details"]);
    let blocks = [(seed, Some(&stream.entries)), (details_seed, stream.details())].into_iter().flat_map(
        |(seed, store)| {
            store
                .into_iter()
                .flat_map(EntryStore::pieces)
                .flat_map(PieceRef::blocks)
                .map(move |block| (seed, block))
        },
    );
    let blocks = blocks.map(move |(seed, block)| {
        bytes.clear();
        block.put_fingerprint(&mut scanner, &mut bytes).ok_or(Unreadable)?;
        Ok(hash(seed, &[&bytes]))
    });
    let encode = |change| postcard::to_vec(&change).expect("changes have no value that postcard rejects");
    // The other cluster may be at a level without advisory rows, or have been when it got the stream.
    let rest = diff::after_blocks(None, stream)
        .filter_map(|mut change| change.drop_advisory_rows().then_some(change));
    Box::new(blocks.chain(in_order(seed, rest.map(encode))))
}

fn in_order<'a>(seed: u64, pieces: impl Iterator<Item = impl AsRef<[u8]>> + Send + 'a) -> Parts<'a> {
    Box::new(
        (0u64..).zip(pieces).map(move |(at, piece)| Ok(hash(seed, &[&at.to_le_bytes(), piece.as_ref()]))),
    )
}

fn hash(seed: u64, fields: &[&[u8]]) -> u64 {
    fields.iter().fold(seed, |seed, field| XxHash3_64::oneshot_with_seed(seed, field))
}
