//! Divides a node's file descriptors, so that connections cannot take those that the WAL and snapshots need.

use crate::schema::Config;

/// Connections with one peer in one direction, including those that are being replaced.
const PER_PEER: usize = 8;
/// Snapshot files of one shard that can be open at once: one being written, and those being transferred.
const PER_SHARD: usize = 3;
/// Listening sockets, and the connection that each has just accepted.
const LISTENERS: usize = 12;
/// The client, TLS and plain ports.
const CLIENT_PORTS: usize = 3;

/// The number of peers assumed if `cluster` lists none, and the most that are provided for beyond the list.
const PEERS_UNLISTED: usize = 4;
const PEERS_MAX: usize = 64;
/// About what everything but clients and peers needs.
const OTHER_USES: usize = 1024;

/// The most connections of each kind.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// On all client ports together.
    pub clients: usize,
    /// Being refused, per client port.
    pub refusals: usize,
    /// On the peer port.
    pub peer: usize,
    /// On the admin port.
    pub admin: usize,
}

impl Budget {
    /// Divides `config.descriptors_max`.
    pub fn of(config: &Config) -> Budget {
        let total = config.descriptors_max.unwrap_or(usize::MAX);
        let links = PER_PEER * peers(config, total);
        // Below the admin server's own limit, at which it would stop accepting.
        let admin = (total / 32).clamp(4, 60);
        let (peer, refusals) = (links + admin, admin / 4);
        let files = (total / 16).clamp(24, 256) + PER_SHARD * replicas_reserved(config);
        let optional = [config.replica_port, config.tls_replica_port, config.sentinel_port];
        let optional = optional.iter().filter(|port| **port != 0).count();
        let ports = LISTENERS + CLIENT_PORTS * refusals + optional * (2 + refusals);
        let reserved = files + ports + links + peer + admin;
        // The reserve covers the worst case. Under a tiny limit, serving a few clients matters more.
        let clients = total.saturating_sub(reserved).max(total / 8).max(1);
        Budget { clients, refusals, peer, admin }
    }
}

/// The number of peers to provide for. A cluster can outgrow its list, so peers also get what clients do not need.
fn peers(config: &Config, total: usize) -> usize {
    let listed = config.cluster.len().checked_sub(1).unwrap_or(PEERS_UNLISTED);
    let spare = total.saturating_sub(config.maxclients).saturating_sub(OTHER_USES);
    listed.max((spare / (2 * PER_PEER)).min(PEERS_MAX))
}

/// The number of replicas that a running node can hold. Those that it did not start with use the descriptors that clients
/// cannot, and a small part of the reserve, which is never needed all at once.
pub fn replicas_max(config: &Config) -> usize {
    let unused = Budget::of(config).clients.saturating_sub(config.maxclients);
    let borrowed = config.descriptors_max.unwrap_or(0) / 16;
    replicas_reserved(config) + unused.saturating_add(borrowed) / PER_SHARD
}

fn replicas_reserved(config: &Config) -> usize {
    config.replicas_stored.max(config.shard_count() as usize)
}

/// Logs a warning if `maxclients` does not fit.
pub fn warn_if_short(config: &Config) {
    let clients = Budget::of(config).clients;
    if clients < config.maxclients {
        tracing::warn!(
            "lowered maxclients from {} to {clients} to fit the open file limit; raise `ulimit -n` (systemd: LimitNOFILE)",
            config.maxclients
        );
    }
}
