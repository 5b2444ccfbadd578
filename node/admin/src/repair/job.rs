//! The reply to `XINFO ENTRY`.

use crate::Name;
use crate::dlq::connection::{name_in, number_in, text};
use crate::dlq::{Command, Connection, UnexpectedReply};
use serde::Serialize;
use weir_types::EntryId;

/// The state of one entry in one group.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize)]
pub struct JobState {
    /// Such as `waiting`, `running` or `retrying`.
    pub state: String,
    pub owner: Option<Name>,
    /// The attempts so far. `None` if there was none, or if the count is no longer known.
    pub attempt: Option<u64>,
    /// When the lease or the back-off ends, in Unix milliseconds.
    pub until_ms: Option<u64>,
    pub key: Option<Name>,
    pub priority: Option<u64>,
    /// The last error text. It is not escaped.
    pub error: Option<String>,
}

impl JobState {
    /// # Errors
    /// The group does not exist, or the cluster is below format level 8.
    pub async fn read<C: Connection>(
        connection: &mut C,
        stream: &Name,
        group: &Name,
        id: EntryId,
    ) -> Result<JobState, C::Error> {
        let reply =
            connection.call(Command::read("XINFO ENTRY", &stream.into(), [group.into(), text(id)])).await?;
        Ok(JobState {
            state: name_in(&reply, "state").ok_or(UnexpectedReply)?.to_string(),
            owner: name_in(&reply, "owner"),
            attempt: number_in(&reply, "attempt").and_then(JobState::attempts),
            until_ms: number_in(&reply, "until"),
            key: name_in(&reply, "key"),
            priority: number_in(&reply, "priority"),
            error: name_in(&reply, "error").map(|Name(text)| String::from_utf8_lossy(&text).into_owned()),
        })
    }

    /// The attempts for a delivery count, which `XNACK FATAL` can overwrite with the largest integer.
    pub fn attempts(deliveries: u64) -> Option<u64> {
        (1..i64::MAX as u64).contains(&deliveries).then_some(deliveries)
    }
}
