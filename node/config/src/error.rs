//! The reasons for which a value or a settings file is rejected.
//!
//! These errors do not know where the value came from. The caller adds the flag, variable or line, and returns a
//! [`ConfigError`](crate::ConfigError).

use crate::ports::PORT_MAX;
use std::io;

/// Ends the messages about unknown log levels.
pub(crate) const LOG_LEVELS: &str = "the levels are off, error, warn, info, debug and trace";

/// A value from the file, the environment or a flag does not fit its setting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("expected {expected}, found {found}")]
    WrongType { expected: &'static str, found: &'static str },
    #[error("expected true or false, found `{0}`")]
    NotBoolean(String),
    #[error("expected {expected}, found `{found}`")]
    NotNumber { expected: &'static str, found: String },
    #[error("expected 0 or more, found `{0}`")]
    Negative(String),
    #[error("unknown log level `{0}`; {LOG_LEVELS}")]
    UnknownLogLevel(String),
}

/// An entry of `bind`, `admin-bind`, `cluster` or `join` is malformed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("{0} is not an address to listen on, such as 127.0.0.1 or 0.0.0.0")]
    MalformedBind(String),
    #[error("`{0}` is not NAME=HOST:PORT")]
    MalformedMember(String),
    #[error("port of {0} is out of range; choose 1..={PORT_MAX}")]
    MemberPortOutOfRange(String),
    #[error("`{0}` is not HOST:PORT")]
    MalformedSeed(String),
    /// Does not quote the entry, because it may contain a password.
    #[error("write HOST:PORT, and set credentials in cluster-secret or requirepass")]
    CredentialsInSeed,
}

/// A line of a `redis.conf` cannot be translated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectiveError {
    #[error("unbalanced quotes")]
    UnbalancedQuotes,
    #[error("unexpected {0:?} in a directive's name; write the name, a space and the value")]
    UnexpectedCharacter(char),
    #[error("the value of {name} is not UTF-8")]
    NotUtf8 { name: String },
    #[error("{name} takes one value; put it in quotes if it contains spaces")]
    WrongValueCount { name: String },
    #[error("`{value}` is not a valid value for {name}")]
    InvalidValue { name: String, value: String },
    /// The setting's entry in `default.toml` is not valid TOML.
    #[error(transparent)]
    InvalidDefault(toml::de::Error),
}

/// CONFIG SET rejects a value. The texts are those of Redis.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetError {
    #[error("argument must be 'yes' or 'no'")]
    NotYesOrNo,
    #[error("argument must be a memory value")]
    NotMemory,
    #[error("argument couldn't be parsed into an integer")]
    NotInteger,
    #[error("argument must be between {min} and {max} inclusive")]
    OutOfRange { min: i64, max: i64 },
    #[error("The operating system is not able to handle the specified number of clients, try with {max}")]
    TooManyClients { max: i64 },
    #[error(transparent)]
    EventClass(#[from] EventClassError),
}

/// A letter of `notify-keyspace-events` is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EventClassError {
    /// Redis has this class, but Weir does not.
    #[error("the event class '{0}' is not supported")]
    Unsupported(char),
    #[error("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")]
    Unknown,
}

/// CONFIG REWRITE cannot update the settings file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RewriteError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is not UTF-8; save it as UTF-8")]
    NotUtf8,
    /// Holds the first line of the TOML parser's message.
    #[error("{0}")]
    NotToml(String),
}
