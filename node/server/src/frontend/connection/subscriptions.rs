//! Pub/Sub on one connection: the commands that change its subscriptions, and the delivery of messages.

use super::OUTPUT_PAUSE_BYTES;
use super::output::Output;
use super::pipeline::Pipeline;
use super::pipeline::deferred::Started;
use super::pipeline::in_flight::{InFlight, take_messages};
use super::pipeline::outcome::redirect_reply;
use crate::client::Kind;
use crate::node::Node;
use crate::routing::redirect::NO_LEADER;
use crate::routing::router::Access;
use crate::session::Session;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::topology::View;
use weir_command::error;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::pubsub::{PubSubCall, SubscriptionKind};
use weir_command::table::Row;
use weir_resp::Proto;
use weir_stream::{Reply, Slot, key_slot};

/// Refuses most commands from a subscribed RESP2 client, which could not distinguish their replies from messages.
pub(super) fn check_allowed(session: &Session, row: &Row) -> Result<(), Reply> {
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
    if !is_subscribed_in_resp2(session) || ALLOWED.contains(&row.name) {
        return Ok(());
    }
    Err(error(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
             context",
        row.name
    )))
}

fn is_subscribed_in_resp2(session: &Session) -> bool {
    session.proto == Proto::Resp2 && session.subscriptions.count(None) > 0
}

/// Starts a Pub/Sub command outside a transaction.
pub(super) fn start(
    node: &Arc<Node>,
    session: &mut Session,
    call: PubSubCall,
    slot: Option<Slot>,
) -> Started {
    if let Err(redirect) = check_route(node, session, &call, slot) {
        return Started::Ready(redirect);
    }
    // Messages that have already arrived must be sent before the confirmation of UNSUBSCRIBE.
    let unsubscribes = matches!(call, PubSubCall::Unsubscribe(..));
    let mut replies = if unsubscribes { take_messages(session) } else { Vec::new() };
    match run(node, session, call) {
        Started::Ready(Reply::Many(confirmations)) => {
            replies.extend(confirmations);
            Started::Ready(Reply::Many(replies))
        }
        other => other,
    }
}

/// Redirects a command for a shard channel to the shard's leader. Subscribers can stay when the leader changes, because
/// messages reach all replicas of the shard.
fn check_route(node: &Node, session: &Session, call: &PubSubCall, slot: Option<Slot>) -> Result<(), Reply> {
    if session.forwards {
        return check_local_replica(node, call);
    }
    let (Some(slot), true) = (slot, call.is_routed()) else { return Ok(()) };
    // As in Redis, a replica accepts subscribers. Redisson does not follow a redirect here.
    if matches!(call, PubSubCall::Subscribe(..)) && has_replica(&node.topology.view(), slot) {
        return Ok(());
    }
    match node.router.route_now(slot, Access::Write) {
        Some(Ok(_)) => Ok(()),
        Some(Err(redirect)) => Err(redirect_reply(&redirect, &session.client)),
        None if has_replica(&node.topology.view(), slot) => Ok(()),
        None => Err(error(NO_LEADER.to_string())),
    }
}

/// The plain port never redirects. Any node can publish to a shard channel, but only a node with a replica of the shard
/// receives its messages, so SSUBSCRIBE fails on the others.
fn check_local_replica(node: &Node, call: &PubSubCall) -> Result<(), Reply> {
    let PubSubCall::Subscribe(SubscriptionKind::ShardChannel, names) = call else { return Ok(()) };
    let view = node.topology.view();
    match names.iter().all(|name| has_replica(&view, key_slot(name))) {
        true => Ok(()),
        false => Err(error("ERR this node has no replica of the channel's shard, use SUBSCRIBE")),
    }
}

/// Moves received messages to the output, and returns whether it added anything.
///
/// It waits while the next reply is ready, because that may be the confirmation of SUBSCRIBE, which must come first.
pub(super) fn send_messages(
    node: &Node,
    session: &mut Session,
    pipeline: &Pipeline,
    output: &mut Output,
) -> bool {
    // On the plain port, a reply that waits for other nodes also comes before the messages that its command caused.
    let is_deferred = |call: &InFlight| session.forwards && call.runs_as_future() && !call.info.blocks;
    if pipeline.iter().next().is_some_and(|call| call.is_ready() || is_deferred(call)) {
        return false;
    }
    let mut any = false;
    while output.len() < OUTPUT_PAUSE_BYTES
        && let Some(delivery) = session.client.inbox.take()
    {
        output.push(&delivery.reply(), session.proto);
        any = true;
    }
    any || leave_moved_channels(node, session, output)
}

/// Unsubscribes from the channels whose slot or shard has left this node, as Redis does when a slot moves.
fn leave_moved_channels(node: &Node, session: &mut Session, output: &mut Output) -> bool {
    let (kind, subscriptions) = (SubscriptionKind::ShardChannel, &mut session.subscriptions);
    if subscriptions.of(kind).is_empty() || session.client.inbox.bytes() > 0 {
        return false;
    }
    let view = node.topology.view();
    if std::mem::replace(&mut subscriptions.epoch, view.map.epoch) == view.map.epoch {
        return false;
    }
    let moved = subscriptions.of(kind).iter().filter(|name| !has_replica(&view, key_slot(name)));
    let moved: Vec<Bytes> = moved.cloned().collect();
    if moved.is_empty() {
        return false;
    }
    let notices = unsubscribe(node, session, kind, moved);
    output.push(&notices, session.proto);
    true
}

/// Whether the user may still receive from all its subscriptions. They are checked only after the ACL users have changed.
pub(super) fn are_still_permitted(node: &Node, session: &mut Session) -> bool {
    let now = node.acl.generation();
    if session.subscriptions.generation == now {
        return true;
    }
    session.subscriptions.generation = now;
    let Some(user) = node.acl.get(&session.user.name) else { return true };
    let may = |kind| {
        let is_pattern = kind == SubscriptionKind::Pattern;
        session.subscriptions.of(kind).iter().all(|name| user.may_hear(name, is_pattern))
    };
    may(SubscriptionKind::Channel) && may(SubscriptionKind::Pattern) && may(SubscriptionKind::ShardChannel)
}

/// Whether messages for the shard channels of `slot` reach this node.
fn has_replica(view: &View, slot: Slot) -> bool {
    view.shard_of(slot).is_some_and(|shard| view.map.holds(view.me, shard.id.group()))
}

/// Executes a Pub/Sub command on this node.
pub(super) fn run(node: &Arc<Node>, session: &mut Session, call: PubSubCall) -> Started {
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

fn subscribe(node: &Node, session: &mut Session, kind: SubscriptionKind, names: Vec<Bytes>) -> Reply {
    let max = node.settings.subscriptions_max.size();
    if session.subscriptions.count(None) + names.len() > max {
        return error("ERR too many subscriptions (subscriptions-max)");
    }
    let maxmemory = node.settings.maxmemory.size();
    if maxmemory > 0 && node.shards.charged_bytes() as usize + node.pubsub.bytes_with(&names) > maxmemory {
        return error(OUT_OF_MEMORY);
    }
    let mut replies = Vec::with_capacity(names.len());
    for name in names {
        if session.subscriptions.add(kind, name.clone()) {
            node.pubsub.subscribe(kind, name.clone(), session.client.clone());
        }
        replies.push(confirmation(session, "subscribe", kind, Reply::Bulk(name)));
    }
    session.show_subscriptions();
    Reply::Many(replies)
}

fn unsubscribe(node: &Node, session: &mut Session, kind: SubscriptionKind, names: Vec<Bytes>) -> Reply {
    let names = match names.is_empty() {
        true => session.subscriptions.of(kind).iter().cloned().collect(),
        false => names,
    };
    if names.is_empty() {
        return Reply::Many(vec![confirmation(session, "unsubscribe", kind, Reply::NilBulk)]);
    }
    let mut replies = Vec::with_capacity(names.len());
    for name in names {
        if session.subscriptions.remove(kind, &name) {
            node.pubsub.unsubscribe(kind, &name, session.client.id);
        }
        replies.push(confirmation(session, "unsubscribe", kind, Reply::Bulk(name)));
    }
    session.show_subscriptions();
    Reply::Many(replies)
}

/// The push that confirms a subscription or its end. `verb` is `subscribe` or `unsubscribe`.
pub(crate) fn confirmation(session: &Session, verb: &str, kind: SubscriptionKind, name: Reply) -> Reply {
    let prefix = match kind {
        SubscriptionKind::Channel => "",
        SubscriptionKind::Pattern => "p",
        SubscriptionKind::ShardChannel => "s",
    };
    let count = session.subscriptions.told(kind) as i64;
    Reply::Push(vec![Reply::Bulk(format!("{prefix}{verb}").into()), name, Reply::Int(count)])
}

/// The reply to PING from a subscribed RESP2 client, which has the form of a message. Returns `None` for other clients.
pub(crate) fn pong(session: &Session, text: Option<&Bytes>) -> Option<Reply> {
    is_subscribed_in_resp2(session).then(|| {
        let text = text.cloned().unwrap_or_default();
        Reply::Array(vec![Reply::Bulk(Bytes::from_static(b"pong")), Reply::Bulk(text)])
    })
}
