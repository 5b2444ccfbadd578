//! The calls between the archivers of a cluster.

use crate::context::Context;
use crate::error::CallError;
use crate::progress::{Progress, Subject};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_backup::archive::{SegmentId, Timeline};
use weir_cluster::ShardId;
use weir_cluster::rpc::Rpc;
use weir_env::time::Duration;
use weir_raft::NodeId;

/// The first byte of a [`Request`].
const VERSION: u8 = 1;

/// An [`Rpc::Archive`] call. A leading `u64` is the start time of the archive. The calls after `Probe` need level 7.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The reports of a leader.
    Publish(u64, Vec<(Subject, Progress)>),
    /// Reads and writes the objects of a probe.
    Probe { url: String, token: u64 },
    /// Returns the current ends of the fully archived shards that the node leads.
    IdleEnds(u64),
    /// The heartbeat in the archive has these ends.
    HeartbeatStored(u64, Vec<(Timeline, SegmentId)>),
    /// Returns an [`Excerpt`](crate::log::Excerpt), or `None` if the node does not have that part of the log.
    ReadLog { shard: ShardId, after: u64, last: u64 },
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        postcard::to_extend(self, &mut bytes).expect("plain data always encodes");
        bytes.into()
    }

    pub(crate) fn decode(payload: &[u8]) -> Result<Request, CallError> {
        let Some((&VERSION, request)) = payload.split_first() else {
            return Err(CallError::UnknownVersion);
        };
        postcard::from_bytes(request).map_err(|error| CallError::MalformedRequest(error.into()))
    }

    /// Calls another node.
    pub(crate) async fn send(
        &self,
        context: &Context,
        node: NodeId,
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        let reply = context.peers.call_work(node, Rpc::Archive.number(), self.encode(), limit).await;
        reply.map_err(CallError::Peer)
    }
}

pub(crate) fn encode_reply(reply: &impl Serialize) -> Bytes {
    weir_backup::object::encode(reply).into()
}

pub(crate) fn decode_reply<T: DeserializeOwned>(reply: Bytes) -> Result<T, CallError> {
    postcard::from_bytes(&reply).map_err(|error| CallError::MalformedReply(error.into()))
}
