//! Heartbeats of all groups of a node at the same moments.
//!
//! The groups that a node leads have the same few peers. Made together, their heartbeats leave in one write a peer and
//! wake it once; at moments of their own they would cost an idle node most of its work.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use weir_env::Env;
use weir_env::time::{Instant, sleep_until, timeout_at};

use crate::protocol::types::Raft;
use crate::transport::peers::method;
use crate::{Group, GroupStatus, Peers, RaftTimings, Registry, protocol::wire};

/// A leader whose runtime is stalled for longer than this is considered hung, and loses its leadership.
const STALL_MAX: Duration = Duration::from_secs(60);

/// When a group's heartbeat task last ran.
pub(crate) type LastTick = Arc<Mutex<Instant>>;

/// Sends heartbeats while this node leads, `every` so long since `origin`, which is the same for all groups. Ends when the
/// library has stopped.
pub(crate) async fn send_heartbeats(
    raft: Raft,
    status: watch::Receiver<GroupStatus>,
    origin: Instant,
    every: Duration,
    last_tick: LastTick,
) {
    loop {
        sleep_until(origin + next(origin.elapsed(), every)).await;
        *last_tick.lock() = Instant::now();
        let is_leader = status.borrow().is_leader;
        if is_leader && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Sends the heartbeats that the main runtime misses because a command occupies its threads. Runs on a thread of its
/// own, with its own connections, until the sender of `ended` is dropped.
pub(crate) async fn cover_stalls(env: Env, peers: Peers, groups: Registry, mut ended: oneshot::Receiver<()>) {
    let own = peers.detached();
    let mut every = Duration::from_millis(RaftTimings::default().heartbeat_ms);
    // Halfway between two regular heartbeats.
    let due = |every| peers.made() + next(peers.made().elapsed(), every) + every / 2;
    while timeout_at(due(every), &mut ended).await.is_err() {
        for group in groups.all() {
            every = Duration::from_millis(group.lease().timings.heartbeat_ms);
            if (every..STALL_MAX).contains(&group.last_tick().elapsed()) {
                own.set_me(peers.me(), peers.identity());
                stand_in(&env, &own, &group);
            }
        }
    }
}

/// Renews the followers' leases, if this node led `group` with a quorum when the stall began. The replies are
/// ignored, so these heartbeats confirm neither reads nor commits.
fn stand_in(env: &Env, own: &Peers, group: &Group) {
    let (status, lease) = (group.status().borrow().clone(), group.lease());
    let vote = lease.durable_vote().filter(|vote| vote.committed && vote.leader_id.voted_for == own.me());
    let Some(vote) = vote.filter(|_| status.quorum_alive && !lease.has_resigned()) else { return };
    let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    for to in status.voters.into_iter().filter(|to| *to != own.me()) {
        let Some(addr) = lease.peers.addr(to) else { continue };
        own.set_addr(to, addr);
        let (own, id, message) = (own.clone(), group.id(), wire::encode_append(&request));
        let timeout = lease.quorum_timeout() * 2;
        let send = async move { drop(own.group_call(to, id, method::BEAT, message, timeout).await) };
        env.spawn.spawn("stand-in heartbeat", Box::pin(send));
    }
}

/// The first multiple of `every` after `passed`.
fn next(passed: Duration, every: Duration) -> Duration {
    let every_ns = every.as_nanos().max(1);
    let next_ns = (passed.as_nanos() / every_ns + 1) * every_ns;
    Duration::from_nanos(u64::try_from(next_ns).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_started_at_any_time_beat_together() {
        let ms = Duration::from_millis;
        for passed in [ms(200), ms(201), ms(299)] {
            assert_eq!(next(passed, ms(100)), ms(300));
        }
    }
}
