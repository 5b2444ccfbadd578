//! Starts the Raft groups and services of a node that belongs to a cluster.

use super::replicas::Replicas;
use super::starter::Starter;
use super::tasks::{Failure, Stop};
use super::{peer_rpc::RpcHandler, watch, wiring};
use crate::client::drain;
use crate::control::balance::Balancer;
use crate::control::files::Files;
use crate::control::health::Monitor;
use crate::control::{address, map, settings};
use crate::handlers::host::memory_limit;
use crate::handlers::membership::reporter;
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
use weir_cluster::topology::{PlainPorts, ReplicaPorts, Topology};
use weir_cluster::{Error, credentials};
use weir_config::Config;
use weir_config::settings::Settings;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::timeout;
use weir_membership::integrity::Witness;
use weir_membership::{Context, Service, contacts, departure};
use weir_raft::{Group, PeerIdentity, Peers, Registry};
use weir_shard::{Shards, StreamCache};
use weir_store::Wal;

/// The parts of a node that exist once its identity is final and its peer port is open.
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

/// The running metadata group, and the state that follows its cluster map.
struct Metadata {
    group: Group,
    membership: Arc<Service>,
    users: Arc<Directory>,
    maps: Receiver<Arc<ClusterMap>>,
    /// Becomes true when this node is removed from the cluster.
    removed: Receiver<bool>,
}

/// Starts the node in dependency order. Peers can call each service as soon as it is set in the [`RpcHandler`].
pub(super) async fn start(mut member: Member, stop: &Arc<Stop>) -> Result<Arc<Node>, Error> {
    let (identity, mut known, stored_version) = member
        .dir
        .read(|stored| (stored.identity.clone(), stored.local.contacts.clone(), stored.local.version));
    let founding = identity.founding.as_ref().expect("a member has bootstrap settings");
    member.adopt_bootstrap_settings(founding, identity.level());

    // Find the peers, and check with them that the data directory was not rolled back.
    let bootstrap_map = weir_membership::founding::first_map(founding);
    let founders = bootstrap_map.as_ref().map(Contact::all).unwrap_or_default();
    if known.is_empty() {
        known.clone_from(&founders);
    }
    let topology = member.introduce(&identity, &known);
    member.start_witness(stop).await?;

    // Start the metadata group, and wait for a current cluster map.
    let starter = member.starter(&identity, founders);
    let mut meta =
        member.start_metadata(stop, &starter, &identity, &topology, bootstrap_map, stored_version).await?;
    let first_map = meta.current_map(&member.dir, &identity, stored_version).await?;
    let stored_location = Location::of(own_entry(&first_map, &identity)?);
    let host = weir_membership::join::locate(&member.config, &identity, &stored_location).host;

    // Follow changes to the map.
    let Member { env, config, dir, wal, peers, registry, rpc, tls } = member;
    let Metadata { group, membership, users, maps, removed } = meta;
    let settings = Settings::new(&config);
    let mut apply_map = map_applier(&settings, users.clone(), peers.clone(), topology.clone(), known);
    apply_map(&first_map);
    stop.run(&env, "map", map::follow(env.clone(), maps.clone(), config.dir.clone(), apply_map));
    let location = advertise(membership.clone(), config.clone(), dir.clone(), maps.clone(), stored_location);
    stop.run(&env, "location", location);

    // Build the services.
    let others = first_map.nodes.len().saturating_sub(1);
    let stamp_clock = Arc::new(StampClock::new(env.clock.clone(), config.clock_skew_ms_max, others));
    stamp_clock.set_step_ms_max(settings.clock_step_ms_max.get().unsigned_abs());
    let _ = rpc.clock.set(stamp_clock.clone());
    let cache =
        StreamCache::new(settings.clone(), topology.clone(), memory_limit(&env), config.stream_cache_bytes);
    let parts = wiring::Parts {
        env: env.clone(),
        config,
        settings,
        identity,
        topology,
        shards: Shards::with_cache(cache),
        peers,
        wal,
        dir,
        membership,
        meta: group,
        stamp_clock,
        scripts: starter.scripts.clone(),
        metrics: Arc::new(Metrics::default()),
        acl: users,
        tls,
    };
    let node = Arc::new(wiring::assemble(parts));
    let settings = node.settings.clone();
    credentials::follow_protected_mode(&node.peers, move || settings.protected_mode.on());

    node.standby.check_at_start().await;

    // Open the shards, then start the tasks that need them.
    let mut replicas = Replicas::new(node.clone(), starter, registry.clone(), stop.clone());
    replicas.follow(&first_map).await?;
    stop.run(&env, "replicas", replicas.run(maps));
    stop_on_removal(&node, stop, removed);
    start_services(&node, &rpc, stop);
    watch_health(&node, registry, stop);
    stop.run(
        &env,
        "address",
        address::update(node.metadata.clone(), host, node.config.advertised_tls_port()),
    );
    Ok(node)
}

impl Member {
    /// The settings that the cluster was bootstrapped with override this node's configuration.
    fn adopt_bootstrap_settings(&mut self, founding: &Founding, level: Level) {
        warn_of_unused_settings(&self.config, founding, level);
        self.config = Arc::new(Config {
            shards: founding.shards,
            stream_node_max_entries: founding.stream_node_max_entries,
            stream_node_max_bytes: founding.stream_node_max_bytes,
            ..Config::clone(&self.config)
        });
        weir_config::descriptors::warn_if_short(&self.config);
    }

    /// Gives the transport this node's identity and the `known` peers, and creates the topology.
    fn introduce(&self, identity: &Identity, known: &[Contact]) -> Topology {
        let Member { config, peers, rpc, .. } = self;
        let me = identity.number();
        contacts::introduce(peers, known.iter().filter(|contact| contact.number != me));
        peers.set_me(me, peer_identity(identity));
        let topology = Topology::new(me);
        topology.set_replica_ports(
            me,
            ReplicaPorts { plaintext: config.replica_port, tls: config.tls_replica_port },
        );
        let (plain, sentinel) = (config.advertised_plain_port(), config.advertised_sentinel_port());
        topology.set_plain_ports(
            me,
            PlainPorts { plain, sentinel, tls: config.plain_port_tls, database: config.plain_database as u8 },
        );
        let _ = rpc.topology.set(topology.clone());
        topology
    }

    async fn start_witness(&self, stop: &Arc<Stop>) -> Result<(), Error> {
        let Member { env, dir, wal, peers, registry, rpc, .. } = self;
        let fenced = stop.clone();
        let fenced = Box::new(move |why: String| fenced.fail(Failure::Fenced(why)));
        let witness =
            Witness::open(env.clone(), dir.clone(), wal.clone(), peers.clone(), registry.clone(), fenced);
        let _ = rpc.witness.set(witness.clone());
        witness.check_start().await?;
        stop.run(env, "witness", witness.run(Box::pin(stop.closing())));
        Ok(())
    }

    fn starter(&self, identity: &Identity, founders: Vec<Contact>) -> Arc<Starter> {
        Arc::new(Starter {
            env: self.env.clone(),
            config: self.config.clone(),
            dir: self.dir.path().to_owned(),
            wal: self.wal.clone(),
            peers: self.peers.clone(),
            me: identity.number(),
            founders: founders.into_iter().map(|founder| (founder.number, founder.address)).collect(),
            scripts: Arc::default(),
        })
    }

    /// Starts the metadata group and the membership service. An initial member also proposes `bootstrap_map`.
    async fn start_metadata(
        &self,
        stop: &Arc<Stop>,
        starter: &Arc<Starter>,
        identity: &Identity,
        topology: &Topology,
        bootstrap_map: Option<ClusterMap>,
        stored_version: Option<u64>,
    ) -> Result<Metadata, Error> {
        let Member { env, config, dir, peers, registry, rpc, .. } = self;
        let cached = starter.cached_map(identity);
        let (map_sender, maps) = channel(cached.clone());
        let first_voters = bootstrap_map.as_ref().map(|map| map.voters(META)).unwrap_or_default();
        let meta = starter
            .meta_group(MetaMachine::new(map_sender.clone()), first_voters.iter().copied().collect())
            .await?;
        if let Some(bootstrap_map) = bootstrap_map {
            starter.initialize(stop, &meta, &first_voters);
            stop.run(env, "first map", map::create(env.clone(), meta.clone(), maps.clone(), bootstrap_map));
        }
        // Peers can call the group from here on, so it must know its first members by now.
        registry.insert(meta.clone());
        let _ = rpc.meta.set(meta.clone());
        stop.run(env, "group failures", watch::group(stop.clone(), meta.clone(), "the meta group"));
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
        if cached.epoch > 0 {
            // The map may be too old to start with. If all peers have been replaced, the new ones must be able to introduce
            // themselves before they can send a current one.
            users.set(&cached.users);
            credentials::update(peers, &cached, &users);
        } else if stored_version.is_none() && maps.borrow().epoch == 0 {
            // The other initial members may need this node's reply before there can be a first map.
            credentials::update(peers, &ClusterMap::default(), &users);
        }
        let (removed_sender, removed) = channel(false);
        let service = membership.clone();
        stop.run(env, "membership", async move {
            service.run().await;
            removed_sender.send_replace(true);
        });
        Ok(Metadata { group: meta, membership, users, maps, removed })
    }
}

impl Metadata {
    /// Waits for a map that is at least as new as any this node has acted on. The cached map and the local log can
    /// both be older. Fails if the node is removed first.
    async fn current_map(
        &mut self,
        dir: &DataDir,
        identity: &Identity,
        stored_version: Option<u64>,
    ) -> Result<Arc<ClusterMap>, Error> {
        let me = identity.number();
        let is_current = |map: &Arc<ClusterMap>| {
            map.epoch > 0
                && Some(map.membership.version) >= stored_version
                && identity.assigned.is_none_or(|_| map.membership.last_number >= me)
                && !map.is_removed(me)
        };
        tokio::select! {
            biased;
            Ok(map) = self.maps.wait_for(is_current) => Ok(map.clone()),
            _ = self.removed.wait_for(|removed| *removed) => {
                record_removal(dir);
                Err(Error::Removed(Fence::Removed.message(&identity.name)))
            }
        }
    }
}

/// Returns the function that applies each new cluster map to this node.
fn map_applier(
    settings: &Settings,
    users: Arc<Directory>,
    peers: Peers,
    topology: Topology,
    mut known: Vec<Contact>,
) -> impl FnMut(&Arc<ClusterMap>) + use<> {
    let mut shared_settings = settings::Follower::new(settings.clone());
    move |map| {
        shared_settings.follow(&map.shared_settings);
        users.set(&map.users);
        credentials::update(&peers, map, &users);
        contacts::follow(&peers, &mut known, map);
        // The topology is updated last, so that a task that it wakes sees the new settings, users and peers.
        topology.set_map(map.clone());
    }
}

/// Stops the node when it is removed. Call this only after the replicas have opened: an interrupted repair leaves a
/// replaced identity, and must find its damage again.
fn stop_on_removal(node: &Node, stop: &Stop, mut removed: Receiver<bool>) {
    let (asked_to_stop, dir) = (node.asked_to_stop.clone(), node.dir.clone());
    stop.run(&node.env, "removal", async move {
        if removed.wait_for(|removed| *removed).await.is_ok() {
            record_removal(&dir);
            asked_to_stop.send_replace(true);
        }
    });
}

/// Hands out no jobs while the meta leader waits to remove this node, unless the removal is cancelled or overdue.
/// After the workers' time, the plain port starts no more commands, because a removed node cannot learn their outcome.
async fn pause_jobs_before_removal(node: Arc<Node>) {
    const OVERDUE_GRACES: u32 = 5;
    loop {
        await_removal_due(&node.topology, true).await;
        node.clients.advance_drain(drain::Phase::NoJobs);
        let grace = departure::worker_grace(departure::latency(&node.peers));
        for (wait, phase) in
            [(grace, drain::Phase::CloseIdle), (departure::PIPELINE_GRACE, drain::Phase::CloseAll)]
        {
            if timeout!(wait, await_removal_due(&node.topology, false)).await.is_err() {
                node.clients.halt_plain_port(phase);
            }
        }
        let _ = timeout!(grace * OVERDUE_GRACES, await_removal_due(&node.topology, false)).await;
        node.clients.resume_jobs();
        await_removal_due(&node.topology, false).await;
    }
}

/// Returns once this node's removal is due or done or, if `wanted` is false, once it is neither.
async fn await_removal_due(topology: &Topology, wanted: bool) {
    let mut changed = topology.changed();
    let is_due = || {
        let view = topology.view();
        view.map.is_removed(view.me) || departure::is_removal_due(&view.map, view.me)
    };
    while is_due() != wanted && changed.changed().await.is_ok() {}
}

/// Opens the remaining services to peers and spawns their background tasks.
fn start_services(node: &Arc<Node>, rpc: &RpcHandler, stop: &Stop) {
    let env = &node.env;
    let _ = rpc.node.set(Arc::downgrade(node));
    let _ = rpc.publisher.set(node.publisher.clone());
    let _ = rpc.forwarder.set(node.forwarder.clone());
    let _ = rpc.checksums.set(node.checksums.clone());
    stop.run(env, "checksums", node.checksums.clone().run());
    stop.run(env, "migrations", node.migrations.clone().run());
    stop.run(env, "archiver", node.archiver.clone().run());
    stop.run(env, "standby", node.standby.clone().run());
    stop.run(env, "demotion", watch::demotion(node.clone()));
    stop.run(env, "departure", pause_jobs_before_removal(node.clone()));
    stop.run(env, "announce", wiring::announcer(node).run());
    stop.run(env, "subscriptions", node.publisher.clone().follow_map());
    stop.run(env, "subscriber counts", node.publisher.clone().follow_counts());
    stop.run(env, "tracking", node.tracking.clone().run());
    stop.run(env, "stalls", watch::stalls(node.clone()));
    stop.run(env, "rates", rates::run(env.clone(), node.metrics.clone(), node.observe.rates.clone()));
    stop.run(env, "ready", watch::ready(node.clone()));
    stop.run(env, "users", watch::users(node.clone()));
    stop.run(env, "settings", watch::settings(node.clone()));
    stop.run(env, "plain-database", watch::plain_database(node.clone()));
    stop.run(env, "space", watch::space(node.clone()));
    stop.run(env, "memory", watch::memory(node.clone()));
    stop.run(env, "traffic", node.traffic.clone().run(node.topology.clone()));
    stop.run(env, "repair", repair(node.clone()));
}

async fn repair(node: Arc<Node>) {
    node.membership.run_repair(node.settings.auto_repair_delay_ms.clone(), || reporter(&node)).await;
}

/// Spawns the tasks that assess the nodes' health, and move leadership accordingly.
fn watch_health(node: &Node, groups: Registry, stop: &Stop) {
    let (env, topology) = (&node.env, &node.topology);
    let files = Files {
        env: env.clone(),
        dir: node.dir.path().to_owned(),
        wal: node.wal.clone(),
        groups: groups.clone(),
    };
    stop.run(env, "health", Monitor::new(topology.clone(), node.peers.clone(), groups).run(files));
    stop.run(env, "balance", Balancer::new(node.meta.clone(), node.shards.clone(), topology.clone()).run());
}

pub(super) fn peer_identity(identity: &Identity) -> PeerIdentity {
    let member = identity.phase == Phase::Member;
    PeerIdentity {
        cluster_id: if member { identity.cluster_id().to_owned() } else { String::new() },
        node_hex: identity.id.clone(),
    }
}

fn record_removal(dir: &DataDir) {
    mark!("node was removed");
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
        let location = dir.read(|now| weir_membership::join::locate(&config, &now.identity, &stored));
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
