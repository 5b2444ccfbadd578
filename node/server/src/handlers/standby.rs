//! `WEIR STANDBY`, which controls replication to a standby cluster.

use crate::node::Node;
use weir_admin::{StandbyStatus, Status, Warning};
use weir_command::request::weir::StandbyCall;
use weir_standby::Operation;

/// Why `WEIR STANDBY` failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum StandbyError {
    /// Holds only the column, because the parser's message could repeat a password.
    #[error("ERR the request is not the expected JSON at column {column}: use `weir standby start`")]
    MalformedRequest { column: usize },
    /// The standby service could not execute the operation.
    #[error("{0}")]
    Execute(String),
}

/// Executes the call, and returns the status of the pair afterwards.
pub(super) async fn execute(node: &Node, call: StandbyCall) -> Result<Option<StandbyStatus>, StandbyError> {
    let operation = match call {
        StandbyCall::Status | StandbyCall::Call(_) | StandbyCall::Verify { .. } => {
            return node.standby.execute(None).await.map_err(StandbyError::Execute);
        }
        StandbyCall::Start(json) => match serde_json::from_slice(&json) {
            Ok(request) => Operation::Start(request),
            Err(error) => return Err(StandbyError::MalformedRequest { column: error.column() }),
        },
        StandbyCall::Stop => Operation::Stop,
        StandbyCall::Promote { force } => Operation::Promote { force },
        StandbyCall::Abort { force } => Operation::Abort { force },
    };
    let status = node.standby.execute(Some(operation)).await.map_err(StandbyError::Execute)?;
    node.metadata.wait_for_map(node.topology.map().epoch).await;
    Ok(status)
}

/// Adds the state of the pair, and its warnings.
pub(super) fn add_to_status(node: &Node, mut status: Status) -> Status {
    status.standby = node.standby.status();
    if let Some(standby) = &status.standby {
        let mismatches = standby.mismatches.iter().map(|message| ("standby-mismatch", message.clone()));
        let warnings = standby.problem().into_iter().chain(mismatches);
        status.warnings.extend(warnings.map(|(code, message)| Warning { code: code.to_owned(), message }));
    }
    status
}
