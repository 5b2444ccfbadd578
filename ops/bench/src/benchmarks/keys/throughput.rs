//! Throughput with and without keys.

use std::time::Duration;

use anyhow::Result;

use super::Keys;
use super::stream::{KEYED, create_group, fill};
use crate::benchmarks::queue::client::{Batch, Client};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::{Comparison, Consumer, Limits, Round};
use crate::load::Load;
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Work {
    /// Reads and acknowledges an indexed backlog.
    Drain,
    /// Also appends the entries, so that the round includes their indexing.
    Jobs,
}

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    monitor.begin("comparing throughput".into());
    fill(nodes, "drain", options.entries, monitor, &|| options.random_key()).await?;
    for (work, stream) in [(Work::Drain, "drain"), (Work::Jobs, "jobs")] {
        let comparison =
            Comparison { part: stream, names: ["keys", "no keys"], ratio_min: 0.7, pairs: options.rounds };
        let clear = match work {
            Work::Drain => format!("XGROUP DESTROY {stream} {GROUP}"),
            Work::Jobs => format!("DEL {stream}"),
        };
        for &load in &options.loads {
            let with_new_group = async |system: usize| {
                let mut client = nodes.open(stream).await?;
                create_group(&mut client, GROUP, [KEYED, ""][system]).await?;
                let round = round(options, nodes, monitor, stream, (work, load)).await?;
                client.check(&clear, 1).await?;
                Ok(round)
            };
            comparison.run(load, figures, with_new_group).await?;
        }
    }
    Ok(())
}

pub(super) async fn round(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    stream: &str,
    (work, load): (Work, Load),
) -> Result<Round> {
    let mut workers = Vec::new();
    for number in 0..load.connections {
        let client = nodes.open(stream).await?;
        workers.push(Worker { options, monitor, work, number, client, batch: Batch::default() });
    }
    let duration = Duration::from_millis(options.round_ms);
    let limits = Limits { load, duration, streams: 1, length: options.entries.div_ceil(2) };
    let round = Round::run(&mut workers, limits, &nodes.pids).await?;
    workers[0].client.check(&format!("XPENDING {stream} {GROUP}"), 0).await?;
    Ok(round)
}

struct Worker<'a> {
    options: &'a Keys,
    monitor: &'a Monitor,
    work: Work,
    number: usize,
    client: Client,
    batch: Batch,
}

impl Consumer for Worker<'_> {
    async fn exchange(&mut self, mut count: usize) -> Result<()> {
        let Worker { options, monitor, work, number, client, batch } = self;
        let stream = client.key.clone();
        match work {
            Work::Drain => monitor.count(count as u64),
            Work::Jobs => {
                client
                    .load(count, monitor, |_| (format!("XADD {stream} * k {}", options.random_key()), None))
                    .await?
            }
        }
        let ack = format!("XACK {stream} {GROUP}");
        // A read is short if the keys of the remaining entries are in flight.
        loop {
            let read = format!("XREADGROUP GROUP {GROUP} c{number} COUNT {count} BLOCK 0 STREAMS {stream} >");
            client.exchange(&ack, (count > 0).then_some(&read), batch).await?;
            count -= batch.len();
            if count == 0 {
                return Ok(());
            }
        }
    }
}
