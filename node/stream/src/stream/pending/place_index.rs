//! The index of the released rows, by place. Suspects have a map of their own, so that a read skips them all at once.

use super::place::Place;
use crate::containers::{CowMap, Debris, Iter, Start};
use core::iter::Peekable;
use weir_types::EntryId;

/// The ordinary rows, and then the suspects. Without a policy, places have no cause, and their last bits only select a map.
#[derive(Clone, Default)]
pub(super) struct PlaceIndex([CowMap<u64, EntryId>; 2]);

impl PlaceIndex {
    pub(super) fn len(&self) -> usize {
        self.0[0].len() + self.0[1].len()
    }

    pub(super) fn get(&self, place: Place) -> Option<EntryId> {
        self.0[usize::from(place.is_suspect())].get(&place.0).copied()
    }

    /// Occupies or vacates a place, and returns the row that had it.
    pub(super) fn set(&mut self, place: Place, id: Option<EntryId>) -> Option<EntryId> {
        self.0[usize::from(place.is_suspect())].set(place.0, id)
    }

    /// The highest occupied place that is not above `place`.
    pub(super) fn floor(&self, place: Place) -> Option<Place> {
        self.0.iter().filter_map(|map| map.floor(&place.0)).map(|(place, _)| Place(*place)).max()
    }

    pub(super) fn iter_from(&self, place: Place) -> ByPlace<'_> {
        let [ordinary, suspects] = self
            .0
            .each_ref()
            .map(|map| (!map.is_empty()).then(|| map.iter_from(Start::At(&place.0)).peekable()));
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
    type Item = (Place, EntryId);

    fn next(&mut self) -> Option<(Place, EntryId)> {
        let other = self.ordinary.as_mut().and_then(|rows| rows.peek()).map(|row| *row.0);
        let suspect = self
            .suspects
            .as_mut()
            .and_then(|rows| rows.next_if(|row| other.is_none_or(|other| *row.0 < other)));
        let (place, id) = suspect.or_else(|| self.ordinary.as_mut()?.next())?;
        Some((Place(*place), *id))
    }
}
