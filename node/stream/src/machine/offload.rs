//! Finds and replaces blocks in all streams of a shard, for eviction, compaction and repair. See [`crate::cold`].

use super::Machine;
use crate::cold::{BlockName, Extent, Piece, Place, Run, Scanner, Store, StoreKind, Stretch, stored_bytes};
use crate::command::Key;
use crate::keyspace::Databases;
use crate::stream::{EntryStore, Stream};
use crate::values::Stats;
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use core::ops::RangeInclusive;
use weir_types::EntryId;

impl Machine {
    /// The sealed blocks that are in memory, including those of staged and frozen keys. Visits many keys: use a clone.
    pub fn resident_stretches(&self) -> Vec<Stretch> {
        self.stretches(|stats| stats.sealed_bytes > 0, EntryStore::resident_stretches)
    }

    /// The extents that `select` accepts. Visits all extents: use a clone.
    pub fn cold_stretches(&self, select: impl Fn(&Extent) -> bool) -> Vec<Stretch> {
        let select = |piece: &Piece| piece.extent().is_some_and(|extent| select(extent));
        self.stretches(|stats| stats.cold_bytes > 0, |entries| entries.stretches(usize::MAX, select))
    }

    /// All extents, including those of staged and frozen keys.
    pub fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        self.stores(|stats| stats.cold_bytes > 0).flat_map(|(_, entries)| entries.extents())
    }

    /// Takes the next pieces of a stretch: at least one, and more up to `bytes_max`. `None` if there are none left.
    pub fn next_run(&self, stretch: &mut Stretch, bytes_max: u64) -> Option<Run> {
        let stream = self.stream_at(&stretch.place)?;
        let pieces = stream.store(stretch.place.kind)?.next_run(&mut stretch.keys, bytes_max);
        let has_indexed_group =
            stretch.place.kind == StoreKind::Entries && stream.index_groups().next().is_some();
        (!pieces.is_empty()).then(|| Run { place: stretch.place.clone(), pieces, has_indexed_group })
    }

    /// Replaces the pieces of `run` with the extent that was packed from it. Returns `false`, and does nothing, if one
    /// of them has changed or gone since.
    pub fn adopt(&mut self, run: &Run, extent: Extent) -> bool {
        let store = self.stream_at(&run.place).and_then(|stream| stream.store(run.place.kind));
        let unchanged = store.is_some_and(|store| store.has_pieces(&run.pieces));
        if unchanged {
            self.rearrange(&run.place, |entries| entries.replace_pieces(&run.pieces, extent));
        }
        unchanged
    }

    /// Moves all sealed blocks to `store` at once, in payloads of about `bytes_max`. Use it only on a state that is
    /// not being served.
    ///
    /// # Errors
    /// Returns the first error of `store`. No data is lost in that case.
    pub fn offload<E>(&mut self, bytes_max: u64, store: Store<'_, E>) -> Result<(), E> {
        let places: Vec<_> = self.stores(|stats| stats.sealed_bytes > 0).map(|(place, _)| place()).collect();
        places.iter().try_for_each(|place| {
            self.rearrange(place, |all| all.offload(bytes_max, store)).unwrap_or(Ok(()))
        })
    }

    fn stretches(
        &self,
        within: fn(&Stats) -> bool,
        find: impl Fn(&EntryStore) -> Vec<(RangeInclusive<EntryId>, u64)>,
    ) -> Vec<Stretch> {
        let mut all = Vec::new();
        for (place, entries) in self.stores(within) {
            let stretch = |(keys, bytes)| Stretch { place: place(), keys: Some(keys), bytes };
            all.extend(find(entries).into_iter().map(stretch));
        }
        all
    }

    pub(crate) fn sections(&self) -> impl Iterator<Item = &Databases> {
        core::iter::once(&self.keyspace).chain(self.transfers.slices().map(|slice| &slice.0))
    }

    /// The stores of all streams in the slots whose totals `within` accepts.
    pub(super) fn stores(
        &self,
        within: fn(&Stats) -> bool,
    ) -> impl Iterator<Item = (impl Fn() -> Place, &EntryStore)> {
        let keyspaces = self
            .sections()
            .enumerate()
            .flat_map(|(section, all)| all.in_use().map(move |one| (section, one)));
        keyspaces.flat_map(move |(section, (database, keys))| {
            keys.items_of_slots(within).flat_map(move |item| {
                item.stream().into_iter().flat_map(Stream::stores).map(move |(kind, store)| {
                    (move || Place { section, database, key: Key::copy_from_slice(item.key()), kind }, store)
                })
            })
        })
    }

    fn stream_at(&self, place: &Place) -> Option<&Stream> {
        let keys = self.sections().nth(place.section)?.database(place.database)?;
        keys.get(&place.key)?.stream()
    }

    /// Changes where a stream's blocks are stored, but not what they hold.
    pub(super) fn rearrange<R>(
        &mut self,
        place: &Place,
        change: impl FnOnce(&mut EntryStore) -> R,
    ) -> Option<R> {
        let section = match place.section.checked_sub(1) {
            None => &mut self.keyspace,
            Some(slice) => &mut Arc::make_mut(&mut self.transfers).slices_mut().nth(slice)?.0,
        };
        section.change(place.database, |keys| keys.rearrange_stream(&place.key, place.kind, change))
    }

    /// The stored bytes of those blocks that this state has and can read. `names` must be in ascending order. Visits all
    /// streams and may read from disk: use a clone.
    pub fn find_blocks(&self, names: &[BlockName]) -> Vec<Option<Bytes>> {
        let (mut found, mut scanner) = (vec![None; names.len()], Scanner::default());
        let (Some(lowest), Some(highest)) = (names.first(), names.last()) else { return found };
        for (_, entries) in self.stores(|stats| stats.streams > 0) {
            for block in entries.blocks_from(lowest.first).take_while(|block| block.first() <= highest.first)
            {
                if let Ok(at) = names.binary_search_by_key(&block.first(), |name| name.first)
                    && found[at].is_none()
                {
                    found[at] = stored_bytes(block, names[at].hash, &mut scanner);
                }
            }
        }
        found
    }

    /// Makes each cold block that also exists in `older` refer to the payload there, if its extent is `usable`. A
    /// replica that receives a snapshot then has to fetch only the payloads that it lacks.
    pub fn reuse_payloads(&mut self, older: &Machine, usable: impl Fn(&Extent) -> bool) {
        let places: Vec<_> = self.stores(|stats| stats.cold_bytes > 0).map(|(place, _)| place()).collect();
        for place in places {
            let items =
                older.sections().filter_map(|section| section.database(place.database)?.get(&place.key));
            for old in
                items.filter_map(|item| item.stream()?.store(place.kind)).filter(|old| old.cold.blocks > 0)
            {
                self.rearrange(&place, |entries| entries.reuse_payloads(old, &usable));
            }
        }
    }
}
