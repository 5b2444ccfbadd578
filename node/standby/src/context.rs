//! The node's services, and the state that this crate's tasks share.

use crate::protocol::{MemberRequest, PlainPort, ShardReport, Summary, encode};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::watch;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::clock::StampClock;
use weir_cluster::map::pairing::{Pairing, PairingChange};
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_config::settings::Settings;
use weir_env::time::{Duration, Instant};
use weir_env::{BoxFuture, Env};
use weir_metrics::Counter;
use weir_raft::{NodeId, Peers};
use weir_shard::{ShardHandle, Shards};
use weir_stream::SlotRange;
use weir_stream::transfer::Slice;

/// The other cluster counts as unreachable once its last summary is this old.
const CONTACT_MAX: Duration = Duration::from_secs(4);
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// For calls that carry data. A dead peer's connection fails much earlier.
const WORK_TIMEOUT: Duration = Duration::from_secs(60);

/// What standby replication needs from the layers above it.
pub trait Host: Send + Sync {
    /// Proposes a change, and returns once this node's map has a later version than the one that it is based on.
    fn propose(&self, change: PairingChange) -> BoxFuture<'_, Result<(), String>>;

    /// Waits until this node's map has every change that was made before the call. Returns `false` if it cannot tell.
    fn catch_up(&self) -> BoxFuture<'_, bool>;
    /// Secures a connection with the node's TLS settings, if it has any.
    fn dialer(&self) -> Option<weir_tls::Dialer>;

    /// The plain port of this cluster that its sentinels would name.
    fn plain_port(&self) -> Option<PlainPort>;
}

/// The services of a node.
pub struct Services {
    /// The world.
    pub env: Env,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The cluster map and the leaders.
    pub topology: Topology,
    /// The node's replicas.
    pub shards: Shards,
    /// The cluster's clock.
    pub clock: Arc<StampClock>,
    /// The node's users.
    pub users: Arc<Directory>,
    /// The settings that can change.
    pub settings: Settings,
    /// True while only the disk's reserve is left.
    pub space_low: watch::Receiver<bool>,
    /// The preferred size of a log entry.
    pub batch_bytes_max: usize,
    /// See [`Host`].
    pub host: Box<dyn Host>,
}

/// The counters of one node.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The bytes of changes that it has sent as a leader of the primary.
    pub sent_bytes: Counter,
    /// The bytes of changes that it has received as a leader of the standby.
    pub received_bytes: Counter,
    /// The feeds that it has opened, each of which starts by comparing the two sides.
    pub resyncs: Counter,
}

pub(crate) struct Context {
    pub(crate) node: Services,
    pub(crate) metrics: Metrics,
    /// The position of the other cluster's address that new connections use.
    pub(crate) address: AtomicUsize,
    /// The latest summary of the other cluster.
    pub(crate) heard: Mutex<Option<Heard>>,
    /// Why the last exchange failed.
    pub(crate) link_error: Mutex<Option<String>>,
    /// The latest report of each shard.
    pub(crate) reports: Mutex<BTreeMap<ShardId, ShardReport>>,
    /// The feeds that this node runs.
    pub(crate) feeds: Mutex<BTreeMap<FeedKey, FeedState>>,
}

/// The standby's shard, and the slots.
pub(crate) type FeedKey = (ShardId, Vec<SlotRange>);

#[derive(Default)]
pub(crate) struct FeedState {
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Heard {
    pub(crate) summary: Arc<Summary>,
    pub(crate) at: Instant,
}

impl Heard {
    pub(crate) fn is_recent(&self) -> bool {
        self.at.elapsed() < CONTACT_MAX
    }
}

/// A slice that may be the last owner of deleted data, which takes long to free.
pub(crate) struct Pinned(pub(crate) Slice, pub(crate) ShardHandle);

impl Drop for Pinned {
    fn drop(&mut self) {
        self.1.free(std::mem::take(&mut self.0).discard());
    }
}

/// The memory of `keys` that counts towards `maxmemory`.
pub(crate) fn memory_bytes(keys: &Slice) -> u64 {
    let stats = keys.stats();
    stats.memory_bytes - stats.sealed_bytes
}

impl Context {
    pub(crate) fn new(node: Services) -> Context {
        Context {
            node,
            metrics: Metrics::default(),
            address: AtomicUsize::new(0),
            heard: Mutex::default(),
            link_error: Mutex::default(),
            reports: Mutex::default(),
            feeds: Mutex::default(),
        }
    }

    pub(crate) fn pairing(&self) -> Arc<Pairing> {
        self.node.topology.map().pairing.clone()
    }

    /// The median of the nodes' wall clocks. Unlike the shards' timestamps, it does not follow the other cluster's.
    pub(crate) fn now_ms(&self) -> u64 {
        self.node.clock.wall_ms().saturating_add_signed(self.node.clock.median_offset_ms())
    }

    /// The latest summary of the cluster that this one is paired with.
    pub(crate) fn heard(&self) -> Option<Heard> {
        let pairing = self.pairing();
        self.heard.lock().clone().filter(|heard| heard.summary.cluster_id == pairing.remote.cluster_id)
    }

    /// Replaces the pairing with the result of `edit`. That is called again after each change, also its own, until it
    /// changes nothing.
    pub(crate) async fn update(
        &self,
        edit: &(dyn Fn(&Pairing) -> Result<Pairing, String> + Sync),
    ) -> Result<(), String> {
        loop {
            let before = self.pairing();
            let pairing = edit(&before)?;
            if pairing == *before {
                return Ok(());
            }
            self.node.host.propose(PairingChange { pairing, catalog: None }).await?;
        }
    }

    /// Returns after `limit`, or once the pairing has a later version than `version`.
    pub(crate) async fn pause(&self, limit: Duration, version: u64) {
        let mut changed = self.node.topology.changed();
        let _ = weir_env::time::timeout(limit, changed.wait_for(|_| self.pairing().version != version)).await;
    }

    /// Calls another node of this cluster.
    pub(crate) async fn call_member(&self, node: NodeId, request: &MemberRequest) -> Result<Bytes, String> {
        let (peers, kind, payload) = (&self.node.peers, Rpc::Standby.number(), encode(request));
        let reply = match request {
            MemberRequest::Report(_) => peers.call(node, kind, payload, REPORT_TIMEOUT).await,
            MemberRequest::Open(..) | MemberRequest::Next(_) => {
                peers.call_work(node, kind, payload, WORK_TIMEOUT).await
            }
        };
        reply.map_err(|error| match error {
            weir_raft::Error::Remote { reason, .. } if reason.starts_with("ERR ") => reason,
            _ => "TRYAGAIN a shard's leader on the primary does not reply".to_owned(),
        })
    }
}
