//! The nodes, each on a runtime of its own, so that one can crash or freeze. Only one does at a time.

use super::freezer::{FreezableSpawn, Freezer};
use super::ports::{NodeNet, Ports};
use crate::launch::process::{new_runtime, stop, world};
use anyhow::Context;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::runtime::Runtime;
use tokio::sync::{OwnedMutexGuard, mpsc, watch};
use weir_config::Config;
use weir_env::Env;
use weir_env::hooks::Hooks;
use weir_env::time::{sleep, timeout};
use weir_server::runtime::{RunningNode, start_node};
use weir_stream::Database;

/// The time between a node's recovery and the next fault of a node.
const CALM: Duration = Duration::from_secs(2);
/// The same after the first, so that a short test meets two.
const FIRST_CALM: Duration = Duration::from_millis(300);
const RECOVERY_POLL: Duration = Duration::from_millis(20);

/// Why the cluster cannot go on.
pub(super) enum End {
    /// A client has sent SHUTDOWN.
    Shutdown,
    Failed(anyhow::Error),
}

/// What happens to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    Crash,
    Freeze,
}

/// A connection to a node.
pub(super) struct Server {
    pub(super) stream: DuplexStream,
    pub(super) node: usize,
    /// The database that the client knows as number 0.
    pub(super) zero: Database,
    /// Changes when the node crashes.
    pub(super) crashed: watch::Receiver<()>,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    hooks: Hooks,
    ports: Arc<Ports>,
    /// Counts the connections, to spread those of the plain port.
    connections: AtomicUsize,
    /// Held from the start of an outage until the next may start. The value is the time between the two.
    outage: Arc<tokio::sync::Mutex<Duration>>,
    is_healing: watch::Sender<bool>,
    ends: mpsc::UnboundedSender<End>,
}

struct Member {
    config: Config,
    freezer: Arc<Freezer>,
    crashed: watch::Sender<()>,
    /// `None` while the node is down.
    running: Mutex<Option<(Arc<RunningNode>, NodeRuntime)>>,
}

/// Unlike a [`Runtime`], it may be dropped in a task.
struct NodeRuntime(Option<Runtime>);

impl Drop for NodeRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Cluster {
    pub(super) fn new(
        configs: Vec<Config>,
        hooks: Hooks,
        ports: Arc<Ports>,
    ) -> (Arc<Cluster>, mpsc::UnboundedReceiver<End>) {
        let (plain_port, stream_cache_bytes) = (configs[0].plain_port, hooks.stream_cache_bytes());
        let member = |config| Member {
            config: Config { plain_port, stream_cache_bytes, ..config },
            freezer: Arc::default(),
            crashed: watch::Sender::new(()),
            running: Mutex::default(),
        };
        let (ends, ended) = mpsc::unbounded_channel();
        let cluster = Cluster {
            members: configs.into_iter().map(member).collect(),
            hooks,
            ports,
            connections: AtomicUsize::new(0),
            outage: Arc::new(FIRST_CALM.into()),
            is_healing: watch::Sender::new(false),
            ends,
        };
        (Arc::new(cluster), ended)
    }

    pub(super) async fn start(&self) -> anyhow::Result<()> {
        futures_util::future::try_join_all((0..self.members.len()).map(|node| self.start_member(node)))
            .await
            .map(drop)
    }

    /// Ends the current outage early, and allows no other.
    pub(super) async fn heal(&self) {
        self.is_healing.send_replace(true);
        drop(self.outage.lock().await);
    }

    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        stop(&self.nodes().iter().map(|node| &**node).collect::<Vec<_>>()).await
    }

    /// The nodes that are not down.
    pub(super) fn nodes(&self) -> Vec<Arc<RunningNode>> {
        (0..self.members.len()).filter_map(|node| self.node(node)).collect()
    }

    pub(super) fn name(&self, node: usize) -> &str {
        &self.members[node].config.name
    }

    /// Connects a client to a node that listens at `addr`. Like a load balancer, it avoids a node that is frozen.
    pub(super) fn connect(&self, addr: SocketAddr, peer: SocketAddr) -> Option<Server> {
        let mut nodes: Vec<usize> = (0..self.members.len()).collect();
        nodes.rotate_left(self.connections.fetch_add(1, Ordering::Relaxed) % self.members.len());
        nodes.sort_by_key(|node| self.members[*node].freezer.is_frozen());
        nodes.into_iter().find_map(|node| {
            let (member, running) = (&self.members[node], self.node(node)?);
            let crashed = member.crashed.subscribe();
            let is_plain_port = addr.port() == member.config.plain_port;
            let zero = if is_plain_port { running.node().settings.database_zero() } else { Database::ZERO };
            Some(Server { stream: self.ports.connect(node, addr, peer)?, node, zero, crashed })
        })
    }

    /// A connection that meets no faults, and the password for it. It leads to the plain port, if there is one.
    pub(super) fn connect_directly(&self) -> Option<(DuplexStream, &str)> {
        let members = self.members.iter().enumerate().filter(|(_, member)| !member.freezer.is_frozen());
        members.map(|(node, member)| (node, &member.config)).find_map(|(node, config)| {
            let addr = self
                .ports
                .address(node, config.plain_port)
                .or_else(|| self.ports.address(node, config.port))?;
            Some((self.ports.connect(node, addr, (Ipv4Addr::LOCALHOST, 0).into())?, config.requirepass.get()))
        })
    }

    /// Crashes or freezes the leader of `key`, as the node `asked` knows it. Returns that leader, or `None` if the cluster has
    /// not recovered from the last outage.
    pub(super) fn strike(
        self: &Arc<Self>,
        outage: Outage,
        duration: Duration,
        asked: usize,
        (database, key): (Database, &[u8]),
    ) -> Option<usize> {
        let turn = self.outage.clone().try_lock_owned().ok().filter(|_| !*self.is_healing.borrow())?;
        let view = self.node(asked)?.node().topology.view();
        let leader = view.leader(view.shard_of(database.slot_of(key))?.id)?;
        let node = self.members.iter().position(|member| member.config.name == leader.name)?;
        match outage {
            Outage::Crash => {
                self.ports.close(node);
                self.members[node].crashed.send_replace(());
            }
            Outage::Freeze => self.members[node].freezer.set_frozen(true),
        }
        Env::system().spawn.spawn("outage", Box::pin(self.clone().recover(node, outage, duration, turn)));
        Some(node)
    }

    async fn recover(
        self: Arc<Self>,
        node: usize,
        outage: Outage,
        duration: Duration,
        mut turn: OwnedMutexGuard<Duration>,
    ) {
        if outage == Outage::Crash {
            let running = self.members[node].running.lock().take();
            if let Some((running, _runtime)) = running {
                running.release().await;
            }
        }
        self.wait_unless_healing(duration).await;
        self.members[node].freezer.set_frozen(false);
        if outage == Outage::Crash
            && let Err(error) = self.start_member(node).await
        {
            let _ =
                self.ends.send(End::Failed(anyhow::anyhow!("{} did not restart: {error}", self.name(node))));
            return;
        }
        self.wait_unless_healing(std::mem::replace(&mut turn, CALM)).await;
        let has_caught_up = |node: &Arc<RunningNode>| {
            node.node().shards.all().iter().all(|shard| shard.group().is_caught_up())
        };
        while !self.nodes().iter().all(has_caught_up) && !*self.is_healing.borrow() {
            sleep(RECOVERY_POLL).await;
        }
    }

    async fn wait_unless_healing(&self, duration: Duration) {
        let _ = timeout(duration, self.is_healing.subscribe().wait_for(|is_healing| *is_healing)).await;
    }

    fn node(&self, node: usize) -> Option<Arc<RunningNode>> {
        self.members[node].running.lock().as_ref().map(|(running, _)| running.clone())
    }

    async fn start_member(&self, node: usize) -> anyhow::Result<()> {
        let Member { config, freezer, running: slot, .. } = &self.members[node];
        let mut env = world(&self.hooks);
        let relayed = [config.port, config.plain_port];
        env.net = Arc::new(NodeNet { inner: env.net, ports: self.ports.clone(), node, relayed });
        env.spawn = Arc::new(FreezableSpawn { inner: env.spawn, freezer: freezer.clone() });

        // With a single thread, one task can freeze all others.
        let runtime = new_runtime(1)?;
        let (handle, runtime) = (runtime.handle().clone(), NodeRuntime(Some(runtime)));
        handle.spawn(freezer.clone().hold_thread());
        // The start-up is not `Send`, so it runs on a thread of its own.
        let (starter, config) = (handle.clone(), config.clone());
        let started =
            Env::system().spawn.compute("node start", move || starter.block_on(start_node(env, config)));
        let running = Arc::new(started.await.context("the node has panicked")??);
        handle.spawn(watch_node(running.clone(), self.ends.clone()));
        *slot.lock() = Some((running, runtime));
        Ok(())
    }
}

/// Reports an end that no outage has caused.
async fn watch_node(running: Arc<RunningNode>, ends: mpsc::UnboundedSender<End>) {
    let record_history = async {
        running.ready().await;
        weir_server::admin::record_history(running.node()).await;
        std::future::pending().await
    };
    let end = tokio::select! {
        stopped = running.stopped() => stopped.err().map(|error| End::Failed(anyhow::Error::msg(error))),
        () = running.asked_to_stop() => Some(End::Shutdown),
        never = record_history => never,
    };
    if let Some(end) = end {
        // Nobody listens once the cluster is stopping.
        let _ = ends.send(end);
    }
}
