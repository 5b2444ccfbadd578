//! The example commands that `weir start` and `weir dev` print after their `ready` line.

use weir_config::address::{authority, bound_host, is_loopback, local_host, parse_bind, unbracketed};
use weir_config::{Config, TlsAuthClients};
use weir_server::runtime::RunningNode;

/// Example commands for connecting to the node: on its own machine, or with TLS at the address that it advertises.
pub(super) fn hints(running: &RunningNode) -> String {
    let node = running.node();
    let map = node.topology.map();
    let advertised = map.node(node.number()).map_or(&node.config.advertise, |entry| &entry.host);
    let user = node.acl.default_user();
    let login = match (user.user.enabled, user.user.nopass) {
        (true, true) => Login::None,
        (true, false) => Login::Password,
        (false, _) => Login::UserAndPassword,
    };
    Hints { config: &node.config, advertised: unbracketed(advertised), login }.text()
}

/// The URL of the node's plain port on this machine, or else of its client port. `login` is empty, or ends with `@`.
pub(super) fn local_url(config: &Config, login: &str) -> String {
    let (port, tls) = match config.plain_port {
        0 => (config.port, config.tls_port == config.port),
        port => (port, config.plain_port_tls),
    };
    Endpoint { host: local_host(&config.bind), port, tls }.url(config, login)
}

/// What a client must send before its first command. The hints never contain the password itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Login {
    None,
    Password,
    UserAndPassword,
}

struct Endpoint {
    host: String,
    port: u16,
    tls: bool,
}

impl Endpoint {
    fn url(&self, config: &Config, login: &str) -> String {
        let scheme = if self.tls { "rediss" } else { "redis" };
        let database = if config.plain_port != 0 && config.plain_database == 0 { "/1" } else { "" };
        format!("{scheme}://{login}{}{database}", authority(&self.host, self.port))
    }
}

struct Hints<'a> {
    config: &'a Config,
    /// The host to which the cluster sends this node's clients.
    advertised: &'a str,
    login: Login,
}

impl Hints<'_> {
    fn text(&self) -> String {
        let config = self.config;
        let client =
            self.endpoint(config.port, config.effective_advertise_port(), config.tls_port == config.port);
        let mut lines =
            vec![format!("  try:  redis-cli -c {} XADD s '*' a 1", self.cli_flags(&client, self.login))];
        if config.plain_port != 0 {
            let plain =
                self.endpoint(config.plain_port, config.advertised_plain_port(), config.plain_port_tls);
            let login = match self.login {
                Login::None => "",
                Login::Password => "default:PASSWORD@",
                Login::UserAndPassword => "USER:PASSWORD@",
            };
            let (flags, url) = (self.cli_flags(&plain, self.login), plain.url(config, login));
            lines.push(format!("  or:   redis-cli {flags} (for clients without cluster support)"));
            lines.push(format!("  URL:  {url} (acts as a single Redis, for any application)"));
        }
        if config.sentinel_port != 0 {
            let sentinel =
                self.endpoint(config.sentinel_port, config.advertised_sentinel_port(), config.plain_port_tls);
            // The Sentinel port needs no password.
            let (flags, name) = (self.cli_flags(&sentinel, Login::None), &config.sentinel_name);
            lines.push(format!("  ask:  redis-cli {flags} SENTINEL GET-MASTER-ADDR-BY-NAME {name}"));
        }
        if config.console {
            lines.push(format!("  open: {}/console/", self.admin_url()));
        }
        lines.push(format!("  see:  curl {}/metrics", self.metrics_target()));
        lines.join("\n")
    }

    /// Clients verify a certificate against the host that they dial, so it names the advertised host and rarely a local one.
    fn endpoint(&self, port: u16, advertised_port: u16, tls: bool) -> Endpoint {
        match tls && !self.advertised.is_empty() {
            true => Endpoint { host: self.advertised.to_owned(), port: advertised_port, tls },
            false => Endpoint { host: local_host(&self.config.bind), port, tls },
        }
    }

    fn cli_flags(&self, Endpoint { host, port, tls }: &Endpoint, login: Login) -> String {
        let tls = if *tls { format!("--tls {}", self.certificate_flags()) } else { String::new() };
        let login = match login {
            Login::None => "",
            Login::Password => "--askpass ",
            Login::UserAndPassword => "--user USER --askpass ",
        };
        let host = if host == "127.0.0.1" { String::new() } else { format!("-h {host} ") };
        format!("{tls}{login}{host}-p {port}")
    }

    /// The flags that `redis-cli` and `curl` need for TLS, each followed by a space.
    fn certificate_flags(&self) -> String {
        let mut flags = String::new();
        if !self.config.tls_ca_cert_file.as_os_str().is_empty() {
            flags.push_str(&format!("--cacert {:?} ", self.config.tls_ca_cert_file));
        }
        if self.config.tls_auth_clients == TlsAuthClients::Yes {
            flags.push_str("--cert CERT --key KEY ");
        }
        flags
    }

    fn has_tls(&self) -> bool {
        self.config.tls_port != 0 || self.config.plain_port_tls
    }

    fn local_admin(&self) -> String {
        let host = local_host(self.config.effective_admin_bind());
        authority(if host == "127.0.0.1" { "localhost" } else { &host }, self.config.effective_admin_port())
    }

    /// The base URL of the pages that refuse plain HTTP from other machines if the node has TLS.
    fn admin_url(&self) -> String {
        let config = self.config;
        // A loopback address may use plain HTTP, unless that would bypass a required client certificate.
        let is_local = is_loopback(&local_host(config.effective_admin_bind()));
        let needs_tls = self.has_tls() && (!is_local || config.tls_auth_clients == TlsAuthClients::Yes);
        let prefers_tls = needs_tls || (self.has_tls() && !is_loopback(self.advertised));
        if prefers_tls && self.admin_listens_on_advertised_host() {
            return format!("https://{}", authority(self.advertised, config.effective_admin_port()));
        }
        format!("{}://{}", if needs_tls { "https" } else { "http" }, self.local_admin())
    }

    fn admin_listens_on_advertised_host(&self) -> bool {
        let bind = self.config.effective_admin_bind();
        let is_listed =
            parse_bind(bind).is_ok_and(|all| all.iter().any(|entry| entry.host == self.advertised));
        let has_wildcard = bound_host(bind).is_none();
        !self.advertised.is_empty() && (bind == self.config.bind || is_listed || has_wildcard)
    }

    /// The arguments of `curl`, up to the path.
    fn metrics_target(&self) -> String {
        if !self.config.metrics_login {
            return self.local_admin();
        }
        let url = self.admin_url();
        let tls = if url.starts_with("https:") { self.certificate_flags() } else { String::new() };
        let login = match self.login {
            Login::None => "",
            Login::Password => "-u default ",
            Login::UserAndPassword => "-u USER ",
        };
        format!("{tls}{login}{url}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(config: &Config, login: Login) -> String {
        Hints { config, advertised: "n1.example", login }.text()
    }

    fn plaintext() -> Config {
        Config {
            bind: "0.0.0.0".into(),
            port: 7001,
            plain_port: 6379,
            sentinel_port: 26379,
            ..Config::default()
        }
    }

    fn with_tls() -> Config {
        let (tls_ca_cert_file, tls_auth_clients) = ("ca.crt".into(), TlsAuthClients::No);
        Config { tls_port: 7001, plain_port_tls: true, tls_ca_cert_file, tls_auth_clients, ..plaintext() }
    }

    #[test]
    fn hints_without_tls_name_the_local_ports() {
        let expected = [
            "  try:  redis-cli -c -p 7001 XADD s '*' a 1",
            "  or:   redis-cli -p 6379 (for clients without cluster support)",
            "  URL:  redis://127.0.0.1:6379/1 (acts as a single Redis, for any application)",
            "  ask:  redis-cli -p 26379 SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
            "  open: http://localhost:27001/console/",
            "  see:  curl localhost:27001/metrics",
        ];
        assert_eq!(text(&Config { advertise_port: 8001, ..plaintext() }, Login::None), expected.join("\n"));
    }

    #[test]
    fn hints_with_tls_name_the_advertised_address_and_ask_for_the_password() {
        let config = Config { advertise_plain_port: 6380, metrics_login: true, ..with_tls() };
        let text = text(&config, Login::Password);
        for expected in [
            r#"redis-cli -c --tls --cacert "ca.crt" --askpass -h n1.example -p 7001 XADD"#,
            "--askpass -h n1.example -p 6380 (for",
            "rediss://default:PASSWORD@n1.example:6380/1 ",
            r#""ca.crt" -h n1.example -p 26379 SENTINEL"#,
            "https://n1.example:27001/console/",
            r#"curl --cacert "ca.crt" -u default https://n1.example:27001/metrics"#,
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
    }

    #[test]
    fn hints_name_a_required_client_certificate_and_user() {
        let text =
            text(&Config { tls_auth_clients: TlsAuthClients::Yes, ..with_tls() }, Login::UserAndPassword);
        assert!(
            text.contains(r#"-c --tls --cacert "ca.crt" --cert CERT --key KEY --user USER --askpass -h"#)
        );
        assert!(text.contains("rediss://USER:PASSWORD@n1.example:6379/1 "), "{text}");
    }

    #[test]
    fn the_console_is_at_the_advertised_host_only_if_it_listens_there() {
        for (advertised, admin_bind, tls_auth_clients, expected) in [
            ("n1.example", "127.0.0.1", TlsAuthClients::No, "http://localhost:27001"),
            ("n1.example", "127.0.0.1", TlsAuthClients::Yes, "https://localhost:27001"),
            ("n1.example", "10.0.0.1", TlsAuthClients::No, "https://10.0.0.1:27001"),
            ("n1.example", "::", TlsAuthClients::No, "https://n1.example:27001"),
            ("10.0.0.2", "10.0.0.1,10.0.0.2", TlsAuthClients::No, "https://10.0.0.2:27001"),
            ("127.0.0.1", "", TlsAuthClients::No, "http://localhost:27001"),
            ("127.0.0.1", "", TlsAuthClients::Yes, "https://127.0.0.1:27001"),
        ] {
            let config = &Config { admin_bind: admin_bind.into(), tls_auth_clients, ..with_tls() };
            assert_eq!(Hints { config, advertised, login: Login::None }.admin_url(), expected);
        }
    }
}
