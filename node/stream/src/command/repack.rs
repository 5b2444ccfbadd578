//! The logged command that replaces sparse stream blocks with dense ones. Its layout is part of format level 9.

use super::Key;
use super::fragment::EntryBlock;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// Replaces consecutive sealed blocks of a stream, and changes none of its entries. See ADR 0052.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repack {
    pub(crate) key: Key,
    pub(crate) sparse: Vec<SparseBlock>,
    /// The entries that were live when the leader read `sparse`.
    pub(crate) dense: Vec<EntryBlock>,
}

/// Identifies a block by what deletions do not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SparseBlock {
    pub(crate) first: EntryId,
    pub(crate) bytes: u64,
    pub(crate) hash: u64,
}

impl Repack {
    pub(crate) fn weight(&self) -> usize {
        let entries: usize = self.dense.iter().map(|block| block.bytes.len()).sum();
        size_of_val(&self.sparse[..]) + size_of_val(&self.dense[..]) + entries
    }
}
