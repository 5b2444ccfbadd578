//! Implements openraft's network traits on top of [`Peers`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::base::BoxFuture;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use tokio::sync::mpsc;
use tonic::Streaming;
use weir_env::mark;
use weir_env::time::Instant;
use weir_store::GroupId;

use crate::election::lease::Lease;
use crate::election::lost_tail::LostTail;
use crate::planted;
use crate::protocol::types::{AppendAnswer, AppendRequest, RpcError, TypeConfig, Vote, VoteRequest};
use crate::protocol::wire::mirror::{self, Mirror};
use crate::protocol::wire::{self};
use crate::replication::append_stream::{self, InFlight};
use crate::replication::confirmed::Confirmed;
use crate::replication::late_acks::LateAcks;
use crate::replication::pacing::Pacing;
use crate::replication::pins::{LogPin, LogPins, Replies};
use crate::replication::reversion::Reversions;
use crate::replication::snapshot_sender;
use crate::replication::throttle::{CopyLimit, Throttle};
use crate::snapshot::file::{Snapshot, SnapshotData};
use crate::transport::grpc::method;
use crate::transport::latency::{Path, within};
use crate::transport::peers::{self, rpc_error};
use crate::{NodeId, Peers};

/// Votes and leadership transfers wait for the peer's disk. The election timer does not wait for them.
const VOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// Opening a stream takes one round trip.
const STREAM_OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff for an unreachable peer. It stays short, so that a restarted peer catches up soon.
const BACKOFF_START: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// Makes a group's links to its peers.
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) group: GroupId,
    pub(crate) lease: Arc<Lease>,
    pub(crate) lost_tail: Arc<LostTail>,
    pub(crate) reversions: Arc<Reversions>,
    pub(crate) pacing: Arc<Pacing>,
    pub(crate) pins: Arc<LogPins>,
    pub(crate) late_acks: Arc<LateAcks>,
    pub(crate) copy_limit: Arc<CopyLimit>,
}

impl Network {
    fn link(&self, to: NodeId, node: &BasicNode, beats: bool) -> Link {
        self.peers.suggest_addr(to, &node.addr);
        Link {
            peers: self.peers.clone(),
            group: self.group,
            to,
            path: self.peers.path(to),
            lease: self.lease.clone(),
            lost_tail: self.lost_tail.clone(),
            confirmed: Confirmed::new(to, self.reversions.clone()),
            pacing: self.pacing.clone(),
            late_acks: self.late_acks.clone(),
            pin: (!beats).then(|| LogPin::new(self.pins.clone(), to)),
            throttle: Throttle::new(to, self.copy_limit.clone()),
            beat_stream: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, node: &BasicNode) -> Link {
        self.link(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &BasicNode) -> Link {
        self.link(target, node, true)
    }
}

/// A group's link to one peer; many share one connection.
pub(crate) struct Link {
    peers: Peers,
    group: GroupId,
    to: NodeId,
    path: Arc<Path>,
    lease: Arc<Lease>,
    lost_tail: Arc<LostTail>,
    confirmed: Confirmed,
    pacing: Arc<Pacing>,
    late_acks: Arc<LateAcks>,
    /// `None` on a link for heartbeats, which show no progress.
    pin: Option<LogPin>,
    throttle: Arc<Throttle>,
    /// openraft passes each heartbeat as a stream of one request. They all share this stream.
    beat_stream: Option<BeatStream>,
}

struct BeatStream {
    requests: mpsc::UnboundedSender<Bytes>,
    answers: Streaming<Bytes>,
}

impl Link {
    async fn call<Q: Mirror, A: Mirror>(&self, method: &'static str, question: &Q) -> Result<A, RpcError> {
        let timeout = planted::vote_timeout(VOTE_TIMEOUT, self.lease.timings.election_min());
        let answer = self
            .peers
            .group_call(self.to, self.group, method, mirror::encode(question), timeout)
            .await
            .map_err(rpc_error)?;
        mirror::decode("answer", &answer).map_err(|error| NetworkError::new(&error).into())
    }

    /// Fails if this replica would not grant the vote that it is about to request; see [`LostTail::may_elect`].
    fn may_ask(&self, request: &VoteRequest) -> Result<(), RpcError> {
        let may = self.lost_tail.may_elect(request.last_log_id.as_ref());
        may.map_err(|why| NetworkError::from_string(why).into())
    }

    /// Sends a heartbeat, and records whether the follower is reachable.
    async fn heartbeat(&mut self, mut request: AppendRequest) -> Result<AppendAnswer, RpcError> {
        if self.lease.withholds_heartbeats(self.to) {
            mark!("heartbeats are withheld");
            return Err(NetworkError::from_string("this leader cannot reach a quorum").into());
        }
        if !self.lease.has_recent_quorum_with(self.to) {
            // This leader may have been replaced, and the follower would take the index as proof that it is current.
            request.leader_commit = None;
        }
        // In a heartbeat, this is the last entry known to match.
        self.confirmed.reset(request.prev_log_id);
        let sent_at = Instant::now();
        let answer = self.exchange(&request).await.and_then(|answer| self.confirmed.check(answer));
        self.lease.heartbeat_ended(self.to, answer.is_ok());
        if let Ok(Ok(_) | Err(AppendError::Conflict { .. })) = answer {
            self.lease.heartbeat_accepted(self.to, sent_at);
        }
        answer
    }

    /// Sends a request on the heartbeat stream and waits for its reply. A cancelled or failed call drops the stream, so
    /// that replies always match requests.
    ///
    /// A request leaves only after the follower has accepted the stream or replied to the previous one. The follower
    /// relies on that to bound the request's age.
    async fn exchange(&mut self, request: &AppendRequest) -> Result<AppendAnswer, RpcError> {
        let timeout = self.lease.timings.election_min();
        let mut stream = match self.beat_stream.take() {
            Some(stream) => stream,
            None => {
                let (requests, mut queue) = mpsc::unbounded_channel();
                let input = stream::poll_fn(move |cx| queue.poll_recv(cx));
                let answers =
                    self.peers.append_stream(self.to, self.group, method::BEAT, input, timeout).await;
                BeatStream { requests, answers: answers.map_err(rpc_error)? }
            }
        };
        let ended = || RpcError::from(NetworkError::from_string("heartbeat stream closed"));
        let began = Instant::now();
        stream.requests.send(wire::encode_append(request)).map_err(|_| ended())?;
        let answer = match within(timeout, || self.path.reply_slack(), stream.answers.message()).await {
            Some(Ok(Some(answer))) => answer,
            Some(Ok(None)) => return Err(ended()),
            Some(Err(status)) => return Err(rpc_error(peers::status_error(self.path.name(), &status))),
            None => {
                self.path.timed_out(began);
                mark!("heartbeat timed out");
                return Err(NetworkError::from_string("no reply to a heartbeat").into());
            }
        };
        self.path.replied(began);
        self.pacing.set_may_lag(self.to, wire::may_lag(answer.clone()));
        let answer = wire::decode_append_answer(answer).map_err(|error| NetworkError::new(&error))?;
        if answer.is_ok() {
            self.beat_stream = Some(stream);
        }
        Ok(answer)
    }
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<Replies<'s>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let (pin, mut input) = (self.pin.clone(), self.throttle.clone().delay(input));
        let opening = Box::pin(async move {
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as Replies<'s>);
            };
            if self.pin.is_none() {
                let answer = self.heartbeat(first).await?;
                return Ok(Box::pin(stream::iter([Ok(answer)])) as Replies<'s>);
            }
            let sent = InFlight::new(self.to, self.path.clone(), self.pacing.clone(), self.late_acks.clone());
            let (requests, read) = append_stream::split(first, input, sent, self.confirmed.clone());
            let answers = self
                .peers
                .append_stream(self.to, self.group, method::APPEND, requests, STREAM_OPEN_TIMEOUT)
                .await
                .map_err(rpc_error)?;
            Ok(read(answers))
        });
        match pin {
            Some(pin) => Box::pin(pin.track(opening)),
            None => opening,
        }
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        request: openraft::raft::VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = VoteRequest::from(request);
        self.may_ask(&request)?;
        self.call(method::VOTE, &request).await
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        self.call(method::TRANSFER, &request).await
    }
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        let waits = std::iter::successors(Some(BACKOFF_START), |wait| Some((*wait * 2).min(BACKOFF_MAX)));
        Some(Backoff::new(waits))
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Stored(file) = snapshot.snapshot else {
            return Err(NetworkError::from_string("snapshot is not installed on this node").into());
        };
        let (pin, throttle) = (self.pin.as_ref(), &*self.throttle);
        let send = snapshot_sender::send(&self.peers, self.group, self.to, vote, file, pin, throttle);
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let outdated = async { self.pin.as_ref()?.purged_past(index).await };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => sent,
            Some(()) = outdated => {
                Err(NetworkError::from_string("the log after this snapshot is no longer retained").into())
            }
        }
    }
}
