//! Why an attempt of a slot migration failed. The driver reports the error in the status, and tries again.

use weir_cluster::ShardId;
use weir_stream::Refusal;
use weir_stream::cold::Unreadable;

/// Why a step of a migration failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("shard {} has reached maxmemory: raise it, or cancel the migration", .0.0)]
    OutOfMemory(ShardId),
    /// The shard applied the step, and the result was an error reply.
    #[error("shard {} refused: {}", .shard.0, .refusal.to_string().trim_start_matches("ERR "))]
    Refused { shard: ShardId, refusal: Refusal },
    #[error("shard {} has a full disk: enlarge its volumes, or cancel the migration", .0.0)]
    DiskFull(ShardId),
    #[error("shard {} cannot take a value of this size: cancel the migration", .0.0)]
    ValueTooLarge(ShardId),
    #[error("shard {} is overloaded", .0.0)]
    Overloaded(ShardId),
    #[error("shard {} has no reachable leader: start its stopped nodes", .0.0)]
    NoLeader(ShardId),
    #[error("the metadata group has no reachable leader: start its stopped nodes")]
    NoMetadataLeader,
    #[error("the destination did not reply")]
    NoReply,
    #[error("the destination's reply is malformed")]
    MalformedDecision,
    /// The source did not reply to an offer with the number of the attempt.
    #[error("malformed reply")]
    MalformedOffer,
    #[error("the destination aborted the attempt")]
    Aborted,
    #[error("another leader has taken over the migration")]
    Superseded,
    /// The migration was cancelled or has ended, or this node no longer leads its source.
    #[error("the migration was stopped")]
    Stopped,
    /// The source has already closed the migration that this node's map lists as running.
    #[error("this node's cluster map is outdated")]
    OutdatedMap,
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl Error {
    /// Whether submitting the same step again may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Error::Overloaded(_) | Error::NoLeader(_))
    }
}
