//! Tests many ascending IDs against the entries that a group holds, without a search for each.

use crate::stream::{EntryStore, Group};
use alloc::{boxed::Box, vec::Vec};
use core::iter::Peekable;
use weir_types::EntryId;

type Ids<'a> = Peekable<Box<dyn Iterator<Item = EntryId> + 'a>>;

/// A cursor over the entries that one group needs.
pub(super) struct Held<'a> {
    group: &'a Group,
    /// The queued entries, the other tracked entries and the pending ones. The last two overlap.
    sources: [Ids<'a>; 3],
}

impl<'a> Held<'a> {
    pub(super) fn new(group: &'a Group, from: EntryId) -> Held<'a> {
        let sources: [Box<dyn Iterator<Item = EntryId>>; 3] = [
            Box::new(group.queued_from(from)),
            Box::new(group.started_from(from)),
            Box::new(group.pending().iter_from(from).map(|(id, _)| id)),
        ];
        Held { group, sources: sources.map(Iterator::peekable) }
    }

    /// As [`Group::needs`]. `id` must not be below that of an earlier call.
    pub(super) fn needs(&mut self, id: EntryId) -> bool {
        self.group.last_delivered_id < id
            || self.sources.iter_mut().any(|ids| {
                while ids.next_if(|held| *held < id).is_some() {}
                ids.peek() == Some(&id)
            })
    }

    /// Returns the next entry that is pending or tracked, and whether it is queued.
    fn next(&mut self) -> Option<(EntryId, bool)> {
        let id = self.sources.iter_mut().filter_map(|ids| ids.peek().copied()).min()?;
        let [is_queued, ..] = self.sources.each_mut().map(|ids| ids.next_if_eq(&id).is_some());
        Some((id, is_queued))
    }
}

/// Counts the entries in `first..=last` that any of `groups` holds. All their cursors must be beyond that range.
pub(super) fn count_held(entries: &EntryStore, groups: &[&Group], (first, last): (EntryId, EntryId)) -> u64 {
    let holding = groups.iter().filter(|group| group.next_held(first).is_some_and(|id| id <= last));
    let (holding, mut count) = (Vec::from_iter(holding), 0);
    for (at, group) in holding.iter().enumerate() {
        let mut earlier = Vec::from_iter(holding[..at].iter().map(|group| Held::new(group, first)));
        let mut own = Held::new(group, first);
        while let Some((id, is_queued)) = own.next().filter(|(id, _)| *id <= last) {
            // A pending entry may have been deleted, but a queued one always exists.
            count +=
                u64::from(!earlier.iter_mut().any(|held| held.needs(id)) && (is_queued || entries.has(id)));
        }
    }
    count
}
