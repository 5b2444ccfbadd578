//! The memory that indexing adds, with few keys and with one key per entry, and what remains once all is finished.

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::Keys;
use super::stream::{KEYED, create_group, flow, key_name, wait_for_flow};
use crate::benchmarks::queue::client::{Batch, Client, LOAD_BATCH};
use crate::benchmarks::queue::nodes::{Nodes, SETTLE};
use crate::report::{figures::Figures, median};
use crate::system::{monitor::Monitor, usage::resident_bytes};

const STREAM: &str = "memory";
const UNIQUE: &str = "KEYFIELD unique KEYRATE 1 1000";
/// By default, freed pages stay resident for a while, and would hide later growth.
const RETURN_FREED_PAGES: (&str, &str) = ("_RJEM_MALLOC_CONF", "dirty_decay_ms:0,muzzy_decay_ms:0");
/// The IDs are those of a producer with this interval. Those of a bulk load would pack better.
const ID_STEP_MS: usize = 10;
const FIRST_ID_MS: usize = 1_700_000_000_000;

pub(super) async fn measure(
    options: &Keys,
    nodes: &mut Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let count = options.waiting;
    monitor.begin(format!("appending {count} entries"));
    let add = |index| {
        let (ms, key, unique) = (FIRST_ID_MS + index * ID_STEP_MS, options.random_key(), key_name(index));
        (format!("XADD {STREAM} {ms}-0 k {key} unique {unique}"), None)
    };
    nodes.open(STREAM).await?.load(count, monitor, add).await?;
    for node in 0..nodes.cluster.len() {
        nodes.cluster.set_variable(node, RETURN_FREED_PAGES.0, RETURN_FREED_PAGES.1);
    }
    nodes.restart(monitor).await?;

    monitor.begin("indexing".into());
    let mut client = nodes.open(STREAM).await?;
    // This fills the leader's cache, and all buffers.
    create_group(&mut client, "warm-up", KEYED).await?;
    let before = sample(nodes).await?;
    create_group(&mut client, "shared", KEYED).await?;
    let shared = sample(nodes).await?;
    create_group(&mut client, "unique", UNIQUE).await?;
    let unique = sample(nodes).await?;
    ensure!(flow(&mut client, "unique", "keys").await? == count, "not every entry has its own key");

    monitor.begin(format!("finishing {count} keys"));
    drain(&mut client, "unique", monitor).await?;
    let finished = sample(nodes).await?;
    // A leak would grow again, unlike buffers and partly used pages.
    create_group(&mut client, "again", UNIQUE).await?;
    drain(&mut client, "again", monitor).await?;
    let again = sample(nodes).await?;

    for (gauge, name) in ["RSS", "used_memory_pinned"].into_iter().enumerate() {
        let growth = |from: &[[f64; 2]], to: &[[f64; 2]]| {
            median(from.iter().zip(to).map(|(from, to)| (to[gauge] - from[gauge]) / count as f64).collect())
        };
        let (entry, key) = (growth(&before, &shared), growth(&shared, &unique));
        figures.at_most(format!("memory: per waiting entry, {name}"), entry, "bytes", 32.0);
        let without_entry = (key - entry) * count as f64 / (count - options.keys) as f64;
        figures.at_most(format!("memory: per key with work, {name}"), without_entry, "bytes", 200.0);
        figures.add(format!("memory: per finished key, {name}"), growth(&shared, &finished), "bytes");
        figures.add(
            format!("memory: per finished key of a second group, {name}"),
            growth(&finished, &again),
            "bytes",
        );
    }
    Ok(())
}

/// The resident and the pinned bytes of each node.
async fn sample(nodes: &Nodes) -> Result<Vec<[f64; 2]>> {
    sleep(SETTLE).await;
    let mut bytes = Vec::new();
    for (address, pid) in nodes.cluster.addresses().iter().zip(&nodes.pids) {
        bytes.push([
            resident_bytes(*pid)?,
            Client::open(address, "").await?.memory("used_memory_pinned").await?,
        ]);
    }
    Ok(bytes)
}

/// Finishes all entries, and waits until the group has forgotten its keys.
async fn drain(client: &mut Client, group: &str, monitor: &Monitor) -> Result<()> {
    let read = format!("XREADGROUP GROUP {group} c COUNT {LOAD_BATCH} STREAMS {STREAM} >");
    let (ack, mut batch) = (format!("XACK {STREAM} {group}"), Batch::default());
    loop {
        client.exchange(&ack, Some(&read), &mut batch).await?;
        if batch.is_empty() {
            return wait_for_flow(client, group, "keys", 0).await;
        }
        monitor.count(batch.len() as u64);
    }
}
