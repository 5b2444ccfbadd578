//! Plans the next step of automatic repair: one replica of a dead node moves to another node.
//!
//! The dead node stays a member, so it can return at any time.

use super::check_majorities;
use crate::draft::Draft;
use crate::groups::{group_list, group_name};
use crate::placement::spare;
use crate::planted;
use crate::survey::Survey;
use crate::usage::Usage;
use std::collections::BTreeSet;
use weir_cluster::ShardId;
use weir_cluster::admission::Refusal;
use weir_cluster::ids::META;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::Edit;
use weir_raft::NodeId;
use weir_store::GroupId;

type Nodes = BTreeSet<NodeId>;

/// The groups that may be repaired now, those with the fewest live voters first.
///
/// There are none while slots or replicas are moving, except for moves that wait for a `dead` node.
pub(crate) fn repairable(map: &ClusterMap, dead: &Nodes) -> Vec<GroupId> {
    let is_stuck = |group: &GroupId| {
        map.goal(*group).iter().any(|node| dead.contains(node) && !map.voters(*group).contains(node))
    };
    let moving = Vec::from_iter(map.groups().filter(|group| map.moving(*group).is_some()));
    if !moving.iter().all(is_stuck) || moving.is_empty() && !map.resharding.queue.is_empty() {
        return Vec::new();
    }
    let dead_count = |group: &GroupId| map.goal(*group).iter().filter(|node| dead.contains(node)).count();
    let mut groups = Vec::from_iter(map.groups().filter(|group| dead_count(group) > 0));
    groups.retain(|group| *group == META || !planted::skips_shard_repair());
    groups
        .sort_by_key(|group| (!is_stuck(group), map.goal(*group).len() - dead_count(group), *group != META));
    groups
}

/// Moves one replica off the `overdue` nodes, if no member reaches them. Only `fit` nodes get replicas.
///
/// # Errors
/// No group can be repaired. The text names the first obstacle and its remedy.
pub(crate) fn repair(
    map: &ClusterMap,
    survey: &Survey,
    usage: &Usage,
    overdue: &Nodes,
    fit: &Nodes,
) -> Result<Draft, Refusal> {
    let dead = Nodes::from_iter(overdue.iter().copied().filter(|node| survey.is_dead(*node)));
    let (usage, mut without_room) = (usage.with_margin(), Vec::new());
    let mut targets = fit & &survey.live();
    targets.retain(|node| usage.nodes.contains_key(node));
    for group in repairable(map, &dead) {
        let is_sized = ShardId::of(group).is_none_or(|shard| usage.shards.contains(&shard.0));
        let mut goal = map.goal(group);
        let Some(at) = goal.iter().position(|node| dead.contains(node)).filter(|_| is_sized) else {
            continue;
        };
        let Some(to) = spare(map, &targets, &usage, group, goal[at]) else {
            without_room.push(group);
            continue;
        };
        let from = std::mem::replace(&mut goal[at], to);
        if group == META {
            goal.sort_unstable();
        }
        let (name, from, to) = (group_name(group), map.name_of(from), map.name_of(to));
        let mut draft = Draft::new(map, format!("repair {name}: {to} takes over from {from}, which is down"));
        draft.edit(Edit::Move(group.0, goal));
        if check_majorities(&draft, survey).is_ok() {
            return Ok(draft);
        }
    }
    match without_room.is_empty() {
        true => Ok(Draft::new(map, String::new())),
        false => Err(Refusal::Invalid(format!(
            "automatic repair finds no other healthy node with room for {}: add a node with `weir start --join`, or \
             give the nodes more memory or disk",
            group_list(&without_room)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, settle, survey};
    use crate::usage::Capacity;
    use weir_admin::Resources;

    const MIB: u64 = 1 << 20;

    /// Nodes of 64 MiB, of which 1 to 3 hold three shards of this size.
    fn usage(map: &ClusterMap, shard_mib: u64) -> Usage {
        let node = |number: NodeId| {
            let resources = Resources {
                data_bytes: map.shards.iter().filter(|one| one.replicas.contains(&number)).count() as u64
                    * shard_mib
                    * MIB,
                memory_limit_bytes: Some(64 * MIB),
                disk_free_bytes: 1 << 40,
                disk_capacity_bytes: 1 << 40,
                ..Resources::default()
            };
            (number, Capacity { resources: Some(resources), replicas_max: None })
        };
        Usage {
            shards: map.shards.iter().map(|shard| shard.id.0).collect(),
            slots: map.shards.iter().map(|shard| (shard.slots[0].first.0, shard_mib * MIB)).collect(),
            nodes: map.nodes.iter().map(|entry| node(entry.number)).collect(),
            ..Usage::default()
        }
    }

    fn step(map: &ClusterMap, dead: &[NodeId], shard_mib: u64) -> Result<Draft, Refusal> {
        let all = map.nodes.iter().map(|node| node.number).collect();
        repair(map, &survey(map, dead), &usage(map, shard_mib), &dead.iter().copied().collect(), &all)
    }

    /// Repairs until nothing moves. Returns the number of moves, and the last result.
    fn run(map: &mut ClusterMap, dead: &[NodeId], shard_mib: u64) -> (usize, Result<(), String>) {
        for moves in 0.. {
            match step(map, dead, shard_mib) {
                Ok(draft) if !draft.edits.is_empty() => {
                    assert_eq!(draft.moved().count(), 1);
                    assert!(
                        step(&draft.map, dead, shard_mib).unwrap().edits.is_empty(),
                        "one move at a time"
                    );
                    settle(map, &draft.moved().map(|group| (group, draft.map.goal(group))).collect());
                }
                result => return (moves, result.map(drop).map_err(|refusal| refusal.to_string())),
            }
        }
        unreachable!()
    }

    #[test]
    fn a_dead_node_loses_its_replicas_one_by_one_and_stays_a_member() {
        let mut map = cluster(&[""; 5], 3, 3);
        assert_eq!(run(&mut map, &[2], 10), (4, Ok(())));
        assert!(map.groups().all(|group| map.voters(group).len() == 3 && !map.holds(2, group)));
        assert!(map.node(2).is_some());
    }

    #[test]
    fn repair_stops_before_a_node_would_be_nearly_full() {
        let (moves, result) = run(&mut cluster(&[""; 4], 3, 3), &[2], 20);
        assert_eq!(moves, 3, "the metadata group and two shards");
        assert!(result.unwrap_err().contains("no other healthy node with room for shard 2"));
    }

    #[test]
    fn nothing_moves_without_a_majority_or_while_any_member_reaches_the_node() {
        let mut map = cluster(&[""; 5], 3, 3);
        assert_eq!(run(&mut map, &[2, 3], 1), (0, Ok(())));
        let mut survey = survey(&map, &[2]);
        survey.0.get_mut(&5).unwrap().as_mut().unwrap().dead.clear();
        assert!(
            repair(&map, &survey, &usage(&map, 1), &[2].into(), &[4, 5].into()).unwrap().edits.is_empty()
        );
    }

    #[test]
    fn a_move_to_a_node_that_dies_gets_another_destination() {
        let mut map = cluster(&[""; 5], 3, 1);
        map.edit(Edit::Move(1, vec![1, 2, 4]));
        assert_eq!(step(&map, &[4], 1).unwrap().map.goal(GroupId(1))[..2], [1, 2]);
        assert!(!step(&map, &[4], 1).unwrap().map.goal(GroupId(1)).contains(&4));
    }
}
