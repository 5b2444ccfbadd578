//! The Weir cluster under test, and the policy that its groups use.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use weir_harness::connection::show;
use weir_harness::process::Cluster;

use super::Retries;
use super::client::Client;
use crate::load::{keys, target::Target};
use crate::report::figures::Figures;
use crate::servers::weir::NODES;
use crate::system::usage::resident_bytes;

pub(super) const GROUP: &str = "g";
/// Longer than any run.
pub(super) const DAY: Duration = Duration::from_secs(86_400);
pub(super) const MAX_DELIVER: u32 = 5;
/// Time for followers to catch up after loading.
pub(super) const SETTLE: Duration = Duration::from_secs(2);

pub(super) struct Nodes {
    cluster: Cluster,
    leaders: usize,
    pub(super) pids: Vec<u32>,
    pub(super) keys: Vec<String>,
}

/// Bytes per node, as the mean of the three.
pub(super) struct Memory {
    used: f64,
    resident: f64,
}

impl Memory {
    /// Adds the growth since `before`, divided by `count`.
    pub(super) fn report(&self, before: &Memory, count: usize, what: &str, figures: &mut Figures) {
        figures.add(format!("{what}, used_memory"), (self.used - before.used) / count as f64, "bytes");
        figures.add(format!("{what}, RSS"), (self.resident - before.resident) / count as f64, "bytes");
    }
}

impl Nodes {
    pub(super) async fn start(options: &Retries, dir: &Path) -> Result<Nodes> {
        let (mut cluster, leaders) = options.setup.start(dir, &[]).await?;
        let pids = cluster.pids()?;
        Ok(Nodes { cluster, leaders, pids, keys: keys::spread(options.streams) })
    }

    /// Opens connections to the streams' leaders. Connection `n` is for stream `n % streams`.
    pub(super) async fn connect(&self, connections: usize) -> Result<Vec<Client>> {
        let target = Target::balanced(&self.cluster.addresses(), self.leaders).await?;
        let keys = self.keys.iter().cycle().take(connections);
        try_join_all(keys.map(async |key| Client::open(&target.address_of(key), key).await)).await
    }

    /// Runs `work` for all streams at once, each with a new connection and the stream's index.
    pub(super) async fn each_stream<T>(
        &self,
        work: impl AsyncFn(&mut Client, usize) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut clients = self.connect(self.keys.len()).await?;
        try_join_all(clients.iter_mut().enumerate().map(|(stream, client)| work(client, stream))).await
    }

    pub(super) async fn memory(&self) -> Result<Memory> {
        let (mut memory, nodes) = (Memory { used: 0.0, resident: 0.0 }, f64::from(NODES));
        for (address, pid) in self.cluster.addresses().iter().zip(&self.pids) {
            let info = show(&Client::open(address, "").await?.call("INFO memory").await?);
            let used = info.lines().find_map(|line| line.trim().strip_prefix("used_memory:"));
            memory.used += used.context("INFO has no used_memory")?.parse::<f64>()? / nodes;
            memory.resident += resident_bytes(*pid)? / nodes;
        }
        Ok(memory)
    }
}

/// Creates [`GROUP`] at the start of the stream.
pub(super) async fn create_group(client: &mut Client) -> Result<()> {
    client.call(&format!("XGROUP CREATE {} {GROUP} 0 MKSTREAM", client.key)).await.map(drop)
}

/// A policy with every option. `max_pending` and the times are chosen so that they never bind.
pub(super) struct Policy {
    pub(super) ack_wait: Duration,
    pub(super) backoff: [Duration; 2],
    pub(super) max_pending: usize,
}

impl Policy {
    pub(super) async fn apply(&self, client: &mut Client) -> Result<()> {
        let (key, max_pending) = (&client.key, self.max_pending);
        let [ack_wait, first, second, ttl] =
            [self.ack_wait, self.backoff[0], self.backoff[1], DAY].map(|time| time.as_millis());
        let command = format!(
            "XGROUP POLICY {key} {GROUP} ACKWAIT {ack_wait} BACKOFF {first},{second} MAXDELIVER {MAX_DELIVER} \
             DEADLETTER {{{key}}}:dead MAXPENDING {max_pending} CONSUMERTTL {ttl}"
        );
        client.call(&command).await.map(drop)
    }
}
