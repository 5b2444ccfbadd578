//! One node's reply to `Rpc::Report`. It is JSON with defaults, so fields can be added without a format level.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_admin::{ImportStatus, Resources, Traffic};
use weir_cluster::level::Level;
use weir_cluster::topology::Topology;
use weir_env::BoxFuture;
use weir_raft::{Group, NodeId, Peers};
use weir_shard::Shards;
use weir_stream::Database;
use weir_stream::transfer::Following;

/// A follower is cut off when its leader has been silent for this long, plus allowances for slow settings and links.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// What the server knows about its own process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// The version of the binary.
    pub version: Option<String>,
    /// Memory and disk.
    pub resources: Option<Resources>,
    /// The warning, if the node has no peer credential.
    pub credential_warning: Option<String>,
    /// The messages of its checksum alarms, by shard.
    pub alarms: BTreeMap<u32, String>,
    /// The number of replicas that its open file limit allows.
    pub replicas_max: Option<usize>,
    /// The slot migration that it is running, as the leader of the source.
    pub migration: Option<MigrationProgress>,
    /// Whether `auto-repair-delay-ms` is set.
    pub repairs: bool,
    /// Why automatic repair stands still, if it knows.
    pub repair_obstacle: Option<String>,
    /// The commands that it has received recently, by shard.
    pub traffic: BTreeMap<u32, Traffic>,
}

/// The progress of a slot migration's current attempt.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MigrationProgress {
    /// The migration's ID in the cluster map.
    pub id: u64,
    /// Whether the initial copy is complete, so that only recent changes and the handover are left.
    pub copied: bool,
    /// When the attempt started, in Unix milliseconds.
    pub started_ms: u64,
    /// The bytes that it has sent.
    pub sent_bytes: u64,
    /// The size of the slots.
    pub total_bytes: u64,
    /// The number of failed attempts.
    pub retries: u32,
    /// Why the last one failed.
    pub last_error: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) vitals: Vitals,
    pub(super) level_max: Level,
    pub(super) epoch: Option<u64>,
    pub(super) membership_version: u64,
    /// The memory that counts toward `maxmemory`. In release 0.1.3, which lacks this, it is all pinned memory.
    pub(super) charged_bytes: Option<u64>,
    /// The guarded commits that it has refused since it started.
    pub(super) commits_refused: u64,
    /// Whether it has recently refused a fan-out, because job records fill their share of its memory.
    pub(super) has_waiting_fan_outs: bool,
    /// Whether it has recently refused a producer, because a stream holds its share of IDs.
    pub(super) refuses_ids: bool,
    /// By group number.
    pub(super) replicas: BTreeMap<u32, Replica>,
}

impl Report {
    pub(super) fn is_out_of_memory(&self) -> bool {
        self.vitals.resources.is_some_and(|resources| {
            let charged = self.charged_bytes.unwrap_or_else(|| resources.pinned_bytes());
            resources.memory_limit_bytes.is_some_and(|limit| charged > limit)
        })
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Replica {
    pub(super) term: u64,
    pub(super) leads: bool,
    /// Its log matches the leader's up to here.
    pub(super) index: u64,
    /// It leads, or it hears a leader and applies entries promptly.
    pub(super) keeps_up: bool,
    pub(super) keys: Option<u64>,
    pub(super) data_bytes: Option<u64>,
    pub(super) disk_bytes: Option<u64>,
    /// Reported by the leader of a moving shard.
    pub(super) snapshot_bytes: Option<u64>,
    pub(super) incoming_snapshot_bytes: Option<u64>,
    /// Reported by a leader that refuses writes for the sake of this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) full_follower: Option<NodeId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) imports: Vec<ImportStatus>,
}

/// The local node, for the duration of one request.
pub struct Reporter<'a> {
    /// Its cluster map.
    pub topology: &'a Topology,
    /// Its connections.
    pub peers: &'a Peers,
    /// Its replica of the metadata group.
    pub meta: &'a Group,
    /// Its other replicas.
    pub shards: &'a Shards,
    /// The interval of Raft heartbeats.
    pub heartbeat: Duration,
    /// The commands per minute that it has received recently, by slot.
    pub slot_commands: Arc<BTreeMap<u16, u64>>,
    /// Its process.
    pub vitals: Vitals,
}

impl<'a> Reporter<'a> {
    /// Serves `Rpc::Report`.
    pub fn serve(self) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            serde_json::to_vec(&self.report().await).map(Bytes::from).map_err(|e| e.to_string())
        })
    }

    pub(super) async fn report(&self) -> Report {
        let map = self.topology.map();
        let mut replicas = BTreeMap::from([(self.meta.id().0, self.replica(self.meta))]);
        for shard in self.shards.all() {
            let (group, stats) = (shard.group(), shard.machine(|machine| machine.stats()));
            let mut replica = Replica {
                keys: Some(stats.keys),
                data_bytes: Some(stats.memory_bytes),
                disk_bytes: Some(stats.cold_bytes),
                imports: shard.machine(|machine| machine.followed().map(import_status).collect()),
                ..self.replica(group)
            };
            if replica.leads {
                replica.full_follower = shard.full_follower();
            }
            if replica.leads && map.moving(group.id()).is_some() {
                replica.snapshot_bytes = group.snapshot_bytes().await;
            }
            replicas.insert(group.id().0, replica);
        }
        Report {
            vitals: self.vitals.clone(),
            level_max: Level::NEWEST,
            epoch: Some(map.epoch),
            membership_version: map.membership.version,
            charged_bytes: Some(self.shards.charged_bytes()),
            commits_refused: self.shards.commits_refused(),
            has_waiting_fan_outs: self.shards.has_waiting_fan_outs(),
            refuses_ids: self.shards.refuses_ids(),
            replicas,
        }
    }

    fn replica(&self, group: &Group) -> Replica {
        let status = group.status().borrow().clone();
        let leads = status.ready && status.quorum_alive;
        let silence_max = SILENCE_MAX + (self.heartbeat + self.peers.extra_latency()) * 4;
        let follows = group.leader_contact().is_some_and(|contact| contact.at.elapsed() < silence_max);
        Replica {
            term: status.term,
            leads,
            index: status.committed.max(group.applied().get()),
            keeps_up: leads || follows && group.is_caught_up() && !*group.tail_lost().borrow(),
            incoming_snapshot_bytes: group.incoming_snapshot_bytes(),
            ..Replica::default()
        }
    }
}

fn import_status(following: Option<&Following>) -> ImportStatus {
    let paused =
        Database::all().filter(|database| following.is_none_or(|one| one.databases.contains(database)));
    ImportStatus {
        source: following.map(|one| one.name.clone()),
        expiry_paused_in: paused.map(Database::number).collect(),
    }
}
