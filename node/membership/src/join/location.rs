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
        // An entry in `--cluster` that was edited is current. An unchanged entry may predate a move of the
        // node.
        (Some(listed), _) if origin.listed.as_ref() != Some(listed) => listed,
        (Some(listed), _) if is_loopback(&stored.peer_host) && !is_loopback(listed) => listed,
        _ => &stored.peer_host,
    };
    let Some(bound) = bound_host(&config.bind).filter(|_| excludes(&config.bind, host)) else {
        return host.clone();
    };
    // The node does not listen on `host`. Either it has moved, or that address is forwarded to it.
    let was_forwarded = origin
        .listed
        .as_ref()
        .is_some_and(|first| excludes(&origin.bind, first) && (first == host || listed == Some(host)));
    let was_direct = bound_host(&origin.bind).is_some() || is_loopback(host) || listed != Some(host);
    if was_forwarded || !was_direct && advertised != Some(bracketed(&bound)) {
        return host.clone();
    }
    bracketed(&bound)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_cluster::identity::Stored;
    use weir_cluster::level::Level;
    use weir_config::Sources;

    fn config(flags: &str) -> Config {
        let pairs =
            ["name=n", "bind=*"].into_iter().chain(flags.split(' ')).filter_map(|flag| flag.split_once('='));
        let flags = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Config::load(&Sources { flags, ..Sources::default() }).unwrap()
    }

    fn at(host: &str) -> Location {
        Location { host: host.into(), port: 7001, peer_host: host.into(), peer_port: 17001, zone: "z".into() }
    }

    fn identity(flags: &str) -> Identity {
        Stored::generate(&*weir_env::Env::system().rng, &config(flags)).identity
    }

    #[test]
    fn hosts_follow_a_move_but_not_an_outdated_list() {
        let (named, direct) = ("cluster=n=a:7001", "cluster=n=10.0.0.1:7001 bind=10.0.0.1");
        let elsewhere = "cluster=n=10.0.0.1:7001 bind=10.0.0.2";
        for (first, stored, now, peer_host, host) in [
            (named, "a", "", "a", "a"),
            (named, "a", "cluster=n=a:7001 advertise=b", "a", "b"),
            (named, "a", "cluster=n=b:7001", "b", "b"),
            (named, "a", "advertise=fd00::1", "[fd00::1]", "fd00::1"),
            (named, "b", named, "b", "b"),
            (named, "b", "cluster=n=a:7001 advertise=a", "a", "a"),
            (direct, "10.0.0.1", elsewhere, "10.0.0.2", "10.0.0.2"),
            (direct, "10.0.0.2", direct, "10.0.0.1", "10.0.0.1"),
            // Behind NAT.
            (elsewhere, "10.0.0.1", elsewhere, "10.0.0.1", "10.0.0.1"),
            ("cluster=n=10.0.0.1:7001", "10.0.0.1", elsewhere, "10.0.0.1", "10.0.0.1"),
        ] {
            let (config, identity) = (config(now), identity(first));
            let found = locate(&config, &identity, &at(stored));
            assert_eq!(found, Location { host: host.into(), ..at(peer_host) }, "{first}, then {now}");
            assert_eq!(locate(&config, &identity, &found), found);
        }
    }

    #[test]
    fn ports_and_zone_change_from_level_2_on() {
        let (config, mut identity) = (config("advertise-port=8001 peer-port=9 zone=y"), identity(""));
        let moved = Location { port: 8001, peer_port: 9, zone: "y".into(), ..at("a") };
        assert_eq!(locate(&config, &identity, &at("a")), moved);
        identity.set_level(Level::FIRST);
        assert_eq!(locate(&config, &identity, &at("a")), at("a"));
    }
}
