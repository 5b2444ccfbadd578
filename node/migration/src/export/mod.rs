//! `WEIR EXPORT`: one consistent cut of all shards, read in chunks.
//!
//! Any node coordinates. It pauses the writes of every shard at its leader, which clones its state, and then resumes
//! them. If no leader changed and no pause expired in between, all clones were current at one instant. Each clone stays
//! on the node that made it until the export ends or goes idle.

mod claims;
mod cut;
mod error;
mod holder;

use crate::digest::{Digest, Hasher};
use bytes::Bytes;
use error::Error;
use futures_util::future::join_all;
use holder::Holder;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::acl::user::User;
use weir_cluster::functions::Libraries;
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::Role;
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_env::time::Duration;
use weir_env::{BoxFuture, Env, in_place};
use weir_raft::{NodeId, Peers};
use weir_shard::Shards;
use weir_stream::transfer::SlotSet;
use weir_stream::{Database, Machine, SlotRange};

/// The weight of a chunk of fragments.
pub const CHUNK_WEIGHT: usize = 1 << 20;
/// The longest that a cut delays a shard's writes.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// For calls that encode or hash a key of any size. A dead peer's connection fails much earlier.
const WORK_TIMEOUT: Duration = Duration::from_secs(600);
/// The first byte of every message.
const VERSION: u8 = 1;

/// The cluster at one instant, apart from its keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cut {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The shards. Each slot belongs to exactly one of them.
    pub shards: Vec<ShardCut>,
    /// The users, as ACL LIST shows them.
    pub users: BTreeMap<Vec<u8>, User>,
    /// The function libraries.
    pub libraries: Libraries,
}

/// One shard of a [`Cut`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShardCut {
    /// Its number.
    pub shard: u32,
    /// The slots that it served.
    pub slots: Vec<SlotRange>,
    /// Its clock, in Unix milliseconds. Its chunks may hold keys with an earlier deadline.
    pub time_ms: u64,
    /// The number of keys.
    pub keys: u64,
    /// The size of its keys and values, in memory and on disk.
    pub bytes: u64,
}

/// The reply to `WEIR EXPORT OPEN`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Opened {
    /// Names the export in later calls.
    pub id: u64,
    /// What was exported.
    pub cut: Cut,
    /// For each shard, the number and name of the node that has its clone.
    pub holders: BTreeMap<u32, (NodeId, String)>,
}

/// The messages of [`Rpc::Export`]. Errors are error replies for the client.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Returns a [`ShardCut`].
    Pause {
        id: u64,
        shard: ShardId,
    },
    /// Fails unless the clone is still current.
    Resume {
        id: u64,
        shard: ShardId,
    },
    /// Returns an encoded chunk, or `None` after the last.
    Read {
        id: u64,
        shard: ShardId,
        chunk: u64,
    },
    Touch {
        id: u64,
    },
    End {
        id: u64,
    },
    /// Returns an `Option<Digest>` for each key.
    Digest {
        shard: ShardId,
        horizon_ms: u64,
        keys: Vec<Bytes>,
    },
    /// The same for keys of `database`. Needs format level 4.
    DigestIn {
        shard: ShardId,
        database: Database,
        horizon_ms: u64,
        keys: Vec<Bytes>,
    },
    /// As `Pause`, for the keys with later versions than these. Needs format level 7.
    PauseAfter {
        id: u64,
        shard: ShardId,
        versions: Vec<(SlotRange, u64)>,
    },
}

/// Coordinates exports, and keeps the clones of the shards that this node led at their cuts.
///
/// All errors are complete error replies. Those that start with `TRYAGAIN` are transient.
#[derive(Clone)]
pub struct Exports {
    env: Env,
    peers: Peers,
    topology: Topology,
    shards: Shards,
    acl: Arc<Directory>,
    holder: Arc<Holder>,
}

impl Exports {
    /// Creates the service. It has no background task: each export starts its own.
    pub fn new(env: Env, peers: Peers, topology: Topology, shards: Shards, acl: Arc<Directory>) -> Self {
        Exports { holder: Holder::new(env.clone()), env, peers, topology, shards, acl }
    }

    /// Opens an export, by taking a consistent cut of all shards.
    ///
    /// # Errors
    /// A shard has no leader or changed it, slots are changing their owner, or too many exports are open or opening.
    pub async fn open(&self) -> Result<Opened, String> {
        Ok(self.open_after(None).await?)
    }

    /// Opens an export of the keys that this cluster changed after the other cluster had received them. This is for a
    /// primary that was replaced by force.
    ///
    /// # Errors
    /// As [`Exports::open`], or the cluster was not replaced.
    pub async fn open_unreplicated(&self) -> Result<Opened, String> {
        let position = &self.topology.map().pairing.position;
        let takeover = position
            .takeover
            .as_ref()
            .filter(|_| position.role == Role::Replaced)
            .ok_or(Error::NotReplaced)?;
        Ok(self.open_after(Some(takeover.versions.clone())).await?)
    }

    /// Returns a chunk of a shard from the node that has its clone, or `None` after the last. Chunks are read in order,
    /// from 0, and the latest can be read again.
    ///
    /// # Errors
    /// The export has ended, the chunk is out of order, or the node cannot be reached.
    pub async fn read(
        &self,
        id: u64,
        shard: ShardId,
        node: NodeId,
        chunk: u64,
    ) -> Result<Option<Bytes>, String> {
        Ok(self.call(node, Request::Read { id, shard, chunk }).await?)
    }

    /// Restarts an export's idle timer.
    pub async fn touch(&self, id: u64) {
        self.broadcast(|_| true, || Request::Touch { id }).await;
    }

    /// Frees an export's clones.
    pub async fn end(&self, id: u64) {
        self.broadcast(|_| true, || Request::End { id }).await;
    }

    /// Returns the digest of each key that exists, from the shard's leader. See [`Hasher::new`] for `horizon_ms`.
    ///
    /// # Errors
    /// The shard has no leader, or does not serve one of the keys.
    pub async fn digests(
        &self,
        shard: ShardId,
        horizon_ms: u64,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Digest>>, String> {
        Ok(self.call(self.leader(shard)?, Request::Digest { shard, horizon_ms, keys }).await?)
    }

    /// As [`Exports::digests`], for keys of `database`.
    ///
    /// # Errors
    /// Also if the cluster's format level has no databases.
    pub async fn digests_in(
        &self,
        shard: ShardId,
        database: Database,
        horizon_ms: u64,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Digest>>, String> {
        self.topology.map().level().require(Feature::Databases).map_err(Error::DatabasesUnsupported)?;
        Ok(self.call(self.leader(shard)?, Request::DigestIn { shard, database, horizon_ms, keys }).await?)
    }

    /// Handles [`Rpc::Export`] from a verified member.
    ///
    /// # Errors
    /// The request is malformed or failed.
    pub fn serve<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { Ok(self.serve_request(payload).await?) })
    }

    fn serve_request<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            self.topology.map().level().require(Feature::DataMovement).map_err(Error::ExportsUnsupported)?;
            let replica = |shard| self.shards.get(shard).ok_or(Error::NoLeader(shard));
            let digest = async |shard, database, horizon_ms, keys: Vec<Bytes>| {
                let machine = replica(shard)?.clone_as_leader().await.ok_or(Error::NoLeader(shard))?;
                in_place(move || digests(&machine, database, horizon_ms, &keys))
                    .map(|digests| encode(&digests))
            };
            Ok(match decode_message(payload)? {
                Request::Pause { id, shard } => encode(&self.holder.pause(id, replica(shard)?, None).await?),
                Request::PauseAfter { id, shard, versions } => {
                    encode(&self.holder.pause(id, replica(shard)?, Some(versions)).await?)
                }
                Request::Resume { id, shard } => encode(&self.holder.resume(id, shard).await?),
                Request::Read { id, shard, chunk } => encode(&self.holder.read(id, shard, chunk).await?),
                Request::Touch { id } => encode(&self.holder.touch(id)),
                Request::End { id } => encode(&self.holder.end(id)),
                Request::Digest { shard, horizon_ms, keys } => {
                    digest(shard, Database::ZERO, horizon_ms, keys).await?
                }
                Request::DigestIn { shard, database, horizon_ms, keys } => {
                    digest(shard, database, horizon_ms, keys).await?
                }
            })
        })
    }

    fn leader(&self, shard: ShardId) -> Result<NodeId, Error> {
        self.topology.view().live_leader(shard).map(|node| node.number).ok_or(Error::NoLeader(shard))
    }

    async fn broadcast(&self, to: impl Fn(NodeId) -> bool, request: impl Fn() -> Request) {
        let view = self.topology.view();
        let nodes = view.map.nodes.iter().filter(|node| to(node.number) && view.reachable(node.number));
        join_all(nodes.map(|node| self.call::<()>(node.number, request()))).await;
    }

    async fn call<T: DeserializeOwned>(&self, node: NodeId, request: Request) -> Result<T, Error> {
        let (kind, payload) = (Rpc::Export.number(), encode(&request));
        if node == self.topology.view().me {
            return decode_message(&self.serve_request(&payload).await?);
        }
        let reply = match request {
            Request::Read { .. } | Request::Digest { .. } | Request::DigestIn { .. } => {
                self.peers.call_work(node, kind, payload, WORK_TIMEOUT).await
            }
            _ => self.peers.call(node, kind, payload, CALL_TIMEOUT).await,
        };
        match reply {
            Ok(reply) => decode_message(&reply),
            Err(error) => {
                let map = self.topology.map();
                let name = map.node(node).map_or("a removed node", |node| &node.name);
                Err(Error::from_peer(name, error))
            }
        }
    }
}

/// Whether every slot is in exactly one of the sets.
pub fn partition_all_slots(sets: impl IntoIterator<Item = SlotSet>) -> bool {
    let mut seen = SlotSet::new(Vec::new());
    for set in sets {
        if seen.overlaps(&set) {
            return false;
        }
        seen = seen.with(&set);
    }
    seen.covers(&SlotSet::all())
}

/// Encodes a message or a binary reply: a version byte, then postcard.
pub fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    postcard::to_extend(value, &mut bytes).expect("plain data always encodes");
    bytes.into()
}

/// Reads the result of [`encode`].
///
/// # Errors
/// The bytes are malformed or from another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    Ok(decode_message(bytes)?)
}

fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let value = bytes.strip_prefix(&[VERSION]).and_then(|rest| postcard::from_bytes(rest).ok());
    value.ok_or(Error::MalformedMessage)
}

fn digests(
    machine: &Machine,
    database: Database,
    horizon_ms: u64,
    keys: &[Bytes],
) -> Result<Vec<Option<Digest>>, Error> {
    let machine = machine.in_database(database);
    let digest = |key: &Bytes| {
        if !machine.owns(database.slot_of(key)) {
            return Err(Error::SlotsMoved);
        }
        let Some(slice) = machine.slice_of_key(key) else { return Ok(None) };
        let mut hasher = Hasher::new(horizon_ms);
        for chunk in slice.chunks(CHUNK_WEIGHT) {
            let chunk = chunk.map_err(Error::UnreadableKey)?;
            let mut changes = chunk.iter().flat_map(|fragment| &fragment.changes);
            changes.try_for_each(|change| hasher.add_change(change)).map_err(Error::InvalidChange)?;
        }
        Ok(Some(hasher.finish()))
    };
    keys.iter().map(digest).collect()
}
