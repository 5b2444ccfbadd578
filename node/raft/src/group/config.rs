//! Election timings, and the configuration of openraft.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use weir_env::planted::{Bug, planted};
use weir_store::GroupId;

use crate::Error;

/// The timing of elections, in milliseconds. All nodes of a cluster use the same.
///
/// A follower grants no vote for `election_max_ms` after it heard from a leader. A leader whose process died is
/// replaced then, a few round trips later, since its connections end (`election/elector.rs`). Of one that fell silent the followers
/// wait for another `election_min_ms..election_max_ms` before they campaign. Slow links and disks extend these
/// times by what is measured (`transport/latency.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimings {
    /// Between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout; also how long a quorum's acknowledgement counts.
    pub election_max_ms: u64,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self { heartbeat_ms: 150, election_min_ms: 300, election_max_ms: 450 }
    }
}

impl RaftTimings {
    pub(crate) fn election_min(&self) -> Duration {
        Duration::from_millis(self.election_min_ms)
    }

    /// The longest election timeout.
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }
}

pub(super) fn config(id: GroupId, timings: RaftTimings, may_lose_tail: bool) -> Result<Config, Error> {
    /// A year. openraft's timeouts cannot change while it runs, so those of `election/lease.rs` and the transport apply instead.
    const NEVER_MS: u64 = 365 * 24 * 3_600_000;
    if timings.election_min_ms >= timings.election_max_ms {
        return Err(Error::Invalid("the minimum election timeout must be below the maximum".to_owned()));
    }
    let config = Config {
        cluster_name: format!("group {id}"),
        enable_heartbeat: false,
        enable_elect: false,
        enable_tick: false,
        heartbeat_interval: 60_000,
        election_timeout_min: NEVER_MS,
        election_timeout_max: NEVER_MS + 1,
        // Only timeouts of ours bound a snapshot's transfer, chunk by chunk.
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: 1024,
        // Replication starts before the other work of the same turn.
        broadcast_submitted_on_append: Some(true),
        // Snapshots and purging go by bytes, see `log/compactor.rs`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A leader that crashed after replicating and before its own sync would come back in the same
        // term without those entries, and reuse their positions for others.
        enable_leader_restore: Some(planted(Bug::LeaderRestore)),
        // A replica that lost its log's tail in a power loss (possible in the modes that do not sync every
        // batch) is sent that tail again; otherwise the leader would take it for replicated for ever. Who may
        // claim that is decided in `replication/reversion.rs`.
        allow_log_reversion: Some(may_lose_tail),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Invalid(error.to_string()))
}
