//! The sizes and requests that decide when a group's next snapshot is due.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use weir_env::thresholds::shrunk;
use weir_env::time::Instant;
use weir_store::{FileSet, GroupLog, GroupSpace};

use crate::buffers::Buffers;
use crate::planted;
use crate::snapshot::offload::Offload;

/// Copying this much log needlessly is cheaper than a snapshot.
const WASTE_BYTES_MIN: u64 = 1 << 20;
/// A failed snapshot is retried after this long, or after another threshold's worth of log.
const RETRY: Duration = Duration::from_secs(30);
/// A snapshot before the threshold is reached needs this many times its size in log. This bounds the bytes that such
/// snapshots write.
const EARLY_LOG_FACTOR: u64 = 3;
/// The logs of all shards on a node share an allowance of this many configured thresholds.
const THRESHOLDS_PER_NODE: u64 = 3;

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
pub(crate) struct Sizes {
    pub(crate) threshold_min: u64,
    /// The last entry handed to the machine.
    pub(crate) index: u64,
    /// The last entry of the latest snapshot that was loaded or received.
    pub(crate) installed_index: u64,
    /// Log applied since the start.
    applied: u64,
    /// The part of `applied` that the snapshot covers.
    covered: u64,
    pub(crate) snapshot: u64,
    pub(crate) state: u64,
    /// The part of the state in block files, uncompressed. It is not part of `state`.
    pub(crate) offloaded: u64,
    /// Its value at the snapshot.
    offloaded_covered: u64,
    /// The largest [`Sizes::data`] since the last forced compaction. Other snapshots do not reset it, because they keep a
    /// tail of the log that may still hold the deleted data.
    state_peak: u64,
    /// The snapshot after a deletion has failed, and is still needed.
    pub(crate) shrink_failed: bool,
    /// After a failure: when, or at which value of `applied`, to try again.
    retry: Option<(Instant, u64)>,
}

impl Sizes {
    fn data(&self) -> u64 {
        self.state + self.offloaded
    }

    pub(crate) fn threshold(&self) -> u64 {
        let threshold = self.threshold_min.max(self.snapshot);
        planted::snapshot_threshold(threshold, self.threshold_min)
    }

    /// Whether the log has mostly been written to block files already. A snapshot is then cheap, and spares a restart
    /// from writing them again.
    ///
    /// A restart reads both the snapshot and the log, so they share one allowance: the log gets shorter as the index of
    /// a backlog grows.
    fn log_is_offloaded(&self) -> bool {
        let allowed = (self.threshold_min / 4).saturating_sub(self.snapshot);
        let enough = allowed.max(self.snapshot.saturating_mul(EARLY_LOG_FACTOR));
        self.applied - self.covered >= enough && self.offloaded > self.offloaded_covered + enough / 2
    }

    pub(crate) fn log_is_long(&self) -> bool {
        (self.applied - self.covered >= self.threshold() || self.log_is_offloaded())
            && self.retry.is_none_or(|(at, applied)| self.applied >= applied || Instant::now() >= at)
    }

    pub(crate) fn has_shrunk(&self, gain_min: u64) -> bool {
        self.state_peak > 2 * self.data() + gain_min || (self.shrink_failed && self.may_retry())
    }

    pub(crate) fn may_retry(&self) -> bool {
        self.retry.is_none_or(|(at, _)| Instant::now() >= at)
    }

    /// Records the start of a forced compaction. Returns whether it follows a deletion.
    pub(crate) fn begin_forced(&mut self, gain_min: u64) -> bool {
        let shrunk = self.shrink_failed || self.has_shrunk(gain_min);
        // If it fails, only further deletions are a reason to try again early.
        self.state_peak = self.data();
        shrunk
    }

    fn failed(&mut self) {
        self.retry = Some((Instant::now() + RETRY, self.applied.saturating_add(self.threshold())));
    }
}

/// State shared by the applier, the snapshot builder and the compactor.
pub(crate) struct Compaction {
    pub(crate) space: GroupSpace,
    snapshot_log_bytes: u64,
    pub(crate) buffers: Buffers,
    /// Bytes of snapshots decoded so far; shows that an installation makes progress.
    pub(crate) restored_bytes: AtomicU64,
    /// The archive needs the entries after this index.
    pub(crate) retained: Mutex<Option<u64>>,
    pub(crate) offload: Option<Arc<dyn Offload>>,
    /// The block files of the current snapshot.
    pub(crate) files: Mutex<FileSet>,
    pub(crate) sizes: Mutex<Sizes>,
    pub(crate) stats: watch::Sender<SnapshotStats>,
    /// `None` once the compactor has stopped.
    pub(crate) requests: Mutex<Option<Vec<oneshot::Sender<bool>>>>,
    pub(crate) wake: Notify,
}

impl Compaction {
    pub(crate) fn new(log: &GroupLog, snapshot_log_bytes: u64, offload: Option<Arc<dyn Offload>>) -> Self {
        Self {
            space: log.register_space(),
            snapshot_log_bytes,
            buffers: Buffers::default(),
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

    /// Fits a shard's threshold to what the node's other logs leave.
    pub(crate) fn share_threshold(&self) {
        let (groups, others_bytes) = self.space.other_logs();
        let shards = groups.saturating_sub(1) as u64;
        self.sizes.lock().threshold_min = shared_threshold(self.snapshot_log_bytes, shards, others_bytes);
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

    /// Whether a new snapshot would be less than half as large as the current one and the log behind it.
    pub(crate) fn is_log_wasteful(&self) -> bool {
        let sizes = self.sizes.lock();
        sizes.applied - sizes.covered > 2 * sizes.data() + shrunk(WASTE_BYTES_MIN)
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
        sizes.installed_index = index;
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

/// A shard's log may take what the others leave of the node's allowance, and at least an equal share of it.
fn shared_threshold(configured: u64, shards: u64, others_bytes: u64) -> u64 {
    let allowance = configured.saturating_mul(THRESHOLDS_PER_NODE);
    allowance.saturating_sub(others_bytes).max(allowance / shards.max(1)).min(configured).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shards_share_three_thresholds_and_a_busy_one_keeps_its_own() {
        assert_eq!(shared_threshold(100, 3, 900), 100);
        assert_eq!([0, 260, 900].map(|others| shared_threshold(100, 30, others)), [100, 40, 10]);
    }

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
        assert_eq!([is_due(200, 10), is_due(100, 10), is_due(200, 90)], [true, false, false]);
    }

    /// The index of small entries takes about a hundredth of their log.
    #[test]
    fn a_restart_reads_no_more_as_a_backlog_grows_and_snapshots_stay_cheap() {
        const MIB: u64 = 1 << 20;
        let mut sizes = Sizes { threshold_min: 256 * MIB, ..Sizes::default() };
        while sizes.applied < 8000 * MIB {
            sizes.applied += MIB;
            sizes.offloaded += MIB;
            let log = sizes.applied - sizes.covered;
            if sizes.log_is_long() {
                assert!(3 * sizes.snapshot <= log, "a snapshot after only {log} bytes");
                (sizes.covered, sizes.offloaded_covered) = (sizes.applied, sizes.offloaded);
                sizes.snapshot = sizes.applied / 100;
            } else if sizes.applied <= 1600 * MIB {
                assert!(sizes.snapshot + log <= 64 * MIB, "{log} bytes of log at {}", sizes.applied);
            }
        }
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
