//! The interface to the node: background work, the operator's commands, and calls from other nodes and clusters.

use crate::context::{Context, Metrics, Services};
use crate::error::Error;
use crate::exchange::{self, hear, summary};
use crate::link::{Link, SILENCE_MAX, reach_any};
use crate::operations::{self, Operation};
use crate::progress::{self, Progress};
use crate::protocol::{
    Call, CatalogReply, Greeting, MemberRequest, PlainPort, Reports, Request, Summary, decode, encode,
};
use crate::source::Sources;
use crate::status::{self, LinkState};
use crate::{catalog, leader, login, pairing, time, verification};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use weir_admin::{StandbyStatus, StandbyVerification};
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::{Position, Role};
use weir_env::BoxFuture;
use weir_env::time::{Duration, timeout};
use weir_raft::NodeId;
use weir_stream::Machine;

/// How long a status waits for the latest map, and for the other cluster, before it uses what was last heard.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);

/// A node's part in standby replication. An error that is a `String` is a complete error reply.
pub struct Standby {
    context: Arc<Context>,
    sources: Sources,
}

impl Standby {
    /// Creates the service. It does nothing until [`Standby::run`] is called.
    pub fn new(services: Services) -> Arc<Standby> {
        Standby::with_verification(services, Duration::ZERO)
    }

    /// As [`Standby::new`], but a standby also compares its contents with the primary's at this interval, unless it is zero.
    #[doc(hidden)]
    pub fn with_verification(services: Services, interval: Duration) -> Arc<Standby> {
        Arc::new(Standby { context: Arc::new(Context::new(services, interval)), sources: Sources::default() })
    }

    /// On a primary, asks the standby whether it has taken over, for at most 5 s. Call it before the shards open.
    pub fn check_at_start(&self) -> BoxFuture<'_, ()> {
        Box::pin(exchange::check_at_start(&self.context))
    }

    /// Does the background work until the future is dropped.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        struct EndFeeds(Arc<Standby>);
        impl Drop for EndFeeds {
            fn drop(&mut self) {
                self.0.sources.clear();
            }
        }
        let service = EndFeeds(self);
        Box::pin(async move {
            let context = &service.0.context;
            tokio::join!(biased; exchange::run(context), leader::run(context), login::run(context), time::run(context));
            drop(service);
        })
    }

    /// The state of the pair as last heard, or `None` if the cluster is in none.
    pub fn status(&self) -> Option<StandbyStatus> {
        status::status(&self.context)
    }

    /// Returns the lag for the metric. While the lag is unknown, it returns the time since the standby began
    /// to follow.
    pub fn lag_ms(&self, status: &StandbyStatus) -> u64 {
        status.lag_ms.unwrap_or_else(|| self.context.now_ms().saturating_sub(self.context.pairing().since_ms))
    }

    /// The time since every slot was last verified, or since the standby began to follow.
    #[doc(hidden)]
    pub fn unverified_ms(&self, status: &StandbyStatus) -> u64 {
        self.context
            .now_ms()
            .saturating_sub(status.verified_ms.unwrap_or_else(|| self.context.pairing().since_ms))
    }

    /// On a cluster that follows another, or was replaced: whether it receives the other's changes.
    #[doc(hidden)]
    pub fn link_state(&self) -> LinkState {
        status::link_state(&self.context)
    }

    /// The memory that replication needs on this node besides the data: on a primary, old values that a round still
    /// refers to, and on a standby, the values that an unfinished round will replace.
    pub fn memory_bytes(&self) -> u64 {
        let shards = self.context.node.shards.all();
        let superseded: u64 = shards.iter().map(|shard| shard.machine(Machine::superseded_bytes)).sum();
        superseded + self.context.retained_bytes.load(Ordering::Relaxed)
    }

    /// This node's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.context.metrics
    }

    /// The plain port that the other cluster's sentinels name, if that cluster replies and is the primary.
    pub fn primary_plain_port(&self) -> Option<PlainPort> {
        let theirs = self.context.heard().filter(|heard| heard.is_recent())?.summary;
        theirs.plain_port.clone().filter(|_| matches!(theirs.position.role, Role::Primary | Role::Yielding))
    }

    /// Carries out an operation, if one is given, and returns a fresh status.
    ///
    /// # Errors
    /// The operation does not fit the cluster's role, or a cluster that it needs is unavailable.
    pub fn execute(
        &self,
        operation: Option<Operation>,
    ) -> BoxFuture<'_, Result<Option<StandbyStatus>, String>> {
        Box::pin(async move { self.run_operation(operation).await.map_err(Error::into_reply) })
    }

    async fn run_operation(&self, operation: Option<Operation>) -> Result<Option<StandbyStatus>, Error> {
        let context = &*self.context;
        if let Some(operation) = operation {
            context.node.topology.map().level().require(Feature::Standby).map_err(Error::Level)?;
            // Catch up first, because an outdated map could make the operation look as if it were already
            // done.
            if !context.node.host.catch_up().await {
                return Err(Error::NoMetadataLeader);
            }
            operations::execute(context, operation).await?;
        } else {
            let _ = timeout(STATUS_WAIT_MAX, context.node.host.catch_up()).await;
        }
        let role = context.pairing().position.role;
        if matches!(role, Role::Primary | Role::Yielding) && context.link_error.lock().is_none() {
            let _ = timeout(STATUS_WAIT_MAX, exchange::hello(context, &mut Link::new(context))).await;
        }
        if role != Role::Detached {
            Progress::collect(context).await;
        }
        Ok(self.status())
    }

    /// Starts to compare the contents of the two clusters, or returns how far the comparison of `since_ms` is.
    ///
    /// # Errors
    /// No standby follows, or a cluster is below format level 8.
    #[doc(hidden)]
    pub fn verify(&self, since_ms: Option<u64>) -> BoxFuture<'_, Result<StandbyVerification, Error>> {
        Box::pin(verification::execute(&self.context, since_ms))
    }

    /// Handles `WEIR STANDBY CALL` from the other cluster.
    ///
    /// # Errors
    /// The call is malformed, is meant for another cluster, or failed.
    pub fn serve_call<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { self.serve_request(payload).await.map_err(Error::into_reply) })
    }

    async fn serve_request(&self, payload: &[u8]) -> Result<Bytes, Error> {
        let (context, view) = (&*self.context, self.context.node.topology.view());
        let (Call { to, request }, map, in_time) = (decode(payload)?, &view.map, SILENCE_MAX / 2);
        if !to.is_empty() && to != map.cluster_id {
            return Err(Error::WrongCluster);
        }
        map.level().require(Feature::Standby).map_err(Error::OtherLevel)?;
        match request {
            Request::Hello(theirs) => {
                let theirs = Summary::from(theirs);
                let at = &theirs.position;
                let fences = |earlier: &&Position| earlier.pair == at.pair && earlier.term > at.term;
                if let Some(earlier) = map.pairing.forced_earlier.as_ref().filter(fences) {
                    return Ok(encode(&Greeting::from(Summary {
                        position: earlier.clone(),
                        ..summary(context)
                    })));
                }
                // The sender repeats its greeting every second, so a change that is not logged in time is made by a
                // later call.
                drop(timeout(in_time, hear(context, theirs)).await);
            }
            Request::Attach { from, remote, admin, check_only } => {
                let attach = pairing::attach(context, &from, (remote, admin), check_only);
                timeout(in_time + Duration::from_secs(1), attach)
                    .await
                    .map_err(|_| Error::OtherMetadataBusy)??
            }
            Request::Relink(remote) => {
                timeout(in_time + Duration::from_secs(1), pairing::relink(context, remote))
                    .await
                    .map_err(|_| Error::OtherMetadataBusy)??
            }
            Request::Probe => {
                let reached =
                    reach_any(context, &map.pairing.remote, Request::Hello(summary(context).into())).await;
                reached.map_err(Error::permanent)?
            }
            Request::Abort(position) => {
                let abort = async {
                    // An outdated map could hide an attempt, or a takeover.
                    context.node.host.catch_up().await.then_some(()).ok_or(Error::OtherMetadataBusy)?;
                    operations::log_abort(context, &position).await
                };
                timeout(in_time, abort).await.map_err(|_| Error::OtherMetadataBusy)??
            }
            Request::Catalog { pair } if pair == map.pairing.position.pair => {
                let (position, versions) = (map.pairing.position.clone(), catalog::versions(map));
                return Ok(encode(&CatalogReply { position, versions, catalog: catalog::of(context, map) }));
            }
            Request::Catalog { .. } => return Err(Error::Ended),
            Request::Verify { since_ms } => {
                return Ok(encode(&verification::on_standby(context, since_ms).await?));
            }
            Request::Open(open) => {
                let shard =
                    open.ranges.first().and_then(|range| view.shard_of(range.first)).ok_or(Error::Ended)?.id;
                // This node may be the one that is cut off, so return a transient error, which makes the
                // caller try another node.
                let leader = view.live_leader(shard).ok_or(Error::NoPrimaryLeader(shard))?;
                return self.forward(leader.number, MemberRequest::Open(shard, open)).await;
            }
            // The feed starts over at once if its node is gone.
            Request::Next(next) if !view.reachable(next.feed.node) => return Err(Error::Ended),
            Request::Next(next) => return self.forward(next.feed.node, MemberRequest::Next(next)).await,
        }
        Ok(encode(&Greeting::from(summary(context))))
    }

    async fn forward(&self, node: NodeId, request: MemberRequest) -> Result<Bytes, Error> {
        match node == self.context.node.topology.view().me {
            true => self.serve_member_request(request).await,
            false => self.context.call_member(node, &request).await,
        }
    }

    /// Handles [`Rpc::Standby`](weir_cluster::rpc::Rpc::Standby) from a verified member.
    ///
    /// # Errors
    /// The request is malformed or failed.
    pub fn serve_member<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        let serve = async move { self.serve_member_request(decode(payload)?).await };
        Box::pin(async move { serve.await.map_err(Error::into_reply) })
    }

    async fn serve_member_request(&self, request: MemberRequest) -> Result<Bytes, Error> {
        match request {
            MemberRequest::Report(shards) => {
                Ok(encode(&Reports::new(progress::reports(&self.context, &shards))))
            }
            MemberRequest::Verify { since_ms } => Ok(encode(&verification::request(&self.context, since_ms))),
            MemberRequest::Open(shard, open) => {
                Ok(encode(&self.sources.open(&self.context, shard, open).await?))
            }
            MemberRequest::Next(next) => self.sources.next(next).await,
        }
    }
}
