//! Pub/Sub. Messages bypass Raft: they are delivered at most once, and are never stored.
//!
//! A message goes directly to the subscribers on this node ([`hub`]), and over the peer connections to those on other
//! nodes (`outbox`). It then waits in the subscriber's inbox until the connection sends it. A message that finds a
//! buffer full is dropped and counted. The messages that one connection publishes to one channel arrive in order,
//! though some may be missing.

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
    /// Delivers a message to the subscribers on this node, and relays it to the other nodes. Returns the number of
    /// local receivers, as a Redis cluster does.
    pub(crate) fn publish(self: &Arc<Self>, message: &Message) -> usize {
        self.send(message, false).0
    }

    /// As [`Publisher::publish`], but the future counts the receivers on all nodes, except on peers that do not reply
    /// in time. The message is already queued when this function returns. Needs format level 4.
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

    /// After each change of the map, drops the state of removed nodes, and wakes the subscribers of shard channels so
    /// that they check whether their slots have moved.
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

    /// Delivers the messages that another node's clients have published. If `counted`, the reply has the number of
    /// receivers of each message.
    ///
    /// # Errors
    /// The payload is not a valid batch.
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
