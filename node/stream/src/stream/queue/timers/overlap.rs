//! NOOVERLAP: a series skips its occurrences while its previous entry is unfinished.
//!
//! The series stores only the ID of that entry, and looks it up in the groups when it is due. So no command that ends a
//! job has to release the series. The lookup uses only indexes, and gives the same result for a cold entry.

use super::{Timer, Timers};
use crate::command::Repeat;
use crate::stream::{EntryStore, Group, JobState, Stream};
use alloc::sync::Arc;
use bytes::Bytes;
use weir_types::EntryId;

/// The unfinished entry of a series.
pub(crate) struct Hold<'a> {
    pub(crate) id: EntryId,
    /// The first group that has yet to finish it. `None` if the stream has no group for the entries of the series.
    pub(crate) group: Option<&'a Bytes>,
    pub(crate) state: JobState,
}

impl Stream {
    /// Returns the entry for which the series `token` would skip an occurrence now.
    pub(crate) fn series_hold(&self, token: &[u8]) -> Option<Hold<'_>> {
        let timers = self.timers()?;
        let id = timers.repeat(token)?.tracked().filter(|series| series.skips)?.previous?;
        let timer = timers.by_token.get(token)?;
        let mut has_group = false;
        for (name, group) in self.groups.iter() {
            let is_accepted = passes_filter(timer, group);
            if let Some(state) = unfinished_state(group, &self.entries, id, is_accepted) {
                return Some(Hold { id, group: Some(name), state });
            }
            has_group |= is_accepted;
        }
        (!has_group && self.entries.has(id)).then_some(Hold { id, group: None, state: JobState::Waiting })
    }
}

impl Timers {
    /// Records an occurrence of a tracked series: its entry, or `None` if it was skipped.
    pub(super) fn track(&mut self, token: &[u8], appended: Option<EntryId>) {
        // The first condition keeps other series shared with snapshots.
        if self.repeat(token).and_then(Repeat::tracked).is_some()
            && let Some(Repeat::Tracked(series)) = self.series.get_mut(token).map(Arc::make_mut)
        {
            series.skipped = if appended.is_some() { 0 } else { series.skipped.saturating_add(1) };
            series.previous = appended.or(series.previous);
        }
    }
}

/// Uses the timer's fields, because apply cannot read those of a cold entry.
fn passes_filter(timer: &Timer, group: &Group) -> bool {
    let filter = group.flow.as_ref().and_then(|flow| flow.selection().filter.as_ref());
    filter.is_none_or(|filter| {
        let mut pairs = timer.fields().step_by(2).zip(timer.fields().skip(1).step_by(2));
        pairs.find(|(name, _)| **name == filter.field[..]).is_some_and(|(_, value)| filter.matches(value))
    })
}

/// The state of an entry that the group is running or will deliver. `is_accepted` predicts the result of its filter.
fn unfinished_state(group: &Group, entries: &EntryStore, id: EntryId, is_accepted: bool) -> Option<JobState> {
    let state = group.state_of(entries, id);
    let is_unfinished = match state {
        JobState::Waiting => is_accepted || id <= group.last_delivered_id,
        // A handler keeps running when its entry is deleted.
        JobState::Running { .. } => true,
        JobState::Retrying(_) => group.has_entry(entries, id),
        JobState::Exhausted | JobState::GivenUp | JobState::Dead | JobState::Finished | JobState::Gone => {
            false
        }
    };
    is_unfinished.then_some(state)
}
