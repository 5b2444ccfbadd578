//! Bounds a leader's bookkeeping by the memory of its followers, which must apply whatever it commits.
//!
//! A follower's usage is estimated as this node's, corrected for the shards that only one of the two holds. The growth of
//! the shards that they have in common therefore counts at once, however old the follower's report is.

use weir_cluster::topology::{MemoryReport, ReplicaMemory};
use weir_stream::Budget;

/// A follower's limit, and how much more it holds than this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FollowerLimit {
    maxmemory: u64,
    reserve_bytes: u64,
    groups: u64,
    extra_data_bytes: i64,
    extra_bookkeeping_bytes: i64,
}

impl FollowerLimit {
    /// Returns `None` if the follower has no limit, or if this node's own budget already protects it.
    pub(crate) fn of(follower: &MemoryReport, own: &MemoryReport) -> Option<FollowerLimit> {
        let has_other_shards = follower.replicas.keys().any(|shard| !own.replicas.contains_key(shard));
        let has_lower_limit = own.maxmemory == 0 || follower.maxmemory < own.maxmemory;
        let extra = |amount: fn(&ReplicaMemory) -> u64| {
            sum_of_unshared(follower, own, amount) - sum_of_unshared(own, follower, amount)
        };
        (follower.maxmemory > 0 && (has_other_shards || has_lower_limit)).then(|| FollowerLimit {
            maxmemory: follower.maxmemory,
            reserve_bytes: follower.reserve_bytes,
            groups: follower.replicas.values().map(|replica| replica.groups).sum(),
            extra_data_bytes: extra(|replica| replica.data_bytes),
            extra_bookkeeping_bytes: extra(|replica| replica.bookkeeping_bytes),
        })
    }

    /// Lowers the budget of this node, which holds `data_bytes` apart from its bookkeeping.
    pub(crate) fn fit(&self, budget: Budget, data_bytes: u64) -> Budget {
        let data_bytes = data_bytes.saturating_add_signed(self.extra_data_bytes);
        let bookkeeping_cap = Budget::bookkeeping_max_for(self.maxmemory, data_bytes)
            .saturating_sub(self.extra_bookkeeping_bytes);
        Budget { groups: budget.groups.max(self.groups), ..budget }
            .capped(bookkeeping_cap, Budget::pool_for(self.reserve_bytes))
    }
}

/// Adds up `amount` over the shards that `node` holds and `other` does not.
fn sum_of_unshared(node: &MemoryReport, other: &MemoryReport, amount: fn(&ReplicaMemory) -> u64) -> i64 {
    let unshared = node.replicas.iter().filter(|(shard, _)| !other.replicas.contains_key(shard));
    unshared.map(|(_, replica)| amount(replica) as i64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::ReplicaBookkeeping;
    use weir_cluster::ShardId;
    use weir_stream::{Machine, MemoryLimit};

    const MIB: u64 = 1 << 20;

    fn report(maxmemory: u64, replicas: &[(ShardId, u64, u64)]) -> MemoryReport {
        let replicas = replicas.iter().map(|(shard, data, bookkeeping)| {
            (
                *shard,
                ReplicaMemory { data_bytes: data * MIB, bookkeeping_bytes: bookkeeping * MIB, groups: 1 },
            )
        });
        MemoryReport { maxmemory: maxmemory * MIB, reserve_bytes: 12 * MIB, replicas: replicas.collect() }
    }

    /// The pool of a leader with 80 MiB, which holds the empty shard 0 and 10 MiB in shard 1.
    fn pool_beside(follower: MemoryReport) -> Option<u64> {
        let own = report(80, &[(ShardId(0), 0, 0), (ShardId(1), 10, 0)]);
        let memory = MemoryLimit { bytes_max: own.maxmemory, bytes_elsewhere: 10 * MIB, evicts: true };
        let budget = ReplicaBookkeeping::new(Default::default()).budget(memory, own.reserve_bytes);
        Some(FollowerLimit::of(&follower, &own)?.fit(budget, 10 * MIB).pool_bytes(&Machine::new()) / MIB)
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
