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

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// After its leader has changed, a shard is not transferred for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The target must have been caught up in this many consecutive checks.
const LOOKS_CAUGHT_UP: u32 = 3;
/// A follower that is at most this many entries behind can count as caught up. The transfer itself waits for the rest.
const LAG_MAX: u64 = 256;
/// After an attempted transfer, this node does not try again for the same shard for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Checks the shards that this node leads, until the node stops.
pub(crate) async fn run(shards: Shards, topology: Topology) {
    let mut watched = BTreeMap::new();
    loop {
        sleep(LOOK_EVERY).await;
        for shard in shards.led() {
            let seen = watched.entry(shard.id()).or_insert_with(Seen::new);
            if let Some(preferred) = due(&topology, &shard, seen) {
                tracing::info!(
                    shard = shard.id().0,
                    to = preferred,
                    "transferring leadership to the preferred leader"
                );
                if let Err(e) = shard.group().transfer_leader(preferred).await {
                    tracing::debug!(shard = shard.id().0, error = %e, "leadership transfer to the preferred leader failed");
                }
                seen.not_before = Instant::now() + PAUSE_AFTER_FAILURE;
                seen.looks = 0;
                break;
            }
        }
    }
}

struct Seen {
    term: u64,
    not_before: Instant,
    looks: u32,
    /// The commit index at the previous check.
    committed: u64,
}

impl Seen {
    fn new() -> Self {
        Seen { term: 0, not_before: Instant::now(), looks: 0, committed: 0 }
    }
}

/// Returns the node to which the shard's leadership should be transferred now, if there is one.
fn due(topology: &Topology, shard: &ShardHandle, seen: &mut Seen) -> Option<NodeId> {
    let view = topology.view();
    let status = shard.group().status().borrow().clone();
    if status.term != seen.term {
        seen.term = status.term;
        seen.not_before = seen.not_before.max(Instant::now() + SETTLED_AFTER);
        seen.looks = 0;
    }
    let Some(entry) = view.map.shard(shard.id()).filter(|entry| view.map.moving(entry.id.group()).is_none())
    else {
        seen.looks = 0;
        return None;
    };
    // The shard is the source of a slot migration, and a new leader would start the copy again.
    if view.map.migration().is_some_and(|migration| migration.from == entry.id) && !view.space_low(view.me) {
        return None;
    }
    let matched = shard.group().matched();
    // On a slow link even one entry can take long, and the shard accepts no writes during a transfer.
    let needed = std::mem::replace(&mut seen.committed, status.committed)
        .max(status.last_index.saturating_sub(LAG_MAX));
    let fit = |n: NodeId| {
        let caught_up = matched.iter().any(|(m, at)| *m == n && *at >= needed);
        n != view.me && caught_up && view.health(entry, n) == Health::Online && !view.space_low(n)
    };
    let preferred = entry.replicas.first().copied();
    let better = match preferred.filter(|n| fit(*n)) {
        // This node's disk is full and the preferred leader cannot take over, so choose the eligible follower with the
        // longest log.
        None if view.space_low(view.me) => {
            matched.iter().filter(|(n, _)| fit(*n)).max_by_key(|(_, at)| *at).map(|(n, _)| *n)
        }
        found => found,
    };
    if better.is_none() {
        seen.looks = 0;
        return None;
    }
    seen.looks += 1;
    better.filter(|_| seen.looks >= LOOKS_CAUGHT_UP && Instant::now() >= seen.not_before)
}
