//! The commands and stored records of deferred entries. The order of variants and fields is part of format level 9.

use super::Placement;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// Moves entries out of a group's index, or back into it. `depth` is the number of queued entries that a lane keeps.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferralStep {
    /// Defers the ends of the lanes that are much longer than `depth`.
    Evict { depth: u64 },
    /// Refills lanes. `entries` has the placements of consecutive deferred entries from `from` on.
    Recall { from: EntryId, entries: Vec<(EntryId, Placement)>, depth: u64 },
    /// Defers the last queued entries of the whole index, and leaves at least `kept`. They go through admission again.
    Rewind { kept: u64 },
    /// Stores the oldest deliveries within the window of KEYRATE without their keys. Needs format level 10.
    HashUsage,
    /// Moves the cursor over these entries, which go through admission later. They have no keys. Needs format level 10.
    Skip { entries: Vec<(EntryId, Placement)> },
    /// Lets waiting entries go ahead of all others, or else puts them into their lanes. The list must have each earlier
    /// unfinished entry of their ordering keys. Needs format level 10.
    Expedite { entries: Vec<(EntryId, Placement)> },
}

impl DeferralStep {
    pub(crate) fn entries(&self) -> &[(EntryId, Placement)] {
        match self {
            DeferralStep::Evict { .. } | DeferralStep::Rewind { .. } | DeferralStep::HashUsage => &[],
            DeferralStep::Recall { entries, .. }
            | DeferralStep::Skip { entries }
            | DeferralStep::Expedite { entries } => entries,
        }
    }
}

/// Names entries that start in ID order: one lane, or all lanes of an ordering key with PERKEY 1.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LaneName {
    pub key: Option<Bytes>,
    /// `None` stands for all lanes of the key.
    pub priority: Option<u8>,
}

/// Where the deferred entries of one lane are. They all lie in `from..=last`, and after the lane's queued entries.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    pub from: EntryId,
    pub last: EntryId,
    /// Their number, including any that were deleted meanwhile.
    pub count: u64,
}

/// A part of a group's deferred entries, or a change to them. Removed chunks come before added ones.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferredRecord {
    /// Adds or removes a chunk of IDs, which is encoded as in `containers/id_list.rs`.
    Ids { first: EntryId, steps: Bytes, present: bool },
    /// Sets or removes bookmarks.
    Bookmarks(Vec<(LaneName, Option<Bookmark>)>),
    /// Sets the ID from which the deferred entries must be admitted again.
    UnplacedFrom(Option<EntryId>),
}

impl DeferredRecord {
    /// As [`super::FlowRecord::size`].
    pub(super) fn size(&self) -> (usize, usize) {
        match self {
            // Decoding a chunk takes about as long as applying this many rows.
            DeferredRecord::Ids { steps, .. } => (128, steps.len()),
            DeferredRecord::Bookmarks(marks) => {
                (marks.len(), marks.iter().flat_map(|(lane, _)| &lane.key).map(Bytes::len).sum())
            }
            DeferredRecord::UnplacedFrom(_) => (1, 0),
        }
    }
}
