//! Why a forwarded call or its reply could not be used.

/// The text of [`ForwardError::UnknownScript`]. Released nodes compare it, so it must not change.
const UNKNOWN_SCRIPT: &str = "unknown script";

/// A message that cannot be decoded, or a request that this node cannot resolve. Nothing in such a request is executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForwardError {
    #[error("forwarded request is empty")]
    Empty,
    #[error("forwarded request has version {found}, this build reads {supported}")]
    Version { found: u8, supported: u8 },
    #[error("cannot decode forwarded commands: {0}")]
    Malformed(weir_raft::Malformed),
    /// A script was sent as a digest that this node has no text for. The caller then sends the text.
    #[error("{}", UNKNOWN_SCRIPT)]
    UnknownScript,
    /// The script cache refused the text of a script, for this reason.
    #[error("{0}")]
    InvalidScript(String),
    /// The user who runs a script does not exist on this node.
    #[error("the user is gone")]
    UnknownUser,
}

/// Whether a peer failed with [`ForwardError::UnknownScript`]. The peer protocol carries only the text of an error.
pub(super) fn is_unknown_script(error: &weir_raft::Error) -> bool {
    matches!(error, weir_raft::Error::Remote { reason, .. } if reason == UNKNOWN_SCRIPT)
}
