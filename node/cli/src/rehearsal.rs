//! Checks a write without running it, for `--dry-run`.

use crate::connection::{Connector, Failure};
use crate::database::request;
use crate::endpoint::Endpoint;
use crate::terminal::note;
use anyhow::{Result, bail};
use weir_admin::TOOL_NAME;
use weir_admin::dlq::Command;
use weir_command::Refused;
use weir_resp::ErrorKind;

/// Runs the server's parser. The error leaves out the usage of the command, which the user did not type.
pub(crate) fn check_arguments(command: &Command) -> Result<()> {
    let Err(Refused(error)) = weir_command::parse(&command.clone().into_words()) else { return Ok(()) };
    let cause = error.rsplit_once(". Usage: ").map_or(&*error, |(cause, _)| cause);
    bail!("{}", cause.trim_start_matches("ERR "))
}

/// Queues `command` in a transaction, and closes the connection instead of sending EXEC. The server checks permissions,
/// slots, the format level and `maxmemory` when it queues a command.
pub(crate) async fn queue(endpoint: &Endpoint, database: u8, command: Command) -> Result<()> {
    let connection = &mut Connector::new(endpoint.clone())?.connect(&endpoint.address).await?;
    request(connection, &["HELLO", "2", "SETNAME", TOOL_NAME]).await?;
    // SELECT also makes a client port accept the keys of other nodes.
    let is_selected = request(connection, &["SELECT", &database.to_string()]).await.is_ok() || database == 0;
    // The command must not be sent until the transaction is known to be open.
    if !is_selected || request(connection, &["MULTI"]).await.is_err() {
        note("Note: permissions and memory were not checked in advance, because that needs +multi.");
        return Ok(());
    }
    match request(connection, &command.into_words()).await {
        Ok(_) | Err(Failure::Reply(ErrorKind::Moved(_), _)) => Ok(()),
        Err(failure) => Err(failure.into()),
    }
}
