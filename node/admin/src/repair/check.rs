//! Predicts the errors that the server finds only when it applies a repair, so that a preview can report them.

use super::{POLICY, Repair, Settings, Timer};
use crate::Name;
use crate::dlq::{Command, Connection, default_key};
use weir_resp::{ErrorKind, Value};
use weir_types::key_slot;

/// Why the server would reject a repair.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    #[error("the dead-letter stream must be another stream, such as {example}")]
    OwnDeadLetter { example: Name },
    #[error(
        "in database 0, the dead-letter stream must be in the same slot as its source (CROSSSLOT): use a hash tag, \
         such as {example}"
    )]
    CrossSlot { example: Name },
    #[error("{0} is not a stream (WRONGTYPE): name another key")]
    NotAStream(Name),
    #[error("the stream does not exist: check the key and the database, or create it")]
    NoStream,
    #[error("the group has no keys: set key-field in its policy, or omit the key")]
    NoOrderingKeys,
    #[error("no waiting timer has this token: it may have fired")]
    NoTimer,
}

impl Repair {
    /// Looks for stored data that would make the repair fail. Data that the user may not read is not checked.
    ///
    /// # Errors
    /// A read failed.
    #[doc(hidden)]
    pub async fn obstacle<C: Connection>(
        &self,
        connection: &mut C,
        stream: &Name,
        database: u8,
    ) -> Result<Option<Obstacle>, C::Error> {
        let found = match self {
            Repair::Policy { values, .. } => dead_letter(connection, stream, database, values).await,
            Repair::Publish { create, .. } => appendable(connection, stream, *create).await,
            Repair::Pause { group, key: Some(_), .. } | Repair::Resume { group, key: Some(_) } => {
                let has_keys = |policy: Value| Settings::parse(POLICY, &policy).has("key-field");
                let policy = connection.call(Settings::command(stream, Some(group))).await;
                policy.map(|policy| (!has_keys(policy)).then_some(Obstacle::NoOrderingKeys))
            }
            Repair::CancelTimer { token } => Timer::find(connection, stream, token)
                .await
                .map(|timer| timer.is_none().then_some(Obstacle::NoTimer)),
            _ => Ok(None),
        };
        match found {
            Err(error) if C::error_kind(&error) == ErrorKind::NoPermission => Ok(None),
            found => found,
        }
    }
}

async fn dead_letter<C: Connection>(
    connection: &mut C,
    stream: &Name,
    database: u8,
    values: &[(String, String)],
) -> Result<Option<Obstacle>, C::Error> {
    let given = values.iter().find(|(name, value)| name == "dead-letter" && !matches!(&**value, "" | "off"));
    let Some(Ok(target)) = given.map(|(_, value)| value.parse::<Name>()) else { return Ok(None) };
    let example = Name(default_key(&stream.0));
    if target == *stream {
        return Ok(Some(Obstacle::OwnDeadLetter { example }));
    }
    if database == 0 && key_slot(&target.0) != key_slot(&stream.0) {
        return Ok(Some(Obstacle::CrossSlot { example }));
    }
    appendable(connection, &target, true).await
}

async fn appendable<C: Connection>(
    connection: &mut C,
    key: &Name,
    create: bool,
) -> Result<Option<Obstacle>, C::Error> {
    let reply = connection.call(Command::read("TYPE", &key.into(), [])).await?;
    Ok(match reply.bytes().map(|kind| &kind[..]) {
        Some(b"stream") => None,
        Some(b"none") => (!create).then_some(Obstacle::NoStream),
        _ => Some(Obstacle::NotAStream(key.clone())),
    })
}
