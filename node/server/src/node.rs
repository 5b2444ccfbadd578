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

/// See the module.
pub struct Node {
    /// The world.
    pub env: Env,
    /// Settings of this node.
    pub config: Arc<Config>,
    /// Who this node is.
    pub identity: Identity,
    /// What it believes about the cluster.
    pub topology: Topology,
    /// The replicas that it holds.
    pub shards: Shards,
    /// Its client connections.
    pub clients: Clients,
    /// Who listens to what on it.
    pub pubsub: Arc<Hub>,
    /// Its numbers.
    pub metrics: Arc<Metrics>,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// Its data directory.
    pub dir: Arc<weir_cluster::identity::DataDir>,
    /// Plans and carries out membership changes.
    pub membership: Arc<weir_membership::Service>,
    /// Compares the replicas of each shard.
    pub checksums: Arc<weir_membership::integrity::Checksums>,
    /// Moves slots out of the shards that it leads.
    pub migrations: Arc<weir_migration::Migrations>,
    /// Uploads to the continuous archive.
    pub archiver: Arc<weir_archiver::Archiver>,
    /// Replicates to or from another cluster.
    pub standby: Arc<weir_standby::Standby>,
    /// Makes consistent cuts of all shards.
    pub exports: weir_migration::export::Exports,
    /// Its log.
    pub wal: Wal,
    /// The group that holds the cluster map.
    pub meta: Group,
    /// Who may do what.
    pub acl: Arc<Directory>,
    /// Settings that CONFIG SET changes.
    pub settings: Settings,
    /// What its scripts share.
    pub scripts: Arc<weir_script::Host>,
    /// CLIENT PAUSE.
    pub pause: crate::client::pause::Pause,
    /// What operators look at.
    pub observe: Observe,
    /// SHUTDOWN was called: whoever runs the node stops it.
    pub(crate) asked_to_stop: tokio::sync::watch::Sender<bool>,
    /// What was refused lately.
    pub acl_log: AclLog,
    /// What it shows on secured connections.
    pub tls: Option<Arc<Tls>>,
    /// The clock of stamps.
    pub stamp_clock: Arc<StampClock>,
    /// Commands that wait for a leader.
    pub held: Held,
    /// 40 hex digits, new with each start (INFO run_id).
    pub run_id: String,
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
    /// Its number in Raft.
    pub fn number(&self) -> NodeId {
        self.identity.number()
    }

    /// Whether clients of other machines are turned away: it has no password that could keep anybody out.
    pub fn is_protected(&self) -> bool {
        self.settings.protected_mode.on() && self.acl.default_user().user.nopass
    }

    /// Whether commands on the plain port may involve the other nodes, which needs format level 4.
    pub(crate) fn is_one_server(&self) -> bool {
        self.topology.map().level().has(Feature::OneServer)
    }

    /// `plain-database`, once the format level has databases.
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

    /// Time since it started.
    pub fn uptime(&self) -> Duration {
        self.env.clock.mono().saturating_sub(self.started)
    }

    /// When it was started, in Unix seconds.
    pub fn started_s(&self) -> u64 {
        (self.env.clock.wall_ms() / 1000).saturating_sub(self.uptime().as_secs())
    }

    /// Whether every slot has been served since it started. Once true it stays true.
    pub fn has_been_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }
}
