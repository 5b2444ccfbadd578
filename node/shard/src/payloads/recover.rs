//! Fetches the blocks of an unreadable payload from the other replicas. They are verified against the local index.

use super::Payloads;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::rpc::Rpc;
use weir_stream::Machine;
use weir_stream::cold::{Access, BlockName, Extent};

/// The timeout for a request to another replica. The connection to a dead peer fails much earlier.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a request. The rest, and the reply, are postcard.
const VERSION: u8 = 1;

type Request = (ShardId, Vec<BlockName>);
type Blocks = Vec<Option<Bytes>>;

/// Payloads that were rebuilt, as far as other replicas had their blocks.
pub(crate) struct Recovered(Vec<(Arc<Extent>, Bytes)>);

impl Recovered {
    /// Returns the rebuilt payload, or else reads the local one. This blocks the calling thread.
    pub(crate) fn read(&self, extent: &Arc<Extent>) -> Option<Bytes> {
        let rebuilt = self.0.iter().find(|(known, _)| Arc::ptr_eq(known, extent));
        rebuilt.map(|(_, bytes)| bytes.clone()).or_else(|| extent.read(Access::Scan))
    }
}

impl Payloads {
    /// Rebuilds those of `extents` that cannot be read here. `None` if no replica has any block of one of them.
    pub(crate) async fn recover_unreadable(&self, mut extents: Vec<Arc<Extent>>) -> Option<Recovered> {
        let unreadable = move || {
            extents.dedup_by(|a, b| Arc::ptr_eq(a, b));
            extents.retain(|extent| extent.read(Access::Scan).is_none());
            extents
        };
        let mut recovered = Vec::new();
        for extent in self.blocking(unreadable).await? {
            let blocks = self.fetch(extent.block_names()).await?;
            recovered.push((extent.clone(), extent.assemble(&blocks)));
        }
        Some(Recovered(recovered))
    }

    async fn fetch(&self, names: Vec<BlockName>) -> Option<Blocks> {
        let mut found: Blocks = vec![None; names.len()];
        let mut request = vec![VERSION];
        postcard::to_extend::<Request, _>(&(self.shard, names), &mut request).ok()?;
        let request = Bytes::from(request);
        let voters = self.status.get()?.borrow().voters.clone();
        let others = voters.into_iter().filter(|voter| *voter != self.peers.me());
        let call = |voter| self.peers.call_work(voter, Rpc::Blocks.number(), request.clone(), CALL_TIMEOUT);
        let mut calls: FuturesUnordered<_> = others.map(call).collect();
        while found.contains(&None)
            && let Some(reply) = calls.next().await
        {
            let blocks: Option<Blocks> = reply.ok().and_then(|reply| postcard::from_bytes(&reply).ok());
            for (known, block) in found.iter_mut().zip(blocks.unwrap_or_default()) {
                *known = known.take().or(block);
            }
        }
        let count = found.iter().flatten().count();
        self.counters.recovered_blocks.add(count as u64);
        (count > 0).then_some(found)
    }
}

/// Why a request for blocks from another replica failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("malformed request for blocks")]
    MalformedRequest,
    #[error("this node has no replica of the shard")]
    NoReplica,
    #[error("this node is stopping")]
    Stopping,
}

/// Serves [`Rpc::Blocks`]. `replica` returns a clone of a shard's state and its payloads.
pub(crate) async fn serve(
    request: &[u8],
    replica: impl FnOnce(ShardId) -> Option<(Machine, Arc<Payloads>)>,
) -> Result<Bytes, ServeError> {
    let request =
        request.strip_prefix(&[VERSION]).and_then(|rest| postcard::from_bytes::<Request>(rest).ok());
    let (shard, names) = request.ok_or(ServeError::MalformedRequest)?;
    let (machine, payloads) = replica(shard).ok_or(ServeError::NoReplica)?;
    let find = move || postcard::to_vec::<Blocks>(&machine.find_blocks(&names)).ok();
    payloads.blocking(find).await.flatten().map(Bytes::from).ok_or(ServeError::Stopping)
}
