//! The errors of `WEIR STREAMS`.

use weir_raft::RemoteError;

/// Why a listing, or one node's part of it, failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "ERR matching the keys takes too long: shorten what follows a * in MATCH or in the user's key patterns, or use KEY"
    )]
    PatternTooExpensive,
    #[error("TRYAGAIN too many WEIR STREAMS commands are running: poll less often")]
    Busy,
    #[error("ERR the names in the reply exceed {mib_max} MiB: lower COUNT")]
    NamesTooLarge { mib_max: usize },
    /// Another node could not compute its part, and sent the error reply for the client.
    #[error(transparent)]
    Remote(RemoteError),
    /// A call to another node failed.
    #[error(transparent)]
    Call(weir_raft::Error),
    #[error(transparent)]
    Encode(serde_json::Error),
    #[error("malformed stream listing: {0}")]
    Decode(serde_json::Error),
}
