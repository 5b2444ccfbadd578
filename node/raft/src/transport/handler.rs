//! The interface through which a node serves peer calls that are not part of Raft.

use bytes::Bytes;

use crate::NodeId;

/// Serves the calls made with [`Peers::call`](crate::Peers::call) and its variants.
#[async_trait::async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// Returns the reply or an error message. Also receives the calls of unverified callers.
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String>;
}

/// The sender of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallFrom {
    /// Whether cluster id, sender and receiver all match; only then the other fields can be trusted to
    /// name a member of this cluster.
    pub verified: bool,
    /// Whether the caller may bootstrap and join: it is a member, has proved a credential, or needs none.
    pub admitted: bool,
    /// The number the caller gives itself; 0 before it has one.
    pub node: NodeId,
    /// The identity the caller gives itself, 40 hex digits.
    pub node_hex: String,
    /// The cluster the caller belongs to; empty before it has one.
    pub cluster_id: String,
}

/// The text of an error, as it travels between nodes.
///
/// It is encoded as a plain string, so every release can read it. The text is for people: a receiver that must act on
/// the cause of an error needs a field for it in the reply.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{0}")]
pub struct RemoteError(pub String);

impl RemoteError {
    /// Prepares a local error for sending.
    pub fn new(error: impl std::fmt::Display) -> Self {
        RemoteError(error.to_string())
    }
}
