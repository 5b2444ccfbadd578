//! The parked retries of each lane, in the order in which they became due. It is derived from their places.
//!
//! Other tables have a lane's entries by ID. In that order, a job that is always due again would starve all later ones.

use super::tag::Tag;
use crate::containers::{CowMap, Debris, Start, Tuple, TupleSet};
use crate::stream::Place;
use alloc::boxed::Box;
use weir_types::EntryId;

/// (tag, whether it is a suspect), (rank, ID).
type Row = ((u64, u16), (u64, EntryId));

pub(super) type ParkedDebris = Debris<Row, ()>;

/// Allocated only while an entry is parked, so that idle groups do not pay for it.
#[derive(Clone, Default)]
pub(super) struct ParkedOrder(Option<Box<Tables>>);

#[derive(Clone, Default)]
struct Tables {
    rows: CowMap<Row, ()>,
    /// The ID and the place of each row.
    places: TupleSet,
    /// The number of entries with a parked tag. While a diff is applied, there can be more or fewer rows.
    tagged: u64,
}

fn row(id: EntryId, tag: Tag, place: Place) -> Row {
    ((tag.encode(), place.is_suspect().into()), (place.parked_rank(), id))
}

impl ParkedOrder {
    fn update(&mut self, change: impl FnOnce(&mut Tables)) {
        let tables = self.0.get_or_insert_default();
        change(tables);
        if tables.tagged == 0 && tables.rows.is_empty() {
            self.0 = None;
        }
    }

    /// The number of entries with a parked tag.
    pub(super) fn tagged(&self) -> u64 {
        self.0.as_ref().map_or(0, |tables| tables.tagged)
    }

    pub(super) fn count_tagged(&mut self, more: i64) {
        self.update(|tables| tables.tagged = tables.tagged.wrapping_add_signed(more));
    }

    pub(super) fn place_of(&self, id: EntryId) -> Option<Place> {
        self.0.as_ref()?.places.get(id.ms, id.seq).map(Place)
    }

    /// Adds an entry, or gives it another place.
    pub(super) fn insert(&mut self, id: EntryId, tag: Tag, place: Place) {
        self.remove(id, tag);
        self.update(|tables| {
            tables.rows.insert(row(id, tag, place), ());
            tables.places.insert([id.ms, id.seq, place.0]);
        });
    }

    /// Removes an entry, if it was added with `tag`.
    pub(super) fn remove(&mut self, id: EntryId, tag: Tag) {
        let Some(place) = self.place_of(id) else { return };
        self.update(|tables| {
            if tables.rows.remove(&row(id, tag, place)).is_some() {
                tables.places.remove([id.ms, id.seq, place.0]);
            }
        });
    }

    /// The entry with `tag` that has waited longest.
    pub(super) fn first(&self, tag: Tag, skips_suspects: bool) -> Option<EntryId> {
        let rows = &self.0.as_ref()?.rows;
        let first_of = |is_suspect: bool| {
            let lane = (tag.encode(), is_suspect.into());
            let ((found, first), ()) = rows.iter_from(Start::At(&(lane, (0, EntryId::MIN)))).next()?;
            (*found == lane).then_some(*first)
        };
        let suspect = if skips_suspects { None } else { first_of(true) };
        first_of(false).into_iter().chain(suspect).min().map(|(_, id)| id)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.0.iter().flat_map(|tables| tables.rows.iter()).map(|(row, ())| row)
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Tuple> {
        self.0.iter().flat_map(|tables| tables.places.iter())
    }

    pub(super) fn into_debris(self) -> (ParkedDebris, TupleSet) {
        let tables = self.0.map_or_else(Tables::default, |tables| *tables);
        (tables.rows.into_debris(), tables.places)
    }
}
