//! What a primary and its standby record to relate their states to each other. See ADR 0045.
//!
//! The order of fields and variants is part of format level 8.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use weir_types::{Database, SlotRange};

/// A log entry that changes a shard's [`History`].
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HistoryStep {
    /// Opens an [`Epoch`] for the leader of Raft term `term`, unless one is open.
    BeginEpoch { id: u64, term: u64 },
    /// Ends the open epoch at `end`, if it belongs to a Raft term before `term`.
    EndEpoch { term: u64, end: Point },
    /// Records the verification of a feed's slots. A difference ends the feed, so that the next one repairs it.
    Checked { feed: u64, check: Check },
    /// Sets the shard's time, possibly back, after a promotion. It is ignored if the shard has already logged
    /// this start or a later one.
    StartClock(ClockStart),
    /// At the destination of a slot migration: takes the source's history for these slots.
    Inherit { ranges: Vec<SlotRange>, history: History },
}

/// The replicated state that [`HistoryStep`]s and the rounds of a standby maintain.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// On a primary: the epochs that led to its state.
    pub(crate) epochs: Vec<Epoch>,
    /// The key version at the last SWAPDB of each database. It is recorded because a swap changes the
    /// contents under a key's name without giving the key a new version.
    pub(crate) swapped_at: BTreeMap<Database, u64>,
    /// On a standby: where the served keys of these disjoint ranges came from.
    pub(crate) provenance: Vec<(SlotRange, Provenance)>,
    /// On a standby: the last verification of these disjoint ranges.
    pub(crate) checks: Vec<(SlotRange, Check)>,
    pub(crate) clock_start: ClockStart,
}

/// The part of a shard's log that one leader wrote, if that leader has sent any of it to a standby.
///
/// A cluster that is started from an older copy of its data elects a new leader, which ends the epoch where the copy
/// ends. A standby that has a later state of that epoch then knows that the primary has lost writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub(crate) id: u64,
    pub(crate) term: u64,
    /// `None` while it is open.
    pub(crate) end: Option<Point>,
    /// Whether the shard has been a standby since this epoch, in which case its keys have another cluster's
    /// versions.
    pub(crate) is_overwritten: bool,
}

/// A point in a shard's log. Within one epoch, neither field decreases.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The last timestamp.
    pub stamp_ms: u64,
    /// The last key version.
    pub version: u64,
}

/// Identifies a state of a primary's shard.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The random ID of the epoch.
    pub epoch: u64,
    /// The point in that epoch.
    pub point: Point,
}

/// The source of a round, and the primary's time when it was made.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// `None` if the primary is below format level 8.
    pub mark: Option<Mark>,
    /// The primary's cluster time.
    pub primary_ms: u64,
    /// How far the primary's cluster time was behind its wall clocks. It may have caught up by this much
    /// since.
    pub behind_ms: u64,
    /// The standby's wall time before the primary's time was read.
    pub asked_ms: u64,
    /// The standby's cluster time after the primary's time was read.
    pub received_ms: u64,
}

/// The result of comparing contents with the primary.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// When, on the standby's wall clock.
    pub at_ms: u64,
    /// A difference was found, and no round has repaired it yet.
    pub differs: bool,
}

impl Check {
    /// Records that the primary has lost writes of these slots. Release 0.1.3 reads it as an ordinary difference.
    pub const ROLLED_BACK: Check = Check { at_ms: 0, differs: true };

    /// Whether contents were compared. `false` for [`Check::ROLLED_BACK`], also after a round has cleared it.
    pub fn is_verification(&self) -> bool {
        self.at_ms != Check::ROLLED_BACK.at_ms
    }
}

/// Where the time of a promoted cluster starts, so that it continues the time of the old primary.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStart {
    /// Counts the cluster's promotions.
    pub epoch: u64,
    /// The cluster time at the promotion.
    pub time_ms: u64,
    /// The cluster's wall time at that moment. It is lowered if the wall clocks are set back later.
    pub wall_ms: u64,
    /// The [log time](ClockStart::log_time_ms) just before the promotion.
    pub log_ms: u64,
}

impl ClockStart {
    /// Converts a timestamp issued since this start to *log time*, which archives use because it never goes
    /// back within a shard's log.
    ///
    /// If the promotion set cluster time back, log time continues from its value before the promotion, until
    /// cluster time has caught up with it by slewing. Otherwise the two are equal.
    pub fn log_time_ms(&self, stamp_ms: u64) -> u64 {
        let elapsed_ms = stamp_ms.saturating_sub(self.time_ms);
        stamp_ms.max(self.log_ms + elapsed_ms - elapsed_ms / 11)
    }

    /// The inverse of [`ClockStart::log_time_ms`].
    pub fn stamp_at(&self, log_ms: u64) -> u64 {
        let elapsed_ms = log_ms.saturating_sub(self.log_ms);
        log_ms.min(self.time_ms.saturating_add(elapsed_ms).saturating_add(elapsed_ms / 10))
    }

    /// Returns an equivalent start at the later timestamp `stamp_ms`, with the gap to the wall clocks that
    /// remains at that time.
    pub fn advanced_to(&self, stamp_ms: u64) -> ClockStart {
        let elapsed_ms = stamp_ms.saturating_sub(self.time_ms);
        let time_ms = self.time_ms + elapsed_ms;
        let wall_ms = time_ms.max(self.wall_ms + elapsed_ms - elapsed_ms / 11);
        ClockStart { time_ms, wall_ms, log_ms: self.log_time_ms(time_ms), ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_gives_the_same_log_times_when_advanced_and_they_lead_back_to_the_timestamps() {
        let start = ClockStart { epoch: 1, time_ms: 1000, wall_ms: 1100, log_ms: 1100 };
        let advanced = start.advanced_to(1110);
        assert_eq!(advanced, ClockStart { epoch: 1, time_ms: 1110, wall_ms: 1200, log_ms: 1200 });
        for (stamp_ms, log_ms) in [(1110, 1200), (1220, 1300), (2100, 2100), (9000, 9000)] {
            for start in [start, advanced] {
                assert_eq!((start.log_time_ms(stamp_ms), start.stamp_at(log_ms)), (log_ms, stamp_ms));
            }
        }
        assert_eq!(start.advanced_to(9000).wall_ms, 9000);
        assert_eq!(ClockStart::default().stamp_at(9000), 9000);
    }
}
