//! The connection on which the code that is shared with the console runs its commands.

use crate::endpoint::Endpoint;
use crate::read_only::ReadOnlyWatch;
use crate::rehearsal;
use crate::terminal::{key_name, printable};
use bytes::Bytes;
use std::time::Duration;
use weir_admin::Name;
use weir_admin::dlq::{Command, Connection};
use weir_client::{Client, Value};
use weir_resp::ErrorKind;

/// The time limit of one command, with its retries.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit of a script. One that is sent again reports the letters of its first run as gone.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// A command that failed on a [`Link`].
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct CallError {
    /// `Other` unless the server sent an error reply.
    pub(crate) kind: ErrorKind,
    /// The error reply to the last attempt. Unlike `kind`, it is also set if an earlier attempt may have been applied.
    rejection: Option<ErrorKind>,
    /// The text for the operator, with a remedy where one is known.
    message: String,
}

pub(crate) struct Link {
    pub(crate) client: Client,
    pub(crate) database: u8,
    endpoint: Endpoint,
    read_only: ReadOnlyWatch,
    /// Follows a NOPERM error.
    permissions: &'static str,
}

impl Link {
    /// `name` must be one that [`weir_admin::is_tool`] knows.
    pub(crate) async fn connect(
        endpoint: Endpoint,
        database: u8,
        name: &str,
        permissions: &'static str,
    ) -> anyhow::Result<Link> {
        let options = endpoint.client_options().name(name).timeout(TIMEOUT).attempt_timeout(ATTEMPT_TIMEOUT);
        let read_only = ReadOnlyWatch::new(&endpoint)?;
        let client =
            crate::database::connect(endpoint.clone(), database, options.observer(read_only.observer()))
                .await?;
        Ok(Link { client, database, endpoint, read_only, permissions })
    }

    /// The kind of the reply that ended a failed call, even if the outcome of the call is unknown.
    pub(crate) fn rejection(error: &anyhow::Error) -> Option<ErrorKind> {
        error.downcast_ref::<CallError>()?.rejection.clone()
    }

    /// Fails if the cluster would reject the write `command` before applying it. Changes nothing.
    pub(crate) async fn rehearse(&mut self, command: Command) -> anyhow::Result<()> {
        rehearsal::check_arguments(&command)?;
        self.read_only.require_primary().await?;
        rehearsal::queue(&self.endpoint, self.database, command).await
    }
}

/// A read whose first argument is its key.
pub(crate) fn read(name: &'static str, key: &Name, after: impl IntoIterator<Item = Bytes>) -> Command {
    Command { name, keys: vec![key.into()], after: Vec::from_iter(after), ..Command::default() }
}

/// A write whose first argument is its key.
pub(crate) fn write(name: &'static str, key: &Name, after: impl IntoIterator<Item = Bytes>) -> Command {
    Command { writes: true, ..read(name, key, after) }
}

impl Connection for Link {
    type Error = anyhow::Error;

    fn error_kind(error: &anyhow::Error) -> ErrorKind {
        error.downcast_ref::<CallError>().map_or(ErrorKind::Other, |error| error.kind.clone())
    }

    async fn call(&mut self, command: Command) -> anyhow::Result<Value> {
        let raw = self.client.raw(command.name).args(&command.before);
        let raw = command.keys.iter().fold(raw, |raw, key| raw.key(key)).args(&command.after);
        let raw = match command.writes {
            false => raw.is_read(),
            true if command.is_repeatable() => raw.is_idempotent(),
            true => raw,
        };
        let (result, rejection) = self.read_only.guard(raw.query::<Value>().with_rejection()).await?;
        result.map_err(|error| {
            let text = printable(error.to_string().as_bytes());
            let key = command.keys.first().map(|key| key_name(key)).unwrap_or_default();
            let kind = error.server().map_or(ErrorKind::Other, |reply| ErrorKind::of(&reply.to_string()));
            let message = match kind {
                ErrorKind::WrongType => format!("{key} is not a stream: `weir streams` lists the streams"),
                ErrorKind::NoSuchKey => format!("{key} does not exist: check --db, or see `weir streams`"),
                ErrorKind::NoPermission => format!("{text}: {}", self.permissions),
                _ if rejection == Some(ErrorKind::NoGroup) => {
                    format!("{text}: check --db, or see `weir streams --groups`")
                }
                _ => text,
            };
            CallError { kind, rejection, message }.into()
        })
    }
}
