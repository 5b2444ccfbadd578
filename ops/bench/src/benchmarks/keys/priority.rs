//! The wait of an urgent job behind bulk jobs on disk, with and without keys.

use anyhow::Result;

use super::Keys;
use super::stream::{KEYED, PRIORITIZED, create_group, fill, supports};
use super::waits::{BUSY, Probes, STREAMS};
use crate::benchmarks::queue::nodes::Nodes;
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

/// With `PERKEY 1`, an urgent job of a key that has bulk jobs would have to wait for them.
const URGENT: &str = "k urgent p 1";
const GROUPS: [(&str, &str); 2] = [("unkeyed", ""), ("keyed", KEYED)];

pub(super) async fn measure(
    options: &Keys,
    nodes: &mut Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    if !supports(nodes, PRIORITIZED).await? {
        return Ok(());
    }
    for stream in STREAMS {
        for (group, keys) in GROUPS {
            create_group(&mut nodes.open(stream).await?, group, &format!("{PRIORITIZED} {keys}")).await?;
        }
    }
    monitor.begin(format!("appending {} bulk jobs", options.waiting));
    fill(nodes, BUSY, options.waiting, monitor, &|| format!("k {} p 5", options.random_key())).await?;
    // An urgent job is found only once it is indexed, so this shows if indexing has fallen behind the producers.
    let probes = Probes { nodes, monitor, group: GROUPS[0].0, fields: URGENT };
    probes.compare("priority, just appended", 1, figures).await?;

    nodes.restart(monitor).await?;
    let mut client = nodes.open(BUSY).await?;
    for (place, name) in [("on disk", "used_disk_streams"), ("cached", "used_memory_stream_cache")] {
        figures.add(
            format!("priority: entries {place} after the restart"),
            client.memory(name).await? / 1e6,
            "MB",
        );
    }
    monitor.begin("sending urgent jobs".into());
    for (group, _) in GROUPS {
        let probes = Probes { nodes, monitor, group, fields: URGENT };
        probes.compare(&format!("priority, {group}"), options.rounds, figures).await?;
    }
    Ok(())
}
