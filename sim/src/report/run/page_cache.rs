//! Unsynced data under durability `everysec` and `os`: when the kernel writes it back, and when a shard may lose it.

use std::{collections::BTreeMap, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use weir_cluster::{ShardId, map::ClusterMap};
use weir_config::Durability;
use weir_stream::key_slot;

use super::{
    audit::MajorityLoss,
    faults::{DataLoss, machines_of},
};
use crate::{cluster::Cluster, report::spec::Spec, world::Power};

/// Linux's default `vm.dirty_expire_centisecs`.
const WRITE_BACK_EVERY: Duration = Duration::from_secs(30);
/// Added to the sync interval, along with two slow syncs, for the oldest write that may be lost.
const SYNC_SLACK: Duration = Duration::from_millis(500);
/// Delays are rounded to whole ticks, and a client may see a message one tick after it arrives.
const TICK_SLACK: Duration = Duration::from_millis(3);

pub(super) struct PageCaches {
    /// The age up to which a write may be unsynced.
    unsynced_max: Duration,
    /// The longest time that a reply is in flight.
    one_way_max: Duration,
    durability: Durability,
    /// The next write-back of each node.
    write_backs: Vec<Duration>,
    /// By shard and node: replicas that have lost data and have not caught up yet.
    incomplete: BTreeMap<(ShardId, usize), Incomplete>,
    pub(super) majority_losses: Vec<MajorityLoss>,
}

struct Incomplete {
    synced_until: Duration,
    disk: bool,
}

impl PageCaches {
    /// `None` with durability `always`, where nothing that was acknowledged is unsynced.
    pub(super) fn new(spec: &Spec, cluster: &Cluster, seed: u64) -> Option<Self> {
        let interval = match spec.durability {
            Durability::Always => return None,
            Durability::EverySec => Duration::from_secs(1),
            Durability::Os => WRITE_BACK_EVERY,
        };
        for node in &cluster.world.nodes {
            node.disk.lose_all_unsynced_data();
            node.controls.defer_syncs();
        }
        let mut rng = StdRng::seed_from_u64(seed);
        Some(Self {
            unsynced_max: interval + SYNC_SLACK + Duration::from_secs_f64(2.0 * spec.sync.at(1.0) / 1000.0),
            one_way_max: Duration::from_secs_f64(spec.links.rtt_ms_max() / 2000.0) + TICK_SLACK,
            durability: spec.durability,
            write_backs: spec.nodes.iter().map(|_| WRITE_BACK_EVERY.mul_f64(rng.random())).collect(),
            incomplete: BTreeMap::new(),
            majority_losses: Vec::new(),
        })
    }

    /// Does the write-backs that are due, and forgets the losses that replicas have recovered from.
    pub(super) fn poll(&mut self, cluster: &Cluster) {
        for (node, due) in self.write_backs.iter_mut().enumerate() {
            if *due <= cluster.world.now() {
                *due += WRITE_BACK_EVERY;
                if cluster.world.power(node) != Power::Off {
                    cluster.world.nodes[node].disk.write_back();
                }
            }
        }
        self.incomplete.retain(|(shard, node), _| {
            let replica = cluster.node(*node).and_then(|node| node.shards.get(*shard));
            replica.is_none_or(|replica| *replica.group().tail_lost().borrow())
        });
    }

    /// Records `losses`, and allows a rollback of each shard in which they complete a majority.
    pub(super) fn record(
        &mut self,
        losses: &[DataLoss],
        streams: &[String],
        cluster: &mut Cluster,
        map: &ClusterMap,
    ) {
        for shard in &map.shards {
            let machines = machines_of(shard, cluster, map);
            let mut hit = false;
            for loss in losses.iter().filter(|loss| machines.contains(&loss.node)) {
                // The kernel's write-back continues while the process is stopped.
                let last_sync =
                    if self.durability == Durability::Os { cluster.world.now() } else { loss.stopped };
                let synced_until = last_sync.saturating_sub(self.unsynced_max);
                let entry = self.incomplete.entry((shard.id, loss.node));
                entry.or_insert(Incomplete { synced_until, disk: false }).disk |= loss.disk;
                hit = true;
            }
            let incomplete: Vec<_> =
                machines.iter().filter_map(|node| self.incomplete.get(&(shard.id, *node))).collect();
            let Some(synced_until) = synced_until(&incomplete, machines.len()).filter(|_| hit) else {
                continue;
            };
            let incoming = map.migration().filter(|migration| migration.to == shard.id);
            let ranges = shard.slots.iter().chain(incoming.iter().flat_map(|migration| &migration.ranges));
            let owns = |key: &String| ranges.clone().any(|range| range.contains(key_slot(key.as_bytes())));
            self.majority_losses.push(MajorityLoss {
                streams: (0..streams.len()).filter(|stream| owns(&streams[*stream])).collect(),
                replies_until: cluster.world.now() + self.one_way_max,
                synced_until,
                disks_lost: incomplete.iter().filter(|replica| replica.disk).count(),
            });
            cluster.allow_rollback(shard.id.0);
        }
    }
}

/// The time of the oldest write that a majority of `voters` may have lost, or `None` if only a minority lost data.
///
/// An acknowledged write was on a majority, so it survives unless that many replicas had not synced it.
fn synced_until(incomplete: &[&Incomplete], voters: usize) -> Option<Duration> {
    let kept = |replica: &&Incomplete| if replica.disk { Duration::ZERO } else { replica.synced_until };
    let mut times: Vec<Duration> = incomplete.iter().map(kept).collect();
    times.sort_unstable();
    times.get(voters / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_may_be_lost_only_if_a_majority_had_not_synced_it() {
        let power = |second| Incomplete { synced_until: Duration::from_secs(second), disk: false };
        let disk = Incomplete { disk: true, ..power(20) };
        let second = |replicas: &[&Incomplete], voters| synced_until(replicas, voters).map(|at| at.as_secs());
        assert_eq!(second(&[&power(14), &power(1), &power(13)], 3), Some(13));
        assert_eq!(second(&[&disk, &power(13)], 3), Some(13));
        assert_eq!(second(&[&power(1)], 3), None);
        assert_eq!(second(&[&power(1), &power(2)], 4), None);
        assert_eq!(second(&[&power(1), &power(2), &power(9), &power(13)], 5), Some(9));
    }
}
