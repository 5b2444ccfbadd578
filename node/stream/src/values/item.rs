//! An [`Item`] is a key with its value, as the keyspace stores it.
//!
//! Most values are small, so they share one allocation with their key. That applies to short strings, and to hashes,
//! sets, sorted sets and lists that have one run. Larger values, hashes with expiring fields and all streams use a
//! [`Large`].
//!
//! # Layout of a small item
//!
//! This layout exists only in memory. Snapshots have their own format.
//!
//! - The version: six bytes, which last nine years at a million changes per second.
//! - The kind, with the flag [`ENDS`]: one byte.
//! - The length of the key: one byte, or [`MORE`] and four bytes. Then the key.
//! - The deadline, if there is one: eight bytes.
//! - For a collection, the number of items, encoded like the length of the key.
//! - The string or the run.

use super::{Collection, Hash, List, SetValue, SortedSet, Stats, StringValue, StringView, Typed};
use crate::base::{allocated, joined, struct_bytes};
use crate::containers::{Order, Run};
use crate::stream::Stream;
use alloc::{borrow::Cow, boxed::Box, sync::Arc};
use bytes::Bytes;
use core::{borrow::Borrow, cmp::Ordering, mem};

/// The value of a key.
#[derive(Clone)]
pub(crate) enum Value {
    String(StringValue),
    Stream(Arc<Stream>),
    Hash(Arc<Hash>),
    Set(Arc<SetValue>),
    SortedSet(Arc<SortedSet>),
    List(Arc<List>),
}

/// A key with its metadata.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a> {
    pub(crate) key: &'a [u8],
    /// The deadline in Unix milliseconds. The key has expired once the time reaches it.
    pub(crate) deadline_ms: Option<u64>,
    /// The version that WATCH compares. It increases whenever the value, a stream's entries or the deadline change.
    /// All keys of a shard share one counter, and a version is never 0.
    pub(crate) version: u64,
}

/// A key with its metadata and value. Items compare by key. The value determines whether an item is small or large.
#[derive(Clone)]
pub(crate) enum Item {
    Small(Arc<[u8]>),
    Large(Arc<Large>),
}

#[derive(Clone)]
pub(crate) struct Large {
    key: Box<[u8]>,
    deadline_ms: Option<u64>,
    version: u64,
    value: Value,
}

/// The maximum size of a small item. With the two reference counts of its [`Arc`], that is 1 KiB.
const SMALL_MAX: usize = 1008;
/// The maximum size of a small item, apart from its key and value.
const HEAD_MAX: usize = 25;
/// The kind of a string. Collections use [`Collection::kind`].
const STRING: u8 = 0;
const KINDS: u8 = 7;
/// The flag for an item with a deadline.
const ENDS: u8 = 8;
/// Marks a number of 255 or more, which follows in four bytes.
const MORE: u8 = 255;
/// The offset of the byte with the kind and [`ENDS`]. The length of the key follows it.
const KIND_AT: usize = 6;
/// A small item has room for the versions below this.
pub(crate) const VERSION_END: u64 = 1 << (8 * KIND_AT);

// The memory overhead of items, as measured by tests/estimates.rs: their elements in the maps, and the spare capacity
// of the nodes.
const PLACE_BYTES: u64 = 24;
const END_BYTES: u64 = 64;

impl Head<'_> {
    /// Encodes the part of a small item that precedes the value, and passes it to `then`.
    fn write<R>(&self, kind: u8, count: Option<u32>, then: impl FnOnce([&[u8]; 3]) -> R) -> R {
        debug_assert!(self.version < VERSION_END, "versions have 48 bits");
        let (mut front, mut back) = ([0; KIND_AT + 6], [0; 13]);
        front[..KIND_AT].copy_from_slice(&self.version.to_le_bytes()[..KIND_AT]);
        front[KIND_AT] = kind | if self.deadline_ms.is_some() { ENDS } else { 0 };
        let front_len = KIND_AT + 1 + put_number(&mut front[KIND_AT + 1..], self.key.len() as u32);
        let mut back_len = 0;
        if let Some(deadline_ms) = self.deadline_ms {
            back[..8].copy_from_slice(&deadline_ms.to_le_bytes());
            back_len = 8;
        }
        if let Some(count) = count {
            back_len += put_number(&mut back[back_len..], count);
        }
        then([&front[..front_len], self.key, &back[..back_len]])
    }

    fn fits(&self, value_len: usize) -> bool {
        HEAD_MAX + self.key.len() + value_len <= SMALL_MAX
    }

    fn with_string(&self, value: &[u8]) -> Option<Item> {
        self.fits(value.len()).then(|| {
            Item::Small(self.write(STRING, None, |[front, key, back]| joined(&[front, key, back, value])))
        })
    }

    /// Moves a collection's only run into a small item. Returns `None` if the collection does not fit in one.
    fn with_run(&self, value: &mut dyn Collection) -> Option<Item> {
        let kind = value.kind();
        let run = value.only_run().filter(|run| self.fits(run.bytes().len()))?;
        let run = mem::take(run);
        Some(Item::Small(self.write(kind, Some(run.count), |head| run.into_one(head))))
    }
}

/// A parsed view of a small item.
struct Small<'a> {
    head: Head<'a>,
    kind: u8,
    count: u32,
    /// The string or the run.
    value: &'a [u8],
}

fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let Some((first, behind)) = rest.split_first_chunk() else { return [0; N] };
    *rest = behind;
    *first
}

/// Writes a length or count, and returns the number of bytes written.
fn put_number(out: &mut [u8], number: u32) -> usize {
    if number < MORE.into() {
        out[0] = number as u8;
        return 1;
    }
    out[0] = MORE;
    out[1..5].copy_from_slice(&number.to_le_bytes());
    5
}

fn take_number(rest: &mut &[u8]) -> u32 {
    match take(rest) {
        [MORE] => u32::from_le_bytes(take(rest)),
        [number] => number.into(),
    }
}

impl<'a> Small<'a> {
    fn of(item: &'a [u8]) -> Small<'a> {
        let mut rest = item;
        let mut version = [0; 8];
        version[..KIND_AT].copy_from_slice(&take::<KIND_AT>(&mut rest));
        let version = u64::from_le_bytes(version);
        let [flags] = take(&mut rest);
        let len = take_number(&mut rest);
        let (key, mut rest) = rest.split_at(len as usize);
        let deadline_ms = (flags & ENDS != 0).then(|| u64::from_le_bytes(take(&mut rest)));
        let kind = flags & KINDS;
        let count = if kind == STRING { 0 } else { take_number(&mut rest) };
        Small { head: Head { key, deadline_ms, version }, kind, count, value: rest }
    }
}

/// The run of a small item, which shares its bytes.
fn run_of(item: Arc<[u8]>) -> Run {
    let small = Small::of(&item);
    let (head_len, count) = (item.len() - small.value.len(), small.count);
    Run::behind(head_len, count, item)
}

fn small_value(item: Arc<[u8]>) -> Value {
    match item[KIND_AT] & KINDS {
        Hash::KIND => Hash::of_run(run_of(item)).into_value(),
        SetValue::KIND => SetValue::of_run(run_of(item)).into_value(),
        SortedSet::KIND => SortedSet::of_run(run_of(item)).into_value(),
        List::KIND => List::of_run(run_of(item)).into_value(),
        _ => Value::String(Bytes::copy_from_slice(Small::of(&item).value).into()),
    }
}

impl Item {
    pub(crate) fn new(head: Head<'_>, mut value: Value) -> Item {
        let small = match &mut value {
            Value::String(StringValue::Whole(value)) => head.with_string(value),
            other => other.collection_mut().and_then(|value| head.with_run(value)),
        };
        small.unwrap_or_else(|| Item::large(head, value))
    }

    /// Creates an item with a copy of the string.
    pub(crate) fn of_string(head: Head<'_>, value: &[u8]) -> Item {
        head.with_string(value)
            .unwrap_or_else(|| Item::large(head, Value::String(Bytes::copy_from_slice(value).into())))
    }

    fn large(head: Head<'_>, value: Value) -> Item {
        let Head { key, deadline_ms, version } = head;
        Item::Large(Arc::new(Large { key: key.into(), deadline_ms, version, value }))
    }

    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Item::Small(item) if item[KIND_AT + 1] < MORE => {
                let len = usize::from(item[KIND_AT + 1]);
                &item[KIND_AT + 2..KIND_AT + 2 + len]
            }
            Item::Small(item) => Small::of(item).head.key,
            Item::Large(large) => &large.key,
        }
    }

    pub(crate) fn head(&self) -> Head<'_> {
        match self {
            Item::Small(item) => Small::of(item).head,
            Item::Large(large) => {
                Head { key: &large.key, deadline_ms: large.deadline_ms, version: large.version }
            }
        }
    }

    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        match self {
            Item::Small(item) if item[KIND_AT] & ENDS == 0 => None,
            Item::Small(item) => Small::of(item).head.deadline_ms,
            Item::Large(large) => large.deadline_ms,
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.head().version
    }

    pub(crate) fn string(&self) -> Option<StringView<'_>> {
        match self {
            Item::Small(item) if item[KIND_AT] & KINDS == STRING => {
                Some(StringView::of(Small::of(item).value))
            }
            Item::Small(_) => None,
            Item::Large(large) => {
                if let Value::String(value) = &large.value {
                    Some(value.view())
                } else {
                    None
                }
            }
        }
    }

    /// Like [`Item::string`], but returns bytes that the caller can keep. It copies a small or patched string.
    pub(crate) fn string_bytes(&self) -> Option<Bytes> {
        match self {
            Item::Small(_) => self.string().map(|string| Bytes::copy_from_slice(&string.whole())),
            Item::Large(large) => {
                if let Value::String(value) = &large.value {
                    Some(value.to_bytes())
                } else {
                    None
                }
            }
        }
    }

    pub(crate) fn stream(&self) -> Option<&Stream> {
        match self {
            Item::Large(large) => large.value.stream(),
            Item::Small(_) => None,
        }
    }

    pub(crate) fn collection<T: Typed>(&self) -> Option<Cow<'_, T>> {
        match self {
            Item::Small(item) if item[KIND_AT] & KINDS == T::KIND => {
                Some(Cow::Owned(T::of_run(run_of(item.clone()))))
            }
            Item::Small(_) => None,
            Item::Large(large) => T::of(&large.value).map(Cow::Borrowed),
        }
    }

    /// The number of members, if the value is a collection of this type.
    pub(crate) fn len_of<T: Typed>(&self) -> Option<u64> {
        match self {
            Item::Small(item) => (item[KIND_AT] & KINDS == T::KIND).then(|| Small::of(item).count.into()),
            Item::Large(large) => T::of(&large.value).map(T::len),
        }
    }

    /// Returns the value, which shares memory with the item where possible.
    pub(crate) fn value(&self) -> Value {
        match self {
            Item::Small(item) => small_value(item.clone()),
            Item::Large(large) => large.value.clone(),
        }
    }

    /// The value, unless it is stored inline.
    pub(crate) fn large_value(&self) -> Option<&Value> {
        match self {
            Item::Small(_) => None,
            Item::Large(large) => Some(&large.value),
        }
    }

    /// Whether one is an unchanged clone of the other.
    pub(crate) fn is_shared_with(&self, other: &Item) -> bool {
        match (self, other) {
            (Item::Small(one), Item::Small(other)) => Arc::ptr_eq(one, other),
            (Item::Large(one), Item::Large(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// As [`Item::value`].
    pub(crate) fn into_value(self) -> Value {
        match self {
            Item::Small(item) => small_value(item),
            Item::Large(large) => Arc::unwrap_or_clone(large).value,
        }
    }

    /// Returns the value, if it is not stored inline and no clone shares the item.
    pub(crate) fn into_large(self) -> Option<Value> {
        match self {
            Item::Small(_) => None,
            Item::Large(large) => Arc::into_inner(large).map(|large| large.value),
        }
    }

    /// The type's name, as TYPE returns it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Item::Large(large) => large.value.type_name(),
            Item::Small(item) => small_value(item.clone()).type_name(),
        }
    }

    /// Whether the key has expired: its deadline has passed, or those of all its fields have.
    pub(crate) fn is_due(&self, now_ms: u64) -> bool {
        self.deadline_ms().is_some_and(|deadline| deadline <= now_ms)
            || self.large_collection().is_some_and(|value| value.is_over(now_ms))
    }

    /// The time at which the key, or the first part of it, expires.
    pub(crate) fn next_end_ms(&self) -> Option<u64> {
        let part = match self {
            Item::Large(large) => match &large.value {
                Value::Stream(stream) => stream.next_trim_ms(),
                value => value.collection().and_then(Collection::next_end_ms),
            },
            Item::Small(_) => None,
        };
        self.deadline_ms().into_iter().chain(part).min()
    }

    fn large_collection(&self) -> Option<&dyn Collection> {
        match self {
            Item::Large(large) => large.value.collection(),
            Item::Small(_) => None,
        }
    }

    /// The number of elements in the value, and their size in bytes.
    pub(crate) fn extent(&self) -> (u64, u64) {
        match self {
            Item::Small(item) => (Small::of(item).count.into(), item.len() as u64),
            Item::Large(large) => match &large.value {
                Value::String(value) => (1, value.len() as u64),
                Value::Stream(stream) => (stream.entries.len, stream.entries.block_bytes),
                other => other.collection().map_or((0, 0), |all| (all.len(), all.memory_bytes())),
            },
        }
    }

    pub(crate) fn stats(&self) -> Stats {
        let mut stats = Stats { keys: 1, memory_bytes: PLACE_BYTES, ..Stats::default() };
        let mut trims = false;
        let ends = match self {
            Item::Small(item) => {
                stats.memory_bytes += allocated(mem::size_of::<[usize; 2]>() + item.len());
                stats.ending = u64::from(item[KIND_AT] & ENDS != 0);
                stats.ending > 0
            }
            Item::Large(large) => {
                stats.memory_bytes += struct_bytes::<Large>() + allocated(large.key.len());
                stats.ending = large.deadline_ms.is_some().into();
                match &large.value {
                    Value::String(value) => stats.memory_bytes += allocated(value.len()),
                    Value::Stream(stream) => {
                        stats.streams = 1;
                        stats.entries = stream.entries.len;
                        stats.groups = stream.groups.len() as u64;
                        stats.consumers = stream.consumers;
                        stats.pending = stream.pending;
                        stats.memory_bytes += stream.memory_bytes();
                        stats.sealed_bytes = stream.sealed_bytes();
                        stats.open_bytes = stream.entries.open_bytes();
                        stats.cold_bytes = stream.cold_bytes();
                        if let Some(delivery) = &stream.delivery {
                            stats.timers = delivery.timers.waiting();
                            (stats.retries, stats.exhausted) =
                                (delivery.groups.waiting, delivery.groups.exhausted);
                        }
                        trims = stream.next_trim_ms().is_some();
                    }
                    other => {
                        let value = other.collection();
                        stats.memory_bytes += value.map_or(0, Collection::memory_bytes);
                        stats.ending_in_part = value.and_then(Collection::next_end_ms).is_some().into();
                    }
                }
                trims || stats.ending + stats.ending_in_part > 0
            }
        };
        stats.memory_bytes += if ends { END_BYTES } else { 0 };
        stats
    }
}

/// Methods that change an item. They never change its key.
impl Item {
    pub(crate) fn set_deadline(&mut self, deadline_ms: Option<u64>, version: u64) {
        match self {
            Item::Small(item) => {
                let Small { head, kind, count, value } = Small::of(item);
                let count = (kind != STRING).then_some(count);
                *item = Head { deadline_ms, version, ..head }
                    .write(kind, count, |[front, key, back]| joined(&[front, key, back, value]));
            }
            Item::Large(large) => {
                let large = Arc::make_mut(large);
                (large.deadline_ms, large.version) = (deadline_ms, version);
            }
        }
    }

    /// Changes the stream, and returns whether entries were added or removed. If so, the item gets the new version.
    /// Returns `None` if the value is not a stream.
    pub(crate) fn change_stream<R>(
        &mut self,
        version: u64,
        change: impl FnOnce(&mut Stream) -> R,
    ) -> Option<(bool, R)> {
        let Item::Large(large) = self else { return None };
        let large = Arc::make_mut(large);
        let Value::Stream(stream) = &mut large.value else { return None };
        let stream = Arc::make_mut(stream);
        let edits = stream.entries.edits;
        let answer = change(stream);
        let changed = stream.entries.edits != edits;
        if changed {
            large.version = version;
        }
        Some((changed, answer))
    }

    /// Changes the collection, possibly leaving it empty, and returns whether anything changed. If so, the item gets
    /// the new version. Returns `None` if the value has another type.
    pub(crate) fn change<T: Typed, R>(
        &mut self,
        key: &[u8],
        version: u64,
        change: impl FnOnce(&mut T) -> R,
    ) -> Option<(bool, R)> {
        let change = |value: &mut T, head: &mut Head<'_>| {
            let edits = value.edits();
            let answer = change(value);
            let changed = value.edits() != edits;
            if changed {
                head.version = version;
            }
            (changed, answer)
        };
        match self {
            Item::Small(item) if item[KIND_AT] & KINDS == T::KIND => {
                let mut head = Head { key, ..Small::of(item).head };
                // Move the run out of the item, so that it is not shared and can be changed in place.
                let mut value = T::of_run(run_of(mem::take(item)));
                let answer = change(&mut value, &mut head);
                *self = head.with_run(&mut value).unwrap_or_else(|| Item::large(head, value.into_value()));
                Some(answer)
            }
            Item::Small(_) => None,
            Item::Large(large) => {
                // A value of another type must stay shared with the clones of the state.
                T::of(&large.value)?;
                let large = Arc::make_mut(large);
                let value = Arc::make_mut(T::of_mut(&mut large.value)?);
                let mut head = Head { key, deadline_ms: large.deadline_ms, version: large.version };
                let answer = change(value, &mut head);
                large.version = head.version;
                if let Some(small) = head.with_run(value) {
                    *self = small;
                }
                Some(answer)
            }
        }
    }
}

impl Order for Item {
    /// Omits the value, because a bound can stay in an inner node long after its item was removed.
    fn bound(&self) -> Item {
        Item::new(
            Head { key: self.key(), deadline_ms: None, version: 0 },
            Value::String(StringValue::default()),
        )
    }
}

impl Borrow<[u8]> for Item {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl Ord for Item {
    fn cmp(&self, other: &Item) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for Item {
    fn partial_cmp(&self, other: &Item) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Eq for Item {}

impl PartialEq for Item {
    fn eq(&self, other: &Item) -> bool {
        self.key() == other.key()
    }
}

impl Value {
    pub(crate) fn stream(&self) -> Option<&Stream> {
        match self {
            Value::Stream(stream) => Some(stream),
            _ => None,
        }
    }

    /// Whether readers may block on a key until it holds such a value.
    pub(crate) fn is_awaited(&self) -> bool {
        match self {
            Value::String(_) => false,
            Value::Stream(_) => true,
            Value::Hash(_) => Hash::AWAITED,
            Value::Set(_) => SetValue::AWAITED,
            Value::SortedSet(_) => SortedSet::AWAITED,
            Value::List(_) => List::AWAITED,
        }
    }

    /// The value as a [`Collection`], if it is one.
    pub(crate) fn collection(&self) -> Option<&dyn Collection> {
        match self {
            Value::String(_) | Value::Stream(_) => None,
            Value::Hash(hash) => Some(&**hash),
            Value::Set(set) => Some(&**set),
            Value::SortedSet(set) => Some(&**set),
            Value::List(list) => Some(&**list),
        }
    }

    /// Like [`Value::collection`], but mutable.
    pub(crate) fn collection_mut(&mut self) -> Option<&mut dyn Collection> {
        Some(match self {
            Value::String(_) | Value::Stream(_) => return None,
            Value::Hash(hash) => Arc::<Hash>::make_mut(hash),
            Value::Set(set) => Arc::<SetValue>::make_mut(set),
            Value::SortedSet(set) => Arc::<SortedSet>::make_mut(set),
            Value::List(list) => Arc::<List>::make_mut(list),
        })
    }

    /// An empty collection of the type that this number stands for in snapshots.
    pub(crate) fn empty_collection(kind: u8) -> Option<Value> {
        let all = [
            Value::Hash(Arc::default()),
            Value::Set(Arc::default()),
            Value::SortedSet(Arc::default()),
            Value::List(Arc::default()),
        ];
        all.into_iter().find(|value| value.collection().is_some_and(|one| one.kind() == kind))
    }

    /// As TYPE returns it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Stream(_) => "stream",
            other => other.collection().map_or("none", Collection::type_name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn an_item_takes_two_words_and_one_allocation_and_returns_all_its_parts() {
        const MAX: u64 = (1 << 48) - 1;
        assert_eq!(size_of::<Item>(), size_of::<[usize; 2]>());
        for key_len in [0, 1, 254, 255, 256, 700, 2000] {
            for (deadline_ms, value_len) in [(None, 0), (Some(7), 10), (None, 400), (Some(u64::MAX), 5000)] {
                let (key, value) = (alloc::vec![b'k'; key_len], alloc::vec![b'v'; value_len]);
                let mut item = Item::of_string(Head { key: &key, deadline_ms, version: MAX }, &value);
                assert_eq!(matches!(item, Item::Small(_)), key_len + value_len < 900);
                assert_eq!((item.key(), item.string_bytes().as_deref()), (&key[..], Some(&value[..])));
                assert_eq!((item.deadline_ms(), item.version()), (deadline_ms, MAX));
                let before = item.clone();
                item.set_deadline(Some(9), 3);
                assert_eq!(
                    (item.deadline_ms(), item.version(), item.string_bytes().as_deref()),
                    (Some(9), 3, Some(&value[..]))
                );
                assert_eq!((before.deadline_ms(), before.version()), (deadline_ms, MAX));
                assert_eq!(
                    (item.bound().key(), item.bound().string_bytes().as_deref()),
                    (&key[..], Some(&b""[..]))
                );
            }
        }
    }

    #[test]
    fn a_collection_becomes_large_and_small_again_and_leaves_its_clones_as_they_were() {
        let mut set = SetValue::default();
        set.insert(b"0");
        let head = Head { key: b"key", deadline_ms: Some(5), version: 1 };
        let mut item = Item::new(head, set.into_value());
        let mut clones = Vec::new();
        let numbers = (1..40u8).chain((1..40).rev());
        for (step, number) in numbers.enumerate() {
            clones.push(item.clone());
            let toggle = |set: &mut SetValue| {
                if step < 39 { set.insert(&[number]) } else { set.members.remove(&[number]) }
            };
            assert_eq!(item.change(b"key", 2 + step as u64, toggle), Some((true, true)));
            assert_eq!(
                (item.key(), item.deadline_ms(), item.version()),
                (&b"key"[..], Some(5), 2 + step as u64)
            );
        }
        assert!(matches!(item, Item::Small(_)) && matches!(clones[39], Item::Large(_)));
        let sizes = clones.iter().map(|clone| clone.len_of::<SetValue>());
        assert!(sizes.eq((1..=40).chain((2..40).rev()).map(Some)));
        assert!(item.change(b"key", 99, |_: &mut List| ()).is_none());
    }
}
