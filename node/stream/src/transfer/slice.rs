//! Keys outside the served keyspace: a view of some slots, or keys that are being staged.

use super::{Fragment, SlotSet, diff, patch};
use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::{Garbage, Key, Slot, Stats};
use alloc::vec::Vec;

/// A set of keys with their values. It shares memory with the state that it was taken from, and cloning is O(1).
#[derive(Clone, Default)]
pub struct Slice(pub(crate) Keyspace);

impl Slice {
    /// What it holds.
    pub fn stats(&self) -> Stats {
        self.0.stats()
    }

    /// All keys in order of slot and key, in chunks of about `weight_max` ([`Fragment::weight`]).
    pub fn chunks(&self, weight_max: usize) -> impl Iterator<Item = Vec<Fragment>> + Send + '_ {
        chunks(diff::keyspace(None, &self.0), weight_max)
    }

    /// The changes that turn `older` into this slice. If both come from the same shard, only the parts that were
    /// written in between are examined.
    pub fn changes_since<'a>(
        &'a self,
        older: &'a Slice,
        weight_max: usize,
    ) -> impl Iterator<Item = Vec<Fragment>> + Send + 'a {
        chunks(diff::keyspace(Some(&older.0), &self.0), weight_max)
    }

    /// Applies fragments, which may come from anywhere.
    ///
    /// # Errors
    /// A change is malformed or does not fit its key. The slice is then incomplete.
    pub fn apply(&mut self, fragments: &[Fragment]) -> Result<(), &'static str> {
        fragments.iter().try_for_each(|fragment| patch::apply(&mut self.0, fragment))
    }

    /// Gives it up, to be freed where nobody waits.
    pub fn discard(self) -> Garbage {
        Garbage::of_keyspace(self.0)
    }

    /// See [`Handover::totals`](super::Handover::totals).
    pub(super) fn totals(&self) -> [u64; 6] {
        let Stats { keys, entries, groups, consumers, pending, ending, .. } = self.stats();
        [keys, entries, groups, consumers, pending, ending]
    }
}

fn chunks<'a>(
    mut keys: impl Iterator<Item = (&'a [u8], diff::Changes<'a>)> + Send + 'a,
    weight_max: usize,
) -> impl Iterator<Item = Vec<Fragment>> + Send + 'a {
    let mut unfinished = None;
    core::iter::from_fn(move || {
        let (mut chunk, mut weight) = (Vec::new(), 0);
        while weight < weight_max.max(1)
            && let Some((key, mut changes)) = unfinished.take().or_else(|| keys.next())
        {
            let mut taken = Vec::new();
            while let Some(change) = changes.next() {
                weight += change.weight() + if taken.is_empty() { key.len() } else { 0 };
                taken.push(change);
                if weight >= weight_max {
                    unfinished = Some((key, changes));
                    break;
                }
            }
            if !taken.is_empty() {
                chunk.push(Fragment { key: Key::copy_from_slice(key), changes: taken });
            }
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

impl Machine {
    /// The served keys of `slots`, in time proportional to the number of slots.
    pub fn slice(&self, slots: &SlotSet) -> Slice {
        Slice(self.keyspace.select(&slots.without(&slots.without(&self.owned))))
    }

    /// One served key, if it exists.
    pub fn slice_of_key(&self, key: &[u8]) -> Option<Slice> {
        let mut slice = Slice::default();
        slice.0.put_item(self.keyspace.get(key)?.clone());
        Some(slice)
    }

    /// The slots that this shard serves.
    pub fn owned_slots(&self) -> SlotSet {
        self.owned.clone()
    }

    /// The slots that hold keys, and their estimated memory.
    pub fn bytes_by_slot(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        self.keyspace.slot_stats().map(|(slot, stats)| (slot, stats.memory_bytes))
    }
}
