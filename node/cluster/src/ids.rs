//! Identifiers that are stored and sent between nodes.

/// Number of a shard, `0..`. Its Raft group is `ShardId + 1`; group 0 is the meta group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ShardId(pub u32);

impl ShardId {
    /// The Raft group that replicates this shard.
    pub fn group(self) -> weir_store::GroupId {
        weir_store::GroupId(self.0 + 1)
    }
}
