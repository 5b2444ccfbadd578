//! The index of the released rows, by place. Suspects have a map of their own, so that a read skips them all at once.

use crate::containers::{CowMap, Debris, Iter, Start};
use core::iter::Peekable;
use weir_types::EntryId;

/// Whether the cause in a place is a timeout or the removal of a consumer (see `queue/retry.rs`). Without a policy,
/// places have no cause, and the result only selects a map.
pub(crate) fn is_suspect(place: u64) -> bool {
    matches!(place & 3, 0 | 3)
}

/// The ordinary rows, and then the suspects.
#[derive(Clone, Default)]
pub(super) struct Places([CowMap<u64, EntryId>; 2]);

impl Places {
    pub(super) fn len(&self) -> usize {
        self.0[0].len() + self.0[1].len()
    }

    pub(super) fn get(&self, place: u64) -> Option<EntryId> {
        self.0[usize::from(is_suspect(place))].get(&place).copied()
    }

    /// Occupies or vacates a place, and returns the row that had it.
    pub(super) fn set(&mut self, place: u64, id: Option<EntryId>) -> Option<EntryId> {
        self.0[usize::from(is_suspect(place))].set(place, id)
    }

    /// The highest occupied place that is not above `place`.
    pub(super) fn floor(&self, place: u64) -> Option<u64> {
        self.0.iter().filter_map(|map| map.floor(&place)).map(|(place, _)| *place).max()
    }

    pub(super) fn iter_from(&self, place: u64) -> ByPlace<'_> {
        let [ordinary, suspects] = self
            .0
            .each_ref()
            .map(|map| (!map.is_empty()).then(|| map.iter_from(Start::At(&place)).peekable()));
        ByPlace { ordinary, suspects }
    }

    pub(super) fn into_debris(self) -> [Debris<u64, EntryId>; 2] {
        self.0.map(|map| map.into_debris())
    }
}

/// Released rows with their places, in ascending order.
#[derive(Default)]
pub(crate) struct ByPlace<'a> {
    ordinary: Option<Peekable<Iter<'a, u64, EntryId>>>,
    suspects: Option<Peekable<Iter<'a, u64, EntryId>>>,
}

impl ByPlace<'_> {
    /// Leaves out all further suspects.
    pub(crate) fn skip_suspects(&mut self) {
        self.suspects = None;
    }
}

impl Iterator for ByPlace<'_> {
    type Item = (u64, EntryId);

    fn next(&mut self) -> Option<(u64, EntryId)> {
        let other = self.ordinary.as_mut().and_then(|rows| rows.peek()).map(|row| *row.0);
        let suspect = self
            .suspects
            .as_mut()
            .and_then(|rows| rows.next_if(|row| other.is_none_or(|other| *row.0 < other)));
        let (place, id) = suspect.or_else(|| self.ordinary.as_mut()?.next())?;
        Some((*place, *id))
    }
}
