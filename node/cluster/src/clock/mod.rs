//! The cluster clock, which provides batch timestamps ("stamps"). It starts at wall time, advances with the
//! monotonic clock, and is gradually corrected (slewed) toward wall time.
//!
//! While slewing, cluster time runs at most 10% faster or slower than real time. It jumps only forward, and
//! only if a majority of the wall clocks have jumped (`step.rs`). A node whose wall clock is far from the
//! cluster's median follows the median instead. A node issues no timestamp until it has heard a peer's clock.
//! See `docs/guarantees.md`.
//!
//! Nodes announce cluster time to each other, so one that starts continues from its peers' time (`announced.rs`).
//! When a standby is promoted, its clock restarts from the old primary's time (`start.rs`).
//! A jump of the monotonic clock is checked with a peer (`gap.rs`).

mod announced;
mod gap;
mod start;
mod step;

pub use announced::AnnouncedTime;

use gap::{GAP_MIN, Gap};
use parking_lot::Mutex;
use start::HeldBack;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use step::{STEP_US_MIN, StepDetector};
use tokio::sync::{Notify, watch};
use weir_env::Clock;
use weir_env::mark;
use weir_raft::NodeId;
use weir_stream::transfer::ClockStart;

/// Slewing corrects the clock by at most the elapsed time divided by this number.
const SLEW_DIVISOR: i64 = 10;

/// How long a reading of a peer's clock counts as current. An older reading is unreliable, because the clock
/// may have been corrected since. Peers announce their clocks every second.
const FRESH: Duration = Duration::from_secs(5);

/// The longest delay between a promotion and its arrival at this node that the clock makes up for.
const START_DELAY_MAX: Duration = Duration::from_secs(10);

const STEPS_KEPT: usize = 8;

/// A reading of a peer's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// The peer's current time in Unix milliseconds, measured with a fast round trip.
    Measured(u64),
    /// A lower bound for the peer's current time, from a message that was in flight for an unknown time.
    AtLeast(u64),
}

/// The cluster clock of one node. It provides the `now_ms` of batch timestamps, and is cheap to share.
pub struct StampClock {
    clock: Arc<dyn Clock>,
    skew_us_max: i64,
    /// The monotonic time at which this node started.
    created: Duration,
    /// Whether enough of the peers' clocks are known for this node to issue timestamps.
    known: AtomicBool,
    became_known: Notify,
    /// There is no gap before this monotonic time, which lets [`StampClock::is_running`] avoid the lock.
    runs_until_ms: AtomicU64,
    gap_ended: watch::Sender<()>,
    /// The latest timestamp seen in a replicated log or adopted from a peer, which is a lower bound for cluster time.
    floor_ms: AtomicU64,
    /// The epoch of the last [`ClockStart`]. It changes only under the lock of `state`.
    start_epoch: AtomicU64,
    state: Mutex<State>,
}

struct State {
    at: Duration,
    value_us: i64,
    /// Whether the clock has issued a timestamp, agreed with a majority of the wall clocks, or resumed from a time that
    /// differs from them. Until then it jumps straight to its target time instead of slewing.
    settled: bool,
    has_stamped: bool,
    start: ClockStart,
    held_back: Option<HeldBack>,
    steps: StepDetector,
    gap: Gap,
    /// The start and end of the most recent forward steps, in Unix milliseconds.
    stepped: Vec<(u64, u64)>,
    /// The number of clocks that count, including this node's.
    nodes: usize,
    /// The peers whose clocks count. While this is `None`, every peer's clock counts.
    peers: Option<BTreeSet<NodeId>>,
    heard: BTreeMap<NodeId, Heard>,
    /// Whether the warning that this node's wall clock is far from the median has been logged.
    warned: bool,
}

/// The latest reading of one peer's wall clock.
struct Heard {
    /// The peer's wall clock minus this node's monotonic clock, in microseconds. A jump of this node's wall
    /// clock does not affect it.
    offset_us: i64,
    measured: bool,
    /// When the reading was taken, by the monotonic clock.
    at: Duration,
}

impl Heard {
    fn is_fresh(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) <= FRESH
    }
}

impl State {
    fn ignores(&self, peer: NodeId) -> bool {
        self.peers.as_ref().is_some_and(|peers| !peers.contains(&peer))
    }

    /// Whether this node and the peers with fresh readings are no majority.
    fn is_minority(&self, now: Duration) -> bool {
        let fresh = self.heard.values().filter(|heard| heard.is_fresh(now)).count();
        (fresh + 1) * 2 <= self.nodes
    }

    /// The offsets of the peers' fresh readings, or of all readings if the fresh ones and this node are no majority.
    fn peer_offsets_us(&self, now: Duration) -> impl Iterator<Item = i64> {
        let is_minority = self.is_minority(now);
        self.heard
            .values()
            .filter(move |heard| is_minority || heard.is_fresh(now))
            .map(|heard| heard.offset_us)
    }

    /// Returns the clock offset that the cluster follows: the median of the fresh readings and `own_us`. It
    /// picks an earlier reading where needed, so that a minority of all `nodes` can never move the result
    /// forward. Without fresh readings from a majority, it returns the earliest reading of any age.
    ///
    /// Running behind is the safer error: a key that expires early is lost, and one that expires late is not.
    fn agreed(&self, own_us: i64, now: Duration) -> i64 {
        let sorted = |all: &mut dyn Iterator<Item = &Heard>| {
            let mut all: Vec<i64> = all.map(|heard| heard.offset_us).chain([own_us]).collect();
            all.sort_unstable();
            all
        };
        let fresh = sorted(&mut self.heard.values().filter(|heard| heard.is_fresh(now)));
        if fresh.len() * 2 <= self.nodes {
            return sorted(&mut self.heard.values())[0];
        }
        let wrong_most = (self.nodes - 1) / 2;
        fresh[((fresh.len() - 1) / 2).min(fresh.len() - 1 - wrong_most)]
    }

    /// Returns the offset above which cluster time is ahead of a majority of all `nodes`, by their last readings of
    /// any age. A node that was never heard counts as the latest clock.
    ///
    /// A node that is cut off does not go beyond its own clock. The others may have been set back too, and it would pull
    /// them forward when it returns.
    fn ceiling(&self, own_us: i64, now: Duration) -> i64 {
        let mut all: Vec<i64> = self.heard.values().map(|heard| heard.offset_us).chain([own_us]).collect();
        all.sort_unstable();
        let median_us = all[(self.nodes / 2).min(all.len() - 1)];
        if self.is_minority(now) { median_us.min(own_us) } else { median_us }
    }
}

/// The offset that a majority of all nodes has reached or passed, by fresh readings taken at or after `since`.
fn majority_us(
    heard: &BTreeMap<NodeId, Heard>,
    nodes: usize,
    own_us: i64,
    now: Duration,
    since: Duration,
) -> Option<i64> {
    let peers = heard.values().filter(|heard| heard.at >= since && heard.is_fresh(now));
    let mut offsets: Vec<i64> =
        peers.map(|heard| heard.offset_us).chain((now >= since).then_some(own_us)).collect();
    offsets.sort_unstable();
    offsets.into_iter().nth_back(nodes / 2)
}

impl StampClock {
    /// Creates a clock that starts at wall time. `skew_ms_max` is the setting `clock-skew-ms-max`, and
    /// `peers` is the number of other nodes.
    pub fn new(clock: Arc<dyn Clock>, skew_ms_max: u64, peers: usize) -> Self {
        let state = State {
            at: clock.mono(),
            value_us: micros_of(clock.wall_ms()),
            settled: false,
            has_stamped: false,
            start: ClockStart::default(),
            held_back: None,
            steps: StepDetector::new(),
            gap: Gap::default(),
            stepped: Vec::new(),
            nodes: peers + 1,
            peers: None,
            heard: BTreeMap::new(),
            warned: false,
        };
        StampClock {
            created: state.at,
            clock,
            skew_us_max: micros_of(skew_ms_max),
            known: AtomicBool::new(peers == 0),
            became_known: Notify::new(),
            runs_until_ms: AtomicU64::new(0),
            gap_ended: watch::channel(()).0,
            floor_ms: AtomicU64::new(0),
            start_epoch: AtomicU64::new(0),
            state: Mutex::new(state),
        }
    }

    /// Sets `clock-step-ms-max`. Raising it accepts a step that was refused.
    pub fn set_step_ms_max(&self, step_ms_max: u64) {
        self.state.lock().steps.step_us_max = micros_of(step_ms_max);
    }

    /// How far cluster time is behind the majority's clocks because of a refused step; 0 if there is none.
    pub fn refused_step_ms(&self) -> u64 {
        self.read(false);
        (self.state.lock().steps.refused_us() / 1000).unsigned_abs()
    }

    /// Records a peer's wall clock. A lower bound replaces a fresh measurement only if it shows a forward step.
    pub fn heard(&self, peer: NodeId, reading: Reading) {
        let (shows, measured) = match reading {
            Reading::Measured(ms) => (ms, true),
            Reading::AtLeast(ms) => (ms, false),
        };
        let all = {
            let mut state = self.state.lock();
            if state.ignores(peer) {
                return;
            }
            let at = self.clock.mono();
            let offset_us = micros_of(shows) - self.mono_us();
            let is_better = |known: &Heard| {
                known.measured && known.is_fresh(at) && offset_us - known.offset_us <= STEP_US_MIN
            };
            if measured || !state.heard.get(&peer).is_some_and(is_better) {
                state.heard.insert(peer, Heard { offset_us, measured, at });
            }
            self.warn(&mut state);
            state.heard.len() + 1 >= state.nodes
        };
        if all {
            self.set_known();
        }
    }

    /// Records that every peer has been asked for its clock. If a majority of the clocks is known, the node
    /// stops waiting for the rest. A minority is not enough, because all of its clocks could be wrong.
    pub fn everybody_asked(&self) {
        let state = self.state.lock();
        if (state.heard.len() + 1) * 2 > state.nodes {
            self.set_known();
        }
    }

    /// Sets the peers whose clocks count, and forgets the readings of all others.
    pub fn set_peers(&self, peers: BTreeSet<NodeId>) {
        let mut state = self.state.lock();
        state.heard.retain(|peer, _| peers.contains(peer));
        if state.heard.len() == peers.len() {
            self.set_known();
        }
        state.gap.has_witness &= !peers.is_empty();
        (state.nodes, state.peers) = (peers.len() + 1, Some(peers));
    }

    /// Stops waiting for a majority of all clocks if a majority of `voters` is known, counting `me`. Time then follows
    /// the earliest known clock until more nodes are up.
    pub fn accept_majority_of(&self, voters: &[NodeId], me: NodeId) {
        let state = self.state.lock();
        let known = voters.iter().filter(|voter| **voter == me || state.heard.contains_key(voter));
        if known.count() * 2 > voters.len() {
            self.set_known();
        }
    }

    /// Records a timestamp that a leader issued, as a lower bound for cluster time.
    pub fn saw(&self, stamp_ms: u64) {
        self.floor_ms.fetch_max(stamp_ms, Ordering::Relaxed);
    }

    /// As [`StampClock::saw`], but ignores a timestamp from before the clock was last restarted by a
    /// promotion. `start_epoch` is the epoch of the last clock start in the log that contains the timestamp.
    #[doc(hidden)]
    pub fn saw_since(&self, start_epoch: u64, stamp_ms: u64) {
        // The lock keeps a promotion from resetting the floor between the check and the update.
        let state = self.state.lock();
        if start_epoch >= state.start.epoch {
            self.saw(stamp_ms);
        }
    }

    /// Restarts the clock from the old primary's time after a promotion. This is the only operation that sets
    /// the clock of a serving node back.
    ///
    /// A start with an older epoch than the current one is ignored. A start with the same epoch is used only
    /// if its wall time is earlier, which means that the wall clocks were corrected.
    #[doc(hidden)]
    pub fn start_at(&self, start: ClockStart) {
        if start.epoch < self.start_epoch().max(1) {
            return;
        }
        let mut state = self.state.lock();
        if start.epoch == state.start.epoch && start.wall_ms < state.start.wall_ms {
            let correction_us =
                micros_of(std::mem::replace(&mut state.start.wall_ms, start.wall_ms) - start.wall_ms);
            state.held_back = state.held_back.and_then(|held| held.corrected(correction_us));
            if !state.has_stamped {
                // After a process restart, the clock resumed from the uncorrected start in the shards' logs,
                // and is therefore behind. It has issued no timestamp yet, so it can jump forward.
                let mono = self.clock.mono();
                // The readings of the peers' clocks may be older than the correction.
                let wall_us =
                    self.target_us(&state, self.own_us(), mono).min(micros_of(self.clock.wall_ms()));
                let free_us = state.value_us + mono.saturating_sub(state.at).as_micros() as i64;
                state.value_us = state.held_back.map_or(wall_us, |held| held.time_at(wall_us)).max(free_us);
                state.at = mono;
                state.steps.forget();
            }
        } else if self.start_epoch.fetch_max(start.epoch, Ordering::AcqRel) < start.epoch {
            let mono = self.clock.mono();
            let own_ms = (state.value_us / 1000) as u64 + mono.saturating_sub(state.at).as_millis() as u64;
            let own_delay_ms = state.start.log_time_ms(own_ms).saturating_sub(start.log_ms);
            (state.start, state.at, state.held_back) = (start, mono, HeldBack::of(start));
            let wall_us = self.target_us(&state, self.own_us(), state.at);
            // Time has kept running while the promotion was committed and applied. Either the wall clock or cluster time
            // may have stepped meanwhile, so the shorter delay counts. If the promotion is replayed after a restart, only
            // the node's uptime is certain to have passed.
            let wall_delay_ms = ((wall_us / 1000) as u64).saturating_sub(start.wall_ms);
            let delay = Duration::from_millis(own_delay_ms.min(wall_delay_ms)).min(START_DELAY_MAX);
            let delay_us = delay.min(mono.saturating_sub(self.created)).as_micros() as i64;
            let resumed_us = micros_of(start.time_ms) + delay_us - delay_us / SLEW_DIVISOR;
            let target_us = state.held_back.map_or(wall_us, |held| held.time_at(wall_us));
            state.value_us = target_us.max(resumed_us);
            state.settled |= resumed_us > target_us && self.is_known();
            state.stepped.clear();
            state.steps.forget();
            self.floor_ms.store(start.time_ms, Ordering::Relaxed);
        }
    }

    /// Returns how far all known wall clocks have been set back since the last promotion, up to the gap that
    /// remains between them and cluster time. Returns `None` if the clock is not closing such a gap.
    #[doc(hidden)]
    pub fn correction_ms(&self) -> Option<u64> {
        let (now_us, own_us) = (micros_of(self.now_ms()), self.own_us());
        let state = self.state.lock();
        let expected_us = state.held_back.map(|held| held.gap_at(now_us)).filter(|gap_us| *gap_us > 0)?;
        // A node that is down does not hold up the correction.
        let latest_us = state.peer_offsets_us(self.clock.mono()).fold(own_us, i64::max) + self.mono_us();
        let correction_us = if self.is_known() { expected_us - (latest_us - now_us).max(0) } else { 0 };
        Some((correction_us.max(0) / 1000).unsigned_abs())
    }

    /// [`StampClock::now_ms`] as a [log time](ClockStart::log_time_ms), which a promotion does not set back.
    #[doc(hidden)]
    pub fn log_now_ms(&self) -> u64 {
        loop {
            let (epoch, now_ms) = (self.start_epoch(), self.now_ms());
            let start = self.state.lock().start;
            if start.epoch == epoch {
                return start.log_time_ms(now_ms);
            }
        }
    }

    /// Returns the epoch of the clock's last restart by a promotion, or 0 if there was none.
    #[doc(hidden)]
    pub fn start_epoch(&self) -> u64 {
        self.start_epoch.load(Ordering::Acquire)
    }

    /// Whether this node may issue timestamps: it has no peers, or it knows enough of their clocks.
    pub fn is_known(&self) -> bool {
        self.known.load(Ordering::Acquire)
    }

    /// Returns once [`StampClock::is_known`].
    pub async fn known(&self) {
        let told = self.became_known.notified();
        if !self.is_known() {
            told.await;
        }
    }

    /// Whether cluster time is known, and does not stand still for an unconfirmed gap in the monotonic clock.
    #[doc(hidden)]
    pub fn is_running(&self) -> bool {
        if !self.is_known() {
            return false;
        }
        let mono = self.clock.mono();
        if (mono.as_millis() as u64) < self.runs_until_ms.load(Ordering::Relaxed) {
            return true;
        }
        let mut state = self.state.lock();
        let last = state.at;
        !state.gap.is_unconfirmed(last, mono)
    }

    /// Changes whenever the clock runs again after a gap.
    #[doc(hidden)]
    pub fn gap_ended(&self) -> watch::Receiver<()> {
        self.gap_ended.subscribe()
    }

    /// Ends a gap with a peer's reply to a call that was `sent` at that monotonic time. Unlike a request, which may have
    /// waited throughout a pause, a reply gives an upper bound for the peer's time. A peer without a `time` may have been
    /// paused too, so the gap is then believed.
    #[doc(hidden)]
    pub fn heard_reply(&self, peer: NodeId, time: Option<AnnouncedTime>, sent: Duration) {
        let mut state = self.state.lock();
        if state.ignores(peer) || !state.settled {
            return;
        }
        state.gap.has_witness = true;
        if state.gap.noticed_at.is_none_or(|noticed_at| sent < noticed_at) {
            return;
        }
        let mono = self.clock.mono();
        if let Some(time) = time.filter(|time| time.start.epoch == state.start.epoch) {
            let peer_us = micros_of(time.time_ms);
            let ahead_us = state.value_us + sent.saturating_sub(state.at).as_micros() as i64 - peer_us;
            if ahead_us > self.tolerance_us() {
                mark!("monotonic clock ran ahead");
                tracing::warn!(
                    ahead_ms = ahead_us / 1000,
                    "monotonic clock ran ahead; continuing from a peer's cluster time"
                );
                (state.at, state.value_us) = (mono, state.value_us.max(peer_us));
                state.steps.forget();
            }
        }
        self.advance_to(&mut state, mono, false);
    }

    /// How far the tolerated skew of their wall clocks can set the cluster times of two nodes apart.
    fn tolerance_us(&self) -> i64 {
        self.skew_us_max.saturating_mul(2).max(STEP_US_MIN)
    }

    fn set_known(&self) {
        if !self.known.swap(true, Ordering::AcqRel) {
            self.became_known.notify_waiters();
        }
    }

    /// What to add to this node's wall clock to get the cluster's median, in ms.
    pub fn median_offset_ms(&self) -> i64 {
        let own_us = self.own_us();
        (self.state.lock().agreed(own_us, self.clock.mono()) - own_us) / 1000
    }

    /// Returns cluster time minus the median wall clock, in ms, or 0 until [`StampClock::is_known`].
    ///
    /// Of two middle clocks, the nearer one counts, so one wrong clock causes no offset while another node is down.
    #[doc(hidden)]
    pub fn time_offset_ms(&self) -> i64 {
        if !self.is_known() {
            return 0;
        }
        let mut state = self.state.lock();
        self.advance(&mut state, false);
        let mut walls: Vec<i64> = state.peer_offsets_us(state.at).chain([self.own_us()]).collect();
        walls.sort_unstable();
        let cluster_us = state.value_us - state.at.as_micros() as i64;
        (cluster_us - cluster_us.clamp(walls[(walls.len() - 1) / 2], walls[walls.len() / 2])) / 1000
    }

    /// Returns this node's cluster time for its peers, or `None` while it is not sure of that time itself.
    #[doc(hidden)]
    pub fn announce(&self) -> Option<AnnouncedTime> {
        if !self.is_known() {
            return None;
        }
        let mut state = self.state.lock();
        let time_ms = self.advance(&mut state, false);
        let offset_us = state.value_us - self.target_us(&state, self.own_us(), state.at);
        (state.settled && state.gap.noticed_at.is_none()).then_some(AnnouncedTime {
            time_ms,
            offset_us,
            start: state.start,
            held_back: state.held_back,
        })
    }

    /// Records a peer's cluster time. Call it before [`StampClock::heard`], which may allow the first timestamp.
    #[doc(hidden)]
    pub fn heard_time(&self, peer: NodeId, time: AnnouncedTime) {
        if self.state.lock().ignores(peer) {
            return;
        }
        if !self.is_known() {
            // The node may not have replayed the last promotion yet.
            self.start_at(time.start);
        }
        let mut state = self.state.lock();
        if time.start.epoch != state.start.epoch {
            return;
        }
        if self.is_known() || state.has_stamped {
            self.advance(&mut state, false);
            if state.gap.noticed_at.is_some() || !self.should_catch_up(&state, &time) {
                return;
            }
            self.saw(time.time_ms);
        } else {
            self.saw(time.time_ms);
            if !time.differs_from_wall() {
                return;
            }
            // The node has not served yet, so its time may also go back, to before a step that its peers refused.
            (state.at, state.value_us) =
                (self.clock.mono(), micros_of(self.floor_ms.load(Ordering::Relaxed)));
            state.settled = true;
            state.steps.forget();
        }
        if time.start == state.start {
            state.held_back = time.held_back;
        }
        self.advance(&mut state, false);
    }

    /// Whether a running clock jumps to a peer's time. A jump shortens the locks that this node has granted, so it
    /// ignores a difference that the tolerated skew of the two wall clocks explains.
    fn should_catch_up(&self, state: &State, time: &AnnouncedTime) -> bool {
        let (peer_us, wall_us) = (micros_of(time.time_ms), self.target_us(state, self.own_us(), state.at));
        let exceeds_skew = peer_us - state.value_us.min(wall_us) > self.tolerance_us();
        peer_us > state.value_us && (exceeds_skew || (time.differs_from_wall() && !state.has_stamped))
    }

    /// As [`StampClock::now_ms`], for a batch timestamp. After the first call, the clock no longer jumps back
    /// to follow the wall clocks.
    pub fn stamp_ms(&self) -> u64 {
        self.read(true)
    }

    /// Returns cluster time in Unix milliseconds. Once a timestamp has been issued, only a promotion can make
    /// it decrease.
    pub fn now_ms(&self) -> u64 {
        self.read(false)
    }

    /// The start and end of the recent forward steps between two stamps, oldest first.
    pub fn steps_between(&self, earlier_ms: u64, later_ms: u64) -> Vec<(u64, u64)> {
        let is_between =
            |(from_ms, to_ms): &(u64, u64)| (earlier_ms..later_ms).contains(&from_ms.midpoint(*to_ms));
        self.state.lock().stepped.iter().copied().filter(is_between).collect()
    }

    /// Returns the node's own wall clock, for use by planted bugs.
    pub fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn mono_us(&self) -> i64 {
        i64::try_from(self.clock.mono().as_micros()).unwrap_or(i64::MAX)
    }

    /// This node's wall clock minus its monotonic one.
    fn own_us(&self) -> i64 {
        micros_of(self.clock.wall_ms()) - self.mono_us()
    }

    fn warn(&self, state: &mut State) {
        let own_us = self.own_us();
        let offset_us = state.agreed(own_us, self.clock.mono()) - own_us;
        let far = offset_us.abs() > self.skew_us_max;
        if far && !state.warned {
            mark!("wall clock is far from the median");
            tracing::warn!(
                offset_ms = offset_us / 1000,
                "wall clock is far from the cluster's median; following the median"
            );
        }
        state.warned = far;
    }

    /// The wall time toward which the clock slews: this node's, unless that is far from the median.
    fn target_us(&self, state: &State, own_us: i64, mono: Duration) -> i64 {
        let median_us = state.agreed(own_us, mono);
        self.mono_us() + if (median_us - own_us).abs() > self.skew_us_max { median_us } else { own_us }
    }

    fn read(&self, stamp: bool) -> u64 {
        self.advance(&mut self.state.lock(), stamp)
    }

    /// Brings `state` up to the present, and returns cluster time.
    fn advance(&self, state: &mut State, stamp: bool) -> u64 {
        let mono = self.clock.mono();
        if state.gap.is_unconfirmed(state.at, mono) {
            state.has_stamped |= stamp;
            return ((state.value_us / 1000) as u64).max(self.floor_ms.load(Ordering::Relaxed));
        }
        self.advance_to(state, mono, stamp)
    }

    fn advance_to(&self, state: &mut State, mono: Duration, stamp: bool) -> u64 {
        self.runs_until_ms.store((mono + GAP_MIN).as_millis() as u64, Ordering::Relaxed);
        if state.gap.noticed_at.take().is_some() {
            self.gap_ended.send_replace(());
        }
        let own_us = self.own_us();
        let wall_us = self.target_us(state, own_us, mono);
        let mut target_us =
            state.held_back.filter(|_| !state.settled).map_or(wall_us, |held| held.time_at(wall_us));
        let elapsed_us = mono.saturating_sub(state.at).as_micros() as i64;
        let free_us = state.value_us + elapsed_us;
        if state.settled && free_us - target_us > 1000 {
            // While nodes are missing, the earlier clock may be the wrong one. Falling behind with it would end in a step
            // forward when they return, which expires keys early.
            let ceiling_us = self.mono_us() + state.ceiling(own_us, mono);
            if ceiling_us - target_us > self.skew_us_max {
                target_us = free_us.min(ceiling_us);
            }
        }
        // Carry over the remainder of the division, so that frequent reads do not round the correction down
        // to zero.
        let most = (state.at.as_micros() as i64 % SLEW_DIVISOR + elapsed_us) / SLEW_DIVISOR;
        // Ignore a difference of up to a millisecond, which is the resolution of the wall clock.
        let apart = target_us - free_us;
        let step = match apart.abs() {
            0..=1000 => 0,
            _ if !state.settled => apart,
            _ => apart.clamp(-most, most),
        };
        let (was_settled, floor_us) = (state.settled, micros_of(self.floor_ms.load(Ordering::Relaxed)));
        // A clock that resumes ahead of the wall clocks must run from there, even if nothing is written.
        state.settled |= stamp || (floor_us > target_us && self.is_known());
        state.has_stamped |= stamp;
        state.at = mono.max(state.at);
        // A clock that is behind the replicated timestamps jumps to them. Otherwise time would stand still
        // until the clock had caught up.
        state.value_us = (free_us + step).max(floor_us);
        if apart.abs() > STEP_US_MIN / 2 || !state.settled || state.steps.is_pending() {
            self.compare_with_majority(state, own_us, mono);
        }
        let (slewed_ms, now_ms) = (((free_us + step) / 1000) as u64, (state.value_us / 1000) as u64);
        if was_settled && state.value_us - (free_us + step) > STEP_US_MIN / 2 {
            if state.stepped.len() == STEPS_KEPT {
                state.stepped.remove(0);
            }
            state.stepped.push((slewed_ms, now_ms));
        }
        now_ms
    }

    fn compare_with_majority(&self, state: &mut State, own_us: i64, now: Duration) {
        let nodes = state.nodes;
        let gap_us = state.held_back.map_or(0, |held| held.gap_at(state.value_us));
        let cluster_us = state.value_us - now.as_micros() as i64;
        if state.settled {
            let majority = |since| majority_us(&state.heard, nodes, own_us, now, since);
            let step_us = state.steps.check(now, cluster_us + gap_us, majority).unwrap_or(0);
            state.value_us += step_us;
            state.held_back = state.held_back.map(|held| held.shifted(step_us));
        } else {
            // Settle as soon as a majority agrees, even if this node leads no shard. An unsettled clock would
            // follow a step that the leaders refused, and write it to the log once this node is elected.
            let peers = state.heard.values().filter(|heard| heard.is_fresh(now)).map(|heard| heard.offset_us);
            let agreeing = peers.chain([own_us]).filter(|offset_us| {
                (-STEP_US_MIN..=gap_us + STEP_US_MIN).contains(&(offset_us - cluster_us))
            });
            state.settled = agreeing.count() * 2 > nodes;
        }
    }
}

fn micros_of(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(1000)
}

#[cfg(test)]
mod tests;
