//! Bounds what a leader accepts by the memory of its followers, which must apply whatever it commits.
//!
//! A follower's usage is estimated as this node's, corrected for the shards that only one of the two holds. The growth of
//! the shards that they have in common therefore counts at once, however old the follower's report is.

use crate::memory::budget::NodeMemory;
use crate::planted;
use std::collections::BTreeMap;
use weir_cluster::ShardId;
use weir_cluster::topology::{MemoryReport, ReplicaMemory, View};
use weir_raft::NodeId;
use weir_stream::Budget;

/// A follower's limit, and how much more it holds than this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FollowerLimit {
    maxmemory: u64,
    reserve_bytes: u64,
    groups: u64,
    extra_data_bytes: i64,
    extra_bookkeeping_bytes: i64,
    /// The part of its arriving replicas for which sealing will make room. It is left out of `extra_data_bytes`.
    sealed_for_arrivals_bytes: i64,
    /// Only then does it stop writes. A node that is down or sick catches up later, and may then exceed its limit.
    is_healthy: bool,
}

/// The limits of the peers that can run out of memory before this node, whose current report is `own`. While replicas are
/// moving to this node, it is among them, as it will be once they have arrived.
pub(crate) fn limits(own: &MemoryReport, view: &View) -> Vec<(NodeId, FollowerLimit)> {
    let arriving = |shard: &ShardId| !view.map.voters(shard.group()).contains(&view.me);
    let arriving = Vec::from_iter(own.replicas.keys().copied().filter(arriving));
    let limit = |(node, report): (NodeId, MemoryReport)| {
        let is_healthy = view.reachable(node) && view.symptom(node).is_none();
        let limit = FollowerLimit::of(&report, own, &arriving, is_healthy)?;
        Some((node, limit.after_sealing(view.arriving_bytes(node).min(report.sealable_bytes))))
    };
    let mut limits = Vec::from_iter(caught_up_reports(own, &arriving, view).into_iter().filter_map(limit));
    let arriving_bytes = view.arriving_bytes(view.me);
    if arriving_bytes > 0 && own.maxmemory > 0 {
        let future = FollowerLimit {
            maxmemory: own.maxmemory,
            reserve_bytes: own.reserve_bytes,
            groups: 0,
            extra_data_bytes: arriving_bytes as i64,
            extra_bookkeeping_bytes: 0,
            sealed_for_arrivals_bytes: 0,
            is_healthy: true,
        };
        limits.push((view.me, future.after_sealing(arriving_bytes.min(own.sealable_bytes))));
    }
    limits
}

/// The peers' reports as they will be once their replicas, including those that are moving there, have caught up.
fn caught_up_reports(
    own: &MemoryReport,
    arriving: &[ShardId],
    view: &View,
) -> BTreeMap<NodeId, MemoryReport> {
    let mut reports = BTreeMap::from_iter(view.peers_memory().map(|(node, report)| (node, report.clone())));
    for shard in &view.map.shards {
        let of_leader = || {
            let leader = view.live_leader(shard.id)?.number;
            view.peers_memory().find(|(node, _)| *node == leader)?.1.replicas.get(&shard.id)
        };
        let complete = own.replicas.get(&shard.id).filter(|_| !arriving.contains(&shard.id));
        let Some(newest) = complete.or_else(of_leader) else { continue };
        for node in view.map.goal(shard.id.group()) {
            let Some(report) = reports.get_mut(&node) else { continue };
            let replica = report.replicas.entry(shard.id).or_insert(*newest);
            replica.data_bytes = replica.data_bytes.max(newest.data_bytes);
            replica.bookkeeping_bytes = replica.bookkeeping_bytes.max(newest.bookkeeping_bytes);
        }
    }
    reports
}

impl FollowerLimit {
    /// Returns `None` if the follower has no limit, or if this node's own budget already protects it. This node has only a
    /// part of the `arriving` shards, so they do not count as common.
    fn of(
        follower: &MemoryReport,
        own: &MemoryReport,
        arriving: &[ShardId],
        is_healthy: bool,
    ) -> Option<FollowerLimit> {
        let is_common = |shard: &ShardId| {
            own.replicas.contains_key(shard)
                && follower.replicas.contains_key(shard)
                && !arriving.contains(shard)
        };
        let has_other_shards = !follower.replicas.keys().all(is_common);
        let has_lower_limit = own.maxmemory == 0 || follower.maxmemory < own.maxmemory;
        let extra = |amount: fn(&ReplicaMemory) -> u64| {
            let sum = |node: &MemoryReport| -> i64 {
                let others = node.replicas.iter().filter(|(shard, _)| !is_common(shard));
                others.map(|(_, replica)| amount(replica) as i64).sum()
            };
            sum(follower) - sum(own)
        };
        (follower.maxmemory > 0 && (has_other_shards || has_lower_limit)).then(|| FollowerLimit {
            maxmemory: follower.maxmemory,
            reserve_bytes: follower.reserve_bytes,
            groups: follower.replicas.values().map(|replica| replica.groups).sum(),
            extra_data_bytes: extra(|replica| replica.data_bytes),
            extra_bookkeeping_bytes: extra(|replica| replica.bookkeeping_bytes),
            sealed_for_arrivals_bytes: 0,
            is_healthy,
        })
    }

    /// Writes need not wait for room that only an arriving replica needs, because that replica waits for it.
    fn after_sealing(self, bytes: u64) -> FollowerLimit {
        let bytes = bytes as i64;
        FollowerLimit {
            extra_data_bytes: self.extra_data_bytes - bytes,
            sealed_for_arrivals_bytes: bytes,
            ..self
        }
    }

    /// The limit that decides how much a leader with `maxmemory` seals. It counts the arriving replicas in full, and also
    /// a lower `maxmemory`, because sealing refuses no write.
    pub(crate) fn for_sealing(self, maxmemory: u64) -> FollowerLimit {
        let lacking_bytes = maxmemory.saturating_sub(self.maxmemory) as i64;
        let extra_data_bytes = self.extra_data_bytes + self.sealed_for_arrivals_bytes + lacking_bytes;
        FollowerLimit { extra_data_bytes, sealed_for_arrivals_bytes: 0, ..self }
    }

    /// How much less room for users' data the follower has than this node, which has the memory `own` and these limits.
    ///
    /// A lower `maxmemory` on the follower counts as equal to this node's, so that one node's setting stops no other.
    pub(crate) fn excess_bytes(&self, own: NodeMemory, maxmemory: u64, reserve_bytes: u64) -> u64 {
        if !self.is_healthy || planted::ignores_followers_memory() {
            return 0;
        }
        let extra_bytes = self.extra_data_bytes + self.extra_bookkeeping_bytes;
        let theirs = NodeMemory {
            pinned_bytes: own.pinned_bytes.saturating_add_signed(extra_bytes),
            bookkeeping_bytes: own.bookkeeping_bytes.saturating_add_signed(self.extra_bookkeeping_bytes),
            ..own
        };
        let limit = self.maxmemory.max(maxmemory);
        let charged_bytes = theirs.charged_bytes(limit, self.reserve_bytes.max(reserve_bytes));
        charged_bytes
            .saturating_sub(limit - maxmemory)
            .saturating_sub(own.charged_bytes(maxmemory, reserve_bytes))
    }

    /// Lowers the bookkeeping in the budget of this node, which holds `data_bytes` apart from its bookkeeping.
    pub(crate) fn fit(&self, budget: Budget, data_bytes: u64) -> Budget {
        let data_bytes = data_bytes.saturating_add_signed(self.extra_data_bytes);
        let left_bytes = Budget::bookkeeping_max_for(self.maxmemory, data_bytes);
        let left_on_followers = budget.left_on_followers.min(left_bytes.unsigned_abs());
        Budget { groups: budget.groups.max(self.groups), left_on_followers, ..budget }.capped(
            left_bytes.saturating_sub(self.extra_bookkeeping_bytes),
            Budget::pool_for(self.reserve_bytes),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::ReplicaBookkeeping;
    use weir_stream::{Machine, MemoryLimit, Rules};

    const MIB: u64 = 1 << 20;

    fn report(maxmemory: u64, replicas: &[(ShardId, u64, u64)]) -> MemoryReport {
        let replicas = replicas.iter().map(|(shard, data, bookkeeping)| {
            (
                *shard,
                ReplicaMemory { data_bytes: data * MIB, bookkeeping_bytes: bookkeeping * MIB, groups: 1 },
            )
        });
        MemoryReport {
            maxmemory: maxmemory * MIB,
            reserve_bytes: 12 * MIB,
            replicas: replicas.collect(),
            sealable_bytes: 0,
        }
    }

    /// The pool of a leader with 80 MiB, which holds the empty shard 0 and 10 MiB in shard 1.
    fn pool_beside(follower: MemoryReport) -> Option<u64> {
        let own = report(80, &[(ShardId(0), 0, 0), (ShardId(1), 10, 0)]);
        let memory = MemoryLimit { bytes_max: own.maxmemory, bytes_elsewhere: 10 * MIB, evicts: true };
        let budget = ReplicaBookkeeping::new(Default::default()).budget(memory, own.reserve_bytes);
        Some(
            FollowerLimit::of(&follower, &own, &[], true)?.fit(budget, 10 * MIB).pool_bytes(&Machine::new())
                / MIB,
        )
    }

    #[test]
    fn a_healthy_follower_with_more_data_takes_from_the_room_of_the_leader() {
        let own = report(80, &[(ShardId(0), 5, 0), (ShardId(1), 10, 0)]);
        let memory = NodeMemory { pinned_bytes: 15 * MIB, bookkeeping_bytes: 0, rules: Rules::Level9 };
        let excess = |maxmemory, (data, bookkeeping), is_healthy| {
            let follower = report(maxmemory, &[(ShardId(0), 1, 0), (ShardId(2), data, bookkeeping)]);
            let limit = FollowerLimit::of(&follower, &own, &[], is_healthy).unwrap();
            limit.excess_bytes(memory, 80 * MIB, 12 * MIB) / MIB
        };
        assert_eq!(excess(80, (60, 0), true), 60 - 10);
        assert_eq!(excess(80, (60, 0), false), 0);
        assert_eq!(excess(80, (4, 0), true), 0);
        assert_eq!(excess(100, (60, 0), true), 60 - 10 - 20);
        assert_eq!(excess(16, (60, 0), true), 60 - 10, "a lower limit counts as the leader's");
        assert_eq!(excess(80, (30, 30), true), 60 - 10 - 4, "the reserve covers 4 MiB of bookkeeping");
    }

    #[test]
    fn a_replica_that_is_moving_to_the_leader_still_counts_on_the_follower() {
        let own = report(80, &[(ShardId(0), 5, 0), (ShardId(1), 2, 0)]);
        let follower = report(80, &[(ShardId(0), 5, 0), (ShardId(1), 70, 0)]);
        let limit = FollowerLimit::of(&follower, &own, &[ShardId(1)], true).unwrap();
        assert_eq!(limit.extra_data_bytes, 68 * MIB as i64);
    }

    #[test]
    fn the_pool_is_what_the_follower_has_left() {
        let (shared, stale) = ((ShardId(0), 0, 0), (ShardId(1), 70, 0));
        assert_eq!(pool_beside(report(80, &[shared, stale])), None);
        assert_eq!(pool_beside(report(0, &[shared, (ShardId(2), 500, 0)])), None);
        assert_eq!(pool_beside(report(16, &[shared, stale])), Some(14 - 10 + 2));
        assert_eq!(pool_beside(report(16, &[shared])), Some(14 + 2));
        assert_eq!(pool_beside(report(80, &[shared, (ShardId(2), 30, 30)])), Some(70 - 60 + 2));
        // Another leader's groups have used half of the follower's pool.
        assert_eq!(pool_beside(report(80, &[shared, (ShardId(2), 90, 1)])), Some(1));
    }
}
