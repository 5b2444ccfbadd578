use super::*;
use crate::handlers::cluster::lines;
use crate::handlers::cluster::tests::{topology, view};
use weir_cluster::ShardId;
use weir_cluster::level::Level;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::Edit;
use weir_cluster::topology::{Leadership, ReplicaPorts, ReplicaReport, Topology};

/// Rows as (first, last, ports).
fn rows(reply: Reply) -> Vec<(i64, i64, Vec<i64>)> {
    let Reply::Array(rows) = reply else { panic!() };
    let int = |r: &Reply| if let Reply::Int(n) = r { *n } else { panic!("{r:?}") };
    rows.iter()
        .map(|row| {
            let Reply::Array(parts) = row else { panic!() };
            let ports =
                parts[2..].iter().map(|node| if let Reply::Array(n) = node { int(&n[1]) } else { panic!() });
            (int(&parts[0]), int(&parts[1]), ports.collect())
        })
        .collect()
}

#[test]
fn every_leader_appears_first_and_last_as_a_leader() {
    let rows = rows(slots(&view(1, &[2, 3, 1]), false));
    assert_eq!(
        rows,
        [
            (0, 0, vec![7002]),
            (5461, 5461, vec![7003]),
            (10922, 10922, vec![7001]),
            (1, 5459, vec![7002, 7001, 7003]),
            (5462, 10920, vec![7003, 7002, 7001]),
            (10923, 16382, vec![7001, 7003, 7002]),
            (5460, 5460, vec![7002]),
            (10921, 10921, vec![7003]),
            (16383, 16383, vec![7001]),
        ]
    );
}

#[test]
fn a_leader_of_two_shards_has_one_first_row() {
    let rows = rows(slots(&view(1, &[2, 2, 1]), false));
    assert_eq!(rows[..2], [(0, 0, vec![7002]), (10922, 10922, vec![7001])]);
    assert_eq!(rows[3], (5461, 10920, vec![7002, 7003, 7001]));
    assert_eq!(rows.iter().map(|(first, last, _)| last - first + 1).sum::<i64>(), 16384);
}

#[test]
fn slots_of_an_unreachable_leader_are_listed_with_a_reachable_node() {
    let topology = topology(1);
    let heard = |leader| Leadership { term: 4, leader: Some(leader), serving: Some(true) };
    topology.observe(ShardId(0), heard(2), 2);
    topology.observe(ShardId(1), heard(3), 3);
    for _ in 0..10 {
        topology.missed(2);
    }
    let rows = rows(slots(&topology.view(), false));
    assert_eq!(rows.iter().map(|(first, last, _)| last - first + 1).sum::<i64>(), 16384, "{rows:?}");
    let named =
        |slot: i64| rows.iter().find(|(first, last, _)| (*first..=*last).contains(&slot)).unwrap().2[0];
    assert_eq!((named(5), named(7000)), (7001, 7003));
    // No leader of the third shard has ever been announced.
    assert_eq!(named(16383), 7001);
    assert!(rows.iter().all(|(_, _, ports)| !ports.contains(&7002)), "{rows:?}");
}

#[test]
fn shards_show_the_leader_first_as_master() {
    let Reply::Array(shards) = shards(&view(1, &[2, 3, 1])) else { panic!() };
    let Reply::Map(first) = &shards[0] else { panic!() };
    let Reply::Array(nodes) = &first[1].1 else { panic!() };
    let Reply::Map(node) = &nodes[0] else { panic!() };
    assert_eq!((node[1].1.clone(), node[4].1.clone()), (Reply::Int(7002), bulk("master")));
    assert_eq!(nodes.len(), 3);
}

#[test]
fn a_new_replica_is_loading_and_has_no_slots_row_until_it_leads() {
    let topology = topology(1);
    let mut map = ClusterMap::clone(&topology.map());
    map.shards.truncate(1);
    map.edit(Edit::put(NodeEntry { number: 9, port: 7009, ..NodeEntry::default() }));
    map.edit(Edit::Move(1, vec![9, 1, 2]));
    topology.set_map(map.into());
    for (node, applied, caught_up) in [(1, 50, true), (2, 10, false), (3, 40, true), (9, 49, true)] {
        topology.set_reports(node, Some([(ShardId(0), ReplicaReport { applied, caught_up })].into()));
    }
    topology.missed(3);
    topology.missed(3);
    let led_by = |leader| {
        let heard = Leadership { term: leader, leader: Some(leader), serving: Some(true) };
        topology.observe(ShardId(0), heard, leader);
        let Reply::Array(shards) = shards(&topology.view()) else { panic!() };
        let Reply::Map(shard) = &shards[0] else { panic!() };
        let Reply::Array(nodes) = &shard[1].1 else { panic!() };
        let state = |node: &Reply| {
            let Reply::Map(fields) = node else { panic!() };
            (fields[5].1.clone(), fields[6].1.clone())
        };
        (nodes.iter().map(state).collect::<Vec<_>>(), rows(slots(&topology.view(), false)).remove(0).2)
    };
    let states =
        |all: [(i64, &str); 4]| all.map(|(offset, health)| (Reply::Int(offset), bulk(health))).to_vec();
    let before = states([(50, "online"), (10, "loading"), (40, "fail"), (49, "loading")]);
    assert_eq!(led_by(1), (before, vec![7001, 7002]));
    let after = states([(49, "online"), (50, "online"), (10, "loading"), (40, "fail")]);
    assert_eq!(led_by(9), (after, vec![7009, 7001, 7002]));
}

/// Three nodes whose map is changed by `edit`; `leaders[i]` leads shard i. `replica_ports` have one, at 8000 + n.
fn cluster(leaders: &[NodeId], replica_ports: &[NodeId], edit: impl FnOnce(&mut ClusterMap)) -> Topology {
    let topology = topology(1);
    let mut map = ClusterMap::clone(&topology.map());
    map.membership.level = Level::NEWEST;
    edit(&mut map);
    topology.set_map(map.into());
    for (i, leader) in leaders.iter().enumerate() {
        let heard = Leadership { term: 5, leader: Some(*leader), serving: Some(true) };
        topology.observe(ShardId(i as u32), heard, *leader);
    }
    for node in replica_ports {
        topology.set_replica_ports(*node, ReplicaPorts { plaintext: 8000 + *node as u16, tls: 0 });
    }
    topology
}

fn rows_for(topology: &Topology, caller: Caller) -> Vec<(i64, i64, Vec<i64>)> {
    rows(slots_for(&Roles::new(&topology.view(), caller)))
}

fn ranges(bounds: &[(u16, u16)]) -> Vec<SlotRange> {
    bounds.iter().map(|(first, last)| SlotRange { first: Slot(*first), last: Slot(*last) }).collect()
}

#[test]
fn every_leadership_covers_each_slot_once_and_shows_all_leaders_to_every_kind_of_client() {
    let layouts = [
        [ranges(&[(0, 5460)]), ranges(&[(5461, 10921)]), ranges(&[(10922, 16383)])],
        [ranges(&[(0, 0)]), ranges(&[(1, 1), (9, 9)]), ranges(&[(2, 8), (10, 16383)])],
    ];
    let leaderships = (0..27).map(|n| [n % 3 + 1, n / 3 % 3 + 1, n / 9 + 1]);
    for (leaders, layout) in
        leaderships.flat_map(|leaders| layouts.iter().map(move |layout| (leaders, layout)))
    {
        for replica_ports in [&[][..], &[2], &[1, 2, 3]] {
            let topology = cluster(&leaders, replica_ports, |map| {
                map.shards.iter_mut().zip(layout).for_each(|(shard, slots)| shard.slots.clone_from(slots));
            });
            for one_role in [false, true] {
                let rows = rows_for(&topology, Caller { one_role, ..Caller::default() });
                let view = topology.view();
                let leader_of =
                    |slot| view.leader(view.shard_of(Slot(slot as u16)).unwrap().id).unwrap().port;
                let mut sorted = rows.clone();
                sorted.sort();
                let end = sorted.iter().fold(0, |next, (first, last, ports)| {
                    assert!(*first == next && first <= last, "{rows:?}");
                    assert_eq!([leader_of(*first), leader_of(*last)], [ports[0] as u16; 2], "{rows:?}");
                    last + 1
                });
                assert_eq!(end, 16384);
                for port in leaders.map(|leader| 7000 + leader as i64) {
                    let positions: Vec<_> =
                        rows.iter().filter_map(|(.., ports)| ports.iter().position(|p| *p == port)).collect();
                    assert_eq!((positions.first(), positions.last()), (Some(&0), Some(&0)), "{rows:?}");
                    assert!(!one_role || positions.iter().all(|position| *position == 0), "{rows:?}");
                    // glide takes the replicas of a master from its first row, and none may be a master.
                    let (.., first) = rows.iter().find(|(.., ports)| ports[0] == port).unwrap();
                    assert!(first[1..].iter().all(|p| !leaders.contains(&(*p as u64 - 7000))), "{rows:?}");
                }
            }
        }
    }
}

#[test]
fn a_single_shard_has_one_row_and_one_role_clients_get_only_replicas_that_have_caught_up() {
    let topology = cluster(&[1], &[], |map| {
        map.shards.truncate(1);
        map.shards[0].slots = ranges(&[(0, 16383)]);
    });
    topology.set_reports(2, Some([(ShardId(0), ReplicaReport { applied: 1, caught_up: false })].into()));
    assert_eq!(rows_for(&topology, Caller::default()), [(0, 16383, vec![7001, 7002, 7003])]);
    let one_role = Caller { one_role: true, ..Caller::default() };
    assert_eq!(rows_for(&topology, one_role), [(0, 16383, vec![7001, 7003])]);
}

#[test]
fn replica_ports_give_every_master_a_replica_of_its_own() {
    let topology = cluster(&[1, 2, 3], &[1, 2, 3], |_| {});
    let expected =
        [(0, 5460, vec![7001, 8002]), (5461, 10921, vec![7002, 8003]), (10922, 16383, vec![7003, 8001])];
    assert_eq!(rows_for(&topology, Caller::default()), expected);
    assert_eq!(rows_for(&topology, Caller { one_role: true, ..Caller::default() }), expected);
    let tls = rows_for(&topology, Caller::with_tls(true));
    assert!(tls.iter().all(|(.., ports)| ports.len() == 1), "no replica port speaks TLS: {tls:?}");
}

#[test]
fn replica_ports_are_hidden_below_format_level_4() {
    let at_level_3 = |ports| cluster(&[1, 2, 3], ports, |map| map.membership.level = Level(3));
    let caller = Caller { replica_port: true, ..Caller::default() };
    assert_eq!(rows_for(&at_level_3(&[1, 2, 3]), caller), rows_for(&at_level_3(&[]), Caller::default()));
    let nodes = lines::nodes_for(&Roles::new(&at_level_3(&[1, 2, 3]).view(), caller), 0);
    assert_eq!(nodes, lines::nodes(&at_level_3(&[]).view(), 0, false));
}

#[test]
fn shards_list_a_primary_once_with_the_replicas_of_all_its_slots() {
    let topology = cluster(&[1, 2, 1], &[], |map| map.shards[2].replicas = vec![1, 3]);
    let Reply::Array(elements) = shards(&topology.view()) else { panic!() };
    let [Reply::Map(first), _] = &elements[..] else { panic!("{elements:?}") };
    assert_eq!(first[0].1, Reply::Array([0, 5460, 10922, 16383].map(Reply::Int).into()));
    let Reply::Array(nodes) = &first[1].1 else { panic!() };
    let port = |node: &Reply| if let Reply::Map(fields) = node { fields[1].1.clone() } else { panic!() };
    assert_eq!(Vec::from_iter(nodes.iter().map(port)), [7001, 7003].map(Reply::Int));
}

#[test]
fn a_failed_node_without_slots_is_no_master_and_its_range_joins_the_new_leaders() {
    let topology = cluster(&[1, 1, 3], &[1, 2, 3], |_| {});
    assert!(crate::handlers::cluster::lines::is_master(&topology.view(), 2));
    (0..2).for_each(|_| topology.missed(2));
    assert!(!crate::handlers::cluster::lines::is_master(&topology.view(), 2));
    assert_eq!(rows_for(&topology, Caller::default())[0], (0, 10921, vec![7001, 8003]));
}
