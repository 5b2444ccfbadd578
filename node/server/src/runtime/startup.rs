//! Takes a node from its data directory to serving clients.
//!
//! A join or a repair changes the node's identity and settings. The attempt is then torn down, and the next one starts
//! from the directory, exactly as it would after a crash.

use super::member::{self, peer_identity};
use super::resources::Resources;
use super::tasks::Failure;
use super::{peer_rpc::RpcHandler, watch};
use crate::admin;
use crate::client::Kind;
use crate::frontend::{listener, sentinel};
use crate::net::tls::Tls;
use crate::net::{bind_admin, bind_all, bind_peer, bind_sentinel};
use crate::node::Node;
use futures_util::future::LocalBoxFuture;
use std::sync::Arc;
use weir_cluster::bootstrap::Introduction;
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{DataDir, Identity, Phase, Stored};
use weir_cluster::key::Key;
use weir_cluster::{Error, credentials};
use weir_config::{Config, Durability};
use weir_env::Env;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep};
use weir_membership::join::{Candidate, ClientPort, Outcome, check_fence};
use weir_raft::{Peers, serve_peers};
use weir_store::{Owner, Wal, WalOptions};

const SETTINGS_POLL: Duration = Duration::from_millis(10);

/// Starts the node. An async body is compiled in each crate that awaits it, so the future is boxed to compile the
/// server only in this crate.
#[inline(never)]
pub(super) fn start(
    env: Env,
    config: Config,
) -> LocalBoxFuture<'static, Result<(Arc<Node>, Resources), Error>> {
    Box::pin(async move {
        config.check_node()?;
        if !env.disk.exists(&config.dir) {
            config.check_start()?;
        }
        let (mut damaged, mut may_repair) = (false, config.replace);
        loop {
            let mut resources = Resources::new(DataDir::claim(&env, &config.dir)?);
            let failure = match Box::pin(attempt(&env, &config, &mut resources, damaged)).await {
                Ok(Some(node)) => return Ok((node, resources)),
                other => other.err(),
            };
            let released = resources.release(None).await;
            damaged = failure.is_some();
            if let Some(error) = failure {
                // A repair runs at most once per start, so that a failing disk does not cause one replacement after
                // another.
                if !error.is_damage() || !std::mem::take(&mut may_repair) {
                    return Err(error);
                }
                mark!("node asks to be rebuilt");
                tracing::warn!(cause = %error, "--replace is set: asking the cluster to rebuild this node");
            }
            released?;
        }
    })
}

/// Makes one attempt to start. Returns `None` if a cluster has just admitted the node, which then needs another
/// attempt.
async fn attempt(
    env: &Env,
    config: &Config,
    resources: &mut Resources,
    damaged: bool,
) -> Result<Option<Arc<Node>>, Error> {
    let (dir, stop, registry) = (resources.dir.clone(), resources.stop.clone(), resources.registry.clone());
    let repair = weir_membership::join::open_directory(env, config, &dir, damaged)?;
    let stored = dir.read(Stored::clone);
    let config = Arc::new(weir_membership::join::adapt_settings(env, config, &stored).await);

    let tls = Tls::open(env, &config)?;
    let client_listeners = bind_all(env, &config).await?;
    // This only checks that the Sentinel port is free. The port stays closed during recovery, so that clients turn to
    // another sentinel at once.
    bind_sentinel(env, &config).await?;
    let peer_listener = bind_peer(env, &config, tls.as_deref()).await?;
    let admin_listener = bind_admin(env, &config).await?;
    let site = admin::Site::new(config.clone(), tls.clone());
    stop.run(env, "admin", admin::serve(env.clone(), admin_listener, site.clone(), stop.closing()));
    if let Some(tls) = tls.clone() {
        stop.run(env, "certificates", tls.watch());
    }
    if repair.is_none() {
        let wal = open_wal(env, &config, &dir, &stored.identity).await?;
        watch::wal(env, resources.wal.insert(wal), &stop);
    }

    let (peers, key) = connect_peers(env, &config, &stored, tls.as_deref());
    let introduction = Introduction::new(stored.identity.clone(), &config).with_key(key);
    if damaged || stored.identity.is_repaired() {
        introduction
            .forbid_bootstrap("its directory holds data of an existing cluster; see `weir recover --help`");
    }
    let rpc = Arc::new(RpcHandler::new(env, &introduction));
    let serve =
        serve_peers(env.clone(), peer_listener, peers.clone(), registry.clone(), rpc.clone(), stop.closing());
    *resources.peer_server.get_mut() = Some(env.spawn.spawn("peer listener", Box::pin(serve)));

    if stored.identity.phase != Phase::Member {
        let ports = client_listeners.iter().map(|(kind, listener)| {
            let encrypted = *kind == Kind::Tls || *kind == Kind::Whole && config.plain_port_tls;
            ClientPort {
                listener: &**listener,
                tls: tls.as_deref().and_then(Tls::clients).filter(|_| encrypted),
            }
        });
        let candidate = Candidate {
            env,
            config: &config,
            dir: &dir,
            introduction: &introduction,
            key,
            peers: &peers,
            dialer: tls.as_deref().and_then(Tls::dialer),
            repair: repair.as_ref(),
        };
        if weir_membership::join::enroll(candidate, ports.collect()).await? == Outcome::Admitted {
            return Ok(None);
        }
    }

    let wal = resources.wal.clone().expect("only a repair has no WAL, and it never bootstraps");
    let member =
        member::Member { env: env.clone(), config, dir: dir.clone(), wal, peers, registry, rpc, tls };
    let started = tokio::select! {
        biased;
        started = member::start(member, &stop) => started,
        Err(failure) = stop.end() => Err(failure.into()),
    };
    check_fence(&dir)?;
    let node = started?;
    site.open(&node);
    let (closing, failure, sentinel) = (stop.closing(), stop.clone(), node.clone());
    stop.run(env, "sentinel", async move {
        match bind_sentinel(&sentinel.env, &sentinel.config).await {
            Ok(Some(listener)) => tokio::select! {
                () = closing => {}
                () = sentinel::serve(sentinel, listener) => {}
            },
            Ok(None) => {}
            Err(error) => failure.fail(Failure::SentinelPort(error.to_string())),
        }
    });
    for (kind, listener) in client_listeners {
        let (mut draining, node) = (stop.draining.subscribe(), node.clone());
        stop.run(env, "listener", async move {
            tokio::select! {
                _ = async { draining.wait_for(|draining| *draining).await.is_ok() } => {}
                () = async {
                    if kind == Kind::Whole {
                        wait_for_shared_settings(&node).await;
                    }
                    listener::serve(node, listener, kind).await;
                } => {}
            }
        });
    }
    Ok(Some(node))
}

/// The cached map may have an older `plain-database`, and writes would then be acknowledged in the wrong database.
/// The wait is limited, so that the port also works without a majority of the metadata group.
async fn wait_for_shared_settings(node: &Node) {
    let until = Instant::now() + node.router.hold_max();
    loop {
        let is_current = node.meta.is_caught_up() || Instant::now() >= until;
        // The sleep also gives the task that follows the map time to apply it.
        sleep(SETTINGS_POLL).await;
        if is_current {
            return;
        }
    }
}

/// Creates the transport to the peers. Also returns this node's public key.
fn connect_peers(env: &Env, config: &Config, stored: &Stored, tls: Option<&Tls>) -> (Peers, Key) {
    let peers =
        Peers::new(tls.map_or_else(|| env.clone(), Tls::peer_env), 0, peer_identity(&stored.identity));
    let secret = stored.local.secret_key.expect("an open directory has a key");
    credentials::install(env, config, &peers, secret, stored.identity.phase == Phase::Member);
    if stored.requires_authentication() {
        peers.require_authentication();
    }
    (peers, Key(weir_auth::public_key(&secret.0)))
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
        // The WAL is created before a node becomes a member, so a member without one has lost data.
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
        mark!("unclean shutdown");
        tracing::info!(entries = found.entries, torn, "recovered WAL after unclean shutdown");
    }
    Ok(wal)
}
