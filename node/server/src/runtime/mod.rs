//! One node from its data directory to its listeners, and back. `main.rs` starts nodes here, and the simulator.
//!
//! Up: claim the directory, open the ports and the log, found or find the cluster (`weir_cluster::bootstrap`), start the meta
//! group, learn the map, start the replicas, let clients in. Down: hand leadership over, let clients go, stop the
//! groups, flush and close the log.

mod member;
mod peer_rpc;
mod replicas;
mod starter;
mod tasks;
mod watch;
pub(crate) mod wiring;

use crate::admin;
use crate::frontend::listener;
use crate::net::tls::Tls;
use crate::net::{bind_admin, bind_all, bind_peer};
use crate::node::Node;
use futures_util::future::LocalBoxFuture;
use member::peer_identity;
use std::sync::Arc;
use std::time::Duration;
use tasks::Stop;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{DataDir, Identity, Phase};
use weir_cluster::{Error, bootstrap};
use weir_config::{Config, Durability};
use weir_env::Env;
use weir_env::time::{sleep, timeout};
use weir_raft::{Peers, Registry, serve_peers};
use weir_store::{Owner, Wal, WalOptions};

/// A stop takes a snapshot of shards of which the next start would have to apply more log than this.
const START_LOG_BYTES: u64 = 16 << 20;
/// That may take this long of a stop.
const SAVE_MAX: Duration = Duration::from_secs(6);
/// Handing leadership over may take this long of a stop.
const HANDOVER_MAX: Duration = Duration::from_millis(900);
/// All that comes after it may take this long.
const CLOSE_MAX: Duration = Duration::from_millis(700);
/// A node that serves. Dropping it does not stop it; [`RunningNode::shutdown`] does.
pub struct RunningNode {
    node: Arc<Node>,
    peers_served: Registry,
    stop: Arc<Stop>,
    _dir: Arc<DataDir>,
}

/// Starts a node and returns once its replicas run and clients are let in. That is before the cluster serves: see
/// [`RunningNode::ready`]. A new cluster's nodes wait here for each other.
///
/// # Errors
/// One line that says what, where and what to do. Nothing is left running.
pub async fn start_node(env: Env, config: Config) -> Result<RunningNode, Error> {
    config.check_start()?;
    let stop = Stop::new();
    let started = start_boxed(env, config, &stop).await;
    if started.is_err() {
        stop.closing.send_replace(true);
        for task in stop.tasks.lock().drain(..) {
            task.abort();
        }
    }
    started
}

/// An async body is compiled in each crate that awaits it. The box keeps the whole server in this one.
#[inline(never)]
fn start_boxed(env: Env, config: Config, stop: &Arc<Stop>) -> LocalBoxFuture<'_, Result<RunningNode, Error>> {
    Box::pin(start(env, config, stop))
}

async fn start(env: Env, config: Config, stop: &Arc<Stop>) -> Result<RunningNode, Error> {
    let dir = DataDir::claim(&env, &config.dir)?;
    let identity = dir.identity(&config)?;
    config.check_port()?;
    dir.make_private();
    let tls = Tls::open(&env, &config)?;
    // Peers are listened to and dialed in a world of their own, where connections may be secured.
    let peer_env = tls.as_ref().map_or_else(|| env.clone(), |tls| tls.peer_env());
    let client_listeners = bind_all(&env, &config).await?;
    let peer_listener = bind_peer(&env, &config, tls.as_deref()).await?;
    let admin_listener = bind_admin(&env, &config).await?;

    let config = Arc::new(config);
    let site = admin::Site::default();
    stop.run(&env, "admin", admin::serve(env.clone(), admin_listener, site.clone(), stop.closing()));

    let wal = open_wal(&env, &config, &dir, &identity).await?;
    watch::wal(&env, &wal, stop);

    let peers = Peers::new(peer_env, 0, peer_identity(&identity));
    let registry = Registry::new();
    let introduction = bootstrap::Introduction::new(identity, &config);
    let rpc = Arc::new(peer_rpc::RpcHandler::new(&env, &introduction));
    let serve =
        serve_peers(env.clone(), peer_listener, peers.clone(), registry.clone(), rpc.clone(), stop.closing());
    stop.run(&env, "peer listener", serve);

    bootstrap::found(&dir, &introduction, &peers).await?;
    let dir = Arc::new(dir);
    let member = member::Member {
        env: env.clone(),
        config,
        dir: dir.clone(),
        wal,
        peers,
        registry: registry.clone(),
        rpc,
        tls: tls.clone(),
    };
    let node = member::start(member, stop).await?;
    site.open(&node);
    if let Some(tls) = tls {
        stop.run(&env, "certificates", tls.watch());
    }
    for (kind, listener) in client_listeners {
        let (closing, clients_of) = (stop.closing(), node.clone());
        stop.run(&env, "listener", async move {
            tokio::select! {
                () = closing => {}
                () = listener::serve(clients_of, listener, kind) => {}
            }
        });
    }
    Ok(RunningNode { node, peers_served: registry, stop: stop.clone(), _dir: dir })
}

impl RunningNode {
    /// The node, for those who look into it.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns when a client called SHUTDOWN. Whoever runs the node then stops it.
    pub async fn asked_to_stop(&self) {
        let mut asked = self.node.asked_to_stop.subscribe();
        // The node holds the sender.
        let _ = asked.wait_for(|asked| *asked).await;
    }

    /// Returns once every slot is served, as far as this node has heard.
    pub async fn ready(&self) {
        let mut changed = self.node.topology.changed();
        while !self.node.has_been_ready() && changed.changed().await.is_ok() {}
    }

    /// Returns when the node has stopped: `Ok` after [`RunningNode::shutdown`].
    ///
    /// # Errors
    /// Why it could not go on: a failed or damaged log. The process must exit non-zero.
    pub async fn stopped(&self) -> Result<(), String> {
        let mut ended = self.stop.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(end) => end.clone().unwrap_or(Ok(())),
            Err(_) => Ok(()),
        }
    }

    /// Takes the snapshots that make the next start short, hands leadership over, lets clients go, flushes and closes. Takes
    /// at most 7.6 s, and 1.6 s if there is little to save.
    pub async fn shutdown(&self) {
        // First, while all goes on as before: a node that is saving would get its leadership back.
        let groups = self.peers_served.all();
        let saved = futures_util::future::join_all(groups.iter().map(|g| g.shorten_start(START_LOG_BYTES)));
        if timeout(SAVE_MAX, saved).await.is_err() {
            tracing::info!("shutdown snapshot timed out; the next start will replay the WAL");
        }
        if timeout(HANDOVER_MAX, self.hand_over()).await.is_err() {
            tracing::warn!("leadership transfer timed out for some shards");
        }
        self.close().await;
    }

    /// [`RunningNode::shutdown`] without handing leadership over: for when the whole cluster stops.
    pub async fn close(&self) {
        self.stop.closing.send_replace(true);
        let close = async {
            // Replies on their way go out before the connections close and the groups end.
            sleep(Duration::from_millis(20)).await;
            self.node.clients.kill_all();
            for group in self.peers_served.all() {
                group.shutdown().await;
            }
            if let Err(e) = self.node.wal.close().await {
                tracing::warn!(error = %e, "cannot close the WAL cleanly");
            }
        };
        if timeout(CLOSE_MAX, close).await.is_err() {
            tracing::warn!("timed out closing the node; acknowledged writes are unaffected");
        }
        for task in self.stop.tasks.lock().drain(..) {
            task.abort();
        }
        self.stop.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            ended.get_or_insert(Ok(()));
            first
        });
    }

    async fn hand_over(&self) {
        let view = self.node.topology.view();
        let moves = self.peers_served.all().into_iter().map(|group| {
            let mut others = group.matched();
            others.retain(|(node, _)| view.reachable(*node));
            async move {
                if !group.status().borrow().is_leader {
                    return;
                }
                if let Some((to, _)) = others.into_iter().max_by_key(|(_, matched)| *matched)
                    && let Err(e) = group.transfer_leader(to).await
                {
                    tracing::info!(group = group.id().0, to, error = %e, "leadership transfer failed");
                }
            }
        });
        futures_util::future::join_all(moves).await;
    }
}

async fn open_wal(env: &Env, config: &Config, dir: &DataDir, identity: &Identity) -> Result<Wal, Error> {
    let path = dir.path().join("wal");
    let total = env
        .disk
        .total_bytes(dir.path())
        .map_err(|e| data_dir_error(dir.path(), "cannot be checked for free space", &e))?;
    let options = WalOptions {
        segment_bytes: config.wal_segment_bytes,
        cache_bytes: config.wal_cache_bytes,
        reserve_bytes: config.wal_reserve_bytes.min(total / 10),
        durability: match config.durability {
            Durability::Always => weir_store::Durability::Always,
            Durability::EverySec => weir_store::Durability::EverySec,
            Durability::Os => weir_store::Durability::Os,
        },
        // It was there before this node became a member.
        must_exist: identity.phase == Phase::Member,
        owner: Owner {
            name: identity.name.clone(),
            node: identity.id.clone(),
            cluster: peer_identity(identity).cluster_id,
        },
        ..WalOptions::default()
    };
    let wal = Wal::open(env, &path, options).await?;
    let found = wal.recovery();
    if !found.clean {
        let torn = found
            .torn
            .map_or_else(|| "nowhere".to_owned(), |(file, at)| format!("{} at {at}", file.display()));
        tracing::info!(entries = found.entries, torn, "recovered WAL after unclean shutdown");
    }
    Ok(wal)
}
