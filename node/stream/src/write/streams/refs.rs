//! Deletes and trims entries according to the options KEEPREF, DELREF and ACKED.
//!
//! KEEPREF leaves the pending lists alone, and DELREF also removes the entries from them. ACKED keeps every entry
//! that a group *holds*, which means that the group has it pending or has not read it yet.

use crate::command::{Refs, Rule, Rules, Settings, Trim, TrimTo};
use crate::keyspace::Garbage;
use crate::machine::Unit;
use crate::stream::{Blocks, EntryStore, Stream};
use alloc::vec::Vec;
use weir_types::EntryId;

impl Stream {
    /// Removes the entry from the pending lists of all groups, except those that hold their own copy after a replay.
    pub(crate) fn drop_references(&mut self, id: EntryId) {
        let holding = self
            .groups
            .iter()
            .filter(|(_, group)| group.pending().get(id).is_some() && group.payloads().block(id).is_none());
        let names: Vec<_> = holding.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.change_group(&name, |_, group| group.withdraw(id));
        }
    }

    /// Deletes an entry as XDEL does, unless `refs` forbids it.
    ///
    /// Returns the code that XDELEX reports: 1 if the entry was deleted, 2 if ACKED was given and a group holds the
    /// ID (whether or not the entry exists), and -1 if the entry does not exist. DELREF removes the ID from the
    /// pending lists even in the last case.
    pub(crate) fn delete_with_refs(&mut self, id: EntryId, refs: Refs) -> i64 {
        if refs == Refs::Delete {
            self.drop_references(id);
        }
        if refs == Refs::Acked && self.is_held(id) {
            return 2;
        }
        if self.entries.delete(id) { 1 } else { -1 }
    }

    /// Trims whether or not groups hold the entries, and returns the number of entries removed.
    pub(crate) fn trim(&mut self, unit: &mut Unit, trim: &Trim, refs: Refs, settings: &Settings) -> u64 {
        match refs {
            Refs::Delete if !self.groups.is_empty() => {
                let before = self.entries.clone();
                let removed = self.trim_front(unit, trim, settings);
                self.drop_trimmed(&before);
                removed
            }
            _ => self.trim_front(unit, trim, settings),
        }
    }

    fn trim_front(&mut self, unit: &mut Unit, trim: &Trim, settings: &Settings) -> u64 {
        let (removed, blocks): (u64, Blocks) = self.entries.trim(trim, settings);
        unit.discard(Garbage::of_blocks(blocks));
        removed
    }

    /// Removes the entries that a trim has just deleted from all pending lists, except replayed ones. `before` holds the
    /// entries before the trim.
    fn drop_trimmed(&mut self, before: &EntryStore) {
        let (first, left) = (before.first_id, self.entries.first_id);
        let names: Vec<_> = self.groups.iter().map(|(name, _)| name.clone()).collect();
        for name in names {
            self.change_group(&name, |entries, group| {
                let rows = group.pending().iter_from(first).map(|(id, _)| id);
                let rows = rows.take_while(|id| entries.len == 0 || *id < left);
                let trimmed: Vec<EntryId> =
                    rows.filter(|id| before.has(*id) && group.payloads().block(*id).is_none()).collect();
                for id in trimmed {
                    group.withdraw(id);
                }
            });
        }
    }

    /// Trims only the entries that no group holds. A held entry stays even if entries on both sides of it are
    /// removed.
    pub(super) fn trim_acked(&mut self, trim: &Trim, settings: &Settings, rules: Rules) -> u64 {
        let surplus = match trim.to {
            TrimTo::MaxLen(max) => self.entries.len.saturating_sub(max),
            TrimTo::MinId(_) => u64::MAX,
        };
        let most = surplus.min(trim.removals_max(settings));
        let free = if rules.has(Rule::AckedTrimPassesHeld) {
            self.take_trimmable(trim, most)
        } else {
            self.trimmable_at_front(trim, most)
        };
        self.entries.take_out_all(&free);
        self.recount_skipped(&free);
        self.post_deletions(&free);
        if self.ledger().is_some() {
            self.prune_ledger(&free);
        }
        free.len() as u64
    }
}
