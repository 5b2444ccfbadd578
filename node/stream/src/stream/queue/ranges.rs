//! Sets of entry IDs, stored as ranges.

use crate::containers::RangeMap;
use crate::stream::EntryStore;
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// An inclusive range of IDs. It is empty if the first ID is greater than the last.
pub(crate) type IdRange = (EntryId, EntryId);

pub(crate) const ALL_IDS: IdRange = (EntryId::MIN, EntryId::MAX);
pub(crate) const NO_IDS: IdRange = (EntryId::MAX, EntryId::MIN);

/// The IDs after `after`, up to `last`.
pub(crate) fn ids_after(after: EntryId, last: EntryId) -> IdRange {
    after.next().map_or(NO_IDS, |first| (first, last))
}

/// Disjoint ranges, as a map from the first ID to the last.
///
/// The set only has to be right for entries that exist or can still be appended. Ranges without such entries are
/// removed, so a set has at most about as many ranges as its stream has entries.
#[derive(Clone, Default)]
pub(crate) struct IdSet(pub(crate) RangeMap);

impl IdSet {
    /// Returns the set that covers `range` except for `holes`.
    pub(super) fn of(entries: &EntryStore, range: IdRange, holes: impl Iterator<Item = IdRange>) -> IdSet {
        let mut set = IdSet::default();
        set.insert(entries, range);
        holes.for_each(|hole| set.remove(entries, hole));
        set
    }

    /// Iterates over the intersection of the set with a range.
    pub(crate) fn within(&self, (first, last): IdRange) -> impl Iterator<Item = IdRange> + '_ {
        let from = self.0.floor(first).map_or(first, |(start, _)| start);
        let ranges = self.0.iter_from(from).take_while(move |(start, _)| *start <= last);
        ranges.map(move |(start, end)| (first.max(start), last.min(end))).filter(|(start, end)| start <= end)
    }

    /// Adds a range, and merges it with each neighboring range if no entry lies between them.
    pub(super) fn insert(&mut self, entries: &EntryStore, (mut first, mut last): IdRange) {
        if !entries.may_have((first, last)) {
            return;
        }
        let joins = |end: EntryId, start: EntryId| {
            start.prev().is_none_or(|before| !entries.may_have(ids_after(end, before)))
        };
        if let Some((start, end)) = self.0.floor(first).filter(|(_, end)| joins(*end, first)) {
            (first, last) = (start, last.max(end));
        }
        while let Some((start, end)) = self.0.after(first).filter(|(start, _)| joins(last, *start)) {
            self.0.remove(start);
            last = last.max(end);
        }
        self.0.insert(first, last);
    }

    pub(super) fn remove(&mut self, entries: &EntryStore, (first, last): IdRange) {
        while let Some((start, end)) = self.0.floor(last).filter(|(_, end)| first <= last.min(*end)) {
            self.0.remove(start);
            let rest = [first.prev().map_or(NO_IDS, |before| (start, before)), ids_after(last, end)];
            for (start, end) in rest.into_iter().filter(|range| entries.may_have(*range)) {
                self.0.insert(start, end);
            }
        }
    }

    /// Removes the ranges that trims, or the deletion of `deleted`, have left without entries.
    pub(super) fn prune(&mut self, entries: &EntryStore, deleted: &[EntryId]) {
        while let Some((start, _)) = self.0.first().filter(|(_, end)| entries.has_trimmed(*end)) {
            self.0.remove(start);
        }
        let mut touched: Vec<_> = deleted.iter().filter_map(|id| self.0.floor(*id)).collect();
        touched.dedup();
        for (start, _) in touched.into_iter().filter(|range| !entries.may_have(*range)) {
            self.0.remove(start);
        }
    }
}

impl EntryStore {
    /// Whether `id` lies before the stream's first entry. In an empty stream, that holds for every ID up to the last
    /// one assigned.
    pub(super) fn has_trimmed(&self, id: EntryId) -> bool {
        if self.len == 0 { id <= self.last_id } else { id < self.first_id }
    }

    /// Whether the range contains an entry, or an ID that a future entry could get.
    fn may_have(&self, (first, last): IdRange) -> bool {
        let mut found = first <= last && last > self.last_id;
        self.walk(first, last, |_| {
            found = true;
            ControlFlow::Break(())
        });
        found
    }

    /// The number of entries in a range. Costs one step per block.
    pub(super) fn count_within(&self, (first, last): IdRange) -> u64 {
        let pieces = self.pieces_from(first).take_while(|piece| piece.first() <= last);
        let counts = pieces.map(|piece| match first <= piece.first() && piece.last() <= last {
            true => piece.live(),
            false => piece.entries_from(first).take_while(|entry| entry.id() <= last).count() as u64,
        });
        counts.sum()
    }
}
