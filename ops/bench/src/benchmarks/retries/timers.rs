//! The lateness of timers while many others wait.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::{Retries, lateness};
use crate::benchmarks::queue::client::Client;
use crate::benchmarks::queue::nodes::{DAY, Nodes, SETTLE, create_group};
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

pub(super) async fn measure(options: &Retries, dir: &Path, figures: &mut Figures) -> Result<()> {
    let nodes = Nodes::start(&options.setup, options.streams, dir).await?;
    let monitor = Monitor::start(nodes.pids.clone());
    let (waiting, count) = (options.per_stream(options.waiting), options.due_per_stream());
    nodes.each_stream(async |client, _| create_group(client).await).await?;

    let (before, began) = (nodes.memory().await?, Instant::now());
    load_waiting(options, &nodes, &monitor).await?;
    let loading = began.elapsed();
    figures.add("timers: XSCHEDULE ADD", (waiting * options.streams) as f64 / loading.as_secs_f64(), "per s");
    sleep(SETTLE).await;
    nodes.memory().await?.report(
        &before,
        waiting * options.streams,
        "timers: memory per timer and node",
        figures,
    );

    // All measured timers are scheduled before the first is due, with a wide margin.
    let start = SystemTime::now() + loading.mul_f64(3.0 * count as f64 / waiting as f64) + SETTLE;
    let due_ms = |stream, index| unix_ms(start + options.offset(stream, index));
    let due = |stream, index| UNIX_EPOCH + Duration::from_millis(due_ms(stream, index));
    monitor.begin(format!("scheduling {} timers that become due", count * options.streams));
    nodes
        .each_stream(async |client, stream| {
            let key = client.key.clone();
            let add = |index| {
                (format!("XSCHEDULE ADD {key} d{index:015} AT {}", due_ms(stream, index)), Some(index))
            };
            client.load(count, &monitor, add).await
        })
        .await?;
    ensure!(SystemTime::now() < start, "timers became due while they were scheduled; use an idle machine");

    monitor.begin("waiting for timers".into());
    let arrivals = lateness::consume(&nodes, count, due(0, count), &monitor).await?;
    lateness::report("timers", &arrivals, due, figures)?;
    nodes.each_stream(async |client, _| client.check(&format!("XLEN {}", client.key), count).await).await?;
    check_waiting(options, &nodes).await
}

/// Schedules the timers that wait throughout. They are due from tomorrow on, at the same rate as the measured ones.
pub(super) async fn load_waiting(options: &Retries, nodes: &Nodes, monitor: &Monitor) -> Result<()> {
    monitor.begin(format!("scheduling {} timers", options.waiting));
    let start = SystemTime::now() + DAY;
    let load = async |client: &mut Client, stream| {
        let key = client.key.clone();
        let add = |index| {
            let due_ms = unix_ms(start + options.offset(stream, index));
            (format!("XSCHEDULE ADD {key} w{index:015} AT {due_ms}"), None)
        };
        client.load(options.per_stream(options.waiting), monitor, add).await
    };
    nodes.each_stream(load).await?;
    check_waiting(options, nodes).await
}

pub(super) async fn check_waiting(options: &Retries, nodes: &Nodes) -> Result<()> {
    let waiting = options.per_stream(options.waiting);
    let check =
        async |client: &mut Client, _| client.check(&format!("XSCHEDULE LEN {}", client.key), waiting).await;
    nodes.each_stream(check).await.map(drop)
}

fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
