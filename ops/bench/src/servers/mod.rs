//! What is measured: Weir, the machine's own limit, and the peers.

pub(crate) mod fleet;
pub(crate) mod ideal;
pub(crate) mod nats;
pub(crate) mod peers;
pub(crate) mod redis;
pub(crate) mod valkey;
pub(crate) mod weir;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::time::{Instant, sleep};
use weir_harness::connection::Connection;
use weir_harness::ports::free_ports;
use weir_harness::process::{Cluster, Process};
use weir_harness::slots::slot_of;

use crate::kind::Kind;
use crate::load::{speech::Speech, target::Target};
use crate::plan::Plan;
use peers::Programs;

/// How long a server under comparison may take until it replies.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);

/// A running server or cluster. Stops when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) kind: Kind,
    processes: Vec<Process>,
    cluster: Option<Cluster>,
    target: Target,
    seeds: Vec<String>,
    /// Number of nodes that lead slots when the cluster is balanced.
    leaders: usize,
    dir: PathBuf,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.processes.clear();
        self.cluster = None;
        // What is left goes with the directory of the whole run.
        _ = std::fs::remove_dir_all(&self.dir);
    }
}

impl Server {
    /// Starts the server with empty directories and waits until it replies.
    pub(crate) async fn start(kind: Kind, plan: &Plan, programs: &Programs) -> Result<Server> {
        let dir = tempfile::Builder::new()
            .prefix(&kind.name().replace([' ', ','], "-"))
            .tempdir_in(&plan.dir)?
            .keep();
        let single = |processes, address, speech| Server {
            kind,
            processes,
            cluster: None,
            target: Target::Single(address, speech),
            seeds: Vec::new(),
            leaders: 1,
            dir: dir.clone(),
        };
        Ok(match kind {
            Kind::Weir | Kind::WeirOneShard | Kind::Before => {
                let mut options = weir::options(kind, plan, &dir)?;
                let leaders = weir::leaders(&options.arguments);
                options.arguments.extend(["--plain-port", "{plain-port}"].map(str::to_owned));
                let cluster = Cluster::start(options).await?;
                let seeds = cluster.addresses();
                let target = Target::balanced(&seeds, leaders).await?;
                Server { kind, processes: Vec::new(), cluster: Some(cluster), target, seeds, leaders, dir }
            }
            Kind::Ideal => {
                let (processes, address) = ideal(&dir).await?;
                single(processes, address, Speech::Frames)
            }
            Kind::RedisAlways => {
                let (process, address) = redis::start(&programs.redis, &dir, &redis::ALWAYS).await?;
                single(vec![process], address, Speech::Resp)
            }
            Kind::RedisMemory => {
                let (process, address) = redis::start(&programs.redis, &dir, &redis::MEMORY).await?;
                single(vec![process], address, Speech::Resp)
            }
            Kind::RedisReplica => {
                let (processes, address) = redis::with_replica(&programs.redis, &dir).await?;
                single(processes, address, Speech::RespWait)
            }
            Kind::ValkeyCluster | Kind::ValkeyReplicas => {
                let replicated = kind == Kind::ValkeyReplicas;
                let (processes, seeds) = valkey::start(programs.valkey()?, &dir, replicated).await?;
                let target = Target::cluster(&seeds).await?;
                Server { kind, processes, cluster: None, target, seeds, leaders: 3, dir }
            }
            Kind::NatsAlways | Kind::NatsBatches | Kind::NatsDefault => {
                let always = kind != Kind::NatsDefault;
                let speech = if kind == Kind::NatsBatches { Speech::NatsBatches } else { Speech::Nats };
                let (processes, leaders) = nats::start(programs.nats()?, &dir, always).await?;
                Server {
                    kind,
                    processes,
                    cluster: None,
                    target: Target::Nats(leaders, speech),
                    seeds: Vec::new(),
                    leaders: 1,
                    dir,
                }
            }
        })
    }

    /// Where its clients go now.
    pub(crate) async fn target(&self) -> Result<Target> {
        if self.seeds.is_empty() {
            Ok(self.target.clone())
        } else {
            Target::balanced(&self.seeds, self.leaders).await
        }
    }

    /// Whether several nodes lead slots. `redis-benchmark --cluster` rejects a cluster with one leader.
    pub(crate) fn is_sharded(&self) -> bool {
        self.leaders > 1
    }

    /// The plain port of a Weir node that does not lead the shard of `key`.
    pub(crate) async fn follower_plain_port(&self, key: &str) -> Result<Target> {
        let cluster = self.cluster.as_ref().context("only Weir has a plain port")?;
        let leader = self.target().await?.address_of(key);
        let follower =
            (0..cluster.len()).find(|node| cluster.address(*node) != leader).context("no follower")?;
        Ok(Target::Single(format!("127.0.0.1:{}", cluster.plain_port(follower)), Speech::Resp))
    }

    /// The URL of database 1 for a client that knows no cluster. For Weir it names the plain port of that database's
    /// leader, as the sentinels do, or that of a follower.
    pub(crate) async fn database_url(&self, at_leader: bool) -> Result<String> {
        /// The home slot of database 1.
        const HOME: u16 = 10_125;
        let Some(cluster) = &self.cluster else {
            return Ok(format!("redis://{}/1", self.target.address_of("")));
        };
        let key = (0..u32::MAX)
            .map(|n| n.to_string())
            .find(|key| slot_of(key.as_bytes()) == HOME)
            .context("no key")?;
        let leader = self.target().await?.address_of(&key);
        let node = (0..cluster.len())
            .find(|node| (cluster.address(*node) == leader) == at_leader)
            .context("no such node")?;
        Ok(format!("redis://127.0.0.1:{}/1", cluster.plain_port(node)))
    }

    /// The client address of each node of Weir or Valkey, or the only address of another server.
    pub(crate) fn addresses(&self) -> Vec<String> {
        if self.seeds.is_empty() { vec![self.target.address_of("")] } else { self.seeds.clone() }
    }

    /// Its processes.
    pub(crate) fn pids(&mut self) -> Result<Vec<u32>> {
        match &mut self.cluster {
            Some(cluster) => cluster.pids(),
            None => Ok(self.processes.iter().map(Process::pid).collect()),
        }
    }
}

/// Two followers and their leader.
async fn ideal(dir: &Path) -> Result<(Vec<Process>, String)> {
    let program = std::env::current_exe()?;
    let port = free_ports(3);
    let mut processes = Vec::new();
    for n in [1, 2, 0] {
        let mut arguments: Vec<String> = vec!["ideal".into(), "--port".into(), (port + n).to_string()];
        arguments.extend(["--dir".into(), dir.join(format!("i{n}")).display().to_string()]);
        if n == 0 {
            arguments.extend(["--followers".into(), format!("{},{}", port + 1, port + 2)]);
        }
        let mut process = Process::spawn(&program, &arguments, &dir.join(format!("i{n}.log")))?;
        process.wait_ready(ANSWERS_WITHIN).await?;
        processes.push(process);
    }
    Ok((processes, format!("127.0.0.1:{port}")))
}

/// Waits until a RESP server replies.
async fn answers(process: &Process, address: &str) -> Result<Connection> {
    let deadline = Instant::now() + ANSWERS_WITHIN;
    loop {
        match Connection::open(address, Duration::from_secs(1)).await {
            Ok(connection) => return Ok(connection),
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(20)).await,
            Err(error) => bail!("{address} does not answer: {error}\n{}", process.tail()),
        }
    }
}

fn program(path: &Option<PathBuf>, what: &str) -> Result<PathBuf> {
    path.clone().with_context(|| format!("{what} is not installed; ops/setup bench installs it"))
}
