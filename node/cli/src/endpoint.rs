//! Where and how to connect, from flags and environment variables.

use crate::flags::{option, switch};
use crate::url::{Url, split_database};
use anyhow::{Context, anyhow};
use clap::{Arg, ArgMatches, value_parser};
use std::path::PathBuf;
use weir_client::{Options, Tls};
use weir_stream::Database;
use weir_tls::{Files, Trust};

const URL: &str = "WEIR_URL";
const PASSWORD: &str = "WEIR_PASSWORD";
/// For `weir standby start`, if the primary's URL has no password.
pub(crate) const PRIMARY_PASSWORD: &str = "WEIR_PRIMARY_PASSWORD";

/// The environment variables that belong to the operator commands and are not settings.
pub const VARIABLES: [&str; 3] = [URL, PASSWORD, PRIMARY_PASSWORD];

const DEFAULT_URL: &str = "redis://127.0.0.1:7001";
const SYSTEM_CA_FILES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Has no `Debug`, because it holds a password.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<TlsOptions>,
}

#[derive(Clone)]
pub(crate) struct TlsOptions {
    pub(crate) files: Files,
    pub(crate) trust: Trust,
    pub(crate) server_name: Option<String>,
}

pub(crate) fn flags() -> [Arg; 7] {
    let file = |name, help| option(name, "FILE", help).value_parser(value_parser!(PathBuf));
    let url =
        format!("Any node, as redis[s]://USER:PASSWORD@HOST:PORT\n[env: {URL}] [default: {DEFAULT_URL}]");
    [
        Arg::new("url").long("url").value_name("URL").help(url),
        option("user", "NAME", "User to authenticate as; the password is in the URL or WEIR_PASSWORD"),
        file("tls-ca-cert", "Use TLS, and trust this CA (PEM) instead of the system's")
            .alias("tls-ca-cert-file"),
        file("tls-cert", "Client certificate (PEM)").requires("tls-key").alias("tls-cert-file"),
        file("tls-key", "Private key of the client certificate (PEM)")
            .requires("tls-cert")
            .alias("tls-key-file"),
        option("tls-server-name", "NAME", "Name to expect in the nodes' certificates, instead of their host"),
        switch("tls-insecure", "Use TLS without verifying the nodes' certificates")
            .conflicts_with("tls-ca-cert"),
    ]
    .map(|flag| flag.help_heading("Connection"))
}

/// Whether the operator named a cluster, instead of relying on the default address.
pub(crate) fn is_given(matches: &ArgMatches) -> bool {
    matches.contains_id("url") || std::env::var_os(URL).is_some_and(|url| !url.is_empty())
}

impl Endpoint {
    pub(crate) fn from_flags(matches: &ArgMatches) -> anyhow::Result<Endpoint> {
        let (source, text) = url_text(matches)?;
        Endpoint::at(source, &text, matches)
    }

    /// For a command that accepts a `/N` in the URL. `--db` overrides it.
    pub(crate) fn with_database(matches: &ArgMatches) -> anyhow::Result<(Endpoint, Option<u8>)> {
        let (source, text) = url_text(matches)?;
        let (text, in_url) = split_database(&text);
        let checked = |number| u8::try_from(number).ok().and_then(Database::new).map(Database::number);
        let in_url = in_url
            .map(|n| checked(n).with_context(|| format!("{source}: databases are numbered from 0 to 15")));
        let in_flag = matches.try_get_one("db").ok().flatten().copied();
        Ok((Endpoint::at(source, text, matches)?, in_flag.or(in_url.transpose()?)))
    }

    fn at(source: &str, url: &str, matches: &ArgMatches) -> anyhow::Result<Endpoint> {
        let url = Url::parse(url)
            .map_err(|why| anyhow!("{source}: {why}; the form is redis[s]://USER:PASSWORD@HOST:PORT"))?;
        Ok(Endpoint {
            address: url.address,
            user: matches.try_get_one("user").ok().flatten().cloned().or(url.user),
            password: if url.password.is_some() { url.password } else { variable(PASSWORD)? },
            tls: TlsOptions::from_flags(matches, "", url.tls)?,
        })
    }

    /// The same login and TLS settings for the cluster client.
    pub(crate) fn client_options(&self) -> Options {
        let options = match (&self.user, &self.password) {
            (Some(user), password) => Options::default().user(user, password.as_deref().unwrap_or_default()),
            (None, Some(password)) => Options::default().password(password),
            (None, None) => Options::default(),
        };
        let Some(TlsOptions { files, trust, server_name }) = &self.tls else { return options };
        let mut tls = match trust {
            Trust::Checked => Tls::trusting(&files.ca),
            Trust::Anything => Tls::insecure(),
        };
        if let Some(name) = server_name {
            tls = tls.server_name(name);
        }
        options.tls(tls.certificate(&files.cert, &files.key))
    }
}

impl TlsOptions {
    /// Any TLS flag enables TLS, as `rediss://` does. The flags' names start with `prefix`.
    pub(crate) fn from_flags(
        matches: &ArgMatches,
        prefix: &str,
        rediss: bool,
    ) -> anyhow::Result<Option<TlsOptions>> {
        let flag = |name| format!("{prefix}{name}");
        let path = |name| matches.get_one::<PathBuf>(&flag(name)).cloned().unwrap_or_default();
        let mut files = Files { ca: path("tls-ca-cert"), cert: path("tls-cert"), key: path("tls-key") };
        let server_name = matches.get_one::<String>(&flag("tls-server-name")).cloned();
        if matches.get_flag(&flag("tls-insecure")) {
            return Ok(Some(TlsOptions { files, trust: Trust::Anything, server_name }));
        }
        if !rediss && files == Files::default() && server_name.is_none() {
            return Ok(None);
        }
        if files.ca.as_os_str().is_empty() {
            let system = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| path.exists());
            let found = variable("SSL_CERT_FILE")?.map(PathBuf::from).or_else(system);
            files.ca = found
                .with_context(|| format!("this system has no CA certificates: pass --{prefix}tls-ca-cert"))?;
        }
        Ok(Some(TlsOptions { files, trust: Trust::Checked, server_name }))
    }
}

/// The URL, after the name of the flag or variable that gave it.
fn url_text(matches: &ArgMatches) -> anyhow::Result<(&'static str, String)> {
    // Only `weir consumers` has --at.
    let given = |name| matches.try_get_one::<String>(name).ok().flatten().cloned();
    Ok(match (given("url"), given("at")) {
        (Some(url), _) => ("--url", url),
        (None, Some(address)) => ("--at", bracket_ipv6(address)),
        (None, None) => (URL, variable(URL)?.unwrap_or_else(|| DEFAULT_URL.to_owned())),
    })
}

/// Turns `::1:7001`, as Redis replies write it, into `[::1]:7001`.
pub(crate) fn bracket_ipv6(address: String) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        _ => address,
    }
}

/// An empty variable counts as unset.
pub(crate) fn variable(name: &str) -> anyhow::Result<Option<String>> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    let text = value.map(std::ffi::OsString::into_string).transpose();
    text.map_err(|_| anyhow!("{name} is not valid UTF-8: correct or unset it"))
}
