//! How a migration reaches the other shard and the cluster map.

use crate::error::Error;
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

/// Returns the reply of a step that `shard` has applied successfully, and an error for every other outcome.
pub(crate) fn reply(shard: ShardId, answer: Answer) -> Result<Reply, Error> {
    match answer {
        Answer::Reply { reply: Reply::Error(Refusal::Known(Cause::OutOfMemory)), .. } => {
            Err(Error::OutOfMemory(shard))
        }
        Answer::Reply { reply: Reply::Error(refusal), .. } => Err(Error::Refused { shard, refusal }),
        Answer::Reply { reply, .. } => Ok(reply),
        Answer::OutOfSpace => Err(Error::DiskFull(shard)),
        Answer::TooLarge => Err(Error::ValueTooLarge(shard)),
        Answer::Busy => Err(Error::Overloaded(shard)),
        _ => Err(Error::NoLeader(shard)),
    }
}

/// Commits a step in a shard that this node leads.
pub(crate) async fn commit(shard: &ShardHandle, step: Transfer) -> Result<Reply, Error> {
    reply(shard.id(), shard.write(Command::Transfer(step), None, None).await)
}
