//! The time that a node's workers get before it stops or is removed. Celery and RQ need several commands after a pop to
//! record the job, and lose it if one of them fails.

use std::time::Duration;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::NodeState;
use weir_raft::{NodeId, Peers};

const WORKER_GRACE: Duration = Duration::from_secs(1);
/// A pop and seven more commands, each of which is forwarded and committed.
const WORKER_ROUND_TRIPS: u32 = 16;
/// Keeps a stop within the 30 s that systemd and Kubernetes are configured to allow.
const LATENCY_MAX: Duration = Duration::from_millis(500);

/// How long a connection may go on starting commands, so that it can finish its pipeline or transaction.
pub const PIPELINE_GRACE: Duration = Duration::from_millis(250);
/// How long a node that is about to be removed then has to answer them.
const ANSWER_GRACE: Duration = Duration::from_millis(750);
const ANSWER_ROUND_TRIPS: u32 = 4;

/// The extra latency of links and disks for which a departure allows.
pub fn latency(peers: &Peers) -> Duration {
    peers.extra_latency().min(LATENCY_MAX)
}

/// How long workers can still use a node after it has stopped handing out jobs.
pub fn worker_grace(latency: Duration) -> Duration {
    WORKER_GRACE + latency * WORKER_ROUND_TRIPS
}

/// How long a node stays a member once its removal is due.
pub(crate) fn removal_delay(latency: Duration) -> Duration {
    worker_grace(latency) + PIPELINE_GRACE + ANSWER_GRACE + latency * ANSWER_ROUND_TRIPS
}

/// Whether `node` is being removed, and has no replicas left.
pub fn is_removal_due(map: &ClusterMap, node: NodeId) -> bool {
    map.node(node).is_some_and(|entry| entry.details.state == NodeState::Removing)
        && !map.groups().any(|group| map.holds(node, group))
}
