//! The interface to the node: background work, the operator's commands, and calls from other nodes and clusters.

use crate::context::{Context, Metrics, Services};
use crate::exchange::{self, hear, summary};
use crate::link::{Link, SILENCE_MAX};
use crate::operations::{self, Operation};
use crate::progress::{self, Progress};
use crate::protocol::{Call, CatalogReply, MemberRequest, PlainPort, Request, Summary, decode, encode};
use crate::source::{ENDED, Sources, no_leader};
use crate::{leader, status};
use bytes::Bytes;
use std::sync::Arc;
use weir_admin::StandbyStatus;
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::{Catalog, Role};
use weir_env::BoxFuture;
use weir_env::time::{Duration, timeout};
use weir_raft::NodeId;

/// How long a status waits for the latest map, and for the other cluster, before it uses what was last heard.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);

/// A node's part in standby replication. All errors are complete error replies.
pub struct Standby {
    context: Arc<Context>,
    sources: Sources,
}

impl Standby {
    /// Starts nothing: see [`Standby::run`].
    pub fn new(services: Services) -> Arc<Standby> {
        Arc::new(Standby { context: Arc::new(Context::new(services)), sources: Sources::default() })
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
            tokio::join!(biased; exchange::run(context), leader::run(context));
            drop(service);
        })
    }

    /// The state of the pair as last heard, or `None` if the cluster is in none.
    pub fn status(&self) -> Option<StandbyStatus> {
        status::status(&self.context)
    }

    /// The lag for the metric. While it is unknown, the time since the standby began to follow stands in for it.
    pub fn lag_ms(&self, status: &StandbyStatus) -> u64 {
        status.lag_ms.unwrap_or_else(|| self.context.now_ms().saturating_sub(self.context.pairing().since_ms))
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
        Box::pin(async move {
            let context = &*self.context;
            if let Some(operation) = operation {
                context
                    .node
                    .topology
                    .map()
                    .level()
                    .require(Feature::Standby)
                    .map_err(|why| format!("ERR {why}"))?;
                // With an outdated map, an operation could seem to be done already.
                if !context.node.host.catch_up().await {
                    return Err(
                        "TRYAGAIN this node cannot reach the metadata group's leader: see `weir status`"
                            .into(),
                    );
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
        })
    }

    /// Handles `WEIR STANDBY CALL` from the other cluster.
    ///
    /// # Errors
    /// The call is malformed, is meant for another cluster, or failed.
    pub fn serve_call<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            let (Call { to, request }, map) = (decode(payload)?, self.context.node.topology.map());
            if !to.is_empty() && to != map.cluster_id {
                return Err("TRYAGAIN an address of the other cluster leads to a different cluster: if the other was \
                            rebuilt, run `weir standby stop`"
                    .to_owned());
            }
            map.level()
                .require(Feature::Standby)
                .map_err(|why| format!("ERR on the other cluster, {why}"))?;
            self.serve_request(request).await
        })
    }

    async fn serve_request(&self, request: Request) -> Result<Bytes, String> {
        let (context, view) = (&*self.context, self.context.node.topology.view());
        let (map, in_time) = (&view.map, SILENCE_MAX / 2);
        let busy = |_| "TRYAGAIN the other cluster's metadata group is slow or has no leader".to_owned();
        match request {
            Request::Hello(theirs)
                if let Some(earlier) = &map.pairing.forced_earlier
                    && earlier.pair == theirs.position.pair
                    && earlier.term > theirs.position.term =>
            {
                return Ok(encode(&Summary { position: earlier.clone(), ..summary(context) }));
            }
            // The sender repeats it every second, so a change that is not logged in time is only late.
            Request::Hello(theirs) => drop(timeout(in_time, hear(context, theirs)).await),
            Request::Attach { from, remote, admin, check_only } => {
                let attach = operations::attach(context, &from, (remote, admin), check_only);
                timeout(in_time + Duration::from_secs(1), attach).await.map_err(busy)??
            }
            Request::Abort(position) => {
                timeout(in_time, operations::log_abort(context, &position)).await.map_err(busy)??
            }
            Request::Catalog { pair } if pair == map.pairing.position.pair => {
                let users = map.users.list(context.node.users.required());
                return Ok(encode(&CatalogReply {
                    position: map.pairing.position.clone(),
                    versions: (map.users.version(), map.functions.version()),
                    catalog: Catalog { users, libraries: map.functions.libraries().clone() },
                }));
            }
            Request::Catalog { .. } => return Err(ENDED.to_owned()),
            Request::Open(open) => {
                let shard = open.ranges.first().and_then(|range| view.shard_of(range.first)).ok_or(ENDED)?.id;
                // This node may be the one that is cut off, so the caller tries another.
                let leader =
                    view.live_leader(shard).ok_or_else(|| no_leader(shard).replacen("ERR", "TRYAGAIN", 1))?;
                return self.forward(leader.number, MemberRequest::Open(shard, open)).await;
            }
            // The feed starts over at once if its node is gone.
            Request::Next(next) if !view.reachable(next.feed.node) => return Err(ENDED.to_owned()),
            Request::Next(next) => return self.forward(next.feed.node, MemberRequest::Next(next)).await,
        }
        Ok(encode(&summary(context)))
    }

    async fn forward(&self, node: NodeId, request: MemberRequest) -> Result<Bytes, String> {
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
        Box::pin(async move { self.serve_member_request(decode(payload)?).await })
    }

    async fn serve_member_request(&self, request: MemberRequest) -> Result<Bytes, String> {
        match request {
            MemberRequest::Report(shards) => Ok(encode(&progress::reports(&self.context, &shards))),
            MemberRequest::Open(shard, open) => {
                Ok(encode(&self.sources.open(&self.context, shard, open).await?))
            }
            MemberRequest::Next(next) => self.sources.next(next).await,
        }
    }
}
