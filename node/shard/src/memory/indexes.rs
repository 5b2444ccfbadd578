//! Adds up the indexes of all replicas of a node, for the bound that [`IndexLimit`] sets on them.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use weir_stream::MemoryLimit;
use weir_stream::delivery::IndexLimit;

/// The most groups of one shard whose entries the leader reads and proposes at once.
pub(crate) const GROUPS_MAX: usize = 32;

/// The sums over all replicas of a node.
#[derive(Default)]
pub(crate) struct NodeIndexes {
    bytes: AtomicU64,
    groups: AtomicU64,
    /// See [`IndexLimit::concurrent_groups`].
    concurrent_groups: AtomicU64,
}

/// One replica's part of [`NodeIndexes`].
pub(crate) struct ReplicaIndexes {
    node: Arc<NodeIndexes>,
    own: Mutex<Usage>,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Usage {
    bytes: u64,
    groups: u64,
}

impl ReplicaIndexes {
    pub(crate) fn new(node: Arc<NodeIndexes>) -> ReplicaIndexes {
        ReplicaIndexes { node, own: Mutex::default() }
    }

    /// Records the memory of the replica's indexes, and the number of its groups.
    pub(crate) fn observe(&self, bytes: u64, groups: u64) {
        let (mut own, after) = (self.own.lock(), Usage { bytes, groups });
        if *own == after {
            return;
        }
        let replace = |sum: &AtomicU64, old: u64, new: u64| sum.fetch_add(new.wrapping_sub(old), Relaxed);
        let concurrent = |usage: Usage| if usage.bytes > 0 { usage.groups.min(GROUPS_MAX as u64) } else { 0 };
        replace(&self.node.bytes, own.bytes, bytes);
        replace(&self.node.groups, own.groups, groups);
        replace(&self.node.concurrent_groups, concurrent(*own), concurrent(after));
        *own = after;
    }

    /// The bound on the node's indexes under the limit `memory`.
    pub(crate) fn limit(&self, memory: MemoryLimit) -> IndexLimit {
        let (node, own) = (&self.node, self.own.lock());
        IndexLimit {
            memory,
            index_bytes_elsewhere: node.bytes.load(Relaxed).saturating_sub(own.bytes),
            groups: node.groups.load(Relaxed),
            concurrent_groups: node.concurrent_groups.load(Relaxed),
        }
    }

    /// Whether the replica has any index, rate or pause.
    pub(crate) fn any(&self) -> bool {
        self.own.lock().bytes > 0
    }
}

impl Drop for ReplicaIndexes {
    fn drop(&mut self) {
        self.observe(0, 0);
    }
}
