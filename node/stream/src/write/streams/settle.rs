//! The last step of every command that changes what a stream's groups need, or removes entries.

use crate::group::Group;
use crate::machine::Machine;
use crate::pending::NOBODY;
use crate::stream::{EntryStore, Stream};
use crate::unit::Unit;
use crate::{EntryId, EventClass, Key};
use alloc::vec::Vec;

impl Machine {
    /// Ends a command that may have moved a cursor or shortened a pending list: wakes readers that wait for room under
    /// MAXPENDING, and applies RETAIN-UNACKED. A group has just finished `acked`.
    pub(crate) fn settle_groups(&mut self, unit: &mut Unit, key: &Key, acked: &[EntryId]) {
        self.settle(unit, key, acked, None);
    }

    /// Ends a command that has trimmed the stream or deleted `deleted`.
    pub(crate) fn settle_removal(&mut self, unit: &mut Unit, key: &Key, deleted: &[EntryId]) {
        if self.rules.is_corrected() {
            self.settle(unit, key, &[], Some(deleted));
        }
    }

    /// [`Machine::settle_groups`] for any command. `removed` is `Some` after a trim, or with the IDs of a deletion.
    pub(crate) fn settle(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        acked: &[EntryId],
        removed: Option<&[EntryId]>,
    ) {
        let Ok(Some(stream)) = self.keyspace.stream(key) else { return };
        let Some(delivery) = stream.delivery.as_deref() else { return };
        if delivery.groups.bounded > 0 {
            unit.wake(key);
        }
        let settings = self.settings;
        let dropped = match self.rules.is_corrected() {
            true if stream.is_queue() || delivery.ledger.is_some() => {
                self.keyspace.change_stream(key, |stream| {
                    stream.convert();
                    if let Some(deleted) = removed {
                        stream.drop_rows_of_removed(deleted);
                    }
                    let dropped = stream.drop_finished(unit, acked, &settings);
                    stream.prune_ledger(removed.unwrap_or_default());
                    dropped
                })
            }
            false if delivery.unacked.is_some() => {
                self.keyspace.change_stream(key, |stream| stream.drop_unneeded(unit, acked, &settings))
            }
            _ => None,
        };
        if dropped > Some(0) {
            unit.event(EventClass::Stream, "xtrim", key);
        }
    }
}

/// Nobody acknowledges a waiting or exhausted row, so one without its entry would count towards MAXPENDING for ever.
impl Stream {
    /// Examines all such rows.
    pub(super) fn drop_rows_without_entries(&mut self) {
        self.drop_released(released_without_entries);
    }

    /// Examines the rows before the first entry, and those of `deleted`.
    fn drop_rows_of_removed(&mut self, deleted: &[EntryId]) {
        self.drop_released(|entries, group| {
            let is_released = |id: &EntryId| group.pending.get(*id).is_some_and(|row| row.is_released());
            let mut ids: Vec<_> = deleted.iter().copied().filter(is_released).collect();
            if group.pending.first().is_some_and(|first| entries.has_trimmed(first)) {
                ids.extend(released(group).take_while(|id| entries.has_trimmed(*id)));
            }
            ids
        });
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
                ids.into_iter().for_each(|id| _ = group.drop_if_gone(entries, id));
            });
        }
    }
}

pub(super) fn released_without_entries(entries: &EntryStore, group: &Group) -> Vec<EntryId> {
    released(group).filter(|id| !entries.has(*id)).collect()
}

fn released(group: &Group) -> impl Iterator<Item = EntryId> + '_ {
    group.pending.iter_owned_from(NOBODY, EntryId::MIN).map(|(id, _)| id)
}
