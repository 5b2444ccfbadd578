//! The shards that a read without keys, such as SCAN or DBSIZE, covers on a connection.

use super::roles::{Caller, Roles};
use crate::node::Node;
use crate::routing::forward::Forwarded;
use crate::routing::redirect::NO_LEADER;
use weir_cluster::ShardId;
use weir_command::error;
use weir_env::time::{Instant, timeout_at};
use weir_shard::{Answer, ReadMode};
use weir_stream::{Query, Reply};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// On a master: the shards that this node leads.
    Led,
    /// On the plain port.
    All,
    /// On a replica port, or after READONLY on a node that leads nothing. Clients expect the data of its masters.
    Replicated(Vec<ShardId>),
}

impl Scope {
    pub(crate) fn of(node: &Node, is_plain_port: bool, caller: Caller) -> Scope {
        if is_plain_port {
            return Scope::All;
        }
        let view = node.topology.view();
        match Roles::new(&view, caller).replicated().filter(|_| caller.replica_port || caller.readonly) {
            Some(shards) => Scope::Replicated(
                shards.iter().filter(|shard| !shard.slots.is_empty()).map(|shard| shard.id).collect(),
            ),
            None => Scope::Led,
        }
    }
}

/// Reads from the local replica. Asks the leader if that is missing or behind, because a read without keys cannot be
/// redirected.
pub(crate) async fn read_replica(node: &Node, id: ShardId, query: &Query) -> Result<Reply, Reply> {
    let until = Instant::now() + node.router.hold_max();
    let is_voter = node.topology.map().shard(id).is_some_and(|shard| shard.replicas.contains(&node.number()));
    if let Some(shard) = node.shards.get(id).filter(|shard| is_voter && !shard.serving()) {
        // Wait for the end of a slot handover: frozen slots are hidden from reads, but may be served here again.
        let _ = timeout_at!(until, shard.unpaused(|_| true)).await;
        if let Answer::Reply { reply, .. } = shard.read(query.clone(), ReadMode::Follower, None, None).await {
            return Ok(reply);
        }
    }
    match node.forwarder.insist(id, Forwarded::Read(query.clone(), None), until).await {
        Ok(Answer::Reply { reply, .. }) => Ok(reply),
        _ => Err(error(NO_LEADER.to_string())),
    }
}
