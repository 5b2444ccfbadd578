//! Reads a shard's committed log from any replica that still has it.
//!
//! A replica that started from a snapshot lacks the older entries, which the others retain until they are archived.

use crate::context::Context;
use crate::error::CallError;
use crate::rpc::{Request, decode_reply};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_cluster::level::Feature;
use weir_env::time::Duration;
use weir_raft::Group;
use weir_shard::ShardHandle;

/// The log is read in pieces of this size, which keeps its lock short.
const READ_BYTES: usize = 1 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Consecutive committed entries.
#[derive(Serialize, Deserialize)]
pub(crate) struct Excerpt {
    /// The term of the entry before them.
    pub(crate) previous_term: u64,
    /// The term and batch of each. Raft's own entries have no batch.
    pub(crate) entries: Vec<(u64, Option<Bytes>)>,
}

/// Why the log could not be read.
pub(crate) enum Missing {
    /// No replica has it.
    Purged,
    /// A replica that may have it did not reply.
    Unreachable,
}

/// Confirms leadership, and returns an applied index that includes every write acknowledged before the call.
pub(crate) async fn committed(group: &Group) -> Option<u64> {
    let index = group.read_index().await.ok()?;
    group.applied().reached(index).await;
    Some(group.applied().get())
}

/// Returns the first entries after `after`, up to the committed index `last`. There is at least one, unless the two
/// indexes are equal.
pub(crate) async fn read(
    context: &Context,
    shard: &ShardHandle,
    after: u64,
    last: u64,
) -> Result<Excerpt, Missing> {
    if let Ok(Some(excerpt)) = read_local(shard.group(), after, last).await {
        return Ok(excerpt);
    }
    let (view, mut missing) = (context.topology.view(), Missing::Purged);
    if !view.map.level().has(Feature::Corrections) {
        return Err(missing);
    }
    let request = Request::ReadLog { shard: shard.id(), after, last };
    // While a shard moves, nodes that the map does not list for it have replicas too.
    for node in &view.map.nodes {
        let node = node.number;
        let reply = match view.reachable(node) {
            _ if node == view.me => continue,
            true => request.send(context, node, CALL_TIMEOUT).await.and_then(decode_reply).ok(),
            false => None,
        };
        match reply {
            Some(Some(excerpt)) => return Ok(excerpt),
            None if view.map.shard(shard.id()).is_some_and(|entry| entry.replicas.contains(&node)) => {
                missing = Missing::Unreachable;
            }
            _ => {}
        }
    }
    Err(missing)
}

/// As [`read`], but reads only this replica. Returns `None` if the entries have been purged.
pub(crate) async fn read_local(group: &Group, after: u64, last: u64) -> Result<Option<Excerpt>, CallError> {
    // A follower's entries after its applied index may not be the committed ones.
    let applied = group.applied().get();
    if applied < last.min(after.saturating_add(1)) {
        return Err(CallError::ReplicaBehind);
    }
    let Some(previous_term) = group.term_at(after).await else { return Ok(None) };
    let entries = match after < last {
        true => group.read_committed(after, last.min(applied), READ_BYTES).await,
        false => Some(Vec::new()),
    };
    Ok(entries.map(|entries| Excerpt {
        previous_term,
        entries: entries.into_iter().map(|(position, batch)| (position.term, batch)).collect(),
    }))
}
