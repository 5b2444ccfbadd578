//! Placement, differences between nodes, and the streams as a whole.

use super::configuration::warning_if_exposed;
use super::stream::{UNBOUNDED_SHARE, is_untrimmed};
use super::traffic::hot_shard;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Cluster, Context, Node};
use crate::doctor::gap::Fact;
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{Note, Warning};
use crate::doctor::usage::{Size, Usage};
use crate::terminal::key_name;
use indicatif::{HumanBytes, HumanCount};
use std::collections::BTreeMap;
use weir_admin::{GroupStatus, NodeState, NodeStatus, advised_shards, group_name};
use weir_config::settings::{Scope, Settings};

/// Settings that should be equal on all nodes, besides those of [`Scope::Cluster`].
const EQUAL_SETTINGS: [&str; 13] = [
    "heartbeat-ms",
    "election-timeout-ms-min",
    "election-timeout-ms-max",
    "write-timeout-ms",
    "clock-skew-ms-max",
    "maxmemory",
    "proto-max-bulk-len",
    "proto-max-args",
    "multi-commands-max",
    "client-output-buffer-limit",
    "protected-mode",
    "tls-auth-clients",
    "tls-cluster",
];
/// Fewer streams may well belong together.
const TAGGED_STREAMS_MIN: u64 = 20;

pub(super) const CHECKS: &[Check<Cluster>] = &[
    check("shared-host", "One machine's failure would stop a shard", shared_host),
    check("no-zones", "Replicas are placed without regard to racks or zones", no_zones),
    check("versions-differ", "The nodes run different versions", versions_differ),
    check("settings-differ", "Clients see different behavior after a failover", settings_differ),
    check("no-archive", "Deleted data cannot be restored to a point in time", no_archive),
    check("few-shards", "Too few shards to use the room of all nodes", few_shards),
    check("uneven-leaders", "Some nodes lead more shards than others", uneven_leaders),
    check("uneven-shards", "One shard holds much more data than the others", uneven_shards),
    check("hot-shard", "One shard gets far more commands than the others", hot_shard),
    check("one-hash-tag", "Nearly all streams are in one shard", one_hash_tag),
    check("unbounded-streams", "Many small streams are never trimmed", unbounded_streams),
];

/// The checks above that need the streams of all shards.
pub(in crate::doctor) const KEYSPACE_CODES: [&str; 2] = ["one-hash-tag", "unbounded-streams"];

/// The names of the nodes by their value. Nodes without one are left out, unless there are too few to compare.
fn by_value(cluster: &Cluster, value: impl Fn(&Node) -> Fact<String>) -> Fact<BTreeMap<String, Vec<&str>>> {
    cluster.status.as_ref()?;
    let (mut nodes, mut gap) = (BTreeMap::<_, Vec<_>>::new(), None);
    for node in &cluster.nodes {
        match value(node) {
            Ok(value) => nodes.entry(value).or_default().push(node.name.as_str()),
            Err(why) => gap = Some(why),
        }
    }
    gap.filter(|_| nodes.values().flatten().count() < 2).map_or(Ok(nodes), Err)
}

/// As in "100 on n1, n2 and 50 on n3". `None` if all are equal.
fn differences(nodes: &BTreeMap<String, Vec<&str>>) -> Option<String> {
    let describe = |(value, names): (&String, &Vec<&str>)| format!("\"{value}\" on {}", names.join(", "));
    (nodes.len() > 1).then(|| nodes.iter().map(describe).collect::<Vec<_>>().join(" and "))
}

/// Containers on one machine have different addresses, but the same boot ID.
fn shared_host(cluster: &Cluster, _: &Context) -> Verdict {
    let status = cluster.status.as_ref()?;
    let hosts = by_value(cluster, |node| node.field("boot_id"))?;
    let critical = hosts.values().find_map(|names| {
        let stops = |group: &&GroupStatus| {
            let here = group.voters().filter(|voter| names.contains(&voter.node.as_str())).count();
            here > 1 && here * 2 >= group.voters().count()
        };
        status.groups().find(stops).map(|group| (names, group))
    });
    Ok(critical.map(|(names, group)| {
        let evidence = format!("{} run on one machine, and {} needs them", names.join(", "), group_name(group.shard));
        let remedy = "run each node on its own machine, or give the nodes of a machine the same zone and run `weir rebalance`";
        let known = cluster.nodes.iter().filter(|node| node.settings.is_ok());
        Case::new(known.map(warning_if_exposed).max().unwrap_or(Warning), evidence, remedy)
    }))
}

fn no_zones(cluster: &Cluster, _: &Context) -> Verdict {
    let status = cluster.status.as_ref()?;
    Ok((status.replication > 1 && status.nodes.iter().all(|node| node.zone.is_none())).then(|| {
        Case::new(
            Note,
            "no node has a zone",
            "restart each node with `--zone NAME`, then run `weir rebalance`",
        )
    }))
}

fn versions_differ(cluster: &Cluster, _: &Context) -> Verdict {
    Ok(differences(&by_value(cluster, |node| node.field("weir_version"))?).map(|versions| {
        Case::new(Warning, format!("the version is {versions}"), "finish the upgrade, as in docs/upgrades.md")
    }))
}

fn settings_differ(cluster: &Cluster, _: &Context) -> Verdict {
    // Every release has this one, so a gap means that the settings could not be read.
    by_value(cluster, |node| node.setting("port"))?;
    let shared = Settings::SCOPES.iter().filter(|(_, scope)| *scope == Scope::Cluster).map(|(name, _)| *name);
    let describe = |name| {
        Some(format!("{name} is {}", differences(&by_value(cluster, |node| node.setting(name)).ok()?)?))
    };
    let differing: Vec<_> = EQUAL_SETTINGS.into_iter().chain(shared).filter_map(describe).collect();
    let remedy = "give all nodes the same settings file, and restart them one at a time or use `CONFIG SET`";
    Ok((!differing.is_empty()).then(|| Case::new(Warning, differing.join("; "), remedy)))
}

fn no_archive(cluster: &Cluster, _: &Context) -> Verdict {
    Ok(cluster.status.as_ref()?.archive.is_none().then(|| {
        let remedy = "run `weir backup start DESTINATION`, or schedule `weir backup create DESTINATION`";
        Case::new(Note, "no continuous archive is running", remedy)
    }))
}

fn few_shards(cluster: &Cluster, _: &Context) -> Verdict {
    let status = cluster.status.as_ref()?;
    let (shards, nodes) = (status.shards.len(), status.active_nodes());
    Ok((advised_shards(shards, nodes, status.replication) > shards).then(|| {
        let evidence = format!("{shards} shards cannot give {nodes} nodes equal shares");
        Case::new(Note, evidence, "run `weir rebalance --shards auto`")
    }))
}

fn uneven_leaders(cluster: &Cluster, _: &Context) -> Verdict {
    let status = cluster.status.as_ref()?;
    let nodes = status.nodes.iter().filter(|node| node.state == NodeState::Active && node.replicas > 0);
    let range = nodes.clone().max_by_key(|node| node.leaders).zip(nodes.min_by_key(|node| node.leaders));
    // A rebalance does not give shards to a node that should not lead.
    let has_cause = status.nodes.iter().any(|node| node.no_lead)
        || status.warnings.iter().any(|warning| matches!(&*warning.code, "slow-node" | "unstable-node"));
    // Replicas are placed by size, so the node that leads most may share no shard with one that leads few.
    let can_shift = |most: &NodeStatus| {
        let led = status.shards.iter().filter(|shard| shard.leader.as_ref() == Some(&most.name));
        let mut voters = led.flat_map(GroupStatus::voters).filter_map(|voter| status.node(&voter.node));
        status.replication == 1 || voters.any(|other| most.leaders > other.leaders + 1)
    };
    let range = range.filter(|(most, least)| most.leaders > least.leaders + 1 && can_shift(most));
    Ok(range.filter(|_| status.healthy && !has_cause).map(|(most, least)| {
        let evidence = format!(
            "{} leads {} shards, and {} leads {}",
            most.name, most.leaders, least.name, least.leaders
        );
        Case::new(Note, evidence, "unless a node has just restarted, run `weir rebalance`")
    }))
}

fn uneven_shards(cluster: &Cluster, context: &Context) -> Verdict {
    let shards = &cluster.status.as_ref()?.shards;
    let sizes = shards.iter().filter_map(|shard| {
        let size = Size { memory_bytes: shard.data_bytes?, disk_bytes: shard.disk_bytes.unwrap_or(0) };
        Some((size.memory_bytes + size.disk_bytes, shard.shard?, size))
    });
    let fullest = sizes.clone().max_by_key(|(bytes, ..)| *bytes).filter(|_| shards.len() > 1);
    let Some((largest, shard, size)) = fullest else { return Ok(None) };
    let others = (sizes.map(|(bytes, ..)| bytes).sum::<u64>() - largest) / (shards.len() as u64 - 1);
    Ok((largest > 3 * others && context.usage(shard, size)?.share() >= 0.25).then(|| {
        let (largest, others) = (HumanBytes(largest), HumanBytes(others));
        let remedy = format!(
            "run `weir rebalance --shards {}`; it cannot split one stream, hash tag or numbered database",
            shards.len()
        );
        Case::new(Note, format!("shard {shard} holds {largest}, and the others {others} on average"), remedy)
    }))
}

fn one_hash_tag(cluster: &Cluster, _: &Context) -> Verdict {
    let common = cluster.keyspace.as_ref()?.common_tag.as_ref()?.as_ref();
    let common = common.filter(|tag| tag.tagged >= TAGGED_STREAMS_MIN && tag.tagged * 10 >= tag.streams * 9);
    let Some(common) = common else { return Ok(None) };
    Ok((cluster.status.as_ref()?.shards.len() > 1).then(|| {
        let (tagged, streams, tag) =
            (HumanCount(common.tagged), HumanCount(common.streams), key_name(&common.tag.0));
        let evidence = format!("{tagged} of {streams} streams in database 0 have the hash tag {{{tag}}}");
        Case::new(
            Note,
            evidence,
            "share a tag only between keys that are used in one command, transaction or script",
        )
    }))
}

/// Compares with the cluster's capacity, because no single stream stands out.
fn unbounded_streams(cluster: &Cluster, _: &Context) -> Verdict {
    let (keyspace, status) = (cluster.keyspace.as_ref()?, cluster.status.as_ref()?);
    let (totals, nodes) = (keyspace.totals, status.nodes.iter().filter_map(|node| node.resources));
    let per_node =
        |bytes: u64| bytes.saturating_mul(status.replication as u64) / status.nodes.len().max(1) as u64;
    let average =
        Size { memory_bytes: per_node(totals.memory_bytes), disk_bytes: per_node(totals.disk_bytes) };
    let usage = Usage::highest(average, nodes.clone())?;
    let applies = is_untrimmed(totals.length, totals.entries_added)
        && Usage::highest(keyspace.largest, nodes)?.share() < UNBOUNDED_SHARE
        && usage.share() >= 0.5;
    Ok(applies.then(|| {
        let streams = HumanCount(totals.streams);
        let evidence = format!("{streams} streams still hold nearly every entry that was added, in {usage}");
        Case::new(
            Warning,
            evidence,
            "pass MAXLEN to `XADD`, and delete or `EXPIRE` the streams that are finished",
        )
    }))
}
