//! Frees the data that interrupted migrations and loads have left in the shards that this node leads.

use crate::link::commit;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_cluster::topology::Topology;
use weir_env::time::sleep;
use weir_shard::Shards;
use weir_stream::Machine;
use weir_stream::transfer::{Attempt, Transfer};

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Janitor {
    /// The staged attempts that had no migration in the map at the last check. They are aborted only at the next check,
    /// because this node's map may have been outdated.
    suspects: Vec<(ShardId, Attempt)>,
}

impl Janitor {
    pub(crate) async fn run(mut self, topology: &Topology, shards: &Shards) {
        loop {
            sleep(INTERVAL).await;
            let (map, suspects) = (topology.map(), std::mem::take(&mut self.suspects));
            for shard in shards.led() {
                let (id, now_ms) = (shard.id(), shard.now_ms());
                let (close, loads, staging) = shard.machine(|machine| {
                    (close(machine, &map, now_ms), machine.idle_loads(now_ms), machine.staging())
                });
                let mut steps = Vec::from_iter(close);
                steps.extend(loads.into_iter().map(|id| Transfer::EndLoad { id }));
                for attempt in staging {
                    if map
                        .migration()
                        .is_some_and(|running| (running.from.0, running.to) == (attempt.source, id))
                    {
                        continue;
                    }
                    steps.extend(suspects.contains(&(id, attempt)).then_some(Transfer::Abort { attempt }));
                    self.suspects.push((id, attempt));
                }
                for step in steps {
                    // The next check repeats a step that failed.
                    let _ = commit(&shard, step).await;
                }
            }
        }
    }
}

/// Deletes frozen slots whose migration has ended. They have moved, because a cancelled migration is closed at its
/// source before it leaves the queue.
fn close(machine: &Machine, map: &ClusterMap, now_ms: u64) -> Option<Transfer> {
    let migration = machine.offered().filter(|offered| offered.frozen)?.migration;
    let resharding = &map.resharding;
    if migration > resharding.last_id || resharding.queue.iter().any(|queued| queued.id == migration) {
        return None;
    }
    let ended_ms =
        resharding.history.iter().find(|(ended, _)| ended.id == migration).map(|(_, end)| end.ended_ms);
    Some(Transfer::Close { migration, activated_ms: Some(ended_ms.unwrap_or(now_ms)) })
}
