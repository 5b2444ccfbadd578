//! CLIENT SESSION, REVOKE and ADOPT, with which a client library carries its guarantees from one connection to the next.

use super::bulk;
use crate::client::binding::Binding;
use crate::node::Node;
use crate::routing::forward::Forwarded;
use crate::routing::redirect::{NO_LEADER, NOT_SERVED};
use crate::session::Session;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_cluster::level::Feature;
use weir_command::error;
use weir_command::table::find_full;
use weir_env::BoxFuture;
use weir_env::time::Instant;
use weir_shard::{Answer, SessionId};
use weir_stream::transfer::SlotSet;
use weir_stream::{Reply, Slot, SlotRange};

/// The commands that CLIENT REVOKE covers without a slot.
const MAP_CHANGES: [&str; 7] = [
    "acl|deluser",
    "acl|setuser",
    "config|set",
    "function|delete",
    "function|flush",
    "function|load",
    "function|restore",
];

/// CLIENT SESSION. It works at any format level, so that a connection is protected from the finalize on.
pub(super) fn open(node: &Node, session: &Session) -> Reply {
    let id = SessionId::new(node.stamp_clock.now_ms(), node.env.rng.u64());
    session.client.set_binding(Some(Binding::new(id, &node.topology.view())));
    bulk(format!("{:032x}", id.0))
}

/// CLIENT REVOKE, on any port and node. It runs in a task of its own, because a client sends one for each slot that it had
/// written to, and they should share their quorum rounds.
pub(crate) fn start_revoke(
    node: &Arc<Node>,
    session: &Session,
    id: u128,
    slot: Option<Slot>,
) -> BoxFuture<'static, Reply> {
    // Such a user has nothing to revoke, and must not be able to hold up the changes of others.
    let may_run = |name: &&str| find_full(name.as_bytes()).is_some_and(|row| session.user.may_run(row));
    if slot.is_none() && !MAP_CHANGES.iter().any(may_run) {
        return Box::pin(std::future::ready(Reply::Ok));
    }
    let (mut done, reply) = oneshot::channel();
    let (owned, slot) = (node.clone(), slot.map(|slot| session.database.home_slot().unwrap_or(slot)));
    let task = async move {
        tokio::select! {
            biased;
            () = done.closed() => {}
            reply = revoke(&owned, SessionId(id), slot) => drop(done.send(reply)),
        }
    };
    node.env.spawn.spawn("revoke", Box::pin(task));
    Box::pin(async move { reply.await.unwrap_or_else(|_| error(NO_LEADER.to_string())) })
}

async fn revoke(node: &Node, id: SessionId, slot: Option<Slot>) -> Reply {
    if let Err(why) = node.topology.map().level().require(Feature::Level10) {
        return error(format!("ERR {why}"));
    }
    let Some(slot) = slot else {
        return node.metadata.revoke(id).await.map_or_else(error, |()| Reply::Ok);
    };
    // The client may know both clusters of a pair, and its write has gone to the other one.
    if node.topology.map().pairing.is_read_only() {
        return error("READONLY a standby cannot revoke a session: ask the primary");
    }
    let until = Instant::now() + node.router.hold_max();
    loop {
        let Some(shard) = node.topology.view().shard_of(slot).map(|shard| shard.id) else {
            return error(NOT_SERVED.to_string());
        };
        // The slot may be moving, so its shard is looked up again after each attempt.
        let attempt_until = until.min(Instant::now() + node.router.hold_max() / 8);
        match node.forwarder.insist(shard, Forwarded::Revoke { session: id, slot }, attempt_until).await {
            Ok(Answer::Reply { reply, .. }) => return reply,
            _ if Instant::now() >= until => return error(NO_LEADER.to_string()),
            _ => {}
        }
    }
}

/// CLIENT ADOPT.
pub(super) fn adopt(node: &Node, session: &mut Session, mut ranges: Vec<SlotRange>) -> Reply {
    if let Some(home) = session.database.home_slot() {
        ranges = vec![SlotRange { first: home, last: home }];
    }
    let (map, slots) = (node.topology.map(), SlotSet::new(ranges));
    for shard in map.shards.iter().filter(|shard| slots.overlaps(&SlotSet::new(shard.slots.clone()))) {
        session.written.adopt(shard.id);
    }
    Reply::Ok
}
