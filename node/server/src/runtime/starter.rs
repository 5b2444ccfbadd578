//! Starts the Raft groups of a node.

use super::tasks::Stop;
use crate::control::map::map_path;
use crate::planted;
use crate::telemetry::metrics::Metrics;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use weir_cluster::Error;
use weir_cluster::clock::StampClock;
use weir_cluster::identity::Identity;
use weir_cluster::ids::META;
use weir_cluster::local::Replica;
use weir_cluster::map::{ClusterMap, ClusterSettings, MetaMachine, ShardEntry, decode_map};
use weir_config::Config;
use weir_env::Env;
use weir_env::thresholds::shrunk;
use weir_env::time::timeout;
use weir_raft::{Group, GroupOptions, GroupStatus, NodeId, Peers, RaftTimings};
use weir_shard::{ShardHandle, ShardMetrics, ShardOptions, StreamCache};
use weir_store::{GroupId, SnapshotStore, Wal};

/// The meta group takes a snapshot after this much log. Its log grows slowly, but still needs a bound.
const META_SNAPSHOT_LOG_BYTES: u64 = 1 << 20;

/// The dependencies that all Raft groups of this node share.
pub(super) struct Starter {
    pub(super) env: Env,
    pub(super) config: Arc<Config>,
    /// The node's data directory.
    pub(super) dir: PathBuf,
    pub(super) wal: Wal,
    pub(super) peers: Peers,
    pub(super) me: NodeId,
    /// The peer addresses of the cluster's initial members, if this node is one of them.
    pub(super) founders: BTreeMap<NodeId, String>,
    pub(super) scripts: Arc<weir_script::Host>,
}

impl Starter {
    fn timings(&self) -> RaftTimings {
        RaftTimings {
            heartbeat_ms: self.config.heartbeat_ms,
            election_min_ms: self.config.election_timeout_ms_min,
            election_max_ms: self.config.election_timeout_ms_max,
        }
    }

    async fn snapshots(&self, group: GroupId) -> Result<SnapshotStore, Error> {
        let path = self.dir.join("groups").join(group.0.to_string());
        Ok(SnapshotStore::open(&self.env, &path).await?)
    }

    /// The map as this node last saw it, so that a restart needs no quorum to know its shards.
    pub(super) fn cached_map(&self, identity: &Identity) -> Arc<ClusterMap> {
        let path = map_path(&self.dir);
        if !self.env.disk.exists(&path) {
            return Arc::default();
        }
        let read = self.env.disk.read(&path).map_err(|e| e.to_string()).and_then(|bytes| decode_map(&bytes));
        match read {
            Ok(map) if map.cluster_id == identity.cluster_id() => Arc::new(map),
            Ok(_) => Arc::default(),
            Err(e) => {
                tracing::warn!(error = %e, "cannot read the local copy of the cluster map; fetching it from peers");
                Arc::default()
            }
        }
    }

    pub(super) async fn meta_group(
        &self,
        machine: MetaMachine,
        founders: BTreeSet<NodeId>,
    ) -> Result<Group, Error> {
        Ok(Group::start(GroupOptions {
            id: META,
            me: self.me,
            timings: self.timings(),
            log: self.wal.group(META),
            snapshots: self.snapshots(META).await?,
            peers: self.peers.clone(),
            env: self.env.clone(),
            machine: Box::new(machine),
            founders,
            snapshot_log_bytes: shrunk(META_SNAPSHOT_LOG_BYTES),
        })
        .await?)
    }

    /// Starts these shards in parallel, because loading them is bound by the CPU. Returns the results in the order of
    /// `entries`.
    pub(super) async fn shards(
        self: &Arc<Self>,
        stop: &Stop,
        entries: &[(ShardEntry, Replica)],
        settings: &ClusterSettings,
        clock: &Arc<StampClock>,
        metrics: &Metrics,
        cache: &StreamCache,
    ) -> Vec<Result<ShardHandle, Error>> {
        let mut starting = Vec::new();
        for (entry, replica) in entries.iter().cloned() {
            let (started, result) = oneshot::channel();
            let (starter, settings) = (self.clone(), *settings);
            let (clock, metrics) = (clock.clone(), metrics.shard(entry.id));
            let (closing, cache) = (stop.closing(), cache.clone());
            let start = async move {
                tokio::select! {
                    () = closing => {}
                    shard = starter.shard(&entry, replica, &settings, clock, metrics, cache) => {
                        let _ = started.send(shard);
                    }
                }
            };
            self.env.spawn.spawn_busy("start a shard", Box::pin(start));
            starting.push(result);
        }
        let mut shards = Vec::new();
        for result in starting {
            let stopped = |_| Error::Refused("the node was stopped during start-up".into());
            shards.push(result.await.map_err(stopped).flatten());
        }
        shards
    }

    async fn shard(
        &self,
        entry: &ShardEntry,
        replica: Replica,
        settings: &ClusterSettings,
        clock: Arc<StampClock>,
        metrics: Arc<ShardMetrics>,
        cache: StreamCache,
    ) -> Result<ShardHandle, Error> {
        let config = &self.config;
        let options = ShardOptions {
            id: entry.id,
            me: self.me,
            env: self.env.clone(),
            timings: self.timings(),
            log: self.wal.group(GroupId(replica.log)),
            snapshots: self.snapshots(entry.id.group()).await?,
            peers: self.peers.clone(),
            snapshot_log_bytes: config.snapshot_log_bytes,
            clock,
            space_low: self.wal.space_low(),
            replicas: entry.replicas.iter().copied().collect(),
            slots: entry.slots.clone(),
            settings: weir_stream::Settings {
                stream_node_max_entries: settings.stream_node_max_entries,
                stream_node_max_bytes: settings.stream_node_max_bytes,
            },
            limits: weir_shard::Limits {
                commands_in_flight_max: config.queue_commands_max,
                bytes_in_flight_max: config.queue_bytes_max,
                waiters_max: config.blocked_clients_max,
                batch_commands_max: config.batch_commands_max,
                batch_bytes_max: config.batch_bytes_max,
                batches_in_flight_max: config.batches_in_flight_max,
                command_part_max: config.command_part_max,
            },
            metrics,
            scripts: self.scripts.clone(),
            write_timeout: Duration::from_millis(config.write_timeout_ms),
            follower_read_staleness_max: Duration::from_millis(config.follower_read_staleness_ms_max),
        };
        let floor = planted::replica_floor(replica.floor);
        Ok(weir_shard::start_above(options, floor.map(Into::into), cache).await?)
    }

    /// Initializes the membership of a new group. This does nothing if the group has been initialized before.
    ///
    /// The first replica initializes the group at once, and so becomes its first leader. The others do so only if they
    /// hear nothing from the group for a while.
    pub(super) fn initialize(&self, stop: &Stop, group: &Group, replicas: &[NodeId]) {
        // The first log entry must be the same on every initial member, so it has their original addresses. The entry
        // of a shard that was added later has no addresses, because that shard may start on nodes that do not know
        // them.
        let is_original = group.id().0 <= self.config.shards;
        let addr =
            |number: &NodeId| self.founders.get(number).filter(|_| is_original).cloned().unwrap_or_default();
        let members: BTreeMap<NodeId, String> =
            replicas.iter().map(|number| (*number, addr(number))).collect();
        if !members.contains_key(&self.me) {
            return;
        }
        let rank = replicas.iter().position(|n| *n == self.me).unwrap_or(0) as u32;
        let wait = 4 * rank * Duration::from_millis(self.config.election_timeout_ms_max);
        group.expect_members(members.clone());
        let group = group.clone();
        stop.run(&self.env, "first members", async move {
            let mut status = group.status();
            let known = |s: &GroupStatus| s.term > 0 || !s.voters.is_empty() || s.stopped.is_some();
            if rank > 0 && timeout!(wait, status.wait_for(known)).await.is_ok() {
                return;
            }
            if let Err(e) = group.initialize(members).await {
                tracing::warn!(group = group.id().0, error = %e, "cannot initialize the membership of a new Raft group");
            }
        });
    }
}
