//! Verdicts on states that real nodes pass through too quickly for a test to observe.

use super::report::{Replica, Report};
use super::summary::summarize;
use super::survey::{ReportError, Survey};
use std::sync::Arc;
use weir_admin::{Resources, Status};
use weir_cluster::level::Level;
use weir_cluster::map::membership::Edit;
use weir_cluster::map::{ClusterMap, NodeEntry, initial_shards};
use weir_raft::NodeId;

/// n1 to n3 hold the only shard and the metadata, and n1 leads both at index 100. n4 is a spare.
fn healthy() -> Survey {
    let node = |number| NodeEntry { number, name: format!("n{number}"), ..NodeEntry::default() };
    let shards = initial_shards(&[1, 2, 3], 3, vec![String::new()]);
    let mut map = ClusterMap { nodes: (1..=3).map(node).collect(), shards, ..ClusterMap::default() };
    map.edit(Edit::SetLevel(Level::NEWEST));
    map.edit(Edit::put(node(4)));
    let mut survey = Survey { me: 1, map: Arc::new(map), ..Survey::default() };
    for number in 1..=4 {
        let replica =
            Replica { term: 1, leads: number == 1, index: 100, keeps_up: true, ..Replica::default() };
        let replicas = (0..2).filter(|_| number < 4).map(|group| (group, replica.clone())).collect();
        survey.reports.insert(number, Ok(Report { replicas, level_max: Level::NEWEST, ..Report::default() }));
    }
    survey.set_targets();
    survey
}

fn refused() -> ReportError {
    ReportError::Unreachable("refused".to_owned())
}

fn report(survey: &mut Survey, node: NodeId) -> &mut Report {
    survey.reports.get_mut(&node).unwrap().as_mut().unwrap()
}

fn shard(survey: &mut Survey, node: NodeId) -> &mut Replica {
    report(survey, node).replicas.entry(1).or_default()
}

/// Health, the nodes that are safe to stop, and the warning codes.
fn verdict(status: &Status) -> (bool, Vec<&str>, Vec<&str>) {
    let safe = status.nodes.iter().filter(|node| node.safe_to_stop).map(|node| &*node.name);
    (status.healthy, safe.collect(), status.warnings.iter().map(|warning| &*warning.code).collect())
}

#[test]
fn a_follower_needs_only_what_was_committed_when_the_request_arrived() {
    let mut survey = healthy();
    shard(&mut survey, 2).index = 90;
    assert!(!survey.is_conclusive());
    assert_eq!(verdict(&summarize(&survey)), (false, vec!["n2", "n4"], vec!["replica-behind"]));

    shard(&mut survey, 1).index = 500;
    shard(&mut survey, 2).index = 490;
    survey.set_targets();
    assert!(survey.is_conclusive());
    assert_eq!(verdict(&summarize(&survey)), (true, vec!["n1", "n2", "n3", "n4"], vec![]));
}

#[test]
fn a_leader_without_followers_does_not_count() {
    let mut survey = healthy();
    survey.reports.extend([2, 3].map(|node| (node, Err(refused()))));
    let status = summarize(&survey);
    assert_eq!(status.shards[0].leader, None);
    assert_eq!(verdict(&status), (false, vec!["n4"], vec!["no-quorum", "node-down", "node-down"]));
}

#[test]
fn a_dead_spare_is_only_a_warning() {
    let mut survey = healthy();
    survey.reports.insert(4, Err(refused()));
    assert_eq!(verdict(&summarize(&survey)), (true, vec!["n1", "n2", "n3"], vec!["node-down"]));
}

#[test]
fn missing_replicas_alarms_and_a_stale_map_are_unhealthy() {
    let (mut missing, mut alarmed, mut stale) = (healthy(), healthy(), healthy());
    Arc::make_mut(&mut missing.map).edit(Edit::RemoveNode(3));
    report(&mut alarmed, 2).vitals.alarms.insert(0, "n3 differs".to_owned());
    report(&mut stale, 2).membership_version = 9;
    for (survey, code) in
        [(missing, "missing-replicas"), (alarmed, "checksum-mismatch"), (stale, "stale-map")]
    {
        let status = summarize(&survey);
        assert_eq!((status.healthy, verdict(&status).2), (false, vec![code]));
    }
}

#[test]
fn a_move_reports_its_progress_and_its_obstacle() {
    let mut survey = healthy();
    Arc::make_mut(&mut survey.map).edit(Edit::Move(1, vec![1, 2, 4]));
    shard(&mut survey, 1).snapshot_bytes = Some(8 << 20);
    shard(&mut survey, 4).incoming_snapshot_bytes = Some(4 << 20);
    let status = summarize(&survey);
    assert_eq!(verdict(&status), (false, vec![], vec![]));
    let moving = &status.operations[0];
    assert_eq!((moving.percent, &*moving.waiting_for), (40, "n4 to receive a snapshot (4 of 8 MiB)"));
    assert_eq!(serde_json::from_slice::<Status>(&serde_json::to_vec(&status).unwrap()).unwrap(), status);

    survey.reports.insert(4, Err(refused()));
    let stalled = &summarize(&survey).operations[0];
    assert!(stalled.blocked && stalled.waiting_for.contains("weir node remove n4"), "{stalled:?}");
}

#[test]
fn headroom_counts_the_shards_that_a_node_may_inherit() {
    let mut survey = healthy();
    (shard(&mut survey, 1).keys, shard(&mut survey, 1).data_bytes) = (Some(1), Some(700));
    let resources =
        Resources { memory_limit_bytes: Some(500), disk_free_bytes: 9000, ..Resources::default() };
    report(&mut survey, 4).vitals.resources = Some(resources);
    let status = summarize(&survey);
    assert_eq!((status.nodes[0].takeover_bytes, status.nodes[3].headroom_bytes), (0, Some(-200)));
    assert_eq!(verdict(&status).2, ["low-headroom"]);

    (shard(&mut survey, 1).data_bytes, shard(&mut survey, 1).disk_bytes) = (Some(100), Some(8600));
    let fourth = &summarize(&survey).nodes[3];
    assert_eq!(
        (fourth.takeover_bytes, fourth.headroom_bytes),
        (8700, Some(300)),
        "cold entries need no memory"
    );
}

#[test]
fn waiting_fan_outs_are_reported_although_the_node_is_not_full() {
    let mut survey = healthy();
    report(&mut survey, 1).has_waiting_fan_outs = true;
    let status = summarize(&survey);
    assert!(verdict(&status).2.contains(&"waiting-fan-outs") && status.is_settled());
}

#[test]
fn a_node_is_out_of_memory_by_its_charged_bytes_and_does_not_hold_up_a_restart() {
    let mut survey = healthy();
    let resources = Resources { data_bytes: 600, memory_limit_bytes: Some(500), ..Resources::default() };
    (report(&mut survey, 1).vitals.resources, report(&mut survey, 1).commits_refused) = (Some(resources), 3);
    for (charged, is_full) in [(Some(500), false), (Some(501), true), (None, true)] {
        report(&mut survey, 1).charged_bytes = charged;
        let status = summarize(&survey);
        let warned = ["out-of-memory", "commits-refused"].map(|code| verdict(&status).2.contains(&code));
        assert_eq!((status.healthy, status.is_settled(), warned), (!is_full, true, [is_full; 2]));
    }
}
