//! Measurements of this node's disk and of its paths to peers, from which timeouts are derived.
//!
//! Each timeout is its configured value plus a slack computed here. On a LAN with a fast disk the slack is zero.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use weir_env::mark;
use weir_env::time::{Instant, timeout_at};

use crate::planted;
use crate::transport::grpc::STREAM_WINDOW_BYTES;
use crate::transport::vitals::{LateReplies, LinkSpeed, Vitals};

/// The configured timeouts already allow for a round trip or a sync of this length.
const FAST: Duration = Duration::from_millis(20);
/// Latency above this is logged, at most once per [`LOG_INTERVAL`] unless it doubles.
const SLOW: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Bounds the estimates, and so every timeout derived from them.
const LATENCY_MAX: Duration = Duration::from_secs(10);
/// The slowest link on which a large message still counts as moving, in bytes per second.
const RATE_MIN: usize = 32 << 10;
/// A follower is assumed to store entries at least this many times faster than [`RATE_MIN`], which is 8 MiB/s.
const STORE_SPEEDUP: u32 = 256;
/// Entries count as moving for this long after a progress frame, plus slack.
const MOVING_FOR: Duration = Duration::from_secs(1);
/// The longest time that a small message is assumed to queue behind large ones.
pub(crate) const QUEUE_DELAY_MAX: Duration = Duration::from_secs(5);
/// The network counts as congested for this long after a slow message last made progress.
const CONGESTED_FOR: Duration = Duration::from_secs(1);
/// A timeout that was extended is computed again at this interval.
pub(crate) const RECHECK: Duration = Duration::from_millis(100);

/// The median of the last three samples that did not overlap in time. One pause, however many operations it
/// delays, does not move it; a lasting change does with the second sample.
#[derive(Debug, Default)]
pub(crate) struct Estimate {
    samples: [Duration; 3],
    last_end: Option<Instant>,
    logged: Option<(Instant, Duration)>,
}

impl Estimate {
    /// Adds a sample. Returns the estimate if it should be logged as slow.
    fn record(&mut self, began: Instant, ended: Instant) -> Option<Duration> {
        let took = ended.saturating_duration_since(began).min(LATENCY_MAX);
        let first = self.last_end.is_none();
        self.samples = match self.last_end {
            Some(last_end) if began < last_end => return None,
            Some(_) => [self.samples[1], self.samples[2], took],
            None => [took, Duration::ZERO, took],
        };
        self.last_end = Some(ended);
        let value = self.get();
        let known = self.logged.is_some_and(|(at, logged)| ended < at + LOG_INTERVAL && value < logged * 2);
        if first || known || value < SLOW {
            return None;
        }
        self.logged = Some((ended, value));
        Some(value)
    }

    fn get(&self) -> Duration {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[1]
    }
}

/// The smallest sample of the last one or two periods. Unlike [`Estimate`], it does not rise with the load.
#[derive(Debug, Default)]
struct Floor {
    /// The start and the minimum of the current period.
    current: Option<(Instant, Duration)>,
    previous: Duration,
}

impl Floor {
    const PERIOD: Duration = Duration::from_secs(2);

    fn record(&mut self, took: Duration, now: Instant) {
        match &mut self.current {
            Some((start, least)) if now < *start + Self::PERIOD => *least = took.min(*least),
            current => self.previous = current.replace((now, took)).map_or(took, |(_, least)| least),
        }
    }

    fn get(&self) -> Duration {
        self.current.map_or(Duration::ZERO, |(_, least)| least.min(self.previous))
    }
}

/// The part of a measured latency that the configured timeouts do not allow for.
pub(crate) fn excess(measured: Duration) -> Duration {
    planted::latency_allowance(measured.saturating_sub(FAST).min(LATENCY_MAX))
}

/// The time that `bytes` take on the slowest supported link.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    planted::latency_allowance(Duration::from_millis(bytes as u64 * 1000 / RATE_MIN as u64))
}

/// The longest time until a receiver must send a flow-control update.
pub(crate) fn window_time() -> Duration {
    transfer_time(STREAM_WINDOW_BYTES as usize)
}

/// Measurements that concern the whole node.
#[derive(Debug, Default)]
pub(crate) struct Local {
    pub(crate) vitals: Vitals,
    disk: Mutex<Estimate>,
    congested_at: Mutex<Option<Instant>>,
    /// When the last long apply began, and how long peers may be busy from then on.
    busy: Mutex<Option<(Instant, Duration)>>,
}

impl Local {
    /// A WAL write that was queued at `began` is complete.
    pub(crate) fn wal_written(&self, began: Instant) {
        let slow = self.disk.lock().record(began, Instant::now());
        if let Some(took) = slow {
            mark!("slow disk extends timeouts");
            tracing::warn!(
                wal_write_ms = took.as_millis(),
                "slow disk: extending election and write timeouts"
            );
        }
    }

    /// The excess latency of a WAL write, including its wait for the previous sync.
    pub(crate) fn disk(&self) -> Duration {
        excess(self.disk.lock().get())
    }

    /// Entries were applied from `began` until now. If that took long, the other replicas will be as busy with them.
    pub(crate) fn applied(&self, began: Instant) {
        let busy_for = excess(began.elapsed()) * 4;
        if !busy_for.is_zero() && busy_for > self.peers_busy() / 2 {
            *self.busy.lock() = Some((began, busy_for));
        }
    }

    fn peers_busy(&self) -> Duration {
        let busy = self.busy.lock().filter(|(began, busy_for)| began.elapsed() < *busy_for * 2);
        busy.map_or(Duration::ZERO, |(_, busy_for)| busy_for)
    }

    /// Another part of a slowly arriving message was received.
    pub(crate) fn note_congestion(&self, now: Instant) {
        *self.congested_at.lock() = Some(now);
    }

    /// How long small messages may queue behind the large ones that this node is receiving.
    pub(crate) fn queue_delay(&self) -> Duration {
        let congested = self.congested_at.lock().is_some_and(|at| at.elapsed() < CONGESTED_FOR);
        if congested { excess(QUEUE_DELAY_MAX) } else { Duration::ZERO }
    }
}

/// Measurements of the network path to one peer, over all connections to it.
#[derive(Debug)]
pub(crate) struct Path {
    name: String,
    pub(crate) local: Arc<Local>,
    round_trip: Mutex<Estimate>,
    base_round_trip: Mutex<Floor>,
    late_replies: Mutex<LateReplies>,
    is_timing_out: AtomicBool,
    /// When the newest successful dial began, and how long it took.
    connect: Mutex<Option<(Instant, Duration)>>,
    /// The size of a full TCP segment on the newest connection, or 0 if it is unknown.
    pub(crate) segment_bytes: AtomicUsize,
    unacknowledged: AtomicUsize,
    /// When a socket last accepted some of those bytes.
    wrote_at: Mutex<Instant>,
    /// When the peer last reported that entries are arriving. `None` if it sends no progress frames.
    progress_at: Mutex<Option<Instant>>,
    /// When it last reported that any large message is arriving, or the current backlog began.
    moved_at: Mutex<Instant>,
    backlog_began_at: Mutex<Instant>,
    lost_at: Mutex<Option<Instant>>,
    /// Notified when the connection for small calls is closed or reset.
    pub(crate) closed: Notify,
}

impl Path {
    pub(crate) fn new(name: String, local: Arc<Local>) -> Arc<Self> {
        Arc::new(Self {
            name,
            local,
            round_trip: Mutex::default(),
            base_round_trip: Mutex::default(),
            late_replies: Mutex::default(),
            is_timing_out: AtomicBool::new(false),
            connect: Mutex::default(),
            segment_bytes: AtomicUsize::new(0),
            unacknowledged: AtomicUsize::new(0),
            wrote_at: Mutex::new(Instant::now()),
            progress_at: Mutex::default(),
            moved_at: Mutex::new(Instant::now()),
            backlog_began_at: Mutex::new(Instant::now()),
            lost_at: Mutex::default(),
            closed: Notify::new(),
        })
    }

    /// The peer's number, or its address before bootstrap.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// A small request sent at `began` has its reply.
    pub(crate) fn replied(&self, began: Instant) {
        let now = Instant::now();
        self.late_replies.lock().record_exact(now.saturating_duration_since(began));
        self.record_reply(began, now);
    }

    /// The same for a request that had to wait for its connection. It may have waited for only a part of the dial, so its
    /// round trip is a guess, which can be far too short.
    pub(crate) fn replied_after_dial(&self, began: Instant) {
        self.record_reply(began + self.connect_slack() / 2, Instant::now());
    }

    fn record_reply(&self, began: Instant, now: Instant) {
        self.base_round_trip.lock().record(now.saturating_duration_since(began), now);
        self.is_timing_out.store(false, Ordering::Relaxed);
        self.record_lateness(began, now);
        let slow = self.round_trip.lock().record(began, now);
        if let Some(took) = slow {
            mark!("slow link extends timeouts");
            tracing::warn!(
                peer = self.name,
                round_trip_ms = took.as_millis(),
                "slow link to peer: extending heartbeat and election timeouts"
            );
        }
    }

    /// A small request sent at `began` has got no reply in time. Only the first of a series is news.
    pub(crate) fn timed_out(&self, began: Instant) {
        if !self.is_timing_out.swap(true, Ordering::Relaxed) {
            self.local.vitals.note_timeout();
            self.record_lateness(began, Instant::now());
        }
    }

    /// This process has not run since `began`, so it would have been late with any reply to the peer.
    pub(crate) fn was_paused(&self, began: Instant) {
        self.late_replies.lock().record_pause(began, Instant::now(), self.local.vitals.tolerance());
    }

    fn record_lateness(&self, began: Instant, now: Instant) {
        let is_loaded = !self.backlog().is_zero() || !self.local.queue_delay().is_zero();
        self.late_replies.lock().record(began, now, self.local.vitals.tolerance(), is_loaded);
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.lock().get()
    }

    pub(crate) fn speed(&self) -> LinkSpeed {
        self.late_replies.lock().speed(Instant::now())
    }

    pub(crate) fn forget_speed(&self) {
        *self.late_replies.lock() = LateReplies::default();
    }

    /// The round trip without the time that messages wait in queues.
    pub(crate) fn base_round_trip(&self) -> Duration {
        self.base_round_trip.lock().get()
    }

    /// Records a dial, and returns `false` if a later one has overtaken it. Such a dial has waited for the peer to come up,
    /// so its duration says nothing about the path.
    pub(crate) fn connected(&self, began: Instant, took: Duration) -> bool {
        let mut newest = self.connect.lock();
        let is_newest = newest.is_none_or(|(newest_began, _)| newest_began <= began);
        if is_newest {
            *newest = Some((began, took));
        }
        is_newest
    }

    /// Slack for a request that has to open a connection first.
    pub(crate) fn connect_slack(&self) -> Duration {
        excess(self.connect.lock().map_or(Duration::ZERO, |(_, took)| took)) * 2
    }

    /// The peer stopped responding even to small messages.
    pub(crate) fn lost(&self) {
        *self.lost_at.lock() = Some(Instant::now());
    }

    pub(crate) fn lost_since(&self, since: Instant) -> bool {
        self.lost_at.lock().is_some_and(|at| at >= since)
    }

    /// Whether the peer was lost and has not replied since. Its last measurements then say nothing about the others.
    pub(crate) fn is_down(&self) -> bool {
        let lost_at = *self.lost_at.lock();
        lost_at > self.round_trip.lock().last_end
    }

    /// Counts `bytes` as in flight to the peer until the guard is dropped.
    pub(crate) fn sending(self: &Arc<Self>, bytes: usize) -> Sending {
        let before = self.unacknowledged.fetch_add(bytes, Ordering::Relaxed);
        if (before..before + bytes).contains(&RATE_MIN) {
            let now = Instant::now();
            *self.backlog_began_at.lock() = now;
            *self.moved_at.lock() = now;
        }
        Sending { path: self.clone(), bytes }
    }

    pub(crate) fn wrote(&self, now: Instant) {
        *self.wrote_at.lock() = now;
    }

    /// The time that the bytes in flight may need, beyond the second that every timeout allows. Zero if no socket
    /// has accepted any for [`window_time`].
    pub(crate) fn backlog(&self) -> Duration {
        if self.wrote_at.lock().elapsed() > window_time() {
            return Duration::ZERO;
        }
        transfer_time(self.unacknowledged.load(Ordering::Relaxed).saturating_sub(RATE_MIN))
    }

    /// Whether the peer sends progress frames. Releases up to 0.1.3 do not.
    pub(crate) fn reports_progress(&self) -> bool {
        self.progress_at.lock().is_some()
    }

    pub(crate) fn set_reports_progress(&self, reports: bool) {
        let mut progress_at = self.progress_at.lock();
        *progress_at = reports.then(|| progress_at.unwrap_or_else(Instant::now));
    }

    /// A progress frame was received on the connection for entries.
    pub(crate) fn entries_arrived(&self) {
        *self.progress_at.lock() = Some(Instant::now());
    }

    /// A progress frame has shown that large messages get through.
    pub(crate) fn backlog_moved(&self) {
        *self.moved_at.lock() = Instant::now();
    }

    /// Like [`Path::backlog`], but zero once entries have stopped arriving and the peer has had the time to store them.
    pub(crate) fn moving_backlog(&self) -> Duration {
        let backlog = self.backlog();
        let gap_max = MOVING_FOR + self.heartbeat_slack() + backlog / STORE_SPEEDUP;
        let has_stopped = self.progress_at.lock().is_some_and(|at| at.elapsed() > gap_max);
        if has_stopped { Duration::ZERO } else { backlog }
    }

    /// Slack for the peer's next heartbeat. Bytes in flight to the peer do not count: they pile up when it is dead.
    pub(crate) fn heartbeat_slack(&self) -> Duration {
        excess(self.round_trip()) * 2 + self.local.queue_delay()
    }

    /// Slack for the reply to a small request.
    pub(crate) fn reply_slack(&self) -> Duration {
        self.reply_slack_behind(self.outbound_delay())
    }

    /// The same for a request that was sent at `sent`. It cannot queue behind a backlog that began later.
    pub(crate) fn reply_slack_since(&self, sent: Instant) -> Duration {
        let is_ahead = sent < *self.backlog_began_at.lock();
        self.reply_slack_behind(if is_ahead { Duration::ZERO } else { self.outbound_delay() })
    }

    fn reply_slack_behind(&self, outbound_delay: Duration) -> Duration {
        let queued = outbound_delay.max(self.local.queue_delay());
        excess(self.round_trip()) * 4 + queued + self.local.peers_busy()
    }

    /// How long a small request may queue behind the bytes in flight. Those also pile up in front of a link that is cut, but
    /// then none of them arrive.
    fn outbound_delay(&self) -> Duration {
        // Most of a backlog waits in its own socket, where it delays no other connection.
        let delay = (self.backlog() / 8).min(QUEUE_DELAY_MAX);
        let has_stopped = || {
            self.reports_progress() && self.moved_at.lock().elapsed() > MOVING_FOR + self.heartbeat_slack()
        };
        if delay.is_zero() || has_stopped() { Duration::ZERO } else { delay }
    }
}

/// Bytes in flight on a [`Path`].
pub(crate) struct Sending {
    path: Arc<Path>,
    bytes: usize,
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.path.unacknowledged.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Waits for `future` for `base`, and then for as long as the overrun is within the current `slack`.
pub(crate) async fn within<T>(
    base: Duration,
    slack: impl Fn() -> Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = std::pin::pin!(future);
    let due = Instant::now() + base;
    let mut next = due;
    loop {
        if let Ok(output) = timeout_at!(next, &mut future).await {
            return Some(output);
        }
        let (now, end) = (Instant::now(), due + slack());
        if now >= end {
            return None;
        }
        next = end.min(now + RECHECK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_ignores_one_pause_and_follows_a_lasting_change() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let mut estimate = Estimate::default();
        let mut sample = |from, to| {
            let logged = estimate.record(start + ms(from), start + ms(to));
            (estimate.get(), logged.is_some())
        };
        assert_eq!(sample(0, 1), (ms(1), false));
        for from in [10, 20, 30] {
            assert_eq!(sample(from, 3000), (ms(1), false));
        }
        assert_eq!(sample(3000, 3001), (ms(1), false));
        assert_eq!(sample(3100, 3101), (ms(1), false));
        assert_eq!(sample(4000, 4300), (ms(1), false));
        assert_eq!(sample(4300, 4600), (ms(300), true));
        assert_eq!(sample(4600, 4900), (ms(300), false));
    }

    #[test]
    fn a_dial_that_waited_for_a_restart_extends_no_timeout() {
        let (path, start, seconds) =
            (Path::new("2".into(), Arc::default()), Instant::now(), Duration::from_secs);
        path.connected(start + seconds(10), Duration::ZERO);
        path.connected(start, seconds(11));
        assert_eq!(path.connect_slack(), Duration::ZERO);
        path.connected(start + seconds(12), seconds(3));
        assert!(path.connect_slack() > seconds(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_joins_a_slow_dial_does_not_make_later_replies_late() {
        let path = Path::new("2".into(), Arc::default());
        path.local.vitals.set_election_timeout_min(Duration::from_millis(200));
        path.connected(Instant::now(), Duration::from_secs(1));
        for reply in [Path::replied_after_dial, Path::replied, Path::replied, Path::replied] {
            let began = Instant::now();
            weir_env::time::sleep(Duration::from_millis(240)).await;
            reply(&path, began);
        }
        assert_eq!(path.speed(), LinkSpeed::Normal);
    }

    #[test]
    fn bytes_in_flight_extend_replies_but_not_the_wait_for_heartbeats() {
        let path = Path::new("2".into(), Arc::default());
        let sending = path.sending(8 << 20);
        assert_eq!((path.reply_slack(), path.heartbeat_slack()), (QUEUE_DELAY_MAX, Duration::ZERO));
        drop(sending);
        assert_eq!(path.reply_slack(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_in_flight_extend_replies_only_while_they_arrive() {
        let path = Path::new("2".into(), Arc::default());
        path.set_reports_progress(true);
        weir_env::time::sleep(MOVING_FOR * 2).await;
        let _sending = path.sending(8 << 20);
        assert_eq!(path.reply_slack(), QUEUE_DELAY_MAX, "the first report is not due yet");
        weir_env::time::sleep(MOVING_FOR * 2).await;
        assert_eq!(path.reply_slack(), Duration::ZERO);
        path.backlog_moved();
        assert_eq!(path.reply_slack(), QUEUE_DELAY_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_in_flight_extend_only_the_requests_behind_them() {
        let (path, earlier) = (Path::new("2".into(), Arc::default()), Instant::now());
        weir_env::time::sleep(RECHECK).await;
        let _sending = path.sending(8 << 20);
        assert_eq!(path.reply_slack_since(earlier), Duration::ZERO);
        assert_eq!(path.reply_slack_since(Instant::now()), QUEUE_DELAY_MAX);
    }
}
