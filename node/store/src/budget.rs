//! The node's disk budget: arithmetic and decisions, without I/O.
//!
//! The log shrinks only after a snapshot, and a snapshot needs free space. The budget therefore keeps *headroom* for
//! rewriting every group's snapshot, one at a time. Free space beyond that is *slack*, which the log may use.
//!
//! When the log has used half of its space, a *compaction round* starts: groups with a significant share of the log
//! take a snapshot and purge, then the writer copies the remaining entries out of the old segments. A round is
//! *urgent* when writes are waiting for it.
//!
//! The disk is *full* when compaction would leave less slack than the *reserve*. Only writes that lead to freeing space
//! may then add data.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::planted;
use crate::position::GroupId;
use crate::reserve::DiskReserve;

const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// By this age a reserved entry has been written and measured, or was never appended.
const RESERVATION_AGE_MAX: Duration = Duration::from_secs(5);
/// Stands in for the free space of a volume that cannot be measured, and keeps sums from overflowing.
pub(crate) const FREE_BYTES_MAX: u64 = 1 << 56;

/// The size of new segments: about a 64th of `capacity`. Rounding keeps it stable, so that files can be recycled.
pub(crate) fn segment_bytes(configured: u64, capacity: u64) -> u64 {
    if planted::ignores_free_space() {
        return configured;
    }
    configured.min((capacity / 96).next_power_of_two().max(SEGMENT_BYTES_MIN))
}

/// A request that a group take a snapshot and purge its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pressure {
    /// The log has used half of its space.
    Moderate,
    /// Writes are waiting. Entries kept for lagging followers must go too.
    Urgent,
}

/// The WAL's files, as last reported by the writer. Sizes are in bytes.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Files {
    /// The size of a new segment.
    pub(crate) segment: u64,
    /// All segments except the tail.
    pub(crate) sealed: u64,
    pub(crate) tail: u64,
    pub(crate) tail_room: u64,
    pub(crate) tail_number: u64,
    pub(crate) spares: u64,
    pub(crate) queued: u64,
    /// The file system refused to allocate a spare.
    pub(crate) no_space: bool,
    /// Segments are being evacuated or deleted.
    pub(crate) reclaiming: bool,
}

/// Space promised to an entry that is not applied yet.
pub(crate) struct Reservation {
    pub(crate) index: u64,
    pub(crate) bytes: u64,
    pub(crate) since: Duration,
}

/// One group's use of the volume. Sizes are in bytes.
#[derive(Default)]
pub(crate) struct Account {
    /// The estimated size of the next snapshot.
    pub(crate) state: u64,
    /// The size of the snapshot on disk.
    pub(crate) snapshot: u64,
    /// Written so far to the snapshot being built.
    pub(crate) building: Option<u64>,
    /// Written so far to the snapshot being received.
    pub(crate) receiving: u64,
    /// The size of the block files.
    pub(crate) blocks: u64,
    /// The part of `blocks` that the next snapshot would free.
    pub(crate) obsolete_blocks: u64,
    /// A new snapshot is replacing the old one, whose space may not be free yet.
    pub(crate) publishing: bool,
    pub(crate) reservations: VecDeque<Reservation>,
    pub(crate) pressure: Option<Pressure>,
    pub(crate) wake: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct Round {
    pressure: Pressure,
    /// Segments below this number are evacuated.
    tail_number: u64,
    /// The snapshots are done.
    evacuating: bool,
    /// The slack at the start.
    slack: i64,
}

#[derive(Default)]
pub(crate) struct Budget {
    pub(crate) accounts: BTreeMap<GroupId, Account>,
    pub(crate) files: Files,
    pub(crate) free: u64,
    /// `free` needs to be measured again.
    pub(crate) stale: bool,
    /// Counts changes to snapshot files, to detect one that overlaps a measurement.
    pub(crate) changes: u64,
    /// Writes waiting for slack.
    pub(crate) waiters: usize,
    /// Live data leaves no room for more.
    pub(crate) full: bool,
    /// Log bytes applied since the last round started.
    pub(crate) applied: u64,
    /// [`Self::potential`] when it could last be measured exactly.
    settled_potential: i64,
    round: Option<Round>,
    /// The slack after an urgent round that gained nothing.
    exhausted_at: Option<i64>,
}

impl Budget {
    /// Whether any group takes part. Otherwise the log's user purges on its own schedule.
    pub(crate) fn is_active(&self) -> bool {
        if planted::ignores_free_space() {
            return false;
        }
        !self.accounts.is_empty()
    }

    pub(crate) fn register(&mut self, id: GroupId) -> Arc<Notify> {
        // Earlier rounds could not compact this group's log.
        (self.exhausted_at, self.round, self.full) = (None, None, false);
        self.stale = true;
        self.accounts.entry(id).or_default().wake.clone()
    }

    fn sum(&self, of: impl Fn(&Account) -> u64) -> u64 {
        self.accounts.values().map(of).sum()
    }

    fn max(&self, of: impl Fn(&Account) -> u64) -> u64 {
        self.accounts.values().map(of).max().unwrap_or(0)
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.sum(|a| a.snapshot + a.building.unwrap_or(0) + a.receiving)
    }

    pub(crate) fn block_bytes(&self) -> u64 {
        self.sum(|a| a.blocks)
    }

    pub(crate) fn reserved(&self) -> u64 {
        self.sum(|a| a.reservations.iter().map(|r| r.bytes).sum())
    }

    /// The size of the volume minus other programs' files.
    pub(crate) fn capacity(&self) -> u64 {
        self.free
            + self.files.sealed
            + self.files.tail
            + self.files.spares
            + self.snapshot_bytes()
            + self.block_bytes()
    }

    /// Free space minus two spares and a margin of two segments, since the log allocates whole segments.
    fn usable(&self) -> i64 {
        let Files { segment, spares, .. } = self.files;
        (self.free + spares.min(3 * segment)) as i64 - 4 * segment as i64
    }

    /// Free space that the log may take without blocking a snapshot.
    pub(crate) fn slack(&self) -> i64 {
        let growth = self.sum(|a| a.state.saturating_sub(a.snapshot));
        let overlap = |a: &Account| a.state.min(a.snapshot);
        let overlap = self.max(overlap).max(self.sum(|a| a.building.map_or(0, |_| overlap(a))));
        let written = self.sum(|a| a.building.unwrap_or(0).min(a.state));
        self.usable() - (growth + overlap).saturating_sub(written) as i64
    }

    /// The slack there would be after compacting everything.
    pub(crate) fn potential(&self) -> i64 {
        let needed = self.sum(|a| a.state) + self.max(|a| a.state);
        let freed = self.files.sealed + self.snapshot_bytes() + self.sum(|a| a.obsolete_blocks);
        self.usable() + freed as i64 - needed as i64
    }

    /// The space for the log, used or not.
    pub(crate) fn log_space(&self) -> u64 {
        self.files.sealed.saturating_add_signed(self.slack())
    }

    /// Whether an entry leaves the headroom intact. It counts twice: in the log, and in the next snapshot.
    pub(crate) fn affords(&self, bytes: u64) -> bool {
        self.slack() >= (2 * (bytes + self.reserved()) + self.files.queued) as i64
    }

    /// Whether an entry can be written at all, leaving room for votes and the next start.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        let Files { segment, tail_room, spares, queued, no_space, .. } = self.files;
        let needed = bytes + self.reserved() + queued + segment + segment / 2;
        let allocated = needed <= tail_room + spares && bytes <= tail_room.max(segment / 2);
        allocated || (!no_space && needed <= self.unclaimed())
    }

    /// The free space that the snapshots being built will leave. One of them may have borrowed all of it from the spares.
    pub(crate) fn unclaimed(&self) -> u64 {
        let unwritten =
            |a: &Account| a.building.filter(|_| !a.publishing).map(|done| a.state.saturating_sub(done));
        self.free.saturating_sub(self.sum(|a| unwritten(a).unwrap_or(0)))
    }

    /// Whether waiting for compaction is pointless until something changes.
    pub(crate) fn is_exhausted(&self) -> bool {
        let segment = self.files.segment;
        self.exhausted_at.is_some_and(|slack| self.applied < segment && self.slack() < slack + segment as i64)
    }

    /// Whether the measurements include every deletion that has begun.
    pub(crate) fn is_settled(&self) -> bool {
        !self.stale && !self.accounts.values().any(|a| a.publishing)
    }

    pub(crate) fn is_compacting(&self) -> bool {
        self.round.is_some()
    }

    /// The segment below which the writer should copy live entries to the tail.
    pub(crate) fn evacuate_below(&self) -> Option<u64> {
        self.round.filter(|round| round.evacuating).map(|round| round.tail_number)
    }

    pub(crate) fn expire_reservations(&mut self, now: Duration) {
        for account in self.accounts.values_mut() {
            account.reservations.retain(|r| now < r.since + RESERVATION_AGE_MAX);
        }
    }

    fn reserve_bytes(&self, reserve_max: u64) -> u64 {
        reserve_max.min(self.capacity() / 10)
    }

    /// Whether [`Self::potential`] is exact. Otherwise it may be too low.
    fn knows_potential(&self) -> bool {
        // Until the purge ends a transfer, its replaced snapshot takes space that no account shows.
        self.is_settled() && !self.accounts.values().any(|a| a.pressure == Some(Pressure::Urgent))
    }

    pub(crate) fn reserve(&self, reserve_max: u64) -> DiskReserve {
        let potential = self.potential();
        let potential =
            if self.knows_potential() { potential } else { potential.max(self.settled_potential) };
        let left_bytes = (potential.max(0) as u64).saturating_sub(2 * self.reserved());
        DiskReserve { bytes: self.reserve_bytes(reserve_max), left_bytes }
    }

    /// Updates [`Self::full`], with hysteresis.
    pub(crate) fn update_full(&mut self, reserve_max: u64) {
        let (reserve, knows_potential) = (self.reserve_bytes(reserve_max) as i64, self.knows_potential());
        if knows_potential {
            self.settled_potential = self.potential();
        }
        if self.full {
            self.full = self.potential() < reserve + reserve / 4 || self.slack() < 0;
        } else if knows_potential {
            self.full = self.potential() < reserve || (self.is_exhausted() && self.slack() < 0);
        }
    }

    /// Starts, advances or ends a round. Returns whether the writer should take another step at once.
    pub(crate) fn advance(&mut self, log_bytes: impl Fn(GroupId) -> u64) -> bool {
        let Some(round) = self.round else { return self.start_round(log_bytes) };
        if !round.evacuating {
            let evacuating = self.accounts.values().all(|a| a.pressure.is_none());
            self.round = Some(Round { evacuating, ..round });
            return evacuating;
        }
        if self.files.reclaiming || !self.is_settled() {
            return false;
        }
        let slack = self.slack();
        let in_vain = round.pressure == Pressure::Urgent && slack < round.slack + self.files.segment as i64;
        // Copying may only be waiting for the space of a snapshot outside the round.
        if in_vain && self.accounts.values().any(|a| a.building.is_some()) {
            return false;
        }
        self.exhausted_at = in_vain.then_some(slack);
        self.round = None;
        // Waiting writes get their turn before the next round.
        false
    }

    fn start_round(&mut self, log_bytes: impl Fn(GroupId) -> u64) -> bool {
        let slack = self.slack();
        let pressure = if self.waiters > 0 || slack < 0 { Pressure::Urgent } else { Pressure::Moderate };
        let due = match pressure {
            Pressure::Urgent => !self.is_exhausted(),
            Pressure::Moderate => {
                self.files.sealed as i64 > slack
                    && self.applied >= self.files.segment.max(self.log_space() / 4)
            }
        };
        if !due || !self.is_settled() {
            return false;
        }
        let total: u64 = self.accounts.keys().map(|id| log_bytes(*id)).sum();
        // Groups below this hold a quarter of the log at most; copying that is cheaper than their snapshots.
        let significant = total / (4 * self.accounts.len() as u64);
        for (id, account) in &mut self.accounts {
            let stored = account.snapshot + account.obsolete_blocks;
            if log_bytes(*id) > significant || stored > account.state + self.files.segment {
                account.pressure = Some(pressure);
                account.wake.notify_one();
            }
        }
        tracing::debug!(?pressure, slack, free = self.free, log = total, "compacting the WAL");
        self.round = Some(Round { pressure, tail_number: self.files.tail_number, evacuating: false, slack });
        (self.applied, self.exhausted_at) = (0, None);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume of 1,000 with segments of 10, and groups as (state, snapshot).
    fn budget(sealed: u64, groups: &[(u64, u64)]) -> Budget {
        let files = Files { segment: 10, tail: 10, spares: 20, sealed, tail_number: 9, ..Files::default() };
        let mut budget = Budget { files, applied: sealed, ..Budget::default() };
        for (&(state, snapshot), id) in groups.iter().zip(0..) {
            budget.accounts.insert(GroupId(id), Account { state, snapshot, ..Account::default() });
        }
        budget.free = 1000 - budget.capacity();
        budget
    }

    #[test]
    fn segments_scale_with_the_volume() {
        let sizes = [1 << 20, 250 << 20, 1 << 30, 1 << 40].map(|volume| segment_bytes(64 << 20, volume));
        assert_eq!(sizes, [64 << 10, 4 << 20, 16 << 20, 64 << 20]);
    }

    #[test]
    fn a_long_log_delays_writes_and_only_live_data_fills_the_disk() {
        let mut long_log = budget(550, &[(200, 200)]);
        long_log.update_full(u64::MAX);
        assert!(!long_log.affords(1) && !long_log.full);
        let mut much_data = budget(0, &[(430, 430)]);
        much_data.update_full(u64::MAX);
        assert!(much_data.full && much_data.affords(1), "deletes still have room");
    }

    #[test]
    fn a_snapshot_that_is_being_replaced_does_not_use_up_the_reserve() {
        let mut budget = budget(0, &[(440, 440)]);
        budget.update_full(u64::MAX);
        assert_eq!(budget.reserve(u64::MAX), DiskReserve { bytes: 100, left_bytes: 70 });
        budget.free -= 440;
        budget.accounts.values_mut().for_each(|account| account.publishing = true);
        budget.update_full(u64::MAX);
        assert_eq!(budget.reserve(u64::MAX).left_bytes, 70);
    }

    #[test]
    fn a_round_snapshots_busy_groups_and_then_copies_idle_ones() {
        let mut budget = budget(500, &[(100, 100), (10, 10)]);
        let log_bytes = |id: GroupId| [1, 499][id.0 as usize];
        assert!(budget.advance(log_bytes));
        assert_eq!(budget.evacuate_below(), None);
        let asked: Vec<_> = budget.accounts.values_mut().map(|a| a.pressure.take()).collect();
        assert_eq!(asked, [None, Some(Pressure::Moderate)]);
        assert!(budget.advance(log_bytes));
        assert_eq!(budget.evacuate_below(), Some(9));
    }

    #[test]
    fn an_entry_does_not_count_on_the_space_that_a_snapshot_has_borrowed() {
        let mut budget = budget(0, &[(30, 30)]);
        (budget.free, budget.files.spares) = (30, 10);
        assert!(budget.fits(5));
        budget.accounts.get_mut(&GroupId(0)).unwrap().building = Some(0);
        assert!(!budget.fits(5));
        budget.accounts.get_mut(&GroupId(0)).unwrap().publishing = true;
        assert!(budget.fits(5), "it is written by now");
    }

    #[test]
    fn a_round_has_not_failed_while_a_snapshot_holds_up_its_copying() {
        let mut budget = budget(900, &[(30, 30)]);
        let (pressure, slack) = (Pressure::Urgent, budget.slack());
        budget.round = Some(Round { pressure, tail_number: 9, evacuating: true, slack });
        budget.applied = 0;
        for (building, has_failed) in [(Some(0), false), (None, true)] {
            budget.accounts.get_mut(&GroupId(0)).unwrap().building = building;
            budget.advance(|_| 0);
            assert_eq!((budget.is_exhausted(), budget.is_compacting()), (has_failed, !has_failed));
        }
    }
}
