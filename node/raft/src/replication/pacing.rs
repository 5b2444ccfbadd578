//! Sends entries to the followers that a commit does not need in fewer, larger messages. See ADR 0037.
//!
//! A majority commits an entry. The remaining followers are *spare*: after a message, their stream pauses briefly and
//! then sends what has accumulated, which saves a message, a sync and an acknowledgement per entry. The pause ends early
//! if a commit is overdue, and pacing is suspended if it makes commits slower.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use weir_env::time::Instant;
use weir_store::GroupId;

use crate::NodeId;
use crate::election::elector::campaign_order;
use crate::election::lease::Lease;

/// The longest pause of a spare follower's stream.
const PAUSE: Duration = Duration::from_millis(8);
/// A commit is overdue after this long, or after two of the spare follower's round trips if that is longer.
const OVERDUE: Duration = Duration::from_millis(2);
/// No pause follows a message of this size: it has paid for itself, or the follower is catching up.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// The cost of pacing is assessed after this many commits of entries that were appended during a pause.
const SAMPLES: u32 = 32;
/// How long pacing is suspended when it slowed commits down.
const SUSPENSION: Duration = Duration::from_secs(5);
/// How long [`Pacing::hurry`] lasts.
const HURRY: Duration = Duration::from_secs(1);

/// Shared by a group's log store and its replication streams.
pub(crate) struct Pacing {
    group: GroupId,
    enabled: bool,
    lease: Arc<Lease>,
    state: Mutex<State>,
    /// Notified when a hurry begins.
    pub(crate) hurried: Notify,
}

#[derive(Default)]
struct State {
    /// This node's uncommitted proposals: index, time of the append, and whether a stream was paused then.
    uncommitted: VecDeque<(u64, Instant, bool)>,
    paused_until: Option<Instant>,
    suspended_until: Option<Instant>,
    hurried_until: Option<Instant>,
    /// The time from the last message to a spare follower until its acknowledgement.
    last_ack: Option<Duration>,
    /// The minima since the last assessment. Load raises the averages, but hardly these.
    fastest_ack: Option<Duration>,
    fastest_commit: Option<Duration>,
    samples: u32,
}

impl Pacing {
    pub(crate) fn new(group: GroupId, enabled: bool, lease: Arc<Lease>) -> Arc<Self> {
        Arc::new(Self { group, enabled, lease, state: Mutex::default(), hurried: Notify::new() })
    }

    /// Whether a majority forms without `follower`. The needed followers are the live ones that campaign first when the leader
    /// dies, so that the first candidate has the whole log.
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

    /// Somebody is waiting for the progress of particular followers.
    pub(crate) fn hurry(&self) {
        let now = Instant::now();
        if self.state.lock().hurried_until.replace(now + HURRY) <= Some(now) {
            self.hurried.notify_one();
        }
    }

    pub(crate) fn is_hurried(&self, now: Instant) -> bool {
        Some(now) < self.state.lock().hurried_until
    }

    /// This node's proposal was appended at `index`.
    pub(crate) fn appended(&self, index: u64, now: Instant) {
        let mut state = self.state.lock();
        let paused = Some(now) < state.paused_until;
        state.uncommitted.push_back((index, now, paused));
    }

    pub(crate) fn committed(&self, index: u64) {
        let mut state = self.state.lock();
        while let Some((_, since, paused)) = state.uncommitted.pop_front_if(|(at, ..)| *at <= index) {
            if paused {
                state.assess(since, Instant::now());
            }
        }
    }

    /// A spare follower acknowledged entries `took` after they were sent.
    pub(crate) fn acknowledged(&self, took: Duration) {
        let mut state = self.state.lock();
        state.last_ack = Some(took);
        state.fastest_ack = Some(state.fastest_ack.map_or(took, |fastest| fastest.min(took)));
    }

    /// Starts a pause after a message of `bytes` to a spare follower, and returns its end.
    pub(crate) fn pause(&self, bytes: usize, now: Instant) -> Option<Instant> {
        let mut state = self.state.lock();
        let pauses = bytes < MESSAGE_BYTES_MAX
            && state.last_ack.is_some_and(|took| took < PAUSE / 2)
            && Some(now) >= state.suspended_until.max(state.hurried_until);
        pauses.then(|| *state.paused_until.insert(now + PAUSE))
    }

    /// When to look again at a pause that lasts `until` then. `None` if it is over.
    pub(crate) fn next_check(&self, until: Instant, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        let oldest = state.uncommitted.front().map_or(now, |(_, since, _)| *since);
        let check = until.min(oldest + OVERDUE.max(state.last_ack.unwrap_or_default() * 2));
        (now < check && Some(now) >= state.hurried_until).then_some(check)
    }
}

impl State {
    /// Suspends pacing if a spare follower would have committed entries markedly faster than the needed ones did.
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
    async fn a_pause_ends_when_a_commit_is_overdue_or_somebody_waits() {
        let (pacing, now) = (led_by_1(1, &[1, 2, 3]), Instant::now());
        assert_eq!(pacing.pause(100, now), None, "nothing is measured yet");
        pacing.acknowledged(FAST);
        assert_eq!(pacing.pause(MESSAGE_BYTES_MAX, now), None);
        let until = pacing.pause(100, now).unwrap();
        pacing.appended(7, now);
        assert_eq!(pacing.next_check(until, now), Some(now + OVERDUE));
        assert_eq!(pacing.next_check(until, now + OVERDUE), None);
        pacing.committed(7);
        assert_eq!(pacing.next_check(until, now + OVERDUE), Some(now + OVERDUE * 2));
        assert_eq!(pacing.next_check(until, until), None);
        pacing.hurry();
        assert_eq!(pacing.next_check(until, now), None);
        assert_eq!(pacing.pause(100, now), None);
    }

    #[tokio::test(start_paused = true)]
    async fn pacing_is_suspended_while_the_needed_follower_is_slower() {
        for (commit, keeps_pacing) in [(FAST, true), (FAST * 4, false)] {
            let pacing = led_by_1(1, &[1, 2, 3]);
            for index in 0..SAMPLES {
                pacing.acknowledged(FAST);
                assert!(pacing.pause(100, Instant::now()).is_some());
                pacing.appended(index.into(), Instant::now());
                tokio::time::advance(commit).await;
                pacing.committed(index.into());
            }
            assert_eq!(pacing.pause(100, Instant::now()).is_some(), keeps_pacing);
            assert!(pacing.pause(100, Instant::now() + SUSPENSION).is_some());
        }
    }
}
