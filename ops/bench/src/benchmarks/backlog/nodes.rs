//! The Weir cluster under test: its counters, and restarting and replacing a node.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tokio::time::sleep;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_resp::Value;

use super::{Backlog, STREAMS, streams};
use crate::load::{keys, target::Target, wire::PATIENCE, wire::expect};
use crate::system::monitor::Monitor;

/// The node that is restarted and replaced.
pub(super) const SUBJECT: usize = 2;
/// The nodes whose processes, and therefore whose counters, last for the whole run.
pub(super) const STEADY: [usize; 2] = [0, 1];
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(600);

pub(super) struct Nodes {
    pub(super) cluster: Cluster,
    pub(super) monitor: Monitor,
    pub(super) keys: Vec<String>,
    leaders: usize,
}

/// A reply of INFO.
pub(super) struct Info(BTreeMap<String, String>);

impl Info {
    /// NaN if this build does not have the field.
    pub(super) fn number(&self, name: &str) -> f64 {
        self.0.get(name).and_then(|value| value.parse().ok()).unwrap_or(f64::NAN)
    }

    /// Applied log entries that no checkpoint covers, which a restart has to replay.
    pub(super) fn log_tail(&self) -> f64 {
        let total = |name: &str| -> f64 {
            let fields = self.shards().flat_map(|shard| shard.split(','));
            fields.filter_map(|field| field.strip_prefix(name)?.parse::<f64>().ok()).sum()
        };
        total("applied=") - total("snapshot=")
    }

    fn shards(&self) -> impl Iterator<Item = &String> {
        self.0
            .iter()
            .filter(|(name, value)| name.starts_with("shard") && value.starts_with("role="))
            .map(|(_, value)| value)
    }
}

impl Nodes {
    pub(super) async fn start(options: &Backlog, dir: &Path) -> Result<Nodes> {
        let arguments = ["--maxmemory".to_owned(), options.maxmemory.clone()];
        let (mut cluster, leaders) = options.setup.start(dir, &arguments).await?;
        let monitor = Monitor::start(cluster.pids()?);
        Ok(Nodes { cluster, monitor, keys: keys::spread(STREAMS), leaders })
    }

    /// Waits until the leaders are spread over the nodes.
    pub(super) async fn balanced(&self) -> Result<Target> {
        Target::balanced(&self.cluster.addresses(), self.leaders).await
    }

    pub(super) async fn info(&self, node: usize) -> Result<Info> {
        let text = show(&self.call(node, &["INFO", "everything"]).await?);
        let fields = text.lines().filter_map(|line| line.trim().split_once(':'));
        Ok(Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    /// The length of each stream on its leader.
    pub(super) async fn lengths(&self) -> Result<Vec<u64>> {
        let mut lengths = Vec::new();
        for key in &self.keys {
            match streams::call(&self.cluster.addresses(), key, &["XLEN", key]).await? {
                Value::Int(length) => lengths.push(length.try_into()?),
                other => bail!("XLEN {key} replied {}", show(&other)),
            }
        }
        Ok(lengths)
    }

    /// Waits until the node's own replicas show all entries.
    pub(super) async fn caught_up(&self, node: usize, lengths: &[u64]) -> Result<()> {
        let began = Instant::now();
        let mut connection = Connection::open(&self.cluster.address(node), PATIENCE).await?;
        expect(connection.call(&["READONLY"], PATIENCE).await?)?;
        for (key, length) in self.keys.iter().zip(lengths) {
            loop {
                let reply = connection.call(&["XLEN", key], CAUGHT_UP_WITHIN).await?;
                if reply == Value::Int((*length).try_into()?) {
                    break;
                }
                ensure!(began.elapsed() < CAUGHT_UP_WITHIN, "XLEN {key} is {}, not {length}", show(&reply));
                sleep(Duration::from_millis(2)).await;
            }
        }
        Ok(())
    }

    /// Makes [`SUBJECT`] write a checkpoint of every shard.
    pub(super) async fn checkpoint(&self) -> Result<()> {
        self.call(SUBJECT, &["SAVE"]).await.map(drop)
    }

    /// Kills [`SUBJECT`]. Returns the seconds from its start until it serves all entries.
    pub(super) async fn restart(&mut self) -> Result<f64> {
        let lengths = self.lengths().await?;
        self.cluster.kill(SUBJECT).await?;
        self.bring_back(&lengths).await
    }

    /// Replaces [`SUBJECT`] with an empty node. Returns the seconds until it has all entries and votes in all shards.
    pub(super) async fn replace(&mut self) -> Result<f64> {
        let lengths = self.lengths().await?;
        self.cluster.kill(SUBJECT).await?;
        std::fs::remove_dir_all(self.cluster.data(SUBJECT))?;
        self.cluster.set_join(SUBJECT, STEADY[0]);
        self.cluster.set_arguments(SUBJECT, "--replace");
        let began = Instant::now();
        self.bring_back(&lengths).await?;
        while self.info(SUBJECT).await?.shards().any(|shard| shard.starts_with("role=learner")) {
            ensure!(began.elapsed() < CAUGHT_UP_WITHIN, "the new node did not become a voter");
            sleep(Duration::from_millis(50)).await;
        }
        Ok(began.elapsed().as_secs_f64())
    }

    async fn bring_back(&mut self, lengths: &[u64]) -> Result<f64> {
        let began = Instant::now();
        self.cluster.spawn(SUBJECT)?;
        self.monitor.watch(self.cluster.pids()?);
        self.cluster.process(SUBJECT)?.wait_ready(CAUGHT_UP_WITHIN).await?;
        self.caught_up(SUBJECT, lengths).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    async fn call(&self, node: usize, command: &[&str]) -> Result<Value> {
        let mut connection = Connection::open(&self.cluster.address(node), PATIENCE).await?;
        expect(connection.call(command, PATIENCE).await?).with_context(|| command.join(" "))
    }
}
