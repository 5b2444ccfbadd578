//! The first cluster map.

use crate::placement::{Effort, goals};
use crate::usage::Usage;
use weir_cluster::identity::{Founder, Founding};
use weir_cluster::ids::META;
use weir_cluster::level::Feature;
use weir_cluster::map::membership::{Edit, NodeDetails};
use weir_cluster::map::{ClusterMap, ClusterSettings, NodeEntry, initial_shards};
use weir_raft::NodeId;

/// Returns the first cluster map, which is the same on every initial member. Its shards have no `hex` yet.
/// Returns `None` on a node that is not an initial member.
pub fn first_map(founding: &Founding) -> Option<ClusterMap> {
    if founding.nodes.is_empty() {
        return None;
    }
    let numbers: Vec<NodeId> = (1..=founding.nodes.len() as NodeId).collect();
    let mut map = ClusterMap {
        epoch: 1,
        cluster_id: founding.cluster_id.clone(),
        nodes: founding
            .nodes
            .iter()
            .zip(1..)
            .map(|(founder, number)| entry(founding, founder, number))
            .collect(),
        shards: initial_shards(&numbers, founding.replicas, vec![String::new(); founding.shards as usize]),
        settings: ClusterSettings {
            durability: founding.durability,
            stream_node_max_entries: founding.stream_node_max_entries,
            stream_node_max_bytes: founding.stream_node_max_bytes,
        },
        ..ClusterMap::default()
    };
    if founding.level.has(Feature::Membership) {
        map.edit(Edit::SetLevel(founding.level));
    }
    if map.nodes.iter().any(|node| !node.details.zone.is_empty()) {
        let goals = goals(&map, &numbers.into_iter().collect(), &Usage::default(), Effort::Balance);
        map.membership.meta_voters.clone_from(&goals[&META]);
        for shard in &mut map.shards {
            shard.replicas.clone_from(&goals[&shard.id.group()]);
        }
    }
    Some(map)
}

fn entry(founding: &Founding, founder: &Founder, number: NodeId) -> NodeEntry {
    let node = NodeEntry {
        number,
        name: founder.member.name.clone(),
        id: founder.id.clone(),
        host: founder.advertise.clone(),
        peer_host: founder.member.host.clone(),
        port: founder.member.port,
        details: NodeDetails::default(),
    };
    match founder.location.clone().filter(|_| founding.level.has(Feature::Membership)) {
        Some(location) => {
            location.assign(NodeEntry { details: NodeDetails { key: founder.key, ..node.details }, ..node })
        }
        None => node,
    }
}
