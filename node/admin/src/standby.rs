//! The request and the reply of `WEIR STANDBY`.

use serde::{Deserialize, Serialize};

/// `weir status` warns of a lag above this.
const BEHIND_MS: u64 = 10_000;

/// The argument of `WEIR STANDBY START`, as JSON. It has no `Debug`, because it holds passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StandbyStart {
    /// How this cluster reaches the primary.
    pub primary: ClusterAccess,
    /// How the primary reaches this cluster.
    pub standby: ClusterAccess,
    /// Use only the given addresses, and not those that the nodes advertise.
    pub no_discovery: bool,
    /// Lets a new standby give up its users and functions, and a cluster the writes that only it has: a replaced
    /// primary, or a standby whose primary has lost them.
    pub discard: bool,
    /// Lets a cluster with several shards become the standby of one with a single shard. So does `discard`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_crossslot_errors: bool,
}

/// How to reach a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterAccess {
    /// `host:port` of client ports or plain ports.
    pub addresses: Vec<String>,
    /// Whether they use TLS.
    pub tls: bool,
    /// The user, unless it is `default`.
    pub user: Option<String>,
    /// Its password.
    pub password: Option<String>,
}

/// The role of a cluster in a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyRole {
    /// It is in no pair.
    Detached,
    /// `weir standby start` has not finished.
    Joining,
    /// It follows the primary.
    Standby,
    /// It takes over once it has the primary's final state.
    Promoting,
    /// It takes writes.
    Primary,
    /// It has stopped taking writes for a switchover.
    Yielding,
    /// The other cluster has taken over by force.
    Replaced,
}

/// The state of a pair, as one of its clusters sees it. It has no address or credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyStatus {
    /// This cluster's role.
    pub role: StandbyRole,
    /// Whether all its shards have logged that role.
    pub settled: bool,
    /// The ID of the other cluster.
    pub peer_cluster_id: String,
    /// Its role, if it has replied in the last few seconds.
    pub peer_role: Option<StandbyRole>,
    /// Whether all its shards have logged that role.
    pub peer_settled: bool,
    /// The writes of at most this many milliseconds would be lost now. Unknown until the first copy is complete.
    pub lag_ms: Option<u64>,
    /// The standby has every write that was acknowledged before this time on the primary's clock, in Unix
    /// milliseconds.
    pub arrived_ms: Option<u64>,
    /// How many of the 16,384 slots are completely copied.
    pub slots_copied: u32,
    /// The bytes that the standby's current leaders have received.
    pub received_bytes: u64,
    /// After a forced promotion: the old primary's writes from this time on may be missing on the new one.
    /// It is reported until the pair has a standby again.
    pub lost_after_ms: Option<u64>,
    /// Why the link or the copy fails.
    pub error: Option<String>,
    /// Differences between the clusters that would matter after a promotion.
    pub mismatches: Vec<String>,
    /// The primary has lost writes that the standby has. The affected shards do not follow until an operator decides.
    #[serde(default)]
    pub primary_rolled_back: bool,
    /// In how many slots and databases the standby's current leaders have found it to differ from the primary.
    #[serde(default)]
    pub differences: u64,
    /// The contents of every slot have been compared since this time on the standby's clock, in Unix milliseconds.
    #[serde(default)]
    pub verified_ms: Option<u64>,
    /// How many shards of the primary have their slots in several shards of the standby.
    #[serde(default)]
    pub split_shards: u32,
}

/// The reply of `WEIR STANDBY VERIFY`. The order of fields is part of the protocol between the clusters.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyVerification {
    /// Identifies the comparison in the next call.
    pub since_ms: u64,
    /// How many of the 16,384 slots have been compared.
    pub slots_verified: u32,
    /// The standby's keys in those slots.
    pub keys: u64,
    /// Their size in memory and on disk.
    pub bytes: u64,
    /// Where the contents differed, such as `slot 12` or `database 3`.
    pub differences: Vec<String>,
    /// Why the comparison cannot go on at the moment.
    pub error: Option<String>,
}

impl StandbyRole {
    /// As in JSON.
    pub fn name(self) -> &'static str {
        match self {
            StandbyRole::Detached => "detached",
            StandbyRole::Joining => "joining",
            StandbyRole::Standby => "standby",
            StandbyRole::Promoting => "promoting",
            StandbyRole::Primary => "primary",
            StandbyRole::Yielding => "yielding",
            StandbyRole::Replaced => "replaced",
        }
    }
}

impl StandbyStatus {
    /// One sentence on the role and the lag.
    pub fn summary(&self) -> String {
        let lag = match self.lag_ms {
            Some(ms) => format!("{:.1} s behind", ms as f64 / 1000.0),
            None if self.role == StandbyRole::Primary && self.peer_role.is_none() => {
                "not replying".to_owned()
            }
            None => format!("making its first copy ({} MB received)", self.received_bytes / 1_000_000),
        };
        match self.role {
            StandbyRole::Detached => "This cluster has no standby, and follows no primary".to_owned(),
            StandbyRole::Joining => "This cluster is read-only, and not yet accepted as a standby".to_owned(),
            StandbyRole::Standby => format!("This cluster is a standby, {lag}"),
            StandbyRole::Promoting => format!("This cluster is a standby that is taking over, {lag}"),
            StandbyRole::Primary if self.peer_role == Some(StandbyRole::Replaced) => {
                "This cluster is the primary, and has no standby".to_owned()
            }
            StandbyRole::Primary => format!("This cluster is the primary, and its standby is {lag}"),
            StandbyRole::Yielding => "This cluster is read-only while its standby takes over".to_owned(),
            StandbyRole::Replaced => "This cluster is read-only, because it was replaced by force".to_owned(),
        }
    }

    /// What the layout of the standby's shards means for a forced promotion, if anything.
    #[doc(hidden)]
    pub fn split_note(&self) -> Option<String> {
        let shards = match self.split_shards {
            0 => return None,
            1 => "One shard of the primary is".to_owned(),
            count => format!("{count} shards of the primary are each"),
        };
        Some(format!(
            "{shards} spread over several shards of the standby, which follow independently. Reads and a forced \
             promotion may see only a part of a command that spans them: SWAPDB, MOVE, FLUSHDB, FLUSHALL or, on a \
             primary with one shard, any transaction or command with keys in several slots"
        ))
    }

    /// What needs an operator: a stable code, and the problem with the next step.
    pub fn problem(&self) -> Option<(&'static str, String)> {
        let cause = self.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        Some(match self.role {
            StandbyRole::Detached => return None,
            StandbyRole::Joining => (
                "standby-joining",
                format!("`weir standby start` has not finished{cause}: run it again, or `weir standby stop`"),
            ),
            StandbyRole::Promoting | StandbyRole::Yielding => (
                "standby-switchover",
                format!(
                    "a switchover is in progress, and no cluster may be taking writes{cause}: if it does not finish, \
                     run `weir standby abort`"
                ),
            ),
            StandbyRole::Replaced => (
                "standby-replaced",
                "the other cluster has taken over by force: save the writes that it lacks with `weir export \
                 --unreplicated`, then run `weir standby start`"
                    .to_owned(),
            ),
            _ if self.peer_role == Some(StandbyRole::Replaced) => (
                "standby-missing",
                "there is no standby until `weir standby start` is run on the replaced cluster".to_owned(),
            ),
            _ if self.primary_rolled_back => ("standby-ahead", self.error.clone().unwrap_or_default()),
            _ => match (&self.error, self.lag_ms.filter(|ms| *ms > BEHIND_MS)) {
                (Some(error), _) => ("standby-failing", format!("standby replication is failing: {error}")),
                (None, Some(ms)) => (
                    "standby-behind",
                    format!(
                        "the standby is {} s behind: check the bandwidth between the clusters",
                        ms / 1000
                    ),
                ),
                (None, None) => return None,
            },
        })
    }
}
