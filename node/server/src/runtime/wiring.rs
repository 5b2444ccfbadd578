//! Builds the node's services and gives each the others that it needs.

use crate::client::Clients;
use crate::client::pause::Pause;
use crate::control::announce::Announcer;
use crate::control::metadata::MetadataClient;
use crate::control::migration::MigrationLink;
use crate::control::standby::StandbyHost;
use crate::handlers::primary;
use crate::listing::Lister;
use crate::messaging::Publisher;
use crate::messaging::hub::Hub;
use crate::net::tls::Tls;
use crate::node::Node;
use crate::routing::forward::{Forwarder, Probes, RequestIds, StallCounts};
use crate::routing::router::{Held, Router};
use crate::telemetry::Observe;
use crate::telemetry::metrics::Metrics;
use crate::tracking::sources::Sources;
use crate::tracking::table::{ReplicaSink, Table};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::channel;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::acl::log::AclLog;
use weir_cluster::clock::StampClock;
use weir_cluster::identity::{DataDir, Identity, draw_hex};
use weir_cluster::topology::Topology;
use weir_config::Config;
use weir_config::settings::Settings;
use weir_env::Env;
use weir_membership::integrity::Checksums;
use weir_migration::export::Exports;
use weir_raft::{Group, Peers};
use weir_script::Host;
use weir_shard::Shards;
use weir_store::Wal;

/// The parts of a node that exist once it has joined its cluster and has the cluster map.
pub(super) struct Parts {
    pub(super) env: Env,
    pub(super) config: Arc<Config>,
    pub(super) settings: Settings,
    pub(super) identity: Identity,
    pub(super) topology: Topology,
    pub(super) shards: Shards,
    pub(super) peers: Peers,
    pub(super) wal: Wal,
    pub(super) dir: Arc<DataDir>,
    pub(super) membership: Arc<weir_membership::Service>,
    pub(super) meta: Group,
    pub(super) stamp_clock: Arc<StampClock>,
    pub(super) scripts: Arc<Host>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) acl: Arc<Directory>,
    pub(super) tls: Option<Arc<Tls>>,
}

pub(super) fn assemble(parts: Parts) -> Node {
    let Parts { env, config, settings, topology, shards, peers, meta, scripts, metrics, acl, .. } = parts;
    let run_id = draw_hex(&*env.rng);
    let clients = Clients::of_node(parts.identity.number());
    let router = Arc::new(Router {
        config: config.clone(),
        topology: topology.clone(),
        shards: shards.clone(),
        peers: peers.clone(),
        held: Held::new(config.held_commands_max, config.held_bytes_max),
        metrics: metrics.clone(),
    });
    let forwarder = Arc::new(Forwarder {
        env: env.clone(),
        router: router.clone(),
        settings: settings.clone(),
        memory: clients.memory.clone(),
        scripts: scripts.clone(),
        acl: acl.clone(),
        request_ids: RequestIds::new(&run_id),
        probes: Probes::new(&run_id),
        stalls: StallCounts::new(clients.stalls.clone(), env.rng.u64() as u32),
    });
    let run = env.rng.u64();
    let publisher = Arc::new(Publisher {
        env: env.clone(),
        hub: Arc::new(Hub::new(run)),
        peer_counts: Default::default(),
        topology: topology.clone(),
        peers: peers.clone(),
        settings: settings.clone(),
        metrics: metrics.clone(),
    });
    let write_timeout = Duration::from_millis(config.write_timeout_ms);
    let metadata = Arc::new(MetadataClient::new(
        env.clone(),
        topology.clone(),
        peers.clone(),
        meta.clone(),
        write_timeout,
    ));
    let link = Arc::new(MigrationLink { forwarder: forwarder.clone(), metadata: metadata.clone() });
    let migrations = weir_migration::Migrations::new(topology.clone(), shards.clone(), link);
    let interval = Duration::from_millis(config.checksum_interval_ms);
    let checksums = Checksums::new(env.clone(), peers.clone(), topology.clone(), shards.clone(), interval);
    let proposer = metadata.clone();
    let archiver = weir_archiver::Archiver::new(weir_archiver::Context {
        env: env.clone(),
        peers: peers.clone(),
        topology: topology.clone(),
        shards: shards.clone(),
        meta: meta.clone(),
        clock: parts.stamp_clock.clone(),
        users: acl.clone(),
        propose: Box::new(move |command| {
            let metadata = proposer.clone();
            Box::pin(async move { _ = metadata.change_map(&command).await })
        }),
    });
    let (view, plain) = (topology.clone(), settings.clone());
    let named = parking_lot::Mutex::new(None);
    let plain_port = Box::new(move || {
        let mut named = named.lock();
        *named = primary::choose(&view.view(), plain.database_zero(), named.as_ref());
        named.clone()
    });
    let standby_services = weir_standby::Services {
        env: env.clone(),
        peers: peers.clone(),
        topology: topology.clone(),
        shards: shards.clone(),
        clock: parts.stamp_clock.clone(),
        users: acl.clone(),
        settings: settings.clone(),
        space_low: parts.wal.space_low(),
        batch_bytes_max: config.batch_bytes_max,
        host: Box::new(StandbyHost { metadata: metadata.clone(), tls: parts.tls.clone(), plain_port }),
    };
    let standby = weir_standby::Standby::with_verification(standby_services, interval);
    scripts.attach(&publisher);
    Node {
        identity: parts.identity,
        exports: Exports::new(env.clone(), peers.clone(), topology.clone(), shards.clone(), acl.clone()),
        lister: Lister::new(
            env.clone(),
            topology.clone(),
            shards.clone(),
            peers.clone(),
            parts.stamp_clock.clone(),
        ),
        tracking: Arc::new(Sources {
            table: Arc::new(Table::new(run)),
            topology: topology.clone(),
            shards: shards.clone(),
            peers: peers.clone(),
            heartbeat: weir_env::time::Duration::from_millis(config.heartbeat_ms),
        }),
        wal: parts.wal,
        dir: parts.dir,
        membership: parts.membership,
        stamp_clock: parts.stamp_clock,
        tls: parts.tls,
        started: env.clock.mono(),
        traffic: Arc::default(),
        ready: false.into(),
        asked_to_stop: channel(false).0,
        held: router.held.clone(),
        pubsub: publisher.hub.clone(),
        pause: Pause::default(),
        observe: Observe::default(),
        acl_log: AclLog::new(config.acllog_max_len),
        metadata,
        migrations,
        archiver,
        standby,
        env,
        config,
        topology,
        shards,
        peers,
        meta,
        scripts,
        metrics,
        acl,
        checksums,
        run_id,
        settings,
        clients,
        router,
        forwarder,
        publisher,
    }
}

/// What each replica needs from the node.
pub(super) fn shard_services(node: &Node, shard: ShardId) -> weir_shard::Services {
    weir_shard::Services {
        settings: node.settings.clone(),
        topology: node.topology.clone(),
        memory: node.clients.memory.clone(),
        events: Arc::<Publisher>::downgrade(&node.publisher),
        changes: Arc::new(ReplicaSink { table: node.tracking.table.clone(), shard }),
        commands: node.traffic.commands.clone(),
    }
}

pub(crate) fn announcer(node: &Node) -> Announcer {
    Announcer {
        env: node.env.clone(),
        peers: node.peers.clone(),
        topology: node.topology.clone(),
        shards: node.shards.clone(),
        clock: node.stamp_clock.clone(),
    }
}
