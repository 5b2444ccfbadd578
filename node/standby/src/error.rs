//! Why a call or an operation failed. Between nodes and clusters, an error travels as the text of an error reply.

use weir_stream::cold::Unreadable;

/// Why a call or an operation failed. No message names an address or a credential.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The standby opens a new feed, and reports nothing.
    #[error("the primary has ended the feed")]
    Ended,
    /// The standby opens the feed again, with digests in place of fingerprints.
    #[error("key versions do not tell what has changed")]
    ContentsNeeded,
    #[error(
        "the primary has lost writes that the standby has, as after a start from an older copy of its data. To keep them, \
         stop the primary and run `weir standby promote --force`. To discard them, run `weir standby start PRIMARY_URL` on the standby"
    )]
    RolledBack,
    #[error(
        "the primary has too little room under maxmemory for the old values of a slow transfer: raise it, or speed up the link"
    )]
    PrimaryMemory,
    #[error("unreadable standby message: upgrade the standby before the primary")]
    Unsupported,
    /// The other cluster does not accept the stored login.
    #[error("{0}")]
    Login(&'static str),
    /// The same call may succeed later, or at another address.
    #[error("{0}")]
    Transient(String),
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn transient(cause: impl Into<String>) -> Error {
        Error::Transient(cause.into())
    }

    pub(crate) fn failed(cause: impl Into<String>) -> Error {
        Error::Failed(cause.into())
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Error::Transient(_))
    }

    /// The complete error reply.
    pub fn into_reply(self) -> String {
        format!("{} {self}", if self.is_transient() { "TRYAGAIN" } else { "ERR" })
    }

    /// Decodes the result of [`Error::into_reply`]. Returns `None` if the reply has another code, or none.
    ///
    /// The released protocol carries errors only as text, so this is the one place that turns such text into a type.
    pub(crate) fn decode(reply: &str) -> Option<Error> {
        match reply.split_once(' ')? {
            ("TRYAGAIN", cause) => Some(Error::transient(cause)),
            ("ERR", cause) => Some(Error::from_cause(cause)),
            _ => None,
        }
    }

    /// As [`Error::decode`], but treats any other reply as a permanent failure.
    pub(crate) fn from_reply(reply: &str) -> Error {
        Error::decode(reply).unwrap_or_else(|| Error::from_cause(reply))
    }

    /// The texts of the variants without fields are part of the protocol, and must not change.
    fn from_cause(cause: &str) -> Error {
        let known = [
            Error::Ended,
            Error::ContentsNeeded,
            Error::RolledBack,
            Error::PrimaryMemory,
            Error::Unsupported,
        ];
        known.into_iter().find(|known| known.to_string() == cause).unwrap_or_else(|| Error::failed(cause))
    }
}

impl From<Unreadable> for Error {
    fn from(error: Unreadable) -> Error {
        Error::failed(format!("a node {error}"))
    }
}
