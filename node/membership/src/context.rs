//! The parts of a node that membership changes use, and calls to other members.

use crate::messages::{Request, decode, encode};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use weir_cluster::admission::Refusal;
use weir_cluster::identity::DataDir;
use weir_cluster::map::ClusterMap;
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_config::Config;
use weir_env::{BoxFuture, Env};
use weir_raft::{Error, Group, NodeId, Peers, Registry};

/// The timeout of a call that waits for nothing.
pub(crate) const QUICK: Duration = Duration::from_secs(1);
/// The timeout of a call that waits for disks or other nodes.
pub(crate) const SLOW: Duration = Duration::from_secs(10);

/// What the [`Service`](crate::Service) needs from its node.
pub struct Context {
    /// The node's clock, network, disk and randomness.
    pub env: Env,
    /// The node's settings.
    pub config: Arc<Config>,
    /// Its data directory.
    pub dir: Arc<DataDir>,
    /// Shows which peers are reachable.
    pub topology: Topology,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The Raft groups that run here.
    pub groups: Registry,
    /// The meta group.
    pub meta: Group,
    /// The newest committed map that this node knows.
    pub maps: watch::Sender<Arc<ClusterMap>>,
}

impl Context {
    pub(crate) fn me(&self) -> NodeId {
        self.peers.me()
    }

    /// The members that are neither sick nor out of disk space.
    pub(crate) fn fit_nodes(&self) -> std::collections::BTreeSet<NodeId> {
        let view = self.topology.view();
        let is_fit = |node: &NodeId| view.symptom(*node).is_none() && !view.space_low(*node);
        view.map.nodes.iter().map(|node| node.number).filter(is_fit).collect()
    }

    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        self.maps.borrow().clone()
    }

    /// Extends a timeout by the measured latency of disk and network.
    pub(crate) fn patience(&self, base: Duration) -> Duration {
        base + self.peers.extra_latency() * 8
    }

    /// Returns the map once it has reached a membership version, or `None` after `base`.
    pub(crate) async fn map_at(&self, version: u64, base: Duration) -> Option<Arc<ClusterMap>> {
        let mut maps = self.maps.subscribe();
        let reached = maps.wait_for(|map| map.membership.version >= version);
        Some(weir_env::time::timeout!(self.patience(base), reached).await.ok()?.ok()?.clone())
    }
}

/// Serves a request on this node.
pub(crate) trait Handler: Send + Sync {
    fn handle(&self, request: Request) -> BoxFuture<'_, Bytes>;
}

/// A [`Context`] that can call any member, including its own node.
pub(crate) struct Cluster {
    pub(crate) context: Context,
    pub(crate) local: Weak<dyn Handler>,
}

impl Deref for Cluster {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl Cluster {
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        to: NodeId,
        request: Request,
        timeout: Duration,
    ) -> Result<T, Refusal> {
        decode(&self.exchange(to, request, timeout).await?)?
    }

    pub(crate) async fn call_leader<T: DeserializeOwned>(&self, request: Request) -> Result<T, Refusal> {
        let leader = self.meta.status().borrow().leader;
        self.call(leader.ok_or_else(no_meta_leader)?, request, SLOW).await
    }

    async fn exchange(&self, to: NodeId, request: Request, timeout: Duration) -> Result<Bytes, Refusal> {
        if to == self.me()
            && let Some(local) = self.local.upgrade()
        {
            return Ok(local.handle(request).await);
        }
        // Avoid the heartbeat connection: these calls can wait, and the wait would be measured as network
        // latency.
        let call = self.peers.call_work(to, Rpc::Membership.number(), encode(&request), timeout);
        let reply = weir_env::time::timeout!(self.patience(timeout), call).await;
        let name = self.map().name_of(to);
        let advice = "check `weir status` and try again";
        reply.map_err(|_| Refusal::Unknown(format!("{name} did not reply in time: {advice}")))?.map_err(|error| match error {
            Error::Remote { reason, .. } if Rpc::is_unknown_call(&reason) => Refusal::Invalid(format!(
                "{name} runs a version of weir that supports only format level 1: upgrade every node, then run \
                 `weir upgrade finalize`"
            )),
            Error::Timeout { .. } | Error::Unreachable { .. } => {
                Refusal::Unknown(format!("{name} did not reply ({error}): {advice}"))
            }
            _ => Refusal::Unavailable(format!("{name} is unavailable ({error}): {advice}")),
        })
    }
}

pub(crate) fn no_meta_leader() -> Refusal {
    Refusal::Unavailable(
        "the metadata group has no leader with a majority: start the stopped nodes, or use `weir recover` if they \
         are lost for good"
            .to_owned(),
    )
}
