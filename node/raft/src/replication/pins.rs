//! Keeps the log that followers still need.
//!
//! A follower pins the entries after its last acknowledgement, or after the snapshot that it is receiving, for as
//! long as it makes progress. When the compactor has to purge past a pin, the follower's stream or transfer is
//! ended, and it starts over with the newest snapshot. [`Pinning`] wraps the network to do both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::watch;
use weir_env::planted::{Bug, planted};
use weir_env::time::Instant;

use crate::NodeId;
use crate::protocol::types::{TypeConfig, Vote};
use crate::replication::network::{Link, Network};
use crate::snapshot::file::SnapshotData;

/// A pin expires after this long without progress.
const LEASE: Duration = Duration::from_secs(30);

type RpcError = RPCError<TypeConfig>;

struct Lease {
    index: u64,
    until: Instant,
    /// After a snapshot the pin survives broken connections until then: losing it would waste the transfer.
    protected_until: Instant,
}

/// The pins of one group.
#[derive(Default)]
pub(crate) struct LogPins {
    leases: Mutex<BTreeMap<NodeId, Lease>>,
    evicted: watch::Sender<u64>,
    purged: watch::Sender<u64>,
}

impl LogPins {
    /// The lowest live pin that is at least `floor`.
    pub(crate) fn lowest(&self, floor: u64) -> Option<u64> {
        let now = Instant::now();
        let leases = self.leases.lock();
        let live = leases.values().filter(|lease| lease.until > now && lease.index >= floor);
        live.map(|lease| lease.index).min().filter(|_| !planted(Bug::NoLogPin))
    }

    /// Ends the streams of followers that have not acknowledged `index`.
    pub(crate) fn evict(&self, index: u64) {
        if !planted(Bug::NoLogPin) {
            self.evicted.send_replace(index);
        }
    }

    /// Ends transfers of snapshots older than `index`: the log no longer continues them.
    pub(crate) fn purged(&self, index: u64) {
        if !planted(Bug::NoLogPin) {
            self.purged.send_replace(index);
        }
    }
}

/// One follower's pin.
#[derive(Clone)]
pub(crate) struct LogPin {
    pins: Arc<LogPins>,
    follower: NodeId,
}

impl LogPin {
    /// The transfer of the snapshot at `index` made progress.
    pub(crate) fn transferring(&self, index: u64) {
        let until = Instant::now() + LEASE;
        self.pins.leases.lock().insert(self.follower, Lease { index, until, protected_until: until });
    }

    fn acknowledged(&self, index: u64) {
        let now = Instant::now();
        let mut leases = self.pins.leases.lock();
        let lease = leases.entry(self.follower).or_insert(Lease { index, until: now, protected_until: now });
        // While it receives a snapshot, a follower still acknowledges its old position.
        lease.index = if now < lease.protected_until { lease.index.max(index) } else { index };
        lease.until = now + LEASE;
    }

    fn disconnected(&self) {
        if let Some(lease) = self.pins.leases.lock().get_mut(&self.follower) {
            lease.until = lease.protected_until;
        }
    }

    async fn evicted(&self) -> RpcError {
        let mut evicted = self.pins.evicted.subscribe();
        while evicted.changed().await.is_ok() {
            let index = *evicted.borrow();
            if self.pins.leases.lock().get(&self.follower).is_none_or(|lease| lease.index < index) {
                break;
            }
        }
        NetworkError::from_string("the follower is behind the retained log").into()
    }
}

/// A network whose links maintain their followers' pins.
pub(crate) struct Pinning {
    pub(crate) network: Network,
    pub(crate) pins: Arc<LogPins>,
}

impl RaftNetworkFactory<TypeConfig> for Pinning {
    type Network = PinningLink;

    async fn new_client(&mut self, follower: NodeId, node: &BasicNode) -> PinningLink {
        let pin = Some(LogPin { pins: self.pins.clone(), follower });
        PinningLink { link: self.network.new_client(follower, node).await, pin }
    }

    async fn new_heartbeat_client(&mut self, follower: NodeId, node: &BasicNode) -> PinningLink {
        PinningLink { link: self.network.new_heartbeat_client(follower, node).await, pin: None }
    }
}

pub(crate) struct PinningLink {
    link: Link,
    /// `None` for heartbeats, which show no progress.
    pin: Option<LogPin>,
}

impl NetStreamAppend<TypeConfig> for PinningLink {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let opening = self.link.stream_append(input, option);
        let Some(pin) = &self.pin else { return opening };
        Box::pin(async move {
            let mut evicted = Box::pin(pin.evicted().fuse());
            let opened = tokio::select! {
                biased;
                error = &mut evicted => Err(error),
                opened = opening => opened,
            };
            let mut replies = opened.inspect_err(|_| pin.disconnected())?;
            let replies = stream::poll_fn(move |cx| {
                let eviction = evicted.poll_unpin(cx).map(|error| Some(Err(error)));
                if eviction.is_ready() { eviction } else { replies.poll_next_unpin(cx) }
            });
            let replies = replies.inspect(move |reply| match reply {
                Ok(Ok(Some(matched))) => pin.acknowledged(matched.index),
                Ok(_) => {}
                Err(_) => pin.disconnected(),
            });
            Ok(Box::pin(replies) as BoxStream<'s, _>)
        })
    }
}

impl NetSnapshot<TypeConfig> for PinningLink {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        mut snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        if let SnapshotData::Stored(file) = &mut snapshot.snapshot {
            file.pin = self.pin.clone();
        }
        let outdated = async {
            let mut purged = self.pin.as_ref()?.pins.purged.subscribe();
            purged.wait_for(|purged| *purged > index).await.ok().map(drop)
        };
        tokio::select! {
            biased;
            sent = self.link.full_snapshot(vote, snapshot, cancel, option) => sent,
            Some(()) = outdated => {
                Err(NetworkError::from_string("the log after this snapshot is no longer retained").into())
            }
        }
    }
}

impl NetVote<TypeConfig> for PinningLink {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link.vote(request, option).await
    }
}

impl NetTransferLeader<TypeConfig> for PinningLink {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        self.link.transfer_leader(request, option).await
    }
}

impl NetBackoff<TypeConfig> for PinningLink {
    fn backoff(&self) -> Option<Backoff> {
        self.link.backoff()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_acknowledgement_does_not_move_the_pin_of_a_transfer() {
        let pin = LogPin { pins: Arc::default(), follower: 2 };
        pin.transferring(239);
        pin.acknowledged(82);
        assert_eq!(pin.pins.lowest(200), Some(239));
    }
}
