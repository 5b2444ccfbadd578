//! Balances leadership across the nodes.
//!
//! Each shard returns to its preferred leader, which is its first replica, once that node is reachable and has caught
//! up. A node that has only the reserve of its disk left hands over the shards that it leads. To prevent flapping, a
//! node transfers one shard at a time, and never right after an election. A shard whose membership is changing is left
//! to its reconciler.

use std::collections::BTreeMap;
use std::time::Duration;
use weir_cluster::topology::{Health, Topology};
use weir_env::time::{Instant, sleep};
use weir_raft::NodeId;
use weir_shard::{ShardHandle, Shards};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// After its leader has changed, a shard is not transferred for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The target must have been caught up in this many consecutive checks.
const CAUGHT_UP_CHECKS_MIN: u32 = 3;
/// A follower that is at most this many entries behind can count as caught up. The transfer itself waits for the rest.
const LAG_MAX: u64 = 256;
/// After an attempted transfer, this node does not try again for the same shard for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Checks the shards that this node leads, until the node stops.
pub(crate) async fn run(shards: Shards, topology: Topology) {
    let mut watched = BTreeMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        for shard in shards.led() {
            let state = watched.entry(shard.id()).or_insert_with(ShardState::new);
            if let Some(preferred) = transfer_target(&topology, &shard, state) {
                tracing::info!(
                    shard = shard.id().0,
                    to = preferred,
                    "transferring leadership to the preferred leader"
                );
                if let Err(e) = shard.group().transfer_leader(preferred).await {
                    tracing::debug!(shard = shard.id().0, error = %e, "leadership transfer to the preferred leader failed");
                }
                state.not_before = Instant::now() + PAUSE_AFTER_FAILURE;
                state.caught_up_checks = 0;
                break;
            }
        }
    }
}

struct ShardState {
    term: u64,
    not_before: Instant,
    caught_up_checks: u32,
    /// The commit index at the previous check.
    committed: u64,
}

impl ShardState {
    fn new() -> Self {
        ShardState { term: 0, not_before: Instant::now(), caught_up_checks: 0, committed: 0 }
    }
}

/// Returns the node to which the shard's leadership should be transferred now, if there is one.
fn transfer_target(topology: &Topology, shard: &ShardHandle, state: &mut ShardState) -> Option<NodeId> {
    let view = topology.view();
    let status = shard.group().status().borrow().clone();
    if status.term != state.term {
        state.term = status.term;
        state.not_before = state.not_before.max(Instant::now() + SETTLED_AFTER);
        state.caught_up_checks = 0;
    }
    let Some(entry) = view.map.shard(shard.id()).filter(|entry| view.map.moving(entry.id.group()).is_none())
    else {
        state.caught_up_checks = 0;
        return None;
    };
    // The shard is the source of a slot migration, and a new leader would start the copy again.
    if view.map.migration().is_some_and(|migration| migration.from == entry.id) && !view.space_low(view.me) {
        return None;
    }
    let matched = shard.group().matched();
    // On a slow link even one entry can take long, and the shard accepts no writes during a transfer.
    let needed = std::mem::replace(&mut state.committed, status.committed)
        .max(status.last_index.saturating_sub(LAG_MAX));
    let is_eligible = |n: NodeId| {
        let caught_up = matched.iter().any(|(m, at)| *m == n && *at >= needed);
        n != view.me && caught_up && view.health(entry, n) == Health::Online && !view.space_low(n)
    };
    let preferred = entry.replicas.first().copied();
    let target = match preferred.filter(|n| is_eligible(*n)) {
        // This node's disk is full and the preferred leader cannot take over, so choose the eligible follower with the
        // longest log.
        None if view.space_low(view.me) => {
            matched.iter().filter(|(n, _)| is_eligible(*n)).max_by_key(|(_, at)| *at).map(|(n, _)| *n)
        }
        found => found,
    };
    if target.is_none() {
        state.caught_up_checks = 0;
        return None;
    }
    state.caught_up_checks += 1;
    target.filter(|_| state.caught_up_checks >= CAUGHT_UP_CHECKS_MIN && Instant::now() >= state.not_before)
}
