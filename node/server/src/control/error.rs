//! The errors of changes to the cluster map.

use crate::client::binding::NO_SESSION;
use crate::routing::redirect::NO_LEADER;
use weir_command::errors::UNKNOWN;
use weir_stream::Cause;

/// Why a change of the cluster map failed. The text is the complete error reply.
///
/// After every error except [`ChangeError::Unknown`], the change has not been made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// No leader of the meta group accepted the proposal in time.
    #[error("{}", NO_LEADER)]
    NoLeader,
    /// The change was proposed, but did not appear in this node's map in time. It may still be applied.
    #[error("{}", UNKNOWN)]
    Unknown,
    /// The cluster's role in a standby pair forbids the change.
    #[error("{}", Cause::ReadOnly.text())]
    ReadOnly,
    /// The client's session was revoked.
    #[error("{}", NO_SESSION)]
    NoSession,
    #[error("ERR a script that the cluster is to know has at most {bytes_max} bytes")]
    ScriptTooLarge { bytes_max: usize },
    #[error("ERR too many users, at most {max}")]
    TooManyUsers { max: usize },
    #[error("ERR the rules of one user are at most {bytes_max} bytes")]
    UserTooLarge { bytes_max: usize },
}

impl From<ChangeError> for String {
    fn from(error: ChangeError) -> String {
        error.to_string()
    }
}
