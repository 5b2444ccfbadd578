//! Opens the node's ports, bounds their connections and provides TLS.

mod bind;
mod bounded;
pub mod tls;

use crate::client::Kind;
use bind::Port;
use bounded::Bounded;
use tls::Tls;
use weir_cluster::Error;
use weir_config::Config;
use weir_config::descriptors::Budget;
use weir_env::{Env, Listener};

/// Opens all ports for clients.
///
/// # Errors
/// A port could not be opened. The message names the port and the remedy.
pub async fn bind_all(env: &Env, config: &Config) -> Result<Vec<(Kind, Box<dyn Listener>)>, Error> {
    let port = |number, role, key| Port { number, role, key, hosts: &config.bind, hosts_key: "bind" };
    let mut listeners = Vec::new();
    if config.tls_port != config.port {
        listeners.push((Kind::Plain, port(config.port, "client", "port").bind(env).await?));
    }
    if config.tls_port != 0 {
        listeners.push((Kind::Tls, port(config.tls_port, "TLS client", "tls-port").bind(env).await?));
    }
    if config.plain_port != 0 {
        listeners.push((Kind::Whole, port(config.plain_port, "plain", "plain-port").bind(env).await?));
    }
    for (kind, number, key) in [
        (Kind::Plain, config.replica_port, "replica-port"),
        (Kind::Tls, config.tls_replica_port, "tls-replica-port"),
    ] {
        if number != 0 {
            listeners.push((kind, port(number, "replica", key).bind(env).await?));
        }
    }
    Ok(listeners)
}

/// Checks that all ports of a node can be opened.
///
/// # Errors
/// As [`bind_all`].
pub async fn check_ports(env: &Env, config: &Config) -> Result<(), Error> {
    bind_all(env, config).await?;
    bind_sentinel(env, config).await?;
    bind_peer(env, config, None).await?;
    bind_admin(env, config).await.map(drop)
}

/// Opens the Sentinel port, if there is one.
pub(crate) async fn bind_sentinel(env: &Env, config: &Config) -> Result<Option<Box<dyn Listener>>, Error> {
    let number = config.sentinel_port;
    let port =
        Port { number, role: "Sentinel", key: "sentinel-port", hosts: &config.bind, hosts_key: "bind" };
    Ok(if number == 0 { None } else { Some(port.bind(env).await?) })
}

/// Opens the peer port, with a bound on its connections.
pub(crate) async fn bind_peer(
    env: &Env,
    config: &Config,
    tls: Option<&Tls>,
) -> Result<Box<dyn Listener>, Error> {
    let number = config.effective_peer_port();
    let port = Port { number, role: "peer", key: "peer-port", hosts: &config.bind, hosts_key: "bind" };
    // The bound wraps the socket and not the TLS stream, so that a handshake counts as activity.
    let listener = Bounded::wrap(port.bind(env).await?, port.role, Budget::of(config).peer);
    Ok(match tls {
        Some(tls) => tls.peer_listener(listener),
        None => listener,
    })
}

/// Opens the admin port, with a bound on its connections.
pub(crate) async fn bind_admin(env: &Env, config: &Config) -> Result<Box<dyn Listener>, Error> {
    let (number, hosts) = (config.effective_admin_port(), config.effective_admin_bind());
    let port = Port { number, role: "admin", key: "admin-port", hosts, hosts_key: "admin-bind" };
    Ok(Bounded::wrap(port.bind(env).await?, port.role, Budget::of(config).admin))
}
