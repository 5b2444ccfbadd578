//! The error type of this crate.

use crate::NodeId;

/// Why an operation on a group, or a call to a peer, failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The connection failed during the call. The peer may or may not have handled the request.
    #[error("peer {peer} is unreachable: {reason}")]
    Unreachable {
        /// The peer's node number, or its address if its number is not known yet.
        peer: String,
        /// The error message from the transport.
        reason: String,
    },
    /// No connection to the peer could be opened, so the request was not sent.
    #[error("peer {peer} is not connected: {reason}")]
    NotConnected {
        /// The peer's node number or address.
        peer: String,
        /// The error message from the transport.
        reason: String,
    },
    /// The peer did not reply in time. It may or may not have handled the request.
    #[error("peer {peer} did not reply within {millis} ms")]
    Timeout {
        /// The peer's node number or address.
        peer: String,
        /// How long the caller waited, in milliseconds.
        millis: u64,
    },
    /// The peer rejected the call because it was addressed to another cluster or node, or because authentication
    /// failed.
    #[error("peer {peer} rejected the request: {reason}")]
    Refused {
        /// The peer's node number or address.
        peer: String,
        /// The error message from the peer.
        reason: String,
    },
    /// The peer handled the request and replied with an error.
    #[error("peer {peer} returned an error: {reason}")]
    Remote {
        /// The peer's node number or address.
        peer: String,
        /// The error message from the peer.
        reason: String,
    },
    /// The peer has no replica of this group. It may not have started one yet.
    #[error("peer {peer} has no group {group}")]
    NoGroup {
        /// The peer's node number or address.
        peer: String,
        /// The group's number.
        group: u32,
    },
    /// No address is known for the node.
    #[error("no address is known for node {0}")]
    NoAddress(NodeId),
    /// This node is not the group's leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if this node knows one.
        leader: Option<NodeId>,
    },
    /// The group has stopped, on request or because its storage failed.
    #[error("the group has stopped: {0}")]
    Stopped(String),
    /// Reading or writing the log or a snapshot failed.
    #[error("storage: {0}")]
    Storage(String),
    /// The request is not valid in the current state. The message gives the reason.
    #[error("{0}")]
    Invalid(String),
    /// An authenticated peer reports that this node is no longer a member of the cluster. The request was not sent.
    #[error("this node was removed from the cluster")]
    Removed,
}
