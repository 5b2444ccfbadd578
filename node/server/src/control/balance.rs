//! Spreads leadership: each shard goes back to its preferred leader (its first replica) once that node is up,
//! reachable and caught up. A node whose disk is down to its reserve hands over what it leads. One move at a time,
//! never right after an election, so that it cannot flap. A shard whose membership is changing is left to its reconciler.

use std::collections::BTreeMap;
use std::time::Duration;
use weir_cluster::topology::{Health, Topology};
use weir_env::time::{Instant, sleep};
use weir_raft::NodeId;
use weir_shard::{ShardHandle, Shards};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A shard is left alone this long after its leader changed.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The better place must have been near the end of the log for this many looks in a row.
const LOOKS_CAUGHT_UP: u32 = 3;
/// Log entries behind the end that still count as caught up; the transfer itself waits for the rest.
const LAG_MAX: u64 = 256;
/// After a move that did not work the shard is left alone this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Looks until the node stops.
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
    /// The commit index at the previous look.
    committed: u64,
}

impl Seen {
    fn new() -> Self {
        Seen { term: 0, not_before: Instant::now(), looks: 0, committed: 0 }
    }
}

/// The node that should lead instead of this one, once it is time.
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
    // A new leader would start the copy again.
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
        // Whoever has the most, when this node can take no more.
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
