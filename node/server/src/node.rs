//! The services of a running node.
//!
//! The request layers (`frontend`, `handlers`, `admin`) find them here. A service never holds the `Node`: it is given the
//! other services that it needs.

pub use weir_shard::Shards;

use crate::client::Clients;
use crate::control::metadata::MetadataClient;
use crate::listing::Lister;
use crate::messaging::Publisher;
use crate::messaging::hub::Hub;
use crate::net::tls::Tls;
use crate::routing::forward::Forwarder;
use crate::routing::router::{Held, Router};
use crate::telemetry::Observe;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::traffic::TrafficMeter;
use crate::tracking::sources::Sources;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use weir_cluster::acl::check::{Checked, Denied};
use weir_cluster::acl::directory::Directory;
use weir_cluster::acl::log::{AclLog, Event, Reason};
use weir_cluster::clock::StampClock;
use weir_cluster::identity::Identity;
use weir_cluster::level::Feature;
use weir_cluster::topology::{PlainPorts, Topology};
use weir_command::table::Row;
use weir_config::Config;
use weir_config::settings::Settings;
use weir_env::Env;
use weir_raft::{Group, NodeId, Peers};
use weir_store::Wal;
use weir_stream::Database;

/// The services and shared state of one running node.
pub struct Node {
    /// The clock, network, disk, randomness and tasks.
    pub env: Env,
    /// The configuration with which the node started.
    pub config: Arc<Config>,
    /// The node's name, ID and cluster.
    pub identity: Identity,
    /// This node's view of the cluster: the map, the leaders, and which nodes are reachable.
    pub topology: Topology,
    /// The shard replicas on this node.
    pub shards: Shards,
    /// The open client connections.
    pub clients: Clients,
    /// The Pub/Sub subscriptions of this node's clients.
    pub pubsub: Arc<Hub>,
    /// The node's counters and histograms.
    pub metrics: Arc<Metrics>,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The data directory.
    pub dir: Arc<weir_cluster::identity::DataDir>,
    /// Plans and carries out membership changes.
    pub membership: Arc<weir_membership::Service>,
    /// Compares the replicas of each shard.
    pub checksums: Arc<weir_membership::integrity::Checksums>,
    /// Moves slots out of the shards that this node leads.
    pub migrations: Arc<weir_migration::Migrations>,
    /// Uploads to the continuous archive.
    pub archiver: Arc<weir_archiver::Archiver>,
    /// Replicates to or from another cluster.
    pub standby: Arc<weir_standby::Standby>,
    /// Makes consistent cuts of all shards.
    pub exports: weir_migration::export::Exports,
    /// The write-ahead log, which all Raft groups of the node share.
    pub wal: Wal,
    /// The group that holds the cluster map.
    pub meta: Group,
    /// The ACL users and their permissions.
    pub acl: Arc<Directory>,
    /// Settings that CONFIG SET changes.
    pub settings: Settings,
    /// The script cache and the Lua interpreters.
    pub scripts: Arc<weir_script::Host>,
    /// The state of CLIENT PAUSE.
    pub pause: crate::client::pause::Pause,
    /// The slow log, latency events, monitors and other diagnostics.
    pub observe: Observe,
    /// Becomes true when a client calls SHUTDOWN or the node is removed. The owner of the running node then stops it.
    pub(crate) asked_to_stop: tokio::sync::watch::Sender<bool>,
    /// The recent denials and failed logins, for ACL LOG.
    pub acl_log: AclLog,
    /// The TLS certificates, if any port uses TLS.
    pub tls: Option<Arc<Tls>>,
    /// The cluster clock, which gives each batch its timestamp.
    pub stamp_clock: Arc<StampClock>,
    /// The commands that are queued until their shard has a leader.
    pub held: Held,
    /// 40 hex digits, new with each start (INFO run_id).
    pub run_id: String,
    pub(crate) traffic: Arc<TrafficMeter>,
    pub(crate) router: Arc<Router>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) lister: Arc<Lister>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) tracking: Arc<Sources>,
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) started: Duration,
    pub(crate) ready: AtomicBool,
}

impl Node {
    /// This node's ID in its Raft groups.
    pub fn number(&self) -> NodeId {
        self.identity.number()
    }

    /// Whether clients on other machines are refused, because protected mode is on and the default user has no
    /// password.
    pub fn is_protected(&self) -> bool {
        self.settings.protected_mode.on() && self.acl.default_user().user.nopass
    }

    /// Whether commands on the plain port may involve the other nodes, which needs format level 4.
    pub(crate) fn is_one_server(&self) -> bool {
        self.topology.map().level().has(Feature::OneServer)
    }

    /// The database that the plain port serves as number 0: `plain-database`, once the format level has databases.
    pub(crate) fn plain_database(&self) -> Database {
        let exists = self.topology.map().level().has(Feature::Databases);
        if exists { self.settings.database_zero() } else { Database::ZERO }
    }

    /// Updates the services that keep a copy of a setting, and the connections that are idle.
    pub(crate) fn settings_changed(&self) {
        self.stamp_clock.set_step_ms_max(self.settings.clock_step_ms_max.get().unsigned_abs());
        let (ports, database) =
            (self.topology.view().plain_ports(self.number()), self.settings.database_zero().number());
        self.topology.set_plain_ports(self.number(), PlainPorts { database, ..ports });
        self.clients.wake_all();
    }

    /// Counts a command that ACL rules refused, and adds it to ACL LOG. `client` has the form of CLIENT INFO.
    pub(crate) fn log_denial(
        &self,
        user: &Checked,
        (denied, row, args): (Denied, &'static Row, &[Bytes]),
        client: String,
        in_transaction: bool,
    ) {
        let (counter, object) = match denied {
            Denied::Command => (&self.metrics.acl_denied_cmd, Bytes::from_static(row.name.as_bytes())),
            Denied::Key(at) => (&self.metrics.acl_denied_key, args[at].clone()),
            Denied::Channel(at) => (&self.metrics.acl_denied_channel, args[at].clone()),
        };
        counter.inc();
        let event =
            Event { reason: Reason::from(denied), in_transaction, object, user: user.name.clone(), client };
        self.acl_log.note(event, self.env.clock.wall_ms());
    }

    /// The time since the node started.
    pub fn uptime(&self) -> Duration {
        self.env.clock.mono().saturating_sub(self.started)
    }

    /// When the node started, in Unix seconds.
    pub fn started_s(&self) -> u64 {
        (self.env.clock.wall_ms() / 1000).saturating_sub(self.uptime().as_secs())
    }

    /// Whether the node has been ready at some time since it started. Once true, it stays true.
    pub fn has_been_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }
}
