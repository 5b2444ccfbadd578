//! The wait of one tenant's job while another's backlog keeps all workers busy, compared with an empty queue.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Keys;
use super::stream::{KEYED, create_group, fill, flow};
use crate::benchmarks::queue::client::Batch;
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::load::wire::PATIENCE;
use crate::report::figures::{Figures, quantiles};
use crate::system::monitor::Monitor;

const STREAMS: [&str; 2] = ["{q}busy", "{q}empty"];
const WORKERS: usize = 20;
const JOB: Duration = Duration::from_millis(10);
const PROBES_PER_ROUND: usize = 10;

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    for stream in STREAMS {
        create_group(&mut nodes.open(stream).await?, GROUP, &format!("{KEYED} PERKEY 1000")).await?;
    }
    monitor.begin(format!("appending {} jobs of one tenant", options.waiting));
    fill(nodes, STREAMS[0], options.waiting, monitor, &|| "large".into()).await?;
    // The first round follows at once, so that it shows if indexing has fallen behind the producers.
    monitor.begin("sending single jobs of another tenant".into());
    let mut waits = [Vec::new(), Vec::new()];
    for _ in 0..options.rounds {
        for (stream, waits) in STREAMS.into_iter().zip(&mut waits) {
            waits.extend(round(nodes, stream, monitor).await?);
        }
    }
    let left = flow(&mut nodes.open(STREAMS[0]).await?, GROUP, "queued").await?;
    ensure!(left > 0, "the backlog ran out; raise --waiting or lower --rounds");
    figures.add("fairness: backlog at the end", left as f64, "entries");
    figures.add("fairness: first wait after the backlog was appended", waits[0][0], "ms");
    let [busy, empty] = waits.map(|waits| quantiles(waits, [0.5, 1.0]));
    for (name, [median, max]) in [("behind the backlog", busy), ("in an empty queue", empty)] {
        figures.add(format!("fairness: wait {name}, p50"), median, "ms");
        figures.add(format!("fairness: wait {name}, max"), max, "ms");
    }
    figures.at_most(
        "fairness: max behind the backlog - p50 in an empty queue",
        busy[1] - empty[0],
        "ms",
        100.0,
    );
    Ok(())
}

/// Returns the milliseconds from each XADD until a worker had the job.
async fn round(nodes: &Nodes, stream: &str, monitor: &Monitor) -> Result<Vec<f64>> {
    let (arrived, done) = (Notify::new(), Cell::new(false));
    let work = async |number| {
        let (mut client, mut batch) = (nodes.open(stream).await?, Batch::default());
        let read = format!("XREADGROUP GROUP {GROUP} c{number} COUNT 1 BLOCK 100 STREAMS {stream} >");
        let ack = format!("XACK {stream} {GROUP}");
        while !done.get() {
            client.exchange(&ack, Some(&read), &mut batch).await?;
            if batch.numbers().any(|number| number.is_some()) {
                arrived.notify_one();
            }
            monitor.count(batch.len() as u64);
            sleep(JOB * batch.len() as u32).await;
        }
        client.exchange(&ack, None, &mut batch).await
    };
    let probe = async {
        let (mut client, mut waits) = (nodes.open(stream).await?, Vec::new());
        for number in 0..PROBES_PER_ROUND {
            sleep(JOB.mul_f64(rand::random_range(2.0..3.0))).await;
            let sent = Instant::now();
            client.call(&format!("XADD {stream} * n {number} k small")).await?;
            timeout(PATIENCE, arrived.notified()).await.context("the single job was not delivered")?;
            waits.push(1e3 * sent.elapsed().as_secs_f64());
        }
        done.set(true);
        Ok(waits)
    };
    Ok(tokio::try_join!(probe, try_join_all((0..WORKERS).map(work)))?.0)
}
