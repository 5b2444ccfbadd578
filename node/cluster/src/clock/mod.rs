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
        self.floor_ms.fetch_max(stamp_ms, Ordering::Relaxed);
    }

    /// As [`StampClock::saw`], unless the stamp was given before the clock's last start. `start_epoch` is that of the
    /// last start in the stamp's log.
    pub fn saw_since(&self, start_epoch: u64, stamp_ms: u64) {
        let _no_start_meanwhile = self.state.lock();
        if start_epoch >= self.start_epoch() {
            self.saw(stamp_ms);
        }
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
        let was_settled = state.settled;
        state.settled |= stamp;
        state.has_stamped |= stamp;
        state.at = mono.max(state.at);
        // Time does not stand still until a clock that is behind has caught up with what was stamped before.
        state.value_us = (free_us + step).max(micros_of(self.floor_ms.load(Ordering::Relaxed)));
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
mod tests {
    use super::*;
    use std::sync::atomic::AtomicI64;

    const HOUR_MS: u64 = 3_600_000;
    const NOW_MS: u64 = 10 * HOUR_MS;

    #[derive(Default)]
    struct Hands {
        wall_ms: AtomicI64,
        mono_ms: AtomicI64,
    }
    impl Hands {
        fn at(wall_ms: u64) -> Arc<Self> {
            let hands = Arc::new(Self::default());
            hands.set(wall_ms);
            hands
        }
        fn set(&self, wall_ms: u64) {
            self.wall_ms.store(wall_ms as i64, Ordering::Relaxed);
        }
        fn pass(&self, ms: u64) {
            self.wall_ms.fetch_add(ms as i64, Ordering::Relaxed);
            self.mono_ms.fetch_add(ms as i64, Ordering::Relaxed);
        }
    }
    impl Clock for Hands {
        fn wall_ms(&self) -> u64 {
            self.wall_ms.load(Ordering::Relaxed) as u64
        }
        fn mono(&self) -> Duration {
            Duration::from_millis(self.mono_ms.load(Ordering::Relaxed) as u64)
        }
    }

    #[test]
    fn an_unconfirmed_forward_jump_gains_at_most_a_tenth() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 0);
        assert_eq!(clock.stamp_ms(), NOW_MS);
        hands.pass(1_000);
        hands.set(NOW_MS + 8 * HOUR_MS);
        assert_eq!(clock.now_ms(), NOW_MS + 1_100);
    }

    /// Runs node 0 for `seconds` while the wall clocks are off by `off_ms`; further nodes are down. Announcements take
    /// `delay_ms`. Returns how far cluster time then is ahead of real time.
    fn run(clock: &StampClock, hands: &Hands, off_ms: &[u64], delay_ms: u64, seconds: u64) -> i64 {
        let real_ms = || NOW_MS + hands.mono().as_millis() as u64;
        for _ in 0..seconds {
            hands.pass(1_000);
            hands.set(real_ms() + off_ms[0]);
            for (peer, off_ms) in (1..).zip(&off_ms[1..]) {
                let reading = if delay_ms == 0 { Reading::Measured } else { Reading::AtLeast };
                clock.heard(peer, reading(real_ms() + off_ms - delay_ms));
            }
            clock.now_ms();
        }
        clock.now_ms() as i64 - real_ms() as i64
    }

    /// A node that agrees with its peers and has never led.
    fn follower(nodes: usize) -> (StampClock, Arc<Hands>) {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, nodes - 1);
        run(&clock, &hands, &vec![0; nodes], 0, 1);
        (clock, hands)
    }

    #[test]
    fn a_step_is_followed_exactly_when_a_majority_of_all_nodes_made_it() {
        for nodes in 1..=5usize {
            for (up, stepped) in (1..=nodes).flat_map(|up| (0..1u64 << up).map(move |set| (up, set))) {
                let (clock, hands) = follower(nodes);
                let off_ms: Vec<u64> = (0..up).map(|node| (stepped >> node & 1) * 24 * HOUR_MS).collect();
                let ahead_ms = run(&clock, &hands, &off_ms, 0, 10);
                match stepped.count_ones() as usize * 2 > nodes {
                    true => assert_eq!(ahead_ms, 24 * HOUR_MS as i64, "{nodes} nodes: {off_ms:?}"),
                    false => assert!(ahead_ms <= 1_000, "{nodes} nodes: {off_ms:?}"),
                }
            }
        }
    }

    #[test]
    fn slow_links_neither_block_the_start_nor_hide_a_step() {
        for delay_ms in [55, 150, 1_500] {
            let hands = Hands::at(NOW_MS);
            let clock = StampClock::new(hands.clone(), 500, 2);
            run(&clock, &hands, &[0; 3], delay_ms, 1);
            assert!(clock.is_known());
            let behind_ms = HOUR_MS as i64 - run(&clock, &hands, &[HOUR_MS; 3], delay_ms, 3);
            assert!((0..=delay_ms as i64).contains(&behind_ms), "{behind_ms} ms behind");
        }
    }

    #[test]
    fn an_old_reading_does_not_confirm_a_step() {
        let (clock, hands) = follower(3);
        run(&clock, &hands, &[0, 0, HOUR_MS], 0, 1);
        assert!(run(&clock, &hands, &[HOUR_MS, 0], 0, 6) <= 600);
    }

    #[test]
    fn a_step_past_the_limit_stays_refused_until_the_limit_is_raised() {
        let (clock, hands) = follower(3);
        let step_ms = 24 * HOUR_MS + 10_000;
        assert_eq!(run(&clock, &hands, &[step_ms; 3], 0, 1_000), 100_000);
        assert_eq!(clock.refused_step_ms(), step_ms - 100_000);
        clock.set_step_ms_max(step_ms);
        assert_eq!(run(&clock, &hands, &[step_ms; 3], 0, 1), step_ms as i64);
        assert_eq!(clock.refused_step_ms(), 0);
    }

    #[test]
    fn correcting_the_clocks_clears_the_alarm() {
        let (clock, hands) = follower(3);
        run(&clock, &hands, &[48 * HOUR_MS; 3], 0, 5);
        assert!(clock.refused_step_ms() > 0);
        assert_eq!(run(&clock, &hands, &[0; 3], 0, 5), 0);
        assert_eq!(clock.refused_step_ms(), 0);
    }

    #[test]
    fn a_backward_jump_slows_the_clock_and_never_turns_it_back() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 0);
        clock.stamp_ms();
        hands.pass(1_000);
        hands.set(10);
        assert_eq!(clock.now_ms(), NOW_MS + 900);
        assert_eq!(clock.now_ms(), NOW_MS + 900);
    }

    #[test]
    fn a_node_far_from_the_median_follows_the_median() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        clock.stamp_ms();
        for peer in [2, 3] {
            clock.heard(peer, Reading::Measured(NOW_MS - 10_000));
        }
        assert_eq!(clock.median_offset_ms(), -10_000);
        hands.pass(10_000);
        assert_eq!(clock.now_ms(), NOW_MS + 9_000);
    }

    #[test]
    fn a_node_that_boots_an_hour_ahead_gives_its_first_stamp_by_the_median() {
        let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 2);
        clock.heard(2, Reading::Measured(NOW_MS));
        clock.heard(3, Reading::Measured(NOW_MS + 5));
        assert_eq!(clock.stamp_ms(), NOW_MS + 5);
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_median() {
        for wrong in [NOW_MS + HOUR_MS, NOW_MS - HOUR_MS] {
            let clock = StampClock::new(Hands::at(NOW_MS), 500, 2);
            clock.heard(2, Reading::Measured(NOW_MS));
            clock.heard(3, Reading::Measured(wrong));
            assert_eq!(clock.stamp_ms(), NOW_MS);
        }
    }

    #[test]
    fn of_two_clocks_that_differ_the_earlier_is_followed_so_that_no_key_ends_early() {
        for (own, peer) in [(NOW_MS + HOUR_MS, NOW_MS), (NOW_MS, NOW_MS + HOUR_MS)] {
            let clock = StampClock::new(Hands::at(own), 500, 2);
            clock.heard(2, Reading::Measured(peer));
            assert_eq!(clock.stamp_ms(), NOW_MS);
        }
    }

    #[test]
    fn a_clock_behind_what_was_stamped_goes_on_from_there() {
        let hands = Hands::at(NOW_MS - HOUR_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        clock.heard(2, Reading::Measured(NOW_MS));
        clock.saw(NOW_MS - 300);
        assert_eq!(clock.stamp_ms(), NOW_MS - 300);
        hands.pass(1_000);
        assert_eq!(clock.stamp_ms(), NOW_MS + 600);
    }

    #[test]
    fn a_promoted_cluster_continues_the_old_time_in_either_direction_and_slews_to_its_own() {
        for (offset_ms, after_a_minute_ms) in [(-600_000, -594_000), (600_000, 594_000)] {
            let hands = Hands::at(NOW_MS);
            let clock = StampClock::new(hands.clone(), 500, 0);
            clock.saw(clock.stamp_ms());
            let start = ClockStart {
                epoch: 2,
                time_ms: NOW_MS.saturating_add_signed(offset_ms),
                wall_ms: NOW_MS,
                log_ms: NOW_MS,
            };
            clock.start_at(start);
            clock.saw_since(0, NOW_MS + HOUR_MS);
            assert_eq!(clock.stamp_ms(), start.time_ms);
            assert_eq!(run(&clock, &hands, &[0], 0, 60), after_a_minute_ms);
            assert_eq!(clock.steps_between(0, u64::MAX), []);
            assert_eq!(clock.log_now_ms(), clock.now_ms().max(NOW_MS + 60_000));

            let restarted = StampClock::new(hands.clone(), 500, 0);
            restarted.start_at(start);
            restarted.saw_since(2, clock.stamp_ms());
            assert_eq!(restarted.stamp_ms(), clock.stamp_ms());
            assert_eq!(run(&clock, &hands, &[0], 0, 6000), 0);
        }
    }

    #[test]
    fn a_restarted_clock_does_not_go_back_to_an_old_start() {
        let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 0);
        clock.now_ms();
        clock.start_at(ClockStart { epoch: 1, time_ms: NOW_MS + 300, wall_ms: NOW_MS, log_ms: NOW_MS });
        assert_eq!(clock.stamp_ms(), NOW_MS + HOUR_MS);
    }

    #[test]
    fn a_correction_of_the_wall_clocks_ends_the_offset_of_a_promotion_across_restarts() {
        let hands = Hands::at(NOW_MS + HOUR_MS);
        let (clock, restarted) =
            (StampClock::new(hands.clone(), 500, 0), StampClock::new(hands.clone(), 500, 0));
        let mut start = ClockStart { epoch: 1, time_ms: NOW_MS, wall_ms: NOW_MS + HOUR_MS, log_ms: 0 };
        clock.start_at(start);
        clock.stamp_ms();
        assert_eq!(clock.correction_ms(), Some(0));
        run(&clock, &hands, &[0], 0, 60);
        restarted.start_at(start);
        assert_eq!(restarted.now_ms(), NOW_MS);
        start.wall_ms -= clock.correction_ms().unwrap();
        restarted.start_at(start);
        assert!(
            restarted.stamp_ms().abs_diff(NOW_MS + 60_000) <= 1,
            "the correction is in whole milliseconds"
        );
    }

    #[test]
    fn a_correction_needs_a_majority_of_the_clocks_but_not_those_of_nodes_that_are_down() {
        for (up, is_recorded) in [(1, false), (2, true)] {
            let hands = Hands::at(NOW_MS + HOUR_MS);
            let clock = StampClock::new(hands.clone(), 500, 2);
            clock.start_at(ClockStart { epoch: 1, time_ms: NOW_MS, wall_ms: NOW_MS + HOUR_MS, log_ms: 0 });
            run(&clock, &hands, &[HOUR_MS; 3], 0, 2);
            run(&clock, &hands, &vec![0; up], 0, 7);
            assert_eq!(clock.correction_ms().unwrap() > HOUR_MS / 2, is_recorded, "{up} nodes are up");
        }
    }

    #[test]
    fn a_clock_that_is_held_back_follows_corrections_and_further_steps_of_the_wall_clocks() {
        for (wall_ms, expected_ms) in [(0, 0), (2 * HOUR_MS, HOUR_MS as i64 + 1000)] {
            let hands = Hands::at(NOW_MS + HOUR_MS);
            let clock = StampClock::new(hands.clone(), 500, 0);
            clock.start_at(ClockStart {
                epoch: 2,
                time_ms: NOW_MS,
                wall_ms: NOW_MS + HOUR_MS,
                log_ms: NOW_MS,
            });
            clock.stamp_ms();
            let ahead_ms = run(&clock, &hands, &[wall_ms], 0, 10);
            assert!((ahead_ms - expected_ms).abs() < 10, "{ahead_ms}");
        }
    }

    #[test]
    fn a_jump_between_two_measurements_moves_no_first_stamp() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        for peer in [2, 3] {
            clock.heard(peer, Reading::Measured(NOW_MS));
        }
        hands.pass(200);
        hands.set(NOW_MS + HOUR_MS);
        assert_eq!(clock.stamp_ms(), NOW_MS + 200);
    }

    #[test]
    fn a_measurement_outlasts_what_merely_came_by() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 1);
        clock.heard(2, Reading::AtLeast(NOW_MS - 3_000));
        assert_eq!(clock.median_offset_ms(), -3_000);
        clock.heard(2, Reading::Measured(NOW_MS - 10));
        clock.heard(2, Reading::AtLeast(NOW_MS - 3_000));
        assert_eq!(clock.median_offset_ms(), -10);
    }

    /// A cluster whose clocks are off by `off_ms`: what node `me` stamps first after it started and heard `who`, or `None`
    /// if it may not stamp.
    fn first_stamp(off_ms: &[i64], me: usize, who: usize) -> Option<u64> {
        let shows = |node: usize| NOW_MS.saturating_add_signed(off_ms[node]);
        let clock = StampClock::new(Hands::at(shows(me)), 500, off_ms.len() - 1);
        for peer in (0..off_ms.len()).filter(|peer| *peer != me && who >> peer & 1 == 1) {
            clock.heard(peer as NodeId, Reading::Measured(shows(peer)));
        }
        clock.everybody_asked();
        clock.is_known().then(|| clock.stamp_ms())
    }

    /// The first stamps of all nodes of `nodes`, whomever they have heard, where the nodes of `wrong` are off.
    fn first_stamps(nodes: usize, wrong: usize, by_ms: i64) -> Vec<u64> {
        let off_ms: Vec<i64> = (0..nodes)
            .map(|node| if wrong >> node & 1 == 1 { by_ms * (node as i64 + 1) } else { 0 })
            .collect();
        let all = (0..nodes).flat_map(|me| (0..1 << nodes).map(move |who| (me, who)));
        all.filter_map(|(me, who)| first_stamp(&off_ms, me, who)).collect()
    }

    #[test]
    fn a_minority_of_clocks_moves_no_first_stamp_ahead_whoever_was_heard_and_a_majority_does() {
        for nodes in 1..=5usize {
            for wrong in 0..1usize << nodes {
                let minority = (wrong.count_ones() as usize) * 2 < nodes;
                let all = first_stamps(nodes, wrong, HOUR_MS as i64);
                assert!(!all.is_empty());
                let ahead = all.iter().any(|stamp| *stamp > NOW_MS + 500);
                let majority = wrong.count_ones() as usize * 2 > nodes;
                assert!(!(minority && ahead), "{nodes} nodes, wrong {wrong:b}");
                assert!(!majority || ahead, "{nodes} nodes, wrong {wrong:b}: not seen");
            }
        }
    }

    #[test]
    fn clocks_that_are_wrong_one_after_another_move_no_first_stamp() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        // Cut off after it was heard, and set right since.
        clock.heard(2, Reading::Measured(NOW_MS + HOUR_MS));
        clock.heard(3, Reading::Measured(NOW_MS));
        hands.pass(6_000);
        hands.set(NOW_MS + 2 * HOUR_MS);
        clock.heard(3, Reading::Measured(NOW_MS + 6_000));
        assert_eq!(clock.stamp_ms(), NOW_MS + 6_000);
    }

    #[test]
    fn a_node_that_was_alone_for_long_goes_by_the_earliest_clock_it_knows() {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        clock.heard(2, Reading::Measured(NOW_MS + HOUR_MS));
        clock.heard(3, Reading::Measured(NOW_MS));
        hands.pass(6_000);
        hands.set(NOW_MS + 2 * HOUR_MS);
        assert_eq!(clock.stamp_ms(), NOW_MS + 6_000);
    }

    #[tokio::test]
    async fn a_node_without_peers_knows_and_one_with_peers_waits_for_all_or_for_the_first_round() {
        let clock = |peers| StampClock::new(Hands::at(NOW_MS), 500, peers);
        assert!(clock(0).is_known());
        let all = clock(2);
        all.everybody_asked();
        assert!(!all.is_known(), "nobody has answered");
        all.heard(2, Reading::Measured(NOW_MS));
        assert!(!all.is_known(), "the other may yet answer");
        let (woken, ()) = tokio::join!(all.known(), async { all.heard(3, Reading::AtLeast(NOW_MS)) });
        assert_eq!((woken, all.is_known()), ((), true));
        let some = clock(2);
        some.heard(2, Reading::Measured(NOW_MS));
        some.everybody_asked();
        assert!(some.is_known());
    }

    #[test]
    fn the_majority_follows_the_membership() {
        let (clock, hands) = follower(1);
        clock.set_peers([1, 2].into());
        assert!(
            run(&clock, &hands, &[HOUR_MS, 0, 0, HOUR_MS, HOUR_MS], 0, 10) <= 1_000,
            "3 and 4 do not count"
        );
        clock.set_peers([2, 4].into());
        assert_eq!(run(&clock, &hands, &[HOUR_MS, 0, 0, 0, HOUR_MS], 0, 10), HOUR_MS as i64);
    }

    #[test]
    fn a_majority_of_one_shard_starts_at_its_earliest_clock() {
        let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 5);
        clock.accept_majority_of(&[1, 4, 9], 1);
        clock.heard(9, Reading::Measured(NOW_MS));
        clock.everybody_asked();
        assert!(!clock.is_known());
        clock.accept_majority_of(&[1, 4, 9], 1);
        assert!(clock.is_known());
        assert_eq!(clock.stamp_ms(), NOW_MS);
    }
}
