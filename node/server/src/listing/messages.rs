//! The messages of `Rpc::Streams`. They are JSON, so that later releases can add fields to the rows.

use super::error::Error;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_admin::{GroupWork, Name, StreamQuery, StreamRow, StreamTotals};
use weir_cluster::ShardId;
use weir_stream::{Database, SlotRange};

#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    /// Checks that the peer is alive while it works. The reply is empty.
    Ping,
    /// The reply is a `Result<Part, RemoteError>`, whose error goes to the client.
    List(Box<Request>),
}

/// One node's share of a listing. The client's node has resolved the user's permissions.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) query: StreamQuery,
    /// The databases that the query selects and the user may see.
    pub(super) databases: Vec<Database>,
    /// The patterns of the keys that the user may read. `None` allows all keys.
    pub(super) readable: Option<Vec<Name>>,
    /// All nodes compute ages from this time, so that their rows compare.
    pub(super) now_ms: u64,
    pub(super) shards: Vec<(ShardId, Vec<SlotRange>)>,
    /// Whether to fill [`Part::work`].
    #[serde(default)]
    pub(super) with_work: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Part {
    /// The requested slots that this node's shards served.
    pub(super) slots: Vec<SlotRange>,
    /// The first OFFSET plus COUNT rows, in order.
    pub(super) rows: Vec<StreamRow>,
    /// The groups of `rows` that have a policy.
    #[serde(default)]
    pub(super) work: Vec<GroupWork>,
    pub(super) totals: StreamTotals,
    pub(super) cost_us: u64,
}

pub(super) fn encode(value: &impl Serialize) -> Result<Bytes, Error> {
    serde_json::to_vec(value).map(Bytes::from).map_err(Error::Encode)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(Error::Decode)
}
