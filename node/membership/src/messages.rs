//! The requests of `Rpc::Membership`. Requests and replies are JSON, so a later version can add fields.

use crate::usage::Usage;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_admin::Operation;
use weir_cluster::admission::{JoinRequest, Location, Refusal};
use weir_cluster::level::Level;
use weir_cluster::local::Contact;
use weir_cluster::map::membership::Floor;
use weir_raft::NodeId;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// To the meta leader. Returns a `Plan`.
    Operate {
        operation: Operation,
        dry_run: bool,
        /// Only for an operation that moves replicas or slots.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        usage: Option<Usage>,
    },
    /// To the meta leader. Returns an `Admission`.
    Join(JoinRequest),
    /// To the meta leader: a node has new addresses or a new zone.
    Relocate(NodeId, Location),
    /// To the meta leader: a group has committed the goal that `version` set.
    Settle { group: u32, version: u64, floor: Floor },
    /// To the meta leader. Returns the membership version, read linearizably.
    Version,
    /// Returns what the node knows about the cluster's health, assuming that `without` is gone.
    Survey { without: Option<NodeId> },
    /// Fails unless the node has stored `version` and runs a replica of `group`. Returns whether that replica applied
    /// `index` within `wait_ms`.
    Reach { group: u32, version: u64, index: u64, wait_ms: u64 },
    /// Stores the node's secret key, and returns the public one.
    Key,
    /// Stores a format level and the members' keys.
    Prepare { level: Level, contacts: Vec<Contact> },
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data always encodes").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(bytes).map_err(|error| {
        Refusal::Invalid(format!(
            "cannot decode a peer's message ({error}): run the same version of weir on all nodes"
        ))
    })
}
