//! The logged command that replaces sparse stream blocks with dense ones. Its layout is part of format level 9.

use super::Key;
use super::fragment::EntryBlock;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// A step in repacking a stream. It changes none of its entries. See ADR 0052.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repack {
    pub(crate) key: Key,
    /// `None` gives the stream a new [`RepackMark`] instead.
    pub(crate) run: Option<RepackedRun>,
}

/// The replacement for the sealed blocks that start in `first..=last`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RepackedRun {
    /// The stream's mark when the leader read the blocks.
    pub(crate) mark: RepackMark,
    pub(crate) first: EntryId,
    pub(crate) last: EntryId,
    /// The entries that were live then.
    pub(crate) dense: Vec<EntryBlock>,
}

/// In streams with the same mark, entries with the same ID up to `last_id` are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RepackMark {
    pub(crate) last_id: EntryId,
    /// The shard's key version when the mark was set, which makes it unique.
    pub(crate) version: u64,
}

impl Repack {
    pub(crate) fn weight(&self) -> usize {
        let blocks = self.run.iter().flat_map(|run| &run.dense);
        size_of::<RepackedRun>() + blocks.map(|block| size_of_val(block) + block.bytes.len()).sum::<usize>()
    }
}
