//! Turns a survey into the status document.

use super::report::Report;
use super::survey::Survey;
use super::{operations, warnings};
use std::collections::BTreeSet;
use weir_admin::{
    GroupStatus, ImportStatus, NodeState, NodeStatus, ReplicaStatus, Resources, Status, Traffic,
};
use weir_cluster::ShardId;
use weir_cluster::ids::META;
use weir_cluster::level::Feature;
use weir_cluster::map::{NodeEntry, membership};
use weir_config::address::authority;
use weir_raft::NodeId;
use weir_store::GroupId;
use weir_stream::Database;

pub(super) fn summarize(survey: &Survey) -> Status {
    let map = &survey.map;
    let shards: Vec<_> = map.shards.iter().map(|shard| group(survey, shard.id.group())).collect();
    let mut nodes: Vec<_> = map.nodes.iter().map(|entry| node(survey, entry, &shards)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut status = Status {
        healthy: false,
        cluster_id: map.cluster_id.clone(),
        reported_by: map.name_of(survey.me),
        level: map.level().0,
        epoch: map.epoch,
        replication: map.replication(),
        nodes,
        metadata: group(survey, META),
        shards,
        operations: operations::running(survey),
        warnings: Vec::new(),
        archive: None,
        standby: None,
        imports: imports(survey),
    };
    status.warnings = warnings::all(survey, &status);
    status.healthy = status.is_settled() && !survey.reports.values().flatten().any(Report::is_out_of_memory);
    status
}

/// Returns the running imports, without duplicates: every shard reports the same import.
fn imports(survey: &Survey) -> Vec<ImportStatus> {
    let leaders = survey.map.groups().filter_map(|group| survey.leader(group));
    let imports: BTreeSet<_> = leaders.flat_map(|(_, replica)| &replica.imports).collect();
    imports.into_iter().cloned().collect()
}

fn group(survey: &Survey, group: GroupId) -> GroupStatus {
    let map = &survey.map;
    let shard = ShardId::of(group).and_then(|id| map.shard(id));
    let (voters, leader) = (map.voters(group), survey.leader(group));
    let replica = |node: NodeId| ReplicaStatus {
        node: map.name_of(node),
        voter: voters.contains(&node),
        caught_up: survey.is_caught_up(node, group),
        lag: survey.lag(node, group),
    };
    let replicas: Vec<_> = voters.iter().copied().chain(survey.joining(group)).map(replica).collect();
    let complete = map.moving(group).is_none() && (group == META || voters.len() >= map.replication());
    let reported = || survey.replicas(group).map(|(_, replica)| replica);
    let newest = reported()
        .filter(|replica| replica.keys.is_some())
        .max_by_key(|replica| (replica.leads, replica.index));
    let stores = |database: &Database| {
        let owner = database.home_slot().and_then(|slot| map.shard_of(slot));
        owner.is_some_and(|owner| owner.id.group() == group) && map.level().has(Feature::Databases)
    };
    GroupStatus {
        shard: shard.map(|shard| shard.id.0),
        slots: shard
            .iter()
            .flat_map(|shard| &shard.slots)
            .map(|range| (range.first.0, range.last.0))
            .collect(),
        databases: Database::all().filter(stores).map(Database::number).collect(),
        healthy: leader.is_some() && complete && replicas.iter().all(|replica| replica.caught_up),
        leader: leader.map(|(node, _)| map.name_of(node)),
        term: reported().map(|replica| replica.term).max().unwrap_or(0),
        keys: newest.and_then(|replica| replica.keys),
        data_bytes: newest.and_then(|replica| replica.data_bytes),
        disk_bytes: newest.and_then(|replica| replica.disk_bytes),
        traffic: shard.map(|shard| traffic(survey, shard.id)).unwrap_or_default(),
        replicas,
    }
}

fn traffic(survey: &Survey, shard: ShardId) -> Traffic {
    let parts = survey.reports.values().flatten().filter_map(|report| report.vitals.traffic.get(&shard.0));
    let total = parts.clone().map(|part| part.commands_per_second).sum();
    Traffic::new(total, parts.flat_map(|part| part.busiest.iter().copied()))
}

fn node(survey: &Survey, entry: &NodeEntry, shards: &[GroupStatus]) -> NodeStatus {
    let (map, number) = (&survey.map, entry.number);
    let report = survey.report(number);
    let resources = report.and_then(|report| report.vitals.resources);
    let groups: Vec<_> = map.groups().filter(|group| map.holds(number, *group)).collect();
    let memory = |shard: &GroupStatus| shard.data_bytes.unwrap_or(0);
    let takeover_memory = takeover_bytes(survey, entry, shards, memory);
    let takeover_bytes =
        takeover_bytes(survey, entry, shards, |shard| memory(shard) + shard.disk_bytes.unwrap_or(0));
    let repairs = takeover_bytes > 0 && report.is_some_and(|report| report.vitals.repairs);
    let address = |port: u16| authority(entry.host.trim_matches(['[', ']']), port);
    NodeStatus {
        name: entry.name.clone(),
        id: entry.id.clone(),
        address: address(entry.port),
        tls_address: map.tls_ports.get(&number).copied().map(address),
        zone: Some(entry.details.zone.clone()).filter(|zone| !zone.is_empty()),
        state: match entry.details.state {
            membership::NodeState::Active => NodeState::Active,
            membership::NodeState::Replacing => NodeState::Replacing,
            membership::NodeState::Draining if groups.is_empty() => NodeState::Drained,
            membership::NodeState::Draining => NodeState::Draining,
            membership::NodeState::Removing => NodeState::Removing,
        },
        up: report.is_some(),
        error: survey.reports.get(&number).and_then(|reply| reply.as_ref().err().map(ToString::to_string)),
        version: report.and_then(|report| report.vitals.version.clone()),
        level_max: report.map(|report| report.level_max.0),
        epoch: report.and_then(|report| report.epoch),
        replicas: map.shards.iter().filter(|shard| shard.replicas.contains(&number)).count(),
        leaders: shards.iter().filter(|shard| shard.leader.as_ref() == Some(&entry.name)).count(),
        resources,
        takeover_bytes,
        headroom_bytes: resources
            .map(|resources| if repairs { crate::usage::with_margin(resources) } else { resources })
            .map(|resources| headroom_bytes(&resources, takeover_memory, takeover_bytes)),
        no_lead: map.is_no_lead(number),
        safe_to_stop: report.is_some()
            && !survey.is_map_stale()
            && groups.iter().all(|group| can_spare(survey, *group, number)),
    }
}

/// Whether `group` keeps a working majority if `node` stops. This is never true while the group is moving,
/// because its voters may change at any moment.
fn can_spare(survey: &Survey, group: GroupId, node: NodeId) -> bool {
    let voters = survey.map.voters(group);
    let able =
        |other: NodeId| other != node && survey.is_caught_up(other, group) && !survey.is_disk_full(other);
    survey.map.moving(group).is_none()
        && voters.iter().filter(|other| able(**other)).count() * 2 > voters.len()
}

/// Returns the most data that `node` may have to take over when one other node leaves. In the worst case it
/// receives all of that node's shards that it does not hold yet.
fn takeover_bytes(
    survey: &Survey,
    node: &NodeEntry,
    shards: &[GroupStatus],
    size: impl Fn(&GroupStatus) -> u64,
) -> u64 {
    let lacking =
        survey.map.shards.iter().zip(shards).filter(|(shard, _)| !shard.replicas.contains(&node.number));
    let from = |other: &NodeEntry| {
        let inherited = lacking.clone().filter(|(shard, _)| shard.replicas.contains(&other.number));
        inherited.map(|(_, status)| size(status)).sum::<u64>()
    };
    survey.map.nodes.iter().map(from).max().filter(|_| node.details.state.takes_replicas()).unwrap_or(0)
}

/// The memory or disk space, whichever is less, that is left after the node has taken on more data.
fn headroom_bytes(resources: &Resources, memory_bytes: u64, disk_bytes: u64) -> i64 {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let memory = resources
        .memory_limit_bytes
        .map_or(i64::MAX, |limit| signed(limit) - signed(resources.fixed_bytes() + memory_bytes));
    memory.min(signed(resources.disk_free_bytes) - signed(disk_bytes))
}
