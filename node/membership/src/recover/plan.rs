//! Chooses the copies that the new cluster starts from.

use crate::recover::report::{Condition, Report, ShardReport, State};
use crate::recover::source::Source;
use crate::recover::swap::Swap;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use weir_cluster::identity::{Origin, draw_hex};
use weir_cluster::map::{ClusterMap, NodeEntry, ShardEntry};
use weir_cluster::{Error, ShardId};
use weir_env::Env;
use weir_raft::offline::Replica;
use weir_store::LogPosition;
use weir_stream::Machine;
use weir_stream::transfer::ClockStart;

const POSSIBLE_LOSS: &str = "acknowledged writes that only other nodes had stored are lost, and acknowledged stream \
    entries may be delivered again. Writes that were never acknowledged may take effect";

const ARCHIVE_STOPS: &str = "archiving stops, because its destination belongs to the old cluster. Run `weir backup start` \
    with a new folder or prefix";

/// The data from which the new cluster is built.
pub(crate) struct Plan {
    pub(crate) cluster_id: String,
    /// The old cluster's last map.
    pub(crate) map: ClusterMap,
    /// The surviving node's entry in the old cluster's map.
    pub(crate) node: NodeEntry,
    /// The survivor's original address settings. They are kept because it restarts with the same command
    /// line.
    pub(crate) origin: Option<Origin>,
    pub(crate) shards: BTreeMap<ShardId, Replica>,
    /// The corrected states that replace the logs of these shards.
    pub(crate) states: BTreeMap<ShardId, Machine>,
    /// Where the new cluster's time starts, if the old one has been a standby.
    pub(crate) clock_start: ClockStart,
}

/// Plans the recovery of the first source. There is no plan if it has been recovered already.
pub(crate) fn make(
    env: &Env,
    swap: &Swap,
    mut sources: Vec<Source>,
) -> Result<(Report, Option<Plan>), Error> {
    let identity = sources[0].stored.identity.clone();
    let mut report = Report {
        node: identity.name.clone(),
        old_cluster_id: identity.cluster_id().to_owned(),
        ..Report::default()
    };
    if let Some(backup) = earlier_backup(swap, &sources)? {
        let cluster_id = report.old_cluster_id.clone();
        return Ok((Report { state: State::Unchanged, cluster_id, backup, ..report }, None));
    }
    check_one_cluster(&sources)?;
    let (from, map) = newest_map(&sources)?;
    report.metadata_source.clone_from(&from.dir);
    let mut map = map.clone();
    let node = survivor(&sources[0], &map)?;
    report.cluster_id = draw_hex(&*env.rng);
    report.backup = swap.next_backup(identity.cluster_id());
    report.former_nodes = map.nodes.iter().filter(|n| n.id != identity.id).map(|n| n.name.clone()).collect();
    report.warnings = sources.iter().flat_map(|source| source.warnings.clone()).collect();
    let chosen = |shard: &ShardEntry| Some((shard.id, choose(shard, &map, &mut sources, &mut report)?));
    let shards = map.shards.iter().filter_map(chosen).collect();
    if map.archive.take().is_some() {
        report.warnings.push(ARCHIVE_STOPS.to_owned());
    }
    report.warnings.push(POSSIBLE_LOSS.to_owned());
    let plan = Plan {
        cluster_id: report.cluster_id.clone(),
        clock_start: map.pairing.clock_start,
        map,
        node,
        origin: identity.origin,
        shards,
        states: BTreeMap::new(),
    };
    Ok((report, Some(plan)))
}

/// Recognizes a repeated command: the target is an intact one-node cluster, recovered from the cluster of the others.
fn earlier_backup(swap: &Swap, sources: &[Source]) -> Result<Option<String>, Error> {
    let (target, others) = (&sources[0], &sources[1..]);
    // A node that has ever had peers may be in the middle of a membership change.
    let alone = target.logged_map.is_some() && target.maps().all(|map| map.membership.last_number == 1);
    if !alone || !target.warnings.is_empty() {
        return Ok(None);
    }
    swap.find_backup(others.first().map_or("", |other| other.stored.identity.cluster_id()))
}

fn check_one_cluster(sources: &[Source]) -> Result<(), Error> {
    let expected = sources[0].stored.identity.cluster_id();
    match sources.iter().find(|source| source.stored.identity.cluster_id() != expected) {
        None => Ok(()),
        Some(other) => Err(Error::Refused(format!(
            "{} belongs to cluster {}, but {} to cluster {expected}: every --dir must be of the same cluster",
            other.dir,
            other.stored.identity.cluster_id(),
            sources[0].dir
        ))),
    }
}

/// The map of the most advanced meta log, unless a node has cached a later one.
fn newest_map(sources: &[Source]) -> Result<(&Source, &ClusterMap), Error> {
    let logged = sources.iter().filter_map(|source| Some((source, source.logged_map.as_ref()?)));
    let logged = logged.min_by_key(|(_, (last, _))| Reverse(*last)).map(|(source, (_, map))| (source, map));
    let cached = sources.iter().filter_map(|source| Some((source, source.cached_map.as_ref()?)));
    logged.into_iter().chain(cached).min_by_key(|(_, map)| Reverse(map.epoch)).ok_or_else(|| {
        let found: String =
            sources.iter().flat_map(|s| &s.warnings).map(|text| format!("{text}; ")).collect();
        Error::Refused(format!(
            "{found}no intact copy of the cluster map: add another node's data directory with --dir"
        ))
    })
}

fn survivor(target: &Source, newest: &ClusterMap) -> Result<NodeEntry, Error> {
    let identity = &target.stored.identity;
    let own = [newest].into_iter().chain(target.maps()).find_map(|map| map.node(identity.number()));
    own.or_else(|| newest.node_by_name(&identity.name)).cloned().ok_or_else(|| {
        Error::Refused(format!(
            "{} of {} is not in the cluster map: give a member's data directory as the first --dir",
            identity.name, target.dir
        ))
    })
}

/// Takes the most advanced intact copy of `shard`, the first among equals, and adds it to `report`.
fn choose(
    shard: &ShardEntry,
    map: &ClusterMap,
    sources: &mut [Source],
    report: &mut Report,
) -> Option<Replica> {
    let copies: Vec<_> = sources
        .iter_mut()
        .filter_map(|source| Some((source.shards.remove(&shard.id)?, &source.dir)))
        .collect();
    // A learner that is ahead of a voter has all of that voter's committed entries.
    let complete = copies.iter().any(|(copy, _)| copy.complete);
    let best =
        copies.into_iter().min_by_key(|(copy, _)| Reverse((copy.has_intact_blocks, copy.replica.last)));
    report.shards.push(ShardReport {
        shard: shard.id.0,
        slots: shard.slots.iter().map(|range| (range.first.0, range.last.0)).collect(),
        replicas: shard.replicas.iter().map(|number| map.name_of(*number)).collect(),
        condition: match best {
            Some(_) if complete => Condition::Complete,
            Some(_) => Condition::Partial,
            None => Condition::Lost,
        },
        source: best.as_ref().map(|(_, dir)| dir.to_string()),
        last_index: best.as_ref().and_then(|(copy, _)| copy.replica.last).map(|last| last.index),
    });
    let replica = best?.0.replica;
    if replica.last < map.membership.floors.get(&shard.id.group().0).copied().map(LogPosition::from) {
        report.warnings.push(format!("the copy of shard {} predates its last membership change", shard.id.0));
    }
    report.bytes += replica.bytes;
    Some(replica)
}
