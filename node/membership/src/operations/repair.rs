//! Plans the next step of automatic repair: one replica of a dead node moves to another node.
//!
//! The dead node stays a member, so it can return at any time.

use super::check_majorities;
use crate::draft::Draft;
use crate::groups::{group_list, group_name};
use crate::placement::{Effort, goals, spare};
use crate::planted;
use crate::survey::Survey;
use crate::usage::Usage;
use std::collections::BTreeSet;
use weir_cluster::ShardId;
use weir_cluster::admission::Refusal;
use weir_cluster::ids::META;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::{Edit, NodeState};
use weir_raft::NodeId;
use weir_store::GroupId;

type Nodes = BTreeSet<NodeId>;

/// The groups that may be repaired now, those with the fewest live voters first.
///
/// There are none while slots or replicas are moving, unless those moves wait for a `dead` node or for one that is not `fit`.
pub(crate) fn repairable(map: &ClusterMap, dead: &Nodes, fit: &Nodes) -> Vec<GroupId> {
    let joining =
        |group: GroupId| map.goal(group).into_iter().filter(move |node| !map.voters(group).contains(node));
    let is_stuck = |group: &GroupId| joining(*group).any(|node| dead.contains(&node));
    let lacks_majority = |group: GroupId| {
        let voters = map.voters(group);
        voters.iter().filter(|node| dead.contains(node)).count() * 2 >= voters.len()
    };
    let can_advance = |group: &GroupId| {
        !is_stuck(group) && !lacks_majority(*group) && joining(*group).all(|node| fit.contains(&node))
    };
    let moving = Vec::from_iter(map.groups().filter(|group| map.moving(*group).is_some()));
    let is_migrating = map.resharding.queue.first().is_some_and(|first| {
        moving.is_empty() && !lacks_majority(first.from.group()) && !lacks_majority(first.to.group())
    });
    if moving.iter().any(can_advance) || is_migrating {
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
    for group in repairable(map, &dead, fit) {
        let is_sized = ShardId::of(group).is_none_or(|shard| usage.shards.contains(&shard.0));
        let mut goal = map.goal(group);
        let Some(at) = goal.iter().position(|node| dead.contains(node)).filter(|_| is_sized) else {
            continue;
        };
        let (name, from) = (group_name(group), map.name_of(goal[at]));
        let summary = if let Some(to) = spare(map, &targets, &usage, group, goal[at]) {
            goal[at] = to;
            format!("repair {name}: {} takes over from {from}, which is down", map.name_of(to))
        } else if let Some(fewer) = fewer_voters(map, group, &dead, &targets) {
            goal = fewer;
            format!("repair {name}: it has {} voters without {from}, which is down", goal.len())
        } else {
            without_room.push(group);
            continue;
        };
        if group == META {
            goal.sort_unstable();
        }
        let mut draft = Draft::new(map, summary);
        draft.edit(Edit::Move(group.0, goal));
        if check_majorities(&draft, survey).is_ok() {
            return Ok(draft);
        }
    }
    let has_candidate = |group: &GroupId| targets.iter().any(|node| !map.goal(*group).contains(node));
    let groups = group_list(&without_room);
    if without_room.is_empty() {
        Ok(Draft::new(map, String::new()))
    } else if without_room.iter().any(has_candidate) {
        Err(Refusal::Invalid(format!(
            "automatic repair finds no other healthy node with room for {groups}: add a node with `weir start --join`, \
             or give the nodes more memory or disk"
        )))
    } else {
        Err(Refusal::Invalid(format!(
            "automatic repair has no healthy spare node for {groups}: add one with `weir start --join`"
        )))
    }
}

/// Three of `targets` for a meta group of five, unless the shards have five replicas too. They tolerate as many further
/// failures as four of five do.
fn fewer_voters(map: &ClusterMap, group: GroupId, dead: &Nodes, targets: &Nodes) -> Option<Vec<NodeId>> {
    if group != META || map.goal(META).len() <= 3 || map.replication() > 3 {
        return None;
    }
    let mut draft = Draft::new(map, String::new());
    dead.iter()
        .filter_map(|node| map.node(*node))
        .for_each(|node| draft.set_state(node, NodeState::Draining));
    let voters = goals(&draft.map, targets, &Usage::default(), Effort::Repair).remove(&META)?;
    (voters.len() == 3 && voters.iter().all(|node| targets.contains(node))).then_some(voters)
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
    fn five_metadata_voters_without_a_spare_become_three() {
        let mut map = cluster(&[""; 5], 3, 3);
        settle(&mut map, &[(META, vec![1, 2, 3, 4, 5])].into());
        assert_eq!(run(&mut map, &[2], 10), (4, Ok(())));
        assert!(map.voters(META).len() == 3 && !map.holds(2, META));
    }

    #[test]
    fn three_nodes_are_told_to_add_one() {
        let (moves, result) = run(&mut cluster(&[""; 3], 3, 3), &[2], 1);
        assert!(moves == 0 && result.unwrap_err().contains("no healthy spare node"));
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
    fn a_move_that_cannot_advance_holds_up_no_other_repair() {
        let mut map = cluster(&[""; 6], 3, 2);
        settle(&mut map, &[(GroupId(2), vec![1, 3, 5])].into());
        map.edit(Edit::Move(1, vec![4, 2, 3]));
        let is_next = |dead: &[NodeId], fit: &[NodeId]| {
            repairable(&map, &dead.iter().copied().collect(), &fit.iter().copied().collect())
                .contains(&GroupId(2))
        };
        assert!(!is_next(&[1], &[2, 3, 4, 5, 6]));
        assert!(is_next(&[1, 2], &[3, 4, 5, 6]), "the moving shard has no majority");
        assert!(is_next(&[1], &[2, 3, 5, 6]), "the destination is sick");
    }

    #[test]
    fn a_move_to_a_node_that_dies_gets_another_destination() {
        let mut map = cluster(&[""; 5], 3, 1);
        map.edit(Edit::Move(1, vec![1, 2, 4]));
        assert_eq!(step(&map, &[4], 1).unwrap().map.goal(GroupId(1))[..2], [1, 2]);
        assert!(!step(&map, &[4], 1).unwrap().map.goal(GroupId(1)).contains(&4));
    }
}
