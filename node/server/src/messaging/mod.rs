//! Messages between clients, beside Raft: at most once, kept nowhere.
//!
//! A message goes to the subscribers of this node at once ([`hub`]) and to those of the others over the peer
//! connections (`outbox`); a subscriber's messages wait in its inbox until its connection sends them. What finds
//! a buffer full is dropped and counted. What one connection publishes to one channel arrives in its order, gaps apart.

mod counts;
pub mod hub;
pub mod keyspace;
mod outbox;
mod wire;

use crate::client::{Client, Kind};
use crate::telemetry::metrics::Metrics;
use bytes::Bytes;
use hub::Hub;
use outbox::Receipt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::topology::Topology;
use weir_command::request::pubsub::{Message, Scope};
use weir_config::settings::Settings;
use weir_env::{BoxFuture, Clock, Env};
use weir_raft::{NodeId, Peers};
use weir_stream::{Database, key_slot};

/// Delivers messages to local subscribers and relays them to the other nodes.
pub(crate) struct Publisher {
    pub(crate) env: Env,
    pub(crate) hub: Arc<Hub>,
    pub(crate) peer_counts: Mutex<BTreeMap<NodeId, counts::PeerCounts>>,
    pub(crate) topology: Topology,
    pub(crate) peers: Peers,
    pub(crate) settings: Settings,
    pub(crate) metrics: Arc<Metrics>,
}

impl Publisher {
    /// Gives a message to the subscribers of this node and sends it to the others. Answers how many got it here, as in a
    /// Redis cluster.
    pub(crate) fn publish(self: &Arc<Self>, message: &Message) -> usize {
        self.send(message, false).0
    }

    /// As [`Publisher::publish`], but counts the receivers on all nodes, apart from peers that do not reply in time. The
    /// message is on its way when this returns. Needs format level 4.
    pub(crate) fn publish_counted(self: &Arc<Self>, message: &Message) -> BoxFuture<'static, usize> {
        let (mut receivers, receipts) = self.send(message, true);
        Box::pin(async move {
            for receipt in receipts {
                receivers += receipt.receivers().await;
            }
            receivers
        })
    }

    fn send(self: &Arc<Self>, message: &Message, counted: bool) -> (usize, Vec<Receipt>) {
        let here = self.deliver(message, |_| true);
        let view = self.topology.view();
        let reached: Vec<NodeId> = match message.scope {
            Scope::Cluster | Scope::Keyspace => view.map.nodes.iter().map(|n| n.number).collect(),
            Scope::Shard => {
                view.shard_of(key_slot(&message.channel)).map_or(Vec::new(), |shard| view.holders(shard))
            }
        };
        let mut receipts = Vec::new();
        for to in reached.into_iter().filter(|to| *to != view.me) {
            receipts.extend(outbox::send(self, to, message.clone(), view.reachable(to), counted));
        }
        self.metrics.pubsub_published.inc();
        (here, receipts)
    }

    /// After each change of the map, forgets removed nodes and has shard subscribers check their channels.
    pub(crate) async fn follow_map(self: Arc<Self>) {
        let (mut changed, mut seen) = (self.topology.changed(), 0);
        loop {
            let map = self.topology.map();
            if std::mem::replace(&mut seen, map.epoch) != map.epoch {
                self.metrics.pubsub_dropped.add(self.hub.forget_peers(|node| map.is_removed(node)));
                self.hub.wake_shard_subscribers();
            }
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Takes what another node's clients published. If `counted`, the reply has the number of receivers of each message.
    ///
    /// # Errors
    /// The bytes are no messages.
    pub(crate) fn receive(
        &self,
        from: NodeId,
        payload: Bytes,
        counted: bool,
    ) -> Result<Bytes, wire::DecodeError> {
        let batch = wire::decode(payload)?;
        let mut counts = Vec::new();
        self.hub.in_order(from, &batch, || {
            for message in &batch.messages {
                let receivers = self.deliver(message, |client| {
                    message.scope != Scope::Keyspace || client.kind == Kind::Whole
                });
                counts.extend(counted.then_some(receivers));
            }
        });
        Ok(wire::encode_counts(&counts))
    }

    fn deliver(&self, message: &Message, may_hear: impl Fn(&Client) -> bool) -> usize {
        let max = self.settings.pubsub_output_buffer_limit.size();
        let give = |client: &Client, delivery| {
            if may_hear(client) && !client.deliver(delivery, max) {
                self.metrics.pubsub_disconnected.inc();
            }
        };
        match self.settings.database_zero() {
            zero if zero != Database::ZERO && message.scope == Scope::Keyspace => {
                keyspace::deliver_renumbered(&self.hub, zero, message, give)
            }
            _ => self.hub.deliver(message, give),
        }
    }
}

impl weir_script::Services for Publisher {
    fn clock(&self) -> Arc<dyn Clock> {
        self.env.clock.clone()
    }

    fn database_zero(&self) -> Database {
        self.settings.database_zero()
    }

    fn subscribers(&self, message: &Message, on_all_nodes: bool) -> usize {
        self.hub.subscribers_of(message) + if on_all_nodes { self.subscribers_on_peers(message) } else { 0 }
    }

    fn publish_message(self: Arc<Self>, message: &Message) {
        self.publish(message);
    }
}
