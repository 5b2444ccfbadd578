//! What a node measures about itself and its links.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_raft::{DiskSpeed, LinkSpeed, NodeId};

/// One node's measurements. Part of the announcement's wire format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The peers to which its calls fail.
    pub cannot_call: BTreeSet<NodeId>,
    /// The peers that have not replied to it lately. Unlike a timeout, that limit grows only with a steady delay.
    pub overdue: BTreeSet<NodeId>,
    /// It has lately been unable to call a majority.
    pub was_cut_off: bool,
    /// Its links whose speed is not normal.
    pub late_links: BTreeMap<NodeId, LinkSpeed>,
    /// Its own work explains late replies.
    pub is_busy: bool,
    /// Its WAL writes.
    pub disk: DiskReport,
    /// Files that it needs for a restart are gone.
    pub has_lost_files: bool,
    /// The peers that have told it the same. A node that restarts cannot learn that from one that is down.
    pub peers_without_files: BTreeSet<NodeId>,
}

/// A [`DiskSpeed`] in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    pub(super) fastest_ms: u64,
    pub(super) slowest_ms: u64,
    pub(super) waiting_ms: u64,
}

impl From<DiskSpeed> for DiskReport {
    fn from(speed: DiskSpeed) -> DiskReport {
        DiskReport {
            fastest_ms: speed.fastest.as_millis() as u64,
            slowest_ms: speed.slowest.as_millis() as u64,
            waiting_ms: speed.waiting.as_millis() as u64,
        }
    }
}

impl Report {
    /// Whether peers should get this report at once, and not with the next regular announcement.
    pub(crate) fn is_news(&self, before: &Report) -> bool {
        self.has_lost_files != before.has_lost_files
            || self.late_links != before.late_links
            || self.is_busy && !before.is_busy
    }
}
