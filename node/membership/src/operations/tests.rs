use super::*;
use crate::fixtures::{cluster, settle, survey};
use crate::survey::Answer;
use weir_cluster::admission::{JoinMode, JoinRequest, Location};
use weir_cluster::key::Key;
use weir_cluster::level::Level;

fn remove(map: &ClusterMap, dead: &[NodeId], name: &str) -> Result<Draft, Refusal> {
    evacuate(map, &survey(map, dead), &Usage::default(), name, NodeState::Removing)
}

fn join(map: &ClusterMap, dead: &[NodeId], name: &str, mode: JoinMode) -> Result<Draft, Refusal> {
    let location = Location::of(&NodeEntry { port: 8000, ..NodeEntry::default() });
    let request = JoinRequest {
        name: name.into(),
        id: "new".into(),
        key: Key([1; 32]),
        location,
        newest: Level::NEWEST,
        mode,
    };
    admit(map, &survey(map, dead), &request)
}

fn finish(Draft { mut map, .. }: Draft) -> ClusterMap {
    let goals = map.groups().map(|group| (group, map.goal(group))).collect();
    settle(&mut map, &goals);
    conclude(&map).map
}

#[test]
fn unsafe_steps_are_refused_with_their_reason() {
    let map = cluster(&[""; 3], 3, 3);
    for (result, reason) in [
        (remove(&map, &[3], "n2"), "would lose its majority (down: n3)"),
        (remove(&map, &[2, 3], "n3"), "weir recover"),
        (remove(&map, &[], "n3"), "fewer than 3 replicas"),
        (remove(&map, &[], "n9"), "its nodes are n1, n2, n3"),
        (remove(&cluster(&[""], 1, 1), &[], "n1"), "no other node"),
        (rebalance(&map, &survey(&map, &[]), &Usage::default(), Some(5)), "the cluster has 3"),
        (rebalance(&map, &survey(&map, &[]), &Usage::default(), Some(2)), "choose 1, 3 or 5"),
        (join(&map, &[], "n3", JoinMode::AddOrReplace), "still alive"),
        (join(&map, &[3], "n3", JoinMode::Add), "add --replace"),
        (join(&map, &[2, 3], "n3", JoinMode::AddOrReplace), "cannot confirm a majority"),
        (join(&map, &[3], "n3", JoinMode::Replace(Some("other".into()))), "another cluster"),
        (join(&map, &[], "n4", JoinMode::Replace(None)), "was removed"),
    ] {
        let text = result.expect_err(reason).to_string();
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn a_missed_survey_costs_no_replica() {
    let map = cluster(&[""; 4], 3, 1);
    let spare = (1..=4).find(|node| !map.shards[0].replicas.contains(node)).unwrap();
    let removed = map.shards[0].replicas[1];
    let name = format!("n{removed}");
    for (dead, silent) in
        [(vec![], vec![removed, spare]), (vec![removed], vec![spare]), (vec![spare], vec![removed])]
    {
        let mut survey = survey(&map, &dead);
        survey.0.extend(silent.iter().map(|node| (*node, Err(Refusal::Unavailable("no reply".into())))));
        let text =
            evacuate(&map, &survey, &Usage::default(), &name, NodeState::Removing).unwrap_err().to_string();
        assert!(text.contains("does not count as dead yet"), "{dead:?} {silent:?}: {text}");
    }
}

#[test]
fn a_replacement_takes_the_place_and_zone_but_not_the_number() {
    let draft = join(&cluster(&["a", "b", "c"], 3, 3), &[3], "n3", JoinMode::AddOrReplace).unwrap();
    assert!(draft.map.is_removed(3) && conclude(&draft.map).edits.is_empty());
    assert_eq!(join(&draft.map, &[], "n3", JoinMode::AddOrReplace).unwrap().edits, []);
    let map = finish(draft);
    assert_eq!(map.shards[2].replicas, [4, 1, 2]);
    let details = &map.node(4).unwrap().details;
    assert_eq!((details.state, &*details.zone), (NodeState::Active, "c"));
    assert_eq!(rebalance(&map, &survey(&map, &[]), &Usage::default(), None).unwrap().edits, []);
}

#[test]
fn the_next_node_to_join_restores_the_replicas_of_a_removed_dead_one() {
    let map = finish(remove(&cluster(&[""; 3], 3, 3), &[3], "n3").unwrap());
    assert!(map.is_removed(3) && map.groups().all(|group| map.voters(group).len() == 2));
    let map = finish(join(&map, &[], "n3", JoinMode::Add).unwrap());
    assert!(map.groups().all(|group| map.voters(group).len() == 3 && map.holds(4, group)));
}

#[test]
fn five_replicas_become_three_when_a_live_node_leaves() {
    let draft = remove(&cluster(&[""; 5], 5, 5), &[], "n1").unwrap();
    assert!(draft.warnings[0].contains("3 replicas instead of 5"));
    assert_eq!(remove(&draft.map, &[], "n1").unwrap().edits, []);
    let map = finish(draft);
    assert!(map.groups().all(|group| map.voters(group).len() == 3));
}

#[test]
fn a_starting_node_neither_vetoes_a_death_nor_counts_as_dead() {
    let mut survey = survey(&cluster(&[""; 5], 5, 1), &[4, 5]);
    survey.0.insert(4, Ok(Answer { starting: true, ..Answer::default() }));
    assert!(survey.is_dead(5) && !survey.is_dead(4));
}
