//! Keeps a leader from handing out jobs through a node that has gone silent. See ADR 0046.
//!
//! While a node forwards commands that take data, the leader probes it, and each reply renews the node's [`Presence`]. The
//! reply also names a *session*, which changes when the node restarts or loses a call to this leader. Commands from an earlier
//! session may be waiting on a dead connection, so they are sent back.

use super::{Forwarded, Forwarder, RequestIds, is_writing_script};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use weir_cluster::rpc::Rpc;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_raft::{NodeId, Peers};
use weir_shard::{Presence, ShardHandle};
use weir_stream::{Command, Element, ListEdit};

/// The pause between the end of one probe and the start of the next.
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// A lease ends this long after its probe was sent, plus [`LEASE_ROUND_TRIPS`].
const LEASE: Duration = Duration::from_millis(800);
/// A lease has to outlast the round trips of its own probe and of the next. The third allows for jitter.
const LEASE_ROUND_TRIPS: u32 = 3;
/// Probing continues for this long after a node's last command, so that its next one need not wait for a probe.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The state of both sides of the probes.
pub(crate) struct Probes {
    /// The nodes that this node probes, each from a task of its own.
    callers: Mutex<BTreeMap<NodeId, Caller>>,
    run_id: String,
    /// How many of this node's calls to each leader have ended without a reply.
    lost_calls: Mutex<BTreeMap<NodeId, u64>>,
}

struct Caller {
    presence: Arc<Presence>,
    /// The first origin of the request IDs of the process that holds the lease, if it has named itself.
    origin: Option<u64>,
    last_used: Instant,
}

impl Probes {
    /// `run_id` is the random ID of this process.
    pub(crate) fn new(run_id: &str) -> Probes {
        Probes { callers: Mutex::default(), run_id: run_id.to_owned(), lost_calls: Mutex::default() }
    }

    /// Serves [`Rpc::Presence`]: returns this node's session with `leader`.
    pub(crate) fn session(&self, leader: NodeId) -> Bytes {
        let lost_calls = self.lost_calls.lock().get(&leader).copied().unwrap_or(0);
        Bytes::from(format!("{}-{lost_calls}", self.run_id))
    }

    /// Starts a new session with `leader`, after a call to it got no reply.
    pub(super) fn note_lost_call(&self, leader: NodeId) {
        *self.lost_calls.lock().entry(leader).or_default() += 1;
    }

    /// Renews the lease of `node`. For a new session, it revokes the lease and grants another. Returns whether blocked clients
    /// are affected.
    fn renew(&self, node: NodeId, session: &[u8], until: Instant, is_new_session: bool) -> bool {
        let mut callers = self.callers.lock();
        let Some(caller) = callers.get_mut(&node) else { return false };
        if is_new_session {
            std::mem::take(&mut caller.presence).revoke();
        }
        let parts = std::str::from_utf8(session).ok().and_then(|session| session.split_once('-'));
        caller.origin = parts.map(|(run_id, _)| RequestIds::first_origin(run_id));
        caller.presence.renew(until)
    }

    /// Whether the lease of `node` belongs to another process than the one whose request IDs have `origin`.
    fn is_other_process(&self, node: NodeId, origin: u64) -> bool {
        self.callers
            .lock()
            .get(&node)
            .and_then(|caller| caller.origin)
            .is_some_and(|first| origin.wrapping_sub(first) >= RequestIds::ORIGINS_MAX)
    }

    /// Removes `node` if no command has used its lease for [`IDLE_MAX`], and returns whether it did.
    fn remove_if_idle(&self, node: NodeId) -> bool {
        let mut callers = self.callers.lock();
        let Some(caller) = callers.get_mut(&node) else { return true };
        if Arc::strong_count(&caller.presence) > 1 {
            caller.last_used = Instant::now();
        }
        let is_idle = caller.last_used.elapsed() > IDLE_MAX;
        if is_idle {
            callers.remove(&node);
        }
        is_idle
    }
}

impl Forwarder {
    /// Returns the lease of `node`, or `None` if `work` needs none. A request may have been under way for any length of time,
    /// so if the lease is not valid, this waits for a probe, for up to the write timeout.
    ///
    /// A request whose ID has the `origin` of another process gets a revoked lease. That process is either dead, or so new that
    /// it has not been probed, in which case it sends the request again.
    pub(super) async fn await_presence(
        self: &Arc<Self>,
        node: NodeId,
        origin: Option<u64>,
        work: &[Forwarded],
    ) -> Option<Arc<Presence>> {
        if !work.iter().any(may_take_data) {
            return None;
        }
        let presence = self.presence_of(node);
        if presence.is_silent() {
            let limit =
                Duration::from_millis(self.router.config.write_timeout_ms) + slack(&self.router.peers, node);
            let _ = Box::pin(timeout!(limit, presence.settled())).await;
        }
        if origin.is_some_and(|origin| self.probes.is_other_process(node, origin)) {
            let revoked = Presence::default();
            revoked.revoke();
            return Some(Arc::new(revoked));
        }
        Some(presence)
    }

    fn presence_of(self: &Arc<Self>, node: NodeId) -> Arc<Presence> {
        let (mut callers, now) = (self.probes.callers.lock(), Instant::now());
        let caller = callers.entry(node).or_insert_with(|| {
            let task = keep_probing(Arc::downgrade(self), self.router.peers.clone(), node);
            self.env.spawn.spawn("presence probe", Box::pin(task));
            Caller { presence: Arc::default(), origin: None, last_used: now }
        });
        caller.last_used = now;
        caller.presence.clone()
    }
}

/// Probes `node` until it is idle or this node has stopped.
async fn keep_probing(weak: Weak<Forwarder>, peers: Peers, node: NodeId) {
    let mut known_session: Option<Bytes> = None;
    let mut last_failed = false;
    loop {
        let sent = Instant::now();
        let reply = probe(&peers, node).await;
        let Some(forwarder) = weak.upgrade() else { return };
        let was_away = std::mem::replace(&mut last_failed, reply.is_none());
        if let Some(session) = reply {
            let is_new_session = known_session.as_ref().map_or(was_away, |known| *known != session);
            known_session = Some(session.clone());
            // A node that was away gets until the next probe to cancel the commands of clients that have left meanwhile.
            let is_ready = is_new_session || !was_away;
            if is_ready
                && forwarder.probes.renew(node, &session, sent + LEASE + slack(&peers, node), is_new_session)
            {
                forwarder.router.shards.all().iter().for_each(ShardHandle::review_waiters);
            }
        }
        if forwarder.probes.remove_if_idle(node) {
            return;
        }
        drop(forwarder);
        sleep(PROBE_PAUSE).await;
    }
}

/// Returns the session of `node`, or `None` if it does not reply.
async fn probe(peers: &Peers, node: NodeId) -> Option<Bytes> {
    match peers.call(node, Rpc::Presence.number(), Bytes::new(), LEASE).await {
        Ok(session) => Some(session),
        // An older version has no sessions, but its refusal shows that it is running.
        Err(weir_raft::Error::Remote { reason, .. }) if Rpc::is_unknown_call(&reason) => Some(Bytes::new()),
        Err(_) => None,
    }
}

/// The allowance for a slow link to `node`.
fn slack(peers: &Peers, node: NodeId) -> Duration {
    peers.round_trip(node) * LEASE_ROUND_TRIPS
}

/// Whether `work` may pop, move, deliver or claim a job.
fn may_take_data(work: &Forwarded) -> bool {
    let Forwarded::Write(command, wait) = work else { return is_writing_script(work) };
    if command.is_append() {
        return false;
    }
    let mut takes = wait.is_some() || command.cost().consumes;
    command.walk(&mut |element, _| {
        takes |= matches!(
            element,
            Element::Command(
                Command::EditList { edit: ListEdit::Move { .. } | ListEdit::MoveMany { .. }, .. }
                    | Command::Xclaim(_)
                    | Command::Xautoclaim { .. }
            )
        );
    });
    takes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_request_cannot_use_the_lease_of_a_restarted_node() {
        let (leader, now) = (Probes::new("0"), Instant::now());
        leader.callers.lock().insert(2, Caller { presence: Arc::default(), origin: None, last_used: now });
        let is_refused = |run_id: &str| leader.is_other_process(2, RequestIds::first_origin(run_id) + 7);
        leader.renew(2, &Probes::new("a1a1a1a1a1a1a1a1").session(1), now, false);
        assert!(!is_refused("a1a1a1a1a1a1a1a1"));
        leader.renew(2, &Probes::new("b2b2b2b2b2b2b2b2").session(1), now, true);
        assert!(is_refused("a1a1a1a1a1a1a1a1") && !is_refused("b2b2b2b2b2b2b2b2"));
        // After a rollback, the node has no sessions.
        leader.renew(2, b"", now, true);
        assert!(!is_refused("c3c3c3c3c3c3c3c3"));
    }
}
