//! The wait of single jobs while a backlog keeps all workers busy, compared with an empty queue.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use weir_harness::connection::show;

use super::stream::flow;
use crate::benchmarks::queue::client::Batch;
use crate::benchmarks::queue::nodes::Nodes;
use crate::load::wire::PATIENCE;
use crate::report::figures::{Figures, quantiles};
use crate::system::monitor::Monitor;

pub(super) const BUSY: &str = "{q}busy";
pub(super) const STREAMS: [&str; 2] = [BUSY, "{q}empty"];
const WORKERS: usize = 20;
const JOB: Duration = Duration::from_millis(10);
const PROBES_PER_ROUND: usize = 10;

/// Single jobs with `fields`, for a group that both [`STREAMS`] have.
pub(super) struct Probes<'a> {
    pub(super) nodes: &'a Nodes,
    pub(super) monitor: &'a Monitor,
    pub(super) group: &'a str,
    pub(super) fields: &'a str,
}

impl Probes<'_> {
    pub(super) async fn compare(&self, what: &str, rounds: usize, figures: &mut Figures) -> Result<()> {
        let mut waits = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for (stream, waits) in STREAMS.into_iter().zip(&mut waits) {
                waits.extend(self.round(stream).await?);
            }
        }
        let left = flow(&mut self.nodes.open(BUSY).await?, self.group, "queued").await?;
        ensure!(left > 0, "the backlog ran out; raise --waiting or lower --rounds");
        figures.add(format!("{what}: backlog at the end"), left as f64, "entries");
        figures.add(format!("{what}: first wait behind the backlog"), waits[0][0], "ms");
        let [busy, empty] = waits.map(|waits| quantiles(waits, [0.5, 1.0]));
        for (name, [median, max]) in [("behind the backlog", busy), ("in an empty queue", empty)] {
            figures.add(format!("{what}: wait {name}, p50"), median, "ms");
            figures.add(format!("{what}: wait {name}, max"), max, "ms");
        }
        figures.at_most(
            format!("{what}: max behind the backlog - p50 when empty"),
            busy[1] - empty[0],
            "ms",
            100.0,
        );
        Ok(())
    }

    /// Returns the milliseconds from each XADD until a worker had the job.
    async fn round(&self, stream: &str) -> Result<Vec<f64>> {
        let Probes { nodes, monitor, group, fields } = *self;
        let (arrived, done) = (Notify::new(), Cell::new(false));
        let work = async |number| {
            let (mut client, mut batch) = (nodes.open(stream).await?, Batch::default());
            let read = format!("XREADGROUP GROUP {group} c{number} COUNT 1 BLOCK 100 STREAMS {stream} >");
            let ack = format!("XACK {stream} {group}");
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
        let (mut client, mut waits, mut ids) = (nodes.open(stream).await?, Vec::new(), Vec::new());
        let probe = async {
            for number in 0..PROBES_PER_ROUND {
                sleep(JOB.mul_f64(rand::random_range(2.0..3.0))).await;
                let sent = Instant::now();
                ids.push(show(&client.call(&format!("XADD {stream} * n {number} {fields}")).await?));
                timeout(PATIENCE, arrived.notified()).await.context("the single job was not delivered")?;
                waits.push(1e3 * sent.elapsed().as_secs_f64());
            }
            done.set(true);
            Ok(())
        };
        tokio::try_join!(probe, try_join_all((0..WORKERS).map(work)))?;
        // The workers of another group would take these jobs for their own probes.
        client.check(&format!("XDEL {stream} {}", ids.join(" ")), ids.len()).await?;
        Ok(waits)
    }
}
