//! The bookkeeping after a change to a queue: it wakes readers, applies RETAIN-UNACKED, drops the jobs of removed entries,
//! and lets the job records follow.
//!
//! A command makes its change within [`Machine::change_queue`] or [`Machine::change_group`], and must return a
//! [`QueueChange`] from there. The bookkeeping then runs once.
//!
//! Each pass over a stream uses up a key version, and snapshots store the versions. So giving a released command a wider
//! or narrower [`QueueChange`] changes what apply does.

use crate::command::{Key, Rule};
use crate::keyspace::Garbage;
use crate::machine::{EventClass, Machine, Unit};
use crate::stream::{EntryStore, Group, Stream, Work};
use alloc::vec::Vec;
use weir_types::EntryId;

/// What a command has done to a stream, as far as the bookkeeping depends on it.
#[must_use]
pub(crate) struct QueueChange<'a> {
    scope: Scope,
    /// The entries that a group has finished.
    finished: Vec<EntryId>,
    /// The entries that were deleted. After a trim, the list is empty.
    removed: Option<&'a [EntryId]>,
    /// The entries that a group may have skipped, and has taken back.
    returned: Option<&'a [EntryId]>,
}

#[derive(Clone, Copy, PartialEq)]
enum Scope {
    Nothing,
    Attempts,
    Groups,
}

impl<'a> QueueChange<'a> {
    /// No job has changed its state.
    pub(crate) const NOTHING: Self = Self::of(Scope::Nothing);
    /// Attempts were renewed or have failed. No group needs fewer entries than before.
    pub(crate) const ATTEMPTS: Self = Self::of(Scope::Attempts);
    /// Anything about a group may have changed, including its cursor.
    pub(crate) const GROUPS: Self = Self::of(Scope::Groups);

    const fn of(scope: Scope) -> Self {
        QueueChange { scope, finished: Vec::new(), removed: None, returned: None }
    }

    /// Like [`QueueChange::GROUPS`], after a group has finished `ids`.
    pub(crate) fn finished(ids: Vec<EntryId>) -> Self {
        QueueChange { finished: ids, ..Self::GROUPS }
    }

    /// Adds that the front of the stream was trimmed, if `has_trimmed`.
    pub(crate) fn with_trim(self, has_trimmed: bool) -> Self {
        if has_trimmed { self.with_deleted(&[]) } else { self }
    }

    /// Adds that `ids` may have been deleted.
    pub(crate) fn with_deleted(self, ids: &'a [EntryId]) -> Self {
        QueueChange { removed: Some(ids), ..self }
    }

    /// Adds that a group may have taken back these entries.
    pub(crate) fn with_returned(self, ids: Option<&'a [EntryId]>) -> Self {
        QueueChange { returned: ids, ..self }
    }
}

impl Machine {
    /// Calls `change` on a stream, and then does the bookkeeping. Returns `None` if there is no such stream.
    pub(crate) fn change_queue<'a, R>(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        change: impl FnOnce(&mut Stream, &mut Unit) -> (R, QueueChange<'a>),
    ) -> Option<R> {
        let mut has_queue_state = false;
        let (result, changed) = self.keyspace.change_stream(key, |stream| {
            let outcome = change(stream, unit);
            has_queue_state = stream.delivery.is_some();
            outcome
        })?;
        if has_queue_state {
            self.update_queue(unit, key, changed);
        }
        Some(result)
    }

    /// Like [`Machine::change_queue`], for one group. Returns `None` if there is no such group.
    pub(crate) fn change_group<'a, R>(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        name: &[u8],
        change: impl FnOnce(&EntryStore, &mut Group, &mut Unit) -> (R, QueueChange<'a>),
    ) -> Option<R> {
        self.change_queue(unit, key, |stream, unit| {
            match stream.change_group(name, |entries, group| change(entries, group, unit)) {
                Some((result, changed)) => (Some(result), changed),
                None => (None, QueueChange::NOTHING),
            }
        })?
    }

    /// The bookkeeping alone, for a command that changes a stream in several steps.
    pub(crate) fn update_queue(&mut self, unit: &mut Unit, key: &Key, changed: QueueChange<'_>) {
        if let Some(ids) = changed.returned
            && matches!(self.keyspace.stream(key), Ok(Some(stream)) if stream.scans().is_some())
        {
            self.keyspace.change_stream(key, |stream| stream.recount_skipped(ids));
        }
        let has_removed = changed.removed.is_some() && self.rules.has(Rule::SettleAfterRemoval);
        let may_have_records = if changed.scope == Scope::Groups || has_removed {
            self.update_groups(unit, key, &changed.finished, changed.removed)
        } else {
            changed.scope == Scope::Attempts
        };
        if !may_have_records {
            return;
        }
        if let Some(deleted @ [_, ..]) = changed.removed {
            self.change_records(unit, key, Work::Changes, |stream, _| stream.post_deletions(deleted));
        } else if matches!(self.keyspace.stream(key), Ok(Some(stream)) if stream.has_record_changes()) {
            self.change_records(unit, key, Work::Changes, |_, _| ());
        }
    }

    /// The part of the bookkeeping that is not about job records. Returns whether the stream has any.
    pub(super) fn update_groups(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        finished: &[EntryId],
        removed: Option<&[EntryId]>,
    ) -> bool {
        let Ok(Some(stream)) = self.keyspace.stream(key) else { return false };
        let Some(delivery) = stream.delivery.as_deref() else { return false };
        let has_records = delivery.records.is_some();
        // Readers may wait for room under MAXPENDING, or for an ordering key.
        if delivery.groups.bounded > 0 || !delivery.groups.flows.is_empty() {
            unit.wake(key);
        }
        let rules = self.rules;
        let settings = self.settings;
        let mut dropped = 0;
        if !rules.has(Rule::QueueLedger) {
            dropped = self.drop_unneeded_without_ledger(unit, key, finished);
        } else if stream.is_queue() || delivery.ledger.is_some() {
            self.keyspace.change_stream(key, |stream| {
                stream.convert_to(rules);
                if let Some(deleted) = removed {
                    for debris in stream.drop_rows_of_removed(deleted) {
                        unit.discard(Garbage::of_flow(Some(debris)));
                    }
                }
                dropped = stream.drop_finished(unit, finished, &settings, rules);
                stream.prune_ledger(removed.unwrap_or_default());
                stream.update_scans(rules, finished, removed.unwrap_or_default());
            });
        } else if stream.scans().is_some() {
            self.keyspace.change_stream(key, |stream| stream.update_scans(rules, finished, &[]));
        }
        if dropped > 0 {
            unit.event(EventClass::Stream, "xtrim", key);
        }
        has_records
    }
}
