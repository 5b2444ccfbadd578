use super::*;
use crate::fixtures::{cluster, settle};

fn balance(map: &mut ClusterMap) -> BTreeMap<GroupId, Vec<NodeId>> {
    let planned =
        goals(map, &map.nodes.iter().map(|node| node.number).collect(), &Usage::default(), Effort::Balance);
    settle(map, &planned);
    planned
}

fn spread(map: &ClusterMap, counts: impl Fn(&[NodeId], NodeId) -> bool) -> usize {
    let count = |node| map.shards.iter().filter(|shard| counts(&shard.replicas, node)).count();
    let counts: Vec<_> = map.nodes.iter().map(|node| count(node.number)).collect();
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn balancing_is_even_and_a_second_run_moves_nothing() {
    for (nodes, shards, replicas) in
        [(3, 3, 3), (4, 3, 3), (5, 5, 3), (5, 3, 5), (7, 30, 3), (9, 4, 1), (30, 1024, 3)]
    {
        let mut map = cluster(&vec![""; nodes], 1, shards);
        map.membership.replication = replicas;
        let first = balance(&mut map);
        assert!(map.shards.iter().all(|s| BTreeSet::from_iter(&s.replicas).len() == replicas as usize));
        assert!(spread(&map, |set, node| set.contains(&node)) <= 1, "{first:?}");
        assert!(spread(&map, |set, node| set[0] == node) <= 1, "{first:?}");
        assert_eq!(balance(&mut map), first);
    }
}

#[test]
fn a_fourth_node_gets_only_its_share() {
    let mut map = cluster(&[""; 4], 3, 8);
    balance(&mut map);
    assert_eq!(map.shards.iter().filter(|shard| shard.replicas.contains(&4)).count(), 6);
}

#[test]
fn three_zones_survive_the_loss_of_one_however_uneven_they_are() {
    for (zones, meta_voters) in [(&["a", "a", "b", "b", "c", "c"][..], 5), (&["a", "a", "a", "b", "c"], 3)] {
        let mut map = cluster(zones, 3, 6);
        assert!(zone_warnings(&map)[0].ends_with(": run `weir rebalance`"));
        assert_eq!(balance(&mut map)[&META].len(), meta_voters);
        assert_eq!(zone_warnings(&map), [""; 0]);
    }
    assert!(zone_warnings(&cluster(&["a", "a", "b"], 3, 1))[0].contains("add nodes in other zones"));
}

#[test]
fn a_dead_node_gets_no_replica() {
    let planned = goals(&cluster(&[""; 5], 3, 6), &[1, 2, 3, 5].into(), &Usage::default(), Effort::Balance);
    assert!(planned.values().all(|goal| !goal.contains(&4)));
    assert!(planned.values().any(|goal| goal.contains(&5)));
}
