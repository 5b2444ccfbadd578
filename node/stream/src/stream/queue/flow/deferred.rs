//! The *deferred* entries of a group: those below its cursor that wait outside the index. See ADR 0051.
//!
//! The group knows their IDs, so it can always tell them from finished entries. Of their lanes it keeps only one
//! [`Bookmark`] each. Invariant: every deferred entry below `unplaced_from` is covered by the bookmark of its lane.

use super::paging::batch;
use crate::command::{Bookmark, DeferredRecord, LaneName};
use crate::containers::{CowMap, IdList, Order, Start};
use bytes::Bytes;
use core::iter::from_fn;
use weir_types::EntryId;

/// An estimate of a bookmark's memory without the name of its key.
const BOOKMARK_BYTES: u64 = 128;

impl Order for LaneName {}

#[derive(Clone, Default)]
pub(super) struct Deferred {
    pub(super) ids: IdList,
    pub(super) bookmarks: CowMap<LaneName, Bookmark>,
    /// After a rewind, or a change of the policy that redefines the lanes, the entries from here on go through admission again.
    pub(super) unplaced_from: Option<EntryId>,
    pub(super) bookmark_bytes: u64,
}

/// The position of the next [`DeferredRecord`] in a snapshot.
#[derive(Clone)]
pub(crate) enum DeferredPosition {
    Start,
    Ids { from: EntryId },
    Bookmarks { after: Option<LaneName> },
}

impl Deferred {
    #[inline]
    pub(super) fn contains(&self, id: EntryId) -> bool {
        self.ids.ceiling(id) == Some(id)
    }

    pub(super) fn set_bookmark(&mut self, lane: &LaneName, bookmark: Option<Bookmark>) {
        let bytes = BOOKMARK_BYTES + lane.key.as_ref().map_or(0, Bytes::len) as u64;
        // A copy, so that the state does not keep the buffer of a command or a snapshot alive.
        let lane = LaneName { key: lane.key.as_deref().map(Bytes::copy_from_slice), ..*lane };
        self.bookmark_bytes += bookmark.map_or(0, |_| bytes);
        self.bookmark_bytes -= self.bookmarks.set(lane, bookmark).map_or(0, |_| bytes);
    }

    /// The entries from `from` on that bookmarks cover.
    pub(super) fn placed_from(&self, from: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        self.ids.iter_from(from).take_while(|id| self.is_placed(*id))
    }

    pub(super) fn is_placed(&self, id: EntryId) -> bool {
        self.unplaced_from.is_none_or(|unplaced| id < unplaced)
    }

    pub(super) fn unplaced(&self) -> impl Iterator<Item = EntryId> + '_ {
        self.unplaced_from.into_iter().flat_map(|from| self.ids.iter_from(from))
    }

    /// Removes the entries in `ids`, which must ascend. A bookmark that this leaves empty ends at its next recall.
    pub(super) fn remove(&mut self, ids: &[EntryId]) {
        self.ids.set_all(ids, false);
        self.unplaced_from = self.unplaced_from.and_then(|from| self.ids.ceiling(from));
        if self.ids.len() == 0 {
            *self = Deferred::default();
        }
    }

    /// Returns the snapshot record at `at` and the position of the next one, or `None` after the last record.
    pub(super) fn record(&self, at: DeferredPosition) -> Option<(DeferredRecord, DeferredPosition)> {
        use DeferredPosition::{Bookmarks, Ids};
        Some(match at {
            DeferredPosition::Start => {
                (DeferredRecord::UnplacedFrom(self.unplaced_from), Ids { from: self.ids.first()? })
            }
            Ids { from } => {
                let chunks = self.ids.chunks();
                let next =
                    chunks.after(&from).map_or(Bookmarks { after: None }, |(from, _)| Ids { from: *from });
                (DeferredRecord::Ids { first: from, steps: chunks.get(&from)?.clone(), present: true }, next)
            }
            Bookmarks { after } => {
                let rest = match &after {
                    Some(after) => self.bookmarks.iter_from(Start::Beyond(after)),
                    None => self.bookmarks.iter(),
                };
                let marks = batch(&mut rest.map(|(lane, mark)| (lane.clone(), Some(*mark))))?;
                let after = marks.last().map(|(lane, _)| lane.clone());
                (DeferredRecord::Bookmarks(marks), Bookmarks { after })
            }
        })
    }

    /// The chunks that were added since `old`, or those that were removed.
    pub(super) fn id_changes<'a>(
        &'a self,
        old: Option<&'a Deferred>,
        present: bool,
    ) -> impl Iterator<Item = DeferredRecord> + Send + 'a {
        let changed = self.ids.chunks().diff(old.map(|old| old.ids.chunks())).filter(|(old, new)| old != new);
        let chunks = changed.filter_map(move |(old, new)| if present { new } else { old });
        chunks.map(move |(first, steps)| DeferredRecord::Ids { first: *first, steps: steps.clone(), present })
    }

    /// All other changes since `old`.
    pub(super) fn lane_changes<'a>(
        &'a self,
        old: Option<&'a Deferred>,
    ) -> impl Iterator<Item = DeferredRecord> + Send + 'a {
        let changed = self.bookmarks.diff(old.map(|old| &old.bookmarks)).filter(|(old, new)| old != new);
        let mut marks = changed.filter_map(|(old, new)| Some((old.or(new)?.0.clone(), new.map(|new| new.1))));
        let has_moved = self.unplaced_from != old.and_then(|old| old.unplaced_from);
        from_fn(move || batch(&mut marks).map(DeferredRecord::Bookmarks))
            .chain(has_moved.then_some(DeferredRecord::UnplacedFrom(self.unplaced_from)))
    }

    /// Applies a record. `None` if it is malformed or out of order.
    pub(super) fn restore(&mut self, record: &DeferredRecord) -> Option<()> {
        match record {
            DeferredRecord::Ids { first, steps, present } => {
                self.ids.restore_chunk(*first, steps, *present)?
            }
            DeferredRecord::Bookmarks(marks) => {
                marks.iter().for_each(|(lane, mark)| self.set_bookmark(lane, *mark))
            }
            DeferredRecord::UnplacedFrom(from) => self.unplaced_from = *from,
        }
        Some(())
    }
}
