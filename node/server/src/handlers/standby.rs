//! `WEIR STANDBY`, which controls replication to a standby cluster.

use crate::node::Node;
use weir_admin::{StandbyStatus, Status, Warning};
use weir_command::request::weir::StandbyCall;
use weir_standby::Operation;

/// Returns the status after the call, or the error line for the client.
pub(super) async fn execute(node: &Node, call: StandbyCall) -> Result<Option<StandbyStatus>, String> {
    let operation = match call {
        StandbyCall::Status | StandbyCall::Call(_) | StandbyCall::Verify { .. } => {
            return node.standby.execute(None).await;
        }
        // The parser's error could repeat a password.
        StandbyCall::Start(json) => Operation::Start(serde_json::from_slice(&json).map_err(|error| {
            format!(
                "ERR the request is not the expected JSON at column {}: use `weir standby start`",
                error.column()
            )
        })?),
        StandbyCall::Stop => Operation::Stop,
        StandbyCall::Promote { force } => Operation::Promote { force },
        StandbyCall::Abort { force } => Operation::Abort { force },
    };
    let status = node.standby.execute(Some(operation)).await?;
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
