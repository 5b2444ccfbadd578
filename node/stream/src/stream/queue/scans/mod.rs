//! Two scans for the entries that no group needs, which keep their results so that no command repeats the work.
//!
//! They exist from format level 9. Snapshots store them. Fragments do not, so a copy of the stream scans again. Below
//! the groups' cursors, each change in what a group needs must be reported:
//!
//! | change | report |
//! |---|---|
//! | entries are finished or removed | [`Stream::update_scans`] |
//! | a group takes single entries back | [`Stream::recount_skipped`] |
//! | any other | [`Stream::rescan_from`] |

mod acked_trim;
mod skipped_count;

use crate::command::{RepackMark, Rules};
use crate::stream::Stream;
use acked_trim::TrimScan;
use alloc::sync::Arc;
use skipped_count::SkippedCount;
use weir_types::EntryId;

/// The scans of one stream. Each exists only once it saves enough work.
#[derive(Clone, Default)]
pub(crate) struct Scans {
    trim: Option<TrimScan>,
    skipped: Option<SkippedCount>,
    /// Set before the leader's scan for sparse blocks.
    pub(crate) repack: Option<RepackMark>,
}

/// The form of [`Scans`] in a snapshot.
pub(crate) type ScansRecord = (Option<acked_trim::Record>, Option<skipped_count::Record>, Option<RepackMark>);

impl Scans {
    pub(crate) fn is_empty(&self) -> bool {
        self.trim.is_none() && self.skipped.is_none() && self.repack.is_none()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.trim.as_ref().map_or(0, TrimScan::memory_bytes)
            + self.skipped.as_ref().map_or(0, SkippedCount::memory_bytes)
    }

    pub(crate) fn record(&self) -> ScansRecord {
        (
            self.trim.as_ref().map(TrimScan::record),
            self.skipped.as_ref().map(SkippedCount::record),
            self.repack,
        )
    }

    pub(crate) fn restore((trim, skipped, repack): ScansRecord) -> Scans {
        Scans { trim: trim.map(TrimScan::restore), skipped: skipped.map(SkippedCount::restore), repack }
    }
}

impl Stream {
    pub(crate) fn scans(&self) -> Option<&Scans> {
        self.delivery.as_ref().map(|delivery| &delivery.scans).filter(|scans| !scans.is_empty())
    }

    fn scans_mut(&mut self) -> Option<&mut Scans> {
        let delivery = self.delivery.as_mut().filter(|delivery| !delivery.scans.is_empty())?;
        Some(&mut Arc::make_mut(delivery).scans)
    }

    pub(crate) fn repack_mark(&self) -> Option<RepackMark> {
        self.scans()?.repack
    }

    /// Call it whenever an ID may come to stand for another entry.
    pub(crate) fn drop_scans(&mut self) {
        if let Some(scans) = self.scans_mut() {
            *scans = Scans::default();
        }
    }

    /// Discards the results for the entries from `first` on.
    pub(crate) fn rescan_from(&mut self, first: EntryId) {
        if let Some(scans) = self.scans_mut() {
            scans.trim.iter_mut().for_each(|scan| scan.rewind(first));
            scans.skipped.iter_mut().for_each(|count| count.rewind(first));
        }
    }

    /// Follows a command that has finished `acked`, deleted `deleted`, or trimmed the stream.
    pub(crate) fn update_scans(&mut self, rules: Rules, acked: &[EntryId], deleted: &[EntryId]) {
        self.note_trimmable(acked);
        self.recount_skipped(deleted);
        self.continue_skipped_count(rules);
    }
}

fn before(id: EntryId) -> EntryId {
    id.prev().unwrap_or(EntryId::MIN)
}
