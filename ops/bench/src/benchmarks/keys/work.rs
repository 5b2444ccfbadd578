//! The closed-loop work of a round on one stream.

use anyhow::Result;

use crate::benchmarks::queue::client::{Batch, Client};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::{Consumer, Limits, Round};
use crate::system::monitor::Monitor;

/// The functions return the fields that a new entry starts with.
#[derive(Clone, Copy)]
pub(super) enum Work<'a> {
    /// Reads and acknowledges an indexed backlog.
    Drain,
    /// Also appends the entries, so that the round includes their indexing.
    Jobs(&'a dyn Fn() -> String),
    /// Only appends.
    Append(&'a dyn Fn() -> String),
}

pub(super) async fn round(
    nodes: &Nodes,
    monitor: &Monitor,
    stream: &str,
    work: Work<'_>,
    limits: Limits,
) -> Result<Round> {
    let mut workers = Vec::new();
    for number in 0..limits.load.connections {
        let client = nodes.open(stream).await?;
        workers.push(Worker { monitor, work, number, client, batch: Batch::default() });
    }
    let round = Round::run(&mut workers, limits, &nodes.pids).await?;
    workers[0].client.check(&format!("XPENDING {stream} {GROUP}"), 0).await?;
    Ok(round)
}

struct Worker<'a> {
    monitor: &'a Monitor,
    work: Work<'a>,
    number: usize,
    client: Client,
    batch: Batch,
}

impl Consumer for Worker<'_> {
    async fn exchange(&mut self, mut count: usize) -> Result<()> {
        let Worker { monitor, work, number, client, batch } = self;
        let stream = client.key.clone();
        match work {
            Work::Drain => monitor.count(count as u64),
            Work::Jobs(fields) | Work::Append(fields) => {
                client.load(count, monitor, |_| (format!("XADD {stream} * {}", fields()), None)).await?
            }
        }
        if matches!(work, Work::Append(_)) {
            return Ok(());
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
