//! Weir's XREADGROUP + XACK throughput, with and without a policy.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Retries;
use crate::benchmarks::queue::client::{Batch, Client};
use crate::benchmarks::queue::nodes::{GROUP, Nodes, Policy, SETTLE, create_group};
use crate::benchmarks::queue::rounds::{Comparison, Consumer, Limits, Round};
use crate::load::Load;
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::monitor::Monitor;

pub(super) async fn measure_cost(options: &Retries, dir: &Path, figures: &mut Figures) -> Result<()> {
    let (nodes, length) = start(options, dir).await?;
    let rounds = options.rounds.unwrap_or(61);
    let comparison = Comparison {
        part: "cost",
        names: &["policy", "no policy"],
        throughput: Bound::AtLeast(0.9),
        cpu: Bound::None,
        rounds,
    };
    let duration = Duration::from_millis(options.round_ms.unwrap_or(400));
    for &load in &options.loads {
        let limits = Limits { load, duration, streams: options.streams, length };
        comparison.run(load, figures, async |system| round(&nodes, limits, system == 0).await).await?;
    }
    Ok(())
}

/// The policy of the throughput rounds in both systems.
pub(super) fn policy(load: Load) -> Policy {
    Policy {
        ack_wait: Duration::from_secs(30),
        backoff: [Duration::from_secs(1), Duration::from_secs(10)],
        // A connection has at most two batches pending.
        max_pending: 4 * load.connections * load.pipeline,
    }
}

/// Starts a cluster and fills its streams. Also returns their length.
pub(super) async fn start(options: &Retries, dir: &Path) -> Result<(Nodes, usize)> {
    let (nodes, length) =
        (Nodes::start(&options.setup, options.streams, dir).await?, options.per_stream(options.entries));
    let monitor = Monitor::start(nodes.pids.clone());
    monitor.begin(format!("appending {} entries", options.entries));
    let load = async |client: &mut Client, _| {
        let add = format!("XADD {} *", client.key);
        client.load(length, &monitor, |_| (add.clone(), None)).await
    };
    nodes.each_stream(load).await?;
    tokio::time::sleep(SETTLE).await;
    Ok((nodes, length))
}

/// Reads the streams from their start with a new group.
pub(super) async fn round(nodes: &Nodes, limits: Limits, with_policy: bool) -> Result<Round> {
    let prepare = async |client: &mut Client, _| {
        create_group(client).await?;
        if with_policy { policy(limits.load).apply(client).await } else { Ok(()) }
    };
    nodes.each_stream(prepare).await?;
    let clients = nodes.connect(limits.load.connections).await?;
    let mut readers: Vec<_> = clients.into_iter().enumerate().map(Reader::new).collect();
    let round = Round::run(&mut readers, limits, &nodes.pids).await?;
    let finish = async |client: &mut Client, _| {
        client.check(&format!("XPENDING {} {GROUP}", client.key), 0).await?;
        if with_policy {
            client.check_policy(GROUP, &[("redelivered", 0), ("dead-lettered", 0)]).await?;
        }
        client.check(&format!("XGROUP DESTROY {} {GROUP}", client.key), 1).await
    };
    nodes.each_stream(finish).await?;
    Ok(round)
}

struct Reader {
    client: Client,
    number: usize,
    ack: String,
    /// The last XREADGROUP, and its COUNT.
    read: (String, usize),
    batch: Batch,
}

impl Reader {
    fn new((number, client): (usize, Client)) -> Reader {
        let ack = format!("XACK {} {GROUP}", client.key);
        Reader { client, number, ack, read: (String::new(), 0), batch: Batch::default() }
    }
}

impl Consumer for Reader {
    async fn exchange(&mut self, count: usize) -> Result<()> {
        let Reader { client, number, ack, read, batch } = self;
        if read.1 != count {
            *read =
                (format!("XREADGROUP GROUP {GROUP} c{number} COUNT {count} STREAMS {} >", client.key), count);
        }
        client.exchange(ack, (count > 0).then_some(&read.0), batch).await?;
        ensure!(batch.len() == count, "{} returned {} entries", read.0, batch.len());
        Ok(())
    }
}
