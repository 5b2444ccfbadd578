//! Lists and names the Raft groups of a cluster map.

use weir_cluster::ShardId;
use weir_cluster::map::{ClusterMap, ShardEntry};
use weir_store::GroupId;

/// The shards that are not being removed.
pub(crate) fn lasting(map: &ClusterMap) -> impl Iterator<Item = &ShardEntry> {
    map.shards.iter().filter(|shard| !map.resharding.retiring.contains(&shard.id))
}

/// A group's name, for messages.
pub(crate) fn group_name(group: GroupId) -> String {
    ShardId::of(group).map_or_else(|| "the metadata group".to_owned(), |shard| format!("shard {}", shard.0))
}

/// Names the first few of `groups`.
pub(crate) fn group_list(groups: &[GroupId]) -> String {
    const SHOWN: usize = 6;
    let names = groups.iter().take(SHOWN).map(|group| group_name(*group)).collect::<Vec<_>>().join(", ");
    if groups.len() > SHOWN { format!("{names} and {} more", groups.len() - SHOWN) } else { names }
}
