//! Delivery behind the backlog of a paused key, compared with a stream without that backlog.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use weir_resp::Value;

use super::Keys;
use super::stream::{KEYED, create_group, field, fill, flow, items, wait_for_flow};
use super::work::{Work, round};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::Comparison;
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::monitor::Monitor;

const STREAMS: [&str; 2] = ["{q}behind", "{q}alone"];
const PAUSED_KEY: &str = "paused";

pub(super) async fn measure(
    options: &Keys,
    nodes: &mut Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let ([behind, alone], total) = (STREAMS, options.paused + options.entries);
    monitor.begin(format!("appending {} entries of one key", options.paused));
    fill(nodes, behind, options.paused, monitor, &|| format!("k {PAUSED_KEY}")).await?;
    let fields = || format!("k {}", options.random_key());
    for stream in STREAMS {
        fill(nodes, stream, options.entries, monitor, &fields).await?;
    }
    nodes.restart(monitor).await?;
    let mut client = nodes.open(behind).await?;
    for (place, name) in [("on disk", "used_disk_streams"), ("cached", "used_memory_stream_cache")] {
        figures.add(
            format!("paused: entries {place} before indexing"),
            client.memory(name).await? / 1e6,
            "MB",
        );
    }

    monitor.begin(format!("indexing {total} entries"));
    let began = Instant::now();
    create_group(&mut client, GROUP, KEYED).await?;
    figures.add(format!("paused: indexing {total} entries"), began.elapsed().as_secs_f64(), "s");
    client.call(&format!("XGROUP PAUSE {behind} {GROUP} KEY {PAUSED_KEY}")).await?;
    create_group(&mut nodes.open(alone).await?, GROUP, KEYED).await?;

    monitor.begin("delivering the other keys".into());
    let comparison = Comparison {
        part: "paused",
        names: &["behind", "alone"],
        throughput: Bound::AtLeast(0.8),
        cpu: Bound::None,
        rounds: options.rounds,
    };
    for &load in &options.loads {
        let drain_and_refill = async |system: usize| {
            let stream = STREAMS[system];
            let round = round(nodes, monitor, stream, Work::Drain, options.limits(load)).await?;
            fill(nodes, stream, round.entries[0], monitor, &fields).await?;
            wait_for_flow(&mut nodes.open(stream).await?, GROUP, "indexing", 0).await?;
            Ok(round)
        };
        comparison.run(load, figures, drain_and_refill).await?;
    }
    let queued = flow(&mut client, GROUP, "queued").await?;
    ensure!(queued == total, "{queued} entries are queued, not {total}");
    let keys = client.call(&format!("XINFO KEYS {behind} {GROUP} COUNT 1")).await?;
    let backlog = field(items(&keys)?.first().context("XINFO KEYS is empty")?, "backlog")?;
    ensure!(*backlog == Value::Int(options.paused as i64), "the paused key has a backlog of {backlog:?}");
    Ok(())
}
