//! The addresses that a node listens on, and the host that it gives to clients.

use crate::error::AddressError;
use crate::schema::{Config, ConfigError};
use crate::value::split_list;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// One entry of `bind` or `admin-bind`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BindAddress {
    /// An IP address without brackets, or a host name.
    pub host: String,
    /// Written with a leading `-`: skipped if the machine does not have it.
    pub optional: bool,
    port: Option<u16>,
}

/// Parses `bind` or `admin-bind`.
pub fn parse_bind(list: &str) -> Result<Vec<BindAddress>, String> {
    bind_addresses(list).map_err(|error| error.to_string())
}

fn bind_addresses(list: &str) -> Result<Vec<BindAddress>, AddressError> {
    let parse = |entry: &str| {
        let (host, port) = parse_host(entry.strip_prefix('-').unwrap_or(entry))?;
        Some(BindAddress { host, port, optional: entry.starts_with('-') })
    };
    let entries: Option<Vec<_>> = split_list(list).map(parse).collect();
    entries.filter(|entries| !entries.is_empty()).ok_or_else(|| AddressError::MalformedBind(list.to_owned()))
}

/// A host at which this machine reaches a listener on `bind`. Prefers 127.0.0.1.
pub fn local_host(bind: &str) -> String {
    let entries = bind_addresses(bind).unwrap_or_default();
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    match entries.iter().min_by_key(|entry| entry.optional) {
        Some(entry) if !covers(&entries, loopback) => entry.host.clone(),
        _ => loopback.to_string(),
    }
}

/// `host:port` as in a URL, with brackets around an IPv6 address.
pub fn authority(host: &str, port: u16) -> String {
    format!("{}:{port}", bracketed(host))
}

/// `host` with brackets if it is an IPv6 address.
pub fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{}]", unbracketed(host)) } else { host.to_owned() }
}

/// `host` without the brackets of an IPv6 address.
pub fn unbracketed(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

/// The host in `bind` that other machines are most likely to reach. `None` if `bind` has a wildcard.
pub fn bound_host(bind: &str) -> Option<String> {
    let entries =
        bind_addresses(bind).ok().filter(|all| !all.iter().any(|entry| is_wildcard(&entry.host)))?;
    entries.into_iter().min_by_key(|entry| (is_loopback(&entry.host), entry.optional)).map(|entry| entry.host)
}

/// Whether a listener on `bind` is known not to accept connections to `host`. Names are not resolved.
pub fn excludes(bind: &str, host: &str) -> bool {
    let entries = bind_addresses(bind).unwrap_or_default();
    entries.iter().all(|entry| entry.host.parse::<IpAddr>().is_ok())
        && unbracketed(host).parse().is_ok_and(|ip: IpAddr| !ip.is_unspecified() && !covers(&entries, ip))
}

/// Whether `host` only reaches the local machine.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || unbracketed(host).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Config {
    /// Checks the listen addresses and sets `advertise` to a host that clients can dial.
    pub(crate) fn resolve_addresses(&mut self, bind_is_set: bool) -> Result<(), ConfigError> {
        let own_host = self.me().and_then(|me| parse_host(&me.host)).map(|(host, _)| host);
        let own_host = own_host.filter(|host| !is_wildcard(host));
        let explicit = self.explicit_advertise();
        self.advertise_is_set = explicit.is_some();
        let own_ip = own_host.as_ref().or(explicit.as_ref()).and_then(|host| host.parse::<IpAddr>().ok());
        if let Some(ip) = own_ip.filter(|ip| !bind_is_set && ip.is_loopback() && *ip != Ipv4Addr::LOCALHOST) {
            self.bind = format!("{} -{ip}", self.bind);
        }
        let bound = check_bind("bind", &self.bind, "port", self.port)?;
        if !self.admin_bind.is_empty() {
            check_bind("admin-bind", &self.admin_bind, "admin-port", self.effective_admin_port())?;
        }
        for member in &self.cluster {
            if member.host.contains('/') || !matches!(parse_host(&member.host), Some((_, None))) {
                self.warnings.push(format!("cluster: peers cannot dial `{member}`; write NAME=HOST:PORT"));
            }
        }
        if let Some(host) = explicit.or(own_host) {
            self.advertise = host;
        } else if let Some(me) = self.me().cloned() {
            self.advertise = local_host(&self.bind);
            self.warnings.push(format!(
                "cluster: clients cannot dial `{}` and are sent to {} instead; set advertise to change that",
                me.host, self.advertise
            ));
        } else {
            self.advertise.clear();
        }
        self.warn_if_unreachable(&bound);
        Ok(())
    }

    /// The host in `advertise`, if it is set and can be dialed.
    fn explicit_advertise(&mut self) -> Option<String> {
        let given = &self.advertise;
        if given.is_empty() {
            return None;
        }
        let Some((host, port)) = parse_host(given).filter(|(host, _)| !is_wildcard(host)) else {
            self.warnings
                .push(format!("advertise: ignoring `{given}`, which is not a host that clients can dial"));
            return None;
        };
        if port.is_some_and(|port| port != self.effective_advertise_port() && port != self.tls_port) {
            self.warnings.push(format!(
                "advertise: ignoring the port in `{given}`; clients are sent to port {}, which advertise-port changes",
                self.effective_advertise_port()
            ));
        }
        Some(host)
    }

    fn warn_if_unreachable(&mut self, bound: &[BindAddress]) {
        let ips: Result<Vec<IpAddr>, _> = bound.iter().map(|entry| entry.host.parse()).collect();
        let Ok(ips) = ips else { return };
        let unreachable = match self.advertise.parse() {
            Ok(ip) => !covers(bound, ip),
            Err(_) => !matches!(&*self.advertise, "" | "localhost") && ips.iter().all(IpAddr::is_loopback),
        };
        if !unreachable {
            return;
        }
        let Config { advertise, bind, .. } = &*self;
        self.warnings.push(if self.advertise_is_set {
            format!(
                "clients are sent to {advertise}, but this node listens only on {bind}; set bind unless that \
                 address is forwarded to this node"
            )
        } else {
            // Only the data directory shows whether the node has moved, in which case it announces its new address.
            format!(
                "cluster: this node is listed at {advertise}, but listens only on {bind}; set bind unless that \
                 address is forwarded to this node, or update the entry if the node has moved"
            )
        });
    }
}

fn check_bind(key: &str, list: &str, port_key: &str, port: u16) -> Result<Vec<BindAddress>, ConfigError> {
    let entries = bind_addresses(list).map_err(|what| ConfigError(format!("--{key} {what}")))?;
    match entries.iter().filter_map(|entry| entry.port).find(|given| *given != port) {
        Some(given) => {
            Err(ConfigError(format!("--{key} {list} does not set a port: add --{port_key} {given}")))
        }
        None => Ok(entries),
    }
}

/// Parses `[SCHEME://]HOST[:PORT]`. An IPv6 address is returned without brackets, the form that Redis uses in MOVED
/// and CLUSTER SLOTS.
fn parse_host(text: &str) -> Option<(String, Option<u16>)> {
    // `docker run --env-file` keeps quotes.
    let text = text.trim_matches(['"', '\'']);
    let text = text.split_once("://").map_or(text, |(_, rest)| rest).trim_end_matches('/');
    if let Some(host) = bare_host(text) {
        return Some((host.to_owned(), None));
    }
    let (host, port) = text.rsplit_once(':')?;
    Some((bare_host(host)?.to_owned(), Some(port.parse().ok()?)))
}

fn bare_host(text: &str) -> Option<&str> {
    let host = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    let without_zone = host.split_once('%').filter(|(_, zone)| is_name(zone)).map_or(host, |(ip, _)| ip);
    match host {
        "*" => Some("0.0.0.0"),
        "::*" => Some("::"),
        // A port alone.
        _ if host.parse::<u16>().is_ok() => None,
        _ => (is_name(host) || without_zone.parse::<Ipv6Addr>().is_ok()).then_some(host),
    }
}

fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

fn covers(entries: &[BindAddress], ip: IpAddr) -> bool {
    entries.iter().filter_map(|entry| entry.host.parse().ok()).any(|bound| accepts(bound, ip))
}

/// Whether a listener on `bound` accepts connections to `ip`.
pub fn accepts(bound: IpAddr, ip: IpAddr) -> bool {
    bound == ip || bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4())
}

#[cfg(test)]
mod tests {
    use crate::{Config, Sources};

    #[test]
    fn the_warning_about_an_unbound_address_names_where_clients_go_only_if_that_is_known() {
        for (advertise, expected) in [
            ("", "cluster: this node is listed at 10.0.0.1, but listens only on 10.0.0.2;"),
            ("10.0.0.3", "clients are sent to 10.0.0.3, but this node listens only on 10.0.0.2;"),
        ] {
            let flags = [
                ("name", "n"),
                ("cluster", "n=10.0.0.1:7001"),
                ("bind", "10.0.0.2"),
                ("advertise", advertise),
            ];
            let flags = flags.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let warnings = Config::load(&Sources { flags, ..Sources::default() }).unwrap().warnings;
            assert!(matches!(&warnings[..], [only] if only.starts_with(expected)), "{warnings:?}");
        }
    }
}
