//! Decides when a group takes a snapshot and how far it purges its log.
//!
//! A snapshot is due when the log behind it outgrows both the configured threshold and the previous snapshot, which
//! keeps the bytes written linear; when most of the state was deleted; when it would free enough block files; when
//! block files already hold most of the log; when the disk budget asks; on request; and some time after a failure.
//! Purging spares a tail for followers that lag a little, and the entries that followers have pinned (`replication/pins.rs`)
//! or that the archive has yet to upload.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::{Instant, sleep, sleep_until, timeout};
use weir_store::{BlockFiles, GroupLog, Pressure};

use crate::apply::Raft;
use crate::log::store::META_LOG;
use crate::planted;
use crate::replication::pacing::Pacing;
use crate::replication::pins::LogPins;
use crate::snapshot::file::sweep;
use crate::snapshot::policy::{Compaction, SnapshotStats};
use crate::{GroupStatus, Peers};

/// How often pins and deletions are checked.
const TICK: Duration = Duration::from_millis(200);
/// How often the end of a purge or a follower's progress is checked.
const POLL: Duration = Duration::from_millis(5);
/// A purge that takes longer than this is held up by a follower's stream.
const PURGE_PATIENCE: Duration = Duration::from_millis(50);
/// The state must stay small this long before it is worth a snapshot: a queue may fill up again.
const SHRINK_DELAY: Duration = Duration::from_secs(1);
/// Obsolete block files wait this long for a regular snapshot before one is taken for their sake.
const OBSOLETE_DELAY: Duration = Duration::from_secs(5);
/// How long writes that wait for space also wait for a lagging follower.
const FOLLOWER_GRACE: Duration = Duration::from_secs(1);
/// Where the disk has room, followers may pin this much log, or [`PIN_THRESHOLDS`] thresholds if that is more.
const PIN_BYTES: u64 = 1 << 30;
const PIN_THRESHOLDS: u64 = 4;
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
    pub(crate) peers: Peers,
    pub(crate) blocks: BlockFiles,
    pub(crate) raft: Raft,
    pub(crate) log: GroupLog,
    pub(crate) shared: Arc<Compaction>,
    pub(crate) pacing: Arc<Pacing>,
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
        self.wait_for_loaded_snapshot().await;
        // How far the log is purged once no follower needs it.
        let mut target = None;
        let (mut shrunk_since, mut obsolete_since) = (None, None);
        let has_lasted = |since: &mut Option<Instant>, holds: bool, delay: Duration| {
            *since = holds.then(|| since.unwrap_or_else(Instant::now));
            since.is_some_and(|since| since.elapsed() >= delay)
        };
        while self.status.borrow().stopped.is_none() {
            self.account_for_files().await;
            if self.log.id() != META_LOG {
                self.shared.share_threshold();
            }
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
                () = sleep_until(self.peers.next_tick(TICK)) => {}
            }
        }
    }

    /// The first status names no snapshot. A compaction round that began during the start would therefore purge
    /// nothing, and the disk budget would conclude that further rounds are pointless.
    async fn wait_for_loaded_snapshot(&self) {
        let loaded = self.shared.sizes.lock().installed_index;
        let mut status = self.status.clone();
        let _ = status.wait_for(|status| status.snapshot >= loaded || status.stopped.is_some()).await;
    }

    fn has_shrunk(&self) -> bool {
        if planted::ignores_shrunk_state() {
            return false;
        }
        self.shared.sizes.lock().has_shrunk(self.gain_min())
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
        // An idle group would otherwise report its failure for ever.
        let retries = self.shared.stats().last_failed && self.shared.sizes.lock().may_retry();
        let due = pressure.is_some() || reasons.obsolete || retries || self.shared.sizes.lock().log_is_long();
        // A new snapshot would free no log, and would replace the file that the follower may be receiving.
        let pinned =
            || self.pin().is_some_and(|pin| pin <= self.snapshot_index() && self.snapshot_index() > 0);
        let mut taken = false;
        // Without the node's other files, a new snapshot is of no use.
        if (urgent || forced || (due && !pinned())) && self.peers.has_files() {
            let rewrite = damaged || frees_files || reasons.obsolete || retries;
            taken = self.take_snapshot(rewrite, !requests.is_empty()).await?;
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
        if planted::keeps_full_log_tail() {
            return tail;
        }
        // A longer tail would cost a follower more than the snapshot does.
        if forced { tail.min(sizes.snapshot + sizes.offloaded) } else { tail }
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
    async fn take_snapshot(&self, rewrite: bool, requested: bool) -> Option<bool> {
        let wanted = self.shared.sizes.lock().index;
        let is_current = self.snapshot_index() >= wanted && !rewrite;
        // A current snapshot can hold blocks that arrived after its flush.
        if let Some(offload) = self.shared.offload.as_ref().filter(|_| requested || !is_current) {
            offload.flush().await;
            self.account_for_files().await;
        }
        if is_current {
            return Some(true);
        }
        let _permit = match self.shared.space.begin_snapshot().await {
            Ok(permit) => permit,
            Err(error) if error.is_full() => {
                if !self.shared.stats().last_failed {
                    let bytes = self.shared.sizes.lock().state;
                    let group = self.log.id().0;
                    mark!("no space for a snapshot");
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
            if timeout!(TICK, stats.wait_for(|stats| attempts(stats) > before)).await.is_ok() {
                break;
            }
        }
        if stats.borrow().last_failed {
            return Some(false);
        }
        let mut status = self.status.clone();
        let status = async {
            // Writes may be waiting for the purge, so the status must not wait for its next interval.
            while timeout!(POLL, status.wait_for(|s| s.snapshot >= wanted || s.stopped.is_some()))
                .await
                .is_err()
            {
                self.pacing.hurried.notify_one();
            }
        };
        // A repeated trigger may have started this build before `wanted` was applied.
        let _ = timeout!(FOLLOWER_GRACE, status).await;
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
                mark!("purge is overdue");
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
