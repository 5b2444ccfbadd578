//! Cluster maps for unit tests.

use crate::survey::{Answer, Survey};
use std::collections::BTreeMap;
use weir_cluster::level::Level;
use weir_cluster::map::membership::{Change, Edit, Floor, NodeDetails};
use weir_cluster::map::{ClusterMap, NodeEntry, initial_shards};
use weir_raft::NodeId;
use weir_store::GroupId;

/// One node per entry of `zones`. The first `founders` hold every shard.
pub(crate) fn cluster(zones: &[&str], founders: usize, shards: usize) -> ClusterMap {
    let mut nodes = zones.iter().zip(1..).map(|(zone, number)| NodeEntry {
        number,
        name: format!("n{number}"),
        id: format!("id{number}"),
        port: 7000 + number as u16,
        details: NodeDetails { zone: (*zone).to_owned(), ..NodeDetails::default() },
        ..NodeEntry::default()
    });
    let numbers: Vec<NodeId> = (1..=founders as NodeId).collect();
    let shards = initial_shards(&numbers, founders as u32, vec![String::new(); shards]);
    let mut map = ClusterMap {
        epoch: 1,
        nodes: nodes.by_ref().take(founders).collect(),
        shards,
        ..ClusterMap::default()
    };
    map.edit(Edit::SetLevel(Level::NEWEST));
    nodes.for_each(|node| map.edit(Edit::put(node)));
    map
}

/// Moves groups to their goals in one change.
pub(crate) fn settle(map: &mut ClusterMap, goals: &BTreeMap<GroupId, Vec<NodeId>>) {
    let base = map.membership.version;
    let floor = Floor { term: 1, index: base + 1 };
    let edits = goals
        .iter()
        .flat_map(|(group, goal)| [Edit::Move(group.0, goal.clone()), Edit::Settle(group.0, floor)]);
    assert!(map.change_membership(Change { id: 0, base, edits: edits.collect() }));
}

/// Every node but the `dead` ones replies, and every group with a live majority has a leader.
pub(crate) fn survey(map: &ClusterMap, dead: &[NodeId]) -> Survey {
    let has_majority =
        |voters: Vec<NodeId>| voters.iter().filter(|n| !dead.contains(n)).count() * 2 > voters.len();
    let leads = map.groups().filter(|group| has_majority(map.voters(*group))).map(|group| group.0).collect();
    let answer =
        Answer { newest: Level::NEWEST, leads, dead: dead.iter().copied().collect(), starting: false };
    let live = map.nodes.iter().filter(|node| !dead.contains(&node.number));
    Survey(live.map(|node| (node.number, Ok(answer.clone()))).collect())
}
