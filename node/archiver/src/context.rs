//! The services of the node that the archiver uses.

use std::sync::Arc;
use weir_backup::{Error, Location, Store, archive};
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::clock::StampClock;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_cluster::topology::Topology;
use weir_env::time::{Duration, timeout};
use weir_env::{BoxFuture, Env};
use weir_metrics::Counter;
use weir_raft::{Group, Peers};
use weir_shard::Shards;

/// The limit for a series of small requests to S3.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The node's other services.
pub struct Context {
    /// The clock, disk and tasks.
    pub env: Env,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The cluster map.
    pub topology: Topology,
    /// The replicas on this node.
    pub shards: Shards,
    /// The group of the cluster map.
    pub meta: Group,
    /// The clock of batch timestamps. All times in the archive are its log times.
    pub clock: Arc<StampClock>,
    /// The users.
    pub users: Arc<Directory>,
    /// Proposes a change of the cluster map once. Only the map shows whether it was applied.
    pub propose: Box<dyn Fn(MetaCommand) -> BoxFuture<'static, ()> + Send + Sync>,
}

/// Counts this node's uploads.
#[derive(Default)]
pub struct Metrics {
    /// Bytes of log uploaded, before compression.
    pub log_bytes: Counter,
    /// Bases uploaded.
    pub bases: Counter,
    /// Attempts that failed.
    pub failures: Counter,
    /// Times that a shard's log could not be continued.
    pub gaps: Counter,
}

impl Context {
    /// Opens the archive at `url`, which must belong to this cluster.
    pub(crate) async fn open(&self, url: &str) -> Result<archive::Writer, Error> {
        let store = Store::open(&self.env, &Location::from_url(url)?).await?;
        let writer = archive::Writer::new(store, self.topology.map().cluster_id.clone());
        promptly(writer.store(), writer.check()).await?;
        Ok(writer)
    }
}

/// Limits the time of small requests to S3. Requests to a folder have no limit: they cannot be cancelled, and another
/// attempt would only block another thread.
pub(crate) async fn promptly<T>(
    store: &Store,
    requests: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let location = store.location();
    let limit = if matches!(location, Location::Folder(_)) { Duration::MAX } else { REQUEST_TIMEOUT };
    let late = |_| Err(Error::Store(format!("{location} did not reply within {} s", limit.as_secs())));
    timeout(limit, requests).await.unwrap_or_else(late)
}

/// Fails if the archive is in a folder that is no longer mounted, or is nearly full.
pub(crate) async fn check_folder(writer: &archive::Writer) -> Result<(), Error> {
    match writer.store().location() {
        Location::Folder(_) => writer.check().await,
        Location::S3 { .. } => Ok(()),
    }
}

/// Whether a shard is only waiting to be removed.
pub(crate) fn is_retired(map: &ClusterMap, shard: ShardId) -> bool {
    map.resharding.retiring.contains(&shard) && map.is_idle(shard)
}
