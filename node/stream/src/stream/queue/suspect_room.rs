//! Decides how many suspects one take delivers.

use crate::stream::{Group, PendingRow, Place};
use weir_types::EntryId;

/// Counts the suspects of one take against SUSPECTS and, with TOGETHER, against their own limits.
pub(crate) struct SuspectRoom {
    /// `None` without SUSPECTS.
    left: Option<u64>,
    taken: u64,
    is_joint: bool,
}

impl SuspectRoom {
    pub(crate) fn new(suspects: Option<u64>, together: u32) -> SuspectRoom {
        SuspectRoom { left: suspects, taken: 0, is_joint: together > 1 }
    }

    pub(crate) fn left(&self) -> Option<u64> {
        self.left
    }

    /// How many suspects a take of `count` jobs needs to look at.
    pub(crate) fn examined_max(&self, count: u64) -> Option<u64> {
        self.left.map(|left| if self.is_joint { left.min(count) } else { left })
    }

    /// Returns whether the suspect `id` can be delivered, and counts it if so. Otherwise the take gets no further one.
    /// The first is never refused, so a take that was woken for a suspect finds it.
    pub(crate) fn admit(&mut self, group: &Group, id: EntryId) -> bool {
        let Some(left) = self.left else { return true };
        let limit = if self.is_joint { group.joint_limit(id).into() } else { u64::MAX };
        let room = left.min(limit.saturating_sub(self.taken));
        self.left = Some(room.saturating_sub(1));
        self.taken += u64::from(room > 0);
        room > 0
    }

    /// Like [`SuspectRoom::admit`], for any retry that [`SuspectRoom::examined_max`] lets through.
    pub(crate) fn admit_retry(&mut self, group: &Group, id: EntryId) -> bool {
        let is_suspect =
            || group.pending().get(id).and_then(PendingRow::place).is_some_and(Place::is_suspect);
        !self.is_joint || !is_suspect() || self.admit(group, id)
    }
}
