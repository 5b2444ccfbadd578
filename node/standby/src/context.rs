//! The node's services, and the state that this crate's tasks share.

use crate::error::Error;
use crate::protocol::{MemberRequest, PlainPort, ShardReport, Summary, encode};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use tokio::sync::watch;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::clock::StampClock;
use weir_cluster::map::pairing::{Pairing, PairingChange, Remote};
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_config::settings::Settings;
use weir_env::time::{Duration, Instant};
use weir_env::{BoxFuture, Env, TaskHandle};
use weir_metrics::Counter;
use weir_raft::{NodeId, Peers};
use weir_shard::{ShardHandle, Shards};
use weir_stream::transfer::{Slice, SlotSet};
use weir_stream::{Slot, SlotRange};

/// The other cluster counts as unreachable once its last summary is this old.
const CONTACT_MAX: Duration = Duration::from_secs(4);
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of calls that carry data. It can be long, because the connection to a dead peer fails much
/// earlier.
const WORK_TIMEOUT: Duration = Duration::from_secs(60);

/// What standby replication needs from the layers above it.
pub trait Host: Send + Sync {
    /// Proposes a change, and returns once this node's map has a later version than the one that it is based on.
    fn propose(&self, change: PairingChange) -> BoxFuture<'_, Result<(), String>>;

    /// Waits until this node's map has every change that was made before the call. Returns `false` if that cannot be
    /// confirmed.
    fn catch_up(&self) -> BoxFuture<'_, bool>;
    /// Secures a connection with the node's TLS settings, if it has any.
    fn dialer(&self) -> Option<weir_tls::Dialer>;

    /// The plain port of this cluster that its sentinels would name.
    fn plain_port(&self) -> Option<PlainPort>;
}

/// The services of a node.
pub struct Services {
    /// The clock, network, disk, randomness and tasks.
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
    /// True while the disk is full except for its reserve.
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
    /// The number of feeds that it has opened. Each feed starts by comparing the data of the two clusters.
    pub resyncs: Counter,
    /// The slots and databases in which it has found the standby to differ from the primary.
    pub differences: Counter,
}

pub(crate) struct Context {
    pub(crate) node: Services,
    /// How often a standby compares its contents with the primary's. Zero disables that.
    pub(crate) verify_interval: Duration,
    pub(crate) metrics: Metrics,
    /// The index, in the list of the other cluster's addresses, of the address that new connections use.
    pub(crate) address: AtomicUsize,
    /// The latest summary of the other cluster.
    pub(crate) heard: Mutex<Option<Heard>>,
    /// Why the last exchange failed.
    pub(crate) link_error: Mutex<Option<Error>>,
    /// Why the last new connection failed, and the settings that it used.
    pub(crate) login_error: Mutex<Option<(Remote, Error)>>,
    /// The bytes of old data that stay in memory only because this node's outgoing feeds hold clones of it.
    pub(crate) retained_bytes: AtomicU64,
    /// For each feed that was restarted because its clones exceeded the memory limit, the time of the first
    /// restart since it last kept up. The key is the feed's first slot.
    pub(crate) starved_since: Mutex<BTreeMap<Slot, Instant>>,
    /// The latest report of each shard.
    pub(crate) reports: Mutex<BTreeMap<ShardId, ShardReport>>,
    /// The feeds that this node runs.
    pub(crate) feeds: Mutex<BTreeMap<FeedKey, FeedState>>,
}

/// Identifies a feed by the standby's shard and the slots that the feed carries.
pub(crate) type FeedKey = (ShardId, Vec<SlotRange>);

#[derive(Default)]
pub(crate) struct FeedState {
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<Error>,
    /// The running verification, or the last one.
    pub(crate) verification: Verification,
    /// How many differences all verifications have found.
    pub(crate) differences: u64,
}

/// A comparison of the contents of one feed's slots.
#[derive(Clone, Default)]
pub(crate) struct Verification {
    /// The wall time at which the verification was requested. It compares only states that are at least this
    /// recent.
    pub(crate) since_ms: u64,
    pub(crate) is_running: bool,
    /// Whether an operator waits for it.
    pub(crate) is_urgent: bool,
    pub(crate) verified: SlotSet,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) differences: Vec<String>,
}

impl Verification {
    pub(crate) fn starting_at(since_ms: u64) -> Verification {
        Verification { since_ms, is_running: true, ..Verification::default() }
    }
}

/// Aborts its task when dropped.
pub(crate) struct Task(TaskHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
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

/// A clone of a shard's keys that is freed in the background when dropped. It may hold the last reference to
/// deleted data, which can take long to free.
pub(crate) struct Pinned(pub(crate) Slice, pub(crate) ShardHandle);

impl Drop for Pinned {
    fn drop(&mut self) {
        self.1.free(std::mem::take(&mut self.0).discard());
    }
}

impl Context {
    pub(crate) fn new(node: Services, verify_interval: Duration) -> Context {
        Context {
            node,
            verify_interval,
            metrics: Metrics::default(),
            address: AtomicUsize::new(0),
            heard: Mutex::default(),
            link_error: Mutex::default(),
            login_error: Mutex::default(),
            retained_bytes: AtomicU64::new(0),
            starved_since: Mutex::default(),
            reports: Mutex::default(),
            feeds: Mutex::default(),
        }
    }

    pub(crate) fn pairing(&self) -> Arc<Pairing> {
        self.node.topology.map().pairing.clone()
    }

    /// Returns the median of the nodes' wall clocks. Unlike the shards' timestamps, it does not follow the
    /// other cluster's time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.node.clock.wall_ms().saturating_add_signed(self.node.clock.median_offset_ms())
    }

    /// The latest summary of the cluster that this one is paired with.
    pub(crate) fn heard(&self) -> Option<Heard> {
        let pairing = self.pairing();
        self.heard.lock().clone().filter(|heard| heard.summary.cluster_id == pairing.remote.cluster_id)
    }

    /// Why this node cannot log in to the other cluster with the current settings.
    pub(crate) fn login_error(&self) -> Option<Error> {
        let (remote, error) = self.login_error.lock().clone()?;
        remote.is_link_of(&self.pairing().remote).then_some(error)
    }

    /// Changes the state of a feed. Returns `None` if the feed has been dropped.
    pub(crate) fn update_feed<R>(
        &self,
        key: &FeedKey,
        update: impl FnOnce(&mut FeedState) -> R,
    ) -> Option<R> {
        self.feeds.lock().get_mut(key).map(update)
    }

    pub(crate) fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Task {
        Task(self.node.env.spawn.spawn(name, Box::pin(work)))
    }

    /// See [`Host::propose`].
    pub(crate) async fn propose(&self, change: PairingChange) -> Result<(), Error> {
        self.node.host.propose(change).await.map_err(|reply| Error::from_reply(&reply))
    }

    /// Replaces the pairing with the result of `edit`. After each change of the pairing, including this one, `edit` is
    /// called again, until it returns its argument unchanged.
    pub(crate) async fn update(
        &self,
        edit: &(dyn Fn(&Pairing) -> Result<Pairing, Error> + Sync),
    ) -> Result<(), Error> {
        loop {
            let before = self.pairing();
            let pairing = edit(&before)?;
            if pairing == *before {
                return Ok(());
            }
            self.propose(PairingChange { pairing, catalog: None }).await?;
        }
    }

    /// Changes the pairing from `before` to `after`, unless its position has changed in between.
    pub(crate) async fn replace(&self, before: &Pairing, after: &Pairing) -> Result<(), Error> {
        self.update(&|now| {
            if (&now.position, &now.admin) == (&after.position, &after.admin)
                && now.remote.is_link_of(&after.remote)
            {
                Ok(now.clone())
            } else if now.position == before.position {
                Ok(Pairing { version: now.version, ..after.clone() })
            } else {
                Err(Error::RoleChanged)
            }
        })
        .await
    }

    /// Returns once the pairing has a later version than `version`.
    pub(crate) async fn changed(&self, version: u64) {
        let _ = self.node.topology.changed().wait_for(|_| self.pairing().version != version).await;
    }

    /// As [`Context::changed`], but returns after `limit` at the latest.
    pub(crate) async fn pause(&self, limit: Duration, version: u64) {
        let _ = weir_env::time::timeout(limit, self.changed(version)).await;
    }

    /// Calls another node of this cluster.
    pub(crate) async fn call_member(&self, node: NodeId, request: &MemberRequest) -> Result<Bytes, Error> {
        let (peers, kind, payload) = (&self.node.peers, Rpc::Standby.number(), encode(request));
        let reply = match request {
            MemberRequest::Report(_) | MemberRequest::Verify { .. } => {
                peers.call(node, kind, payload, REPORT_TIMEOUT).await
            }
            MemberRequest::Open(..) | MemberRequest::Next(_) => {
                peers.call_work(node, kind, payload, WORK_TIMEOUT).await
            }
        };
        reply.map_err(|error| {
            let reported = match error {
                weir_raft::Error::Remote { reason, .. } => Error::decode(&reason),
                _ => None,
            };
            match reported {
                Some(error) if !error.is_transient() => error,
                _ => Error::PrimaryLeaderSilent,
            }
        })
    }
}
