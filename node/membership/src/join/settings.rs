//! Reconciles a member's settings with what its data directory records.

use crate::join::own_host::local_ip;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use weir_cluster::identity::{Phase, Stored};
use weir_cluster::level::Feature;
use weir_config::address::bound_host;
use weir_config::{Config, Seed};
use weir_env::Env;

/// Returns the settings that the node runs with, and logs those that have no effect.
pub async fn adapt_settings(env: &Env, config: &Config, stored: &Stored) -> Config {
    let (mut config, identity) = (config.clone(), &stored.identity);
    let (Phase::Member, Some(founding)) = (identity.phase, &identity.founding) else { return config };
    if config.durability != founding.durability {
        let (ours, theirs) = (config.durability.name(), founding.durability.name());
        tracing::warn!(
            target: "weir_join::settings",
            "using the cluster's durability `{theirs}` instead of `{ours}`"
        );
        config.durability = founding.durability;
    }
    if ![0, founding.shards].contains(&config.shards) {
        tracing::warn!(
            target: "weir_join::settings",
            "--shards applies only to a new cluster: change the number with `weir rebalance --shards N`"
        );
    }
    (config.shards, config.replicas_stored) = (founding.shards, stored.local.replicas.len());
    if let Err(remedy) = identity.level().require(Feature::Membership) {
        if !config.zone.is_empty() {
            tracing::warn!(target: "weir_join::settings", "--zone has no effect yet, because {remedy}");
        }
        if config.me().is_some_and(|me| !founding.nodes.iter().any(|node| node.member == *me)) {
            tracing::warn!(
                target: "weir_join::settings",
                "this node's new address in --cluster has no effect yet, because {remedy}"
            );
        }
    } else if let Some(ip) = new_local_ip(env, &config, stored).await {
        (config.advertise, config.advertise_is_set) = (ip.to_string(), true);
    }
    config
}

/// Returns the new local IP address of a node that joined under its local address and no longer has that
/// address, as happens when a container restarts.
async fn new_local_ip(env: &Env, config: &Config, stored: &Stored) -> Option<IpAddr> {
    if stored.identity.assigned.is_none()
        || !config.advertise.is_empty()
        || bound_host(&config.bind).is_some()
    {
        return None;
    }
    let (own, others): (Vec<_>, Vec<_>) =
        stored.local.contacts.iter().partition(|c| c.id == stored.identity.id);
    let old: SocketAddr = own.first()?.address.parse().ok()?;
    if env.net.bind(SocketAddr::new(old.ip(), 0)).await.err()?.kind() != ErrorKind::AddrNotAvailable {
        return None;
    }
    let addresses = config.join.iter().map(Seed::to_string).chain(others.iter().map(|c| c.address.clone()));
    let mut probes: FuturesUnordered<_> =
        addresses.map(|to| async move { local_ip(env, &to).await }).collect();
    loop {
        if let Some(ip) = probes.next().await?.filter(|ip| !ip.is_loopback()) {
            return Some(ip);
        }
    }
}
