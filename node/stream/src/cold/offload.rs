//! Replaces pieces of a stream with one new extent. Eviction, compaction and repair all work this way.
//!
//! The caller takes a [`Run`] from the state, packs and stores it elsewhere, and then has the state adopt the result.
//! No version changes, so neither WATCH nor a script notices.

use super::extent::BLOCKS_MAX;
use super::outline::Outline;
use super::{Access, Extent, Load, Payload, Piece, Scanner, Unreadable};
use crate::cow_map::Start;
use crate::databases::Databases;
use crate::machine::Machine;
use crate::stream::EntryStore;
use crate::{Database, EntryId, Key, Stats};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;

/// Identifies a stream among the served, frozen and staged keys.
#[derive(Debug, Clone)]
pub(super) struct Place {
    /// 0 for the served keys, and then the slices of the transfers.
    section: usize,
    pub(super) database: Database,
    pub(super) key: Key,
}

/// Consecutive pieces of one stream that are to be rewritten. It holds none of their memory.
#[derive(Debug, Clone)]
pub struct Stretch {
    place: Place,
    /// The keys of the pieces that are left. `None` once there are none.
    keys: Option<RangeInclusive<EntryId>>,
    /// The length of their blocks when the stretch was found.
    pub bytes: u64,
}

/// The pieces that become one extent.
pub struct Run {
    place: Place,
    pieces: Vec<Piece>,
}

/// A run in its stored form.
pub struct Packed {
    /// The bytes to store.
    pub payload: Bytes,
    first: EntryId,
    index: Vec<u8>,
}

impl Run {
    /// The length of its blocks.
    pub fn bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.view().bytes()).sum()
    }

    /// The extents that [`Run::pack`] reads.
    pub fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        self.pieces.iter().filter_map(Piece::extent)
    }

    /// Concatenates the blocks and builds their index.
    ///
    /// # Errors
    /// `load` did not provide the payload of an extent in the run.
    pub fn pack(&self, load: Load<'_>) -> Result<Packed, Unreadable> {
        pack(&self.pieces, load)
    }
}

fn pack(pieces: &[Piece], load: Load<'_>) -> Result<Packed, Unreadable> {
    let bytes: u64 = pieces.iter().map(|piece| piece.view().bytes()).sum();
    let (mut payload, mut index, mut marks) = (Vec::with_capacity(bytes as usize), Vec::new(), Vec::new());
    let (mut scanner, mut first) = (Scanner::default(), None);
    for block in pieces.iter().flat_map(|piece| piece.view().blocks()) {
        let block = block.load(&mut |extent| scanner.read_with(extent, load)).ok_or(Unreadable)?;
        Outline::of(&block, &mut payload, &mut marks).put(first.get_or_insert(block.first).ms, &mut index);
    }
    Ok(Packed { payload: payload.into(), first: first.ok_or(Unreadable)?, index })
}

impl Packed {
    /// The extent for a run whose bytes are now in `payload`.
    pub fn stored(&self, payload: Arc<dyn Payload>) -> Extent {
        Extent::parse(self.first, &self.index, payload).expect("an index that was just built is well-formed")
    }
}

impl EntryStore {
    pub(crate) fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        self.sealed.iter().filter_map(|(_, piece)| piece.extent())
    }

    /// The ranges of consecutive pieces that `select` accepts, with their lengths. Searches from the newest piece back,
    /// and stops after `count` of them.
    fn stretches(
        &self,
        count: usize,
        select: impl Fn(&Piece) -> bool,
    ) -> Vec<(RangeInclusive<EntryId>, u64)> {
        let (mut found, mut left, mut continues) = (Vec::<(RangeInclusive<_>, u64)>::new(), count, false);
        for (key, piece) in self.sealed.iter_back_from(Start::<EntryId>::Edge) {
            if left == 0 {
                break;
            }
            let selected = select(piece);
            match found.last_mut() {
                _ if !selected => {}
                Some((keys, bytes)) if continues => {
                    (*keys, *bytes) = (*key..=*keys.end(), *bytes + piece.view().bytes())
                }
                _ => found.push((*key..=*key, piece.view().bytes())),
            }
            (left, continues) = (left - usize::from(selected), selected);
        }
        found.reverse();
        found
    }

    fn resident_stretches(&self) -> Vec<(RangeInclusive<EntryId>, u64)> {
        self.stretches(self.sealed.len() - self.cold.extents as usize, |piece| piece.extent().is_none())
    }

    /// Takes at least one piece of `keys`, and more up to `bytes_max`. Leaves the rest in `keys`.
    fn next_run(&self, keys: &mut Option<RangeInclusive<EntryId>>, bytes_max: u64) -> Vec<Piece> {
        let (mut pieces, mut bytes, mut blocks) = (Vec::new(), 0, 0);
        let Some(range) = keys.take() else { return pieces };
        for (key, piece) in
            self.sealed.iter_from(Start::At(range.start())).take_while(|(key, _)| *key <= range.end())
        {
            bytes += piece.view().bytes();
            blocks += piece.extent().map_or(1, |extent| extent.blocks);
            if !pieces.is_empty() && (bytes > bytes_max || blocks > BLOCKS_MAX) {
                *keys = Some(*key..=*range.end());
                break;
            }
            pieces.push(piece.clone());
        }
        pieces
    }

    /// Whether it still has exactly these consecutive pieces.
    fn has_pieces(&self, pieces: &[Piece]) -> bool {
        let Some(first) = pieces.first().map(|piece| piece.view().first()) else { return false };
        let mut current = self.sealed.iter_from(Start::At(&first));
        pieces.iter().all(|piece| current.next().is_some_and(|(_, now)| now.is_shared_with(piece)))
    }

    fn replace_pieces(&mut self, pieces: &[Piece], extent: Extent) {
        pieces.iter().for_each(|piece| self.remove_piece(piece.view().first()));
        self.insert_piece(Piece::Extent(extent.finished()));
    }

    /// See [`Machine::offload`].
    pub(crate) fn offload<E>(&mut self, bytes_max: u64, store: Store<'_, E>) -> Result<(), E> {
        for (keys, _) in self.resident_stretches() {
            let mut keys = Some(keys);
            while let pieces @ [_, ..] = &self.next_run(&mut keys, bytes_max)[..] {
                if let Ok(packed) = pack(pieces, &mut |extent| extent.read(Access::Scan)) {
                    self.replace_pieces(pieces, packed.stored(store(packed.payload.clone())?));
                }
            }
        }
        Ok(())
    }
}

/// Stores the bytes of a payload.
pub type Store<'a, E> = &'a mut dyn FnMut(Bytes) -> Result<Arc<dyn Payload>, E>;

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
        self.streams(|stats| stats.cold_bytes > 0).flat_map(|(_, entries)| entries.extents())
    }

    /// Takes the next pieces of a stretch: at least one, and more up to `bytes_max`. `None` if there are none left.
    pub fn next_run(&self, stretch: &mut Stretch, bytes_max: u64) -> Option<Run> {
        let pieces = self.entries_at(&stretch.place)?.next_run(&mut stretch.keys, bytes_max);
        (!pieces.is_empty()).then(|| Run { place: stretch.place.clone(), pieces })
    }

    /// Replaces the pieces of `run` with the extent that was packed from it. Returns `false`, and does nothing, if one
    /// of them has changed or gone since.
    pub fn adopt(&mut self, run: &Run, extent: Extent) -> bool {
        let unchanged = self.entries_at(&run.place).is_some_and(|entries| entries.has_pieces(&run.pieces));
        if unchanged {
            self.rearrange(&run.place, |entries| entries.replace_pieces(&run.pieces, extent));
        }
        unchanged
    }

    /// Moves all sealed blocks to `store` at once, in payloads of about `bytes_max`. For a state that nobody else uses.
    ///
    /// # Errors
    /// Those of `store`. The state remains complete.
    pub fn offload<E>(&mut self, bytes_max: u64, store: Store<'_, E>) -> Result<(), E> {
        let places: Vec<_> = self.streams(|stats| stats.sealed_bytes > 0).map(|(place, _)| place()).collect();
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
        for (place, entries) in self.streams(within) {
            let stretch = |(keys, bytes)| Stretch { place: place(), keys: Some(keys), bytes };
            all.extend(find(entries).into_iter().map(stretch));
        }
        all
    }

    pub(crate) fn sections(&self) -> impl Iterator<Item = &Databases> {
        core::iter::once(&self.keyspace).chain(self.transfers.slices().map(|slice| &slice.0))
    }

    /// The streams of the slots whose totals `within` accepts.
    pub(super) fn streams(
        &self,
        within: fn(&Stats) -> bool,
    ) -> impl Iterator<Item = (impl Fn() -> Place, &EntryStore)> {
        let keyspaces = self
            .sections()
            .enumerate()
            .flat_map(|(section, all)| all.in_use().map(move |one| (section, one)));
        keyspaces.flat_map(move |(section, (database, keys))| {
            keys.items_of_slots(within).filter_map(move |item| {
                let place = move || Place { section, database, key: Key::copy_from_slice(item.key()) };
                Some((place, &item.stream()?.entries))
            })
        })
    }

    fn entries_at(&self, place: &Place) -> Option<&EntryStore> {
        let keys = self.sections().nth(place.section)?.database(place.database)?;
        Some(&keys.get(&place.key)?.stream()?.entries)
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
        section.change(place.database, |keys| keys.rearrange_stream(&place.key, change))
    }
}
