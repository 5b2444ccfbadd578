//! Hooks for the bugs that tests plant in this crate; see [`weir_env::planted`].
//!
//! Unless its bug is planted, a hook returns `false` or the value that it was given. Release builds contain no bugs, so
//! the hooks compile to nothing there.

use weir_env::planted::{Bug, planted};

/// `fsync`: the WAL reports a sync of its tail segment without making one.
#[inline]
pub(crate) fn skips_wal_sync() -> bool {
    planted(Bug::NoSync)
}

/// `torn-tail`: a WAL record is accepted although its checksum is wrong.
#[inline]
pub(crate) fn checksum_matches(matches: bool) -> bool {
    matches || planted(Bug::TornTail)
}

/// `unsynced-manifest`: the directory is not synced after a snapshot is renamed into place.
#[inline]
pub(crate) fn skips_snapshot_dir_sync() -> bool {
    planted(Bug::UnsyncedManifest)
}

/// `delete-referenced-file`: a block file is deleted once it has no live records, even if a snapshot refers to it.
#[inline]
pub(crate) fn ignores_snapshot_references() -> bool {
    planted(Bug::DeleteReferencedFile)
}

/// `ignore-free-space`: the disk budget is off, and segments have their configured size on any volume.
#[inline]
pub(crate) fn ignores_free_space() -> bool {
    planted(Bug::IgnoreFreeSpace)
}
