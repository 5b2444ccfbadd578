//! The memory of a node whose groups would index far more than `maxmemory` allows.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;
use weir_resp::ErrorKind;

use super::Keys;
use super::stream::{KEYED, fill, key_name};
use crate::benchmarks::queue::nodes::{Nodes, SETTLE};
use crate::load::wire::expect;
use crate::report::figures::Figures;
use crate::system::{monitor::Monitor, usage::resident_bytes};

pub(super) const NODE: &str = "--shards 1 --maxmemory 32mb";
const STREAM: &str = "limit";
const ENTRIES: usize = 20_000;
const GROWTH_MAX: Duration = Duration::from_secs(40);

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let (groups, appended) = (options.indexed_groups, Cell::new(0));
    monitor.begin(format!("indexing {ENTRIES} keys in {groups} groups"));
    let fields = || format!("k {}", key_name(appended.replace(appended.get() + 1)));
    fill(nodes, STREAM, ENTRIES, monitor, &fields).await?;
    let mut client = nodes.open(STREAM).await?;
    for group in 0..groups {
        client.call(&format!("XGROUP CREATE {STREAM} g{group} 0")).await?;
    }
    let resident_before = resident_bytes(nodes.pids[0])?;
    // In one pipeline, so that the policies arrive before the indexes have filled the memory.
    for group in 0..groups {
        client.queue(&format!("XGROUP POLICY {STREAM} g{group} ACKWAIT 1h {KEYED}"), []);
    }
    client.flush().await?;
    let mut accepted = 0.0;
    for _ in 0..groups {
        let reply = client.wire.receive().await?;
        if ErrorKind::of_value(&reply) != Some(ErrorKind::OutOfMemory) {
            expect(reply)?;
            accepted += 1.0;
        }
    }

    let (began, mut pinned) = (Instant::now(), 0.0);
    while began.elapsed() < GROWTH_MAX {
        sleep(SETTLE).await;
        let before = std::mem::replace(&mut pinned, client.memory("used_memory_pinned").await?);
        if pinned <= before {
            break;
        }
    }
    figures.add("limit: groups that accepted KEYFIELD", accepted, "groups");
    figures.add("limit: growth of RSS", (resident_bytes(nodes.pids[0])? - resident_before) / 1e6, "MB");
    figures.add("limit: used_memory_pinned", pinned / 1e6, "MB");
    figures.at_most(
        "limit: used_memory_pinned / maxmemory",
        pinned / client.memory("maxmemory").await?,
        "x",
        2.0,
    );
    Ok(())
}
