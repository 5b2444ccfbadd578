//! The typed settings, one field per key of `default.toml`.

use crate::events::Chosen;
use crate::members::{Member, Seed};
use crate::ports::{ADMIN_PORT_OFFSET, PEER_PORT_OFFSET};
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// How durable a write must be before it is acknowledged. The operator chooses it for the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// A majority has it on disk.
    Always,
    /// A majority has it in memory; synced each second.
    EverySec,
    /// A majority has it in memory; the operating system syncs.
    Os,
}

impl Durability {
    /// As in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Durability::Always => "always",
            Durability::EverySec => "everysec",
            Durability::Os => "os",
        }
    }

    /// What can be lost, in one sentence for operators.
    pub fn can_lose(self) -> &'static str {
        match self {
            Durability::Always => "nothing answered, while a majority of disks survives",
            Durability::EverySec => {
                "about the last second, when a majority of a shard's nodes loses power at once"
            }
            Durability::Os => {
                "what the OS had not synced, when a majority of a shard's nodes loses power at once"
            }
        }
    }
}

/// A value that is not shown.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// The value.
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("...")
    }
}

/// Whether clients have to show a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsAuthClients {
    /// Not asked for.
    No,
    /// Checked if there is one.
    Optional,
    /// Without one there is no connection.
    Yes,
}

impl TlsAuthClients {
    /// As in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            TlsAuthClients::No => "no",
            TlsAuthClients::Optional => "optional",
            TlsAuthClients::Yes => "yes",
        }
    }
}

/// Who may use DEBUG.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DebugCommand {
    /// Nobody.
    No,
    /// Connections from this machine.
    Local,
    /// Every connection whose ACL user may run it.
    Yes,
}

impl DebugCommand {
    /// As in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            DebugCommand::No => "no",
            DebugCommand::Local => "local",
            DebugCommand::Yes => "yes",
        }
    }
}

/// All settings. `default.toml` describes each one.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "default.toml is the manual; a second text would drift")]
pub struct Config {
    pub name: String,
    pub dir: PathBuf,
    pub port: u16,
    pub peer_port: u16,
    pub plain_port: u16,
    pub plain_database: u32,
    pub plain_ordered_writes: bool,
    pub sentinel_port: u16,
    pub sentinel_name: String,
    pub sentinel_replicas: bool,
    pub replica_port: u16,
    #[serde(deserialize_with = "crate::members::member_list")]
    pub cluster: Vec<Member>,
    #[serde(deserialize_with = "crate::members::seed_list")]
    pub join: Vec<Seed>,
    pub replace: bool,
    pub zone: String,
    pub bind: String,
    pub advertise: String,
    pub advertise_port: u16,
    pub advertise_plain_port: u16,
    pub advertise_sentinel_port: u16,
    pub admin_port: u16,
    pub admin_bind: String,
    pub console: bool,
    pub log: String,
    pub log_json: bool,
    pub shards: u32,
    pub replicas: u32,
    pub durability: Durability,
    pub stream_node_max_entries: u32,
    pub stream_node_max_bytes: u32,
    pub maxclients: usize,
    pub timeout: u64,
    pub tcp_keepalive: u64,
    pub proto_max_bulk_len: usize,
    pub proto_max_args: usize,
    pub client_query_buffer_limit: usize,
    pub client_output_buffer_limit: usize,
    pub pubsub_output_buffer_limit: usize,
    pub pubsub_peer_buffer_limit: usize,
    pub subscriptions_max: usize,
    pub tracking_table_max_keys: usize,
    pub notify_keyspace_events: Chosen,
    pub pipeline_commands_max: usize,
    pub multi_commands_max: usize,
    pub busy_reply_threshold: u64,
    pub stream_idmp_duration: u32,
    pub stream_idmp_maxsize: u32,
    pub blocked_clients_max: usize,
    pub held_commands_max: usize,
    pub held_bytes_max: usize,
    pub worker_threads: usize,
    pub tls_port: u16,
    pub tls_replica_port: u16,
    pub plain_port_tls: bool,
    pub tls_cert_file: PathBuf,
    pub tls_key_file: PathBuf,
    pub tls_ca_cert_file: PathBuf,
    pub tls_auth_clients: TlsAuthClients,
    pub tls_cluster: bool,
    pub requirepass: Secret,
    pub cluster_secret: Secret,
    pub join_user: String,
    pub protected_mode: bool,
    pub acllog_max_len: usize,
    pub enable_debug_command: DebugCommand,
    pub slowlog_log_slower_than: i64,
    pub slowlog_max_len: usize,
    pub latency_monitor_threshold: u64,
    pub maxmemory: u64,
    pub batch_commands_max: usize,
    pub batch_bytes_max: usize,
    pub batches_in_flight_max: usize,
    pub command_part_max: usize,
    pub queue_commands_max: usize,
    pub queue_bytes_max: usize,
    pub write_timeout_ms: u64,
    pub follower_read_staleness_ms_max: u64,
    pub clock_skew_ms_max: u64,
    pub clock_step_ms_max: u64,
    pub checksum_interval_ms: u64,
    pub auto_repair_delay_ms: u64,
    pub replica_move_rate: u64,
    pub heartbeat_ms: u64,
    pub election_timeout_ms_min: u64,
    pub election_timeout_ms_max: u64,
    pub wal_segment_bytes: u64,
    pub wal_cache_bytes: usize,
    pub wal_reserve_bytes: u64,
    pub snapshot_log_bytes: u64,
    pub metrics_streams_max: usize,
    pub metrics_login: bool,
    /// The file that was given with `--config`, for CONFIG REWRITE.
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// Doubtful values found while loading, for the caller to log.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The number of file descriptors that this node may open. `None` = no limit.
    #[serde(skip)]
    pub descriptors_max: Option<usize>,
    /// The number of replicas in the data directory at start. Resharding can raise it above `shards`.
    #[serde(skip)]
    pub replicas_stored: usize,
    /// Whether `advertise` was given, rather than taken from `cluster`.
    #[serde(skip)]
    pub advertise_is_set: bool,
    /// The format level of a new data directory, for tests of upgrades. `None` = the newest.
    #[serde(skip)]
    pub bootstrap_level: Option<u32>,
    /// The memory for stream entries, for tests. `None` = derived from `maxmemory` or from the machine.
    #[serde(skip)]
    pub stream_cache_bytes: Option<u64>,
    /// The memory that queues may use beyond `maxmemory`, for simulations. `None` = derived from `maxmemory`.
    #[doc(hidden)]
    #[serde(skip)]
    pub memory_reserve_bytes: Option<u64>,
}

/// Why settings were refused: one line that says what, where and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

fn advertised(port: u16, mapped: u16) -> u16 {
    if port == 0 || mapped == 0 { port } else { mapped }
}

impl Config {
    /// This node in the list.
    pub fn me(&self) -> Option<&Member> {
        self.cluster.iter().find(|m| m.name == self.name)
    }

    /// `peer-port`, or its default.
    pub fn effective_peer_port(&self) -> u16 {
        if self.peer_port == 0 { self.port + PEER_PORT_OFFSET } else { self.peer_port }
    }

    /// `advertise-port`, or its default.
    pub fn effective_advertise_port(&self) -> u16 {
        if self.advertise_port == 0 { self.port } else { self.advertise_port }
    }

    /// The port that TLS clients are redirected to; 0 if there is none.
    pub fn advertised_tls_port(&self) -> u16 {
        if self.tls_port == self.port { self.effective_advertise_port() } else { self.tls_port }
    }

    /// The plain port that clients are given; 0 if there is none.
    pub fn advertised_plain_port(&self) -> u16 {
        advertised(self.plain_port, self.advertise_plain_port)
    }

    /// The Sentinel port that clients are given; 0 if there is none.
    pub fn advertised_sentinel_port(&self) -> u16 {
        advertised(self.sentinel_port, self.advertise_sentinel_port)
    }

    /// `admin-port`, or its default.
    pub fn effective_admin_port(&self) -> u16 {
        if self.admin_port == 0 { self.port + ADMIN_PORT_OFFSET } else { self.admin_port }
    }

    /// `admin-bind`, or its default.
    pub fn effective_admin_bind(&self) -> &str {
        if self.admin_bind.is_empty() { &self.bind } else { &self.admin_bind }
    }

    /// The number of shards of a new cluster.
    pub fn shard_count(&self) -> u32 {
        if self.shards == 0 { self.cluster.len().max(1) as u32 } else { self.shards }
    }

    /// The number of copies of each shard of a new cluster.
    pub fn replica_count(&self) -> u32 {
        match (self.replicas, self.cluster.len()) {
            (0, nodes) if nodes < 3 => 1,
            (0, _) => 3,
            (given, _) => given,
        }
    }

    /// The longest time that a command waits for a leader: two elections. One takes up to two timeouts, since
    /// a follower first waits until it may vote again, then draws its own.
    pub fn hold_max(&self) -> Duration {
        Duration::from_millis(4 * self.election_timeout_ms_max)
    }

    /// Every key with the value in force, for CONFIG GET. In the order of the manual.
    pub fn pairs(&self) -> Vec<(&'static str, String)> {
        let list = self.cluster.iter().map(Member::to_string).collect::<Vec<_>>().join(",");
        let seeds = self.join.iter().map(Seed::to_string).collect::<Vec<_>>().join(",");
        macro_rules! pairs {
            ($($key:literal => $value:expr),* $(,)?) => { vec![$(($key, $value.to_string())),*] };
        }
        pairs! {
            "name" => self.name, "dir" => self.dir.display(), "port" => self.port,
            "peer-port" => self.effective_peer_port(), "plain-port" => self.plain_port,
            "plain-database" => self.plain_database, "plain-ordered-writes" => self.plain_ordered_writes,
            "sentinel-port" => self.sentinel_port, "sentinel-name" => self.sentinel_name,
            "sentinel-replicas" => self.sentinel_replicas,
            "replica-port" => self.replica_port, "cluster" => list,
            "join" => seeds, "replace" => self.replace, "zone" => self.zone,
            "bind" => self.bind, "advertise" => self.advertise, "advertise-port" => self.effective_advertise_port(),
            "advertise-plain-port" => self.advertised_plain_port(),
            "advertise-sentinel-port" => self.advertised_sentinel_port(),
            "admin-port" => self.effective_admin_port(), "admin-bind" => self.effective_admin_bind(),
            "console" => self.console,
            "log" => self.log, "log-json" => self.log_json,
            "shards" => self.shard_count(), "replicas" => self.replica_count(),
            "durability" => self.durability.name(),
            "stream-node-max-entries" => self.stream_node_max_entries,
            "stream-node-max-bytes" => self.stream_node_max_bytes,
            "maxclients" => self.maxclients, "timeout" => self.timeout, "tcp-keepalive" => self.tcp_keepalive,
            "proto-max-bulk-len" => self.proto_max_bulk_len, "proto-max-args" => self.proto_max_args,
            "client-query-buffer-limit" => self.client_query_buffer_limit,
            "client-output-buffer-limit" => self.client_output_buffer_limit,
            "pubsub-output-buffer-limit" => self.pubsub_output_buffer_limit,
            "pubsub-peer-buffer-limit" => self.pubsub_peer_buffer_limit,
            "subscriptions-max" => self.subscriptions_max,
            "tracking-table-max-keys" => self.tracking_table_max_keys,
            "notify-keyspace-events" => self.notify_keyspace_events,
            "pipeline-commands-max" => self.pipeline_commands_max,
            "multi-commands-max" => self.multi_commands_max,
            "busy-reply-threshold" => self.busy_reply_threshold,
            "stream-idmp-duration" => self.stream_idmp_duration, "stream-idmp-maxsize" => self.stream_idmp_maxsize,
            "blocked-clients-max" => self.blocked_clients_max,
            "held-commands-max" => self.held_commands_max, "held-bytes-max" => self.held_bytes_max,
            "worker-threads" => self.worker_threads, "tls-port" => self.tls_port,
            "tls-replica-port" => self.tls_replica_port, "plain-port-tls" => self.plain_port_tls,
            "tls-cert-file" => self.tls_cert_file.display(), "tls-key-file" => self.tls_key_file.display(),
            "tls-ca-cert-file" => self.tls_ca_cert_file.display(),
            "tls-auth-clients" => self.tls_auth_clients.name(), "tls-cluster" => self.tls_cluster,
            "requirepass" => "", "cluster-secret" => "", "join-user" => self.join_user,
            "protected-mode" => self.protected_mode, "acllog-max-len" => self.acllog_max_len,
            "enable-debug-command" => self.enable_debug_command.name(),
            "slowlog-log-slower-than" => self.slowlog_log_slower_than,
            "slowlog-max-len" => self.slowlog_max_len,
            "latency-monitor-threshold" => self.latency_monitor_threshold,
            "maxmemory" => self.maxmemory, "batch-commands-max" => self.batch_commands_max,
            "batch-bytes-max" => self.batch_bytes_max, "batches-in-flight-max" => self.batches_in_flight_max,
            "command-part-max" => self.command_part_max,
            "queue-commands-max" => self.queue_commands_max, "queue-bytes-max" => self.queue_bytes_max,
            "write-timeout-ms" => self.write_timeout_ms,
            "follower-read-staleness-ms-max" => self.follower_read_staleness_ms_max,
            "clock-skew-ms-max" => self.clock_skew_ms_max, "clock-step-ms-max" => self.clock_step_ms_max,
            "checksum-interval-ms" => self.checksum_interval_ms,
            "auto-repair-delay-ms" => self.auto_repair_delay_ms, "replica-move-rate" => self.replica_move_rate,
            "heartbeat-ms" => self.heartbeat_ms,
            "election-timeout-ms-min" => self.election_timeout_ms_min,
            "election-timeout-ms-max" => self.election_timeout_ms_max,
            "wal-segment-bytes" => self.wal_segment_bytes, "wal-cache-bytes" => self.wal_cache_bytes,
            "wal-reserve-bytes" => self.wal_reserve_bytes,
            "snapshot-log-bytes" => self.snapshot_log_bytes, "metrics-streams-max" => self.metrics_streams_max,
            "metrics-login" => self.metrics_login,
        }
    }
}
