//! Dispatches the peer calls that are not part of Raft.

use crate::client::drain::Phase;
use crate::control::announce;
use crate::control::metadata::has_map;
use crate::handlers::all_nodes;
use crate::handlers::membership::reporter;
use crate::messaging::Publisher;
use crate::node::Node;
use crate::routing::forward::Forwarder;
use bytes::Bytes;
use std::sync::{Arc, OnceLock, Weak};
use weir_cluster::bootstrap;
use weir_cluster::clock::StampClock;
use weir_cluster::map::MetaCommand;
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_env::Env;
use weir_membership::integrity::{Checksums, Witness};
use weir_raft::{CallFrom, Group, Nonce, PeerHandler, RemoteError};

/// Why a peer call failed. The caller receives the text.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("unknown call {0}; the peer may run a newer version of weir")]
    UnknownCall(u16),
    /// The caller is not a verified member, or this node does not know its own cluster yet.
    #[error("not a member of this cluster yet")]
    NotAMember,
    /// The service for the call has not started yet. The next three variants mean the same, with other released texts.
    #[error("this node is still starting")]
    ServiceNotStarted,
    #[error("still starting")]
    NodeNotStarted,
    #[error("not serving yet")]
    ForwarderNotStarted,
    #[error("the meta group has not started yet")]
    MetaGroupNotStarted,
    #[error("this node is stopping")]
    Stopping,
    #[error("only the meta leader proposes membership changes")]
    MembershipChange,
    /// The service for the call returned an error.
    #[error(transparent)]
    Service(RemoteError),
}

impl CallError {
    fn service(error: impl std::fmt::Display) -> CallError {
        CallError::Service(RemoteError::new(error))
    }
}

impl From<CallError> for String {
    fn from(error: CallError) -> String {
        error.to_string()
    }
}

/// The peer port opens before the node has started, so each service is set when it becomes available.
pub(super) struct RpcHandler {
    env: Env,
    introduction: bootstrap::Introduction,
    pub(super) topology: OnceLock<Topology>,
    pub(super) meta: OnceLock<Group>,
    pub(super) membership: OnceLock<Arc<weir_membership::Service>>,
    pub(super) witness: OnceLock<Arc<Witness>>,
    pub(super) checksums: OnceLock<Arc<Checksums>>,
    pub(super) publisher: OnceLock<Arc<Publisher>>,
    pub(super) forwarder: OnceLock<Arc<Forwarder>>,
    pub(super) node: OnceLock<Weak<Node>>,
    pub(super) clock: OnceLock<Arc<StampClock>>,
}

impl RpcHandler {
    pub(super) fn new(env: &Env, introduction: &bootstrap::Introduction) -> Self {
        RpcHandler {
            env: env.clone(),
            introduction: introduction.clone(),
            topology: OnceLock::new(),
            meta: OnceLock::new(),
            membership: OnceLock::new(),
            witness: OnceLock::new(),
            checksums: OnceLock::new(),
            node: OnceLock::new(),
            clock: OnceLock::new(),
            publisher: OnceLock::new(),
            forwarder: OnceLock::new(),
        }
    }

    async fn change_map(&self, payload: Bytes) -> Result<Bytes, CallError> {
        let command = MetaCommand::decode(&payload).map_err(CallError::service)?;
        if matches!(command, MetaCommand::Create(_) | MetaCommand::ChangeMembership(_)) {
            return Err(CallError::MembershipChange);
        }
        let meta = self.meta.get().ok_or(CallError::MetaGroupNotStarted)?;
        let proposed = meta.propose(Nonce(self.env.rng.u64()), payload).await;
        proposed.map(|()| Bytes::new()).map_err(CallError::service)
    }
}

#[async_trait::async_trait]
impl PeerHandler for RpcHandler {
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String> {
        let rpc = Rpc::from_number(kind).ok_or(CallError::UnknownCall(kind))?;
        if matches!(rpc, Rpc::Forward | Rpc::ForwardOutOfMemory) && from.verified {
            let forwarder = self.forwarder.get().ok_or(CallError::ForwarderNotStarted)?;
            let node = self.node.get().and_then(Weak::upgrade);
            if node.as_ref().is_some_and(|node| node.clients.drain.has_reached(Phase::NoForwarded)) {
                return Err(CallError::Stopping.into());
            }
            let is_monitored = node.is_some_and(|node| node.observe.monitors.any());
            let reply =
                forwarder.serve(from.node, &payload, rpc == Rpc::ForwardOutOfMemory, is_monitored).await;
            return reply.map_err(|error| error.to_string());
        }
        // Boxed, or its large future would be allocated and moved for every forwarded command.
        Ok(Box::pin(self.control(from, rpc, payload)).await?)
    }
}

impl RpcHandler {
    fn started_node(&self) -> Result<Arc<Node>, CallError> {
        self.node.get().and_then(Weak::upgrade).ok_or(CallError::NodeNotStarted)
    }

    /// Serves every call except forwarded commands.
    async fn control(&self, from: CallFrom, rpc: Rpc, payload: Bytes) -> Result<Bytes, CallError> {
        match (rpc, self.topology.get()) {
            (Rpc::Hello, _) => Ok(self.introduction.answer()),
            (Rpc::Announce, Some(topology)) if from.verified => {
                let clock = self.clock.get().map(|clock| &**clock);
                announce::answer(&self.env, topology, clock, from.node, &payload).map_err(CallError::service)
            }
            (Rpc::Join | Rpc::Membership | Rpc::Gossip, _)
                if from.verified || rpc != Rpc::Membership && from.admitted =>
            {
                self.membership
                    .get()
                    .ok_or(CallError::ServiceNotStarted)?
                    .serve(rpc, from, payload)
                    .await
                    .map_err(CallError::service)
            }
            (Rpc::Witness, _) if from.verified => self
                .witness
                .get()
                .ok_or(CallError::ServiceNotStarted)?
                .serve(from.node, &payload)
                .map_err(CallError::service),
            (Rpc::Checksum, _) if from.verified => self
                .checksums
                .get()
                .ok_or(CallError::ServiceNotStarted)?
                .serve(&payload)
                .await
                .map_err(CallError::service),
            (Rpc::Report, _) if from.verified => {
                let node = self.started_node()?;
                reporter(&node).serve().await.map_err(CallError::service)
            }
            (Rpc::Usage, _) if from.verified => {
                let node = self.started_node()?;
                Ok(reporter(&node).serve_usage())
            }
            (Rpc::Export, _) if from.verified => {
                let node = self.started_node()?;
                node.exports.serve(&payload).await.map_err(CallError::service)
            }
            (Rpc::Standby, _) if from.verified => {
                let node = self.started_node()?;
                node.standby.serve_member(&payload).await.map_err(CallError::service)
            }
            (Rpc::Streams, _) if from.verified => {
                let node = self.started_node()?;
                node.lister.serve(&payload).await.map_err(CallError::service)
            }
            (Rpc::Blocks, _) if from.verified => {
                let node = self.started_node()?;
                node.shards.serve_blocks(&payload).await.map_err(CallError::service)
            }
            (Rpc::Archive, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or(CallError::ServiceNotStarted)?;
                node.archiver.serve(&payload).await.map_err(CallError::service)
            }
            (Rpc::Subscriptions, _) if from.verified => {
                let publisher = self.publisher.get().ok_or(CallError::ServiceNotStarted)?;
                publisher.serve_counts(&payload).await.map_err(CallError::service)
            }
            (Rpc::Changes, _) if from.verified => {
                let tracking = self.started_node()?.tracking.clone();
                tracking.serve(&payload).await.map_err(CallError::service)
            }
            (Rpc::Blocked, _) if from.verified => {
                let forwarder = self.forwarder.get().ok_or(CallError::ServiceNotStarted)?;
                forwarder.serve_blocked(&payload).map_err(CallError::service)
            }
            (Rpc::Inquiry, _) if from.verified => {
                let forwarder = self.forwarder.get().ok_or(CallError::ServiceNotStarted)?;
                Box::pin(forwarder.serve_inquiry(&payload)).await.map_err(CallError::service)
            }
            (Rpc::Presence, _) if from.verified => {
                Ok(self.forwarder.get().ok_or(CallError::ServiceNotStarted)?.probes.session(from.node))
            }
            (Rpc::ChangeMap, _) if from.verified => self.change_map(payload).await,
            (Rpc::HasMap, Some(topology)) if from.verified => {
                has_map(topology, &payload).await.map_err(CallError::service)
            }
            (Rpc::Broadcast, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or(CallError::ServiceNotStarted)?;
                all_nodes::serve(&node, from.node, &payload).await.map_err(CallError::service)
            }
            (Rpc::Publish | Rpc::PublishCounted, _) if from.verified => match self.publisher.get() {
                Some(publisher) => publisher
                    .receive(from.node, payload, rpc == Rpc::PublishCounted)
                    .map_err(CallError::service),
                // A node that is still starting has no subscribers.
                None => Ok(Bytes::new()),
            },
            _ => Err(CallError::NotAMember),
        }
    }
}
