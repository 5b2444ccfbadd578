//! What a connection listens to: commands that change it, and the sending of what arrived.

use super::Connection;
use super::pipeline::class::Class;
use super::pipeline::deferred::{Started, covers_all_nodes};
use super::pipeline::in_flight::{InFlight, Place};
use crate::client::Kind;
use crate::handlers::{all_nodes, dispatch};
use crate::node::Node;
use crate::routing::redirect::NO_LEADER;
use crate::routing::router::Access;
use crate::session::Session;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::topology::View;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::pubsub::{PubSubCall, SubscriptionKind};
use weir_command::table::Row;
use weir_command::{Control, error};
use weir_resp::Proto;
use weir_stream::{Reply, Slot, key_slot};

impl Connection {
    /// In version 2 of the protocol a client that listens cannot tell answers from messages, so that only these are
    /// allowed.
    pub(super) fn may_while_listening(&self, row: &Row) -> Result<(), Reply> {
        const ALLOWED: [&str; 9] = [
            "ping",
            "subscribe",
            "ssubscribe",
            "psubscribe",
            "unsubscribe",
            "sunsubscribe",
            "punsubscribe",
            "quit",
            "reset",
        ];
        let listens = self.session.proto == Proto::Resp2 && self.session.subscriptions.count(None) > 0;
        if !listens || ALLOWED.contains(&row.name) {
            return Ok(());
        }
        Err(error(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context",
            row.name
        )))
    }

    /// Runs a call of the family. All calls before it are answered.
    pub(super) fn pubsub(&mut self, row: &'static Row, call: PubSubCall, slot: Option<Slot>) {
        let reply = match self.shard_is_here(&call, slot) {
            Ok(()) => {
                // What arrived before comes before the word that nothing more will.
                let ends = matches!(call, PubSubCall::Unsubscribe(..));
                let mut answers = if ends { take_messages(&self.session) } else { Vec::new() };
                match run(&self.node, &mut self.session, call) {
                    Started::Ready(Reply::Many(told)) => {
                        answers.extend(told);
                        Reply::Many(answers)
                    }
                    Started::Ready(reply) => reply,
                    Started::Deferred(reply) => return self.defer(row.name, reply, Class::Publishes),
                }
            }
            Err(redirect) => redirect,
        };
        self.answer(row.name, reply);
    }

    /// Sends a client to the leader of a shard channel. Who listens stays when the leader changes: messages reach all
    /// replicas of the shard.
    fn shard_is_here(&self, call: &PubSubCall, slot: Option<Slot>) -> Result<(), Reply> {
        if self.lane.is_some() {
            return self.shard_is_heard(call);
        }
        let (Some(slot), true) = (slot, call.is_routed()) else { return Ok(()) };
        // As in Redis, a replica accepts subscribers. Redisson does not follow a redirect here.
        if matches!(call, PubSubCall::Subscribe(..)) && holds(&self.node.topology.view(), slot) {
            return Ok(());
        }
        match self.node.router.route_now(slot, Access::Write) {
            Some(Ok(_)) => Ok(()),
            Some(Err(redirect)) => {
                Err(super::pipeline::in_flight::redirected(&redirect, &self.session.client))
            }
            None if holds(&self.node.topology.view(), slot) => Ok(()),
            None => Err(error(NO_LEADER.to_string())),
        }
    }

    /// A client of the plain port is sent nowhere: any node publishes to all replicas of the shard, and each of these
    /// hears what is published.
    fn shard_is_heard(&self, call: &PubSubCall) -> Result<(), Reply> {
        let PubSubCall::Subscribe(SubscriptionKind::ShardChannel, names) = call else { return Ok(()) };
        let view = self.node.topology.view();
        match names.iter().all(|name| holds(&view, key_slot(name))) {
            true => Ok(()),
            false => Err(error("ERR this node has no replica of the channel's shard, use SUBSCRIBE")),
        }
    }

    /// Sends messages that arrived, but none before the word that it is listened to, which is among the answers that
    /// are ready.
    pub(super) fn send_messages(&mut self) -> bool {
        // On the plain port, a reply that waits for other nodes also comes before the messages that the call caused.
        let is_deferred =
            |call: &InFlight| self.lane.is_some() && call.is_being_sent_again() && !call.about.waits;
        if self.in_flight.front().is_some_and(|call| call.is_ready() || is_deferred(call)) {
            return false;
        }
        let mut any = false;
        while self.output.len() < super::OUTPUT_PAUSE_BYTES
            && let Some(delivery) = self.session.client.inbox.take()
        {
            self.output.push(&delivery.reply(), self.session.proto);
            any = true;
        }
        any || self.leave_moved_channels()
    }

    /// Unsubscribes from the channels whose slot or shard has left this node, as Redis does when a slot moves.
    fn leave_moved_channels(&mut self) -> bool {
        let (kind, subscriptions) = (SubscriptionKind::ShardChannel, &mut self.session.subscriptions);
        if subscriptions.of(kind).is_empty() || self.session.client.inbox.bytes() > 0 {
            return false;
        }
        let view = self.node.topology.view();
        if std::mem::replace(&mut subscriptions.epoch, view.map.epoch) == view.map.epoch {
            return false;
        }
        let moved = subscriptions.of(kind).iter().filter(|name| !holds(&view, key_slot(name)));
        let moved: Vec<Bytes> = moved.cloned().collect();
        if moved.is_empty() {
            return false;
        }
        let notices = unsubscribe(&self.node, &mut self.session, kind, moved);
        self.output.push(&notices, self.session.proto);
        true
    }

    /// Whether the user may still hear all that is listened to; looked at when users were changed.
    pub(super) fn may_still_listen(&mut self) -> bool {
        let now = self.node.acl.generation();
        if self.session.subscriptions.generation == now {
            return true;
        }
        self.session.subscriptions.generation = now;
        let Some(user) = self.node.acl.get(&self.session.user.name) else { return true };
        let may = |kind| {
            let is_pattern = kind == SubscriptionKind::Pattern;
            self.session.subscriptions.of(kind).iter().all(|name| user.may_hear(name, is_pattern))
        };
        may(SubscriptionKind::Channel)
            && may(SubscriptionKind::Pattern)
            && may(SubscriptionKind::ShardChannel)
    }
}

/// Whether messages for the shard channels of `slot` reach this node.
fn holds(view: &View, slot: Slot) -> bool {
    view.shard_of(slot).is_some_and(|shard| view.map.holds(view.me, shard.id.group()))
}

/// What a transaction has of the family, and PING, whose answer depends on it: when the rest is done, and only if it is.
pub(super) fn afterwards(call: Control) -> Place {
    Place::Then(Box::new(move |node, session| match call {
        call if covers_all_nodes(session, &call) => Started::Deferred(all_nodes::start(node, session, call)),
        Control::PubSub(call) => run(node, session, call),
        Control::Ping(text) if let Some(pong) = pong(session, text.as_ref()) => Started::Ready(pong),
        other => Started::Ready(dispatch::now(node, session, other).unwrap_or(Reply::None)),
    }))
}

fn run(node: &Arc<Node>, session: &mut Session, call: PubSubCall) -> Started {
    Started::Ready(match call {
        PubSubCall::Publish(message) if session.client.kind == Kind::Whole && node.is_one_server() => {
            let receivers = node.publisher.publish_counted(&message);
            return Started::Deferred(Box::pin(async move { Reply::Int(receivers.await as i64) }));
        }
        PubSubCall::Subscribe(kind, names) => subscribe(node, session, kind, names),
        PubSubCall::Unsubscribe(kind, names) => unsubscribe(node, session, kind, names),
        PubSubCall::Publish(message) => Reply::Int(node.publisher.publish(&message) as i64),
        PubSubCall::Tell(question) => question.answer(&node.pubsub),
    })
}

/// All that arrived and was not sent yet.
pub(super) fn take_messages(session: &Session) -> Vec<Reply> {
    std::iter::from_fn(|| session.client.inbox.take()).map(|delivery| delivery.reply()).collect()
}

fn subscribe(node: &Node, session: &mut Session, kind: SubscriptionKind, names: Vec<Bytes>) -> Reply {
    let max = node.settings.subscriptions_max.size();
    if session.subscriptions.count(None) + names.len() > max {
        return error("ERR too many subscriptions (subscriptions-max)");
    }
    let maxmemory = node.settings.maxmemory.size();
    if maxmemory > 0 && node.shards.pinned_bytes() as usize + node.pubsub.bytes_with(&names) > maxmemory {
        return error(OUT_OF_MEMORY);
    }
    let mut answers = Vec::with_capacity(names.len());
    for name in names {
        if session.subscriptions.add(kind, name.clone()) {
            node.pubsub.subscribe(kind, name.clone(), session.client.clone());
        }
        answers.push(confirmation(session, "subscribe", kind, Reply::Bulk(name)));
    }
    session.show_subscriptions();
    Reply::Many(answers)
}

fn unsubscribe(node: &Node, session: &mut Session, kind: SubscriptionKind, names: Vec<Bytes>) -> Reply {
    let names = match names.is_empty() {
        true => session.subscriptions.of(kind).iter().cloned().collect(),
        false => names,
    };
    if names.is_empty() {
        return Reply::Many(vec![confirmation(session, "unsubscribe", kind, Reply::NilBulk)]);
    }
    let mut answers = Vec::with_capacity(names.len());
    for name in names {
        if session.subscriptions.remove(kind, &name) {
            node.pubsub.unsubscribe(kind, &name, session.client.id);
        }
        answers.push(confirmation(session, "unsubscribe", kind, Reply::Bulk(name)));
    }
    session.show_subscriptions();
    Reply::Many(answers)
}

pub(crate) fn confirmation(session: &Session, verb: &str, kind: SubscriptionKind, name: Reply) -> Reply {
    let prefix = match kind {
        SubscriptionKind::Channel => "",
        SubscriptionKind::Pattern => "p",
        SubscriptionKind::ShardChannel => "s",
    };
    let count = session.subscriptions.told(kind) as i64;
    Reply::Push(vec![Reply::Bulk(format!("{prefix}{verb}").into()), name, Reply::Int(count)])
}

/// PING of a client that listens in version 2 is answered like a message.
pub(crate) fn pong(session: &Session, text: Option<&Bytes>) -> Option<Reply> {
    let listens = session.proto == Proto::Resp2 && session.subscriptions.count(None) > 0;
    listens.then(|| {
        let text = text.cloned().unwrap_or_default();
        Reply::Array(vec![Reply::Bulk(Bytes::from_static(b"pong")), Reply::Bulk(text)])
    })
}
