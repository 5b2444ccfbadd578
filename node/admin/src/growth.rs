//! The number of shards that a cluster needs to use all of its nodes.

use crate::{NodeState, Status};

/// The fullest node may hold this many percent more replicas than the average one.
const UNEVEN_PERCENT: usize = 10;

/// The least number of shards, from `shards` up, with which each of `nodes` leads one and all hold about as many.
///
/// A single shard stays, because a second one ends cross-slot commands. So do the shards of a cluster in which each node
/// holds everything.
pub fn advised_shards(shards: usize, nodes: usize, replication: usize) -> usize {
    if shards <= 1 || nodes <= replication {
        return shards;
    }
    let is_even = |count: &usize| {
        let replicas = count * replication;
        replicas.div_ceil(nodes) * nodes * 100 <= replicas * (100 + UNEVEN_PERCENT)
    };
    // A multiple of `nodes` is even.
    (shards.max(nodes)..shards + 2 * nodes).find(is_even).unwrap_or(shards)
}

impl Status {
    /// The number of members that may hold replicas, whether or not they are up.
    pub fn active_nodes(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| matches!(node.state, NodeState::Active | NodeState::Replacing))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_leads_and_holds_its_share() {
        for (shards, nodes, advised) in
            [(3, 3, 3), (2, 3, 2), (3, 4, 4), (3, 9, 9), (9, 5, 10), (30, 4, 30), (1, 9, 1)]
        {
            assert_eq!(advised_shards(shards, nodes, 3), advised, "{shards} shards on {nodes} nodes");
            assert_eq!(advised_shards(advised, nodes, 3), advised);
        }
    }
}
