//! Identifiers that are stored and sent between nodes.

/// The Raft group of the cluster map.
pub const META: weir_store::GroupId = weir_store::GroupId(0);

/// Number of a shard, `0..`. Its Raft group is `ShardId + 1`; group 0 is the meta group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ShardId(pub u32);

impl ShardId {
    /// The shard that `group` replicates; `None` for the meta group.
    pub fn of(group: weir_store::GroupId) -> Option<ShardId> {
        group.0.checked_sub(1).map(ShardId)
    }

    /// The Raft group that replicates this shard.
    pub fn group(self) -> weir_store::GroupId {
        weir_store::GroupId(self.0 + 1)
    }
}
