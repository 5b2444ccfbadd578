//! One call to a leader on another node, and the search for its outcome if no reply comes.

use super::recovery::Recovery;
use super::wire::{Outcome, Request, Tracking};
use super::{
    Attempt, BLOCKED_HOLD_MAX, Forwarded, Forwarder, Tried, buffers_full, error, is_script_without_memory,
    planted, stale,
};
use crate::client::binding;
use bytes::Bytes;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::rpc::Rpc;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep};
use weir_raft::NodeId;
use weir_shard::memory::REPLY_BYTES_MIN;
use weir_shard::{Answer, SessionClaim};
use weir_stream::Command;
use weir_stream::transfer::Transfer;

/// The timeout of a forwarded call exceeds the longest time that the leader may take by this much.
const MARGIN: Duration = Duration::from_secs(1);
/// The least time for recovering a lost reply. The call may have used up its timeout while this node was frozen.
const RECOVERY_MIN: Duration = Duration::from_secs(2);
/// The timeout for a command that blocks forever, since a timer needs a finite value. A dead peer is noticed long before.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A leader that has handed over replies within this time, plus two round trips. It is also how long a call runs before it
/// starts to watch the topology.
const HANDOVER_GRACE: Duration = Duration::from_millis(30);

/// A call in flight.
struct RemoteCall<'a> {
    forwarder: &'a Forwarder,
    leader: NodeId,
    work: &'a [Forwarded],
    recovery: Recovery<'a>,
    /// The outcomes of the first commands, if they were found without the leader.
    found: Vec<Tried>,
    /// When the call times out.
    until: Instant,
    /// Whether it is a blocking command that waits out an outage, even for its outcome.
    is_patient: bool,
}

impl Forwarder {
    /// Sends `work` to the `leader` on another node, and recovers the outcome of writes if the reply is lost.
    pub(super) async fn run_remotely(
        &self,
        leader: NodeId,
        shard: ShardId,
        work: Vec<Forwarded>,
        session: Option<SessionClaim>,
        returns: u32,
    ) -> Attempt {
        let (view, now) = (self.router.topology.view(), Instant::now());
        let (level, term) = (view.map.level(), view.leadership(shard).term);
        let is_patient = session.is_none()
            && work.iter().any(|work| work.blocks_until().is_some())
            && !planted::gives_up_blocked_commands();
        // The new owner of a slot may not know yet that the migration has ended.
        if session.is_some_and(|session| session.migration < view.map.last_migration()) {
            return Attempt::all(&work, || Tried::Answered(binding::expired()));
        }
        drop(view);
        let longest = work
            .iter()
            .filter_map(Forwarded::blocks_until)
            .map(|until| until.map_or(WAIT_MAX, |until| until.saturating_duration_since(now)))
            .max();
        let limit = longest.unwrap_or_default().min(WAIT_MAX) + self.write_timeout() + MARGIN;
        let recovery = Recovery::prepare(self, leader, shard, &work, session.is_some());
        let bytes = || Request::of(shard, &work, now, true).encode().len();
        let known_stalls = self.stalls.of(leader);
        let tracking = recovery.tracking.map(|tracking| Tracking {
            session,
            seen_stalls: stale::is_checked(returns, bytes).then_some(known_stalls),
            ..tracking
        });
        let mut call = RemoteCall {
            forwarder: self,
            leader,
            work: &work,
            recovery,
            found: Vec::new(),
            until: now + limit,
            is_patient,
        };

        let full = work.iter().any(is_script_without_memory) && level.has(Feature::OneServer);
        let rpc = if full { Rpc::ForwardOutOfMemory } else { Rpc::Forward }.number();
        let peers = &self.router.peers;
        let encode = |by_digest| Request::of(shard, &work, now, by_digest).with_tracking(tracking).encode();
        let exchange = async {
            let result = match longest {
                None if level.has(Feature::MixedCalls) => {
                    peers.call_shared(leader, rpc, encode(true), limit).await
                }
                // A blocking command needs a call of its own, because dropping the call is what cancels it at the leader.
                _ => peers.call_work(leader, rpc, encode(false), limit).await,
            };
            if result.as_ref().is_err_and(error::is_unknown_script) {
                return peers.call_work(leader, rpc, encode(false), limit).await;
            }
            result
        };
        let outlived = async {
            sleep(HANDOVER_GRACE).await;
            Box::pin(call.outlive_leader(shard, term)).await;
        };
        let result = tokio::select! {
            biased;
            result = exchange => Some(result),
            () = outlived => None,
        };
        match result {
            Some(Ok(bytes)) => {
                let attempt = call.read_reply(bytes).await;
                Attempt { is_interrupted: self.stalls.of(leader) != known_stalls, ..attempt }
            }
            // Nothing was executed: the call was not sent, the peer refused the connection, or its `serve` returned an error.
            Some(Err(
                weir_raft::Error::NotConnected { .. }
                | weir_raft::Error::NoAddress(_)
                | weir_raft::Error::Refused { .. }
                | weir_raft::Error::Removed
                | weir_raft::Error::Remote { .. },
            )) => Attempt::all(&work, || Tried::NotReached),
            Some(Err(error)) => {
                mark!("forwarded call has no reply");
                tracing::info!(%error, leader, "no reply to forwarded commands");
                self.probes.note_lost_call(leader);
                let left = call.until.saturating_duration_since(Instant::now()).max(RECOVERY_MIN);
                let patience =
                    if longest.is_some() { self.write_timeout() } else { left.min(self.write_timeout()) };
                let until = call.recovery_deadline(Instant::now() + patience);
                while call.found.len() < work.len() {
                    let tried = call.recover_next(until).await;
                    call.found.push(tried);
                }
                Attempt::recovered(call.found)
            }
            None => Attempt::recovered(call.found),
        }
    }

    pub(super) fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.router.config.write_timeout_ms)
    }
}

impl RemoteCall<'_> {
    /// Returns once a leader of a later term is known, and the outcome of every command has been found without the old one.
    async fn outlive_leader(&mut self, shard: ShardId, term: u64) {
        let router = &self.forwarder.router;
        let is_replaced = || {
            let leadership = router.topology.view().leadership(shard);
            leadership.term > term && leadership.leader.is_some() && !planted::waits_for_old_leader()
        };
        if router.topology.changed().wait_for(|_| is_replaced()).await.is_ok() {
            sleep(HANDOVER_GRACE + router.peers.round_trip(self.leader) * 2).await;
            while self.found.len() < self.work.len() {
                match self.recover_next(self.until).await {
                    // The old leader's reply may still tell.
                    Tried::Answered(Answer::Unknown) => break,
                    tried => self.found.push(tried),
                }
            }
        }
        if self.found.len() < self.work.len() {
            std::future::pending().await
        }
    }

    fn recovery_deadline(&self, usual: Instant) -> Instant {
        if self.is_patient { usual.max(Instant::now() + BLOCKED_HOLD_MAX) } else { usual }
    }

    /// Finds the outcome of the first command that has none, without the leader's reply.
    async fn recover_next(&mut self, until: Instant) -> Tried {
        let position = self.found.len();
        match &self.work[position] {
            work if planted::resends_unanswered_write(work) => Tried::Moved,
            // This only marks the end of the log, and can be sent again.
            Forwarded::Write(Command::Transfer(Transfer::Found), _) => Tried::Moved,
            Forwarded::Write(..) | Forwarded::Script(_) => self.recovery.outcome(position, until).await,
            _ if self.recovery.expects(position) => self.recovery.outcome_of_read(position, until).await,
            // A read can be sent again.
            _ => Tried::Moved,
        }
    }

    async fn read_reply(mut self, bytes: Bytes) -> Attempt {
        let Forwarder { memory, settings, scripts, .. } = self.forwarder;
        let work = self.work;
        if bytes.len() > shrunk(REPLY_BYTES_MIN)
            && work.iter().all(Forwarded::is_read)
            && memory.refuses_large_reads(settings)
        {
            return Attempt::all(work, buffers_full);
        }
        let (outcomes, trailer) = match memory.holding(2 * bytes.len(), || Outcome::decode(&bytes)) {
            Ok((outcomes, trailer)) if outcomes.len() == work.len() => (outcomes, trailer),
            other => {
                let error = other.err().map(|error| error.to_string());
                tracing::warn!(leader = self.leader, ?error, "invalid reply to forwarded commands");
                return Attempt::all(work, || Tried::Answered(Answer::Unknown));
            }
        };
        self.recovery.note_reflected(trailer.reflected);
        self.forwarder.stalls.note(self.leader, trailer.stalls);
        for (job, calls) in work.iter().flat_map(Forwarded::scripts).zip(trailer.script_calls) {
            scripts.recorder().report(job, calls);
        }
        let mut all: Vec<Tried> =
            weir_env::in_place_if_large(bytes.len(), || outcomes.into_iter().map(Tried::from).collect());
        // A leader that was deposed or is stopping reports UNKNOWN, but this node's replica may still learn the outcome.
        let (mut found, mut until) = (std::mem::take(&mut self.found).into_iter(), None);
        for (position, tried) in all.iter_mut().enumerate() {
            let found = found.next();
            if matches!(tried, Tried::Answered(Answer::Unknown)) {
                let until = *until.get_or_insert_with(|| {
                    self.recovery_deadline((Instant::now() + self.forwarder.write_timeout()).min(self.until))
                });
                *tried = match found {
                    Some(found) => found,
                    None => self.recovery.outcome(position, until).await,
                };
            }
        }
        Attempt::new(all, trailer.reflected)
    }
}
