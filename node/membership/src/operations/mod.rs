//! Validates and plans what operators and joining nodes ask for. Pure: a map, a survey and sizes in, a draft out.

mod join;
mod repair;
#[cfg(test)]
mod tests;

pub(crate) use join::admit;
pub(crate) use repair::{repair, repairable};

use crate::capacity;
use crate::draft::Draft;
use crate::groups::{group_list, group_name, lasting};
use crate::placement::Effort;
use crate::survey::Survey;
use crate::usage::Usage;
use std::collections::BTreeSet;
use weir_admin::{Operation, advised_shards};
use weir_cluster::ShardId;
use weir_cluster::admission::Refusal;
use weir_cluster::ids::META;
use weir_cluster::level::Feature;
use weir_cluster::map::membership::{Edit, NodeState};
use weir_cluster::map::{ClusterMap, NodeEntry};
use weir_raft::NodeId;
use weir_store::GroupId;

/// With fewer voters, the metadata group survives no failure.
const META_VOTERS_MIN: usize = 3;

/// Whether planning `operation` needs the sizes of the shards.
pub(crate) fn needs_usage(operation: &Operation) -> bool {
    use Operation::{Drain, Rebalance, Remove, Undrain};
    matches!(operation, Drain(_) | Undrain(_) | Remove(_) | Rebalance { .. })
        || operation.move_options().is_some()
}

/// Moves replicas, and warns if they do not fit. A node may have to leave all the same, so this refuses nothing.
fn place(draft: &mut Draft, survey: &Survey, usage: &Usage, effort: Effort) {
    let usage = if crate::planted::plans_by_count() { &Usage::default() } else { usage };
    draft.place(&survey.live(), usage, effort);
    if draft.moved().next().is_some() {
        draft.warnings.extend(capacity::warnings(&draft.map, usage));
    }
}

/// Moves all replicas off a node, and leaves it in `state`.
pub(crate) fn evacuate(
    map: &ClusterMap,
    survey: &Survey,
    usage: &Usage,
    name: &str,
    state: NodeState,
) -> Result<Draft, Refusal> {
    let (node, live) = (member(map, name)?, survey.live());
    let verb = if state == NodeState::Removing { "remove" } else { "drain" };
    let mut draft = Draft::new(map, format!("{verb} {name}"));
    draft.set_state(node, state);
    let remaining = draft.map.nodes.iter().filter(|node| node.details.state.takes_replicas()).count();
    if remaining == 0 {
        return Err(Refusal::Invalid(format!(
            "cannot {verb} {name}: no other node can take its replicas. Add one with `weir start --join` first"
        )));
    }
    let holds_replicas = map.shards.iter().any(|shard| map.goal(shard.id.group()).contains(&node.number));
    let loses_replicas = holds_replicas && live.contains(&node.number);
    if loses_replicas && (3..map.replication()).contains(&remaining) {
        draft.edit(Edit::SetReplication(3));
        draft.warnings.push(format!(
            "{remaining} nodes remain, so each shard will have 3 replicas instead of {0}. To go back, add nodes and \
             run `weir rebalance --replicas {0}`",
            map.replication()
        ));
    }
    place(&mut draft, survey, usage, Effort::Repair);
    check_silent_nodes(map, &draft.map, survey, node.number)?;
    check_majorities(&draft, survey)?;
    let short = draft.short();
    if !short.is_empty() {
        let problem =
            format!("{} would have fewer than {} replicas", group_list(&short), draft.map.replication());
        if loses_replicas {
            return Err(Refusal::Invalid(format!(
                "cannot {verb} {name}: {problem}, so one more failure could cost the majority. Add a node with \
                 `weir start --join`, or lower the number with `weir rebalance --replicas N`"
            )));
        }
        draft.warnings.push(format!("{problem} until you add a node with `weir start --join`"));
    }
    Ok(draft)
}

/// Refuses a plan in which a group loses a replica only because a node has missed the survey. That node may still hold the
/// replica, if it is the `leaving` one, or be able to take it.
fn check_silent_nodes(
    before: &ClusterMap,
    after: &ClusterMap,
    survey: &Survey,
    leaving: NodeId,
) -> Result<(), Refusal> {
    let shrinks = |group: &GroupId| {
        let wanted = if *group == META { META_VOTERS_MIN } else { after.replication() };
        after.goal(*group).len() < before.goal(*group).len().min(wanted)
    };
    let (shrinking, live) = (Vec::from_iter(before.groups().filter(shrinks)), survey.live());
    let matters = |node: &NodeEntry, group: GroupId| match node.number == leaving {
        true => group != META,
        false => node.details.state.takes_replicas() && !after.goal(group).contains(&node.number),
    };
    let mut silent =
        before.nodes.iter().filter(|node| !live.contains(&node.number) && !survey.is_dead(node.number));
    match silent.find(|node| shrinking.iter().any(|group| matters(node, *group))) {
        Some(NodeEntry { name, .. }) => Err(Refusal::Unavailable(format!(
            "{name} does not reply but does not count as dead yet: try again in a few seconds"
        ))),
        None => Ok(()),
    }
}

pub(crate) fn undrain(
    map: &ClusterMap,
    survey: &Survey,
    usage: &Usage,
    name: &str,
) -> Result<Draft, Refusal> {
    let node = member(map, name)?;
    let mut draft = Draft::new(map, format!("let {name} hold replicas again"));
    if !node.details.state.takes_replicas() {
        draft.set_state(node, NodeState::Active);
        draft.warnings.push(format!("run `weir rebalance` to move replicas back to {name}"));
    }
    if !draft.short().is_empty() {
        place(&mut draft, survey, usage, Effort::Repair);
    }
    check_majorities(&draft, survey)?;
    Ok(draft)
}

pub(crate) fn set_no_lead(map: &ClusterMap, name: &str, no_lead: bool) -> Result<Draft, Refusal> {
    map.level().require(Feature::Level10).map_err(Refusal::Invalid)?;
    let node = member(map, name)?;
    let summary = if no_lead {
        format!("let {name} lead only if no other node can")
    } else {
        format!("let {name} lead")
    };
    let mut draft = Draft::new(map, summary);
    if map.is_no_lead(node.number) != no_lead {
        draft.edit(Edit::SetNoLead(node.name.clone(), no_lead));
    }
    let has_no_other =
        |group: &GroupId| draft.map.goal(*group).iter().all(|voter| draft.map.is_no_lead(*voter));
    let stuck: Vec<_> =
        map.groups().filter(|group| map.holds(node.number, *group)).filter(has_no_other).collect();
    if !stuck.is_empty() {
        draft.warnings.push(format!(
            "no replica of {} is meant to lead, so one of them does anyway",
            group_list(&stuck)
        ));
    }
    Ok(draft)
}

pub(crate) fn rebalance(
    map: &ClusterMap,
    survey: &Survey,
    usage: &Usage,
    replicas: Option<u32>,
) -> Result<Draft, Refusal> {
    let mut draft = Draft::new(map, String::new());
    set_replication(&mut draft, replicas)?;
    draft.summary = format!("rebalance with a replication factor of {}", draft.map.replication());
    place(&mut draft, survey, usage, Effort::Balance);
    check_placement(&mut draft, survey)?;
    let held = |node: &NodeEntry| {
        lasting(map).filter(|one| draft.map.goal(one.id.group()).contains(&node.number)).count()
    };
    let is_left_out = |node: &&NodeEntry| {
        node.details.state.takes_replicas() && survey.live().contains(&node.number) && held(node) == 0
    };
    if map.nodes.iter().any(|node| held(node) > 1) {
        let left_out = map.nodes.iter().filter(is_left_out).map(|NodeEntry { name, .. }| {
            format!("{name} gets no replica: check that it has the memory and disk for a shard, and its zone")
        });
        let left_out = Vec::from_iter(left_out);
        draft.warnings.extend(left_out);
    }
    let shards = lasting(map).count();
    let nodes = map.nodes.iter().filter(|node| node.details.state.takes_replicas()).count();
    if advised_shards(shards, nodes, draft.map.replication()) > shards {
        draft.warnings.push(format!(
            "{shards} shards cannot give {nodes} nodes equal shares: to use all their room, run `weir rebalance --shards auto`"
        ));
    }
    Ok(draft)
}

pub(crate) fn set_replication(draft: &mut Draft, replicas: Option<u32>) -> Result<(), Refusal> {
    let wanted = replicas.map_or_else(|| draft.map.replication(), |count| count as usize);
    if ![1, 3, 5].contains(&wanted) {
        return Err(Refusal::Invalid(format!("{wanted} replicas are not supported: choose 1, 3 or 5")));
    }
    if wanted != draft.map.replication() {
        draft.edit(Edit::SetReplication(wanted as u32));
    }
    Ok(())
}

/// Checks that every shard gets all its replicas, and that every group can move.
pub(crate) fn check_placement(draft: &mut Draft, survey: &Survey) -> Result<(), Refusal> {
    let (live, wanted) = (survey.live(), draft.map.replication());
    let active = draft.map.nodes.iter().filter(|node| node.details.state.takes_replicas());
    let (up, down): (Vec<_>, Vec<_>) = active.partition(|node| live.contains(&node.number));
    if !draft.short().is_empty() {
        return Err(Refusal::Invalid(format!(
            "{wanted} replicas need {wanted} active nodes that are up, but the cluster has {}: add nodes with \
             `weir start --join`, or choose a lower --replicas",
            up.len()
        )));
    }
    check_majorities(draft, survey)?;
    if wanted == 1 {
        draft.warnings.push(
            "with one replica, a lost disk loses data: use `weir rebalance --replicas 3` on three or more nodes".to_owned(),
        );
    }
    draft.warnings.extend(down.iter().map(|NodeEntry { name, .. }| {
        format!("{name} is down and gets no new replicas: start it, or run `weir node remove {name}`")
    }));
    Ok(())
}

/// Ends the replacements and removals whose moves and migrations are done.
pub(crate) fn conclude(map: &ClusterMap) -> Draft {
    let (mut draft, mut done) = (Draft::new(map, String::new()), Vec::new());
    for node in &map.nodes {
        let mut held = map.groups().filter(|group| map.holds(node.number, *group));
        match node.details.state {
            NodeState::Replacing if held.all(|group| map.voters(group).contains(&node.number)) => {
                draft.set_state(node, NodeState::Active);
                done.push(format!("{} has all its replicas", node.name));
            }
            NodeState::Removing if held.next().is_none() => {
                if map.is_no_lead(node.number) {
                    draft.edit(Edit::SetNoLead(node.name.clone(), false));
                }
                draft.edit(Edit::RemoveNode(node.number));
                done.push(format!("{} is removed", node.name));
            }
            _ => {}
        }
    }
    done.extend(end_retirements(&mut draft));
    Draft { summary: done.join(", "), ..draft }
}

/// Ends the retirement of each shard whose migrations have ended: it is removed if they emptied it, and stays if one
/// was cancelled. Returns a description of each change.
fn end_retirements(draft: &mut Draft) -> Vec<String> {
    let Draft { map, .. } = &*draft;
    let busy: BTreeSet<_> =
        map.resharding.queue.iter().flat_map(|migration| [migration.from, migration.to]).collect();
    let end = |shard: &ShardId| match map.is_idle(*shard) {
        true => (Edit::RemoveShard(*shard), format!("shard {} is removed", shard.0)),
        false => (Edit::Retire(*shard, false), format!("shard {} stays", shard.0)),
    };
    let is_ready = |shard: &&ShardId| !(map.is_idle(**shard) && map.awaits_archive(**shard));
    let (edits, done): (Vec<_>, _) =
        map.resharding.retiring.difference(&busy).filter(is_ready).map(end).unzip();
    edits.into_iter().for_each(|edit| draft.edit(edit));
    done
}

pub(crate) fn member<'a>(map: &'a ClusterMap, name: &str) -> Result<&'a NodeEntry, Refusal> {
    map.node_by_name(name).ok_or_else(|| {
        let names: Vec<_> = map.nodes.iter().map(|node| node.name.as_str()).collect();
        Refusal::Invalid(format!(
            "the cluster has no node named {name:?}: its nodes are {}",
            names.join(", ")
        ))
    })
}

/// Every group that moves needs a live majority before and after.
fn check_majorities(draft: &Draft, survey: &Survey) -> Result<(), Refusal> {
    let (map, live) = (&draft.map, survey.live());
    let has_majority =
        |nodes: &[NodeId]| nodes.iter().filter(|node| live.contains(node)).count() * 2 > nodes.len();
    let down = map.nodes.iter().filter(|node| !live.contains(&node.number));
    let down = down.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
    for group in draft.moved() {
        let name = group_name(group);
        if !survey.has_leader(group) {
            return Err(match has_majority(&map.voters(group)) {
                true => Refusal::Unavailable(format!("{name} has no leader at the moment: try again")),
                false => Refusal::Invalid(format!(
                    "{name} has no majority (down: {down}): start those nodes, or use `weir recover` if they are lost \
                     for good"
                )),
            });
        }
        if !has_majority(&map.goal(group)) {
            return Err(Refusal::Invalid(format!(
                "{name} would lose its majority (down: {down}): first start those nodes, or replace them with \
                 `weir start --replace`"
            )));
        }
    }
    Ok(())
}
