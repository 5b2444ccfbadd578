//! Keeps this node's leaderships while a long command blocks the main runtime.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::oneshot;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::{Instant, timeout_at};

use crate::protocol::wire;
use crate::transport::grpc::method;
use crate::{Group, Peers, RaftTimings, Registry};

/// A leader whose runtime is stalled for longer than this is considered hung, and loses its leadership.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Sends the heartbeats that the main runtime misses because a command occupies its threads. Runs on a thread of its
/// own, with its own connections, until the sender of `ended` is dropped.
#[inline(never)]
pub(super) fn spawn(env: &Env, peers: &Peers, groups: &Registry, ended: oneshot::Receiver<()>) {
    let task = cover_stalls(env.clone(), peers.clone(), groups.clone(), ended);
    env.spawn.spawn_isolated("heartbeats", Box::pin(task));
}

async fn cover_stalls(env: Env, peers: Peers, groups: Registry, mut ended: oneshot::Receiver<()>) {
    let own = peers.detached();
    let mut every = Duration::from_millis(RaftTimings::default().heartbeat_ms);
    // Halfway between two regular heartbeats.
    let due = |every| peers.next_tick(every) + every / 2;
    let mut resumed_at = Instant::now();
    loop {
        let wake_at = due(every);
        if timeout_at!(wake_at, &mut ended).await.is_ok() {
            return;
        }
        // If this thread is late too, the whole process was paused.
        if wake_at.elapsed() >= every / 2 {
            mark!("peer server was stalled");
            resumed_at = Instant::now();
            peers.was_paused(wake_at);
        }
        let mut is_busy = false;
        for group in groups.all() {
            every = Duration::from_millis(group.lease().timings.heartbeat_ms);
            if (every..STALL_MAX).contains(&group.last_tick().elapsed()) {
                is_busy |= resumed_at.elapsed() >= every;
                own.set_me(peers.me(), peers.identity());
                stand_in(&env, &own, &group);
            }
        }
        if is_busy {
            peers.local().vitals.note_busy();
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
