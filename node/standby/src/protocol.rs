//! The messages between the clusters, which travel in `WEIR STANDBY CALL`, and between the nodes of one cluster.
//!
//! A message is a version byte, then postcard. A standby may run a newer release than its primary, so the order of
//! fields and variants is permanent. An error is a complete error reply, and transient if it starts with `TRYAGAIN`.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_cluster::ShardId;
use weir_cluster::map::pairing::{Catalog, Position, Remote};
use weir_raft::NodeId;
use weir_stream::SlotRange;
use weir_stream::transfer::{Arrival, InventoryPage, Section};

const VERSION: u8 = 1;

/// A call from the other cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct Call {
    /// The ID of the cluster that it is meant for. Empty in the first call of `weir standby start`.
    pub(crate) to: String,
    pub(crate) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the receiver's [`Summary`], after it has acted on the sender's.
    Hello(Summary),
    /// Makes the receiver the sender's primary, or only checks that it could. Returns a [`Summary`].
    Attach { from: Summary, remote: Remote, admin: Vec<u8>, check_only: bool },
    /// Makes a standby log the abort of this attempt, unless it has taken over. Returns a [`Summary`].
    Abort(Position),
    /// Returns a [`CatalogReply`].
    Catalog { pair: u64 },
    /// Returns [`Opened`].
    Open(Open),
    /// Returns an `Option<Part>`, which is `None` while the part is not ready.
    Next(Next),
}

/// A call from another node of the same cluster.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberRequest {
    /// Returns a [`ShardReport`] for each of these shards that the node holds.
    Report(Vec<ShardId>),
    Open(ShardId, Open),
    Next(Next),
}

/// What a node tells the other cluster about its own.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) cluster_id: String,
    pub(crate) map_epoch: u64,
    /// Whether the node reaches a majority, and so is likely to have the latest map.
    pub(crate) is_current: bool,
    pub(crate) position: Position,
    /// Whether all shards have logged the role.
    pub(crate) settled: bool,
    /// The nodes' plaintext addresses, and those for TLS.
    pub(crate) addresses: [Vec<String>; 2],
    /// The slots of each shard.
    pub(crate) shards: Vec<Vec<SlotRange>>,
    /// The versions of the users and of the functions.
    pub(crate) catalog_versions: (u64, u64),
    pub(crate) plain_port: Option<PlainPort>,
    pub(crate) plain_database: u8,
    pub(crate) now_ms: u64,
    /// As in [`weir_admin::StandbyStatus`], on a standby.
    pub(crate) arrived_ms: Option<u64>,
    pub(crate) slots_copied: u32,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
}

/// The plain port that a cluster's sentinels name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainPort {
    /// The ID of its node.
    pub id: String,
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CatalogReply {
    /// From the same cluster map as the catalog.
    pub(crate) position: Position,
    pub(crate) versions: (u64, u64),
    pub(crate) catalog: Catalog,
}

/// Starts a feed for slots of one of the primary's shards.
#[derive(Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) pair: u64,
    pub(crate) term: u64,
    pub(crate) ranges: Vec<SlotRange>,
    pub(crate) fingerprints: Vec<(Section, u64)>,
    /// Whether keys with equal versions have equal contents, as far as the standby knows.
    pub(crate) trusts_versions: bool,
    pub(crate) chunk_weight: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) feed: FeedId,
    /// The sections that the inventory can leave out.
    pub(crate) equal: Vec<Section>,
    /// The [memory](crate::context::memory_bytes) of the slots after the first round.
    pub(crate) memory_bytes: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FeedId {
    /// The node that has the clones.
    pub(crate) node: NodeId,
    pub(crate) number: u64,
}

/// Asks for a part. `sequence` counts from 0, and the latest part can be requested again.
#[derive(Serialize, Deserialize)]
pub(crate) struct Next {
    pub(crate) feed: FeedId,
    pub(crate) sequence: u64,
    /// In the first call, and after [`Then::NextPage`].
    pub(crate) page: Option<InventoryPage>,
}

/// The next changes of a round.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    /// Encoded fragments.
    pub(crate) chunks: Vec<Bytes>,
    /// The state that the round leads to. The standby fills in `as_of_ms`.
    pub(crate) source: Arrival,
    pub(crate) then: Then,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Then {
    More,
    /// More, for the next page of the inventory.
    NextPage,
    /// The round is complete, and the next call starts another.
    NextRound,
}

/// A replica's state of standby replication.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ShardReport {
    pub(crate) shard: ShardId,
    pub(crate) role_epoch: u64,
    pub(crate) keys: u64,
    pub(crate) version: u64,
    pub(crate) arrivals: Vec<(SlotRange, Arrival)>,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![VERSION]).expect("plain data always encodes").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value = bytes.strip_prefix(&[VERSION]).and_then(|rest| postcard::from_bytes(rest).ok());
    value.ok_or_else(|| "ERR unreadable standby message: upgrade the standby before the primary".to_owned())
}

/// An error reply without its code, for a status or a log.
pub(crate) fn cause(error: &str) -> &str {
    error.trim_start_matches("ERR ").trim_start_matches("TRYAGAIN ")
}
