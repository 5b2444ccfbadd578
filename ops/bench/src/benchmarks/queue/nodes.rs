//! The Weir cluster under test, and the policy that its groups use.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use weir_harness::connection::words;
use weir_harness::process::{Cluster, ClusterOptions};

use super::client::Client;
use crate::driver::Setup;
use crate::load::{keys, target::Target};
use crate::report::figures::Figures;
use crate::servers::weir::NODES;
use crate::system::monitor::Monitor;
use crate::system::usage::resident_bytes;

pub(crate) const GROUP: &str = "g";
/// Longer than any run.
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const MAX_DELIVER: u32 = 5;
/// Time for followers to catch up after loading.
pub(crate) const SETTLE: Duration = Duration::from_secs(2);

pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    leaders: usize,
    pub(crate) pids: Vec<u32>,
    pub(crate) keys: Vec<String>,
}

/// Bytes per node, as the mean of the three.
pub(crate) struct Memory {
    used: f64,
    resident: f64,
}

impl Memory {
    /// Adds the growth since `before`, divided by `count`.
    pub(crate) fn report(&self, before: &Memory, count: usize, what: &str, figures: &mut Figures) {
        figures.add(format!("{what}, used_memory"), (self.used - before.used) / count as f64, "bytes");
        figures.add(format!("{what}, RSS"), (self.resident - before.resident) / count as f64, "bytes");
    }
}

impl Nodes {
    pub(crate) async fn start(setup: &Setup, streams: usize, dir: &Path) -> Result<Nodes> {
        let (mut cluster, leaders) = setup.start(dir, &[]).await?;
        let pids = cluster.pids()?;
        Ok(Nodes { cluster, leaders, pids, keys: keys::spread(streams) })
    }

    /// Starts one node that does not sync, so that neither replication nor the disk adds to a measurement.
    pub(crate) async fn single(setup: &Setup, arguments: &str, dir: &Path) -> Result<Nodes> {
        let arguments = [words("--durability os"), words(arguments), setup.node_arguments.clone()].concat();
        let options = ClusterOptions {
            weir: setup.weir()?,
            dir: dir.to_owned(),
            nodes: 1,
            arguments,
            hosts: Vec::new(),
        };
        let mut cluster = Cluster::start(options).await?;
        let pids = cluster.pids()?;
        Ok(Nodes { cluster, leaders: 1, pids, keys: Vec::new() })
    }

    /// Moves the streams' entries to disk, and empties the nodes' caches.
    pub(crate) async fn restart(&mut self, monitor: &Monitor) -> Result<()> {
        monitor.begin("restarting the nodes".into());
        tokio::time::sleep(SETTLE).await;
        for address in self.cluster.addresses() {
            Client::open(&address, "").await?.call("SAVE").await?;
        }
        for node in 0..self.cluster.len() {
            self.cluster.kill(node).await?;
        }
        self.cluster.start_all().await?;
        self.pids = self.cluster.pids()?;
        monitor.watch(self.pids.clone());
        tokio::time::sleep(SETTLE).await;
        Ok(())
    }

    /// Opens a connection to the leader of any stream.
    pub(crate) async fn open(&self, key: &str) -> Result<Client> {
        let target = Target::balanced(&self.cluster.addresses(), self.leaders).await?;
        Client::open(&target.address_of(key), key).await
    }

    /// Opens connections to the streams' leaders. Connection `n` is for stream `n % streams`.
    pub(crate) async fn connect(&self, connections: usize) -> Result<Vec<Client>> {
        let target = Target::balanced(&self.cluster.addresses(), self.leaders).await?;
        let keys = self.keys.iter().cycle().take(connections);
        try_join_all(keys.map(async |key| Client::open(&target.address_of(key), key).await)).await
    }

    /// Runs `work` for all streams at once, each with a new connection and the stream's index.
    pub(crate) async fn each_stream<T>(
        &self,
        work: impl AsyncFn(&mut Client, usize) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut clients = self.connect(self.keys.len()).await?;
        try_join_all(clients.iter_mut().enumerate().map(|(stream, client)| work(client, stream))).await
    }

    pub(crate) async fn memory(&self) -> Result<Memory> {
        let (mut memory, nodes) = (Memory { used: 0.0, resident: 0.0 }, f64::from(NODES));
        for (address, pid) in self.cluster.addresses().iter().zip(&self.pids) {
            memory.used += Client::open(address, "").await?.memory("used_memory").await? / nodes;
            memory.resident += resident_bytes(*pid)? / nodes;
        }
        Ok(memory)
    }
}

/// Creates [`GROUP`] at the start of the stream.
pub(crate) async fn create_group(client: &mut Client) -> Result<()> {
    client.call(&format!("XGROUP CREATE {} {GROUP} 0 MKSTREAM", client.key)).await.map(drop)
}

/// A policy with every option. `max_pending` and the times are chosen so that they never bind.
pub(crate) struct Policy {
    pub(crate) ack_wait: Duration,
    pub(crate) backoff: [Duration; 2],
    pub(crate) max_pending: usize,
}

impl Policy {
    pub(crate) async fn apply(&self, client: &mut Client) -> Result<()> {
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
