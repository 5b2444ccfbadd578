//! Errors, classified by whether the command was applied.

use std::time::Duration;
use weir_resp::{ErrorKind, Value};

/// An error returned by the client.
///
/// Use [`Error::fate`] to find out whether the command may have been applied. Errors are cheap to
/// clone. Their messages may change, so match on the variant or on [`ServerError::code`].
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// No node could be reached, or none returned a usable slot map. Nothing was applied.
    #[error("cannot connect to the cluster: {}", list(.tried))]
    Unreachable {
        /// Each address that was tried, with the reason it failed.
        tried: Vec<(String, String)>,
    },

    /// Credentials are missing or wrong, or the user lacks a permission.
    ///
    /// The command was not applied, and retrying does not help.
    #[error("access denied: {0}")]
    Auth(ServerError),

    /// TLS could not be set up, because a certificate is unusable or only one side uses TLS.
    ///
    /// The command was not applied. Retrying does not help until the configuration is fixed.
    #[error("{}TLS error: {error}", .addr.as_ref().map_or_else(String::new, |addr| format!("{addr}: ")))]
    Tls {
        /// The server's `host:port`, or `None` if the problem is in the client's own files.
        addr: Option<String>,
        /// The underlying error.
        error: weir_tls::Error,
    },

    /// The peer is not a Redis-compatible server. Retrying does not help.
    #[error("{addr} does not speak the Redis protocol: {detail}")]
    Protocol {
        /// The peer's `host:port`.
        addr: String,
        /// A description of the invalid reply.
        detail: String,
    },

    /// The server rejected the command with an error reply.
    ///
    /// The command was not applied, except that a script keeps the writes it made before failing. It
    /// will be rejected again until the cause is resolved.
    #[error("{0}")]
    Server(ServerError),

    /// The call timed out because no leader or connection was available. The command was not applied.
    #[error("cluster unavailable after {waited:?}: {last}")]
    Unavailable {
        /// The total time spent on the call.
        waited: Duration,
        /// The reason the last attempt failed.
        last: String,
    },

    /// **The command may or may not have been applied.**
    ///
    /// It was sent, and then the connection broke, the call timed out, or the server replied `UNKNOWN`,
    /// for example because it lost its quorum.
    ///
    /// The client does not retry further. You can read back the data to find out, or retry if the
    /// command is idempotent (such as `XACK` or `DEL`). For appends, use a
    /// [`Producer`](crate::Producer), whose retries the server deduplicates.
    #[error("outcome unknown, the command may have been applied: {why}")]
    Unknown {
        /// The reason the outcome is unknown.
        why: String,
    },

    /// The reply does not have the expected type. The server received the command and presumably applied it.
    #[error("unexpected reply to {command}: {got}")]
    UnexpectedReply {
        /// The name of the command.
        command: String,
        /// The reply, truncated to 200 bytes.
        got: String,
    },

    /// The command's keys are in different slots, so it was not sent. See [`key_slot`](crate::key_slot).
    #[error("the keys of {command} belong to different slots; give them the same {{hash tag}}")]
    CrossSlot {
        /// The name of the command.
        command: String,
    },

    /// An argument or option is invalid. The operation was not performed.
    #[error("{0}")]
    Invalid(String),

    /// The server lacks a required feature. Nothing was applied.
    #[error("the server does not support {0}")]
    Unsupported(String),

    /// The background task of the producer, worker or consumer has exited. The operation was not performed.
    #[error("background task has exited")]
    Closed,
}

/// The outcome of a failed call, returned by [`Error::fate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The command was not applied. For scripts, see [`Error::Server`].
    NotDone,
    /// The command may or may not have been applied.
    Unknown,
    /// The command was applied, but the client could not decode its reply.
    Done,
}

impl Error {
    /// Returns whether the failed command was applied.
    ///
    /// # Examples
    ///
    /// ```
    /// use weir_client::{Error, Fate};
    /// assert_eq!(Error::Unknown { why: "the connection broke".into() }.fate(), Fate::Unknown);
    /// assert_eq!(Error::Closed.fate(), Fate::NotDone);
    /// ```
    pub fn fate(&self) -> Fate {
        match self {
            Error::Unknown { .. } => Fate::Unknown,
            Error::UnexpectedReply { .. } => Fate::Done,
            _ => Fate::NotDone,
        }
    }

    /// Returns `true` if the error is transient, so that the same call may succeed later.
    ///
    /// This covers a cluster that is unreachable, busy, out of memory or without a leader. It does not
    /// include [`Error::Unknown`].
    pub fn is_passing(&self) -> bool {
        match self {
            Error::Unreachable { .. } | Error::Unavailable { .. } => true,
            Error::Server(error) => error.is_passing(),
            _ => false,
        }
    }

    /// Whether the server refused a command or a transaction for lack of memory or disk space.
    pub(crate) fn is_full(&self) -> bool {
        self.server().is_some_and(|error| ErrorKind::of_cause(&error.text) == ErrorKind::OutOfMemory)
    }

    /// Returns the server's error reply for [`Error::Server`] and [`Error::Auth`].
    pub fn server(&self) -> Option<&ServerError> {
        match self {
            Error::Server(error) | Error::Auth(error) => Some(error),
            _ => None,
        }
    }

    pub(crate) fn unexpected(command: &str, got: &Value) -> Error {
        Error::UnexpectedReply { command: command.to_owned(), got: shortened(got) }
    }

    pub(crate) fn unknown(why: impl Into<String>) -> Error {
        Error::Unknown { why: why.into() }
    }
}

/// An error reply from the server, in the form `CODE message`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ServerError {
    text: String,
}

impl ServerError {
    pub(crate) fn new(text: &[u8]) -> ServerError {
        ServerError { text: String::from_utf8_lossy(text).into_owned() }
    }

    /// Returns the error code, such as `ERR`, `WRONGTYPE`, `NOGROUP`, `BUSYGROUP` or `OOM`.
    pub fn code(&self) -> &str {
        self.text.split(' ').next().unwrap_or_default()
    }

    /// Returns the text after the error code.
    pub fn message(&self) -> &str {
        self.text.split_once(' ').map_or("", |(_, message)| message)
    }

    /// Classifies the reply.
    pub(crate) fn kind(&self) -> ErrorKind {
        ErrorKind::of(&self.text)
    }

    /// Returns `true` if the error is transient.
    pub(crate) fn is_passing(&self) -> bool {
        const PASSING: [&str; 8] =
            ["TRYAGAIN", "CLUSTERDOWN", "LOADING", "BUSY", "MASTERDOWN", "OOM", "READONLY", "NOREPLICAS"];
        PASSING.contains(&self.code())
    }
}

impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

/// Escapes and truncates a reply for use in an error message.
pub(crate) fn shortened(value: &Value) -> String {
    const SHOWN: usize = 200;
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN)]).escape_debug().to_string();
    if bytes.len() > SHOWN { format!("{text}...") } else { text }
}

fn list(tried: &[(String, String)]) -> String {
    match tried {
        [] => "no addresses".to_owned(),
        tried => tried.iter().map(|(at, why)| format!("{at}: {why}")).collect::<Vec<_>>().join("; "),
    }
}
