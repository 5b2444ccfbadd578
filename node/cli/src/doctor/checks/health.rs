//! One node's resources, clock, disk and links.

use super::configuration::warning_if_exposed;
use super::text::span;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Node};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{Critical, Note, Warning};
use indicatif::{HumanBytes, HumanCount};
use std::time::Duration;

/// Above this, a node extends its timeouts.
const FAST: Duration = Duration::from_millis(20);
/// Above this, a node logs that its disk is slow.
const SLOW: Duration = Duration::from_millis(100);
/// The median of fewer syncs says little.
const SYNCS_MIN: u64 = 10;

pub(super) const CHECKS: &[Check<Node>] = &[
    check("memory-full", "A node is running out of memory", memory_full),
    check("disk-nearly-full", "A node is running out of disk space", disk_nearly_full),
    check("clients-full", "A node is running out of client connections", clients_full),
    check("open-files", "The open file limit lowers maxclients", open_files),
    check("clock-offset", "A node's clock is wrong", clock_offset),
    check("slow-disk", "Writes wait for a slow disk", slow_disk),
    check("slow-link", "Writes may wait for a slow link", slow_link),
];

fn is_nearly_full(used: u64, limit: u64) -> bool {
    limit > 0 && used >= limit - limit / 10
}

fn memory_full(node: &Node, _: &Context) -> Verdict {
    let remedy = "add memory or nodes, delete keys, or let workers drain the largest streams (`weir streams --sort bytes`). \
         Trim a queue only if it has a group, and with ACKED, which then keeps its unfinished jobs. \
         Empty queues keep their job IDs for IDMP-DURATION";
    let (data, maxmemory) = (node.charged_bytes()?, node.field("maxmemory")?);
    if is_nearly_full(data, maxmemory) {
        let evidence = format!(
            "{} of data cannot be evicted, and writes are refused at {}",
            HumanBytes(data),
            HumanBytes(maxmemory)
        );
        return Ok(Some(Case::new(if data >= maxmemory { Critical } else { Warning }, evidence, remedy)));
    }
    let (resident, system) = (node.field("used_memory_rss")?, node.system_memory()?);
    Ok(is_nearly_full(resident, system).then(|| {
        let (resident, system) = (HumanBytes(resident), HumanBytes(system));
        Case::new(
            Critical,
            format!("the process uses {resident} of the {system} that its system has"),
            remedy,
        )
    }))
}

fn disk_nearly_full(node: &Node, _: &Context) -> Verdict {
    let (free, capacity): (u64, u64) = (node.field("disk_free_bytes")?, node.field("disk_capacity_bytes")?);
    Ok((free < capacity / 5).then(|| {
        let evidence = format!("{} of {} are free", HumanBytes(free), HumanBytes(capacity));
        Case::new(Warning, evidence, "enlarge the volume, remove other files, or trim streams")
    }))
}

fn clients_full(node: &Node, _: &Context) -> Verdict {
    let (connected, max) = (node.field("connected_clients")?, node.field("maxclients")?);
    Ok(is_nearly_full(connected, max).then(|| {
        let evidence = format!("{} of {} connections are in use", HumanCount(connected), HumanCount(max));
        Case::new(Warning, evidence, "look for leaked connections in `CLIENT LIST`, or raise maxclients")
    }))
}

fn open_files(node: &Node, _: &Context) -> Verdict {
    let (wanted, possible): (u64, u64) =
        (node.field("maxclients_configured")?, node.field("maxclients_possible")?);
    Ok((possible < wanted).then(|| {
        let evidence =
            format!("it allows {} clients instead of {}", HumanCount(possible), HumanCount(wanted));
        let remedy =
            "restart the node with a higher `ulimit -n` (systemd: LimitNOFILE), or a lower maxclients";
        Case::new(warning_if_exposed(node), evidence, remedy)
    }))
}

fn clock_offset(node: &Node, _: &Context) -> Verdict {
    let refused_ms: u64 = node.field("clock_refused_step_ms").unwrap_or(0);
    if refused_ms > 0 {
        let evidence =
            format!("most clocks are {} ahead of cluster time", span(Duration::from_millis(refused_ms)));
        return Ok(Some(Case::new(
            Critical,
            evidence,
            "restart no node, and follow \"A refused step\" in docs/clocks.md",
        )));
    }
    let offset_ms = node.field::<i64>("clock_offset_ms")?.unsigned_abs();
    Ok((offset_ms > node.setting::<u64>("clock-skew-ms-max")?).then(|| {
        let evidence = format!("it differs from the cluster's by {}", span(Duration::from_millis(offset_ms)));
        Case::new(Warning, evidence, "run NTP on the machine")
    }))
}

fn slow_disk(node: &Node, _: &Context) -> Verdict {
    let median = Duration::from_micros(node.field("wal_sync_us_p50")?);
    Ok((node.field::<u64>("wal_syncs")? >= SYNCS_MIN && median > FAST).then(|| {
        let evidence = format!("the median sync since the node started takes about {}", span(median));
        let remedy = "move the data directory to an SSD, or raise the volume's IOPS limit";
        Case::new(if median > SLOW { Warning } else { Note }, evidence, remedy)
    }))
}

fn slow_link(node: &Node, _: &Context) -> Verdict {
    let round_trip = Duration::from_micros(node.field("peer_round_trip_us_max")?);
    Ok((round_trip > FAST).then(|| {
        let evidence = format!("a round trip to its farthest peer takes {}", span(round_trip));
        Case::new(Note, evidence, "unless the nodes are far apart, check the network and their CPU load")
    }))
}
