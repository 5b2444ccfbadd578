//! The ledger distinguishes the entries that a group has finished from those that it has only skipped. It exists from
//! format level 7.
//!
//! A group finishes an entry by acknowledging it, dead-lettering it or reading it with NOACK. It skips an entry when its
//! cursor jumps, when its filter rejects the entry, or when the entry's pending row is discarded with its consumer or
//! group.
//!
//! A filter would need a range for each run of rejected entries. Instead, all entries ahead of a filtering group are
//! recorded as skipped in advance, future ones included, and leave that set when a group finishes them.

use super::held::{Held, count_held};
use super::ranges::{ALL_IDS, IdSet};
use super::{IdRange, ids_after};
use crate::base::{Validity, require};
use crate::command::{Rule, Rules};
use crate::stream::{EntryStore, Stream};
use alloc::{sync::Arc, vec::Vec};
use core::ops::ControlFlow;
use weir_types::EntryId;

/// The maximum number of pending entries that a skip examines while RETAIN-UNACKED is off. With more, the whole range
/// that they span counts as unfinished. That is safe, because it can only keep more entries.
const ROWS_EXAMINED_MAX: u64 = 16_384;
/// The most ranges into which finished entries divide each set of a stream with a filter. Beyond that, an entry that
/// another group will finish later is not recorded as finished now, which again can only keep more entries.
/// From [`Rule::ExactSkipped`] on, this bounds only the skipped set.
const FILTERED_RANGES_MAX: usize = 16_384;

/// The finished and skipped entries of a stream. A queue has a ledger from format level 7 on. Any other stream has
/// one only while it has skipped entries.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    /// With RETAIN-UNACKED, the finished entries that are still in the stream. Without it, this set is empty, and an
    /// entry counts as finished if some group no longer needs it and it is not in `skipped`.
    pub(crate) finished: IdSet,
    /// Entries that are known to be unfinished. With RETAIN-UNACKED, this includes every unfinished entry that no
    /// group needs. Without it, this includes every unfinished entry that any group has skipped.
    pub(crate) skipped: IdSet,
}

impl Stream {
    pub(crate) fn ledger(&self) -> Option<&Ledger> {
        self.delivery.as_ref()?.ledger.as_ref()
    }

    /// Returns the entries and the ledger, and creates the ledger if necessary.
    pub(crate) fn ledger_mut(&mut self) -> (&EntryStore, &mut Ledger) {
        (&self.entries, Arc::make_mut(self.delivery.get_or_insert_default()).ledger.get_or_insert_default())
    }

    /// Checks that the ranges of each set ascend, and that finished entries are listed only under RETAIN-UNACKED.
    pub(crate) fn validate_ledger(&self) -> Validity {
        let Some(ledger) = self.ledger() else { return Ok(()) };
        require!(
            self.unacked().is_some() || ledger.finished.0.is_empty(),
            "the ledger lists finished entries"
        );
        for set in [&ledger.finished, &ledger.skipped] {
            let mut previous = None;
            for (first, last) in set.0.iter_from(EntryId::MIN) {
                require!(
                    previous < Some(first) && first <= last,
                    "the ledger's range {first} to {last} overlaps"
                );
                previous = Some(last);
            }
        }
        Ok(())
    }

    /// Whether the stream is a *queue*: it uses a policy, flow control or RETAIN-UNACKED.
    pub(crate) fn is_queue(&self) -> bool {
        self.delivery.as_ref().is_some_and(|one| {
            one.unacked.is_some() || one.groups.policies > 0 || !one.groups.flows.is_empty()
        })
    }

    /// Whether the stream is a queue without a ledger, because it was last changed under the original rules.
    pub(crate) fn needs_conversion(&self) -> bool {
        self.is_queue() && self.ledger().is_none()
    }

    /// Creates the ledger of a queue that lacks one. The entries that no group needs count as finished.
    pub(crate) fn convert(&mut self) {
        if !self.needs_conversion() {
            return;
        }
        self.ledger_mut();
        self.drop_rows_without_entries();
        if let Some(scan) = self.unacked() {
            let unchecked = ids_after(scan.checked, self.slowest_cursor().min(self.entries.last_id));
            let finished = IdSet::of(&self.entries, unchecked, self.held_runs(unchecked));
            self.ledger_mut().1.finished = finished;
        }
        self.note_unused_ids();
    }

    /// Runs `change`, which may make one group skip the entries in `range`, and records that in the ledger.
    pub(crate) fn skipping<R>(
        &mut self,
        rules: Rules,
        range: IdRange,
        change: impl FnOnce(&mut Stream) -> R,
    ) -> R {
        if !rules.has(Rule::QueueLedger) {
            return change(self);
        }
        self.convert();
        if range.0 > range.1 {
            return change(self);
        }
        self.rescan_from(range.0);
        if self.unacked().is_none() {
            self.add_skipped(self.unfinished_runs(range, ROWS_EXAMINED_MAX));
            return change(self);
        }
        let result = change(self);
        self.note_unneeded(range);
        self.search_again_from(range.0);
        result
    }

    /// Runs `change`, which removes a consumer. Without a policy, its pending entries are skipped.
    pub(crate) fn removing_consumer<R>(
        &mut self,
        rules: Rules,
        (group, consumer): (&[u8], &[u8]),
        change: impl FnOnce(&mut Stream) -> R,
    ) -> R {
        let owned = if rules.has(Rule::QueueLedger) { self.owned_runs(group, consumer) } else { Vec::new() };
        let Some((&first, rest)) = owned.split_first() else { return change(self) };
        let result = self.skipping(rules, first, change);
        rest.iter().for_each(|run| self.note_unneeded(*run));
        result
    }

    /// Returns ranges that cover a consumer's pending entries, or none if its group has a policy. With
    /// RETAIN-UNACKED, the ranges contain no other entries, so the entries of other consumers add no work. Without
    /// it, there is one range.
    fn owned_runs(&self, group: &[u8], consumer: &[u8]) -> Vec<IdRange> {
        let Some(group) = self.groups.get(group).filter(|group| group.policy.is_none()) else {
            return Vec::new();
        };
        let Some(owner) = group.consumers().get(consumer).map(|one| one.number) else { return Vec::new() };
        let seek = |from: EntryId| group.pending().iter_owned_from(owner, from).next().map(|(id, _)| id);
        if self.unacked().is_none() {
            let last = group.pending().iter_owned_from(owner, EntryId::MIN).last().map(|(id, _)| id);
            return Vec::from_iter(seek(EntryId::MIN).zip(last));
        }
        let is_owned = |id: EntryId| group.pending().get(id).is_some_and(|row| row.owner() == Some(owner));
        self.runs(ALL_IDS, seek, is_owned).collect()
    }

    fn search_again_from(&mut self, first: EntryId) {
        if let Some(scan) = &mut self.delivery_mut().unacked {
            scan.checked = scan.checked.min(first.prev().unwrap_or(EntryId::MIN));
        }
    }

    /// Records that a group has finished the entries in `range`.
    pub(crate) fn finish(&mut self, (first, last): IdRange, rules: Rules) {
        let (retains, range) = (self.unacked().is_some(), (first, last.min(self.entries.last_id)));
        let is_bounded = self.has_filters();
        // A group that has not admitted the entries may still reject them, and then only this record lets them go.
        // The same holds for entries that no group needs any more, as after a read with NOACK.
        let must_record = is_bounded
            && retains
            && (rules.has(Rule::ExactSkipped)
                || self.slowest_index().is_some_and(|cursor| cursor < range.1)
                || !self.is_held(range.0)
                || !self.is_held(range.1));
        let (entries, ledger) = self.ledger_mut();
        let has_grown_too_large =
            |set: &IdSet, before: usize| is_bounded && set.0.len() > before.max(FILTERED_RANGES_MAX);
        let before = ledger.skipped.0.len();
        ledger.skipped.remove(entries, range);
        if has_grown_too_large(&ledger.skipped, before) {
            ledger.skipped.insert(entries, range);
        }
        if retains {
            let before = ledger.finished.0.len();
            ledger.finished.insert(entries, range);
            if has_grown_too_large(&ledger.finished, before) && !must_record {
                ledger.finished.remove(entries, range);
                ledger.skipped.insert(entries, range);
            }
        }
    }

    pub(super) fn has_filters(&self) -> bool {
        self.delivery.as_ref().is_some_and(|delivery| delivery.groups.filters > 0)
    }

    /// The lowest cursor of an indexed group.
    fn slowest_index(&self) -> Option<EntryId> {
        self.delivery.as_ref()?.groups.cursors.first().map(|(cursor, _)| *cursor)
    }

    /// Records the entries that a filter may still reject. Call it before such a group admits entries, whenever it got
    /// its filter or its cursor moved back.
    pub(crate) fn expect_filtered(&mut self) {
        if !self.has_filters() {
            return;
        }
        self.convert();
        let cursors = self
            .index_groups()
            .filter(|(_, group)| group.has_filter())
            .map(|(_, group)| group.last_delivered_id);
        let Some(ahead) = cursors.min().map(|cursor| ids_after(cursor, EntryId::MAX)) else { return };
        match self.unacked() {
            Some(_) => {
                self.add_skipped([ahead]);
                // The filter may now reject entries that other groups have finished.
                self.search_again_from(ahead.0);
            }
            None => self.add_skipped(self.unfinished_runs(ahead, ROWS_EXAMINED_MAX)),
        }
    }

    /// Forgets the future entries that [`Stream::expect_filtered`] has recorded. Call it after a filter was removed.
    pub(crate) fn stop_expecting_filtered(&mut self) {
        if !self.has_filters() && self.ledger().is_some() {
            let future = ids_after(self.entries.last_id.max(self.fastest_cursor()), EntryId::MAX);
            let (entries, ledger) = self.ledger_mut();
            ledger.skipped.remove(entries, future);
        }
    }

    /// Records that future entries start out unfinished, even if a group's cursor is already beyond their IDs.
    pub(crate) fn note_unused_ids(&mut self) {
        self.drop_scans();
        self.convert();
        if self.ledger().is_some() {
            let (entries, ledger) = self.ledger_mut();
            ledger.finished.remove(entries, ids_after(entries.last_id, EntryId::MAX));
        }
        let last = if self.has_filters() { EntryId::MAX } else { self.fastest_cursor() };
        self.add_skipped([ids_after(self.entries.last_id, last)]);
    }

    /// Rewrites the ledger before RETAIN-UNACKED is turned on or off.
    pub(crate) fn switch_ledger(&mut self, retains: bool) {
        self.convert();
        if retains == self.unacked().is_some() {
            return;
        }
        let before = core::mem::take(self.ledger_mut().1);
        if retains {
            let all = (EntryId::MIN, self.entries.last_id);
            let (needed, skipped) =
                (self.unfinished_runs(all, u64::MAX).into_iter(), before.skipped.within(all));
            self.ledger_mut().1.finished = match self.has_filters() {
                // The long skipped ranges cover most of the many short runs, which then split no range.
                true => IdSet::of(&self.entries, all, skipped.chain(needed)),
                false => IdSet::of(&self.entries, all, needed.chain(skipped)),
            };
            self.note_unneeded(ALL_IDS);
        } else {
            let passed = ids_after(EntryId::MIN, self.fastest_cursor());
            self.ledger_mut().1.skipped = IdSet::of(&self.entries, passed, before.finished.within(passed));
        }
    }

    /// Removes from the ledger the entries that were trimmed or are in `deleted`.
    pub(crate) fn prune_ledger(&mut self, deleted: &[EntryId]) {
        let is_queue = self.is_queue();
        let (entries, ledger) = self.ledger_mut();
        ledger.finished.prune(entries, deleted);
        ledger.skipped.prune(entries, deleted);
        if !is_queue && ledger.skipped.0.is_empty() {
            self.delivery_mut().ledger = None;
        }
    }

    /// The number of entries that RETAIN-UNACKED keeps although no group will deliver them.
    pub(crate) fn count_skipped(&self) -> u64 {
        let Some(ledger) = self.ledger().filter(|_| self.unacked().is_some()) else { return 0 };
        if let Some(count) = self.counted_skipped() {
            return count;
        }
        let groups = Vec::from_iter(self.groups.iter().map(|(_, group)| &**group));
        let ranges = ledger.skipped.within((EntryId::MIN, self.slowest_cursor()));
        let count = |range| {
            self.entries.count_within(range).saturating_sub(count_held(&self.entries, &groups, range))
        };
        ranges.map(count).sum()
    }

    /// An approximate upper bound on the entries and blocks that [`Stream::count_skipped`] visits.
    pub(crate) fn skipped_steps(&self) -> u64 {
        if let Some(steps) = self.counted_skipped_steps() {
            return steps;
        }
        let ranges = self.ledger().map_or(0, |ledger| ledger.skipped.0.len() as u64);
        if ranges == 0 {
            1
        } else {
            ranges
                + self.entries.blocks()
                + self.pending
                + self.index_groups().map(|(_, group)| group.queued()).sum::<u64>()
        }
    }

    pub(crate) fn slowest_cursor(&self) -> EntryId {
        self.groups.iter().map(|(_, group)| group.last_delivered_id).min().unwrap_or(EntryId::MIN)
    }

    fn fastest_cursor(&self) -> EntryId {
        self.groups.iter().map(|(_, group)| group.last_delivered_id).max().unwrap_or(EntryId::MIN)
    }

    fn add_skipped(&mut self, ranges: impl IntoIterator<Item = IdRange>) {
        for range in ranges.into_iter().filter(|(first, last)| first <= last) {
            let (entries, ledger) = self.ledger_mut();
            ledger.skipped.insert(entries, range);
        }
    }

    /// With RETAIN-UNACKED: records the unfinished entries of a range that no group needs.
    fn note_unneeded(&mut self, (first, last): IdRange) {
        let range = (first, last.min(self.slowest_cursor()));
        if self.has_filters() {
            // Leaving out the held entries could take a range for each. They do no harm, because they are not counted.
            return self.add_skipped([range]);
        }
        let finished = self.ledger().into_iter().flat_map(|ledger| ledger.finished.within(range));
        let skipped = IdSet::of(&self.entries, range, self.held_runs(range).chain(finished));
        self.add_skipped(skipped.within(range));
    }

    /// Returns the parts of a range that every group still needs. If more than `rows_max` pending entries would have
    /// to be examined, the result may cover other entries too.
    fn unfinished_runs(&self, (first, last): IdRange, rows_max: u64) -> Vec<IdRange> {
        // Take the group that is furthest ahead. Before its cursor, it needs only its pending and queued entries, so
        // only those have to be checked.
        let groups = || self.groups.iter().map(|(_, group)| group);
        let ahead = groups().find(|group| group.last_delivered_id >= last);
        let Some(ahead) = ahead.or_else(|| groups().max_by_key(|group| group.last_delivered_id)) else {
            return alloc::vec![(first, last)];
        };
        let cursor = ahead.last_delivered_id;
        let (passed, unread) = ((first, last.min(cursor)), ids_after(cursor, last));
        let next_pending = |from: EntryId| ahead.next_held(from);
        let mut held = self.held_from(passed);
        let all_need = move |id: EntryId| held.iter_mut().all(|held| held.needs(id));
        let mut runs: Vec<IdRange> = match ahead.pending().len() + ahead.queued() <= rows_max {
            true => self.runs(passed, next_pending, all_need).collect(),
            false => Vec::from_iter(next_pending(first).map(|from| (from, passed.1))),
        };
        runs.push((unread.0.max(first), unread.1));
        runs
    }

    /// Returns the runs of consecutive entries in `range` that some group holds. All cursors must be beyond the
    /// range.
    fn held_runs(&self, range: IdRange) -> impl Iterator<Item = IdRange> + '_ {
        let mut held = self.held_from(range);
        self.runs(range, |from| self.next_pending(from), move |id| held.iter_mut().any(|held| held.needs(id)))
    }

    /// A cursor for each group, at the start of `range`. There are none if the range is empty.
    pub(super) fn held_from(&self, (first, last): IdRange) -> Vec<Held<'_>> {
        self.groups.iter().take_while(|_| first <= last).map(|(_, group)| Held::new(group, first)).collect()
    }

    /// The runs of consecutive entries that match. `seek` returns the next ID that may match, and `matches` is called
    /// with ascending IDs.
    fn runs<'a>(
        &'a self,
        (first, last): IdRange,
        seek: impl Fn(EntryId) -> Option<EntryId> + 'a,
        mut matches: impl FnMut(EntryId) -> bool + 'a,
    ) -> impl Iterator<Item = IdRange> + 'a {
        let mut next = Some(first);
        core::iter::from_fn(move || {
            let mut run: Option<IdRange> = None;
            while run.is_none() {
                self.entries.walk(seek(next.take()?)?, last, |entry| {
                    let id = entry.id();
                    if !matches(id) {
                        next = id.next();
                        return ControlFlow::Break(());
                    }
                    run.get_or_insert((id, id)).1 = id;
                    ControlFlow::Continue(())
                });
            }
            run
        })
    }

    pub(crate) fn next_pending(&self, from: EntryId) -> Option<EntryId> {
        self.groups.iter().filter_map(|(_, group)| group.next_held(from)).min()
    }
}
