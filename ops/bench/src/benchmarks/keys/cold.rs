//! The bytes read per job when turns jump between the entries of many tenants on disk.

use std::time::Duration;

use anyhow::Result;

use super::Keys;
use super::stream::{KEYED, create_group, key_name};
use super::work::{Work, round};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::Limits;
use crate::load::{Load, entries::Entry};
use crate::report::figures::Figures;
use crate::system::{monitor::Monitor, usage::bytes_read};

/// The default backlog is about three times as large, so the node cannot cache it.
pub(super) const NODE: &str = "--shards 1 --maxmemory 32mb";
const STREAM: &str = "cold";
const ENTRIES_PER_TENANT: usize = 150;
const LOAD: Load = Load { connections: 10, pipeline: 10 };
const DRAIN_MAX: Duration = Duration::from_secs(30);

pub(super) async fn measure(
    options: &Keys,
    nodes: &mut Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let length = options.tenants * ENTRIES_PER_TENANT;
    monitor.begin(format!("appending {length} entries"));
    let mut client = nodes.open(STREAM).await?;
    client.entry = Entry::Random;
    let add = |index| (format!("XADD {STREAM} * k {}", key_name(index / ENTRIES_PER_TENANT)), None);
    client.load(length, monitor, add).await?;
    create_group(&mut client, GROUP, KEYED).await?;
    nodes.restart(monitor).await?;
    let on_disk = nodes.open(STREAM).await?.memory("used_disk_streams").await?;
    figures.add("cold: entries on disk", on_disk / 1e6, "MB");

    monitor.begin("draining".into());
    let (before, limits) =
        (bytes_read(nodes.pids[0])?, Limits { load: LOAD, duration: DRAIN_MAX, streams: 1, length });
    let round = round(nodes, monitor, STREAM, Work::Drain, limits).await?;
    let jobs = round.entries[0] as f64;
    figures.add("cold: jobs", jobs, "entries");
    figures.add("cold: throughput", round.per_second(), "entries/s");
    figures.at_most(
        "cold: read per job of 1 KB",
        (bytes_read(nodes.pids[0])? - before) / jobs / 1024.0,
        "KB",
        5.0,
    );
    Ok(())
}
