//! The logged command that seals the open blocks of idle streams. Its layout is part of format level 10.

use super::Key;
use super::fragment::EntryBlock;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// Seals the open block of each stream, so that it can be evicted. It changes no entry. See ADR 0058.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    pub(crate) keys: Vec<Key>,
    pub(crate) merges: Vec<Merge>,
}

/// The replacement for the small blocks at the end of a stream, which start in `first..=last`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Merge {
    /// The stream's position in [`Seal::keys`].
    pub(crate) key_at: u32,
    /// The key's version when the leader read the blocks. Any change of an entry raises it.
    pub(crate) version: u64,
    pub(crate) first: EntryId,
    pub(crate) last: EntryId,
    pub(crate) dense: Vec<EntryBlock>,
}

impl Seal {
    pub(crate) fn weight(&self) -> usize {
        self.keys.len() * size_of::<Key>() + self.merges.iter().map(Merge::weight).sum::<usize>()
    }
}

impl Merge {
    pub(crate) fn weight(&self) -> usize {
        size_of::<Merge>()
            + self.dense.iter().map(|block| size_of_val(block) + block.bytes.len()).sum::<usize>()
    }
}
