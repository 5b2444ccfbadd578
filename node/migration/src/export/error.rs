//! The errors of exports and digests.

use crate::digest::InvalidChange;
use weir_cluster::ShardId;
use weir_raft::RemoteError;
use weir_stream::cold::Unreadable;

/// Why a call failed. The text is the complete error reply, and starts with `TRYAGAIN` if the cause is transient.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Error {
    #[error("TRYAGAIN shard {} has no leader", .0.0)]
    NoLeader(ShardId),
    /// The writes in flight did not finish while the shard was allowed to pause.
    #[error("TRYAGAIN the writes of shard {} are too slow", .0.0)]
    PauseTimedOut(ShardId),
    /// The shard may have accepted writes between its clone and the end of the cut.
    #[error("TRYAGAIN shard {} changed its leader, or the cut took too long", .0.0)]
    CloneOutdated(ShardId),
    /// Another cut has paused one of the shards. Coordinators recognize the text, so it must not change.
    #[error("TRYAGAIN another export or backup is starting")]
    Collision,
    /// A shard's last pause failed too recently. Coordinators recognize this text too.
    #[error("TRYAGAIN writes are catching up after an export or backup failed to start")]
    Cooldown,
    #[error("TRYAGAIN the node is stopping")]
    Stopping,
    #[error("TRYAGAIN slots were changing their owner during the cut")]
    SlotsMoving,
    #[error("ERR slots have moved to another shard: run the command again after the migration")]
    SlotsMoved,
    #[error(
        "ERR the export of shard {} is gone, because its node restarted or it was idle for {idle_s} s: start again",
        .shard.0
    )]
    Gone { shard: ShardId, idle_s: u64 },
    #[error(
        "ERR {max} exports or backups are already running: wait for one to finish; an abandoned one ends after \
         {idle_s} s"
    )]
    TooManyExports { max: usize, idle_s: u64 },
    #[error("ERR chunks must be read in order, and the next is {next}")]
    OutOfOrder { next: u64 },
    /// The stream entries of a chunk could not be read from disk. The export cannot continue.
    #[error("ERR {0}. Then start again")]
    UnreadableChunk(Unreadable),
    /// The stream entries of a key could not be read from disk for its digest.
    #[error("TRYAGAIN {0}")]
    UnreadableKey(Unreadable),
    #[error("ERR {0}")]
    InvalidChange(InvalidChange),
    #[error("ERR only a primary that was replaced by force has unreplicated keys: see `weir standby status`")]
    NotReplaced,
    /// The cluster's format level has no databases.
    #[error("ERR {0}")]
    DatabasesUnsupported(String),
    /// According to this node's map, which may be outdated, the cluster's format level has no exports.
    #[error("TRYAGAIN {0}")]
    ExportsUnsupported(String),
    #[error("ERR unreadable message: use the same version of weir as the cluster")]
    MalformedMessage,
    /// One of the other errors, as another node reported it.
    #[error(transparent)]
    Remote(RemoteError),
    /// The call did not reach the export service of the node with this name.
    #[error("TRYAGAIN no reply from {node}: {cause}")]
    Unreachable { node: String, cause: weir_raft::Error },
}

impl Error {
    /// Decodes the failure of a call to the node with the name `node`.
    ///
    /// The released protocol has only one string for all errors. Those of the export service are error replies, and so
    /// start with a code. Those of a node that is still starting, for example, do not.
    pub(super) fn from_peer(node: &str, error: weir_raft::Error) -> Error {
        match error {
            weir_raft::Error::Remote { reason, .. } if reason == Error::Cooldown.to_string() => {
                Error::Cooldown
            }
            weir_raft::Error::Remote { reason, .. } if reason == Error::Collision.to_string() => {
                Error::Collision
            }
            weir_raft::Error::Remote { reason, .. }
                if matches!(reason.split_once(' '), Some(("ERR" | "TRYAGAIN", _))) =>
            {
                Error::Remote(RemoteError(reason))
            }
            cause => Error::Unreachable { node: node.to_owned(), cause },
        }
    }
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}
