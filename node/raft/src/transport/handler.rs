//! The interface through which a node serves peer calls that are not part of Raft.

use bytes::Bytes;

use crate::NodeId;

/// Serves the calls made with [`Peers::call`](crate::Peers::call) and its variants.
#[async_trait::async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles one call, and returns the reply or an error message for the caller.
    ///
    /// Calls from unverified callers arrive here too, so the handler must check [`CallFrom::verified`].
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String>;
}

/// The sender of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallFrom {
    /// Whether the call's cluster ID, sender and receiver were all verified. Only then do the fields below reliably
    /// identify a member of this cluster.
    pub verified: bool,
    /// Whether the caller may bootstrap or join. It may if it is a member, if it has authenticated with a credential,
    /// or if no credential is required.
    pub admitted: bool,
    /// The node number that the caller claims. It is 0 if the caller has none yet.
    pub node: NodeId,
    /// The node ID that the caller claims, as 40 hex digits.
    pub node_hex: String,
    /// The cluster ID that the caller claims. It is empty if the caller has none yet.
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
