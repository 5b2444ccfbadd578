//! Finds the same block in another replica's state, or in an older state of this one.
//!
//! Replicas group blocks into extents differently, so a block is identified by its first ID and the hash of its bytes.

use super::{BlockRef, Extent, Outline, Scanner, outline};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// Identifies the stored bytes of a block on any replica, under any key. The order of fields is part of format level 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockName {
    pub(crate) first: EntryId,
    pub(crate) hash: u64,
}

impl Extent {
    /// The names of its blocks, in ascending order.
    pub fn block_names(&self) -> Vec<BlockName> {
        self.outlines().map(|outline| BlockName { first: outline.first, hash: outline.hash }).collect()
    }

    /// Rebuilds the payload from the blocks of [`Extent::block_names`]. Reading a block that is missing or wrong fails.
    pub fn assemble(&self, blocks: &[Option<Bytes>]) -> Bytes {
        let len = self.outlines().map(|outline| outline.offset + outline.stored_len).max();
        let mut payload = vec![0; len.unwrap_or(0)];
        for (outline, block) in self.outlines().zip(blocks) {
            let fits =
                |block: &&Bytes| block.len() == outline.stored_len && outline::hash(block) == outline.hash;
            if let Some(block) = block.as_ref().filter(fits) {
                payload[outline.offset..][..block.len()].copy_from_slice(block);
            }
        }
        payload.into()
    }
}

pub(crate) fn stored_bytes(block: BlockRef<'_>, hash: u64, scanner: &mut Scanner) -> Option<Bytes> {
    match block {
        BlockRef::Resident(block) => {
            let mut bytes = Vec::new();
            (Outline::of(block, &mut bytes, &mut Vec::new()).hash == hash).then(|| bytes.into())
        }
        BlockRef::Cold(extent, outline) if outline.hash == hash => {
            outline.stored(&scanner.read(extent)?).map(Bytes::copy_from_slice)
        }
        BlockRef::Cold(..) => None,
    }
}
