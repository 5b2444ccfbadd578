//! Decides when a group takes a snapshot and how far it purges its log.
//!
//! A snapshot is due when the log behind it outgrows both the configured threshold and the previous snapshot, which
//! keeps the bytes written linear; when most of the state was deleted; when it would free enough block files; when
//! block files already hold most of the log; when the disk budget asks; and on request.
//! Purging spares a tail for followers that lag a little, and the entries that followers have pinned (`replication/pins.rs`)
//! or that the archive has yet to upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use weir_env::Env;
use weir_env::planted::{Bug, planted};
use weir_env::time::{Instant, sleep, timeout};
use weir_store::{BlockFiles, FileSet, GroupLog, GroupSpace, Pressure};

use crate::GroupStatus;
use crate::protocol::types::Raft;
use crate::replication::pins::LogPins;
use crate::snapshot::codec::off_thread;
use crate::snapshot::offload::Offload;

/// How often pins and deletions are checked.
const TICK: Duration = Duration::from_millis(200);
/// How often the end of a purge or a follower's progress is checked.
const POLL: Duration = Duration::from_millis(5);
/// A purge that takes longer than this is held up by a follower's stream.
const PURGE_PATIENCE: Duration = Duration::from_millis(50);
/// A failed snapshot is retried after this long, or after another threshold's worth of log.
const RETRY: Duration = Duration::from_secs(30);
/// The state must stay small this long before it is worth a snapshot: a queue may fill up again.
const SHRINK_DELAY: Duration = Duration::from_secs(1);
/// Obsolete block files wait this long for a regular snapshot before one is taken for their sake.
const OBSOLETE_DELAY: Duration = Duration::from_secs(5);
/// How long writes that wait for space also wait for a lagging follower.
const FOLLOWER_GRACE: Duration = Duration::from_secs(1);
/// Where the disk has room, followers may pin this much log, or [`PIN_THRESHOLDS`] thresholds if that is more.
const PIN_BYTES: u64 = 1 << 30;
const PIN_THRESHOLDS: u64 = 4;
/// A snapshot before the threshold is reached needs this many times its size in log.
const EARLY_LOG_FACTOR: u64 = 16;

/// The snapshots that a group has built since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotStats {
    /// Snapshots completed.
    pub completed: u64,
    /// Attempts that failed for lack of space.
    pub failed: u64,
    /// Total size of the completed snapshots.
    pub written_bytes: u64,
    /// Whether the last attempt failed.
    pub last_failed: bool,
    /// How long the last completed snapshot took.
    pub last_duration: Option<Duration>,
    /// When the running build started.
    pub building_since: Option<Instant>,
}

/// Sizes that decide when a snapshot is due, in bytes.
#[derive(Default)]
struct Sizes {
    threshold_min: u64,
    /// The last entry handed to the machine.
    index: u64,
    /// Log applied since the start.
    applied: u64,
    /// The part of `applied` that the snapshot covers.
    covered: u64,
    snapshot: u64,
    state: u64,
    /// The part of the state in block files, uncompressed. It is not part of `state`.
    offloaded: u64,
    /// Its value at the snapshot.
    offloaded_covered: u64,
    /// The largest [`Sizes::data`] since the last forced compaction. Other snapshots do not reset it, because they keep a
    /// tail of the log that may still hold the deleted data.
    state_peak: u64,
    /// The snapshot after a deletion has failed, and is still needed.
    shrink_failed: bool,
    /// After a failure: when, or at which value of `applied`, to try again.
    retry: Option<(Instant, u64)>,
}

impl Sizes {
    fn data(&self) -> u64 {
        self.state + self.offloaded
    }

    fn threshold(&self) -> u64 {
        if planted(Bug::IgnoreFreeSpace) { self.threshold_min } else { self.threshold_min.max(self.snapshot) }
    }

    /// Whether the log has mostly been written to block files already. A snapshot is then cheap, and spares a restart
    /// from writing them again.
    fn log_is_offloaded(&self) -> bool {
        let enough = (self.threshold_min / 4).max(self.snapshot.saturating_mul(EARLY_LOG_FACTOR));
        self.applied - self.covered >= enough && self.offloaded > self.offloaded_covered + enough / 2
    }

    fn log_is_long(&self) -> bool {
        (self.applied - self.covered >= self.threshold() || self.log_is_offloaded())
            && self.retry.is_none_or(|(at, applied)| self.applied >= applied || Instant::now() >= at)
    }

    fn has_shrunk(&self, gain_min: u64) -> bool {
        self.state_peak > 2 * self.data() + gain_min || (self.shrink_failed && self.may_retry())
    }

    fn may_retry(&self) -> bool {
        self.retry.is_none_or(|(at, _)| Instant::now() >= at)
    }

    /// Records the start of a forced compaction. Returns whether it follows a deletion.
    fn begin_forced(&mut self, gain_min: u64) -> bool {
        let shrunk = self.shrink_failed || self.has_shrunk(gain_min);
        // If it fails, only further deletions are a reason to try again early.
        self.state_peak = self.data();
        shrunk
    }

    fn failed(&mut self) {
        self.retry = Some((Instant::now() + RETRY, self.applied.saturating_add(self.threshold())));
    }
}

/// State shared by the applier, the snapshot builder and the [`Compactor`].
pub(crate) struct Compaction {
    pub(crate) space: GroupSpace,
    /// Bytes of snapshots decoded so far; shows that an installation makes progress.
    pub(crate) restored_bytes: AtomicU64,
    /// The archive needs the entries after this index.
    pub(crate) retained: Mutex<Option<u64>>,
    pub(crate) offload: Option<Arc<dyn Offload>>,
    /// The block files of the current snapshot.
    pub(crate) files: Mutex<FileSet>,
    sizes: Mutex<Sizes>,
    stats: watch::Sender<SnapshotStats>,
    /// `None` once the compactor has stopped.
    requests: Mutex<Option<Vec<oneshot::Sender<bool>>>>,
    wake: Notify,
}

impl Compaction {
    pub(crate) fn new(log: &GroupLog, snapshot_log_bytes: u64, offload: Option<Arc<dyn Offload>>) -> Self {
        Self {
            space: log.register_space(),
            restored_bytes: AtomicU64::new(0),
            retained: Mutex::default(),
            offload,
            files: Mutex::default(),
            sizes: Mutex::new(Sizes { threshold_min: snapshot_log_bytes.max(1), ..Sizes::default() }),
            stats: watch::Sender::default(),
            requests: Mutex::new(Some(Vec::new())),
            wake: Notify::new(),
        }
    }

    /// Called before entries are applied, so that a snapshot requested after their replies covers them.
    pub(crate) fn applying(&self, index: u64, log_bytes: u64) {
        let mut sizes = self.sizes.lock();
        let was_long = sizes.log_is_long();
        sizes.index = index;
        sizes.applied += log_bytes;
        if !was_long && sizes.log_is_long() {
            self.wake.notify_one();
        }
    }

    pub(crate) fn applied(&self, index: u64, log_bytes: u64, state_bytes: Option<u64>) {
        let mut sizes = self.sizes.lock();
        let state = state_bytes.unwrap_or(sizes.snapshot);
        (sizes.state, sizes.offloaded) =
            (state, self.offload.as_ref().map_or(0, |all| all.sizes().offloaded));
        sizes.state_peak = sizes.state_peak.max(sizes.data());
        drop(sizes);
        self.space.applied(index, log_bytes, state);
    }

    /// Pauses apply while the machine is short of memory.
    pub(crate) async fn wait_for_memory(&self) {
        if let Some(room) = self.offload.as_ref().and_then(|offload| offload.back_pressure()) {
            room.await;
        }
    }

    /// Bytes of log that a start would have to apply now.
    pub(crate) fn behind(&self) -> u64 {
        let sizes = self.sizes.lock();
        sizes.applied - sizes.covered
    }

    /// Records that the state was frozen for a snapshot. Returns the argument for [`Self::build_ended`].
    pub(crate) fn build_started(&self) -> u64 {
        self.stats.send_modify(|stats| stats.building_since = Some(Instant::now()));
        let mut sizes = self.sizes.lock();
        sizes.offloaded_covered = sizes.offloaded;
        sizes.applied
    }

    /// Records the size of the new snapshot, or `None` for a failure.
    pub(crate) fn build_ended(&self, covered: u64, bytes: Option<u64>) {
        let mut sizes = self.sizes.lock();
        match bytes {
            Some(bytes) => {
                (sizes.covered, sizes.snapshot, sizes.retry) = (sizes.covered.max(covered), bytes, None)
            }
            None => sizes.failed(),
        }
        drop(sizes);
        self.stats.send_modify(|stats| {
            let took = stats.building_since.take().map(|since| since.elapsed());
            stats.last_failed = bytes.is_none();
            match bytes {
                Some(bytes) => {
                    stats.completed += 1;
                    stats.written_bytes += bytes;
                    stats.last_duration = took;
                }
                None => stats.failed += 1,
            }
        });
    }

    /// Records that a snapshot of `bytes` replaced the state.
    pub(crate) fn installed(&self, index: u64, bytes: u64, state_bytes: Option<u64>) {
        let mut sizes = self.sizes.lock();
        (sizes.covered, sizes.snapshot, sizes.state_peak) = (sizes.applied, bytes, 0);
        drop(sizes);
        self.applied(index, 0, state_bytes);
        let mut sizes = self.sizes.lock();
        sizes.offloaded_covered = sizes.offloaded;
    }

    pub(crate) fn restored(&self, bytes: usize) {
        self.restored_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn stats(&self) -> SnapshotStats {
        *self.stats.borrow()
    }

    /// Asks for a snapshot and a purge. The receiver learns whether the snapshot was taken.
    pub(crate) fn request(&self) -> oneshot::Receiver<bool> {
        let (done, result) = oneshot::channel();
        if let Some(requests) = &mut *self.requests.lock() {
            requests.push(done);
        }
        self.wake.notify_one();
        result
    }
}

/// Deletes the block files that nothing refers to.
pub(crate) async fn sweep(env: &Env, blocks: &BlockFiles) {
    if blocks.needs_sweep() {
        let blocks = blocks.clone();
        // It fails only while the process ends.
        let _ = off_thread(env, move || blocks.sweep()).await;
    }
}

/// Why a snapshot is wanted although the log is short.
#[derive(Clone, Copy, Default)]
struct Reasons {
    /// Most of the state was deleted.
    shrunk: bool,
    /// Block files are obsolete.
    obsolete: bool,
}

/// The task that triggers all of a group's snapshots and purges. Its methods return `None` when the group has stopped.
pub(crate) struct Compactor {
    pub(crate) env: Env,
    pub(crate) blocks: BlockFiles,
    pub(crate) raft: Raft,
    pub(crate) log: GroupLog,
    pub(crate) shared: Arc<Compaction>,
    pub(crate) pins: Arc<LogPins>,
    pub(crate) status: watch::Receiver<GroupStatus>,
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.space.close();
        *self.shared.requests.lock() = None;
    }
}

impl Compactor {
    pub(crate) async fn run(self) {
        // How far the log is purged once no follower needs it.
        let mut target = None;
        let (mut shrunk_since, mut obsolete_since) = (None, None);
        let has_lasted = |since: &mut Option<Instant>, holds: bool, delay: Duration| {
            *since = holds.then(|| since.unwrap_or_else(Instant::now));
            since.is_some_and(|since| since.elapsed() >= delay)
        };
        while self.status.borrow().stopped.is_none() {
            self.account_for_files().await;
            let reasons = Reasons {
                shrunk: has_lasted(&mut shrunk_since, self.has_shrunk(), SHRINK_DELAY),
                obsolete: has_lasted(&mut obsolete_since, self.has_obsolete_files(), OBSOLETE_DELAY),
            };
            obsolete_since = obsolete_since.filter(|_| !reasons.obsolete);
            if self.step(reasons, &mut target).await.is_none() {
                return;
            }
            tokio::select! {
                biased;
                () = self.shared.wake.notified() => {}
                () = self.shared.space.pressure_changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    fn has_shrunk(&self) -> bool {
        self.shared.sizes.lock().has_shrunk(self.gain_min()) && !planted(Bug::IgnoreFreeSpace)
    }

    /// Freeing fewer bytes is not worth a snapshot.
    fn gain_min(&self) -> u64 {
        self.shared.space.segment_bytes() / 4
    }

    /// Whether a new snapshot would free much more than it writes. That includes an old one whose contents have moved to
    /// block files.
    fn has_obsolete_files(&self) -> bool {
        let (obsolete, gain_min) = (self.shared.files.lock().obsolete_bytes(), self.gain_min());
        let sizes = self.shared.sizes.lock();
        let moved = sizes.offloaded > 0 && sizes.snapshot > 2 * sizes.state + gain_min;
        obsolete > 2 * sizes.snapshot + gain_min || moved
    }

    /// Deletes unused block files, and updates the sizes that change without any entry being applied.
    async fn account_for_files(&self) {
        let Some(offload) = &self.shared.offload else { return };
        sweep(&self.env, &self.blocks).await;
        let (current, obsolete) = (offload.sizes(), self.shared.files.lock().obsolete_bytes());
        let mut sizes = self.shared.sizes.lock();
        (sizes.state, sizes.offloaded) = (current.resident, current.offloaded);
        drop(sizes);
        self.shared.space.block_files(self.blocks.bytes(), obsolete, current.resident);
    }

    async fn step(&self, reasons: Reasons, target: &mut Option<u64>) -> Option<()> {
        let requests = std::mem::take(self.shared.requests.lock().as_mut()?);
        let pressure = self.shared.space.pressure();
        let urgent = pressure == Some(Pressure::Urgent);
        let files = self.shared.files.lock().clone();
        let (damaged, frees_files) = (files.has_obsolete_damage(), files.obsolete_bytes() > 0);
        drop(files);
        let repairs = damaged && self.shared.sizes.lock().may_retry();
        let forced = reasons.shrunk || repairs || !requests.is_empty();
        let shrunk = forced && self.shared.sizes.lock().begin_forced(self.gain_min());
        let due = pressure.is_some() || reasons.obsolete || self.shared.sizes.lock().log_is_long();
        // A new snapshot would free no log, and would replace the file that the follower may be receiving.
        let pinned =
            || self.pin().is_some_and(|pin| pin <= self.snapshot_index() && self.snapshot_index() > 0);
        let mut taken = false;
        if urgent || forced || (due && !pinned()) {
            taken = self.take_snapshot(damaged || frees_files || reasons.obsolete).await?;
            if shrunk {
                self.shared.sizes.lock().shrink_failed = !taken;
            }
            self.account_for_files().await;
            let tail = if urgent { 0 } else { self.tail_bytes(forced) };
            *target = (*target).max(self.purge_point(tail));
            if self.shared.sizes.lock().log_is_long() && taken {
                self.shared.wake.notify_one();
            }
        }
        if let Some(target) = *target {
            let pin = if urgent { self.affordable_pin().await } else { self.pin() };
            let pins = pin.into_iter().chain(self.archive_pin(pressure.is_some()));
            self.purge(pins.fold(target, u64::min)).await?;
        }
        if pressure.is_some() {
            self.log.sync().await.ok()?;
            self.shared.space.compacted();
        }
        for request in requests {
            let _ = request.send(taken);
        }
        Some(())
    }

    fn snapshot_index(&self) -> u64 {
        self.status.borrow().snapshot
    }

    fn purged_index(&self) -> u64 {
        self.log.state().purged.map_or(0, |purged| purged.index)
    }

    /// The index up to which the log can be purged so that at most `tail` bytes remain before the snapshot.
    fn purge_point(&self, tail: u64) -> Option<u64> {
        self.log.index_before(self.snapshot_index(), tail)
    }

    fn tail_bytes(&self, forced: bool) -> u64 {
        let affordable = self.shared.space.retention_bytes();
        let sizes = self.shared.sizes.lock();
        let tail = affordable.min(sizes.threshold_min / 4);
        // A longer tail would cost a follower more than the snapshot does.
        if forced && !planted(Bug::IgnoreFreeSpace) {
            tail.min(sizes.snapshot + sizes.offloaded)
        } else {
            tail
        }
    }

    /// The index after which followers need the log, unless the log has outgrown the ceiling for pins.
    fn pin(&self) -> Option<u64> {
        let honored = self.status.borrow().is_leader && self.is_below_ceiling();
        self.pins.lowest(self.purged_index()).filter(|_| honored)
    }

    fn is_below_ceiling(&self) -> bool {
        let sizes = self.shared.sizes.lock();
        // A transfer takes as long as the block files do.
        let ceiling = sizes.threshold().max(sizes.offloaded).saturating_mul(PIN_THRESHOLDS).max(PIN_BYTES);
        drop(sizes);
        self.log.live_bytes() <= ceiling
    }

    /// The index after which the archive needs the log, unless that is lost already or takes too much space.
    fn archive_pin(&self, pressure: bool) -> Option<u64> {
        let pin = (*self.shared.retained.lock())?;
        let affordable =
            || self.purge_point(self.shared.space.retention_bytes()).is_none_or(|floor| pin >= floor);
        (pin >= self.purged_index() && self.is_below_ceiling() && (!pressure || affordable())).then_some(pin)
    }

    /// Gives followers a moment to catch up, then returns the lowest pin that a nearly full disk can afford.
    async fn affordable_pin(&self) -> Option<u64> {
        let floor = self.purge_point(self.shared.space.retention_bytes()).unwrap_or(0);
        let deadline = Instant::now() + FOLLOWER_GRACE;
        while self.pin()? < floor && Instant::now() < deadline {
            sleep(POLL).await;
        }
        self.pins.lowest(floor)
    }

    /// Returns whether a snapshot covers everything that was applied before the call. With `rewrite`, it takes one even
    /// if the current one does.
    async fn take_snapshot(&self, rewrite: bool) -> Option<bool> {
        let wanted = self.shared.sizes.lock().index;
        if self.snapshot_index() >= wanted && !rewrite {
            return Some(true);
        }
        if let Some(offload) = &self.shared.offload {
            offload.flush().await;
            self.account_for_files().await;
        }
        let _permit = match self.shared.space.begin_snapshot().await {
            Ok(permit) => permit,
            Err(error) if error.is_full() => {
                if !self.shared.stats().last_failed {
                    let bytes = self.shared.sizes.lock().state;
                    let group = self.log.id().0;
                    tracing::warn!(
                        group,
                        bytes,
                        "not enough disk space for a snapshot; delete keys, trim streams or enlarge the \
                     volume"
                    );
                }
                self.shared.build_ended(0, None);
                return Some(false);
            }
            Err(_) => return None,
        };
        let mut stats = self.shared.stats.subscribe();
        let attempts = |stats: &SnapshotStats| stats.completed + stats.failed;
        let before = attempts(&stats.borrow());
        loop {
            // openraft ignores a trigger until it has seen the end of the previous build, so it is repeated.
            if stats.borrow().building_since.is_none() {
                self.raft.trigger().snapshot().await.ok()?;
            }
            if timeout(TICK, stats.wait_for(|stats| attempts(stats) > before)).await.is_ok() {
                break;
            }
        }
        if stats.borrow().last_failed {
            return Some(false);
        }
        let mut status = self.status.clone();
        let status = status.wait_for(|s| s.snapshot >= wanted || s.stopped.is_some());
        // A repeated trigger may have started this build before `wanted` was applied.
        let _ = timeout(FOLLOWER_GRACE, status).await;
        Some(self.snapshot_index() >= wanted)
    }

    async fn purge(&self, upto: u64) -> Option<()> {
        if upto <= self.purged_index() {
            return Some(());
        }
        self.raft.trigger().purge_log(upto).await.ok()?;
        let started = Instant::now();
        while self.purged_index() < upto {
            sleep(POLL).await;
            if self.status.borrow().stopped.is_some() {
                return None;
            }
            if self.purged_index() < upto && started.elapsed() >= PURGE_PATIENCE {
                // openraft postpones a purge for as long as a stream needs the entries.
                self.pins.evict(upto);
                // It does not resume a postponed purge after losing leadership; the next snapshot does.
                if !self.status.borrow().is_leader && started.elapsed() >= FOLLOWER_GRACE {
                    break;
                }
                sleep(PURGE_PATIENCE).await;
            }
        }
        self.pins.purged(upto);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_bytes_are_linear_in_the_bytes_appended() {
        let mut sizes = Sizes { threshold_min: 1000, ..Sizes::default() };
        let mut written = 0;
        for _ in 0..100_000 {
            sizes.applied += 100;
            if sizes.log_is_long() {
                (sizes.covered, sizes.snapshot) = (sizes.applied, sizes.applied);
                written += sizes.snapshot;
            }
            assert!(written <= 2 * sizes.applied);
        }
        assert!(sizes.covered >= sizes.applied / 2);
    }

    #[test]
    fn a_snapshot_is_due_early_if_block_files_hold_the_log_and_it_is_cheap() {
        let is_due = |offloaded, snapshot| {
            Sizes { threshold_min: 1000, applied: 250, offloaded, snapshot, ..Sizes::default() }.log_is_long()
        };
        assert_eq!([is_due(200, 10), is_due(100, 10), is_due(200, 20)], [true, false, false]);
    }

    #[test]
    fn a_failed_snapshot_after_a_deletion_is_retried_later_or_after_further_deletions() {
        let mut sizes = Sizes { threshold_min: 1000, state_peak: 1000, state: 400, ..Sizes::default() };
        assert!(sizes.has_shrunk(10) && sizes.begin_forced(10));
        sizes.failed();
        sizes.shrink_failed = true;
        assert!(!sizes.has_shrunk(10));
        sizes.state = 100;
        assert!(sizes.has_shrunk(10) && sizes.begin_forced(10) && !sizes.has_shrunk(10));
        sizes.retry = Some((Instant::now(), u64::MAX));
        assert!(sizes.has_shrunk(10), "the pause is over");
    }

    #[test]
    fn a_failed_snapshot_is_not_tried_again_at_every_entry() {
        let mut sizes = Sizes { threshold_min: 1000, ..Sizes::default() };
        let mut attempts = Vec::new();
        for index in 1..=40 {
            sizes.applied += 100;
            if sizes.log_is_long() {
                attempts.push(index);
                sizes.failed();
            }
        }
        assert_eq!(attempts, [10, 20, 30, 40]);
        sizes.retry = Some((Instant::now(), u64::MAX));
        assert!(sizes.log_is_long(), "time alone is enough");
    }
}
