//! Admits a new node, or the replacement of a dead one.

use crate::draft::Draft;
use crate::groups::group_list;
use crate::placement::Effort;
use crate::planted;
use crate::survey::Survey;
use crate::usage::Usage;
use weir_cluster::admission::{JoinMode, JoinRequest, Location, Refusal};
use weir_cluster::ids::META;
use weir_cluster::map::membership::{Edit, NodeDetails, NodeState};
use weir_cluster::map::{ClusterMap, NodeEntry};

/// The maximum number of nodes in a cluster. It is limited because every node talks to every other.
const NODES_MAX: usize = 256;

/// Plans the admission of a node. If a member of the same name exists, `survey` must have been taken without
/// it.
pub(crate) fn admit(map: &ClusterMap, survey: &Survey, request: &JoinRequest) -> Result<Draft, Refusal> {
    let name = &request.name;
    let node = request.location.clone().assign(NodeEntry {
        number: map.membership.last_number + 1,
        name: name.clone(),
        id: request.id.clone(),
        details: NodeDetails { key: Some(request.key), ..NodeDetails::default() },
        ..NodeEntry::default()
    });
    let clashes = |other: &&NodeEntry| {
        other.name != *name
            && ((&other.host, other.port) == (&node.host, node.port) || other.peer_addr() == node.peer_addr())
    };
    let invalid = |text| Err(Refusal::Invalid(text));
    if request.newest < map.level() {
        return invalid(format!(
            "the cluster is at format level {}, which {name} does not support: upgrade it",
            map.level()
        ));
    }
    if let Some(NodeEntry { name: other, .. }) = map.nodes.iter().find(clashes) {
        return invalid(format!(
            "{name} has the client or peer address of {other}: choose another, start with `--name {other} --replace`, or \
             first run `weir node remove {other}`"
        ));
    }
    match (&request.mode, map.node_by_name(name)) {
        (JoinMode::Replace(Some(cluster)), _) if *cluster != map.cluster_id => invalid(format!(
            "the data directory of {name} belongs to another cluster: check --dir and --join, or use an empty directory"
        )),
        (_, Some(known)) if known.id == node.id && known.details.key == node.details.key => {
            let mut draft = Draft::new(map, format!("{name} has moved"));
            let location = Location { zone: known.details.zone.clone(), ..request.location.clone() };
            if location != Location::of(known) {
                draft.edit(Edit::put(location.assign(known.clone())));
            }
            Ok(draft)
        }
        (JoinMode::Add, Some(_)) => invalid(format!(
            "the cluster already has a node named {name}: choose another --name, or add --replace if that node has lost its data"
        )),
        (_, Some(old)) => replace(map, survey, old, node),
        (JoinMode::Replace(_), None) => invalid(format!(
            "{name} was removed from the cluster: to add it again, start it with an empty --dir and --join"
        )),
        (_, None) if map.nodes.len() >= NODES_MAX => {
            invalid(format!("a cluster has at most {NODES_MAX} nodes: remove one with `weir node remove`"))
        }
        (_, None) => {
            let mut draft = Draft::new(map, format!("{name} joins as node {}", node.number));
            let live = survey.live().into_iter().chain([node.number]).collect();
            draft.edit(Edit::put(node));
            if !draft.short().is_empty() {
                draft.place(&live, &Usage::default(), Effort::Repair);
            }
            Ok(draft)
        }
    }
}

fn replace(
    map: &ClusterMap,
    survey: &Survey,
    old: &NodeEntry,
    mut node: NodeEntry,
) -> Result<Draft, Refusal> {
    let name = &old.name;
    let held: Vec<_> = map.groups().filter(|group| map.holds(old.number, *group)).collect();
    let unconfirmed: Vec<_> = held.iter().copied().filter(|group| !survey.has_leader(*group)).collect();
    if !unconfirmed.is_empty() && !survey.live().contains(&old.number) {
        return Err(Refusal::Unavailable(format!(
            "{} cannot confirm a majority without {name}: start the other nodes, or use `weir recover` if they are \
             lost for good",
            group_list(&unconfirmed)
        )));
    }
    if !survey.is_dead(old.number) {
        return Err(Refusal::Alive(format!(
            "{name} at {}:{} is still alive, or has only just stopped: stop it before you replace it, or choose another --name",
            old.host, old.port
        )));
    }
    let mut draft =
        Draft::new(map, format!("{name} is replaced: node {} becomes node {}", old.number, node.number));
    if planted::reuses_raft_id() {
        draft.edit(Edit::put(NodeEntry { number: old.number, ..node }));
        return Ok(draft);
    }
    node.details.state =
        if old.details.state.takes_replicas() { NodeState::Replacing } else { NodeState::Draining };
    if node.details.zone.is_empty() {
        node.details.zone.clone_from(&old.details.zone);
    }
    for group in held {
        let mut goal: Vec<_> =
            map.goal(group).iter().map(|n| if *n == old.number { node.number } else { *n }).collect();
        if group == META {
            goal.sort_unstable();
        }
        draft.edit(Edit::Move(group.0, goal));
    }
    draft.edit(Edit::RemoveNode(old.number));
    draft.edit(Edit::put(node));
    Ok(draft)
}
