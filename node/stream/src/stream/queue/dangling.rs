//! Removes queued entries and released pending entries whose stream entry is gone.

use crate::stream::{EntryStore, FlowDebris, Group, NOBODY, Stream};
use alloc::vec::Vec;
use weir_types::EntryId;

/// No consumer acknowledges a waiting or exhausted row. Without this cleanup, one whose stream entry is gone would
/// count towards MAXPENDING forever.
impl Stream {
    /// Checks every released row, and removes those whose stream entry is gone.
    pub(super) fn drop_rows_without_entries(&mut self) {
        self.drop_released(released_without_entries);
    }

    /// Removes the queued entries and released rows that were trimmed or are in `deleted`, without checking the
    /// others. Returns the tables that it has replaced.
    pub(crate) fn drop_rows_of_removed(&mut self, deleted: &[EntryId]) -> Vec<FlowDebris> {
        let mut debris = Vec::new();
        let trimmed = self.entries.first_id.prev().filter(|_| self.entries.len > 0).unwrap_or(EntryId::MAX);
        let is_affected =
            |group: &Group| group.first_queued().is_some_and(|first| first <= trimmed || !deleted.is_empty());
        self.change_indexes(is_affected, |entries, group| {
            debris.extend(group.drop_queued(trimmed, deleted.iter().copied().filter(|id| !entries.has(*id))));
        });
        self.drop_released(|entries, group| {
            let is_released = |id: &EntryId| group.pending().get(*id).is_some_and(|row| row.is_released());
            let mut ids: Vec<_> = deleted.iter().copied().filter(is_released).collect();
            if group.pending().first().is_some_and(|first| entries.has_trimmed(first)) {
                ids.extend(group.trimmed_released(entries));
            }
            ids
        });
        debris
    }

    fn drop_released(&mut self, select: impl Fn(&EntryStore, &Group) -> Vec<EntryId>) {
        if self.delivery.as_ref().is_none_or(|one| one.groups.waiting + one.groups.exhausted == 0) {
            return;
        }
        let selected = self.groups.iter().filter_map(|(name, group)| {
            let ids = group.policy.as_ref().map(|_| select(&self.entries, group))?;
            (!ids.is_empty()).then(|| (name.clone(), ids))
        });
        for (name, ids) in selected.collect::<Vec<_>>() {
            self.change_group(&name, |entries, group| {
                if let Some(last) = ids.last().filter(|id| entries.has_trimmed(**id)) {
                    group.note_trim_checked(*last);
                }
                for id in ids {
                    group.withdraw_if_gone(entries, id);
                }
            });
        }
    }
}

pub(crate) fn released_without_entries(entries: &EntryStore, group: &Group) -> Vec<EntryId> {
    released(group).filter(|id| !entries.has(*id)).collect()
}

fn released(group: &Group) -> impl Iterator<Item = EntryId> + '_ {
    group.pending().iter_owned_from(NOBODY, EntryId::MIN).map(|(id, _)| id)
}
