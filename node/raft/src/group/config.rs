//! The configuration of openraft.

use openraft::{Config, SnapshotPolicy};
use weir_store::GroupId;

use crate::{Error, RaftTimings};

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
        // Weir's own timeouts limit each step of a snapshot transfer, so this one is long.
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: 1024,
        // Replication starts before the other work of the same turn.
        broadcast_submitted_on_append: Some(true),
        // Weir triggers snapshots and purges itself, based on sizes in bytes; see `log/compactor.rs`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A restarted leader would campaign at once and without a pre-vote, which can depose its successor.
        enable_leader_restore: Some(false),
        // In the durability modes that do not sync every batch, a replica can lose the tail of its log in a power loss.
        // The leader must then send that tail again, instead of treating it as replicated forever.
        // `replication/reversion.rs` decides which followers may report such a loss.
        allow_log_reversion: Some(may_lose_tail),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Invalid(error.to_string()))
}
