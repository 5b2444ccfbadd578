//! Counts the skipped entries of a stream with a filter while it is written, so that XINFO POLICY need not.
//!
//! The ledger cannot provide that number, because it lists the whole backlog of such a stream as possibly skipped.

use super::before;
use crate::command::{Rule, Rules};
use crate::containers::CowMap;
use crate::stream::{IdRange, Stream, ids_after};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// This many entries are cheap to count on demand. It bounds a segment, the appends that are not counted yet, and a
/// stream without a count.
const FEW: u16 = 128;
/// The most entries that one command counts. The leader's background sweeps count the rest.
const LOOKS_MAX: usize = 4096;

/// The number of skipped entries up to `checked`. It is divided into segments, so that a deletion recounts only one.
#[derive(Clone, Default)]
pub(super) struct SkippedCount {
    checked: EntryId,
    /// How many more entries the last segment may span.
    room: u16,
    /// The last ID and the count of each segment, by its first ID. No skipped entry lies between segments. The first
    /// count is out of date if a trim has ended inside its segment.
    segments: CowMap<EntryId, (EntryId, u64)>,
    /// The sum of the counts.
    total: u64,
}

pub(super) type Record = (EntryId, u16, Vec<(IdRange, u16)>);

impl SkippedCount {
    pub(super) fn memory_bytes(&self) -> u64 {
        const SEGMENT: u64 = 48;
        self.segments.len() as u64 * SEGMENT
    }

    pub(super) fn record(&self) -> Record {
        let segments = self.segments.iter().map(|(first, (last, count))| ((*first, *last), *count as u16));
        (self.checked, self.room, segments.collect())
    }

    pub(super) fn restore((checked, room, segments): Record) -> SkippedCount {
        let mut restored = SkippedCount { checked, room, ..SkippedCount::default() };
        segments.into_iter().for_each(|(range, count)| restored.set(range, count.into()));
        restored
    }

    pub(super) fn rewind(&mut self, from: EntryId) {
        self.checked = self.checked.min(before(from));
        while let Some((&first, &(last, _))) = self.segments.last().filter(|(_, (last, _))| *last >= from) {
            self.set((first, last), 0);
            self.checked = self.checked.min(before(first));
        }
    }

    /// Sets the count of a segment, or removes the segment if that is 0.
    fn set(&mut self, (first, last): IdRange, count: u64) {
        let old = self.segments.set(first, (count > 0).then_some((last, count)));
        self.total = self.total + count - old.map_or(0, |(_, count)| count);
        if count == 0 {
            self.room = 0;
        }
    }

    /// Counts the entry after `checked`.
    fn push(&mut self, id: EntryId, is_skipped: bool) {
        (self.checked, self.room) = (id, self.room.saturating_sub(1));
        if !is_skipped {
            return;
        }
        if let Some((&first, &(_, count))) = self.segments.last().filter(|_| self.room > 0) {
            self.set((first, id), count + 1);
        } else {
            self.set((id, id), 1);
            self.room = FEW;
        }
    }

    fn segment_of(&self, id: EntryId) -> Option<IdRange> {
        self.segments.floor(&id).map(|(first, (last, _))| (*first, *last)).filter(|(_, last)| id <= *last)
    }
}

impl Stream {
    /// The number of skipped entries, if the stream keeps count of them.
    pub(in crate::stream) fn counted_skipped(&self) -> Option<u64> {
        let count = self.scans()?.skipped.as_ref()?;
        let total = count.total + self.skipped_within(ids_after(count.checked, self.slowest_cursor()));
        Some(match count.segments.first().filter(|(first, _)| self.entries.has_trimmed(**first)) {
            Some((&first, &(last, outdated))) => total - outdated + self.skipped_within((first, last)),
            None => total,
        })
    }

    /// An upper bound on the entries that [`Stream::counted_skipped`] visits.
    pub(in crate::stream) fn counted_skipped_steps(&self) -> Option<u64> {
        self.scans()?.skipped.as_ref()?;
        Some(if self.unacked()?.behind { self.entries.len } else { 2 * u64::from(FEW) })
    }

    /// Follows an XADD.
    #[inline]
    pub(crate) fn count_appended(&mut self, rules: Rules) {
        if self.entries.entries_added.is_multiple_of(FEW.into()) {
            self.continue_skipped_count(rules);
        }
    }

    /// Follows the deletion of `ids`, or their return to a group.
    pub(crate) fn recount_skipped(&mut self, ids: &[EntryId]) {
        let Some(mut count) = self.take_skipped_count() else { return };
        let mut segments = Vec::from_iter(ids.iter().filter_map(|id| count.segment_of(*id)));
        segments.sort_unstable();
        segments.dedup();
        segments.into_iter().for_each(|range| count.set(range, self.skipped_within(range)));
        self.delivery_mut().scans.skipped = Some(count);
    }

    /// Starts, continues or ends the count, as the stream requires.
    pub(super) fn continue_skipped_count(&mut self, rules: Rules) {
        let starts = self.has_filters() && self.entries.len > FEW.into() && rules.has(Rule::ExactSkipped);
        let Some(mut count) = self.take_skipped_count().or_else(|| starts.then(SkippedCount::default)) else {
            return;
        };
        if self.unacked().is_none() || self.ledger().is_none_or(|ledger| ledger.skipped.0.is_empty()) {
            return;
        }
        while let Some((&first, &(last, _))) = count.segments.first()
            && self.entries.has_trimmed(last)
        {
            count.set((first, last), 0);
        }
        let ((first, last), mut looks) = (ids_after(count.checked, self.slowest_cursor()), 0);
        self.entries.walk(first, last, |entry| {
            count.push(entry.id(), self.is_skipped(entry.id()));
            looks += 1;
            if looks < LOOKS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let delivery = self.delivery_mut();
        delivery.scans.skipped = Some(count);
        delivery.unacked.iter_mut().for_each(|scan| scan.behind |= looks == LOOKS_MAX);
    }

    fn take_skipped_count(&mut self) -> Option<SkippedCount> {
        self.scans_mut()?.skipped.take()
    }

    /// A finished entry that no group needs is not skipped: it is about to be dropped.
    fn is_skipped(&self, id: EntryId) -> bool {
        !self.is_held(id)
            && self.ledger().is_some_and(|ledger| ledger.finished.within((id, id)).next().is_none())
    }

    fn skipped_within(&self, (first, last): IdRange) -> u64 {
        let mut count = 0;
        self.entries.walk(first, last, |entry| {
            count += u64::from(self.is_skipped(entry.id()));
            ControlFlow::Continue(())
        });
        count
    }
}
