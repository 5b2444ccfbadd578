//! Views that treat resident and cold blocks alike.

use super::{Extent, Load, Mark, Outline, Scanner};
use crate::containers::{Block, EntryView};
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use weir_types::EntryId;

/// A sealed part of a stream.
#[derive(Clone)]
pub(crate) enum Piece {
    Block(Arc<Block>),
    Extent(Arc<Extent>),
}

/// A [`Piece`], or the open block.
#[derive(Clone, Copy)]
pub(crate) enum PieceRef<'a> {
    Block(&'a Block),
    Extent(&'a Arc<Extent>),
}

/// One block.
#[derive(Clone, Copy)]
pub(crate) enum BlockRef<'a> {
    Resident(&'a Block),
    Cold(&'a Arc<Extent>, Outline<'a>),
}

/// One live entry.
#[derive(Clone, Copy)]
pub(crate) enum Found<'a> {
    Resident(EntryView<'a>),
    /// An entry of a cold block, with the offset of that block in the payload.
    Cold(&'a Arc<Extent>, usize, Mark),
}

impl Piece {
    pub(crate) fn view(&self) -> PieceRef<'_> {
        match self {
            Piece::Block(block) => PieceRef::Block(block),
            Piece::Extent(extent) => PieceRef::Extent(extent),
        }
    }

    pub(crate) fn extent(&self) -> Option<&Arc<Extent>> {
        if let Piece::Extent(extent) = self { Some(extent) } else { None }
    }

    /// Whether both are one allocation. A change to a shared piece copies it.
    pub(crate) fn is_shared_with(&self, other: &Piece) -> bool {
        match (self, other) {
            (Piece::Block(one), Piece::Block(other)) => Arc::ptr_eq(one, other),
            (Piece::Extent(one), Piece::Extent(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl<'a> PieceRef<'a> {
    /// Returns the piece's key in the stream. None of its entries has a lower ID.
    pub(crate) fn first(self) -> EntryId {
        match self {
            PieceRef::Block(block) => block.first,
            PieceRef::Extent(extent) => extent.first,
        }
    }

    /// The ID of the last entry, deleted or not.
    pub(crate) fn last(self) -> EntryId {
        match self {
            PieceRef::Block(block) => block.last,
            PieceRef::Extent(extent) => extent.last,
        }
    }

    pub(crate) fn live(self) -> u64 {
        match self {
            PieceRef::Block(block) => block.live.into(),
            PieceRef::Extent(extent) => extent.live.into(),
        }
    }

    /// The total length of its blocks.
    pub(crate) fn bytes(self) -> u64 {
        match self {
            PieceRef::Block(block) => block.bytes.len() as u64,
            PieceRef::Extent(extent) => extent.bytes(),
        }
    }

    /// See [`Block::live_bytes`].
    pub(crate) fn live_bytes(self) -> u64 {
        match self {
            PieceRef::Block(block) => block.live_bytes(),
            PieceRef::Extent(extent) => extent.live_bytes,
        }
    }

    /// Returns its blocks, starting with the one that may hold `id`.
    pub(crate) fn blocks_from(self, id: EntryId) -> impl Iterator<Item = BlockRef<'a>> + Send {
        let (mut resident, mut cold) = match self {
            PieceRef::Block(block) => (Some(BlockRef::Resident(block)), None),
            PieceRef::Extent(extent) => (None, Some((extent, extent.outlines_from(id)))),
        };
        core::iter::from_fn(move || match &mut cold {
            Some((extent, outlines)) => outlines.next().map(|outline| BlockRef::Cold(extent, outline)),
            None => resident.take(),
        })
    }

    pub(crate) fn blocks(self) -> impl Iterator<Item = BlockRef<'a>> + Send {
        self.blocks_from(EntryId::MIN)
    }

    /// Its live entries with an ID of at least `start`.
    pub(crate) fn entries_from(self, start: EntryId) -> impl Iterator<Item = Found<'a>> {
        self.blocks_from(start).flat_map(BlockRef::entries).filter(move |entry| entry.id() >= start)
    }

    pub(crate) fn entry(self, id: EntryId) -> Option<Found<'a>> {
        match self {
            PieceRef::Block(block) => block.find(id).filter(|entry| !entry.deleted).map(Found::Resident),
            PieceRef::Extent(_) => self.entries_from(id).next().filter(|entry| entry.id() == id),
        }
    }

    pub(crate) fn first_live(self) -> Option<EntryId> {
        match self {
            PieceRef::Block(block) => block.first_live(),
            PieceRef::Extent(_) => self.entries_from(EntryId::MIN).next().map(|entry| entry.id()),
        }
    }

    pub(crate) fn last_live(self) -> Option<EntryId> {
        match self {
            PieceRef::Block(block) => block.last_live(),
            PieceRef::Extent(_) => self.blocks().last()?.entries().last().map(|entry| entry.id()),
        }
    }

    /// The number of live entries with a higher ID than `id`.
    pub(crate) fn count_after(self, id: EntryId) -> u64 {
        match self.first() > id {
            true => self.live(),
            false => self.entries_from(id).filter(|entry| entry.id() > id).count() as u64,
        }
    }
}

impl<'a> BlockRef<'a> {
    pub(crate) fn first(&self) -> EntryId {
        match self {
            BlockRef::Resident(block) => block.first,
            BlockRef::Cold(_, outline) => outline.first,
        }
    }

    pub(crate) fn last(&self) -> EntryId {
        match self {
            BlockRef::Resident(block) => block.last,
            BlockRef::Cold(_, outline) => outline.last(),
        }
    }

    pub(crate) fn live(&self) -> u64 {
        match self {
            BlockRef::Resident(block) => block.live.into(),
            BlockRef::Cold(_, outline) => outline.live().into(),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        match self {
            BlockRef::Resident(block) => block.bytes.len() as u64,
            BlockRef::Cold(_, outline) => outline.len() as u64,
        }
    }

    /// See [`Block::live_bytes`].
    pub(crate) fn live_bytes(&self) -> u64 {
        match self {
            BlockRef::Resident(block) => block.live_bytes(),
            BlockRef::Cold(_, outline) => outline.totals().live_len as u64,
        }
    }

    /// Its live entries.
    pub(crate) fn entries(self) -> impl Iterator<Item = Found<'a>> {
        let (mut resident, mut cold) = match self {
            BlockRef::Resident(block) => (Some(block.iter()), None),
            BlockRef::Cold(extent, outline) => (None, Some((extent, outline.offset, outline.iter()))),
        };
        core::iter::from_fn(move || match &mut cold {
            Some((extent, offset, marks)) => {
                marks.find(|mark| !mark.deleted).map(|mark| Found::Cold(extent, *offset, mark))
            }
            None => resident.as_mut()?.find(|entry| !entry.deleted).map(Found::Resident),
        })
    }

    /// The block with its bytes. `None` if they are unreadable.
    pub(crate) fn load(self, read: Load<'_>) -> Option<Cow<'a, Block>> {
        match self {
            BlockRef::Resident(block) => Some(Cow::Borrowed(block)),
            BlockRef::Cold(extent, outline) => outline.to_block(&read(extent)?).map(Cow::Owned),
        }
    }

    /// Appends a fingerprint of the block's contents, which is the same in memory and on disk. A cold block
    /// is read only if XSETID has cut entries off it.
    pub(crate) fn put_fingerprint(self, scanner: &mut Scanner, out: &mut Vec<u8>) -> Option<()> {
        let mut put = |outline: Outline<'_>| Outline { offset: 0, ..outline }.put(0, out);
        match self {
            BlockRef::Cold(_, outline) if outline.len() == outline.stored_len => put(outline),
            _ => {
                let block = self.load(&mut |extent| scanner.read(extent))?;
                put(Outline::of(&block, &mut Vec::new(), &mut Vec::new()));
            }
        }
        Some(())
    }
}

/// Compares blocks without reading a payload. Different blocks never compare equal, but blocks with the same
/// contents may compare unequal if they were changed separately.
impl PartialEq for BlockRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        let same =
            |a: &Outline<'_>, b: &Outline<'_>| (a.first, a.hash, a.marks) == (b.first, b.hash, b.marks);
        match (self, other) {
            (BlockRef::Resident(one), BlockRef::Resident(other)) => core::ptr::eq(*one, *other),
            (BlockRef::Cold(_, one), BlockRef::Cold(_, other)) => same(one, other),
            (BlockRef::Resident(block), BlockRef::Cold(_, cold))
            | (BlockRef::Cold(_, cold), BlockRef::Resident(block)) => {
                same(&Outline::of(block, &mut Vec::new(), &mut Vec::new()), cold)
            }
        }
    }
}

impl Found<'_> {
    pub(crate) fn id(&self) -> EntryId {
        match self {
            Found::Resident(entry) => entry.id,
            Found::Cold(_, _, mark) => mark.id,
        }
    }

    /// Its number of fields, and the total length of their names and values.
    pub(crate) fn size(&self) -> (usize, usize) {
        match self {
            Found::Resident(entry) => (entry.fields(), entry.strings_len()),
            Found::Cold(_, _, mark) => (mark.fields, mark.strings_len),
        }
    }

    /// Its approximate size in a reply.
    pub(crate) fn reply_bytes(&self) -> usize {
        match self {
            Found::Resident(entry) => entry.reply_bytes(),
            Found::Cold(_, _, mark) => {
                size_of::<EntryId>() + mark.strings_len + 2 * mark.fields * (1 + size_of::<u32>())
            }
        }
    }
}
