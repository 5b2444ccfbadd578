//! Dispatches the peer calls that are not part of Raft.

use crate::control::announce;
use crate::control::metadata::has_map;
use crate::handlers::all_nodes;
use crate::handlers::weir::reporter;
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
use weir_raft::{CallFrom, Group, Nonce, PeerHandler};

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

    async fn change_map(&self, payload: Bytes) -> Result<Bytes, String> {
        if matches!(MetaCommand::decode(&payload)?, MetaCommand::Create(_) | MetaCommand::ChangeMembership(_))
        {
            return Err("only the meta leader proposes membership changes".to_owned());
        }
        let meta = self.meta.get().ok_or("the meta group has not started yet")?;
        let proposed = meta.propose(Nonce(self.env.rng.u64()), payload).await;
        proposed.map(|()| Bytes::new()).map_err(|e| e.to_string())
    }
}

#[async_trait::async_trait]
impl PeerHandler for RpcHandler {
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String> {
        let rpc = Rpc::from_number(kind)
            .ok_or_else(|| format!("unknown call {kind}; the peer may run a newer version of weir"))?;
        if matches!(rpc, Rpc::Forward | Rpc::ForwardOutOfMemory) && from.verified {
            let forwarder = self.forwarder.get().ok_or("not serving yet")?;
            let is_monitored =
                self.node.get().and_then(Weak::upgrade).is_some_and(|node| node.observe.monitors.any());
            return forwarder.serve(&payload, rpc == Rpc::ForwardOutOfMemory, is_monitored).await;
        }
        // Boxed, or its large future would be allocated and moved for every forwarded command.
        Box::pin(self.control(from, rpc, payload)).await
    }
}

impl RpcHandler {
    async fn control(&self, from: CallFrom, rpc: Rpc, payload: Bytes) -> Result<Bytes, String> {
        match (rpc, self.topology.get()) {
            (Rpc::Hello, _) => Ok(self.introduction.answer()),
            (Rpc::Announce, Some(topology)) if from.verified => {
                let clock = self.clock.get().map(|clock| &**clock);
                announce::answer(&self.env, topology, clock, from.node, &payload)
            }
            (Rpc::Join | Rpc::Membership | Rpc::Gossip, _)
                if from.verified || rpc != Rpc::Membership && from.admitted =>
            {
                self.membership.get().ok_or("this node is still starting")?.serve(rpc, from, payload).await
            }
            (Rpc::Witness, _) if from.verified => {
                self.witness.get().ok_or("this node is still starting")?.serve(from.node, &payload)
            }
            (Rpc::Checksum, _) if from.verified => {
                self.checksums.get().ok_or("this node is still starting")?.serve(&payload).await
            }
            (Rpc::Report, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                reporter(&node).serve().await
            }
            (Rpc::Usage, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                Ok(reporter(&node).serve_usage())
            }
            (Rpc::Export, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                node.exports.serve(&payload).await
            }
            (Rpc::Standby, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                node.standby.serve_member(&payload).await
            }
            (Rpc::Streams, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                node.lister.serve(&payload).await
            }
            (Rpc::Blocks, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("still starting")?;
                node.shards.serve_blocks(&payload).await
            }
            (Rpc::Archive, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("this node is still starting")?;
                node.archiver.serve(&payload).await
            }
            (Rpc::Subscriptions, _) if from.verified => {
                let publisher = self.publisher.get().ok_or("this node is still starting")?;
                publisher.serve_counts(&payload).await.map_err(|error| error.to_string())
            }
            (Rpc::Changes, _) if from.verified => {
                let tracking =
                    self.node.get().and_then(Weak::upgrade).ok_or("still starting")?.tracking.clone();
                tracking.serve(&payload).await.map_err(|error| error.to_string())
            }
            (Rpc::Blocked, _) if from.verified => {
                let forwarder = self.forwarder.get().ok_or("this node is still starting")?;
                forwarder.serve_blocked(&payload).map_err(|error| error.to_string())
            }
            (Rpc::ChangeMap, _) if from.verified => self.change_map(payload).await,
            (Rpc::HasMap, Some(topology)) if from.verified => has_map(topology, &payload).await,
            (Rpc::Broadcast, _) if from.verified => {
                let node = self.node.get().and_then(Weak::upgrade).ok_or("this node is still starting")?;
                all_nodes::serve(&node, from.node, &payload).await
            }
            (Rpc::Publish | Rpc::PublishCounted, _) if from.verified => match self.publisher.get() {
                Some(publisher) => publisher.receive(from.node, payload, rpc == Rpc::PublishCounted),
                // Nobody listens yet.
                None => Ok(Bytes::new()),
            },
            _ => Err("not a member of this cluster yet".to_owned()),
        }
    }
}
