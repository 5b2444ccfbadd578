//! The messages of [`Rpc::Join`](crate::rpc::Rpc::Join), in JSON. Any member accepts the call.

use crate::key::Key;
use crate::level::Level;
use crate::map::NodeEntry;
use crate::map::membership::NodeDetails;
use serde::{Deserialize, Serialize};
use weir_raft::NodeId;

/// Where a node runs and how it is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The host for clients.
    pub host: String,
    /// The port for clients.
    pub port: u16,
    /// The host for peers, with brackets if it is an IPv6 address.
    pub peer_host: String,
    /// The port for peers.
    pub peer_port: u16,
    /// Its zone, or empty.
    pub zone: String,
}

impl Location {
    /// The location in the cluster map.
    pub fn of(node: &NodeEntry) -> Location {
        Location {
            host: node.host.clone(),
            port: node.port,
            peer_host: node.peer_host.clone(),
            peer_port: node.peer_port(),
            zone: node.details.zone.clone(),
        }
    }

    /// Returns `node` at this location.
    pub fn assign(self, node: NodeEntry) -> NodeEntry {
        let Location { host, port, peer_host, peer_port, zone } = self;
        NodeEntry { host, port, peer_host, details: NodeDetails { zone, peer_port, ..node.details }, ..node }
    }
}

/// Asks to become a member. Repeating it with the same ID returns the same number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node's name.
    pub name: String,
    /// Its new node ID.
    pub id: String,
    /// Its public key.
    pub key: Key,
    /// Its addresses. A replacement without a zone inherits the old one.
    pub location: Location,
    /// The newest level that its binary supports.
    pub newest: Level,
    /// What to do about a member of the same name.
    pub mode: JoinMode,
}

/// Whether a join adds a node or replaces one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinMode {
    /// The name must be free.
    Add,
    /// Replaces a dead node of this name if there is one.
    AddOrReplace,
    /// Replaces a dead node of this name, for a node whose directory already holds data. If a cluster ID is
    /// given, the cluster must have that ID.
    Replace(Option<String>),
}

/// The reply to a [`JoinRequest`].
pub type JoinReply = Result<Admission, Refusal>;

/// The node is a member. For a replacement, every affected group has confirmed a majority without the old node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Admission {
    /// Its number in Raft.
    pub number: NodeId,
    /// An encoded cluster map that includes it.
    pub map: Vec<u8>,
}

/// Why a membership request was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// A leader or a majority is missing at the moment. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// The node to replace does not count as dead, or not yet.
    #[error("{0}")]
    Alive(String),
    /// The operator has to act.
    #[error("{0}")]
    Invalid(String),
    /// The change may have been recorded. It is safe to repeat.
    #[error("{0}")]
    Unknown(String),
}
