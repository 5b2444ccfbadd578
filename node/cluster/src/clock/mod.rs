//! The clock of stamps: wall time at start, advanced by the monotonic clock, slewed toward wall time.
//!
//! While slewing, cluster time gains or loses at most a tenth on real time. It steps only forward, and only with a
//! majority of the wall clocks (`step.rs`). A node far from its peers' median follows the median instead of its own wall
//! clock, and gives no stamp before it has heard a peer's. See `docs/guarantees.md`.
//!
//! When a standby is promoted, its clock starts again from the old primary's time (`start.rs`).

mod start;
mod step;

use parking_lot::Mutex;
use start::HeldBack;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use step::{STEP_US_MIN, StepDetector};
use tokio::sync::Notify;
use weir_env::Clock;
use weir_raft::NodeId;
use weir_stream::transfer::ClockStart;

/// Largest share of elapsed time by which the clock is corrected.
const SLEW_DIVISOR: i64 = 10;

/// What a peer's clock showed longer ago says nothing about what it shows: it may have been set right since. Peers tell
/// every second.
const FRESH: Duration = Duration::from_secs(5);

const STEPS_KEPT: usize = 8;

/// What was learnt about a peer's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// It shows this now, in ms since the Unix epoch, as exactly as a quick round trip tells.
    Measured(u64),
    /// It shows about this, or more: the message was under way for an unknown time.
    AtLeast(u64),
}

/// Produces `now_ms` of stamps. Cheap to share.
pub struct StampClock {
    clock: Arc<dyn Clock>,
    skew_us_max: i64,
    /// A first stamp may be given.
    known: AtomicBool,
    became_known: Notify,
    /// The latest replicated time seen: time was at least this.
    floor_ms: AtomicU64,
    /// The epoch of the last [`ClockStart`]. It changes only under the lock of `state`.
    start_epoch: AtomicU64,
    state: Mutex<State>,
}

struct State {
    at: Duration,
    value_us: i64,
    /// The clock has issued a stamp or agreed with a majority. Until then it adopts any time at once.
    settled: bool,
    has_stamped: bool,
    /// When an unsettled clock saw the latest stamp, by the monotonic clock. `None` if that was before it had heard its
    /// peers: the stamp then came from the node's own log, and the cluster's time may have stood still since.
    floor_seen_at: Option<Duration>,
    start: ClockStart,
    held_back: Option<HeldBack>,
    steps: StepDetector,
    /// From and to which time it last stepped forward, in milliseconds.
    stepped: Vec<(u64, u64)>,
    /// The number of clocks that count, including this node's.
    nodes: usize,
    /// The peers whose clocks count. Any peer does until they are set.
    peers: Option<BTreeSet<NodeId>>,
    heard: BTreeMap<NodeId, Heard>,
    /// The warning about this node's wall clock was given.
    warned: bool,
}

/// The latest word of a peer.
struct Heard {
    /// Its wall clock minus this node's monotonic one, in microseconds: a jump of this node's wall clock does not move it.
    offset_us: i64,
    measured: bool,
    /// When, by the monotonic clock.
    at: Duration,
}

impl Heard {
    fn is_fresh(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) <= FRESH
    }
}

impl State {
    /// The clock that the cluster goes by, out of those heard lately and `own`: the median, but never one that less than
    /// half of all `nodes` could have put ahead, however few were heard. Too early rather than too late, since keys that
    /// end too early are lost and keys that end late are not.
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
    /// Starts at wall time. `skew_ms_max`: see `clock-skew-ms-max`; `peers`: how many other nodes there are.
    pub fn new(clock: Arc<dyn Clock>, skew_ms_max: u64, peers: usize) -> Self {
        let state = State {
            at: clock.mono(),
            value_us: micros_of(clock.wall_ms()),
            settled: false,
            has_stamped: false,
            floor_seen_at: None,
            start: ClockStart::default(),
            held_back: None,
            steps: StepDetector::new(),
            stepped: Vec::new(),
            nodes: peers + 1,
            peers: None,
            heard: BTreeMap::new(),
            warned: false,
        };
        StampClock {
            clock,
            skew_us_max: micros_of(skew_ms_max),
            known: AtomicBool::new(peers == 0),
            became_known: Notify::new(),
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
            if state.peers.as_ref().is_some_and(|peers| !peers.contains(&peer)) {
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

    /// Every peer was asked for its clock: whoever has not answered by now is not waited for, once a majority is
    /// known: all of fewer may be wrong.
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

    /// Takes note of a stamp that a leader gave.
    pub fn saw(&self, stamp_ms: u64) {
        self.raise_floor(&mut self.state.lock(), stamp_ms);
    }

    /// As [`StampClock::saw`], unless the stamp was given before the clock's last start. `start_epoch` is that of the
    /// last start in the stamp's log.
    pub fn saw_since(&self, start_epoch: u64, stamp_ms: u64) {
        let mut state = self.state.lock();
        if start_epoch >= self.start_epoch() {
            self.raise_floor(&mut state, stamp_ms);
        }
    }

    fn raise_floor(&self, state: &mut State, stamp_ms: u64) {
        let has_risen = self.floor_ms.fetch_max(stamp_ms, Ordering::Relaxed) < stamp_ms;
        if has_risen && !state.settled {
            state.floor_seen_at = self.is_known().then(|| self.clock.mono());
        }
    }

    /// The earliest that cluster time can be at `mono`.
    ///
    /// A clock does not settle while cluster time is far ahead of the wall clocks, unless it leads. It then knows the
    /// time only from the stamps of others, whose clocks have since run at nine tenths of real time or faster.
    fn floor_us(&self, state: &State, mono: Duration) -> i64 {
        let seen_at = state.floor_seen_at.filter(|_| !state.settled);
        let elapsed_us = seen_at.map_or(0, |at| mono.saturating_sub(at).as_micros() as i64);
        micros_of(self.floor_ms.load(Ordering::Relaxed)) + elapsed_us - elapsed_us / SLEW_DIVISOR
    }

    /// Continues the time of the cluster that this one has taken over from, unless the clock has had this start or a
    /// later one. Only this sets the clock back. Of the same start, it takes only a correction of the wall time.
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
                // After a restart, the clock has resumed too early by the uncorrected start that its shards have logged.
                let mono = self.clock.mono();
                let wall_us = self.target_us(&state, self.own_us(), mono);
                let free_us = state.value_us + mono.saturating_sub(state.at).as_micros() as i64;
                state.value_us = state.held_back.map_or(wall_us, |held| held.time_at(wall_us)).max(free_us);
                state.at = mono;
                state.steps.forget();
            }
        } else if self.start_epoch.fetch_max(start.epoch, Ordering::AcqRel) < start.epoch {
            state.start = start;
            (state.at, state.held_back) = (self.clock.mono(), HeldBack::of(start));
            let wall_us = self.target_us(&state, self.own_us(), state.at);
            state.value_us =
                state.held_back.map_or(wall_us, |held| held.time_at(wall_us)).max(micros_of(start.time_ms));
            state.stepped.clear();
            state.steps.forget();
            state.floor_seen_at = None;
            self.floor_ms.store(start.time_ms, Ordering::Relaxed);
        }
    }

    /// How far all known wall clocks have been set back since the last start, as far as that matters. `None` unless the
    /// clock is still closing a gap to them.
    pub fn correction_ms(&self) -> Option<u64> {
        let (now_us, own_us) = (micros_of(self.now_ms()), self.own_us());
        let state = self.state.lock();
        let expected_us = state.held_back.map(|held| held.gap_at(now_us)).filter(|gap_us| *gap_us > 0)?;
        // A node that is down does not hold up the correction.
        let mono = self.clock.mono();
        let fresh = state.heard.values().filter(|heard| heard.is_fresh(mono)).count();
        let counted =
            state.heard.values().filter(|heard| heard.is_fresh(mono) || (fresh + 1) * 2 <= state.nodes);
        let latest_us = counted.map(|heard| heard.offset_us).fold(own_us, i64::max) + self.mono_us();
        let correction_us = if self.is_known() { expected_us - (latest_us - now_us).max(0) } else { 0 };
        Some((correction_us.max(0) / 1000).unsigned_abs())
    }

    /// [`StampClock::now_ms`] as a [log time](ClockStart::log_time_ms), which a promotion does not set back.
    pub fn log_now_ms(&self) -> u64 {
        loop {
            let (epoch, now_ms) = (self.start_epoch(), self.now_ms());
            let start = self.state.lock().start;
            if start.epoch == epoch {
                return start.log_time_ms(now_ms);
            }
        }
    }

    /// The epoch of the last start, or 0.
    pub fn start_epoch(&self) -> u64 {
        self.start_epoch.load(Ordering::Acquire)
    }

    /// Whether a stamp may be given: there are no peers, or it is known what their clocks show.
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

    /// [`StampClock::now_ms`] for a stamp. From the first one on, the clock never goes back.
    pub fn stamp_ms(&self) -> u64 {
        self.read(true)
    }

    /// Milliseconds since the Unix epoch; never falls once a stamp was given.
    pub fn now_ms(&self) -> u64 {
        self.read(false)
    }

    /// The start and end of the recent forward steps between two stamps, oldest first.
    pub fn steps_between(&self, earlier_ms: u64, later_ms: u64) -> Vec<(u64, u64)> {
        let is_between =
            |(from_ms, to_ms): &(u64, u64)| (earlier_ms..later_ms).contains(&from_ms.midpoint(*to_ms));
        self.state.lock().stepped.iter().copied().filter(is_between).collect()
    }

    /// The node's own wall clock, for bugs that are planted.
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
        let mut state = self.state.lock();
        let mono = self.clock.mono();
        let own_us = self.own_us();
        let wall_us = self.target_us(&state, own_us, mono);
        let target_us =
            state.held_back.filter(|_| !state.settled).map_or(wall_us, |held| held.time_at(wall_us));
        let elapsed_us = mono.saturating_sub(state.at).as_micros() as i64;
        let free_us = state.value_us + elapsed_us;
        // Frequent reads must not round the correction away.
        let most = (state.at.as_micros() as i64 % SLEW_DIVISOR + elapsed_us) / SLEW_DIVISOR;
        // Below a millisecond the wall clock's own granularity is all there is to see.
        let apart = target_us - free_us;
        let step = match apart.abs() {
            0..=1000 => 0,
            _ if !state.settled => apart,
            _ => apart.clamp(-most, most),
        };
        let (was_settled, floor_us) = (state.settled, self.floor_us(&state, mono));
        state.settled |= stamp;
        state.has_stamped |= stamp;
        state.at = mono.max(state.at);
        // Time does not stand still until a clock that is behind has caught up with what was stamped before.
        state.value_us = (free_us + step).max(floor_us);
        if apart.abs() > STEP_US_MIN / 2 || !state.settled || state.steps.is_pending() {
            self.compare_with_majority(&mut state, own_us, mono);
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
            // A node that leads nothing must not carry a refused step into the log when it is elected.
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
