//! Adds up the bookkeeping of all replicas of a node, for its [`Budget`].

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::Notify;
use weir_cluster::topology::ReplicaMemory;
use weir_stream::{Bookkeeping, Budget, MemoryLimit, Rules};

/// The most groups of one shard whose entries the leader reads and proposes at once.
pub(crate) const GROUPS_MAX: usize = 32;
/// Each time a replica has grown by this much, the node's leaders check whether ended job records must shrink.
const GROWTH_STEP_BYTES: u64 = 256 << 10;

/// The sums over all replicas of a node.
#[derive(Default)]
pub(crate) struct NodeBookkeeping {
    bytes: AtomicU64,
    index_bytes: AtomicU64,
    replayed_bytes: AtomicU64,
    promised_bytes: AtomicU64,
    ended_bytes: AtomicU64,
    result_bytes: AtomicU64,
    offloadable_bytes: AtomicU64,
    groups: AtomicU64,
    /// See [`Budget::concurrent_groups`].
    concurrent_groups: AtomicU64,
    /// The newest rules that any replica has had.
    rules: Mutex<Rules>,
    grown: Notify,
}

impl NodeBookkeeping {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn rules(&self) -> Rules {
        *self.rules.lock()
    }
}

/// The memory of all replicas of a node at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeMemory {
    /// Includes the bookkeeping.
    pub(crate) pinned_bytes: u64,
    pub(crate) bookkeeping_bytes: u64,
    pub(crate) rules: Rules,
}

impl NodeMemory {
    /// The part that counts toward `maxmemory`.
    pub(crate) fn charged_bytes(&self, maxmemory: u64, reserve_bytes: u64) -> u64 {
        let uncharged = Budget::uncharged_bytes(maxmemory, reserve_bytes, self.bookkeeping_bytes, self.rules);
        self.pinned_bytes.saturating_sub(uncharged)
    }
}

/// One replica's part of [`NodeBookkeeping`].
pub(crate) struct ReplicaBookkeeping {
    node: Arc<NodeBookkeeping>,
    own: Mutex<Usage>,
    /// The least memory that the replica has had since it last reported growth.
    low_bytes: AtomicU64,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Usage {
    bytes: u64,
    index_bytes: u64,
    replayed_bytes: u64,
    promised_bytes: u64,
    ended_bytes: u64,
    result_bytes: u64,
    offloadable_bytes: u64,
    groups: u64,
    rules: Rules,
}

impl ReplicaBookkeeping {
    pub(crate) fn new(node: Arc<NodeBookkeeping>) -> ReplicaBookkeeping {
        ReplicaBookkeeping { node, own: Mutex::default(), low_bytes: AtomicU64::new(0) }
    }

    /// Records the replica's bookkeeping, the number of its groups, and its rules.
    pub(crate) fn observe(&self, all: Bookkeeping, groups: u64, rules: Rules) {
        let Bookkeeping {
            bytes,
            index_bytes,
            replayed_bytes,
            promised_bytes,
            ended_bytes,
            result_bytes,
            offloadable_bytes,
            ..
        } = all;
        let (mut own, after) = (
            self.own.lock(),
            Usage {
                bytes,
                index_bytes,
                replayed_bytes,
                promised_bytes,
                ended_bytes,
                result_bytes,
                offloadable_bytes,
                groups,
                rules,
            },
        );
        if *own == after {
            return;
        }
        if rules > own.rules {
            let mut newest = self.node.rules.lock();
            *newest = rules.max(*newest);
        }
        let replace = |sum: &AtomicU64, old: u64, new: u64| sum.fetch_add(new.wrapping_sub(old), Relaxed);
        let concurrent =
            |usage: Usage| if usage.index_bytes > 0 { usage.groups.min(GROUPS_MAX as u64) } else { 0 };
        replace(&self.node.bytes, own.bytes, bytes);
        replace(&self.node.index_bytes, own.index_bytes, index_bytes);
        replace(&self.node.replayed_bytes, own.replayed_bytes, replayed_bytes);
        replace(&self.node.promised_bytes, own.promised_bytes, promised_bytes);
        replace(&self.node.ended_bytes, own.ended_bytes, ended_bytes);
        replace(&self.node.result_bytes, own.result_bytes, result_bytes);
        replace(&self.node.offloadable_bytes, own.offloadable_bytes, offloadable_bytes);
        replace(&self.node.groups, own.groups, groups);
        replace(&self.node.concurrent_groups, concurrent(*own), concurrent(after));
        *own = after;
    }

    /// Records the replica's memory, for [`ReplicaBookkeeping::grown`].
    pub(crate) fn observe_growth(&self, bytes: u64) {
        if self.node.ended_bytes.load(Relaxed) + self.node.offloadable_bytes.load(Relaxed) > 0
            && bytes >= self.low_bytes.fetch_min(bytes, Relaxed) + GROWTH_STEP_BYTES
        {
            self.low_bytes.store(bytes, Relaxed);
            self.node.grown.notify_waiters();
        }
    }

    /// Waits until any replica has grown, on a node whose job records could give up memory.
    pub(crate) async fn grown(&self) {
        self.node.grown.notified().await;
    }

    /// The bookkeeping of all replicas of the node.
    pub(crate) fn node_bytes(&self) -> u64 {
        self.node.bytes()
    }

    /// Describes this replica to the peers. It has `pinned_bytes` in all.
    pub(crate) fn report(&self, pinned_bytes: u64) -> ReplicaMemory {
        let Usage { bytes, groups, .. } = *self.own.lock();
        ReplicaMemory { data_bytes: pinned_bytes.saturating_sub(bytes), bookkeeping_bytes: bytes, groups }
    }

    /// The node's budget under the limit `memory`.
    pub(crate) fn budget(&self, memory: MemoryLimit, reserve_bytes: u64) -> Budget {
        let (node, own) = (&self.node, self.own.lock());
        Budget {
            memory,
            reserve_bytes,
            bookkeeping_cap: i64::MAX,
            pool_cap: u64::MAX,
            left_on_followers: u64::MAX,
            index_bytes_elsewhere: node.index_bytes.load(Relaxed).saturating_sub(own.index_bytes),
            replayed_elsewhere: node.replayed_bytes.load(Relaxed).saturating_sub(own.replayed_bytes),
            promised_elsewhere: node.promised_bytes.load(Relaxed).saturating_sub(own.promised_bytes),
            ended_elsewhere: node.ended_bytes.load(Relaxed).saturating_sub(own.ended_bytes),
            results_elsewhere: node.result_bytes.load(Relaxed).saturating_sub(own.result_bytes),
            bookkeeping_elsewhere: node.bytes.load(Relaxed).saturating_sub(own.bytes),
            groups: node.groups.load(Relaxed),
            concurrent_groups: node.concurrent_groups.load(Relaxed),
        }
    }
}

impl Drop for ReplicaBookkeeping {
    fn drop(&mut self) {
        self.observe(Bookkeeping::default(), 0, Rules::default());
    }
}
