//! Batches the entries for followers whose acknowledgement is not needed to commit. See ADR 0037.
//!
//! An entry is committed once a majority has it. The followers that complete the leader's majority are *needed*, and
//! the others are *spare*. After each message, the stream to a spare follower pauses, and then sends all entries that
//! have accumulated. This saves a message, a sync and an acknowledgement per entry.
//!
//! A pause ends early if a commit is overdue, and pacing is suspended if it makes commits slower. A follower that
//! serves no reads *may lag*: its pauses are longer, and it learns the commit index later.

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::unconstrained;
use weir_env::time::{Instant, Sleep, sleep_until};
use weir_store::GroupId;

use crate::NodeId;
use crate::election::elector::campaign_order;
use crate::election::lease::Lease;
use crate::replication::own_sync::OwnSync;

/// The longest pause of a spare follower's stream.
const PAUSE: Duration = Duration::from_millis(8);
/// The longest pause if the follower may lag.
const LONG_PAUSE: Duration = Duration::from_millis(50);
/// A commit is overdue when it takes much longer than the needed followers usually take to acknowledge. That threshold
/// is clamped between this value and [`OVERDUE_MAX`].
const OVERDUE_MIN: Duration = Duration::from_millis(2);
const OVERDUE_MAX: Duration = Duration::from_millis(20);
/// A pause ends once entries of this total [`weight`] have accumulated.
const PAUSE_BYTES_MAX: usize = 128 << 10;
/// No pause follows a message of at least this size. Either it is already a large batch, or the follower is catching
/// up.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Streams are not paused if even the fastest recent acknowledgements of spare followers take this long.
const SLOW_ACK: Duration = Duration::from_millis(4);
/// Whether pacing slows commits down is decided after this many samples. A sample is the commit of an entry that was
/// appended during a pause.
const SAMPLES: u32 = 128;
/// How long pacing is suspended when it slowed commits down.
const SUSPENSION: Duration = Duration::from_secs(5);
/// How long pacing stays off after a call to [`Pacing::hurry`].
const HURRY: Duration = Duration::from_secs(1);

/// Returns the size with which entries count towards [`PAUSE_BYTES_MAX`] and [`MESSAGE_BYTES_MAX`]: their bytes, but at
/// least 1 KiB per entry.
pub(crate) fn weight(entries: usize, bytes: usize) -> usize {
    bytes.max(entries << 10)
}

/// The pacing state of one group, shared by its log store and its replication streams.
pub(crate) struct Pacing {
    group: GroupId,
    enabled: bool,
    lease: Arc<Lease>,
    state: Mutex<State>,
    /// Notified when [`Pacing::hurry`] turns pacing off, so that the group's status is published without delay.
    pub(crate) hurried: Notify,
    pub(crate) own_sync: OwnSync,
}

#[derive(Default)]
struct State {
    /// This node's uncommitted proposals. Each has its index, the time of its append, and whether any stream was paused
    /// at that time.
    uncommitted: VecDeque<(u64, Instant, bool)>,
    followers: BTreeMap<NodeId, Follower>,
    suspended_until: Option<Instant>,
    hurried_until: Option<Instant>,
    /// The smoothed time that needed followers take to acknowledge, and its mean deviation. Both are estimated like
    /// TCP's round-trip time (RFC 6298).
    needed_ack: Option<(Duration, Duration)>,
    /// The shortest time that a spare follower has recently taken to acknowledge.
    spare_ack: Option<Duration>,
    /// The fastest acknowledgement by a spare follower, and below it the fastest commit, since the last
    /// [`State::assess`] decision. Minima are compared because load raises the averages, but hardly affects the minima.
    fastest_ack: Option<Duration>,
    fastest_commit: Option<Duration>,
    samples: u32,
}

#[derive(Default)]
struct Follower {
    may_lag: bool,
    /// Wakes the task that polls this follower's append stream.
    waker: Option<Waker>,
    pause: Option<Pause>,
}

struct Pause {
    since: Instant,
    bytes: usize,
    /// A timer that wakes the stream when a commit is overdue. A commit cancels the timer, so an entry that commits on
    /// time causes no wake-up.
    alarm: Option<Pin<Box<Sleep>>>,
}

impl Pacing {
    pub(crate) fn new(group: GroupId, enabled: bool, lease: Arc<Lease>) -> Arc<Self> {
        Arc::new(Self {
            group,
            enabled,
            lease,
            state: Mutex::default(),
            hurried: Notify::new(),
            own_sync: OwnSync::default(),
        })
    }

    /// Whether a majority can form without `follower`.
    ///
    /// The needed followers are the reachable ones that would campaign first if the leader died. That way, the first
    /// candidate has the whole log.
    pub(crate) fn is_spare(&self, follower: NodeId) -> bool {
        self.enabled
            && self.lease.with_voters(|voters| {
                let order = campaign_order(voters, Some(self.lease.peers.me()), self.group);
                let mut ahead = order.iter().take_while(|voter| **voter != follower);
                order.contains(&follower)
                    && (0..voters.len() / 2)
                        .all(|_| ahead.any(|voter| !self.lease.peers.path(*voter).is_down()))
            })
    }

    /// Turns pacing off for [`HURRY`], and ends all pauses. Called when a task waits for the progress of particular
    /// followers, and when the leader or the membership changes.
    pub(crate) fn hurry(&self) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.hurried_until.replace(now + HURRY) <= Some(now) {
            state.followers.values_mut().for_each(Follower::resume);
            self.hurried.notify_one();
        }
        self.own_sync.report();
    }

    /// Whether the leader may delay reporting its own sync until a follower acknowledges; see [`OwnSync`]. That
    /// requires that a commit needs a follower anyway, and that pacing is on.
    pub(crate) fn awaits_follower(&self, now: Instant) -> bool {
        self.enabled && !self.is_hurried(now) && self.lease.with_voters(|voters| voters.len() > 1)
    }

    pub(crate) fn is_hurried(&self, now: Instant) -> bool {
        Some(now) < self.state.lock().hurried_until
    }

    /// Records whether the follower may lag, which it may if it has reported that it serves no reads. Withdrawing that
    /// ends the follower's pause.
    pub(crate) fn set_may_lag(&self, follower: NodeId, may_lag: bool) {
        let mut state = self.state.lock();
        let follower = state.followers.entry(follower).or_default();
        if std::mem::replace(&mut follower.may_lag, may_lag && self.enabled) && !may_lag {
            follower.resume();
        }
    }

    /// Returns whether the follower may lag. Also registers `waker`, which is woken when the follower may no longer
    /// lag, or when its pause ends early.
    pub(crate) fn may_lag(&self, follower: NodeId, waker: &Waker, now: Instant) -> bool {
        let mut state = self.state.lock();
        let follower = state.followers.entry(follower).or_default();
        follower.waker.get_or_insert_with(|| waker.clone()).clone_from(waker);
        follower.may_lag && Some(now) >= state.hurried_until
    }

    /// Records that this node appended a proposal of `bytes` at `index`. Ends each pause that has now accumulated
    /// [`PAUSE_BYTES_MAX`].
    pub(crate) fn appended(&self, index: u64, bytes: usize, now: Instant) {
        let (mut state, mut paused) = (self.state.lock(), false);
        for follower in state.followers.values_mut() {
            let Some(pause) = &mut follower.pause else { continue };
            pause.bytes += weight(1, bytes);
            match pause.bytes < PAUSE_BYTES_MAX {
                true => paused = true,
                false => follower.resume(),
            }
        }
        state.uncommitted.push_back((index, now, paused));
        state.set_alarms();
    }

    pub(crate) fn committed(&self, index: u64) {
        let mut state = self.state.lock();
        while let Some((_, since, paused)) = state.uncommitted.pop_front_if(|(at, ..)| *at <= index) {
            if paused {
                state.assess(since, Instant::now());
            }
        }
        state.set_alarms();
    }

    /// Records an acknowledgement that arrived `took` after its entries were sent.
    pub(crate) fn acknowledged(&self, is_spare: bool, took: Duration) {
        let mut state = self.state.lock();
        if is_spare {
            state.spare_ack = Some(state.spare_ack.map_or(took, |least| took.min(least + took / 16)));
            state.fastest_ack = Some(state.fastest_ack.map_or(took, |fastest| fastest.min(took)));
        } else {
            let took = took.min(OVERDUE_MAX);
            let (mean, deviation) = state.needed_ack.unwrap_or((took, Duration::ZERO));
            state.needed_ack = Some(((mean * 7 + took) / 8, (deviation * 3 + mean.abs_diff(took)) / 4));
        }
    }

    /// Starts a pause after a message of `bytes` was sent to a spare follower, unless pacing is off or would not help.
    /// Returns whether a pause started.
    pub(crate) fn pause(&self, follower: NodeId, bytes: usize, now: Instant) -> bool {
        let mut state = self.state.lock();
        let pauses = bytes < MESSAGE_BYTES_MAX
            && state.spare_ack.is_some_and(|took| took < SLOW_ACK)
            && Some(now) >= state.suspended_until.max(state.hurried_until);
        state.followers.entry(follower).or_default().pause =
            pauses.then_some(Pause { since: now, bytes: 0, alarm: None });
        state.set_alarms();
        pauses
    }

    /// Returns the time at which the follower's pause ends at the latest, or `None` if the pause is over.
    pub(crate) fn paused_until(&self, follower: NodeId, now: Instant) -> Option<Instant> {
        let mut state = self.state.lock();
        let follower = state.followers.get_mut(&follower)?;
        let pause = follower.pause.as_ref()?;
        let until = pause.since + if follower.may_lag { LONG_PAUSE } else { PAUSE };
        if now >= until || pause.alarm.as_ref().is_some_and(|alarm| now >= alarm.deadline()) {
            follower.pause = None;
        }
        follower.pause.as_ref().map(|_| until)
    }
}

impl Follower {
    fn resume(&mut self) {
        self.pause = None;
        self.waker.iter().for_each(Waker::wake_by_ref);
    }
}

impl State {
    /// Sets the alarm of each pause to the time at which the oldest uncommitted entry becomes overdue.
    fn set_alarms(&mut self) {
        let (mean, deviation) = self.needed_ack.unwrap_or_default();
        let patience = (mean * 2).max(mean + deviation * 4).clamp(OVERDUE_MIN, OVERDUE_MAX);
        let overdue = self.uncommitted.front().map(|(_, since, _)| *since + patience);
        for follower in self.followers.values_mut() {
            let Follower { pause: Some(pause), waker: Some(waker), .. } = follower else { continue };
            pause.alarm = overdue.map(|at| Box::pin(sleep_until(at)));
            if let Some(alarm) = &mut pause.alarm
                && pin!(unconstrained(alarm)).poll(&mut Context::from_waker(waker)).is_ready()
            {
                follower.resume();
            }
        }
    }

    /// Records the commit latency of an entry that was appended during a pause. After every [`SAMPLES`] entries,
    /// suspends pacing if a spare follower would have committed them much faster than the needed followers did.
    fn assess(&mut self, appended: Instant, now: Instant) {
        let took = now.saturating_duration_since(appended);
        let commit = self.fastest_commit.map_or(took, |fastest| fastest.min(took));
        (self.fastest_commit, self.samples) = (Some(commit), self.samples + 1);
        if self.samples == SAMPLES {
            if self.fastest_ack.take().is_some_and(|ack| commit > ack * 3 / 2 + Duration::from_micros(200)) {
                self.suspended_until = Some(now + SUSPENSION);
            }
            (self.fastest_commit, self.samples) = (None, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_env::Env;

    use super::*;
    use crate::{PeerIdentity, Peers, RaftTimings};

    const FAST: Duration = Duration::from_micros(300);

    fn led_by_1(group: u32, voters: &[NodeId]) -> Arc<Pacing> {
        let peers = Peers::new(Env::system(), 1, PeerIdentity::default());
        let lease = Arc::new(Lease::new(RaftTimings::default(), peers));
        lease.set_voters(voters);
        Pacing::new(GroupId(group), true, lease)
    }

    #[test]
    fn the_followers_that_campaign_last_are_spare() {
        let spare = |group, voters: &[NodeId]| -> Vec<NodeId> {
            (1..=6).filter(|node| led_by_1(group, voters).is_spare(*node)).collect()
        };
        assert_eq!(spare(2, &[1, 2, 3]), [3]);
        assert_eq!(spare(1, &[1, 2, 3]), [2]);
        assert_eq!(spare(4, &[1, 2, 3, 4, 5]), [4, 5]);
        assert_eq!(spare(3, &[1, 2, 3, 4]), [4]);
        assert_eq!(spare(1, &[1, 2]), []);
    }

    #[test]
    fn a_spare_follower_replaces_a_needed_one_that_is_down() {
        let pacing = led_by_1(4, &[1, 2, 3, 4, 5]);
        pacing.lease.peers.path(2).lost();
        assert_eq!([3, 4, 5].map(|node| pacing.is_spare(node)), [false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_early_on_an_overdue_commit_a_full_batch_a_reader_or_a_hurry() {
        let paused = || {
            let (pacing, now) = (led_by_1(1, &[1, 2, 3]), Instant::now());
            assert!(!pacing.pause(2, 100, now), "nothing is measured yet");
            pacing.acknowledged(true, FAST);
            assert!(!pacing.pause(2, MESSAGE_BYTES_MAX, now));
            assert!(pacing.pause(2, 100, now));
            assert_eq!(pacing.paused_until(2, now), Some(now + PAUSE));
            pacing.set_may_lag(2, true);
            assert!(pacing.may_lag(2, Waker::noop(), now));
            pacing.appended(7, 100, now);
            pacing.committed(7);
            assert_eq!(pacing.paused_until(2, now + PAUSE), Some(now + LONG_PAUSE));
            pacing
        };
        let ends: [(fn(&Pacing), _); 5] = [
            (|_| (), LONG_PAUSE),
            (|pacing| pacing.appended(8, 100, Instant::now()), OVERDUE_MIN),
            (|pacing| pacing.appended(8, PAUSE_BYTES_MAX, Instant::now()), Duration::ZERO),
            (|pacing| pacing.set_may_lag(2, false), Duration::ZERO),
            (Pacing::hurry, Duration::ZERO),
        ];
        for (event, after) in ends {
            let pacing = paused();
            event(&pacing);
            assert_eq!(pacing.paused_until(2, Instant::now() + after), None);
        }

        let (busy, now) = (paused(), Instant::now());
        busy.acknowledged(false, OVERDUE_MIN);
        busy.appended(8, 100, now);
        assert!(
            busy.paused_until(2, now + OVERDUE_MIN).is_some(),
            "the needed follower usually takes that long"
        );
        assert_eq!(busy.paused_until(2, now + OVERDUE_MIN * 2), None);
    }

    #[tokio::test(start_paused = true)]
    async fn pacing_is_suspended_while_the_needed_follower_is_slower() {
        for (commit, keeps_pacing) in [(FAST, true), (FAST * 4, false)] {
            let pacing = led_by_1(1, &[1, 2, 3]);
            for index in 0..SAMPLES {
                pacing.acknowledged(true, FAST);
                assert!(pacing.pause(2, 100, Instant::now()));
                pacing.appended(index.into(), 100, Instant::now());
                tokio::time::advance(commit).await;
                pacing.committed(index.into());
            }
            assert_eq!(pacing.pause(2, 100, Instant::now()), keeps_pacing);
            assert!(pacing.pause(2, 100, Instant::now() + SUSPENSION));
        }
    }
}
