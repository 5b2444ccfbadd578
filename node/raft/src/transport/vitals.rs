//! Measurements with which the node compares its speed with that of its peers, and the conclusions that Raft acts on.
//!
//! The estimates in `latency.rs` follow a slow disk or link, so that timeouts grow with it. These tell a sick one from
//! one that was always slow, or is only loaded.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use weir_env::time::Instant;

use crate::NodeId;

/// How long a sample counts.
const WINDOW: Duration = Duration::from_secs(10);
/// A link is slow with this many late replies in the window, if they are very late or close together.
const LATE_REPLIES_MIN: usize = 3;
/// They are close together with at most this many timely replies between them. A link with heartbeats has twenty times the
/// samples of one without, so counting late replies alone would blame the leader for jitter that affects all nodes.
const TIMELY_BETWEEN_MAX: u64 = 12;
/// A disk is as fast as the fastest of this many consecutive writes. A large write or a single pause does not count.
const DISK_SAMPLES: usize = 4;
/// Two writes are enough if they took this long together.
const DISK_SAMPLED_TIME: Duration = Duration::from_millis(1500);
/// A healthy disk writes at least this many bytes per second.
const DISK_RATE_MIN: usize = 32 << 20;
/// A slower write of our own is a fault, and says nothing about the disks of peers.
const TOLERATED_WRITE_MAX: Duration = Duration::from_millis(600);

/// How a link to a peer compares with its own best.
#[doc(hidden)]
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum LinkSpeed {
    /// Its replies are on time. The order of the variants is part of the announcement's wire format.
    #[default]
    Normal,
    /// It may be about to count as slow.
    Doubtful,
    /// Several recent replies were late.
    Slow,
}

/// The recent WAL writes of a node.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskSpeed {
    /// The fastest of the last few writes, or zero if there were none lately.
    pub fastest: Duration,
    /// The slowest of them, however long ago, or the whole current wait if that is longer.
    pub slowest: Duration,
    /// How long writes have been waiting without one of them completing, beyond the time that the largest needs.
    pub waiting: Duration,
}

/// The late replies on one link.
#[derive(Debug, Default)]
pub(crate) struct LateReplies {
    best: Option<Duration>,
    /// When the latest late replies arrived, and the value of `timely` at that time.
    late: VecDeque<(Instant, u64)>,
    /// When the latest of those arrived that were late by twice the tolerance.
    very_late: VecDeque<Instant>,
    /// The number of timely replies. Those that follow each other closely count once, so the number of groups has no effect.
    timely: u64,
    timely_at: Option<Instant>,
    is_last_late: bool,
}

impl LateReplies {
    /// Adds a round trip that was measured exactly. An estimate that is too short would make all later replies late.
    pub(crate) fn record_exact(&mut self, took: Duration) {
        self.best = Some(self.best.map_or(took, |best| best.min(took)));
    }

    /// Adds a round trip, which is late if it exceeds twice the best one by `tolerance`. If the link `is_loaded`, its own
    /// traffic explains that.
    pub(crate) fn record(&mut self, began: Instant, now: Instant, tolerance: Duration, is_loaded: bool) {
        let took = now.saturating_duration_since(began);
        let best = self.best.unwrap_or(took);
        self.is_last_late = took > best * 2 + tolerance;
        if !self.is_last_late && self.timely_at.is_none_or(|at| now >= at + tolerance / 4) {
            (self.timely, self.timely_at) = (self.timely + 1, Some(now));
        }
        // One pause counts once, however many requests it delays.
        if self.is_last_late && !is_loaded && self.late.back().is_none_or(|(last, _)| began >= *last) {
            keep_latest(&mut self.late, (now, self.timely));
            if took > (best + tolerance) * 2 {
                keep_latest(&mut self.very_late, now);
            }
        }
    }

    /// Adds a pause of this process. One within the tolerance is no evidence that the link is fast.
    pub(crate) fn record_pause(&mut self, began: Instant, now: Instant, tolerance: Duration) {
        if self.best.is_some_and(|best| now.saturating_duration_since(began) > best * 2 + tolerance) {
            self.record(began, now, tolerance, false);
        }
    }

    pub(crate) fn speed(&self, now: Instant) -> LinkSpeed {
        let late = self.late.iter().filter(|(at, _)| now < *at + WINDOW).count();
        let very_late = self.very_late.iter().filter(|at| now < **at + WINDOW).count();
        let ends = self.late.front().zip(self.late.back());
        let are_close = ends.is_some_and(|((_, first), (_, last))| last - first <= TIMELY_BETWEEN_MAX);
        match late {
            LATE_REPLIES_MIN.. if are_close || very_late == LATE_REPLIES_MIN => LinkSpeed::Slow,
            0 | 1 if !self.is_last_late => LinkSpeed::Normal,
            _ => LinkSpeed::Doubtful,
        }
    }
}

fn keep_latest<T>(latest: &mut VecDeque<T>, new: T) {
    if latest.len() == LATE_REPLIES_MIN {
        latest.pop_front();
    }
    latest.push_back(new);
}

/// The part that concerns the whole node.
#[derive(Debug, Default)]
pub(crate) struct Vitals {
    disk: Arc<Mutex<DiskWrites>>,
    /// When the runtime has lately missed a tick.
    missed_ticks: Mutex<VecDeque<Instant>>,
    /// Set from the election timeout, so that whoever raises that also tolerates longer pauses.
    tolerance: OnceLock<Duration>,
    /// Whether a small call has timed out since this was last cleared.
    has_timed_out: AtomicBool,
    is_reluctant: AtomicBool,
    /// The nodes whose files are gone, possibly including this one.
    without_files: Mutex<BTreeSet<NodeId>>,
    /// Whether `without_files` has any, which every write asks.
    has_any_without_files: AtomicBool,
}

#[derive(Debug, Default)]
struct DiskWrites {
    /// The durations of the last writes that did not overlap, and when each ended.
    samples: VecDeque<(Duration, Instant)>,
    waiting: usize,
    /// For each very large one among those writes, the time that its size explains.
    allowances: Vec<Duration>,
    /// When a write last completed, or began while none was waiting.
    progress_at: Option<Instant>,
}

/// A WAL write, which is complete when this is dropped.
pub(crate) struct WalWrite {
    disk: Arc<Mutex<DiskWrites>>,
    began: Instant,
    allowance: Duration,
}

impl Drop for WalWrite {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut disk = self.disk.lock();
        disk.waiting -= 1;
        if let Some(at) = disk.allowances.iter().position(|allowance| *allowance == self.allowance) {
            disk.allowances.swap_remove(at);
        }
        disk.progress_at = Some(now);
        if disk.samples.back().is_none_or(|(_, ended)| self.began >= *ended) {
            if disk.samples.len() == DISK_SAMPLES {
                disk.samples.pop_front();
            }
            disk.samples.push_back((now.saturating_duration_since(self.began), now));
        }
    }
}

impl Vitals {
    /// A leader writes a large entry before its peers have it, so their disks cannot show what is normal for it.
    pub(crate) fn begin_wal_write(&self, began: Instant, bytes: usize) -> WalWrite {
        // Whole seconds, so that ordinary writes that pile up at a hung disk excuse nothing.
        let allowance = Duration::from_secs((bytes / DISK_RATE_MIN) as u64);
        let mut disk = self.disk.lock();
        if disk.waiting == 0 {
            disk.progress_at = Some(began);
        }
        disk.waiting += 1;
        disk.allowances.extend((!allowance.is_zero()).then_some(allowance));
        WalWrite { disk: self.disk.clone(), began, allowance }
    }

    pub(crate) fn disk_speed(&self) -> DiskSpeed {
        let disk = self.disk.lock();
        let durations = || disk.samples.iter().map(|(took, _)| *took);
        let last_two = || durations().rev().take(2);
        let fastest = if disk.samples.len() > 1 && last_two().sum::<Duration>() >= DISK_SAMPLED_TIME {
            last_two().min()
        } else {
            durations().min().filter(|_| disk.samples.len() == DISK_SAMPLES)
        };
        let is_current = disk.samples.back().is_some_and(|(_, ended)| ended.elapsed() < WINDOW);
        let waiting = disk.progress_at.filter(|_| disk.waiting > 0).map_or(Duration::ZERO, |at| at.elapsed());
        DiskSpeed {
            fastest: fastest.filter(|_| is_current).unwrap_or_default(),
            slowest: durations().fold(waiting, Duration::max),
            waiting: waiting.saturating_sub(disk.allowances.iter().copied().max().unwrap_or_default()),
        }
    }

    /// All groups of a node have the same timings.
    pub(crate) fn set_election_timeout_min(&self, timeout: Duration) {
        self.tolerance.get_or_init(|| timeout / 2);
    }

    /// By how much a reply may be delayed without being late. A peer whose disk is as fast as ours needs up to two writes to
    /// store a vote, and its other replies wait meanwhile.
    pub(crate) fn tolerance(&self) -> Duration {
        let write_time = self.disk.lock().samples.iter().map(|(took, _)| *took).min().unwrap_or_default();
        self.tolerance.get().copied().unwrap_or(WINDOW) + write_time.min(TOLERATED_WRITE_MAX) * 2
    }

    pub(crate) fn note_timeout(&self) {
        self.has_timed_out.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_timeout(&self) -> bool {
        self.has_timed_out.swap(false, Ordering::Relaxed)
    }

    /// The runtime has missed a tick although the process was running.
    pub(crate) fn note_busy(&self) {
        keep_latest(&mut self.missed_ticks.lock(), Instant::now());
    }

    /// Whether this node's own work explains its late replies. Each of them takes at least one missed tick.
    pub(crate) fn is_busy(&self) -> bool {
        self.missed_ticks.lock().iter().filter(|at| at.elapsed() < WINDOW).count() == LATE_REPLIES_MIN
    }

    pub(crate) fn set_reluctant(&self, is_reluctant: bool) {
        self.is_reluctant.store(is_reluctant, Ordering::Relaxed);
    }

    /// Whether this node lets the others campaign first.
    pub(crate) fn is_reluctant(&self) -> bool {
        self.is_reluctant.load(Ordering::Relaxed)
    }

    pub(crate) fn set_without_files(&self, nodes: BTreeSet<NodeId>) {
        let mut known = self.without_files.lock();
        self.has_any_without_files.store(!nodes.is_empty(), Ordering::Relaxed);
        *known = nodes;
    }

    pub(crate) fn has_any_without_files(&self) -> bool {
        self.has_any_without_files.load(Ordering::Relaxed)
    }

    pub(crate) fn has_files(&self, node: NodeId) -> bool {
        !self.has_any_without_files() || !self.without_files.lock().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The speed of a link after consecutive round trips of these durations.
    fn speed_after(trips_ms: &[u64], is_loaded: bool) -> LinkSpeed {
        let (mut replies, mut now) = (LateReplies::default(), Instant::now());
        for ms in trips_ms {
            let began = now;
            now += Duration::from_millis(*ms);
            replies.record_exact(now - began);
            replies.record(began, now, Duration::from_millis(100), is_loaded);
        }
        replies.speed(now)
    }

    #[test]
    fn a_link_is_slow_only_compared_with_its_own_best() {
        assert_eq!(speed_after(&[300, 320, 400, 350], false), LinkSpeed::Normal);
        assert_eq!(speed_after(&[1, 200, 1, 200, 1, 200, 1], false), LinkSpeed::Slow);
        assert_eq!(speed_after(&[1, 200, 200, 200], true), LinkSpeed::Doubtful);
    }

    #[test]
    fn rare_delays_make_a_link_slow_only_if_they_are_long() {
        let with = |delay_ms| speed_after(&[&[1][..], &[50; 20], &[delay_ms]].concat().repeat(3), false);
        assert_eq!((with(150), with(250)), (LinkSpeed::Doubtful, LinkSpeed::Slow));
    }

    #[test]
    fn repeated_pauses_make_a_link_slow_although_all_round_trips_fall_between_them() {
        let with = |pause_ms| {
            let (mut replies, mut now) = (LateReplies::default(), Instant::now());
            let (trip, tolerance) = (Duration::from_millis(1), Duration::from_millis(100));
            replies.record_exact(trip);
            for _ in 0..LATE_REPLIES_MIN {
                let resumed = now + Duration::from_millis(pause_ms);
                replies.record_pause(now, resumed, tolerance);
                now = resumed + trip;
                replies.record(resumed, now, tolerance, false);
            }
            replies.speed(now)
        };
        assert_eq!((with(90), with(470)), (LinkSpeed::Normal, LinkSpeed::Slow));
    }

    #[test]
    fn a_single_pause_and_old_delays_do_not_make_a_link_slow() {
        assert_eq!(speed_after(&[1, 3000], false), LinkSpeed::Doubtful);
        assert_eq!(speed_after(&[1, 3000, 1], false), LinkSpeed::Normal);
        assert_eq!(speed_after(&[&[1, 200, 200, 200][..], &[50; 200]].concat(), false), LinkSpeed::Normal);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_write_explains_a_wait_for_the_disk() {
        let (vitals, seconds) = (Vitals::default(), Duration::from_secs);
        let _small = Vec::from_iter((0..100).map(|_| vitals.begin_wal_write(Instant::now(), 1 << 20)));
        let [larger, large] =
            [512, 64].map(|megabytes| vitals.begin_wal_write(Instant::now(), megabytes << 20));
        weir_env::time::sleep(seconds(19)).await;
        assert_eq!((vitals.disk_speed().waiting, vitals.disk_speed().slowest), (seconds(3), seconds(19)));
        for (write, expected) in [(larger, seconds(3)), (large, seconds(5))] {
            drop(write);
            weir_env::time::sleep(seconds(5)).await;
            assert_eq!(vitals.disk_speed().waiting, expected);
        }
    }
}
