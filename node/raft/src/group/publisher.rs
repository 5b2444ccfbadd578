//! Derives [`GroupStatus`] from openraft's metrics, and publishes it when it changes.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, LogIdOptionExt, RaftMetrics, ServerState};
use parking_lot::RwLock;
use tokio::sync::watch;
use weir_env::time::Instant;
use weir_store::GroupLog;

use crate::election::lease::Lease;
use crate::protocol::types::{TypeConfig, why};
use crate::replication::pacing::Pacing;
use crate::status::GroupStatus;
use crate::transport::latency::RECHECK;
use crate::{NodeId, Watermark};

/// Progress is published at most this often; a change of leadership is never held back.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);
/// Replaces [`PUBLISH_INTERVAL`] while a task waits for the followers' progress.
const HURRIED_INTERVAL: Duration = Duration::from_millis(1);

/// Keeps [`GroupStatus`] and the followers' progress up to date.
pub(crate) struct Publisher {
    pub(crate) me: NodeId,
    pub(crate) lease: Arc<Lease>,
    pub(crate) pacing: Arc<Pacing>,
    pub(crate) log: GroupLog,
    pub(crate) applied: Watermark,
    pub(crate) status: watch::Sender<GroupStatus>,
    pub(crate) matched: Arc<RwLock<Vec<(NodeId, u64)>>>,
    pub(crate) matched_version: watch::Sender<u64>,
}

impl Publisher {
    /// Runs until openraft stops. Sleeps between changes; an expiring quorum is the only timer.
    pub(crate) async fn run(self, mut metrics: Metrics, mut server: ServerMetrics) {
        loop {
            let seen = self.publish(&metrics.borrow_and_update());
            let published = Instant::now();
            if seen.stopped {
                return;
            }
            let expiry = async {
                match seen.alive_until {
                    Some(at) => weir_env::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let alive = tokio::select! {
                alive = metrics.changed() => alive.is_ok(),
                () = expiry => true,
            };
            if !alive || !self.pause(&mut metrics, &mut server, &seen, published).await {
                // The final metrics have the reason, unless this is a clean shutdown.
                if !self.publish(&metrics.borrow_and_update()).stopped {
                    self.ended("raft stopped");
                }
                return;
            }
        }
    }

    /// Waits for the rest of the interval, or until the leadership changes. Returns `false` if openraft has
    /// stopped.
    async fn pause(
        &self,
        metrics: &mut Metrics,
        server: &mut ServerMetrics,
        seen: &Seen,
        published: Instant,
    ) -> bool {
        let hurried = seen.lacks_quorum || self.pacing.is_hurried(published);
        let interval = if hurried { HURRIED_INTERVAL } else { PUBLISH_INTERVAL };
        let until = self.lease.peers.tick_after(published, interval);
        let pause = weir_env::time::sleep_until(until);
        tokio::pin!(pause);
        while Instant::now() < until {
            if leadership_of(&metrics.borrow_and_update()) != seen.leadership {
                break;
            }
            // `metrics` changes several times per write, `server` rarely. Only a leader that is not ready needs the
            // former.
            let changed = async {
                match seen.settled {
                    true => server.changed().await,
                    false => metrics.changed().await,
                }
            };
            tokio::select! {
                biased;
                () = &mut pause => break,
                () = self.pacing.hurried.notified() => break,
                alive = changed => if alive.is_err() { return false },
            }
        }
        true
    }

    pub(crate) fn ended(&self, why: &str) {
        self.status.send_if_modified(|status| {
            if status.stopped.is_some() {
                return false;
            }
            status.stopped = Some(why.to_owned());
            status.is_leader = false;
            status.ready = false;
            status.quorum_alive = false;
            true
        });
    }

    fn publish(&self, metrics: &RaftMetrics<TypeConfig>) -> Seen {
        let is_leader = metrics.state == ServerState::Leader;
        let membership = metrics.membership_config.membership();
        let mut voters: Vec<NodeId> = membership.voter_ids().collect();
        voters.sort_unstable();
        voters.dedup();
        let mut learners: Vec<NodeId> = membership.non_write_voter_ids().collect();
        learners.sort_unstable();
        self.lease.set_voters(&voters);
        let alone = voters == [self.me];
        let age = metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed());
        let left = age.and_then(|age| self.quorum_left(age));
        let quorum_alive = is_leader && (alone || left.is_some());
        let applied_own = metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
        let stopped = metrics.running_state.as_ref().err().map(|fatal| why(fatal));
        let fresh = GroupStatus {
            term: metrics.current_term,
            leader: metrics.current_leader,
            is_leader: is_leader && stopped.is_none(),
            ready: is_leader && applied_own && stopped.is_none(),
            quorum_alive: quorum_alive && stopped.is_none(),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.index().unwrap_or(0),
            applied: metrics.last_applied.index().unwrap_or(0).max(self.applied.get()),
            snapshot: metrics.snapshot.index().unwrap_or(0),
            voters,
            learners,
            stopped: stopped.clone(),
        };
        self.publish_matched(&fresh, metrics);
        // The cache serves apply, and replication to followers that lag.
        let replicated =
            metrics.replication.iter().flatten().map(|(_, matched)| matched.index().unwrap_or(0));
        self.log.release_cached(replicated.fold(fresh.applied, u64::min));
        self.status.send_if_modified(|status| {
            let changed = *status != fresh;
            *status = fresh;
            changed
        });
        let alive_until = left.filter(|_| quorum_alive && !alone).map(|left| Instant::now() + left);
        let settled = !is_leader || applied_own;
        let lacks_quorum = is_leader && !quorum_alive;
        Seen {
            leadership: leadership_of(metrics),
            settled,
            lacks_quorum,
            alive_until,
            stopped: stopped.is_some(),
        }
    }

    /// Returns the time until a quorum's acknowledgement of this age must be checked again, or `None` if it has
    /// expired.
    fn quorum_left(&self, age: Duration) -> Option<Duration> {
        let left = |timeout: Duration| timeout.checked_sub(age).filter(|left| !left.is_zero());
        left(self.lease.timings.election_max())
            .or_else(|| Some(left(self.lease.quorum_timeout())?.min(RECHECK)))
    }

    fn publish_matched(&self, status: &GroupStatus, metrics: &RaftMetrics<TypeConfig>) {
        let mut fresh = Vec::new();
        if let Some(replication) = metrics.replication.as_ref().filter(|_| status.is_leader) {
            for (node, matched) in replication {
                if *node != self.me && status.voters.contains(node) {
                    fresh.push((*node, matched.index().unwrap_or(0)));
                }
            }
        }
        if *self.matched.read() != fresh {
            *self.matched.write() = fresh;
            self.matched_version.send_modify(|version| *version += 1);
        }
    }
}

/// The state at the time of the last publication.
struct Seen {
    leadership: Leadership,
    /// Only another term or leader can change the leadership.
    settled: bool,
    /// A leader that serves again as soon as a quorum has replied.
    lacks_quorum: bool,
    /// When the quorum's acknowledgement expires, if one counts now.
    alive_until: Option<Instant>,
    stopped: bool,
}

pub(crate) type Metrics = openraft::alias::WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

pub(crate) type ServerMetrics =
    openraft::alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>;

type Leadership = (u64, ServerState, Option<NodeId>, bool);

fn leadership_of(metrics: &RaftMetrics<TypeConfig>) -> Leadership {
    let applied_own = metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term);
    (metrics.current_term, metrics.state, metrics.current_leader, applied_own)
}
