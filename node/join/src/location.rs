//! Derives a node's addresses from its settings.

use weir_cluster::admission::Location;
use weir_cluster::identity::{Identity, Origin};
use weir_cluster::level::Feature;
use weir_config::Config;
use weir_config::address::{bound_host, bracketed, excludes, is_loopback, unbracketed};

/// Returns where a member is now, given its location in the cluster map.
///
/// At format level 1, only the host for clients can differ from `stored`.
pub fn locate(config: &Config, identity: &Identity, stored: &Location) -> Location {
    let mut now = stored.clone();
    if identity.level().has(Feature::Membership) {
        now.peer_host = peer_host(config, &identity.origin.clone().unwrap_or_default(), stored);
        now.port = config.effective_advertise_port();
        now.peer_port = config.effective_peer_port();
        if !config.zone.is_empty() {
            now.zone.clone_from(&config.zone);
        }
    }
    if config.advertise_is_set || config.me().is_some_and(|me| me.host == now.peer_host) {
        now.host.clone_from(&config.advertise);
    } else if now.peer_host != stored.peer_host {
        now.host = unbracketed(&now.peer_host).to_owned();
    }
    now
}

fn peer_host(config: &Config, origin: &Origin, stored: &Location) -> String {
    let advertised = config.advertise_is_set.then(|| bracketed(&config.advertise));
    let listed = config.me().map(|me| &me.host);
    let host = match (listed, &advertised) {
        (Some(listed), Some(advertised)) if listed == advertised => return listed.clone(),
        (None, Some(advertised)) if config.advertise != stored.host || *advertised == stored.peer_host => {
            return advertised.clone();
        }
        // An edited entry is current. The original one may predate a move.
        (Some(listed), _) if origin.listed.as_ref() != Some(listed) => listed,
        (Some(listed), _) if is_loopback(&stored.peer_host) && !is_loopback(listed) => listed,
        _ => &stored.peer_host,
    };
    let Some(bound) = bound_host(&config.bind).filter(|_| excludes(&config.bind, host)) else {
        return host.clone();
    };
    // The node does not listen on `host`. Either it has moved, or that address is forwarded to it.
    let advertised = advertised.filter(|advertised| !excludes(&config.bind, advertised));
    let was_forwarded = origin.listed.as_ref().is_some_and(|first| excludes(&origin.bind, first));
    let was_direct = bound_host(&origin.bind).is_some() || is_loopback(host) || listed != Some(host);
    if was_forwarded || !was_direct && advertised != Some(bracketed(&bound)) {
        return host.clone();
    }
    bracketed(&bound)
}
