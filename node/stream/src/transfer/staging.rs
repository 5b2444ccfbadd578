//! The staged copy on which a standby builds a round, until it publishes it.
//!
//! A section is staged as a clone of the served one, so publishing takes constant time per section, however many keys
//! have changed. From format level 8 on, a snapshot stores only the keys in which the two differ.

use super::discard;
use super::error::FragmentError;
use crate::base::SlotSet;
use crate::command::Rule;
use crate::command::fragment::{Change, Fragment};
use crate::keyspace::{Databases, Keyspace};
use crate::machine::standby::{Section, StagedSizes};
use crate::machine::transfers::Slice;
use crate::machine::{Effect, Machine, Unit};
use crate::values::{Head, Item, VERSION_END};
use alloc::{collections::btree_map::Entry, vec::Vec};
use core::mem::take;
use weir_types::SlotRange;

/// The version that marks a staged key as deleted. No real key reaches it.
const TOMBSTONE_VERSION: u64 = VERSION_END - 1;

impl Machine {
    /// Estimates the memory of the served values that staged values are about to replace. [`Machine::stats`]
    /// leaves this memory out, so that `maxmemory` applies to the state after the round. The estimate never
    /// exceeds the size of the served data.
    #[doc(hidden)]
    pub fn superseded_bytes(&self) -> u64 {
        let Some(standby) = &self.transfers.standby else { return 0 };
        let (StagedSizes { cloned, written }, staged) =
            (&standby.sizes, self.transfers.staged.pinned_bytes());
        let growth = staged.saturating_sub(*cloned);
        written.iter().map(|(_, bytes)| bytes).sum::<u64>().saturating_sub(growth).min(staged).min(*cloned)
    }

    /// Whether a round has left staged changes in `slots`.
    #[doc(hidden)]
    pub fn has_staged(&self, slots: &SlotSet) -> bool {
        let mut staging = self.transfers.standby.iter().flat_map(|standby| standby.staging.keys());
        staging.any(|section| slots.contains(section.slot))
    }

    /// Applies fragments of the feed for `slots` to the staged copy. `published` is true if the same log
    /// entry also publishes them.
    pub(super) fn stage_fragments(
        &mut self,
        slots: &SlotSet,
        fragments: &[Fragment],
        published: bool,
    ) -> Result<(), FragmentError> {
        let served = self.keyspace.clone();
        for run in fragments.chunk_by(|a, b| a.section() == b.section()) {
            let section = run[0].section();
            if !slots.contains(section.slot) {
                return Err(FragmentError::KeyOutsideFeed);
            }
            let standby = self.standby_mut();
            if let Entry::Vacant(staging) = standby.staging.entry(section) {
                staging.insert(Vec::new());
                standby.sizes.cloned += served.pinned_bytes(section.database, section.slot);
                self.transfers_mut().staged.0.copy_section(&served, section.database, section.slot);
            }
            self.transfers_mut().staged.patch(run)?;
            if !published && let Some(keys) = served.database(section.database) {
                let replaced = run.iter().filter(|fragment| keys.get(&fragment.key).is_some());
                self.standby_mut().touched.change(section.database, |touched| {
                    replaced.for_each(|fragment| drop(touched.put_item(tombstone(&fragment.key))));
                });
            }
        }
        if !published {
            self.standby_mut().sizes.add(slots, fragments.iter().map(pinned_bytes).sum());
        }
        Ok(())
    }

    /// Serves the staged sections of `slots` that are `complete`.
    pub(super) fn publish(&mut self, unit: &mut Unit, slots: &SlotSet, complete: impl Fn(Section) -> bool) {
        let staging = &mut self.standby_mut().staging;
        let is_due = |section: &Section| slots.contains(section.slot) && complete(*section);
        let sections: Vec<_> = staging.keys().copied().filter(is_due).collect();
        if sections.is_empty() {
            return;
        }
        staging.retain(|section, _| !is_due(section));
        let (mut staged, mut touched) =
            (take(&mut self.transfers_mut().staged), take(&mut self.standby_mut().touched));
        let (mut replaced, none) = (Databases::default(), Databases::default());
        discard(unit, Slice(touched.clone()));
        for Section { database, slot } in sections {
            replaced.copy_section(&self.keyspace, database, slot);
            self.keyspace.copy_section(&staged.0, database, slot);
            staged.0.copy_section(&none, database, slot);
            touched.copy_section(&none, database, slot);
        }
        (self.transfers_mut().staged, self.standby_mut().touched) = (staged, touched);
        self.recount_staged(slots);
        discard(unit, Slice(replaced));
        unit.effect(Effect::WakeAll);
    }

    /// Discards what is staged for `slots`.
    pub(super) fn unstage(&mut self, unit: &mut Unit, slots: &SlotSet) {
        let standby = self.standby_mut();
        standby.staging.retain(|section, _| !slots.contains(section.slot));
        discard(unit, Slice(standby.touched.cut(slots)));
        discard(unit, Slice(self.transfers_mut().staged.0.cut(slots)));
        self.recount_staged(slots);
    }

    /// Updates the sizes after sections of `slots` have left the staged copy.
    fn recount_staged(&mut self, slots: &SlotSet) {
        let sections = self.transfers.standby.iter().flat_map(|standby| standby.staging.keys());
        let cloned = sections.map(|section| self.keyspace.pinned_bytes(section.database, section.slot)).sum();
        let standby = self.standby_mut();
        standby.sizes.cloned = cloned;
        standby.sizes.written.retain(|(written, _)| cloned > 0 && !slots.covers(written));
    }

    /// The staged keys as a snapshot stores them: those that a round has changed, and a tombstone for each that it has
    /// deleted. Below format level 8, all keys of the staged sections.
    pub(crate) fn staged_for_snapshot(&self) -> Slice {
        let (staged, standby) = (&self.transfers.staged, self.transfers.standby.as_ref());
        let Some(standby) = standby.filter(|_| self.rules.has(Rule::StandbyHistory)) else {
            return staged.clone();
        };
        let (mut changes, mut served) = (standby.touched.clone(), Databases::default());
        for &Section { database, slot } in standby.staging.keys() {
            // A section that is new as a whole needs no comparison.
            let is_new = self.keyspace.pinned_bytes(database, slot) == 0;
            if is_new {
                changes.copy_section(&staged.0, database, slot);
            }
            served.copy_section(if is_new { &staged.0 } else { &self.keyspace }, database, slot);
        }
        for (database, keys) in staged.0.in_use() {
            let is_touched =
                |key| standby.touched.database(database).is_some_and(|keys| keys.get(key).is_some());
            // Check `touched`, because an unchanged key can also differ from its served copy if one of its
            // blocks was evicted.
            let pairs = keys.diff(Some(served.database(database).unwrap_or_else(|| Keyspace::empty())));
            let changed =
                pairs.filter_map(|(old, new)| new.filter(|new| old.is_none() || is_touched(new.key())));
            changes.change(database, |changes| changed.for_each(|item| drop(changes.put_item(item.clone()))));
        }
        Slice(changes)
    }

    /// The reverse of [`Machine::staged_for_snapshot`], once all of a snapshot has been read.
    pub(crate) fn restore_staged(&mut self) {
        let Some(standby) = &self.transfers.standby else { return };
        let (sections, stored) =
            (Vec::from_iter(standby.staging.keys().copied()), self.transfers.staged.clone());
        if self.rules.has(Rule::StandbyHistory) {
            let (mut staged, mut touched) = (Databases::default(), Databases::default());
            for Section { database, slot } in sections {
                staged.copy_section(&self.keyspace, database, slot);
            }
            for (database, item) in stored.items_after(None) {
                if staged.change(database, |keys| keys.remove(item.key())).is_some() {
                    touched.change(database, |keys| keys.put_item(tombstone(item.key())));
                }
                if item.version() != TOMBSTONE_VERSION {
                    staged.change(database, |keys| keys.put_item(item.clone()));
                }
            }
            (self.transfers_mut().staged, self.standby_mut().touched) = (Slice(staged), touched);
        }
        let slots = SlotSet::new(Vec::from_iter(
            stored.0.slot_totals().map(|(slot, _)| SlotRange { first: slot, last: slot }),
        ));
        self.standby_mut().sizes.add(&slots, stored.pinned_bytes());
        self.recount_staged(&SlotSet::default());
    }
}

impl StagedSizes {
    fn add(&mut self, slots: &SlotSet, bytes: u64) {
        match self.written.iter_mut().find(|(written, _)| written == slots) {
            Some((_, sum)) => *sum += bytes,
            None => self.written.push((slots.clone(), bytes)),
        }
    }
}

impl Fragment {
    pub(super) fn section(&self) -> Section {
        Section::of(self.database(), &self.key)
    }
}

/// The approximate memory that a fragment adds, apart from stream blocks, which can be evicted.
fn pinned_bytes(fragment: &Fragment) -> u64 {
    let block_bytes = |change: &Change| change.block().map_or(0, |block| block.bytes.len());
    (fragment.bytes() - fragment.changes.iter().map(block_bytes).sum::<usize>()) as u64
}

fn tombstone(key: &[u8]) -> Item {
    Item::of_string(Head { key, deadline_ms: None, version: TOMBSTONE_VERSION }, &[])
}
