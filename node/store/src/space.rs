//! A group's access to the disk budget (`budget.rs`): admission of entries and snapshots.
//!
//! Entries must be admitted before they reach consensus. Consensus also drives snapshots and purging, so it must
//! never be the one that waits for space.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use weir_env::time::{Instant, timeout};

use crate::budget::{Account, Budget, Pressure, Reservation};
use crate::error::Error;
use crate::position::GroupId;
use crate::queue::Shared;
use crate::read::off_thread;

/// A waiter checks the budget at least this often.
const RECHECK: Duration = Duration::from_millis(20);
/// The longest that an entry waits for compaction.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Allows for a snapshot's header and the file system's block size.
const SNAPSHOT_OVERHEAD_BYTES: u64 = 16 << 10;

/// How the node uses its volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// Free bytes on the volume.
    pub free_bytes: u64,
    /// The size of the volume minus other programs' files.
    pub capacity_bytes: u64,
    /// Bytes of snapshots, including unfinished ones.
    pub snapshot_bytes: u64,
    /// Bytes of block files.
    pub block_bytes: u64,
    /// Whether the log is being compacted for lack of space.
    pub compacting: bool,
}

/// The space that an entry needs. A later variant is refused earlier.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceNeed {
    /// It adds no data, and may use the headroom for snapshots.
    Log,
    /// It adds data, and may use the [`DiskReserve`](crate::DiskReserve).
    Reserve,
    /// It adds data, and is refused on a full disk.
    Data,
}

impl SpaceNeed {
    /// The need of an entry that has no right to the reserve.
    pub fn ordinary(grows: bool) -> SpaceNeed {
        if grows { SpaceNeed::Data } else { SpaceNeed::Log }
    }
}

/// A group's account in the disk budget. Its owner must serve [`GroupSpace::pressure`] until [`GroupSpace::close`].
pub struct GroupSpace {
    shared: Arc<Shared>,
    id: GroupId,
    wake: Arc<Notify>,
}

impl GroupSpace {
    pub(crate) fn register(shared: Arc<Shared>, id: GroupId) -> Self {
        let mut budget = shared.budget.lock();
        // Compaction would wait forever for a removed group.
        let removed = shared.group(id).state.lock().removed;
        let wake = if removed { Arc::default() } else { budget.register(id) };
        drop(budget);
        shared.wake.wake();
        Self { shared, id, wake }
    }

    /// Leaves the budget, so that compaction no longer waits for this group.
    pub fn close(&self) {
        self.shared.budget.lock().accounts.remove(&self.id);
    }

    fn account<R>(&self, change: impl FnOnce(&mut Account) -> R) -> Option<R> {
        self.shared.budget.lock().accounts.get_mut(&self.id).map(change)
    }

    /// Records a change to the group's files and has the writer measure the volume.
    fn files_changed(&self, change: impl FnOnce(&mut Account)) {
        let mut budget = self.shared.budget.lock();
        budget.accounts.get_mut(&self.id).map(change);
        budget.stale = true;
        budget.changes += 1;
        drop(budget);
        self.shared.wake.wake();
    }

    /// Records that `log_bytes` of entries up to `index` were applied, and the estimated size of a snapshot now.
    pub fn applied(&self, index: u64, log_bytes: u64, state_bytes: u64) {
        let mut budget = self.shared.budget.lock();
        budget.applied += log_bytes;
        if let Some(account) = budget.accounts.get_mut(&self.id) {
            account.state = state_bytes;
            account.reservations.retain(|reservation| reservation.index > index);
        }
        if budget.full {
            // The write that follows a delete should find the space.
            self.shared.publish_space_low(&mut budget);
        }
    }

    /// Records that `bytes` more were written to the snapshot being built.
    pub fn snapshot_wrote(&self, bytes: u64) {
        let mut budget = self.shared.budget.lock();
        budget.free = budget.free.saturating_sub(bytes);
        budget.changes += 1;
        if let Some(written) = budget.accounts.get_mut(&self.id).and_then(|a| a.building.as_mut()) {
            *written += bytes;
        }
    }

    /// Records that the finished file of `bytes` is about to replace the previous snapshot.
    pub fn snapshot_publishing(&self, bytes: u64) {
        self.account(|account| {
            account.snapshot = bytes;
            account.building = account.building.map(|_| 0);
            account.publishing = account.building.is_some();
        });
    }

    /// Records the size of a snapshot that was loaded or received.
    pub fn snapshot_installed(&self, bytes: u64) {
        self.files_changed(|account| (account.snapshot, account.receiving) = (bytes, 0));
    }

    /// Records the size of a partly received snapshot.
    pub fn snapshot_receiving(&self, bytes: u64) {
        self.files_changed(|account| account.receiving = bytes);
    }

    /// Records the size of the block files, the part that the next snapshot would free, and the estimated size of that
    /// snapshot. These change without any entry being applied.
    pub fn block_files(&self, bytes: u64, obsolete_bytes: u64, state_bytes: u64) {
        let stored = self.account(|account| {
            account.state = state_bytes;
            (account.blocks, account.obsolete_blocks)
        });
        if stored.is_some_and(|stored| stored != (bytes, obsolete_bytes)) {
            self.files_changed(|account| (account.blocks, account.obsolete_blocks) = (bytes, obsolete_bytes));
        }
    }

    /// The pending request to compact this group's log.
    pub fn pressure(&self) -> Option<Pressure> {
        self.account(|account| account.pressure).flatten()
    }

    /// Returns when [`Self::pressure`] may have been set.
    pub async fn pressure_changed(&self) {
        self.wake.notified().await;
    }

    /// Ends the request, whether or not it freed anything. The purge must be written by now.
    pub fn compacted(&self) {
        self.files_changed(|account| account.pressure = None);
    }

    /// Bytes of log that this group may keep behind its snapshot without hindering compaction.
    pub fn retention_bytes(&self) -> u64 {
        let budget = self.shared.budget.lock();
        if budget.is_active() { budget.log_space() / (8 * budget.accounts.len() as u64) } else { u64::MAX }
    }

    /// The number of groups in the WAL, and the size of all their logs but this one's.
    pub fn other_logs(&self) -> (usize, u64) {
        let groups = self.shared.groups();
        let others = groups.iter().filter(|group| group.id != self.id);
        (groups.len(), others.map(|group| group.state.lock().live_bytes).sum())
    }

    /// The size of a new WAL segment.
    pub fn segment_bytes(&self) -> u64 {
        self.shared.spares.segment_bytes()
    }

    /// Reserves space until `index` is applied, if that needs no waiting.
    pub fn try_admit(&self, index: u64, bytes: u64) -> bool {
        let mut budget = self.shared.budget.lock();
        if !budget.is_active() {
            return true;
        }
        let open = !budget.full && !budget.files.no_space && budget.waiters == 0;
        // An entry that needs a file of its own waits for a fresh measurement.
        let admitted = open && bytes <= budget.files.segment && budget.affords(bytes);
        if admitted {
            self.reserve(&mut budget, index, bytes);
        }
        admitted
    }

    /// Reserves space until `index` is applied, waiting while compaction can provide it. Unless the entry `grows`
    /// the state, it may then use the headroom for snapshots. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Full`]: compaction cannot make enough room.
    pub async fn admit(&self, index: u64, bytes: u64, grows: bool) -> Result<(), Error> {
        self.admit_for(index, bytes, SpaceNeed::ordinary(grows)).await
    }

    /// As [`Self::admit`], for any need.
    #[doc(hidden)]
    pub async fn admit_for(&self, index: u64, bytes: u64, need: SpaceNeed) -> Result<(), Error> {
        if self.try_admit(index, bytes) {
            return Ok(());
        }
        let deadline = Instant::now() + WAIT_MAX;
        // First come, first served: small entries must not starve a large one.
        let _turn = self.shared.admission.lock().await;
        self.files_changed(|_| {});
        let mut waiter = None;
        loop {
            let changed = self.shared.budget_changed.notified();
            self.shared.queue.lock().check_open()?;
            {
                let mut budget = self.shared.budget.lock();
                match decide(&budget, bytes, need, Instant::now() >= deadline) {
                    Verdict::Admit => {
                        self.reserve(&mut budget, index, bytes);
                        return Ok(());
                    }
                    Verdict::Refuse => return Err(self.full()),
                    Verdict::Compact if waiter.is_none() => {
                        budget.waiters += 1;
                        waiter = Some(Waiter(&self.shared));
                        self.shared.wake.wake();
                    }
                    Verdict::Compact | Verdict::Wait => {}
                }
            }
            let _ = timeout!(RECHECK, changed).await;
        }
    }

    /// Waits while compaction can make room for `bytes` more of a received snapshot.
    pub async fn make_room(&self, bytes: u64) {
        // The write itself reports a full disk, and is measured right afterwards.
        let _ = self.admit(0, bytes, false).await;
        self.account(|account| account.reservations.retain(|reservation| reservation.index > 0));
    }

    fn reserve(&self, budget: &mut Budget, index: u64, bytes: u64) {
        if let Some(account) = budget.accounts.get_mut(&self.id) {
            account.reservations.push_back(Reservation { index, bytes, since: self.shared.env.clock.mono() });
        }
    }

    fn full(&self) -> Error {
        Error::Full { dir: self.shared.dir.clone() }
    }

    /// Waits until there is room to build a snapshot. Groups build concurrently only if all of their snapshots fit.
    ///
    /// # Errors
    /// [`Error::Full`]: the snapshot would not fit.
    pub async fn begin_snapshot(&self) -> Result<SnapshotPermit<'_>, Error> {
        let missing = loop {
            let changed = self.shared.budget_changed.notified();
            self.shared.queue.lock().check_open()?;
            if let Some(missing) = self.try_begin_snapshot() {
                break missing;
            }
            let _ = timeout!(RECHECK, changed).await;
        };
        let mut permit = SnapshotPermit { space: self, loan: None };
        if missing > 0 {
            // The job owns the pause and the loan, because it also runs if this call is cancelled.
            let paused = self.shared.pause_appends().await;
            let loan = Loan::begin(&self.shared);
            let lend = move || {
                let _paused = paused;
                let Shared { env, dir, spares, .. } = &*loan.0;
                spares.lend(&*env.disk, dir, missing).map(|is_lent| is_lent.then_some(loan))
            };
            permit.loan =
                Some(off_thread(&self.shared.env, "wal-lend", lend).await??.ok_or_else(|| self.full())?);
        }
        Ok(permit)
    }

    /// Claims this group's turn and returns how many bytes of free space are missing.
    fn try_begin_snapshot(&self) -> Option<u64> {
        let mut budget = self.shared.budget.lock();
        let alone = !budget.stale && budget.accounts.values().all(|a| a.building.is_none());
        let (active, slack, free) = (budget.is_active(), budget.slack(), budget.free);
        let Some(account) = budget.accounts.get_mut(&self.id).filter(|_| active) else { return Some(0) };
        (alone || slack > 2 * account.state as i64).then(|| {
            account.building = Some(0);
            (account.state + SNAPSHOT_OVERHEAD_BYTES).saturating_sub(free)
        })
    }
}

enum Verdict {
    Admit,
    Refuse,
    /// Wait for a measurement, or for earlier entries to be applied.
    Wait,
    /// Wait for an urgent round.
    Compact,
}

fn decide(budget: &Budget, bytes: u64, need: SpaceNeed, overdue: bool) -> Verdict {
    let (needed, grows) = (2 * bytes as i64, need != SpaceNeed::Log);
    if budget.stale && !overdue {
        Verdict::Wait
    } else if (need == SpaceNeed::Data && budget.full)
        || (grows && budget.is_settled() && budget.potential() < needed)
    {
        Verdict::Refuse
    } else if budget.affords(bytes) && budget.fits(bytes) {
        Verdict::Admit
    } else if !overdue && !budget.files.no_space && budget.slack() >= needed {
        Verdict::Wait
    } else if !overdue && !budget.files.no_space && !budget.is_exhausted() {
        Verdict::Compact
    } else if !grows && budget.fits(bytes) {
        Verdict::Admit
    } else {
        Verdict::Refuse
    }
}

/// Counts in [`Budget::waiters`] until dropped.
struct Waiter<'a>(&'a Shared);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.budget.lock().waiters -= 1;
    }
}

/// The right to write one snapshot. Drop it after the file is published or removed.
pub struct SnapshotPermit<'a> {
    space: &'a GroupSpace,
    loan: Option<Loan>,
}

impl Drop for SnapshotPermit<'_> {
    fn drop(&mut self) {
        self.loan = None;
        self.space.files_changed(|account| (account.building, account.publishing) = (None, false));
    }
}

/// A snapshot's use of the space of spare segments. No new ones are allocated until it is dropped.
struct Loan(Arc<Shared>);

impl Loan {
    fn begin(shared: &Arc<Shared>) -> Self {
        shared.spares.begin_loan();
        Self(shared.clone())
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.0.spares.end_loan();
    }
}
