//! The keys of a shard. [`Databases`] has one [`Keyspace`] per database.
//!
//! A keyspace groups its keys by slot, so that a whole slot can be counted, listed or moved. It also indexes their
//! deadlines and background work (`agenda`). A large value that is removed becomes [`Garbage`], to be freed later.

mod agenda;
mod databases;
mod garbage;
mod validate;

pub use garbage::Garbage;

pub(crate) use agenda::Agenda;
pub(crate) use databases::Databases;

use crate::base::{Draw, SlotSet};
use crate::cold::StoreKind;
use crate::command::Key;
use crate::containers::{CowMap, Pair, SlotMap, Start};
use crate::reply::Refusal;
use crate::stream::{Bookkeeping, EntryStore, Stream};
use crate::values::{Head, Item, Stats, Typed, Value};
use agenda::{AGENDAS, Agendas, DueKeys};
use alloc::{borrow::Cow, boxed::Box, collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use core::convert::Infallible;
use weir_types::{Slot, key_slot};

/// The keys of one slot. The map needs no values, because an [`Item`] holds both a key and its value.
pub(crate) type SlotKeys = CowMap<Item, ()>;

// The memory overhead of a slot that has keys, as measured by tests/estimates.rs.
const SLOT_BYTES: u64 = 216;

/// Everything about one slot, so that it moves between keyspaces in constant time.
///
/// Invariants: `deadlines` holds exactly the next expiry time of each item that has one, and `totals` is the sum over
/// all items.
#[derive(Clone, Default)]
pub(crate) struct SlotData {
    pub(crate) keys: SlotKeys,
    /// The keys that expire in whole or in part, ordered by their next expiry time.
    pub(crate) deadlines: CowMap<(u64, Bytes), ()>,
    /// For each [`Agenda`], the keys that have such work, ordered by its due time. Most slots never have any.
    pub(crate) agendas: Option<Box<[DueKeys; AGENDAS]>>,
    totals: SlotTotals,
}

/// [`Totals`] in less memory, since most slots have no queue.
#[derive(Clone, Default)]
struct SlotTotals {
    stats: Stats,
    fingerprint: u64,
    bookkeeping: Option<Box<Bookkeeping>>,
}

impl SlotTotals {
    /// Updates the sums after an item has changed.
    fn replace(&mut self, before: &Indexed, after: &Indexed) {
        self.stats.replace(&before.stats, &after.stats);
        self.fingerprint = self.fingerprint.wrapping_sub(before.fingerprint).wrapping_add(after.fingerprint);
        if let Some((before, after)) = before.queues_with(after)
            && before.bookkeeping != after.bookkeeping
        {
            self.bookkeeping.get_or_insert_default().replace(&before.bookkeeping, &after.bookkeeping);
        }
    }
}

/// The keys of one database, grouped by slot.
///
/// Invariants: every slot in the map has keys, `deadlines` holds the first deadline of each slot, and `totals` is the
/// sum over all slots.
#[derive(Clone, Default)]
pub(crate) struct Keyspace {
    slots: SlotMap<SlotData>,
    /// The slots that have expiring keys, ordered by their next expiry time.
    deadlines: CowMap<(u64, u16), ()>,
    agendas: Agendas,
    totals: Totals,
    /// The last version given to a key.
    version: u64,
}

/// The values of an item that are summed over slots and keyspaces.
#[derive(Clone, Copy, Default)]
struct Totals {
    stats: Stats,
    /// A hash of the item's version.
    fingerprint: u64,
    bookkeeping: Bookkeeping,
}

/// What the indexes hold about an item.
#[derive(Default)]
struct Indexed {
    stats: Stats,
    fingerprint: u64,
    next_end_ms: Option<u64>,
    /// `None` unless it is a stream with queue state or deduplication records.
    queue: Option<IndexedQueue>,
}

struct IndexedQueue {
    bookkeeping: Bookkeeping,
    due_ms: [Option<u64>; AGENDAS],
}

impl Indexed {
    fn of(item: &Item) -> Indexed {
        let queue = item.stream().filter(|stream| stream.delivery.is_some() || stream.idempotence.is_some());
        Indexed {
            stats: item.stats(),
            fingerprint: Draw::new(state_of(item), 0).next(),
            next_end_ms: item.next_end_ms(),
            queue: queue.map(|queue| IndexedQueue {
                bookkeeping: queue.bookkeeping(),
                due_ms: agenda::times_of(queue),
            }),
        }
    }

    /// The queue parts of `self` and `after`, unless neither has one.
    fn queues_with<'a>(&'a self, after: &'a Indexed) -> Option<(&'a IndexedQueue, &'a IndexedQueue)> {
        const EMPTY: &IndexedQueue =
            &IndexedQueue { bookkeeping: Bookkeeping::ZERO, due_ms: [None; AGENDAS] };
        match (&self.queue, &after.queue) {
            (None, None) => None,
            (before, after) => Some((before.as_ref().unwrap_or(EMPTY), after.as_ref().unwrap_or(EMPTY))),
        }
    }

    /// Updates a sum after an item or a slot has changed from `self` to `after`.
    #[inline]
    fn replace_in(&self, sum: &mut Totals, after: &Indexed) {
        sum.stats.replace(&self.stats, &after.stats);
        sum.fingerprint = sum.fingerprint.wrapping_sub(self.fingerprint).wrapping_add(after.fingerprint);
        if let Some((before, after)) = self.queues_with(after) {
            sum.bookkeeping.replace(&before.bookkeeping, &after.bookkeeping);
        }
    }
}

fn state_of(item: &Item) -> u64 {
    item.stream().map_or(0, |stream| stream.version).max(item.version())
}

impl SlotData {
    fn indexed(&self) -> Indexed {
        let SlotTotals { stats, fingerprint, .. } = self.totals;
        let bookkeeping = self.totals.bookkeeping.as_deref().copied();
        let queue = bookkeeping.map(|bookkeeping| IndexedQueue { bookkeeping, due_ms: [None; AGENDAS] });
        Indexed { stats, fingerprint, next_end_ms: None, queue }
    }

    fn next_end_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|((at, _), ())| *at)
    }

    /// Updates this slot's indexes and the keyspace's `deadlines` after a key has changed.
    fn reindex(
        &mut self,
        (slot, key): (u16, &[u8]),
        before: &Indexed,
        after: &Indexed,
        deadlines: &mut CowMap<(u64, u16), ()>,
        agendas: &mut Agendas,
    ) {
        if let Some((before, after)) = before.queues_with(after) {
            agendas.update(self, (slot, key), &before.due_ms, &after.due_ms);
        }
        self.totals.replace(before, after);
        if before.next_end_ms == after.next_end_ms {
            return;
        }
        let (first, key) = (self.next_end_ms(), Bytes::copy_from_slice(key));
        if let Some(at) = before.next_end_ms {
            self.deadlines.remove(&(at, key.clone()));
        }
        if let Some(at) = after.next_end_ms {
            self.deadlines.insert((at, key), ());
        }
        if first != self.next_end_ms() {
            first.map(|at| deadlines.remove(&(at, slot)));
            self.next_end_ms().map(|at| deadlines.insert((at, slot), ()));
        }
    }
}

impl Keyspace {
    pub(crate) fn empty() -> &'static Keyspace {
        static EMPTY: Keyspace = Keyspace {
            slots: SlotMap::EMPTY,
            deadlines: CowMap::EMPTY,
            agendas: Agendas::EMPTY,
            totals: Totals { stats: Stats::ZERO, fingerprint: 0, bookkeeping: Bookkeeping::ZERO },
            version: 0,
        };
        &EMPTY
    }

    pub(crate) fn bookkeeping(&self) -> &Bookkeeping {
        &self.totals.bookkeeping
    }

    pub(crate) fn stats(&self) -> Stats {
        let memory_bytes = self.totals.stats.memory_bytes + self.slots.len() as u64 * SLOT_BYTES;
        Stats { memory_bytes, ..self.totals.stats }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.slots.get(key_slot(key).0)?.keys.get_pair(key).map(|(item, ())| item)
    }

    /// The stream at `key`, if there is one.
    ///
    /// # Errors
    /// WRONGTYPE for a key of another type.
    pub(crate) fn stream(&self, key: &[u8]) -> Result<Option<&Stream>, Refusal> {
        match self.get(key) {
            None => Ok(None),
            Some(item) => item.stream().map(Some).ok_or_else(Refusal::wrong_type),
        }
    }

    /// The collection at `key`, if there is one.
    ///
    /// # Errors
    /// WRONGTYPE for a key of another type.
    pub(crate) fn collection<T: Typed>(&self, key: &[u8]) -> Result<Option<Cow<'_, T>>, Refusal> {
        match self.get(key) {
            None => Ok(None),
            Some(item) => item.collection().map(Some).ok_or_else(Refusal::wrong_type),
        }
    }

    /// Like [`Keyspace::collection`], but returns only the number of members.
    pub(crate) fn len_of<T: Typed>(&self, key: &[u8]) -> Result<Option<u64>, Refusal> {
        match self.get(key) {
            None => Ok(None),
            Some(item) => item.len_of::<T>().map(Some).ok_or_else(Refusal::wrong_type),
        }
    }

    /// Calls `change` on the stream at `key`. Returns `None` if there is no such stream.
    pub(crate) fn change_stream<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Stream) -> R,
    ) -> Option<R> {
        match self.try_change_stream(key, |stream| Ok::<R, Infallible>(change(stream))) {
            Some(Ok(result)) => Some(result),
            None => {
                // Use up a version even though nothing changed. Earlier releases did, and their log entries must
                // replay with the same versions.
                self.version += 1;
                None
            }
        }
    }

    /// Like [`Keyspace::change_stream`], for a change that may fail before it has modified anything. If it fails, or
    /// there is no stream, not even a version changes.
    pub(crate) fn try_change_stream<R, E>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Stream) -> Result<R, E>,
    ) -> Option<Result<R, E>> {
        let before = self.version;
        self.version += 1;
        let version = self.version;
        let answer = self.change_item(key, |item, next| {
            item.change_stream(next, |stream| {
                let answer = change(stream)?;
                stream.version = version;
                Ok(answer)
            })
        });
        if !matches!(answer, Some(Ok(_))) {
            self.version = before;
        }
        answer
    }

    /// Gives a stream the version that a load leaves. Its key gets a new one, so that scripts still see the change.
    pub(crate) fn mark_as_loaded(&mut self, key: &[u8]) {
        self.change_item(key, |item, next| {
            item.change_stream(next, |stream| {
                (stream.version, stream.entries.edits) = (0, stream.entries.edits.wrapping_add(1));
            })
        });
    }

    /// Changes where the blocks of the stream at `key` are stored. No version changes.
    pub(crate) fn rearrange_stream<R>(
        &mut self,
        key: &[u8],
        kind: StoreKind,
        change: impl FnOnce(&mut EntryStore) -> R,
    ) -> Option<R> {
        self.change_item(key, |item, next| item.change_stream(next, |stream| change(stream.store_mut(kind))))
    }

    /// Changes the collection at `key`, which may be left empty; `None` if there is none of this type.
    pub(crate) fn change_collection<T: Typed, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> R,
    ) -> Option<R> {
        self.change_item(key, |item, next| item.change(key, next, change))
    }

    /// Changes an item in place. `change` returns whether it gave the item the next version, or `None` if it did nothing.
    fn change_item<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Item, u64) -> Option<(bool, R)>,
    ) -> Option<R> {
        let slot = key_slot(key).0;
        let data = self.slots.get_mut(slot)?;
        let (item, ()) = data.keys.get_pair_mut(key)?;
        let before = Indexed::of(item);
        let (changed, answer) = change(item, self.version + 1)?;
        self.version += u64::from(changed);
        let after = Indexed::of(item);
        data.reindex((slot, key), &before, &after, &mut self.deadlines, &mut self.agendas);
        before.replace_in(&mut self.totals, &after);
        Some(answer)
    }

    /// Stores a value with a new version, and returns the item that it replaces.
    pub(crate) fn put(&mut self, key: &[u8], value: Value, deadline_ms: Option<u64>) -> Option<Item> {
        self.version += 1;
        self.put_item(Item::new(Head { key, deadline_ms, version: self.version }, value))
    }

    /// Like [`Keyspace::put`], for a string. The bytes are copied, because a command's arguments are slices of a
    /// whole log entry, which must not be kept alive.
    pub(crate) fn put_string(&mut self, key: &[u8], value: &[u8], deadline_ms: Option<u64>) -> Option<Item> {
        self.version += 1;
        self.put_item(Item::of_string(Head { key, deadline_ms, version: self.version }, value))
    }

    /// Stores an item without changing its version, and returns the item that it replaces.
    pub(crate) fn put_item(&mut self, item: Item) -> Option<Item> {
        let (after, slot) = (Indexed::of(&item), key_slot(item.key()).0);
        let data = match self.slots.get_mut(slot) {
            Some(data) => data,
            None => {
                self.slots.insert(slot, SlotData::default());
                self.slots.get_mut(slot)?
            }
        };
        let old = data.keys.insert_pair(item.clone(), ()).map(|(old, ())| old);
        let before = old.as_ref().map(Indexed::of).unwrap_or_default();
        data.reindex((slot, item.key()), &before, &after, &mut self.deadlines, &mut self.agendas);
        before.replace_in(&mut self.totals, &after);
        old
    }

    /// Removes a key and returns its item.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        let slot = key_slot(key).0;
        let data = self.slots.get(slot)?;
        let (item, ()) = data.keys.get_pair(key)?;
        if data.keys.len() == 1 {
            // Do not copy a shared slot only to empty it.
            let item = item.clone();
            self.remove_slot(slot);
            return Some(item);
        }
        let data = self.slots.get_mut(slot)?;
        let (item, ()) = data.keys.remove_pair(key)?;
        let before = Indexed::of(&item);
        data.reindex((slot, key), &before, &Indexed::default(), &mut self.deadlines, &mut self.agendas);
        before.replace_in(&mut self.totals, &Indexed::default());
        Some(item)
    }

    /// Sets or clears the deadline of a key that exists.
    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline_ms: Option<u64>) {
        self.change_item(key, |item, next| {
            item.set_deadline(deadline_ms, next);
            Some((true, ()))
        });
    }

    /// The keys that have expired in whole or in part by `now_ms`, earliest first.
    pub(crate) fn due(&self, now_ms: u64) -> impl Iterator<Item = &Key> {
        let mut slots = self.deadlines.iter().map(|(first, ())| *first).peekable();
        // The next key of each slot that has been opened, and the keys after it.
        let mut open = BTreeMap::new();
        core::iter::from_fn(move || {
            let until = open.first_key_value().map_or(now_ms, |((at, _), _)| now_ms.min(*at));
            if let Some((at, slot)) = slots.next_if(|(at, _)| *at <= until) {
                open.insert((at, slot), self.slots.get(slot)?.deadlines.iter().peekable());
            }
            let ((_, slot), mut keys) = open.pop_first().filter(|((at, _), _)| *at <= now_ms)?;
            let ((_, key), ()) = keys.next()?;
            if let Some(((at, _), ())) = keys.peek() {
                open.insert((*at, slot), keys);
            }
            Some(key)
        })
    }

    /// The earliest time at which a key, or a part of one, expires.
    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    pub(crate) fn slot(&self, slot: Slot) -> Option<&SlotKeys> {
        self.slots.get(slot.0).map(|data| &data.keys)
    }

    /// All slots that hold keys from `first` on.
    pub(crate) fn slots_from(&self, first: u16) -> impl Iterator<Item = (u16, &SlotKeys)> {
        self.slots.iter_from(first).map(|(slot, data)| (slot, &data.keys))
    }

    /// Iterates over the items after the key `after`, ordered by slot and key.
    pub(crate) fn items_after<'a>(
        &'a self,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = &'a Item> + Send {
        let slot = after.map_or(0, |key| key_slot(key).0);
        self.slots_from(slot)
            .flat_map(move |(at, keys)| match after {
                Some(key) if at == slot => keys.iter_from(Start::Beyond(key)),
                _ => keys.iter(),
            })
            .map(|(item, ())| item)
    }

    /// The items of the slots that hold a stream, in order of slot and key.
    pub(crate) fn items_near_streams(&self) -> impl Iterator<Item = &Item> {
        self.items_of_slots(|stats| stats.streams > 0)
    }

    /// The items of the slots whose totals `within` accepts, in order of slot and key.
    pub(crate) fn items_of_slots(&self, within: fn(&Stats) -> bool) -> impl Iterator<Item = &Item> {
        let slots = self.slots.iter().filter(move |(_, data)| within(&data.totals.stats));
        slots.flat_map(|(_, data)| data.keys.iter()).map(|(item, ())| item)
    }

    /// Removes all slots and returns them, so that they can be freed incrementally.
    pub(crate) fn take_all(&mut self) -> Keyspace {
        // Keep the version counter, so that a key that is created again cannot get a version that was seen before.
        core::mem::replace(self, Keyspace { version: self.version, ..Keyspace::default() })
    }

    /// Memory of a key and its value in bytes, estimated.
    pub(crate) fn memory_of(&self, key: &[u8]) -> Option<u64> {
        self.get(key).map(|item| item.stats().memory_bytes)
    }

    /// The version of a key, or 0 if the key does not exist.
    pub(crate) fn version_of(&self, key: &[u8]) -> u64 {
        self.get(key).map_or(0, Item::version)
    }

    /// As [`Keyspace::version_of`], but it rises with every change of a stream, its groups included. For scripts.
    pub(crate) fn state_of(&self, key: &[u8]) -> u64 {
        self.get(key).map_or(0, state_of)
    }

    /// Changes whenever a key is created, changed or deleted, except with a probability of 2^-64. For scripts.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.totals.fingerprint
    }

    /// The last version given to a key.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// As [`Keyspace::version`], when a snapshot is restored.
    pub(crate) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    /// Returns the slots, so that they can be freed incrementally.
    pub(crate) fn into_slots(self) -> SlotMap<SlotData> {
        self.slots
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

/// Operations on whole slots. They take constant time per slot, however many keys it has.
impl Keyspace {
    /// The statistics of each slot that has keys.
    pub(crate) fn slot_stats(&self) -> impl Iterator<Item = (Slot, Stats)> {
        self.slots.iter().map(|(slot, data)| (Slot(slot), data.totals.stats))
    }

    pub(crate) fn stats_of_slot(&self, Slot(slot): Slot) -> Option<Stats> {
        self.slots.get(slot).map(|data| data.totals.stats)
    }

    /// As [`Keyspace::fingerprint`], for each slot with keys.
    pub(crate) fn slot_fingerprints(&self) -> impl Iterator<Item = (Slot, u64)> {
        self.slots.iter().map(|(slot, data)| (Slot(slot), data.totals.fingerprint))
    }

    /// Makes one slot the same as in `other`.
    pub(crate) fn copy_slot(&mut self, other: &Keyspace, Slot(slot): Slot) {
        match other.slots.get(slot) {
            Some(data) => self.put_slot(slot, data.clone()),
            None => self.remove_slot(slot),
        }
    }

    /// A copy with only these slots.
    pub(crate) fn copy_of_slots(&self, slots: &SlotSet) -> Keyspace {
        let mut selected = Keyspace::default();
        for range in slots.ranges() {
            let within = self.slots.iter_from(range.first.0).take_while(|(slot, _)| *slot <= range.last.0);
            within.for_each(|(slot, data)| selected.put_slot(slot, data.clone()));
        }
        selected
    }

    /// Removes the slots that `other` has.
    pub(crate) fn remove_slots_of(&mut self, other: &Keyspace) {
        other.slots.iter().for_each(|(slot, _)| self.remove_slot(slot));
    }

    /// Replaces slots with those that `other` has.
    pub(crate) fn put_slots_of(&mut self, other: &Keyspace) {
        other.slots.iter().for_each(|(slot, data)| self.put_slot(slot, data.clone()));
    }

    /// The items of `old` and of this keyspace in order of slot and key, without the tree nodes that they share.
    pub(crate) fn diff<'a>(
        &'a self,
        old: Option<&'a Keyspace>,
    ) -> impl Iterator<Item = Pair<&'a Item>> + Send {
        static EMPTY: SlotKeys = SlotKeys::EMPTY;
        let keys = |slot: &'a SlotData| &slot.keys;
        let slots = self.slots.diff(old.map(|old| &old.slots));
        let items = slots.flat_map(move |(old, new)| new.map_or(&EMPTY, keys).diff(old.map(keys)));
        items.map(|(old, new)| (old.map(|(item, ())| item), new.map(|(item, ())| item)))
    }

    fn put_slot(&mut self, slot: u16, data: SlotData) {
        self.remove_slot(slot);
        Indexed::default().replace_in(&mut self.totals, &data.indexed());
        data.next_end_ms().map(|at| self.deadlines.insert((at, slot), ()));
        self.agendas.add_slot(slot, &data);
        self.slots.insert(slot, data);
    }

    fn remove_slot(&mut self, slot: u16) {
        let Some(data) = self.slots.remove(slot) else { return };
        data.indexed().replace_in(&mut self.totals, &Indexed::default());
        data.next_end_ms().map(|at| self.deadlines.remove(&(at, slot)));
        self.agendas.remove_slot(slot, &data);
    }
}

/// Copies keys, so that the list does not keep their original buffers alive.
pub(crate) fn owned_keys<'a>(keys: impl Iterator<Item = &'a Key>) -> Vec<Key> {
    keys.map(|key| Bytes::copy_from_slice(key)).collect()
}
