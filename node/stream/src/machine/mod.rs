//! The state of one shard, and the accessors that all commands share. Writes start in `apply`, and reads in `read`.
//!
//! A [`Unit`] is the context of the write in progress, and collects the effects for its [`Outcome`].

mod offload;
mod outcome;
pub(crate) mod standby;
mod timing;
pub(crate) mod transfers;
mod unit;

pub use outcome::{Effect, Effects, Event, EventClass, Lookups, Outcome};
pub use timing::{GroupHash, JobPhase, JobTiming};

pub(crate) use unit::Unit;

use crate::base::Inconsistency;
use crate::base::SlotSet;
use crate::command::{Key, Query, Rules, Settings, Visitor};
use crate::containers::Start;
use crate::keyspace::{Databases, Garbage, Keyspace, owned_keys};
use crate::reply::Refusal;
use crate::stream::Bookkeeping;
use crate::stream::{Group, Stream};
use crate::values::{Item, Stats, StringView};
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use transfers::{Pause, Transfers};
use weir_types::{Database, Slot, SlotRange};

/// The state of one shard. Cloning is O(1): clones share everything until one of them changes it.
///
/// A new machine owns no slots; [`Command::SetOwnedSlots`](crate::Command::SetOwnedSlots) is the first entry of a shard's log.
#[derive(Clone, Default)]
pub struct Machine {
    pub(crate) keyspace: Databases,
    pub(crate) owned: SlotSet,
    pub(crate) settings: Settings,
    pub(crate) last_stamp_ms: u64,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) rules: Rules,
}

impl Machine {
    /// An empty machine that owns no slots.
    pub fn new() -> Self {
        Self::default()
    }

    /// A read-only view of one database, for the methods that take or return keys. O(1).
    pub fn in_database(&self, database: Database) -> Cow<'_, Machine> {
        if database == self.keyspace.selected() {
            return Cow::Borrowed(self);
        }
        let (owned, transfers) = (self.owned.clone(), self.transfers.clone());
        Cow::Owned(Machine { keyspace: self.keyspace.only(database), owned, transfers, ..*self })
    }

    pub(crate) fn database_of(&self, query: &Query) -> Database {
        if let Query::InDatabase { database, .. } = query { *database } else { self.keyspace.selected() }
    }

    /// Checks the invariants of all keys that the shard serves. It is meant for tests and the simulator, and takes time
    /// proportional to the size of the state.
    ///
    /// # Errors
    /// The first invariant that is broken.
    pub fn validate(&self) -> Result<(), Inconsistency> {
        self.keyspace.in_use().try_for_each(|(_, keys)| keys.validate())
    }

    /// Time of the last command, Unix milliseconds.
    pub fn last_stamp_ms(&self) -> u64 {
        self.last_stamp_ms
    }

    /// The keys that have expired in whole or in part, earliest first, for [`Command::ExpireDue`](crate::Command::ExpireDue).
    pub fn due_keys(&self, now_ms: u64, limit: usize) -> Vec<Key> {
        if self.transfers.pauses_expiry_in(self.keyspace.selected()) {
            return Vec::new();
        }
        let due = self.keyspace.due(now_ms.max(self.last_stamp_ms));
        owned_keys(due.filter(|key| self.owned.contains(self.keyspace.selected().slot_of(key))).take(limit))
    }

    /// The earliest deadline of a key or a part of one in any database, Unix milliseconds.
    pub fn next_due_ms(&self) -> Option<u64> {
        let expiring =
            self.keyspace.in_use().filter(|(database, _)| !self.transfers.pauses_expiry_in(*database));
        expiring.filter_map(|(_, keys)| keys.next_deadline_ms()).min()
    }

    /// Whether this shard serves the slot.
    pub fn owns(&self, slot: Slot) -> bool {
        self.owned.contains(slot)
    }

    /// The slots that this shard serves.
    pub fn owned_ranges(&self) -> Vec<SlotRange> {
        self.owned.ranges().to_vec()
    }

    /// Whether the shard refuses writes, and does no background work on its keys, because of its role in standby
    /// replication.
    pub fn is_read_only(&self) -> bool {
        self.transfers.is_read_only()
    }

    /// The replicated settings.
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// The statistics of each database that has keys here. O(1).
    pub fn stats_by_database(&self) -> impl Iterator<Item = (Database, Stats)> + '_ {
        self.keyspace.in_use().map(|(database, keys)| (database, keys.stats()))
    }

    /// The part of [`Stats::memory_bytes`] in the indexes, rates and pauses of the served groups. O(1).
    #[doc(hidden)]
    pub fn flow_bytes(&self) -> u64 {
        self.bookkeeping().index_bytes
    }

    /// The bookkeeping of the served groups. O(1).
    #[doc(hidden)]
    pub fn bookkeeping(&self) -> Bookkeeping {
        let mut sum = Bookkeeping::ZERO;
        self.keyspace.in_use().for_each(|(_, keys)| sum.replace(&Bookkeeping::ZERO, keys.bookkeeping()));
        sum
    }

    /// The statistics of all databases. The sizes include keys that are staged or frozen. O(1).
    pub fn stats(&self) -> Stats {
        let mut stats = self.keyspace.total();
        for moving in self.transfers.slices().map(|slice| slice.stats()) {
            stats.memory_bytes += moving.memory_bytes;
            stats.sealed_bytes += moving.sealed_bytes;
            stats.cold_bytes += moving.cold_bytes;
        }
        // A standby's staged section is a clone of the served one, and shares most of its memory.
        if let Some(standby) = &self.transfers.standby {
            stats.memory_bytes -= standby.sizes.cloned.min(self.transfers.staged.pinned_bytes());
        }
        stats
    }

    /// Up to `limit` keys with their types, ordered by slot and key, starting after `after` in `slot`.
    pub fn keys_from(&self, slot: Slot, after: Option<&[u8]>, limit: usize) -> Vec<(Key, &'static str)> {
        let keys = self.keyspace.slots_from(slot.0).flat_map(|(at, keys)| match after {
            Some(after) if at == slot.0 => keys.iter_from(Start::Beyond(after)),
            _ => keys.iter(),
        });
        keys.take(limit).map(|(item, ())| (Key::copy_from_slice(item.key()), item.type_name())).collect()
    }

    /// Slots that hold keys, and how many.
    pub fn keys_by_slot(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        self.keyspace.slots_from(0).map(|(slot, keys)| (Slot(slot), keys.len() as u64))
    }

    /// Turns the whole state into garbage, to be freed incrementally.
    pub fn discard(self) -> Garbage {
        let moving = self.transfers.slices().map(|slice| slice.clone().discard());
        moving.fold(self.keyspace.discard(), Garbage::and)
    }

    /// The first slot that the shard does not serve, among those that `touches` visits.
    pub(crate) fn foreign_slot<'a>(
        &self,
        touches: impl FnOnce(Visitor<'a, '_>) -> ControlFlow<Slot>,
    ) -> Option<Slot> {
        if self.owned.is_all() {
            return None;
        }
        touches(&mut |touch| touch.find_slot(&mut |slot| !self.owned.contains(slot))).break_value()
    }

    pub(crate) fn is_due(&self, key: &[u8], now_ms: u64) -> bool {
        self.is_due_in(self.keyspace.selected(), key, now_ms)
    }

    pub(crate) fn is_due_in(&self, database: Database, key: &[u8], now_ms: u64) -> bool {
        // Usually no deadline has passed, which saves looking up the key.
        let passed = |keys: &&Keyspace| keys.next_deadline_ms().is_some_and(|next| next <= now_ms);
        self.keyspace.database(database).filter(passed).is_some_and(|keys| {
            !self.transfers.pauses_expiry_in(database)
                && keys.get(key).and_then(Item::next_end_ms).is_some_and(|end| end <= now_ms)
        })
    }

    /// Looks up a group. If the key or group is missing, fails with the error of XPENDING, XCLAIM and XAUTOCLAIM.
    pub(crate) fn group(&self, key: &[u8], group: &[u8]) -> Result<(&Stream, &Group), Refusal> {
        let found =
            self.keyspace.stream(key)?.and_then(|stream| Some((stream, &**stream.groups.get(group)?)));
        found.ok_or_else(|| Refusal::no_key_or_group(key, group))
    }

    /// Runs `work` with `database` selected.
    pub(crate) fn with_database<R>(
        &mut self,
        unit: &mut Unit,
        database: Database,
        work: impl FnOnce(&mut Machine, &mut Unit) -> R,
    ) -> R {
        let before = self.keyspace.select(database);
        unit.database = database;
        let result = work(self, unit);
        self.keyspace.select(before);
        unit.database = before;
        result
    }

    /// The string at `key`.
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<StringView<'_>>, Refusal> {
        self.keyspace.get(key).map(|item| item.string().ok_or_else(Refusal::wrong_type)).transpose()
    }

    /// Like [`Machine::string`], but returns bytes that the caller can keep.
    pub(crate) fn string_bytes(&self, key: &[u8]) -> Result<Option<Bytes>, Refusal> {
        let string = |item: &Item| item.string_bytes().ok_or_else(Refusal::wrong_type);
        self.keyspace.get(key).map(string).transpose()
    }

    /// Checks that each of `keys` has the group, and returns the error for the first that does not.
    pub(crate) fn have_group<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key>,
        group: &[u8],
    ) -> Result<(), Refusal> {
        for key in keys {
            let stream = self.keyspace.stream(key)?;
            if !stream.is_some_and(|stream| stream.groups.contains_key(group)) {
                return Err(Refusal::no_group_to_read(key, group));
            }
        }
        Ok(())
    }

    /// Whether a load is open, other than an import that follows its source for an unlimited time.
    pub(crate) fn is_restoring(&self) -> bool {
        self.transfers.loads.values().any(|load| matches!(load.pause, Pause::Nowhere | Pause::Streams(_)))
    }
}
