//! Starts the Raft groups and services of a node that belongs to a cluster.

use super::replicas::Replicas;
use super::starter::Starter;
use super::tasks::Stop;
use super::{peer_rpc::RpcHandler, watch, wiring};
use crate::control::{address, balance, map, settings};
use crate::handlers::host::memory_limit;
use crate::net::tls::Tls;
use crate::node::Node;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::rates;
use std::sync::Arc;
use tokio::sync::watch::{Receiver, channel};
use weir_cluster::acl::directory::Directory;
use weir_cluster::admission::Location;
use weir_cluster::clock::StampClock;
use weir_cluster::identity::{DataDir, Founding, Identity, Phase};
use weir_cluster::ids::META;
use weir_cluster::level::{Feature, Level};
use weir_cluster::local::{Contact, Fence};
use weir_cluster::map::{ClusterMap, MetaMachine, NodeEntry};
use weir_cluster::topology::{ReplicaPorts, Topology};
use weir_cluster::{Error, credentials};
use weir_config::Config;
use weir_config::settings::Settings;
use weir_env::Env;
use weir_integrity::Witness;
use weir_membership::{Context, Service, contacts};
use weir_raft::{PeerIdentity, Peers, Registry};
use weir_shard::{Shards, StreamCache};
use weir_store::Wal;

/// What exists once the node's identity is final and its peer port is served.
pub(super) struct Member {
    pub(super) env: Env,
    pub(super) config: Arc<Config>,
    pub(super) dir: Arc<DataDir>,
    pub(super) wal: Wal,
    pub(super) peers: Peers,
    pub(super) registry: Registry,
    pub(super) rpc: Arc<RpcHandler>,
    pub(super) tls: Option<Arc<Tls>>,
}

pub(super) async fn start(member: Member, stop: &Arc<Stop>) -> Result<Arc<Node>, Error> {
    let Member { env, config, dir, wal, peers, registry, rpc, tls } = member;
    let identity = dir.read(|stored| stored.identity.clone());
    let Some(founding) = identity.founding.clone() else { unreachable!("a member knows its founding") };
    warn_of_unused_settings(&config, &founding, identity.level());
    // A cluster keeps what it was founded with, whatever a node is told or the defaults have become.
    let config = Arc::new(Config {
        shards: founding.shards,
        stream_node_max_entries: founding.stream_node_max_entries,
        stream_node_max_bytes: founding.stream_node_max_bytes,
        ..Config::clone(&config)
    });
    weir_config::descriptors::warn_if_short(&config);
    let me = identity.number();
    let founded = weir_membership::founding::first_map(&founding);
    let founders = founded.as_ref().map(Contact::all).unwrap_or_default();
    let (mut known, stored_version) =
        dir.read(|stored| (stored.local.contacts.clone(), stored.local.version));
    if known.is_empty() {
        known.clone_from(&founders);
    }
    contacts::introduce(&peers, known.iter().filter(|contact| contact.number != me));
    peers.set_me(me, peer_identity(&identity));
    let topology = Topology::new(me);
    topology
        .set_replica_ports(me, ReplicaPorts { plaintext: config.replica_port, tls: config.tls_replica_port });
    let _ = rpc.topology.set(topology.clone());

    let fenced = stop.clone();
    let fenced = Box::new(move |why: String| fenced.fail(why));
    let witness =
        Witness::open(env.clone(), dir.clone(), wal.clone(), peers.clone(), registry.clone(), fenced);
    let _ = rpc.witness.set(witness.clone());
    witness.check_start().await?;
    stop.run(&env, "witness", witness.run(Box::pin(stop.closing())));

    let scripts = Arc::new(weir_script::Host::default());
    let starter = Arc::new(Starter {
        env: env.clone(),
        config: config.clone(),
        dir: dir.path().to_owned(),
        wal: wal.clone(),
        peers: peers.clone(),
        me,
        founders: founders.into_iter().map(|founder| (founder.number, founder.address)).collect(),
        scripts: scripts.clone(),
    });
    let (map_sender, mut maps) = channel(starter.cached_map(&identity));
    let first_voters = founded.as_ref().map(|map| map.voters(META)).unwrap_or_default();
    let meta = starter
        .meta_group(MetaMachine::new(map_sender.clone()), first_voters.iter().copied().collect())
        .await?;
    registry.insert(meta.clone());
    let _ = rpc.meta.set(meta.clone());
    if let Some(founded) = founded {
        starter.initialize(stop, &meta, &first_voters);
        stop.run(&env, "first map", map::create(env.clone(), meta.clone(), maps.clone(), founded));
    }
    stop.run(&env, "group failures", watch::group(stop.clone(), meta.clone(), "the meta group"));
    let membership = Service::new(Context {
        env: env.clone(),
        config: config.clone(),
        dir: dir.clone(),
        topology: topology.clone(),
        peers: peers.clone(),
        groups: registry.clone(),
        meta: meta.clone(),
        maps: map_sender,
    });
    let _ = rpc.membership.set(membership.clone());
    let users = Arc::new(Directory::new(config.requirepass.get()));
    if stored_version.is_none() && maps.borrow().epoch == 0 {
        // The other founders may need this node's reply before there can be a first map.
        credentials::update(&peers, &ClusterMap::default(), &users);
    }
    let (removed_sender, mut removed) = channel(false);
    let service = membership.clone();
    stop.run(&env, "membership", async move {
        service.run().await;
        removed_sender.send_replace(true);
    });

    // The cached map and the meta log can both be older than what this node has acted on.
    let is_current = |map: &Arc<ClusterMap>| {
        map.epoch > 0
            && Some(map.membership.version) >= stored_version
            && identity.assigned.is_none_or(|_| map.membership.last_number >= me)
            && !map.is_removed(me)
    };
    let first_map = tokio::select! {
        biased;
        Ok(map) = maps.wait_for(is_current) => map.clone(),
        _ = removed.wait_for(|removed| *removed) => {
            record_removal(&dir);
            return Err(Error::Removed(Fence::Removed.message(&identity.name)));
        }
    };
    let stored_location = Location::of(own_entry(&first_map, &identity)?);
    let location = weir_join::locate(&config, &identity, &stored_location);
    let settings = Settings::new(&config);
    let mut apply_map = {
        let mut shared_settings = settings::Follower::new(settings.clone());
        let (users, peers, topology) = (users.clone(), peers.clone(), topology.clone());
        move |map: &Arc<ClusterMap>| {
            // First, so that whoever waits for the topology finds its settings, users and peers.
            shared_settings.follow(&map.shared_settings);
            users.set(&map.users);
            credentials::update(&peers, map, &users);
            contacts::follow(&peers, &mut known, map);
            topology.set_map(map.clone());
        }
    };
    apply_map(&first_map);
    stop.run(&env, "map", map::follow(env.clone(), maps.clone(), config.dir.clone(), apply_map));
    stop.run(
        &env,
        "location",
        advertise(membership.clone(), config.clone(), dir.clone(), maps.clone(), stored_location),
    );

    let others = first_map.nodes.len().saturating_sub(1);
    let stamp_clock = Arc::new(StampClock::new(env.clock.clone(), config.clock_skew_ms_max, others));
    stamp_clock.set_step_ms_max(settings.clock_step_ms_max.get().unsigned_abs());
    let _ = rpc.clock.set(stamp_clock.clone());
    let cache =
        StreamCache::new(settings.clone(), topology.clone(), memory_limit(&env), config.stream_cache_bytes);
    let shards = Shards::with_cache(cache);
    let metrics = Arc::new(Metrics::default());

    let parts = wiring::Parts {
        env: env.clone(),
        config,
        settings,
        identity,
        topology,
        shards,
        peers,
        wal,
        dir,
        membership,
        meta,
        stamp_clock,
        scripts,
        metrics,
        acl: users,
        tls: tls.clone(),
    };
    let node = Arc::new(wiring::assemble(parts));
    let settings = node.settings.clone();
    credentials::follow_protected_mode(&node.peers, move || settings.protected_mode.on());
    let mut replicas = Replicas::new(node.clone(), starter, registry, stop.clone());
    replicas.follow(&first_map).await?;
    stop.run(&env, "replicas", replicas.run(maps));
    // Only after the replicas have opened. An interrupted repair leaves a replaced identity, and must find its damage again.
    let (asked_to_stop, dir) = (node.asked_to_stop.clone(), node.dir.clone());
    stop.run(&env, "removal", async move {
        if removed.wait_for(|removed| *removed).await.is_ok() {
            record_removal(&dir);
            asked_to_stop.send_replace(true);
        }
    });
    let _ = rpc.node.set(Arc::downgrade(&node));
    let _ = rpc.publisher.set(node.publisher.clone());
    let _ = rpc.forwarder.set(node.forwarder.clone());
    let _ = rpc.checksums.set(node.checksums.clone());
    stop.run(&env, "checksums", node.checksums.clone().run());
    stop.run(&env, "migrations", node.migrations.clone().run());
    stop.run(&env, "archiver", node.archiver.clone().run());
    stop.run(&env, "announce", wiring::announcer(&node).run());
    stop.run(&env, "subscriptions", node.publisher.clone().follow_map());
    stop.run(&env, "balance", balance::run(node.shards.clone(), node.topology.clone()));
    stop.run(&env, "rates", rates::run(env.clone(), node.metrics.clone(), node.observe.rates.clone()));
    stop.run(&env, "ready", watch::ready(node.clone()));
    stop.run(&env, "users", watch::users(node.clone()));
    stop.run(&env, "settings", watch::settings(node.clone()));
    stop.run(&env, "space", watch::space(node.clone()));
    stop.run(
        &env,
        "address",
        address::update(node.metadata.clone(), location.host, node.config.advertised_tls_port()),
    );
    Ok(node)
}

pub(super) fn peer_identity(identity: &Identity) -> PeerIdentity {
    let member = identity.phase == Phase::Member;
    PeerIdentity {
        cluster_id: if member { identity.cluster_id().to_owned() } else { String::new() },
        node_hex: identity.id.clone(),
    }
}

fn record_removal(dir: &DataDir) {
    tracing::info!("this node was removed from the cluster or replaced");
    if let Err(error) = dir.update(|stored| stored.local.fenced = Some(Fence::Removed)) {
        tracing::warn!(%error, "cannot record the removal; the other nodes reject this one regardless");
    }
}

/// Publishes this node's addresses and zone as soon as the format level allows it.
async fn advertise(
    membership: Arc<Service>,
    config: Arc<Config>,
    dir: Arc<DataDir>,
    mut maps: Receiver<Arc<ClusterMap>>,
    stored: Location,
) {
    if maps.wait_for(|map| map.level().has(Feature::Membership)).await.is_ok() {
        let location = dir.read(|now| weir_join::locate(&config, &now.identity, &stored));
        membership.advertise(location).await;
    }
}

fn own_entry<'a>(map: &'a ClusterMap, identity: &Identity) -> Result<&'a NodeEntry, Error> {
    let entry = map.node(identity.number()).filter(|node| node.id == identity.id);
    if let Some(entry) = entry.filter(|_| map.cluster_id == identity.cluster_id()) {
        return Ok(entry);
    }
    Err(Error::Refused(format!(
        "the cluster map has no node {} with ID {}: this data directory belongs to another cluster; \
         check --dir",
        identity.name, identity.id
    )))
}

/// Logs the stream settings of this node's configuration that have no effect.
fn warn_of_unused_settings(config: &Config, founding: &Founding, level: Level) {
    let default = Config::default();
    for (name, given, default, stored) in [
        (
            "entries",
            config.stream_node_max_entries,
            default.stream_node_max_entries,
            founding.stream_node_max_entries,
        ),
        (
            "bytes",
            config.stream_node_max_bytes,
            default.stream_node_max_bytes,
            founding.stream_node_max_bytes,
        ),
    ] {
        if given != default && given != stored {
            tracing::warn!(
                "ignoring stream-node-max-{name} = {given}: the cluster was bootstrapped with {stored}; change it with \
                 CONFIG SET on a plain port"
            );
        }
    }
    let idmp = |config: &Config| (config.stream_idmp_duration, config.stream_idmp_maxsize);
    if idmp(config) != idmp(&default)
        && let Err(why) = level.require(Feature::StreamSettings)
    {
        tracing::warn!("stream-idmp-duration and stream-idmp-maxsize have no effect yet: {why}");
    }
}
