//! Replaces pieces of a stream with one new extent. Eviction, compaction and repair all work this way.
//!
//! The caller takes a [`Run`] from the state, packs and stores it elsewhere, and then has the state adopt the
//! result. No key version changes, so the replacement does not abort a WATCH or a script.

use super::{Extent, Load, Outline, Payload, Piece, Scanner, Unreadable};
use crate::command::Key;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};
use weir_types::{Database, EntryId};

/// The sets of blocks that a stream can have.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum StoreKind {
    #[default]
    Entries,
    /// The large values of its job records.
    Details,
}

impl StoreKind {
    pub(crate) const ALL: [StoreKind; 2] = [StoreKind::Entries, StoreKind::Details];
}

/// Identifies a stream's store among the served, frozen and staged keys.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// Which set of keys holds the stream: 0 for the served keys, and higher numbers for the slices of
    /// transfers.
    pub(crate) section: usize,
    pub(crate) database: Database,
    pub(crate) key: Key,
    pub(crate) kind: StoreKind,
}

/// A range of consecutive pieces of one stream that are to be rewritten. It only names the pieces, so it does
/// not keep them in memory.
#[derive(Debug, Clone)]
pub struct Stretch {
    pub(crate) place: Place,
    /// The IDs under which the remaining pieces are stored in the stream. `None` once there are none.
    pub(crate) keys: Option<RangeInclusive<EntryId>>,
    /// The length of their blocks when the stretch was found.
    pub bytes: u64,
}

/// The pieces that become one extent.
pub struct Run {
    pub(crate) place: Place,
    pub(crate) pieces: Vec<Piece>,
    pub(crate) has_indexed_group: bool,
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

    /// Whether the stream has a group that delivers from an index, and therefore reads blocks out of order.
    #[doc(hidden)]
    pub fn has_indexed_group(&self) -> bool {
        self.has_indexed_group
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

pub(crate) fn pack(pieces: &[Piece], load: Load<'_>) -> Result<Packed, Unreadable> {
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
    /// The positions of the blocks in the payload.
    #[doc(hidden)]
    pub fn block_ranges(&self) -> Vec<Range<usize>> {
        let mut rest = &self.index[..];
        core::iter::from_fn(|| Outline::take(self.first.ms, &mut rest))
            .map(|outline| outline.range())
            .collect()
    }

    /// The extent for a run whose bytes are now in `payload`.
    pub fn stored(&self, payload: Arc<dyn Payload>) -> Extent {
        Extent::parse(self.first, &self.index, payload).expect("an index that was just built is well-formed")
    }
}

/// Stores the bytes of a payload.
pub type Store<'a, E> = &'a mut dyn FnMut(Bytes) -> Result<Arc<dyn Payload>, E>;
