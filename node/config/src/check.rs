//! Validation of value ranges and of settings that depend on each other.

use crate::members::is_name;
use crate::ports::PORT_MAX;
use crate::schema::{Config, ConfigError};

/// A segment of the log holds at least some records, and its offsets have 32 bits.
const WAL_SEGMENT_BYTES: std::ops::RangeInclusive<u64> = (64 << 10)..=(2 << 30);

impl Config {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let fail = |text: String| Err(ConfigError(text));
        if self.port == 0 || self.port > PORT_MAX {
            return fail(format!(
                "port {} is out of range: peers use port+10000 and admin port+20000, so choose \
                 1..={PORT_MAX}",
                self.port
            ));
        }
        for member in &self.cluster {
            if member.port == 0 || member.port > PORT_MAX {
                return fail(format!("cluster: port of {member} is out of range; choose 1..={PORT_MAX}"));
            }
            if self.cluster.iter().filter(|m| m.name == member.name).count() > 1 {
                return fail(format!("cluster: the name {} is listed twice", member.name));
            }
            if self.cluster.iter().filter(|m| m.host == member.host && m.port == member.port).count() > 1 {
                return fail(format!("cluster: the address {}:{} is listed twice", member.host, member.port));
            }
        }
        let taken = [self.effective_peer_port(), self.effective_admin_port()];
        if [self.port, taken[1]].contains(&self.peer_port) {
            return fail(format!(
                "peer-port {} is this node's client or admin port, choose another",
                self.peer_port
            ));
        }
        if !self.zone.is_empty() && !is_name(&self.zone) {
            return fail(format!("zone {:?} is not valid: use letters, digits, `-`, `_` and `.`", self.zone));
        }
        if [self.port, taken[0]].contains(&self.admin_port) {
            return fail(format!(
                "admin-port {} is this node's client or peer port, choose another",
                self.admin_port
            ));
        }
        if self.plain_port != 0 && [taken[0], taken[1], self.port, self.tls_port].contains(&self.plain_port) {
            return fail(format!(
                "plain-port {} conflicts with another port of this node; choose a different one",
                self.plain_port
            ));
        }
        if taken.contains(&self.tls_port) {
            return fail(format!(
                "tls-port {} is this node's peer or admin port, choose another",
                self.tls_port
            ));
        }
        if !is_name(&self.sentinel_name) {
            return fail(format!(
                "sentinel-name {:?} is not valid: use letters, digits, `-`, `_` and `.`",
                self.sentinel_name
            ));
        }
        if self.plain_database > 15 {
            return fail(format!(
                "plain-database = {} does not exist: choose 1 to 15, or 0",
                self.plain_database
            ));
        }
        self.check_optional_ports()?;
        if ![0, 1, 3, 5].contains(&self.replicas) {
            return fail(format!(
                "replicas = {} is not supported: choose 1, 3 or 5, or 0 for the default",
                self.replicas
            ));
        }
        if self.shards > crate::SHARDS_MAX {
            return fail(format!(
                "shards = {} is too many: each shard is a Raft group; choose at most 1024",
                self.shards
            ));
        }
        if self.heartbeat_ms == 0 {
            return fail("heartbeat-ms = 0 would send heartbeats continuously; choose at least 1".into());
        }
        if self.election_timeout_ms_min < 2 * self.heartbeat_ms {
            return fail(format!(
                "election-timeout-ms-min = {} is below two heartbeats of {} ms: a lost packet would start elections",
                self.election_timeout_ms_min, self.heartbeat_ms
            ));
        }
        if self.election_timeout_ms_max <= self.election_timeout_ms_min {
            return fail(format!(
                "election-timeout-ms-max = {} must be above election-timeout-ms-min = {}",
                self.election_timeout_ms_max, self.election_timeout_ms_min
            ));
        }
        for (key, value) in [
            ("maxclients", self.maxclients),
            ("pipeline-commands-max", self.pipeline_commands_max),
            ("batch-commands-max", self.batch_commands_max),
            ("batch-bytes-max", self.batch_bytes_max),
            ("batches-in-flight-max", self.batches_in_flight_max),
            ("command-part-max", self.command_part_max),
            ("queue-commands-max", self.queue_commands_max),
            ("queue-bytes-max", self.queue_bytes_max),
            ("proto-max-args", self.proto_max_args),
            ("proto-max-bulk-len", self.proto_max_bulk_len),
            ("client-query-buffer-limit", self.client_query_buffer_limit),
            ("client-output-buffer-limit", self.client_output_buffer_limit),
        ] {
            if value == 0 {
                return fail(format!("{key} = 0 is out of range; choose at least 1"));
            }
        }
        for (key, value, max) in [
            ("stream-idmp-duration", self.stream_idmp_duration, 86_400),
            ("stream-idmp-maxsize", self.stream_idmp_maxsize, 10_000),
        ] {
            if !(1..=max).contains(&value) {
                return fail(format!("{key} = {value} is out of range; choose 1..={max}"));
            }
        }
        if self.write_timeout_ms == 0 {
            return fail(
                "write-timeout-ms = 0 would make every write return UNKNOWN; choose at least 1".into(),
            );
        }
        if self.snapshot_log_bytes == 0 {
            return fail(
                "snapshot-log-bytes = 0 would take a snapshot after every entry, choose at least 1".into(),
            );
        }
        if !WAL_SEGMENT_BYTES.contains(&self.wal_segment_bytes) {
            return fail(format!(
                "wal-segment-bytes = {} is out of range: choose {} to {}",
                self.wal_segment_bytes,
                WAL_SEGMENT_BYTES.start(),
                WAL_SEGMENT_BYTES.end()
            ));
        }
        Ok(())
    }

    /// Checks what every start needs.
    ///
    /// # Errors
    /// The name or the directory is missing.
    pub fn check_node(&self) -> Result<(), ConfigError> {
        let fail = |text: String| Err(ConfigError(text));
        if self.name.is_empty() {
            return fail("--name is missing: set it to this node's name".into());
        }
        if !is_name(&self.name) {
            return fail(format!(
                "--name {:?} is not valid: use letters, digits, `-`, `_` and `.`",
                self.name
            ));
        }
        if self.dir.as_os_str().is_empty() {
            return fail("--dir is missing: set it to this node's data directory".into());
        }
        Ok(())
    }

    /// Checks what the first start needs.
    ///
    /// # Errors
    /// As [`Config::check_node`], or the node can neither join nor bootstrap a cluster.
    pub fn check_start(&self) -> Result<(), ConfigError> {
        self.check_node()?;
        let lists_others = self.cluster.iter().any(|member| member.name != self.name);
        if !self.join.is_empty() || self.replace && lists_others { Ok(()) } else { self.check_list() }
    }

    /// Checks that this node can take part in a bootstrap.
    ///
    /// # Errors
    /// `cluster` does not list it at its port, or has too few nodes.
    pub fn check_bootstrap(&self) -> Result<(), ConfigError> {
        self.check_list()?;
        self.check_port()
    }

    fn check_list(&self) -> Result<(), ConfigError> {
        let fail = |text: String| Err(ConfigError(text));
        if self.cluster.is_empty() {
            return fail(
                "--cluster is missing: list all nodes as n1=HOST:PORT,n2=HOST:PORT,n3=HOST:PORT, or name a \
                 running cluster with --join HOST:PORT"
                    .into(),
            );
        }
        if self.me().is_none() {
            let names: Vec<&str> = self.cluster.iter().map(|m| m.name.as_str()).collect();
            return fail(format!(
                "--name {} is not in --cluster, which lists {}; to add a node, use --join HOST:PORT",
                self.name,
                names.join(", ")
            ));
        }
        if self.replicas as usize > self.cluster.len() {
            return fail(format!(
                "replicas = {} needs at least that many nodes, but `cluster` lists {}",
                self.replicas,
                self.cluster.len()
            ));
        }
        Ok(())
    }

    /// Checks that this node's port matches its entry in `cluster`.
    ///
    /// # Errors
    /// `--port` differs from the listed port.
    pub fn check_port(&self) -> Result<(), ConfigError> {
        match self.me() {
            Some(me) if me.port != self.port && me.port != self.advertise_port => Err(ConfigError(format!(
                "--port {} does not match --cluster, which lists {me}; behind a port mapping, add --advertise-port {}",
                self.port, me.port
            ))),
            _ => Ok(()),
        }
    }

    fn check_optional_ports(&self) -> Result<(), ConfigError> {
        let fail = |text: String| Err(ConfigError(text));
        let mut taken = vec![
            self.port,
            self.tls_port,
            self.plain_port,
            self.effective_peer_port(),
            self.effective_admin_port(),
        ];
        for (key, port) in [
            ("replica-port", self.replica_port),
            ("tls-replica-port", self.tls_replica_port),
            ("sentinel-port", self.sentinel_port),
        ] {
            if port != 0 && taken.contains(&port) {
                return fail(format!(
                    "{key} {port} conflicts with another port of this node; choose a different one"
                ));
            }
            taken.push(port);
        }
        if self.replica_port != 0 && self.tls_port == self.port {
            return fail(
                "replica-port is unencrypted, but the client port accepts only TLS; use tls-replica-port"
                    .into(),
            );
        }
        if self.tls_replica_port != 0 && self.tls_port == 0 {
            return fail("tls-replica-port needs tls-port; set it, or use replica-port".into());
        }
        Ok(())
    }

    /// Adds a warning for each value that is valid but probably a mistake.
    pub(crate) fn warn_of_doubtful_values(&mut self) {
        let tls = self.tls_port != 0 || self.tls_cluster || self.plain_port_tls;
        let password = self.requirepass.get();
        let doubts = [
            (
                self.sentinel_port != 0 && self.plain_port == 0,
                "sentinel-port directs clients to plain ports, and this node has none; set plain-port",
            ),
            (
                tls && self.plain_port != 0 && !self.plain_port_tls,
                "TLS is on, but the plain port accepts unencrypted connections; set plain-port-tls, or plain-port = 0",
            ),
            (
                !tls && !self.tls_cert_file.as_os_str().is_empty(),
                "tls-cert-file is set, but no port uses TLS; set tls-port, plain-port-tls or tls-cluster",
            ),
            (
                password != password.trim(),
                "requirepass begins or ends with a space or line break, which is part of the password",
            ),
            (
                self.cluster_secret.get() != self.cluster_secret.get().trim(),
                "cluster-secret begins or ends with a space or line break, which is part of the secret",
            ),
            (
                self.effective_advertise_port() != self.port && self.peer_port == 0,
                "advertise-port does not apply to peers, which dial port + 10000; forward that number unchanged, or set peer-port",
            ),
            (self.dir.starts_with("~"), "dir begins with `~`, which is not expanded; write the full path"),
            (
                (1..1 << 20).contains(&self.maxmemory),
                "maxmemory is below 1mb; a number without a unit counts bytes",
            ),
        ];
        self.warnings.extend(doubts.iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_string()));
    }
}
