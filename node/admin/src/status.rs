//! The reply to `WEIR STATUS`, which `weir status --json` prints. Later releases may add fields.

use serde::{Deserialize, Serialize};

/// The state of a cluster, collected from all nodes at the time of the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Every group has a leader and all its replicas caught up, no operation is running, no checksums differ, no
    /// link between running nodes is broken, no node has lost its files or is out of memory, and cluster time is not ahead of the clocks.
    pub healthy: bool,
    /// The cluster's ID.
    pub cluster_id: String,
    /// The name of the node that collected this status.
    pub reported_by: String,
    /// The cluster's format level.
    pub level: u32,
    /// The version of the cluster map.
    pub epoch: u64,
    /// The number of replicas that each shard should have.
    pub replication: usize,
    /// The members, sorted by name.
    pub nodes: Vec<NodeStatus>,
    /// The Raft group of the cluster map.
    pub metadata: GroupStatus,
    /// The Raft groups that hold the data.
    pub shards: Vec<GroupStatus>,
    /// Empty when no replicas or slots are moving, and no node or shard is being removed or replaced.
    pub operations: Vec<Progress>,
    /// Most urgent first.
    pub warnings: Vec<Warning>,
    /// The continuous archive, if one is running.
    pub archive: Option<crate::ArchiveStatus>,
    /// The imports that are following a source.
    #[serde(default)]
    pub imports: Vec<ImportStatus>,
    /// Standby replication, if the cluster is in a pair.
    #[serde(default)]
    pub standby: Option<crate::StandbyStatus>,
}

/// A running `weir import --follow`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImportStatus {
    /// The address of its source. Unknown if it started below format level 7.
    pub source: Option<String>,
    /// The databases in which nothing expires until its cut-over.
    pub expiry_paused_in: Vec<u8>,
}

impl ImportStatus {
    /// Names the paused databases, as in "databases 1, 2".
    pub fn databases(&self) -> String {
        let numbers: Vec<_> = self.expiry_paused_in.iter().map(u8::to_string).collect();
        match (&self.source, &numbers[..]) {
            (None, _) => "all databases".to_owned(),
            (_, []) => "no database".to_owned(),
            (_, [one]) => format!("database {one}"),
            _ => format!("databases {}", numbers.join(", ")),
        }
    }
}

impl Status {
    /// The shards, then the metadata group.
    pub fn groups(&self) -> impl Iterator<Item = &GroupStatus> + Clone {
        self.shards.iter().chain([&self.metadata])
    }

    /// The member with this name.
    pub fn node(&self, name: &str) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Whether it is healthy, apart from lack of memory and an offset of cluster time. Those do not make a restart unsafe.
    #[doc(hidden)]
    pub fn is_settled(&self) -> bool {
        let is_unsafe = |warning: &Warning| {
            matches!(
                &*warning.code,
                "stale-map" | "checksum-mismatch" | "data-lost" | "one-way-link" | "broken-link"
            )
        };
        self.groups().all(|group| group.healthy)
            && self.operations.is_empty()
            && !self.warnings.iter().any(is_unsafe)
    }

    /// Whether every group has a leader.
    pub fn is_available(&self) -> bool {
        self.groups().all(|group| group.leader.is_some())
    }
}

/// One member. Values that it did not report are `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Its ID, which changes when it is replaced.
    pub id: String,
    /// `host:port` for clients.
    pub address: String,
    /// `host:port` for TLS clients.
    pub tls_address: Option<String>,
    /// Its failure domain.
    pub zone: Option<String>,
    /// Its place in the cluster, whether or not it is running.
    pub state: NodeState,
    /// Whether it replied to this request.
    pub up: bool,
    /// Why it is not up.
    pub error: Option<String>,
    /// The version of its binary.
    pub version: Option<String>,
    /// The newest format level that its binary supports.
    pub level_max: Option<u32>,
    /// The version of its cluster map.
    pub epoch: Option<u64>,
    /// The number of shards in which it votes.
    pub replicas: usize,
    /// The number of shards that it leads.
    pub leaders: usize,
    /// Its memory and disk.
    pub resources: Option<Resources>,
    /// The most data that removing one other node can move to it.
    pub takeover_bytes: u64,
    /// The memory or disk space, whichever is less, that would be left after such a takeover.
    pub headroom_bytes: Option<i64>,
    /// It is up, none of its groups is moving, and each keeps a caught-up majority without it.
    pub safe_to_stop: bool,
    /// It leads only if no other node can, because of `weir node no-lead`.
    #[serde(default)]
    pub no_lead: bool,
}

/// The life cycle of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// May hold replicas.
    #[default]
    Active,
    /// Is receiving the replicas of the node that it replaces.
    Replacing,
    /// Is giving up its replicas.
    Draining,
    /// Holds no replicas and gets none.
    Drained,
    /// Leaves the cluster once it is drained.
    Removing,
}

/// A node's memory and disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The memory of the keys and values in its replicas, including cached stream entries.
    pub data_bytes: u64,
    /// The part of `data_bytes` in stream entries that are evicted when memory is needed.
    #[serde(default)]
    pub evictable_bytes: u64,
    /// The part of the pinned data in streams' newest blocks, which leaders move to disk when other data needs the memory.
    #[serde(default)]
    pub sealable_bytes: u64,
    /// The uncompressed size of the stream entries that are on disk.
    #[serde(default)]
    pub cold_bytes: u64,
    /// The size of the block files that hold them.
    #[serde(default)]
    pub block_file_bytes: u64,
    /// Block files that are damaged and not yet repaired.
    #[serde(default)]
    pub damaged_block_files: u64,
    /// The resident memory of the process.
    pub resident_bytes: Option<u64>,
    /// The least of `maxmemory`, its container's limit and its machine's memory.
    pub memory_limit_bytes: Option<u64>,
    /// Free space on the data volume.
    pub disk_free_bytes: u64,
    /// The size of the volume minus other programs' files.
    pub disk_capacity_bytes: u64,
    /// Whether it rejects writes for lack of space.
    pub disk_full: bool,
}

impl Resources {
    /// The memory of the data that cannot be evicted.
    pub fn pinned_bytes(&self) -> u64 {
        self.data_bytes.saturating_sub(self.evictable_bytes)
    }

    /// The pinned data that cannot make room for new replicas.
    pub fn fixed_bytes(&self) -> u64 {
        self.pinned_bytes().saturating_sub(self.sealable_bytes)
    }
}

/// One Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// `None` for the metadata group.
    pub shard: Option<u32>,
    /// Inclusive ranges of hash slots.
    pub slots: Vec<(u16, u16)>,
    /// The databases from 1 to 15 that it stores.
    #[serde(default)]
    pub databases: Vec<u8>,
    /// It has a leader and all its replicas caught up, and is not moving.
    pub healthy: bool,
    /// The name of its leader.
    pub leader: Option<String>,
    /// The highest term of its replicas.
    pub term: u64,
    /// The number of keys.
    pub keys: Option<u64>,
    /// The memory of one replica's keys and values.
    pub data_bytes: Option<u64>,
    /// The uncompressed size of the stream entries that this replica keeps on disk instead.
    #[serde(default)]
    pub disk_bytes: Option<u64>,
    /// The recent commands on all of its replicas.
    #[serde(default)]
    pub traffic: crate::Traffic,
    /// The voters, then the replicas that a running move adds.
    pub replicas: Vec<ReplicaStatus>,
}

impl GroupStatus {
    /// The replicas that voted when its last move ended.
    pub fn voters(&self) -> impl Iterator<Item = &ReplicaStatus> + Clone {
        self.replicas.iter().filter(|replica| replica.voter)
    }
}

/// One member of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The name of its node.
    pub node: String,
    /// False until the move that adds it has ended.
    pub voter: bool,
    /// It is in contact with a leader, and has everything that was committed when the request arrived.
    pub caught_up: bool,
    /// How many of those log entries it lacks.
    pub lag: Option<u64>,
}

/// A running operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// What it does.
    #[serde(flatten)]
    pub task: Task,
    /// An estimate, below 100.
    pub percent: u8,
    /// Completes the sentence "waiting for ...".
    pub waiting_for: String,
    /// It cannot continue until a node returns or an operator acts.
    pub blocked: bool,
}

/// The kinds of work that the cluster map stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Task {
    /// A group changes its voters.
    Move(crate::Step),
    /// A node receives the replicas of its predecessor.
    Replace {
        /// Its name.
        node: String,
    },
    /// A node leaves.
    Remove {
        /// Its name.
        node: String,
    },
    /// Slots change their shard.
    Migrate(crate::SlotMove),
    /// A shard is removed once it is empty.
    Retire {
        /// Its number.
        shard: u32,
    },
}

/// Something that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// A stable identifier, such as `node-down`.
    pub code: String,
    /// The problem and the next step.
    pub message: String,
}

/// Names a group in a message.
pub fn group_name(shard: Option<u32>) -> String {
    shard.map_or_else(|| "metadata".to_owned(), |shard| format!("shard {shard}"))
}
