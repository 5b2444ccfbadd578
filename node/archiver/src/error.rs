//! The errors of calls between archivers.

/// Why a call to an archiver failed. A remote caller receives the text of the error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("unknown format version")]
    UnknownVersion,
    #[error("malformed request: {0}")]
    MalformedRequest(weir_raft::Malformed),
    #[error("malformed reply: {0}")]
    MalformedReply(weir_raft::Malformed),
    /// The request names an archive that is not the one in this node's cluster map.
    #[error("this archive is not running")]
    NotRunning,
    #[error("this node has no replica of the shard")]
    NoReplica,
    /// The replica has not yet applied the first of the requested entries.
    #[error("the replica is behind")]
    ReplicaBehind,
    /// A node could not read or write the objects of a probe.
    #[error(transparent)]
    Probe(weir_backup::Error),
    /// A call that this node made to itself did not finish in time.
    #[error("timed out")]
    TimedOut,
    /// The other node could not be reached, or replied with an error.
    #[error(transparent)]
    Peer(weir_raft::Error),
}
