//! Why a handshake failed.

use std::io;

/// A failed handshake. No request was sent on the connection.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection broke.
    #[error("the peer handshake was interrupted: {0}")]
    Io(#[from] io::Error),
    /// A message was malformed, altered, or encrypted for another key.
    #[error("invalid peer handshake: check the address, and that tls-cluster is the same on both nodes")]
    Invalid,
    /// The other side knows only the plaintext protocol.
    #[error(
        "the peer runs a release without peer authentication: upgrade every node, then run `weir upgrade finalize`"
    )]
    OldRelease,
    /// The accepting node cannot check passwords yet.
    #[error("the node is starting and has not loaded its users yet")]
    Starting,
    /// One side could not prove a credential that the other accepts.
    #[error(
        "authentication failed because the nodes share no credential: set the same cluster-secret on both, or set \
         requirepass (and join-user) on the new node to the current password of an administrator, who on a standby \
         cluster is one of the primary's"
    )]
    NoSharedCredential,
    /// The dialing node has a credential, and the accepting node has none.
    #[error(
        "authentication failed because the peer has no credential: set the same cluster-secret or requirepass on \
         both nodes"
    )]
    Unprotected,
    /// The accepting node does not recognize the caller.
    #[error("authentication failed because the caller's key or certificate is not that of a known member")]
    NotMember,
    /// The caller's number belongs to a node that has left the cluster.
    #[error("the caller was removed from the cluster")]
    Removed,
    /// The caller's address has too many failed handshakes.
    #[error(transparent)]
    Throttled(#[from] crate::throttle::Throttled),
}

impl From<snow::Error> for Error {
    fn from(_: snow::Error) -> Self {
        Error::Invalid
    }
}

impl<P, F> From<postcard::DeserializerError<P, F>> for Error {
    fn from(_: postcard::DeserializerError<P, F>) -> Self {
        Error::Invalid
    }
}

impl<P, F> From<postcard::SerializerError<P, F>> for Error {
    fn from(_: postcard::SerializerError<P, F>) -> Self {
        Error::Invalid
    }
}
