//! How a migration reaches the other shard and the cluster map.

use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::map::migration::End;
use weir_env::BoxFuture;
use weir_shard::{Answer, ShardHandle};
use weir_stream::transfer::Transfer;
use weir_stream::{Cause, Command, Refusal, Reply};

/// The services of the node that a migration uses.
pub trait Link: Send + Sync {
    /// Submits `steps` to the leader of `shard`, in order and once. Returns the outcome of each.
    fn submit(&self, shard: ShardId, steps: Vec<Transfer>) -> BoxFuture<'_, Vec<Answer>>;

    /// The round-trip time to the leader of `shard`.
    fn round_trip(&self, shard: ShardId) -> Duration;

    /// Records the end of a migration, and returns once this node's cluster map has it. Fails with the reason.
    fn end(&self, migration: u64, end: End) -> BoxFuture<'_, Result<(), String>>;
}

/// Why a step has no reply.
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// Submitting the step again may succeed.
    pub(crate) transient: bool,
}

impl From<weir_stream::cold::Unreadable> for Failure {
    fn from(error: weir_stream::cold::Unreadable) -> Self {
        error.to_string().as_str().into()
    }
}

impl From<&str> for Failure {
    fn from(reason: &str) -> Failure {
        Failure { reason: reason.to_owned(), transient: false }
    }
}

pub(crate) fn reply(ShardId(shard): ShardId, answer: Answer) -> Result<Reply, Failure> {
    let (problem, transient) = match answer {
        Answer::Reply { reply: Reply::Error(Refusal::Known(Cause::OutOfMemory)), .. } => {
            ("has reached maxmemory: raise it, or cancel the migration".to_owned(), false)
        }
        Answer::Reply { reply: Reply::Error(refusal), .. } => {
            (format!("refused: {}", refusal.to_string().trim_start_matches("ERR ")), false)
        }
        Answer::Reply { reply, .. } => return Ok(reply),
        Answer::OutOfSpace => {
            ("has a full disk: enlarge its volumes, or cancel the migration".to_owned(), false)
        }
        Answer::TooLarge => ("cannot take a value of this size: cancel the migration".to_owned(), false),
        Answer::Busy => ("is overloaded".to_owned(), true),
        _ => ("has no reachable leader: start its stopped nodes".to_owned(), true),
    };
    Err(Failure { reason: format!("shard {shard} {problem}"), transient })
}

/// Commits a step in a shard that this node leads.
pub(crate) async fn commit(shard: &ShardHandle, step: Transfer) -> Result<Reply, Failure> {
    reply(shard.id(), shard.write(Command::Transfer(step), None, None).await)
}
