//! Keys outside the served keyspace: a view of some slots, or keys that are being staged.

use super::error::FragmentError;
use super::{diff, patch};
use crate::base::SlotSet;
use crate::cold::Unreadable;
use crate::command::Key;
use crate::command::fragment::{EntryBlock, Fragment};
use crate::keyspace::{Databases, Keyspace};
use crate::machine::Machine;
use crate::machine::transfers::Slice;
use crate::values::Stats;
use alloc::{collections::BTreeMap, vec::Vec};
use weir_types::{Database, Slot};

impl Slice {
    /// All keys in order of database, slot and key, in chunks of about `weight_max` ([`Fragment::weight`]).
    /// Cold blocks are read on the way. After an error the remaining chunks are useless.
    pub fn chunks(
        &self,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + '_ {
        chunks(differences(None, &self.0), weight_max)
    }

    /// The changes that turn `older` into this slice. If both come from the same shard, only the parts that were
    /// written in between are examined.
    pub fn changes_since<'a>(
        &'a self,
        older: &'a Slice,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
        chunks(differences(Some(&older.0), &self.0), weight_max)
    }

    /// Applies fragments, which may come from anywhere.
    ///
    /// # Errors
    /// A change is malformed or does not fit its key. The slice is then incomplete.
    pub fn apply(&mut self, fragments: &[Fragment]) -> Result<(), &'static str> {
        self.patch(fragments).map_err(FragmentError::text)
    }

    /// As [`Slice::apply`], with a typed error.
    pub(super) fn patch(&mut self, fragments: &[Fragment]) -> Result<(), FragmentError> {
        fragments.chunk_by(|a, b| a.database() == b.database()).try_for_each(|run| {
            self.0.change(run[0].database(), |keys| {
                run.iter().try_for_each(|fragment| patch::apply(keys, fragment))
            })
        })
    }

    /// See [`Handover::totals`](crate::transfer::Handover::totals).
    pub(super) fn totals(&self) -> [u64; 6] {
        let Stats { keys, entries, groups, consumers, pending, ending, .. } = self.stats();
        [keys, entries, groups, consumers, pending, ending]
    }
}

/// A key and its database.
pub(super) type Name<'a> = (Database, &'a [u8]);

fn differences<'a>(
    old: Option<&'a Databases>,
    new: &'a Databases,
) -> impl Iterator<Item = (Name<'a>, diff::Changes<'a>)> + Send + 'a {
    let empty = Keyspace::empty();
    Database::all().flat_map(move |database| {
        let keys = |all: &'a Databases| all.database(database).unwrap_or(empty);
        diff::keyspace(old.map(keys), keys(new)).map(move |(key, changes)| ((database, key), changes))
    })
}

pub(super) fn chunks<'a>(
    mut keys: impl Iterator<Item = (Name<'a>, diff::Changes<'a>)> + Send + 'a,
    weight_max: usize,
) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
    let mut unfinished = None;
    core::iter::from_fn(move || {
        let (mut chunk, mut weight) = (Vec::new(), 0);
        while weight < weight_max.max(1)
            && let Some(((database, key), mut changes)) = unfinished.take().or_else(|| keys.next())
        {
            let mut taken = Vec::new();
            while let Some(change) = changes.next() {
                if change.block() == Some(&EntryBlock::UNREADABLE) {
                    return Some(Err(Unreadable));
                }
                weight += change.weight() + if taken.is_empty() { key.len() } else { 0 };
                taken.push(change);
                if weight >= weight_max {
                    unfinished = Some(((database, key), changes));
                    break;
                }
            }
            if !taken.is_empty() {
                chunk.push(Fragment { key: Key::copy_from_slice(key), changes: taken }.in_database(database));
            }
        }
        (!chunk.is_empty()).then_some(Ok(chunk))
    })
}

impl Machine {
    /// Returns the served keys of `slots`, including the databases whose home slot is among them. It takes
    /// time proportional to the number of slots.
    pub fn slice(&self, slots: &SlotSet) -> Slice {
        Slice(self.keyspace.copy_slots(&slots.without(&slots.without(&self.owned))))
    }

    /// One served key, if it exists.
    pub fn slice_of_key(&self, key: &[u8]) -> Option<Slice> {
        let mut slice = Slice::default();
        let item = self.keyspace.get(key)?.clone();
        slice.0.change(self.keyspace.selected(), |keys| keys.put_item(item));
        Some(slice)
    }

    /// The slots that this shard serves.
    pub fn owned_slots(&self) -> SlotSet {
        self.owned.clone()
    }

    /// The slots that hold keys, and the size of their data. A database counts for its home slot.
    pub fn bytes_by_slot(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        self.sums_by_slot(Stats::data_bytes)
    }

    /// As [`Machine::bytes_by_slot`], but only the stream blocks that are on disk or could be.
    pub fn evictable_bytes_by_slot(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        self.sums_by_slot(|stats| stats.sealed_bytes + stats.cold_bytes).filter(|(_, bytes)| *bytes > 0)
    }

    fn sums_by_slot(&self, bytes: fn(&Stats) -> u64) -> impl Iterator<Item = (Slot, u64)> {
        let mut sums = BTreeMap::new();
        self.keyspace.slot_totals().for_each(|(slot, stats)| *sums.entry(slot).or_default() += bytes(&stats));
        sums.into_iter()
    }
}
