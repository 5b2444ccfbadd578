//! What a node stores in `node.json` besides its identity. Never sent to a peer.

use crate::key::Key;
use crate::map::ClusterMap;
use crate::map::membership::Floor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use weir_raft::NodeId;

/// Node-local state. Empty in a directory of release 0.1.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// The node's secret key.
    pub secret_key: Option<Key>,
    /// Why this identity must never vote again.
    pub fenced: Option<Fence>,
    /// The members as last seen, so that a start does not depend on the cached map.
    pub contacts: Vec<Contact>,
    /// The membership version that `replicas` reflects. Older maps must not create or delete replicas. Until it is set,
    /// each replica uses the WAL group of its Raft group's number.
    pub version: Option<u64>,
    /// The replicas in this directory, by shard number.
    pub replicas: BTreeMap<u32, Replica>,
    /// How many WAL groups were created for replicas that arrived later.
    pub logs_created: u32,
}

/// Why a node has stopped for good.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fence {
    /// The cluster removed or replaced it.
    Removed,
    /// A peer has seen a later state of this directory. Holds the evidence.
    RolledBack(String),
}

impl Fence {
    /// The cause and the remedy, for the node with this name.
    pub fn message(&self, name: &str) -> String {
        match self {
            Fence::Removed => format!(
                "{name} was removed from the cluster or replaced, so this data directory cannot be used again. To \
                 add the machine back, start it with an empty --dir and --join HOST:PORT, under a --name that is \
                 not in use"
            ),
            Fence::RolledBack(evidence) => format!(
                "{name} is fenced because its data directory went back in time ({evidence}), so its vote could \
                 lose acknowledged writes. Start it with --replace to rebuild it from the other nodes"
            ),
        }
    }
}

/// How to reach and recognize a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// Its number in Raft.
    pub number: NodeId,
    /// Its name.
    pub name: String,
    /// Its node ID.
    pub id: String,
    /// `host:port` of its peer listener.
    pub address: String,
    /// Its public key.
    pub key: Option<Key>,
}

impl Contact {
    /// All members of `map`.
    pub fn all(map: &ClusterMap) -> Vec<Contact> {
        let contacts = map.nodes.iter().map(|node| Contact {
            number: node.number,
            name: node.name.clone(),
            id: node.id.clone(),
            address: node.peer_addr(),
            key: node.details.key,
        });
        contacts.collect()
    }
}

/// Where a replica is stored. Its snapshots are in `groups/<Raft group>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its group in the WAL. A shard that returns to this node gets a new one.
    pub log: u32,
    /// The Raft group's floor when the replica was created. The replica rejects leaders and candidates from
    /// before that log position.
    pub floor: Option<Floor>,
}
