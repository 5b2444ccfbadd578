//! The progress of running operations, and what each is waiting for.

use super::migrations;
use super::survey::{Survey, election};
use weir_admin::{Progress, Step, Task};
use weir_cluster::ShardId;
use weir_cluster::ids::META;
use weir_cluster::map::NodeEntry;
use weir_cluster::map::membership::NodeState;
use weir_raft::NodeId;
use weir_store::GroupId;

/// The percentage at which a snapshot has arrived.
const RECEIVED: u8 = 80;
/// The percentage at which only the change of voters is left.
const COPIED: u8 = 95;

pub(super) fn running(survey: &Survey) -> Vec<Progress> {
    let moves: Vec<_> = survey
        .map
        .membership
        .moves
        .keys()
        .map(|&group| (GroupId(group), of_move(survey, GroupId(group))))
        .collect();
    let mut all: Vec<_> = survey.map.nodes.iter().filter_map(|node| of_node(survey, node, &moves)).collect();
    all.extend(moves.into_iter().map(|(_, progress)| progress));
    all.extend(migrations::running(survey));
    all
}

/// A removal or replacement is as far along as the slowest move of its node.
fn of_node(survey: &Survey, node: &NodeEntry, moves: &[(GroupId, Progress)]) -> Option<Progress> {
    let task = match node.details.state {
        NodeState::Replacing => Task::Replace { node: node.name.clone() },
        NodeState::Removing => Task::Remove { node: node.name.clone() },
        NodeState::Active | NodeState::Draining => return None,
    };
    let own =
        moves.iter().filter(|(group, _)| survey.map.holds(node.number, *group)).map(|(_, progress)| progress);
    let (percent, waiting_for, blocked) = match own.clone().map(|progress| progress.percent).min() {
        Some(percent) => (percent, "its replicas to move", own.clone().any(|progress| progress.blocked)),
        None => (COPIED, "the metadata group to record it", !survey.has_majority(META)),
    };
    Some(Progress { task, percent, waiting_for: waiting_for.to_owned(), blocked })
}

fn of_move(survey: &Survey, group: GroupId) -> Progress {
    let map = &survey.map;
    let names = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| map.name_of(node)).collect();
    let step = Step {
        shard: ShardId::of(group).map(|shard| shard.0),
        from: names(map.voters(group)),
        to: names(map.goal(group)),
    };
    let copying = survey.joining(group).into_iter().filter(|node| !survey.is_caught_up(*node, group));
    let slowest = copying.map(|node| copy_stage(survey, group, node)).min();
    let (percent, stage) = slowest.unwrap_or_else(|| (COPIED, "the change of voters to commit".to_owned()));
    let obstacle = obstacle(survey, group);
    Progress {
        task: Task::Move(step),
        percent,
        blocked: obstacle.is_some(),
        waiting_for: obstacle.unwrap_or(stage),
    }
}

fn obstacle(survey: &Survey, group: GroupId) -> Option<String> {
    let map = &survey.map;
    if let Some(election) = election(survey, group, "its").or_else(|| election(survey, META, "the metadata"))
    {
        return Some(election);
    }
    survey.joining(group).into_iter().find_map(|node| {
        let name = map.name_of(node);
        if !survey.is_up(node) {
            return Some(format!("{name}, which is down: start it, or run `weir node remove {name}`"));
        }
        survey
            .is_disk_full(node)
            .then(|| format!("disk space on {name}: enlarge its volume, or run `weir node drain {name}`"))
    })
}

fn copy_stage(survey: &Survey, group: GroupId, node: NodeId) -> (u8, String) {
    let name = survey.map.name_of(node);
    let (Some(replica), Some((_, leader))) = (survey.replica(node, group), survey.leader(group)) else {
        return (0, format!("{name} to create its replica"));
    };
    let share = |part: u64, whole: u64, of: u8| (part.min(whole) * u64::from(of) / whole.max(1)) as u8;
    match (replica.incoming_snapshot_bytes, leader.snapshot_bytes) {
        (Some(received), Some(size)) if received < size => {
            let text = format!(
                "{name} to receive a snapshot ({} of {} MiB)",
                received >> 20,
                size.div_ceil(1 << 20)
            );
            (share(received, size, RECEIVED), text)
        }
        (Some(_), _) => (RECEIVED, format!("{name} to load a snapshot")),
        _ if replica.index == 0 => (0, format!("the copy to {name} to start")),
        _ if replica.index >= leader.index => (COPIED, format!("{name} to apply its log")),
        _ => {
            let lag = leader.index.saturating_sub(replica.index);
            (share(replica.index, leader.index, COPIED), format!("{name} to catch up (lag {lag})"))
        }
    }
}
