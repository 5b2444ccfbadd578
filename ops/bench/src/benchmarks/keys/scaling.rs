//! Whether the cost of a job depends on other groups that have a rate, or on a blocked reader of throttled keys.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::Keys;
use super::stream::{KEYED, create_group, fill, key_name, wait_for_flow};
use super::work::{Work, round};
use crate::benchmarks::queue::client::{Batch, Client};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::Comparison;
use crate::load::{Load, keys::spread, wire::PATIENCE};
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::monitor::Monitor;

/// Each stream has its own shard, so that a cost per shard does not reach the stream that it is compared with.
pub(super) const NODE: &str = "--shards 3";
/// One command at a time, so that no batch spreads a cost over many.
const LOAD: Load = Load { connections: 1, pipeline: 1 };
const CPU_RATIO: Bound = Bound::AtMost(1.5);
/// It never binds, and its window outlasts the run.
const RATE: &str = "RATE 1000000000 3600000";
const THROTTLED: &str = "throttled";

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    groups_with_rates(options, nodes, monitor, figures).await?;
    blocked_claim(options, nodes, monitor, figures).await
}

async fn groups_with_rates(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let (streams, counts) = (spread(2), [options.groups, options.groups / 10]);
    let fields = || format!("k {}", options.random_key());
    for (stream, count) in streams.iter().zip(counts) {
        monitor.begin(format!("creating {count} groups with a rate"));
        fill(nodes, stream, 1, monitor, &fields).await?;
        let mut client = nodes.open(stream).await?;
        // A delivery opens the window of each other group.
        for other in 1..count {
            client.queue(&format!("XGROUP CREATE {stream} other{other} 0"), []);
            client.queue(&format!("XGROUP POLICY {stream} other{other} {RATE}"), []);
            client.queue(&format!("XREADGROUP GROUP other{other} c NOACK STREAMS {stream} >"), []);
        }
        client.flush().await?;
        for _ in 0..3 * (count - 1) {
            client.receive().await?;
        }
        create_group(&mut client, GROUP, RATE).await?;
    }
    let names = counts.map(|count| format!("{count} groups"));
    let comparison = Comparison {
        part: "jobs with RATE",
        names: &[&names[0], &names[1]],
        throughput: Bound::None,
        cpu: CPU_RATIO,
        rounds: options.rounds,
    };
    let jobs = async |system: usize| {
        round(nodes, monitor, &streams[system], Work::Jobs(&fields), options.limits(LOAD)).await
    };
    comparison.run(LOAD, figures, jobs).await
}

/// All new entries have throttled keys, so the reader stays blocked. The jobs run in a second group.
async fn blocked_claim(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let (stream, keys, appended) = (&spread(3)[2], options.throttled, Cell::new(0));
    monitor.begin(format!("throttling {keys} keys"));
    let fields = || format!("k {}", key_name(appended.replace(appended.get() + 1) % keys));
    fill(nodes, stream, 2 * keys, monitor, &fields).await?;
    let mut client = nodes.open(stream).await?;
    create_group(&mut client, THROTTLED, &format!("{KEYED} KEYRATE 1 3600000")).await?;
    // These entries stay pending, so that only the rate keeps the reader from claiming them.
    let read = format!("XREADGROUP GROUP {THROTTLED} c COUNT {keys} STREAMS {stream} >");
    client.exchange("", Some(&read), &mut Batch::default()).await?;
    wait_for_flow(&mut client, THROTTLED, "throttled-keys", keys).await?;
    client.call(&format!("XGROUP CREATE {stream} {GROUP} $")).await?;

    let claim = format!("XREADGROUP GROUP {THROTTLED} blocked COUNT 1 BLOCK 0 CLAIM 1 STREAMS {stream} >");
    for (part, work) in [("jobs", Work::Jobs(&fields)), ("XADD", Work::Append(&fields))] {
        let run = async |system: usize| {
            let (mut client, mut reader) = (nodes.open(stream).await?, nodes.open(stream).await?);
            let blocked = system == 0;
            wait_for_blocked(&mut client, false).await?;
            if blocked {
                reader.queue(&claim, []);
                reader.flush().await?;
                wait_for_blocked(&mut client, true).await?;
            }
            let round = round(nodes, monitor, stream, work, options.limits(LOAD)).await?;
            ensure!(is_blocked(&mut client).await? == blocked, "the reader with CLAIM did not stay blocked");
            Ok(round)
        };
        let names = &["blocked CLAIM", "no reader"];
        let comparison =
            Comparison { part, names, throughput: Bound::None, cpu: CPU_RATIO, rounds: options.rounds };
        comparison.run(LOAD, figures, run).await?;
    }
    Ok(())
}

/// Whether any client of the node is blocked.
async fn is_blocked(client: &mut Client) -> Result<bool> {
    Ok(client.info("clients", "blocked_clients").await? > 0.0)
}

async fn wait_for_blocked(client: &mut Client, blocked: bool) -> Result<()> {
    let began = Instant::now();
    while is_blocked(client).await? != blocked {
        ensure!(
            began.elapsed() < PATIENCE,
            "the reader with CLAIM did not {}",
            if blocked { "block" } else { "leave" }
        );
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
